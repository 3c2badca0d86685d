"""Gathering what is known of the earlier calls' tasks, for `decide` to say whether one of them is this training."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property

from solvent.client import Client
from solvent.keys import account_of
from solvent.ml.backend.objects.user_objects import UserObjects
from solvent.ml.backend.training import NO_STOPS, CompiledTraining, LoopStops
from solvent.ml.submitter.accounting.task_names import Note
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.inputs.equivalence import Verdict
from solvent.ml.submitter.plan import Single, Stops
from solvent.ml.submitter.request import Request
from solvent.ml.submitter.train_call.call import PaidCall
from solvent.ml.submitter.train_call.default_name import name_model
from solvent.ml.submitter.train_call.model_origin import was_loaded_by_this_process
from solvent.ml.submitter.train_call.reuse.decision import Decision, EarlierTask, Rule, decide, is_same_training
from solvent.ml.submitter.train_call.reuse.fingerprint import digest_start_bytes, take_fingerprint
from solvent.ml.submitter.train_call.reuse.identity import TrainingIdentity
from solvent.ml.submitter.train_call.reuse.question import PaidTask, build_question
from solvent.ml.submitter.train_call.reuse.stored_tasks import (
    list_later_parts,
    list_series,
    read_fingerprint,
    read_live_task,
    read_named_notes,
    remember_question,
    was_asked,
    was_delivered,
)

QUESTIONS = {
    Rule.OTHER_START: (
        "the earlier run {theirs!r} was this training, from other initial weights or with another seed. Nothing was "
        "paid. Pass name='0x{task}' to load its model, or a new `name` to train from the current weights. If they "
        "differ only by chance, a seed that is set before the model is built keeps them the same in every run"
    ),
    Rule.SECOND_MODEL: (
        "this process has already loaded this training, {theirs!r}, and the script sets no seed. Nothing was paid. "
        "Pass name={theirs!r} to load that model again; set a seed or pass a new `name` to train another"
    ),
    Rule.SECOND_EPOCH: (
        "the model already holds the result of this training, {theirs!r}. Nothing was paid. Pass advance=True to "
        "train further with each call, as in a loop of epochs, or name='0x{task}' to keep the model as it is"
    ),
    Rule.NAME_TAKEN: (
        "`name` {ours!r} belongs to another training, task 0x{task}: model, data, steps, seed or terms differ. Give "
        "this one another name"
    ),
}
"""The message of each rule that asks, except for the `DOUBTS`."""
DOUBTS = (Rule.UNDECIDED, Rule.OTHER_VERSION)
"""The rules that ask which task, if any, is this training."""
TAKES_MODEL = (
    "takes its model as it was trained, also for the other calls of a loop, and pays only for parts that are left"
)
WRONG_ID = (
    ". That id was confirmed for another call. If that was a mistake, run this call without the id first: it then asks "
    "again"
)
OTHER_SEED = ". If it differs only in its seed, name='0x{task}' loads its model"
OTHER_OPTIMIZER = (
    "task 0x{task} is not this training: it has another optimizer, learning rate or weight decay. Nothing was paid. "
    "Pass the right id, or a new `name` to train again; `solvent task result` fetches that task's model"
)
OWN_DRAWS = ". If the script draws or splits its data at random, set the seed {seed} to resume that training instead"


def identify_training(
    call: PaidCall, objects: UserObjects, compiled: CompiledTraining, default_name: str, stops: LoopStops = NO_STOPS
) -> RequestedTraining:
    """Fingerprint a compiled training. Its weights are read after each of the ``stops``, and at its end."""
    payer = call.payer
    account = account_of(payer.secret_key)
    updates = objects.config.steps
    last_updates = [stop for stop in sorted({*stops.required, updates}) if 0 < stop <= updates]
    end_steps = tuple(compiled.bundle.update_ends[update - 1] for update in last_updates)

    initial = objects.config.initial
    fingerprint = take_fingerprint(objects, account, payer.request, compiled.bundle, initial, call.origin.weights)
    if call.continues_training:  # only the state that they start from tells the calls of a loop apart
        fingerprint = replace(fingerprint, origin=f"{call.start_digest} {compiled.optimizer_digest}")
    fingerprint = replace(fingerprint, is_loop=bool(stops.required), seed=call.script_seed, stream=call.stream)
    plan: Single | Stops = Single()
    if len(end_steps) > 1:
        plan = Stops(end_steps)
        fingerprint = replace(fingerprint, stops=" ".join(str(step) for step in end_steps[:-1]))

    return RequestedTraining(
        client=payer.client,
        objects=objects,
        identity=TrainingIdentity(account, payer.request, compiled.bundle, fingerprint, plan),
        request=replace(payer.request, start=compiled.start),
        name=call.confirmed_loop or payer.name or name_model(call.model, call.certified.trainer),
        former_name="" if payer.name else default_name,
        is_named=call.own_name is not None,
        stops=stops,
        is_series=payer.name != call.own_name,
        held_results=call.origin.tasks,
        has_adopted_seed=call.replaced_seed is not None,
        is_confirmed_loop=bool(call.confirmed_loop),
    )


@dataclass(frozen=True)
class RequestedTraining:
    """A training that is compiled and identified, and is either paid for already or about to be priced."""

    client: Client
    objects: UserObjects
    identity: TrainingIdentity
    request: Request
    """The user's request, plus the task that gave the model its weights."""
    name: str
    is_named: bool
    """Whether the user gave the name; otherwise it is a suggestion."""
    stops: LoopStops = NO_STOPS
    is_series: bool = False
    """Whether the user gave the name to this call and to the one before it."""
    held_results: Sequence[bytes] = ()
    """The tasks whose final weights the model has."""
    has_adopted_seed: bool = False
    """Whether an earlier call's seed replaces the script's."""
    former_name: str = ""
    """The name of the model's class, if the user gave no name. Stored runs may have that as their only name."""
    is_confirmed_loop: bool = False
    """Whether the user's name is the id of the task of an earlier call of this loop."""

    @cached_property
    def earlier_task(self) -> EarlierTask | None:
        """The task that an earlier call sent for this training, if any. It may be lost, or never have arrived.

        :raises InvalidRequest: if the name belongs to another training, or if it is undecidable whether a paid task is
            this training.
        """
        candidates = list(self._list_candidates())
        if self.is_confirmed_loop and (next_task := self._find_next_in_loop(candidates)):
            candidates.remove(next_task)
            candidates.append(self._compare_start(next_task._replace(is_confirmed=True)))
        decision = self.decide(candidates)
        if decision.rule.action == "try both":
            candidates = [self._replay(task) if task in decision.tasks else task for task in candidates]
            decision = self.decide(candidates)
        self.raise_question(decision)
        if not decision.tasks:
            return None
        task = decision.tasks[0]
        is_confirmed = task.rests_on_confirmation or task.fingerprint.is_confirmed
        if is_confirmed and task.is_alive and self.identity.has_other_optimizer(task.task_id):
            raise InvalidRequest(OTHER_OPTIMIZER.format(task=task.task_id.hex()))
        return task

    @property
    def is_paid(self) -> bool:
        """Whether an earlier call's task has a result or may still get one. Raises as `earlier_task`."""
        return self.earlier_task is not None and read_live_task(self.client, self.earlier_task.task_id) is not None

    def decide(self, candidates: Sequence[EarlierTask]) -> Decision:
        """Apply the rules to this call and some earlier tasks."""
        return decide(self.identity.fingerprint, self.is_named, candidates, self.request.seed is not None)

    def raise_question(self, decision: Decision) -> None:
        """Raise `InvalidRequest` if the decision is to ask the user."""
        if decision.rule in DOUBTS:
            for task in decision.tasks:
                remember_question(task.task_id, self.identity.fingerprint)
            paid = [PaidTask(task.task_id, task.note.name, task.note.written) for task in decision.tasks]
            raise InvalidRequest(build_question("training", paid, TAKES_MODEL, self.identity.bundle))
        if decision.rule.action == "ask":
            task = decision.tasks[0]
            question = QUESTIONS[decision.rule]
            seed = task.fingerprint.seed
            if decision.rule is Rule.NAME_TAKEN and self.has_adopted_seed and seed is not None:
                question += OWN_DRAWS.format(seed=seed)
            if decision.rule is Rule.NAME_TAKEN and self.identity.fingerprint.seed not in (None, seed):
                question += OTHER_SEED
            if decision.rule is Rule.NAME_TAKEN and task.is_confirmed and task.fingerprint.is_confirmed:
                question += WRONG_ID
            raise InvalidRequest(question.format(ours=self.name, theirs=task.note.name, task=task.task_id.hex()))

    def _find_next_in_loop(self, candidates: Sequence[EarlierTask]) -> EarlierTask | None:
        """Return the task that an earlier call's id confirms too: the only one that began from this call's weights."""
        possible = [
            task for task in candidates if task.may_be_misread or is_same_training(self.identity.fingerprint, task)
        ]
        if len(possible) != 1 or not possible[0].may_be_misread or self._is_taken(possible[0].task_id):
            return None
        return None if self.identity.has_other_optimizer(possible[0].task_id) else possible[0]

    def _list_candidates(self) -> Iterator[EarlierTask]:
        """Yield the tasks that may be this training; if the user gave a name, all that it names and no other."""
        notes = read_named_notes(self.client, None)
        owners = read_named_notes(self.client, self.name) if self.is_named else notes
        namesakes = self._list_namesakes(owners)
        later_parts = list_later_parts(self.client)
        for task_id, note in notes.items():
            if task_id not in owners and note.name != self.name:
                continue
            theirs = read_fingerprint(task_id)
            if self.is_series and theirs.has_derived_seed and task_id not in namesakes:
                continue  # under another name, a seeded loop passes the same states
            verdict = self.identity.compare(task_id, note)
            may_be_misread = task_id in namesakes and task_id not in later_parts and self._may_be_misread(task_id, note)
            if verdict is Verdict.DIFFERENT and not self.is_named and not may_be_misread:
                continue
            task = EarlierTask(
                task_id,
                note,
                fingerprint=theirs,
                verdict=verdict,
                is_alive=read_live_task(self.client, task_id) is not None,
                may_be_misread=may_be_misread,
                is_confirmed=self.name == f"0x{task_id.hex()}",
                was_loaded_by_this_process=was_loaded_by_this_process(task_id),
            )
            if task_id in owners or is_same_training(self.identity.fingerprint, task):
                yield self._compare_start(task)

    def _list_namesakes(self, owners: Collection[bytes]) -> Collection[bytes]:
        """Return the tasks that have the name which this call's task would have got."""
        if self.is_named or self.is_confirmed_loop:
            return owners
        return list_series(self.name) | list_series(self.former_name or self.name)

    def _may_be_misread(self, task_id: bytes, note: Note) -> bool:
        if not self.identity.may_be_misread(task_id, note):
            return False
        if self.name == f"0x{task_id.hex()}" and self._is_taken(task_id):
            return False
        task = read_live_task(self.client, task_id)
        return task is not None and task.submitter == self.identity.account

    def _is_taken(self, task_id: bytes) -> bool:
        """Return whether a task is confirmed for some call, and this one has not asked about it.

        An id then answers no question: it was left in a script that has been edited since.
        """
        ours = self.identity.fingerprint
        theirs = read_fingerprint(task_id)
        return theirs.is_confirmed and theirs.version == ours.version and not was_asked(task_id, ours)

    def _replay(self, task: EarlierTask) -> EarlierTask:
        verdict = self.identity.replay(task.task_id, task.note)
        return self._compare_start(task._replace(verdict=verdict, was_replayed=True))

    def _compare_start(self, task: EarlierTask) -> EarlierTask:
        """Compare the model with a task's initial and final weights. That is slow, so only where it matters."""
        if not is_same_training(self.identity.fingerprint, task):
            return task
        task = task._replace(was_delivered=was_delivered(task.task_id))
        if task.task_id in self.held_results:
            is_changed = task.fingerprint.weights != self.identity.fingerprint.weights
            return task._replace(begins_alike=True, has_same_start=True, is_held=is_changed)
        begins_alike = self.identity.begins_as(task.task_id, task.note, self.request.start.base or b"")
        has_same_start = begins_alike and self.identity.draws_as(task.task_id, task.note)
        if not has_same_start and task.fingerprint.may_hash_bytes:
            has_same_start = task.fingerprint.weights == self._start_bytes_digest
        return task._replace(begins_alike=begins_alike or has_same_start, has_same_start=has_same_start)

    @cached_property
    def _start_bytes_digest(self) -> str:
        return digest_start_bytes(self.objects, self.objects.config.initial)

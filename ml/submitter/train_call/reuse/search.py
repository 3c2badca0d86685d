"""Finding the task of an earlier call of `solvent.train`, so that a training is paid only once.

Every task that was sent from this machine has left a note and a fingerprint in `tasks_folder`. They are written before
the task is sent, so the search also finds the task of a call that crashed while it paid.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import NamedTuple

from solvent.client import Client
from solvent.keys import account_of
from solvent.ml.capture.frontends.trainers.stop_history import KeepPolicy
from solvent.ml.submitter.accounting.task_names import Note, read_notes
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.inputs.equivalence import Verdict
from solvent.ml.submitter.plan import Single, Stops
from solvent.ml.submitter.request import Request
from solvent.ml.submitter.train_call.call import TrainingCall, is_in_series
from solvent.ml.submitter.train_call.compilation import CompiledTraining
from solvent.ml.submitter.train_call.reuse.fingerprint import (
    SINGLE_TASK,
    digest_start_bytes,
    read_fingerprint,
    take_fingerprint,
)
from solvent.ml.submitter.train_call.reuse.identity import TrainingIdentity, decode_spec
from solvent.ml.submitter.train_call.user_objects import UserObjects
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks import Task

LOST = ("failed", "cancelled", "expired")
"""Statuses of tasks that must be submitted again."""


def identify_training(
    call: TrainingCall, objects: UserObjects, compiled: CompiledTraining, default_name: str, stops: Sequence[int] = ()
) -> RequestedTraining:
    """Fingerprint a compiled training. Its weights are read after each of the ``stops``, in updates, and at its end."""
    payer = call.payer
    account = account_of(payer.secret_key)
    updates = objects.config.steps
    last_updates = [stop for stop in sorted({*stops, updates}) if 0 < stop <= updates]
    end_steps = tuple(compiled.bundle.update_ends[update - 1] for update in last_updates)

    initial = objects.config.initial
    fingerprint = take_fingerprint(objects, account, payer.request, compiled.bundle, initial, call.origin.weights)
    if call.continues_training:  # only the state that they start from tells the calls of a loop apart
        fingerprint = replace(fingerprint, origin=f"{call.start_digest} {compiled.optimizer_digest}")
    fingerprint = replace(fingerprint, is_loop=bool(stops), seed=call.script_seed, stream=call.stream)
    plan: Single | Stops = Single()
    if len(end_steps) > 1:
        plan = Stops(end_steps)
        fingerprint = replace(fingerprint, stops=" ".join(str(step) for step in end_steps[:-1]))

    return RequestedTraining(
        client=payer.client,
        objects=objects,
        identity=TrainingIdentity(account, payer.request, compiled.bundle, fingerprint, plan),
        request=replace(payer.request, start=compiled.start),
        name=payer.name or default_name,
        is_named=call.own_name is not None,
        is_series=payer.name != call.own_name,
        held_results=call.origin.tasks,
    )


class EarlierTask(NamedTuple):
    """The task that an earlier call sent for the same training. It may be lost, or never have reached the chain."""

    task_id: bytes
    note: Note
    begins_alike: bool
    """Whether the model has its initial or its final weights, apart from those that are random in both."""
    has_same_start: bool
    """Whether those are the same too, as far as they are known."""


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
    may_intervene: bool = False
    """Whether a trainer may stop or change the training where it reads the weights."""
    optional_stops: Sequence[int] = ()
    """The updates after which a trainer saves the weights only if a part ends there anyway."""
    keep_policy: KeepPolicy = field(default_factory=KeepPolicy)
    is_series: bool = False
    """Whether the user gave the name to this call and to the one before it."""
    held_results: Sequence[bytes] = ()
    """The tasks whose final weights the model has."""

    @cached_property
    def earlier_task(self) -> EarlierTask | None:
        """The task that an earlier call sent for this training, if any.

        :raises InvalidRequest: if the name belongs to another training, or if it is undecidable whether a paid task is
            this training.
        """
        notes = self._read_candidates()
        reseeded = [task_id for task_id in notes if self._is_ruled_out_by_seed(task_id)]
        verdicts = {
            task_id: self.identity.compare(task_id, note) for task_id, note in notes.items() if task_id not in reseeded
        }
        matches = self._list_matches(notes, verdicts)
        if not any(self._is_alive(match.task_id) for match in matches):  # only then are programs run
            replayed = self._replay_undecided(notes, verdicts)
            matches += self._list_matches(notes, replayed)
            verdicts |= replayed
        if matches:
            return max(matches, key=self._rank)
        verdicts |= {task_id: Verdict.DIFFERENT for task_id in reseeded if self._is_alive(task_id)}
        self._validate_new(notes, verdicts)
        return None

    @property
    def is_paid(self) -> bool:
        """Whether an earlier call's task has a result or may still get one. Raises as `earlier_task`."""
        return self.earlier_task is not None and self._is_alive(self.earlier_task.task_id)

    def _read_candidates(self) -> dict[bytes, Note]:
        """Return the notes of this chain's tasks by task id; if the user gave a name, only those that it names."""
        chain = self.client.genesis_hash().hex()
        notes = {task_id: _name_after_run(task_id, note) for task_id, note in read_notes() if note.chain == chain}
        if self.is_series:
            return {task_id: note for task_id, note in notes.items() if self._may_be_in_series(task_id, note)}
        if not self.is_named:
            return notes
        return {task_id: note for task_id, note in notes.items() if self.name in (note.name, f"0x{task_id.hex()}")}

    def _may_be_in_series(self, task_id: bytes, note: Note) -> bool:
        """Return whether a task may be of this loop. Under another name, a seeded loop passes the same states."""
        theirs = read_fingerprint(task_id)
        return theirs is None or not theirs.is_after_0_6 or is_in_series(note.name, self.name)

    def _is_confirmed_by_user(self, task_id: bytes) -> bool:
        return self.name == f"0x{task_id.hex()}"

    def _is_ruled_out_by_seed(self, task_id: bytes) -> bool:
        return self.identity.has_other_seed(task_id) and not self._is_confirmed_by_user(task_id)

    def _replay_undecided(self, notes: Mapping[bytes, Note], verdicts: Mapping[bytes, Verdict]) -> dict[bytes, Verdict]:
        """Run the programs of the live tasks on which digests could not decide, and return their new verdicts."""
        replayed = {}
        for task_id, verdict in verdicts.items():
            if verdict is not Verdict.UNKNOWN or not self._is_alive(task_id):
                continue
            replayed[task_id] = self.identity.replay(task_id, notes[task_id])
            if replayed[task_id] is Verdict.UNKNOWN and self._is_confirmed_by_user(task_id):
                replayed[task_id] = Verdict.SAME
        return replayed

    def _list_matches(self, notes: Mapping[bytes, Note], verdicts: Mapping[bytes, Verdict]) -> list[EarlierTask]:
        """Return the tasks that were judged to be this training, unless they trained another model of the script."""
        same = [task_id for task_id, verdict in verdicts.items() if verdict is Verdict.SAME]
        matches = [self._compare_start(task_id, notes[task_id]) for task_id in same]
        return [match for match in matches if not self._is_other_model(match)]

    def _compare_start(self, task_id: bytes, note: Note) -> EarlierTask:
        """Compare the model with the initial and final weights of an earlier task, whichever release sent it."""
        if task_id in self.held_results:
            return EarlierTask(task_id, note, begins_alike=True, has_same_start=True)
        begins_alike = self.identity.begins_as(task_id, note, self.request.start.base or b"")
        has_same_start = begins_alike and self.identity.draws_as(task_id)
        if not has_same_start:
            theirs = read_fingerprint(task_id)
            has_same_start = theirs is not None and theirs.weights == self._start_bytes_digest
        return EarlierTask(task_id, note, begins_alike or has_same_start, has_same_start)

    def _is_other_model(self, match: EarlierTask) -> bool:
        """Return whether a task's other initial weights make it another training, as in a seeded ensemble."""
        ours = self.identity.fingerprint
        if match.has_same_start or ours.seed is None or self.is_named:
            return False
        # A ``Trainer`` sets its seed only after the script has drawn a new head. Every restart would pay again.
        return not ours.is_loop and not self.identity.may_be_restart_of(match.task_id, match.note)

    @cached_property
    def _start_bytes_digest(self) -> str:
        return digest_start_bytes(self.objects, self.objects.config.initial)

    def _rank(self, match: EarlierTask) -> tuple[bool, ...]:
        """Prefer a task that began with the model's weights, then one that is alive, then one with the same draws."""
        theirs = read_fingerprint(match.task_id)
        their_seed = theirs.seed if theirs else None
        has_same_seed = their_seed == self.identity.fingerprint.seed
        return match.begins_alike, self._is_alive(match.task_id), match.has_same_start, has_same_seed

    def _validate_new(self, notes: Mapping[bytes, Note], verdicts: Mapping[bytes, Verdict]) -> None:
        """Raise `InvalidRequest` if a new task might pay for this training twice, or would take another one's name."""
        for task_id, verdict in verdicts.items():
            if verdict is Verdict.UNKNOWN and self._is_alive(task_id):
                raise InvalidRequest(
                    f"{notes[task_id].name!r} has the same data and terms, but another release of Solvent or PyTorch "
                    "compiled it, so it may or may not be this training. Nothing was paid: "
                    f"name='0x{task_id.hex()}' confirms that it is, and a new `name` trains again"
                )
            if verdict is Verdict.DIFFERENT and self.is_named:
                raise InvalidRequest(
                    f"`name` {self.name!r} belongs to another training, task 0x{task_id.hex()}: model, data, steps, "
                    "seed or terms differ. Give this one another name"
                )

    def _is_alive(self, task_id: bytes) -> bool:
        return read_live_task(self.client, task_id) is not None


def read_live_task(client: Client, task_id: bytes) -> Task | None:
    """Return a task on chain, if it has a result or may still get one."""
    task: Task | None = client.read(tasks.TASKS, task_id)
    if task is None or task.status in LOST:
        return None
    return task


def is_first_part(note: Note) -> bool:
    """Return whether the first task of a trainer's loop ends before the loop does."""
    spec = decode_spec(note)
    return spec.first_step + spec.steps < spec.scalar_rows


def _name_after_run(task_id: bytes, note: Note) -> Note:
    """Return the note of a training's first part, such as ``mnist.1``, under the name of the whole training."""
    if not note.training or not note.name.endswith(".1"):
        return note
    fingerprint = read_fingerprint(task_id)
    is_loop = fingerprint is not None and (fingerprint.is_loop or fingerprint.stops != SINGLE_TASK)
    if not is_loop or not is_first_part(note):
        return note
    return replace(note, name=note.name.removesuffix(".1"))

"""The task of a call of `solvent.train`: an earlier call's, or a new one once its price is agreed."""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import cached_property
from operator import attrgetter
from typing import NamedTuple

from solvent.amounts import format_amount
from solvent.ml.submitter.chosen import Chosen, describe_readers, find_chosen, stays_at_home
from solvent.ml.submitter.equivalence import Verdict
from solvent.ml.submitter.errors import TooDear, WrongRequest
from solvent.ml.submitter.files import tasks_folder
from solvent.ml.submitter.journal import Journal, find_run
from solvent.ml.submitter.names import Note, is_public, read_notes
from solvent.ml.submitter.plan import Single
from solvent.ml.submitter.remembered import Call, read_fingerprint, spec_in, write_fingerprint
from solvent.ml.submitter.run import SINGLE, Run, read_plan
from solvent.ml.submitter.snapshots import take_snapshot
from solvent.ml.submitter.submitter import Submitter, start_with_max_fee
from solvent.ml.submitter.terms import Offer, Request
from solvent.runtime.crypto import public_key
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks import Task, TaskSpec
from solvent.runtime.parameters import TOKEN

LOST = ("failed", "cancelled", "expired")
"""What became of tasks that have to be submitted anew."""


class Known(NamedTuple):
    """An earlier call's task of the same training, and whether it began with the model's weights."""

    task: bytes
    note: Note
    begins_alike: bool


@dataclass(frozen=True)
class Wanted:
    """A training that somebody wants. ``request`` is the call's, with the task that gave the model its weights."""

    me: Submitter
    call: Call
    request: Request
    name: str
    is_named: bool
    """Whether the submitter gave the name; else it is a suggestion."""

    @cached_property
    def known(self) -> Known | None:
        """The task that an earlier call submitted. Raises `WrongRequest` where its name is another training's, or where
        it cannot be told whether a task that was paid for is this training."""
        chain = self.me.client.genesis_hash().hex()
        notes = {task: note for task, note in read_notes() if note.chain == chain}
        if self.is_named:
            notes = {task: note for task, note in notes.items() if self.name in (note.name, f"0x{task.hex()}")}
        verdicts = {task: self.call.compare(task, note) for task, note in notes.items()}
        if not any(verdict is Verdict.SAME and self._find_alive(task) for task, verdict in verdicts.items()):
            open_ones = [task for task in notes if verdicts[task] is Verdict.UNKNOWN and self._find_alive(task)]
            verdicts |= {task: self._replay(task, notes[task]) for task in open_ones}
        same = [self._recognise(task, notes[task]) for task in notes if verdicts[task] is Verdict.SAME]
        if same:
            return min(same, key=lambda one: (not one.begins_alike, not self._find_alive(one.task)))
        for task, verdict in verdicts.items():
            if verdict is Verdict.UNKNOWN and self._find_alive(task):
                raise WrongRequest(
                    f"{notes[task].name!r} has the same data and terms, but another release of Solvent or PyTorch "
                    "compiled it, and whether it is this training cannot be told. Nothing was paid: "
                    f"name='0x{task.hex()}' takes it for this training, and a new `name` trains again"
                )
            if verdict is Verdict.DIFFERENT and self.is_named:
                raise WrongRequest(
                    f"`name` {self.name!r} is that of another training, task 0x{task.hex()}: model, data, steps or "
                    "terms differ. Give this one another name"
                )
        return None

    def _replay(self, task: bytes, note: Note) -> Verdict:
        """The programs' verdict; where they have none, the user's, who gives the task's id as the name."""
        verdict = self.call.replay(task, note)
        return Verdict.SAME if verdict is Verdict.UNKNOWN and self.name == f"0x{task.hex()}" else verdict

    def _recognise(self, task: bytes, note: Note) -> Known:
        return Known(task, note, self.call.begins_as(task, note, self.request.start.base or b""))

    def _find_alive(self, task: bytes) -> Task | None:
        """A task on chain, if it came to something or still may."""
        found: Task | None = self.me.client.read(tasks.TASKS, task)
        return None if found is None or found.status in LOST else found

    def find(self) -> tuple[bytes, str] | None:
        """Id and name of an earlier call's task that is on chain, if it came to something or still may."""
        found = self.known and self._find_alive(self.known.task)
        if not self.known or not found:
            return None
        task, note, begins_alike = self.known
        if not begins_alike and note.model and not self.is_named:
            raise WrongRequest(
                f"{note.name!r} was this very training, from other first weights: name={note.name!r} loads what it "
                "learned, and another `name` trains anew from these"
            )
        print(f"{note.name!r} was submitted before, and is {found.status}: task 0x{task.hex()}.")
        if not begins_alike:
            print("It began with the weights that the model had then; another `name` trains anew from these.")
        fingerprint, before = self.call.fingerprint, read_fingerprint(task)
        if not begins_alike or self.request.start.base == task:  # these weights are not its first
            fingerprint = replace(fingerprint, weights=before.weights if before else "")
        write_fingerprint(tasks_folder() / task.hex(), fingerprint)
        return task, note.name

    def open(self, most: int | None) -> Run:
        """Return the run of an earlier call, or start one if the price suits. What an interrupted call may have sent
        is sent again unchanged, so that the chain takes it once."""
        (client, seed), known, found = (self.me.client, self.me.seed), self.known, self.find()
        if found and (folder := find_run(found[0])) and isinstance(read_plan(Journal.read(folder)), Single):
            return Run.open(folder, seed, client)
        run = Run.create(seed, client, self.call.given, SINGLE, self.request, self.name)
        if known or self.is_named:  # a later call looks for this very name
            run.journal.name = known.note.name if known else self.name
        write_fingerprint(run.builder.bundle.folder, self.call.fingerprint)  # each task's folder gets a copy
        if found:  # submitted by a release without runs
            run.adopt(found[0], take_snapshot(client, found[0]).task.spec)
            run.start(0, covers_fees=False)
            return run
        offer = run.quote.rounds[0][0].offer
        _agree(offer, most, find_chosen(client, self.request.readers, public_key(seed)))
        if known and client.read(tasks.TASKS, known.task) is None and _is_same_work(spec_in(known.note), offer.spec):
            run.adopt(known.task, spec_in(known.note))
        public = self.name if self.is_named and is_public(client, self.name) else ""
        start_with_max_fee(run, most, training=self.call.fingerprint.compiled, public=public)
        return run


def _is_same_work(one: TaskSpec, other: TaskSpec) -> bool:
    """Whether two specs name the same programs, inputs and first state, so that one bundle serves both."""
    named = attrgetter("program", "init_program", "base", "start", "data.root", "scalars_root")
    return bool(named(one) == named(other))


def _agree(offer: Offer, most: int | None, chosen: Chosen | None) -> None:
    """Show the price, and ask where no limit was given. Raises `TooDear` or `WrongRequest`."""
    escrow, steps, size = offer.estimate.escrow, offer.spec.steps, offer.bundle.record.batch_size
    what = f"{steps:,} steps of {size:,} samples"
    if most is not None and escrow > most:
        raise TooDear(f"{what} may cost {format_amount(escrow)}, more than `limit` {format_amount(most)}")
    going = f", at the price of {offer.spec.price_limit:,} a unit of gas" if offer.needs.going else ""
    print(f"{what} cost at most {format_amount(escrow)}{going}; what is not needed comes back.")
    print(describe_readers(chosen, stays_at_home(offer.bundle)))
    if not offer.needs.solvers or not offer.needs.verifiers:
        print(
            "Nobody is here to do it yet: `solvent worker solver` and `solvent worker verifier` start those it takes."
        )
    elif offer.needs.obstacle:
        print(offer.needs.obstacle)
    if most is not None:
        return
    suggested = float(round(escrow / TOKEN + 0.005, 2))
    try:
        answer = input("Train? [y/N] ")
    except (EOFError, OSError, RuntimeError):
        raise WrongRequest(f"nobody can answer here; `limit={suggested:g}` trains without a question") from None
    if answer.strip().lower() not in ("y", "yes"):
        raise TooDear("nothing was submitted")

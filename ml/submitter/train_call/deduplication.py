"""Find the run of an earlier call of `solvent.train`, so that a training is paid only once.

A `Fingerprint` depends on what the user gave, so it outlasts new fields of `Request` and changes of the compiler. Tasks
of 0.2.0 have none, only the `digest_compiled` in their note; their programs are compared instead.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, fields, is_dataclass, replace
from functools import cached_property
from operator import attrgetter
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from solvent.client import Client
from solvent.formats.model_format import read_format, with_format
from solvent.keys import account_of
from solvent.ml.submitter.engine.cost_cap import Cap
from solvent.ml.submitter.engine.journal import Journal, find_run
from solvent.ml.submitter.engine.snapshots import take_snapshot
from solvent.ml.submitter.engine.task_names import Note, is_public, read_notes, read_record
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.inputs.equivalence import Verdict, compare_programs, starts_alike
from solvent.ml.submitter.inputs.private_tasks import find_chosen
from solvent.ml.submitter.inputs.start_state import FRESH, with_init
from solvent.ml.submitter.inputs.task_files import as_compiled, kept_bundle, tasks_folder
from solvent.ml.submitter.plan import Single, Stops
from solvent.ml.submitter.request import Request
from solvent.ml.submitter.run import SINGLE, Run, read_plan
from solvent.ml.submitter.train_call.confirmation import agree
from solvent.ml.training.atomic_files import write_atomically
from solvent.ml.training.updates import RECORDED_ORDER
from solvent.ml.training.weights.start_weights import describe_weights
from solvent.runtime.codec import decode
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks import Task, TaskSpec
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.terminal import print_line

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle

FINGERPRINT_FILE = "fingerprint.json"
"""Beside the note, since 0.2.0 overlooks a note with more fields."""
REQUEST_TEXT = (
    "Request(start=Start(continues=None, fine_tunes=None, first_step=None, until=None), "
    "hosting=Hosting(folder={folder!r}, data_urls={data_urls!r}, start_urls={start_urls!r}, "
    "reach=Reach(allowed={allowed!r}, gateway={gateway!r}, s3_endpoint={s3_endpoint!r})), mode={mode!r}, "
    "precision={precision!r}, tau_max={tau_max!r}, checkpoint_interval={checkpoint_interval!r}, audits={audits!r}, "
    "verifiers={verifiers!r}, price_limit={price_limit!r}, training_blocks={training_blocks!r}, seed={seed!r}, "
    "readers={readers!r})"
)
REQUEST_DEFAULTS = {
    "folder": "", "data_urls": (), "start_urls": (), "allowed": (), "gateway": "https://ipfs.io", "s3_endpoint": "",
    "mode": "exact", "precision": None, "tau_max": None, "checkpoint_interval": None, "audits": None, "verifiers": 1,
    "price_limit": None, "training_blocks": None, "seed": None, "readers": (),
}  # fmt: skip
"""``repr(Request)`` of 0.2.0 and its defaults. Stored digests rest on both: never change them."""


@dataclass(frozen=True)
class Fingerprint:
    """Digests of one call of `solvent.train`."""

    settings: str
    """Account, terms, samples, the model's shapes, optimizer, schedule, and keywords that are not at their default."""
    operations: str
    """What model and loss compute (`digest_operations`); empty where one batch does not show it."""
    weights: str
    """The first weights. They are kept apart: a model that is built again after a restart has others."""
    tracer: str
    """What observed these operations: PyTorch's version, and the sources that hand a batch to the model."""
    compiler: str
    """The compiler's sources and PyTorch's version."""
    compiled: str
    """`digest_compiled` of what that compiler made of the call."""
    origin: str = ""
    """The weights and the optimizer state that a later round of a loop starts from; empty for the first round."""
    stops: str = ""
    """The steps before the last at which a task ends, if there are several."""
    fresh: str = ""
    """The tensors that have their layer's default initialisation, if the model has frozen ones (`list_fresh`)."""
    is_released: bool = False
    """Whether the call's loader was read as 0.2.0 did, to find a task of that release."""


def describe_terms(request: Request) -> str:
    """Describe a request without its start, as text that a new field changes only if it is set."""
    chosen = _find_chosen(replace(request, start=FRESH))
    later = "".join(f" {name}={chosen[name]!r}" for name in sorted(chosen.keys() - REQUEST_DEFAULTS.keys()))
    return REQUEST_TEXT.format_map(REQUEST_DEFAULTS | chosen) + later


def _find_chosen(options: Any) -> dict[str, Any]:
    """Return the fields of a dataclass, and of nested ones, that differ from their defaults."""
    chosen, usual = dict[str, Any](), type(options)()
    for field in fields(options):
        value = getattr(options, field.name)
        if value != getattr(usual, field.name):
            chosen |= _find_chosen(value) if is_dataclass(value) else {field.name: value}
    return chosen


def digest_compiled(account: bytes, request: Request, bundle: Bundle) -> str:
    """Return the digest of a compiled training without its initial weights and their format, as in `Note.training`."""
    record, digest = bundle.with_halves({}).record, hashlib.blake2b(account, digest_size=32)
    terms = str((record.batch_size, record.steps, describe_terms(request))).encode()
    for part in (record.train, record.data_root, terms, bundle.scalars):
        digest.update(hashlib.blake2b(part).digest())
    return digest.hexdigest()


def read_fingerprint(task: bytes) -> Fingerprint | None:
    return read_record(tasks_folder() / task.hex() / FINGERPRINT_FILE, Fingerprint)


def write_fingerprint(folder: Path, fingerprint: Fingerprint) -> None:
    write_atomically(folder / FINGERPRINT_FILE, json.dumps(asdict(fingerprint)).encode())


def spec_in(note: Note) -> TaskSpec:
    """Return the spec that `solvent.train` submitted."""
    spec: TaskSpec = decode(bytes.fromhex(note.spec), TaskSpec)
    return spec


@dataclass(frozen=True)
class Call:
    """One call of `solvent.train`: the public key that pays, the request as the user gave it, and what was compiled."""

    account: bytes
    request: Request
    given: Bundle
    fingerprint: Fingerprint
    plan: Single | Stops = SINGLE

    def compare(self, task: bytes, note: Note) -> Verdict:
        """Decide from digests whether an earlier task is this training, ignoring its initial weights."""
        if not note.spec or not self._has_same_part(spec_in(note)):
            return Verdict.DIFFERENT
        ours, theirs = self.fingerprint, read_fingerprint(task)
        if (ours.origin, ours.stops) != ((theirs.origin, theirs.stops) if theirs else ("", "")):
            return Verdict.DIFFERENT
        if ours.compiled in (note.training, theirs and theirs.compiled):
            return Verdict.SAME
        if theirs is None:
            return Verdict.UNKNOWN
        is_observed = bool(ours.operations and theirs.operations)
        if is_observed and (ours.settings, ours.operations) == (theirs.settings, theirs.operations):
            return Verdict.SAME
        is_comparable = ours.compiler == theirs.compiler or (is_observed and ours.tracer == theirs.tracer)
        return Verdict.DIFFERENT if is_comparable or ours.settings != theirs.settings else Verdict.UNKNOWN

    def _has_same_part(self, spec: TaskSpec) -> bool:
        """Return whether a task trains the requested steps, or their first part, from the requested base if any."""
        start, steps = self.request.start, self.given.record.steps
        until = self.plan.steps[0] if isinstance(self.plan, Stops) else start.until or steps
        if (spec.scalar_rows, spec.first_step + spec.steps) != (steps, until):
            return False
        is_continued = start.continues is not None
        asked = (start.before, is_continued, spec.first_step if start.first_step is None else start.first_step)
        return start.before is None or asked == (spec.base, not spec.init_program, spec.first_step)

    def replay(self, task: bytes, note: Note) -> Verdict:
        """Compare an earlier task's program with this one by running both, for when `compare` cannot decide."""
        spec, record, kept = spec_in(note), self.given.record, kept_bundle(task)
        if (spec.data.root, spec.data.batch_size) != (record.data_root, record.batch_size):
            return Verdict.DIFFERENT
        if kept is None:
            return Verdict.UNKNOWN
        if digest_compiled(self.account, self.request, kept) != note.training:  # another account, or other terms
            return Verdict.DIFFERENT
        verdict = compare_programs(kept, self.given, spec)
        is_replayed = not spec.base  # else the task began with another state than the replay
        return verdict if is_replayed or verdict is Verdict.DIFFERENT else Verdict.UNKNOWN

    def begins_as(self, task: bytes, note: Note, base: bytes) -> bool:
        """Return whether the model has the initial or final weights of an earlier task of this training. ``base`` is
        the task whose state the call would start from, if any."""
        theirs, kept, spec = read_fingerprint(task), kept_bundle(task), spec_in(note)
        if base == task or (theirs is not None and theirs.weights == self.fingerprint.weights):
            return True
        if base != spec.base or kept is None:
            return base == spec.base
        drawn = {*describe_weights(check_bytes(kept.record.init)).drawn, *(theirs.fresh.split() if theirs else ())}
        return starts_alike(kept, self.given, spec, drawn.intersection(self.fingerprint.fresh.split()))


LOST = ("failed", "cancelled", "expired")
"""Statuses of tasks that must be submitted again."""
WORK = attrgetter("program", "init_program", "base", "start", "data.root", "scalars_root")
"""One bundle serves two specs that agree in these."""


def list_released(client: Client, samples: int, name: str | None) -> set[bytes]:
    """Return the tasks with so many ``samples`` that 0.2.0's `solvent.train` paid for, optionally of one ``name``."""
    chain, found = client.genesis_hash().hex(), set[bytes]()
    for task, note in read_notes():
        if note.chain == chain and note.training and note.spec and name in (None, note.name, f"0x{task.hex()}"):
            is_released = (fingerprint := read_fingerprint(task)) is None or fingerprint.is_released
            record = client.read(tasks.TASKS, task) if is_released else None
            if record is not None and record.status not in LOST and record.spec.data.sample_count == samples:
                found.add(task)
    return found


def has_restarted(base: bytes | None) -> bool:
    """Return whether a call on this machine has started from the task ``base`` on recorded batches."""
    specs = (spec_in(note) for _, note in read_notes() if note.spec)
    return any(spec.base == base and spec.data.order_seed == RECORDED_ORDER for spec in specs)


def _name_by_run(task: bytes, note: Note) -> Note:
    """Return the note of a call's first part under the name of the whole call."""
    is_first = note.training and note.name.endswith(".1") and (found := read_fingerprint(task)) and found.stops
    return replace(note, name=note.name.removesuffix(".1")) if is_first else note


class Known(NamedTuple):
    """An earlier call's task of the same training, and whether it began with the model's weights."""

    task: bytes
    note: Note
    begins_alike: bool


@dataclass(frozen=True)
class Wanted:
    """A requested training. ``request`` is the call's, plus the task that gave the model its weights."""

    seed: bytes
    client: Client
    call: Call
    request: Request
    name: str
    is_named: bool
    """Whether the submitter gave the name; else it is a suggestion."""

    @cached_property
    def known(self) -> Known | None:
        """The task that an earlier call submitted.

        Raises `InvalidRequest` if its name belongs to another training, or if
        it is undecidable whether a paid task is this training.
        """
        chain = self.client.genesis_hash().hex()
        notes = {task: _name_by_run(task, note) for task, note in read_notes() if note.chain == chain}
        if self.is_named:
            notes = {task: note for task, note in notes.items() if self.name in (note.name, f"0x{task.hex()}")}
        verdicts = {task: self.call.compare(task, note) for task, note in notes.items()}
        if not any(verdict is Verdict.SAME and self._find_alive(task) for task, verdict in verdicts.items()):
            open_ones = [task for task in notes if verdicts[task] is Verdict.UNKNOWN and self._find_alive(task)]
            verdicts |= {task: self._replay(task, notes[task]) for task in open_ones}
        base, found = self.request.start.base or b"", [one for one in notes.items() if verdicts[one[0]] is Verdict.SAME]
        same = [Known(task, note, self.call.begins_as(task, note, base)) for task, note in found]
        if same:
            return min(same, key=lambda one: (not one.begins_alike, not self._find_alive(one.task)))
        for task, verdict in verdicts.items():
            if verdict is Verdict.UNKNOWN and self._find_alive(task):
                raise InvalidRequest(
                    f"{notes[task].name!r} has the same data and terms, but another release of Solvent or PyTorch "
                    "compiled it, so it may or may not be this training. Nothing was paid: "
                    f"name='0x{task.hex()}' confirms that it is, and a new `name` trains again"
                )
            if verdict is Verdict.DIFFERENT and self.is_named:
                raise InvalidRequest(
                    f"`name` {self.name!r} belongs to another training, task 0x{task.hex()}: model, data, steps or "
                    "terms differ. Give this one another name"
                )
        return None

    @property
    def is_paid(self) -> bool:
        """Whether an earlier call's task has a result or may still get one. Raises as `known`."""
        return self.known is not None and self._find_alive(self.known.task) is not None

    def _replay(self, task: bytes, note: Note) -> Verdict:
        """Return the programs' verdict. If they give none, the user decides by passing the task's id as the name."""
        verdict = self.call.replay(task, note)
        return Verdict.SAME if verdict is Verdict.UNKNOWN and self.name == f"0x{task.hex()}" else verdict

    def _find_alive(self, task: bytes) -> Task | None:
        """Return a task on chain, if it has a result or may still get one."""
        found: Task | None = self.client.read(tasks.TASKS, task)
        return None if found is None or found.status in LOST else found

    def find(self) -> tuple[bytes, str] | None:
        """Return the id and name of an earlier call's task, if it has a result or may still get one."""
        found = self.known and self._find_alive(self.known.task)
        if not self.known or not found:
            return None
        task, note, begins_alike = self.known
        if not begins_alike and note.model and not self.is_named:
            raise InvalidRequest(
                f"{note.name!r} was this training, from other initial weights: name={note.name!r} loads its result, "
                "and another `name` trains again from the current weights"
            )
        part = "its first part " if self.call.fingerprint.stops else ""
        print_line(f"{note.name!r} was submitted before, and {part}is {found.status}: task 0x{task.hex()}.")
        if not begins_alike:
            print_line("It started from other initial weights; another `name` trains again from the current ones.")
        fingerprint, before = self.call.fingerprint, read_fingerprint(task)
        if not begins_alike or self.request.start.base == task:  # these weights are not its first
            fingerprint = replace(fingerprint, weights=before.weights if before else "")
        write_fingerprint(tasks_folder() / task.hex(), fingerprint)
        return task, note.name

    def open(self, cap: Cap, extras: Mapping[str, str]) -> Run:
        """Return an earlier call's run, or start one if the price is accepted. An interrupted call is resent as is, so
        that the chain accepts it only once. A new run's journal keeps the ``extras``."""
        (client, seed), known, found = (self.client, self.seed), self.known, self.find()
        plan = self.call.plan
        if found and (folder := find_run(found[0])) and read_plan(Journal.read(folder)) == plan:
            return reopen(Run.open(folder, seed, client), cap)
        run = Run.create(seed, client, as_compiled(self._as_first_sent()), plan, self.request, self.name)
        if known or self.is_named:  # a later call looks for this very name
            run.journal.name = known.note.name if known else self.name
        write_fingerprint(run.builder.bundle.folder, self.call.fingerprint)  # each task's folder gets a copy
        if found:  # submitted by a release without runs, or its journal was deleted
            run.adopt(found[0], take_snapshot(client, found[0]).task.spec)
            if plan == SINGLE:
                run.start(cap.budget or 0, covers_fees=cap.budget is not None, **extras)
                return run
        offer = run.quote.rounds[0][0].offer
        longest = self.name + run.builder.name(run.quote.rounds[-1][0].job, len(run.quote.rounds) - 1)
        public = self.name if self.is_named and is_public(client, longest) else ""
        limit, covers_fees = agree(run, cap, public, find_chosen(client, self.request.readers, account_of(seed)))
        if known and client.read(tasks.TASKS, known.task) is None and WORK(spec_in(known.note)) == WORK(offer.spec):
            run.adopt(known.task, spec_in(known.note))
        run.start(limit, covers_fees, training=self.call.fingerprint.compiled, public=public, **extras)
        return run

    def _as_first_sent(self) -> Bundle:
        """Return the call's bundle. If an earlier call that fixed no tokenizer was interrupted while it sent its task,
        this keeps its format: that task may still arrive, and a second one with another id would be paid too."""
        given, known = self.call.given, self.known
        if known is None or self.client.read(tasks.TASKS, known.task) is not None:
            return given
        kept = kept_bundle(known.task)
        if kept is None or kept.model_format.companions or kept.model_format == given.model_format:
            return given
        return with_init(given, with_format(given.record.init, read_format(kept.record.init)))


def reopen(run: Run, cap: Cap) -> Run:
    """Prepare an earlier call's run to continue within this call's cap. Lost parts are submitted again."""
    if isinstance(run.plan, Stops):
        run.retry()
    # For a single task, `limit` bounds only the escrow, which is paid by now.
    if isinstance(run.plan, Stops) or cap.budget is not None:
        with run.editing() as journal:
            cap.apply_to(journal)
    return run

"""How `solvent.train` recognises a training that it has submitted before.

A `Fingerprint` depends on what the user gave, so it outlasts new fields of `Request` and changes of the compiler. Tasks
of 0.2.0 have none, only the `digest_compiled` in their note; their programs are compared instead.
"""

from __future__ import annotations

import hashlib
import json
from dataclasses import asdict, dataclass, fields, is_dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from solvent.ml.submitter.equivalence import Verdict, compare_programs, starts_alike
from solvent.ml.submitter.files import kept_bundle, tasks_folder
from solvent.ml.submitter.names import Note, read_record
from solvent.ml.submitter.stacking import FRESH
from solvent.ml.submitter.terms import Request
from solvent.ml.training.atomic_files import write_atomically
from solvent.runtime.codec import decode
from solvent.runtime.pallets.tasks import TaskSpec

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
    """What model and loss compute (`solvent.ml.submitter.operations`); empty where one batch does not show it."""
    weights: str
    """The first weights. They are kept apart: a model that is built again after a restart has others."""
    tracer: str
    """What observed these operations: PyTorch's version, and the sources that hand a batch to the model."""
    compiler: str
    """The compiler's sources and PyTorch's version."""
    compiled: str
    """`digest_compiled` of what that compiler made of the call."""


def describe_terms(request: Request) -> str:
    """A request without its start, as a text that a new field changes only where it is given."""
    chosen = _find_chosen(replace(request, start=FRESH))
    later = "".join(f" {name}={chosen[name]!r}" for name in sorted(chosen.keys() - REQUEST_DEFAULTS.keys()))
    return REQUEST_TEXT.format_map(REQUEST_DEFAULTS | chosen) + later


def _find_chosen(options: Any) -> dict[str, Any]:
    """The fields of a dataclass, and of those inside it, that differ from their defaults."""
    chosen, usual = dict[str, Any](), type(options)()
    for field in fields(options):
        value = getattr(options, field.name)
        if value != getattr(usual, field.name):
            chosen |= _find_chosen(value) if is_dataclass(value) else {field.name: value}
    return chosen


def digest_compiled(account: bytes, request: Request, bundle: Bundle) -> str:
    """The digest of a compiled training without its first weights, as `Note.training` has it."""
    record, digest = bundle.record, hashlib.blake2b(account, digest_size=32)
    terms = str((record.batch_size, record.steps, describe_terms(request))).encode()
    for part in (record.train, record.data_root, terms, bundle.scalars):
        digest.update(hashlib.blake2b(part).digest())
    return digest.hexdigest()


def read_fingerprint(task: bytes) -> Fingerprint | None:
    return read_record(tasks_folder() / task.hex() / FINGERPRINT_FILE, Fingerprint)


def write_fingerprint(folder: Path, fingerprint: Fingerprint) -> None:
    write_atomically(folder / FINGERPRINT_FILE, json.dumps(asdict(fingerprint)).encode())


def spec_in(note: Note) -> TaskSpec:
    """What `solvent.train` submitted."""
    spec: TaskSpec = decode(bytes.fromhex(note.spec), TaskSpec)
    return spec


@dataclass(frozen=True)
class Call:
    """One call of `solvent.train`: the public key that pays, the request as the user gave it, and what was compiled."""

    account: bytes
    request: Request
    given: Bundle
    fingerprint: Fingerprint

    def compare(self, task: bytes, note: Note) -> Verdict:
        """Whether an earlier task is this training, whatever its first weights, as far as digests tell."""
        if not note.spec or not self._has_same_part(spec_in(note)):
            return Verdict.DIFFERENT
        ours, theirs = self.fingerprint, read_fingerprint(task)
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
        """Whether a task does the steps that are asked for, from the task that is named, if one is."""
        start, steps = self.request.start, self.given.record.steps
        if (spec.scalar_rows, spec.first_step + spec.steps) != (steps, start.until or steps):
            return False
        is_continued = start.continues is not None
        asked = (start.before, is_continued, spec.first_step if start.first_step is None else start.first_step)
        return start.before is None or asked == (spec.base, not spec.init_program, spec.first_step)

    def replay(self, task: bytes, note: Note) -> Verdict:
        """Where `compare` cannot tell: the verdict of the earlier task's program, run beside this one."""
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
        """Whether the model has the first weights of an earlier task of this training, or its last. ``base`` is the
        task whose state the call would start from, if any."""
        theirs, kept, spec = read_fingerprint(task), kept_bundle(task), spec_in(note)
        if base == task or (theirs is not None and theirs.weights == self.fingerprint.weights):
            return True
        return base == spec.base and (kept is None or starts_alike(kept, self.given, spec))

"""Comparing a training's length and batch size with those that the reader's task file sets."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from pathlib import Path

from solvent.certificates.claims import TRAINING
from solvent.certificates.objections import OTHER_TRAINING
from solvent.certificates.records import Certified, SettledTask
from solvent.certificates.steps import show_sizes
from solvent.ml.capture.config import DEFAULT_BATCH_SIZE, DEFAULT_STEPS
from solvent.ml.certificates.differences import Comparison
from solvent.ml.certificates.parts import list_steps
from solvent.ml.certificates.scripts.syntax import Syntax
from solvent.ml.certificates.shards import measure_shards
from solvent.ml.certificates.task_compilation import AS_WRITTEN
from solvent.ml.training.bundle import RECORD_FILE, Bundle
from solvent.ml.training.updates import ENDS

LENGTH = {"STEPS", "EPOCHS", "max_steps=", "max_epochs=", "num_train_epochs="}
LENGTH_OF_CALL = {"steps", "epochs"}
BATCH = {"BATCH_SIZE", "DataLoader", "batch_size=", "per_device_train_batch_size="}


def compare_resized(comparison: Comparison, parts: Sequence[SettledTask], file: Path) -> None:
    """Add to the comparison that a task file was compiled with the certified sizes, in place of its own."""
    resized = comparison.bundle
    as_written = resized.folder.with_name(AS_WRITTEN)
    if (as_written / RECORD_FILE).exists():
        own = Bundle.open(as_written)
        reason = f"The task file has {show_bundle_sizes(own)}, and the folder {show_bundle_sizes(resized)}."
        differs = (own.record.steps != resized.record.steps, own.record.batch_size != resized.record.batch_size)
        _report(comparison, reason, _sets_any(file, own, *differs))
        if _sets_any(file, own, steps=True, batch_size=False):
            note_fewer_steps(comparison, count_trained_steps(resized, parts), own)
    else:
        reason = f"The task file does not compile as it is, but it does with {show_bundle_sizes(resized)}."
        _report(comparison, reason, _sets_any(file, None, steps=True, batch_size=True))


def compare_shard_sizes(comparison: Comparison, certified: Certified, file: Path) -> None:
    """Add to the comparison how a training was divided, and whether it was as long as the file says."""
    shard_count, steps, shard_batch = measure_shards(certified)
    comparison.remarks.append(f"divided into {shard_count:,} shards")
    own = comparison.bundle
    differs = (steps != own.record.steps, shard_batch != -(-own.record.batch_size // shard_count))
    if any(differs):
        ran = show_sizes(None if ENDS in own.record.scalar_names else steps, steps, shard_batch)
        reason = f"The task file has {show_bundle_sizes(own)}. Each shard ran {ran}."
        _report(comparison, reason, _sets_any(file, own, *differs))
        if _sets_any(file, own, steps=True, batch_size=False):
            note_fewer_steps(comparison, bisect_right(own.update_ends, steps), own)


def count_trained_steps(bundle: Bundle, parts: Sequence[SettledTask]) -> int:
    """Return how many of a bundle's optimizer updates the ``parts`` of a training made."""
    ends = bundle.update_ends
    return sum(bisect_right(ends, steps.stop) - bisect_right(ends, steps.start) for steps in list_steps(parts))


def note_fewer_steps(comparison: Comparison, steps: int, own: Bundle) -> None:
    """Have the verdict's first line give a training's ``steps``, if the reader's ``own`` has more."""
    if steps < (planned := len(own.update_ends)):
        comparison.findings.caveats.append(f"it ran {steps:,} of the {comparison.source}'s {planned:,} steps")


def show_bundle_sizes(bundle: Bundle) -> str:
    """Format a bundle's length and batch size."""
    record = bundle.record
    updates = len(bundle.update_ends) if ENDS in record.scalar_names else record.steps
    return show_sizes(updates, record.steps, record.batch_size)


def _sets_any(file: Path, own: Bundle | None, steps: bool, batch_size: bool) -> bool:
    """Return whether a file sets one of these sizes. It does not if its code never names it, and gets the default."""
    syntax = Syntax(file)
    names = {name.removeprefix("SOLVENT_") for name in syntax.list_names()}
    has_length = bool(LENGTH & names or LENGTH_OF_CALL & syntax.list_train_keywords())
    sets_steps = has_length or (own is not None and own.record.steps != DEFAULT_STEPS)
    sets_batch_size = bool(BATCH & names) or (
        own is not None and own.record.batch_size != min(DEFAULT_BATCH_SIZE, own.record.samples)
    )
    return (steps and sets_steps) or (batch_size and sets_batch_size)


def _report(comparison: Comparison, reason: str, is_set: bool) -> None:
    if is_set:
        comparison.remarks.append("but not with its own steps or batch size")
        summary = "it was trained with other steps or another batch size than the task file has"
        comparison.findings.object_to(TRAINING, OTHER_TRAINING, summary, reason)
    else:
        comparison.remarks.append("but it leaves the steps or the batch size to the submitter")

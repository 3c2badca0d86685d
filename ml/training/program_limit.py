"""`ProgramLimit`: for which shapes of its batches a training may get a step program of their own.

Batches are arranged when a front end builds its `TrainingConfig`, so a caller sets the limit before that.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from enum import StrEnum

from solvent.ml.training.datasets.errors import DataMalformed
from solvent.runtime.vm.plan import MAX_PROGRAMS


class TooManyShapes(DataMalformed):
    """Short batches need step programs of their own, and the task cannot have so many."""


class ProgramLimit(StrEnum):
    """What limits a task's step programs. A training that has one program without a limit has that one under each."""

    NONE = "none"
    PRIVATE = "private"
    """Only short batches get programs: the order of the programs is public, and would show the sequences' lengths."""
    LOCAL_LAYERS = "local-layers"
    """Only short batches get programs: the layers that run locally take all samples at one length."""
    SHARDS = "shards"
    """Shards draw their own batches from the stored rows, with one program."""
    TOLERANT = "tolerant"
    OLD_RUNTIME = "old-runtime"
    """The network's runtime is older than step plans."""
    REQUESTED = "requested"
    """The user has asked for one program, to submit the compiled task under one of the other limits."""

    def allows(self, shape_count: int, length_count: int) -> bool:
        """Return whether recorded batches may keep so many shapes, among whose rows are so many lengths."""
        if length_count > self.max_lengths:
            return False
        if self is ProgramLimit.SHARDS:  # they make full batches of the rows
            return True
        has_plan = self in (ProgramLimit.NONE, ProgramLimit.PRIVATE, ProgramLimit.LOCAL_LAYERS)
        return shape_count <= (MAX_PROGRAMS if has_plan else 1)

    @property
    def max_lengths(self) -> int:
        """The most lengths that the rows of the steps may have."""
        return MAX_PROGRAMS if self is ProgramLimit.NONE else 1

    @property
    def reason(self) -> str:
        """The limit, as part of a sentence."""
        return _REASONS[self]


_REASONS = {
    ProgramLimit.NONE: f"a task has step programs for at most {MAX_PROGRAMS} shapes",
    ProgramLimit.PRIVATE: f"a private task has step programs for one length, and at most {MAX_PROGRAMS} batch sizes",
    ProgramLimit.LOCAL_LAYERS: f"FEATURES and MAPPED allow one length, and at most {MAX_PROGRAMS} batch sizes",
    ProgramLimit.SHARDS: "shards have a step program for only one shape",
    ProgramLimit.TOLERANT: "tolerant mode has a step program for only one shape",
    ProgramLimit.OLD_RUNTIME: "this network's runtime takes a step program for only one shape",
    ProgramLimit.REQUESTED: "--one-program allows a step program for only one shape",
}
_LIMIT = ContextVar("program_limit", default=ProgramLimit.NONE)


def get_program_limit() -> ProgramLimit:
    """Return the limit of the innermost `limiting_programs`."""
    return _LIMIT.get()


@contextmanager
def limiting_programs(limit: ProgramLimit) -> Iterator[None]:
    """Arrange batches under a limit in this block, also in the subprocess that compiles a task file."""
    token = _LIMIT.set(limit)
    try:
        yield
    finally:
        _LIMIT.reset(token)

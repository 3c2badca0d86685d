"""Size limits for what holders may have to store of a task: its data, and any demanded state.

A network that requires availability bounds a placement. A larger task could not be trained there, or could cost an
honest solver its stake, because it could not answer a demand.
"""

from __future__ import annotations

from collections.abc import Sequence

from solvent.runtime.blob_parameters import BlobParameters
from solvent.runtime.encrypted_tensors import sealed_tensor_bytes
from solvent.runtime.pallets.tasks.pricing import field_bytes
from solvent.runtime.pallets.tasks.spec import TaskSpec
from solvent.runtime.pallets.tasks.storage import InvalidSpec
from solvent.runtime.vm.check import CheckedProgram


def require_storable(spec: TaskSpec, program: CheckedProgram, figures: BlobParameters) -> None:
    """Raise `InvalidSpec` if holders could not store a task's samples or one of its states, encrypted or not."""
    if not figures.receipts:
        return
    _require_within_limits("a state of the training, optimizer included, takes", sealed_sizes(program), figures)
    _require_within_limits("the samples take", field_bytes(spec), figures)


def sealed_sizes(program: CheckedProgram) -> list[int]:
    """Return the size of each tensor of a state once it is encrypted, which is the most that holders store of it."""
    return [sealed_tensor_bytes(kind.bytes) for _, _, kind in program.state]


def _require_within_limits(what: str, sizes: Sequence[int], limits: BlobParameters) -> None:
    if len(sizes) > limits.maximum_items or sum(sizes) > limits.maximum_bytes:
        raise InvalidSpec(
            f"{what} {sum(sizes):,} bytes in {len(sizes):,} tensors; holders on this network keep at most "
            f"{limits.maximum_bytes:,} bytes in {limits.maximum_items:,}"
        )

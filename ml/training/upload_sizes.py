"""The sizes of what a solver uploads. A submitter uses the same figures to know whether a solver would accept."""

from __future__ import annotations

from collections.abc import Collection

from solvent.ml.training.proof import checkpoint_steps
from solvent.ml.training.tensors import Layout
from solvent.runtime.commitments import tensor_bytes
from solvent.runtime.pallets.tasks import MAXIMUM_CURVE_STEPS, TaskSpec

ENTRY_BYTES = 320
"""An allowance for a tensor in a file's header or listing, or for a checkpoint in both manifests."""
ENCRYPTION_SHARE = 1 / 1000
"""More than encryption adds to a file."""
LOSS_BYTES = 4


def measure_file(layout: Layout, omitted: Collection[str]) -> int:
    """Return slightly more than the bytes of a checkpoint's blob, without the ``omitted`` tensors."""
    content = sum(tensor_bytes(*kind) for name, kind in layout.items() if name not in omitted)
    return content + int(ENCRYPTION_SHARE * content) + ENTRY_BYTES * len(layout)


def measure_summaries(spec: TaskSpec) -> int:
    """Return slightly more than the bytes of a proof's manifests and loss curve."""
    return ENTRY_BYTES * len(checkpoint_steps(spec)) + LOSS_BYTES * min(spec.steps, MAXIMUM_CURVE_STEPS)

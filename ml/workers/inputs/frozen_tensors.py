"""The frozen tensors that a task's demanded states leave out (`solvent.runtime.pallets.tasks.frozen`)."""

from __future__ import annotations

from collections.abc import Sequence

from solvent.client import BadAnswer
from solvent.extrinsics.balance_checks import Reader
from solvent.formats.state_files import Elsewhere
from solvent.ml.training.tensors import Layout
from solvent.runtime.commitments import tensor_bytes
from solvent.runtime.pallets import tasks


def read_frozen(chain: Reader, task_id: bytes, layout: Layout) -> list[Elsewhere]:
    """Return the tensors of a state with this ``layout`` that no demand places. Each is a blob of the task's start."""
    roots: tuple[bytes, ...] | None = chain.read(tasks.FROZEN, task_id)
    if roots is None:
        return []
    if len(roots) != len(layout):
        raise BadAnswer(f"the node lists {len(roots)} tensors of a state that has {len(layout)}; use another node")
    return [
        Elsewhere(name, dtype, shape, root, blob=root, size=tensor_bytes(dtype, shape), offset=0, key=b"")
        for (name, (dtype, shape)), root in zip(sorted(layout.items()), roots, strict=True)
        if root
    ]


def read_placed_layout(chain: Reader, task_id: bytes, layout: Layout) -> Layout:
    """Return the part of a state's ``layout`` that a demand places."""
    return omit_tensors(layout, read_frozen(chain, task_id, layout))


def omit_tensors(layout: Layout, tensors: Sequence[Elsewhere]) -> Layout:
    """Return a layout without these tensors."""
    names = {tensor.name for tensor in tensors}
    return {name: kind for name, kind in layout.items() if name not in names}

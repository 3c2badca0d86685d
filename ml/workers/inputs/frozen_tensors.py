"""The frozen tensors that a task's demanded states leave out (`solvent.runtime.pallets.tasks.frozen`)."""

from __future__ import annotations

from collections.abc import Sequence

from solvent.client import BadAnswer
from solvent.extrinsics.balance_checks import Reader
from solvent.formats.state_files import Elsewhere
from solvent.ml.training.tensors import Layout
from solvent.runtime.commitments import tensor_bytes
from solvent.runtime.pallets import tasks


def read_frozen(chain: Reader, task_id: bytes, layout: Layout, is_final: bool = False) -> list[Elsewhere]:
    """Return the tensors that are not placed of a state with this ``layout``. Each is a tensor of the task's start."""
    model: tasks.Model | None = chain.read(tasks.MODELS, task_id) if is_final else None
    roots: tuple[bytes, ...] | None = chain.read(tasks.FROZEN, task_id) if model is None else model.frozen
    if not roots:
        return []
    if len(roots) != len(layout):
        raise BadAnswer(f"the node lists {len(roots)} tensors of a state that has {len(layout)}; use another node")
    return [
        Elsewhere(name, dtype, shape, root, blob=root, size=tensor_bytes(dtype, shape), offset=0, key=b"")
        for (name, (dtype, shape)), root in zip(sorted(layout.items()), roots, strict=True)
        if root
    ]


def read_placed_layout(chain: Reader, task_id: bytes, layout: Layout, is_final: bool = False) -> Layout:
    """Return the part of a state's ``layout`` that a demand places."""
    return omit_tensors(layout, read_frozen(chain, task_id, layout, is_final))


def number_placed(layout: Layout, frozen: Sequence[Elsewhere]) -> list[tuple[int, str]]:
    """List the placed tensors by their number in the whole state, on which their encryption depends, and name."""
    placed_layout = omit_tensors(layout, frozen)
    return [(number, name) for number, name in enumerate(sorted(layout)) if name in placed_layout]


def omit_tensors(layout: Layout, tensors: Sequence[Elsewhere]) -> Layout:
    """Return a layout without these tensors."""
    names = {tensor.name for tensor in tensors}
    return {name: kind for name, kind in layout.items() if name not in names}

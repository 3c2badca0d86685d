"""Merging shards: an init program that averages the final states of several tasks.

The merge is a program like any other, so it is replayed, audited and disputed. Tensor ``w`` of the k-th task is read
as ``k/w``. Integer buffers, frozen weights and optimizer state are copied from one of the tasks.

With momentum, the merge is a Nesterov outer step as in DiLoCo: the weights move beyond their mean by a fraction of the
change since the previous merge. That earlier mean is in no task's final state, so the program reads its inputs too.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from solvent.ml.backend.trained_state import MODEL
from solvent.ml.capture.graph.builder import Builder, Ref
from solvent.ml.submitter.tasks.results import Base
from solvent.ml.training.tensors import Layout, Tensors, layout_of
from solvent.runtime.commitments import state_leaf
from solvent.runtime.pallets import proofs
from solvent.runtime.trees import Tree
from solvent.runtime.vm.program import Input, Program


def is_averaged(name: str, layout: Layout) -> bool:
    """Return whether a merge averages a tensor: weights and layer statistics are averaged."""
    return name.startswith(MODEL) and layout[name][0] == "f32"


def optimized(layout: Layout) -> set[str]:
    """Return the weights with optimizer state. Layer statistics get no momentum, or a variance could fall below 0."""
    kept = {name.partition(".")[2] for name in layout if not name.startswith(MODEL)}
    return {name for name in layout if name.startswith(MODEL) and name.removeprefix(MODEL) in kept}


class Mix(NamedTuple):
    """The weight of each task in a merge: the ``latest`` ones, then with ``momentum`` those of the previous merge.
    Tensors that are not averaged come from task ``own``, as do ``frozen`` ones, which a mean would only round."""

    latest: int
    own: int = 0
    before: int = 0
    momentum: float = 0.0
    frozen: frozenset[str] = frozenset()

    def shares(self, layout: Layout) -> dict[str, dict[int, float]]:
        """Return the tasks from which a merge reads each tensor, with weights that sum to 1."""
        moving = optimized(layout) if self.before else set()
        averaged = {name for name in layout if is_averaged(name, layout)} - self.frozen
        return {
            name: self._shares(self.momentum if name in moving else 0.0) if name in averaged else {self.own: 1}
            for name in sorted(layout)
        }

    def _shares(self, momentum: float) -> dict[int, float]:
        shares = dict.fromkeys(range(self.latest), (1 + momentum) / self.latest)
        if momentum:
            shares |= dict.fromkeys(range(self.latest, self.latest + self.before), -momentum / self.before)
        return shares


def read_by_merge(layout: Layout, mix: Mix) -> list[tuple[str, int, str]]:
    """List a merge's inputs, sorted by name, as (name in the merge, task number, name in that task)."""
    return sorted(
        (prefixed(shard, name), shard, name) for name, shares in mix.shares(layout).items() for shard in shares
    )


def merge_program(layout: Layout, mix: Mix) -> Program:
    """Build the init program that merges into a state of this layout."""
    read = read_by_merge(layout, mix)
    builder = Builder([Input("state", full, layout[name][0], tuple(layout[name][1])) for full, _, name in read])
    places = {(shard, name): Ref(value) for value, (_, shard, name) in enumerate(read)}
    state = {}
    for name, shares in mix.shares(layout).items():
        if is_averaged(name, layout) and name not in mix.frozen:
            merged = _weigh(builder, [places[shard, name] for shard in shares], list(shares.values()))
        else:
            merged = places[mix.own, name]
        state[name] = builder.materialise(merged).value
    return builder.program(state, {})


def _weigh(builder: Builder, tensors: Sequence[Ref], shares: Sequence[float]) -> Ref:
    """Return the weighted sum of the tensors, added from first to last."""
    first, *others = [
        builder.emit("mul", [tensor, builder.constant(share)]) for tensor, share in zip(tensors, shares, strict=True)
    ]
    for other in others:
        first = builder.emit("add", [first, other])
    return first


def prefixed(shard: int, name: str) -> str:
    """Return a merge's name for a tensor of one of its tasks."""
    return f"{shard}/{name}"


def merge_start(layout: Layout, ends: Sequence[Tensors], mix: Mix) -> Tensors:
    """Collect a merge's input tensors from its tasks' final states."""
    return {full: ends[shard][name] for full, shard, name in read_by_merge(layout, mix)}


def trace_ends(task: bytes, layout: Layout, bases: Sequence[Base], mix: Mix) -> list[proofs.TraceStart]:
    """Return the calls that prove that a merge starts from the final states of its ``bases``, one each, in the order
    that the chain requires. ``layout`` is that of the merge's output."""
    roots = [base.roots for base in bases]
    read = read_by_merge(layout, mix)
    start = Tree([state_leaf(full, *layout[name], roots[shard][name]) for full, shard, name in read])
    places = {(shard, name): place for place, (_, shard, name) in enumerate(read)}
    calls = []
    for shard in sorted(range(len(bases)), key=lambda index: prefixed(index, "")):
        base, end = bases[shard].task, bases[shard].end
        kinds = layout_of(end)
        tree = Tree([state_leaf(name, *kinds[name], roots[shard][name]) for name in kinds])
        shared = tuple(
            proofs.Shared(
                name=name,
                dtype=kinds[name][0],
                shape=kinds[name][1],
                root=roots[shard][name],
                place=places[shard, name],
                path=start.path(places[shard, name]),
                base_place=there,
                base_path=tree.path(there),
            )
            for there, name in enumerate(kinds)
            if (shard, name) in places
        )
        calls.append(proofs.TraceStart(task, base, prefixed(shard, ""), len(read), len(kinds), shared))
    return calls

"""Merging shards: an init program that averages the final states of several tasks.

The merge is a program like any other, so it is replayed, audited and disputed. Tensor ``w`` of the k-th task is read
as ``k/w``. Integer buffers, frozen weights and optimizer state are copied from one of the tasks.

With momentum, the merge is a Nesterov outer step as in DiLoCo: the weights move beyond their mean by a fraction of the
change since the previous merge. That earlier mean is in no task's final state, so the program reads its inputs too.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from solvent.ml.capture.builder import Builder, Ref
from solvent.ml.submitter.results import MODEL, Base
from solvent.ml.training.tensors import Layout, Tensors, layout_of
from solvent.runtime.commitments import state_leaf
from solvent.runtime.pallets import proofs
from solvent.runtime.trees import Tree
from solvent.runtime.vm.program import Input, Program


def is_averaged(name: str, layout: Layout) -> bool:
    """Whether a tensor of the state is the mean of all: a weight, or statistics of a layer."""
    return name.startswith(MODEL) and layout[name][0] == "f32"


def optimized(layout: Layout) -> set[str]:
    """The weights of which the optimizer remembers something. Statistics of a layer are none, and must not go beyond
    their mean: a variance could fall below 0."""
    kept = {name.partition(".")[2] for name in layout if not name.startswith(MODEL)}
    return {name for name in layout if name.startswith(MODEL) and name.removeprefix(MODEL) in kept}


class Mix(NamedTuple):
    """How much each task of a merge counts: first the ``latest`` ones, then those that the merge before was made of,
    where this one has ``momentum``. All that is not averaged comes from number ``own``. So does what is ``frozen``:
    all have the same, and a mean would round it."""

    latest: int
    own: int = 0
    before: int = 0
    momentum: float = 0.0
    frozen: frozenset[str] = frozenset()

    def shares(self, layout: Layout) -> dict[str, dict[int, float]]:
        """The tasks that a merge reads each tensor of, and how much each counts: 1 together."""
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
    """The tensors that a merge reads, in the order of the names that it calls them: that name, the task's number, and
    the task's name for it."""
    return sorted((prefixed(part, name), part, name) for name, shares in mix.shares(layout).items() for part in shares)


def merge_program(layout: Layout, mix: Mix) -> Program:
    """The init program that leaves a state of this layout."""
    read = read_by_merge(layout, mix)
    builder = Builder([Input("state", full, layout[name][0], tuple(layout[name][1])) for full, _, name in read])
    places = {(part, name): Ref(value) for value, (_, part, name) in enumerate(read)}
    state = {}
    for name, shares in mix.shares(layout).items():
        if is_averaged(name, layout) and name not in mix.frozen:
            found = _weigh(builder, [places[part, name] for part in shares], list(shares.values()))
        else:
            found = places[mix.own, name]
        state[name] = builder.materialise(found).value
    return builder.program(state, {})


def _weigh(builder: Builder, tensors: Sequence[Ref], shares: Sequence[float]) -> Ref:
    """The sum of the tensors, each times its share, from the first to the last."""
    first, *others = [
        builder.emit("mul", [tensor, builder.constant(share)]) for tensor, share in zip(tensors, shares, strict=True)
    ]
    for other in others:
        first = builder.emit("add", [first, other])
    return first


def prefixed(part: int, name: str) -> str:
    """What a merge calls a tensor of one of its tasks."""
    return f"{part}/{name}"


def merge_start(layout: Layout, ends: Sequence[Tensors], mix: Mix) -> Tensors:
    """The tensors that the merge reads, from the states in which its tasks ended."""
    return {full: ends[part][name] for full, part, name in read_by_merge(layout, mix)}


def trace_ends(task: bytes, layout: Layout, bases: Sequence[Base], mix: Mix) -> list[proofs.TraceStart]:
    """What shows the chain that a merge starts from the ends of its ``bases``: a call for each of them, in the order in
    which the chain takes them. ``layout`` is of what the merge leaves."""
    roots = [base.roots for base in bases]
    read = read_by_merge(layout, mix)
    start = Tree([state_leaf(full, *layout[name], roots[part][name]) for full, part, name in read])
    places = {(part, name): place for place, (_, part, name) in enumerate(read)}
    calls = []
    for part in sorted(range(len(bases)), key=lambda one: prefixed(one, "")):
        base, end = bases[part].task, bases[part].end
        kinds = layout_of(end)
        tree = Tree([state_leaf(name, *kinds[name], roots[part][name]) for name in kinds])
        shared = tuple(
            proofs.Shared(
                name=name,
                dtype=kinds[name][0],
                shape=kinds[name][1],
                root=roots[part][name],
                place=places[part, name],
                path=start.path(places[part, name]),
                base_place=there,
                base_path=tree.path(there),
            )
            for there, name in enumerate(kinds)
            if (part, name) in places
        )
        calls.append(proofs.TraceStart(task, base, prefixed(part, ""), len(read), len(kinds), shared))
    return calls

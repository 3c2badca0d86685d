"""Detection of a step that rewinds or seeds PyTorch's random generator.

In a program, every draw of every step has random numbers of its own. A step that repeats its draws, as for the same
augmentation of input and target, would therefore train otherwise than in PyTorch. Gradient checkpointing rewinds too,
but `solvent.ml.capture.user_step.wrappers` turns it off.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import torch
from torch import nn
from torch.fx import Graph, Node

from solvent.ml.capture.graph.builder import Refused, UnsupportedOperator
from solvent.ml.capture.host.source_lines import locate
from solvent.ml.patching import assigning

WATCHED_SEED = 5_182_736_450_917
"""The seed during a trace. No step is likely to set it, so any seeding shows."""
WAYS = "torch.set_rng_state, torch.manual_seed, torch.random.fork_rng or a Generator's set_state"
REWINDS = (
    f"the step rewinds or seeds the random generator, as with {WAYS}, but in Solvent every draw gives new numbers. "
    "To use the same numbers twice, draw them once and keep the tensor; for the same numbers in every step, put them "
    "in a buffer; otherwise seed once, in build() or before the call"
)


@contextmanager
def refusing_rewinds(model: nn.Module) -> Iterator[None]:
    """Raise `UnsupportedOperator` after a trace unless each draw, and the next step, begins where the last draw ended.

    A traced draw leaves the generator alone. So it is advanced here, and any other change of it is the step's.
    """
    draws: list[Node] = []
    repeated: list[Node] = []
    create_node = Graph.create_node
    before = torch.get_rng_state()
    torch.default_generator.manual_seed(WATCHED_SEED)
    expected = _read_generator()

    def watch(graph: Graph, *args: Any, **kwargs: Any) -> Node:
        nonlocal expected
        node = create_node(graph, *args, **kwargs)
        if _is_draw(node):
            draws.append(node)
            if _read_generator() != expected:
                repeated.append(node)
            expected = _read_generator(advances=True)
        return node

    try:
        with assigning(Graph, create_node=watch):
            yield
        if _read_generator() != expected:
            repeated += draws[-1:]
    finally:
        torch.set_rng_state(before)

    if repeated:
        source = locate(repeated[0].stack_trace or "", model)
        # With this cause, the tracer does not try the other side of a condition instead.
        raise UnsupportedOperator("a random draw", source, REWINDS) from Refused(REWINDS)


def _is_draw(node: Node) -> bool:
    if not isinstance(node.target, torch._ops.OpOverload):
        return False
    # Fused attention has the tag even without dropout. With dropout, PyTorch takes separate operators on a CPU.
    return torch.Tag.nondeterministic_seeded in node.target.tags and "attention" not in str(node.target)


def _read_generator(advances: bool = False) -> bytes:
    """Return the state of the real generator, optionally after one more draw."""
    with torch._C._DisableTorchDispatch(), torch._C.DisableTorchFunction():
        if advances:
            torch.rand(1, device="cpu")
        return torch.default_generator.get_state().numpy().tobytes()

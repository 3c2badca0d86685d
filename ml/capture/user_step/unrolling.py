"""The loops over a sequence that a trace unrolls: recurrent layers and CTC.

Each asks `count_unrolled` for its number of steps, so that `solvent.ml.capture.trace.program_size` can find long ones,
and measure a program in which they are cut short.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from contextvars import ContextVar
from functools import partial
from typing import Any, NamedTuple

import torch
from torch import _VF, Tensor

from solvent.ml.patching import assigning

RECURRENT = {"lstm": "LSTM", "gru": "GRU", "rnn_tanh": "RNN", "rnn_relu": "RNN"}
"""The kinds of layers, by the names of PyTorch's functions."""


class SequenceLoop(NamedTuple):
    """One call of a recurrent layer or of CTC. It makes one of its ``passes`` for each layer and direction."""

    kind: str
    length: int
    passes: int = 1


_CHOOSE_STEPS = ContextVar[Callable[[SequenceLoop], int]]("choose_steps", default=lambda loop: loop.length)


def count_unrolled(loop: SequenceLoop) -> int:
    """Return how many steps of a loop to run: all, unless `unrolling` decides otherwise."""
    return min(loop.length, _CHOOSE_STEPS.get()(loop))


@contextmanager
def unrolling(choose_steps: Callable[[SequenceLoop], int]) -> Iterator[None]:
    """Run only the first steps of each loop in this block. Results keep their shapes, but not their values."""
    with ExitStack() as stack:
        stack.callback(_CHOOSE_STEPS.reset, _CHOOSE_STEPS.set(choose_steps))
        for name, kind in RECURRENT.items():
            stack.enter_context(assigning(_VF, **{name: partial(_run_recurrent, kind, getattr(torch, name))}))
        yield


def extend_outputs(outputs: Tensor, length: int, axis: int = 0) -> Tensor:
    """Append zeros for the steps that were not run."""
    missing = list(outputs.shape)
    missing[axis] = length - outputs.shape[axis]
    return torch.cat([outputs, outputs.new_zeros(missing)], axis) if missing[axis] else outputs


def _run_recurrent(kind: str, original: Callable[..., Any], sequences: Tensor, *args: Any) -> Any:
    is_packed = not isinstance(args[2], bool)  # its lengths come before `has_biases`
    if is_packed:
        return original(sequences, *args)
    *_, layers, _, _, is_bidirectional, is_batch_first = args
    axis = 1 if is_batch_first else 0
    length = sequences.shape[axis]
    steps = count_unrolled(SequenceLoop(kind, length, layers * (1 + is_bidirectional)))
    if steps == length:
        return original(sequences, *args)
    outputs, *hidden = original(sequences.narrow(axis, 0, steps), *args)
    return extend_outputs(outputs, length, axis), *hidden

"""Tracing of packed sequences, whose lengths depend on the data, as a static graph.

The packed data is a `Selection` of all time steps of all samples, in PyTorch's time-major order. Recurrent layers run
every time step, and a finished sample keeps its hidden state.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from typing import Any

import torch
from torch import _VF, Tensor
from torch.nn import functional

from solvent.ml.capture.data_dependent.masks import Selecting
from solvent.ml.capture.data_dependent.selections import Selection, broadcast_mask
from solvent.ml.capture.graph.builder import Refused
from solvent.ml.capture.user_step.unrolling import RECURRENT, SequenceLoop, count_unrolled, extend_outputs
from solvent.ml.patching import assigning

Hidden = tuple[Tensor, ...]
"""What a layer carries from step to step: of an LSTM, its output and its cell."""


@dataclass(frozen=True)
class Lengths:
    """Replaces PyTorch's ``batch_sizes``; only its first entry can be read.

    ``active`` [steps, samples] marks the samples that have not ended.
    """

    active: Tensor
    device = torch.device("cpu")

    def __getitem__(self, index: int) -> int:
        if index != 0:
            raise Refused("batch_sizes of a packed sequence depends on the data; only batch_sizes[0] can be read")
        return self.active.shape[1]

    def size(self, _: int) -> int:
        """Return the number of steps."""
        return self.active.shape[0]


@contextmanager
def packing(selecting: Selecting) -> Iterator[None]:
    """Replace PyTorch's functions for packed sequences."""

    def pack(padded: Tensor, lengths: Tensor, batch_first: bool) -> tuple[Selection, Lengths]:
        steps = padded.transpose(0, 1) if batch_first else padded
        active = torch.arange(len(steps)).unsqueeze(1) < lengths
        key = ("sequence", len(steps), selecting.key_of(lengths))
        return Selection.of(steps.flatten(0, 1), active.flatten(), key), Lengths(active)

    replacements = {"_pack_padded_sequence": pack, "_pad_packed_sequence": _pad}
    replacements |= {name: _recurrent(getattr(_VF, name), cell, RECURRENT[name]) for name, cell in CELLS.items()}
    with ExitStack() as stack:
        stack.enter_context(assigning(_VF, **replacements))
        yield


def _pad(data: Selection, lengths: Lengths, batch_first: bool, number: float, total: int) -> tuple[Tensor, Tensor]:
    steps = _by_step(data, lengths)
    padded = torch.where(broadcast_mask(lengths.active, steps), steps, number)
    if total > len(steps):
        more = padded.new_full((total - len(steps), *padded.shape[1:]), number)
        padded = torch.cat([padded, more])
    return padded.transpose(0, 1) if batch_first else padded, lengths.active.sum(0)


def _by_step(data: Selection, lengths: Lengths) -> Tensor:
    return data.rows.reshape(*lengths.active.shape, *data.rows.shape[1:])


# -- Recurrent layers -------------------------------------------------------------------------------------------------


def _lstm(projected: Tensor, recurrent: Tensor, hidden: Hidden) -> Hidden:
    input_gate, forget_gate, new, output_gate = (projected + recurrent).chunk(4, 1)
    cell = forget_gate.sigmoid() * hidden[1] + input_gate.sigmoid() * new.tanh()
    return output_gate.sigmoid() * cell.tanh(), cell


def _gru(projected: Tensor, recurrent: Tensor, hidden: Hidden) -> Hidden:
    (reset, update, new), (hidden_reset, hidden_update, hidden_new) = projected.chunk(3, 1), recurrent.chunk(3, 1)
    update = (update + hidden_update).sigmoid()
    new = (new + (reset + hidden_reset).sigmoid() * hidden_new).tanh()
    return ((hidden[0] - new) * update + new,)


def _tanh(projected: Tensor, recurrent: Tensor, _: Hidden) -> Hidden:
    return ((projected + recurrent).tanh(),)


def _relu(projected: Tensor, recurrent: Tensor, _: Hidden) -> Hidden:
    return ((projected + recurrent).relu(),)


Cell = Callable[[Tensor, Tensor, Hidden], Hidden]
CELLS: dict[str, Cell] = {"lstm": _lstm, "gru": _gru, "rnn_tanh": _tanh, "rnn_relu": _relu}
"""Recurrent cells by PyTorch's name. Each takes the input's and the last output's gate terms, and the state."""


def _recurrent(original: Callable[..., Any], cell: Cell, kind: str) -> Callable[..., Any]:
    """A recurrent layer that takes packed sequences, too."""

    def run(data: Any, lengths: Any, *args: Any) -> Any:
        if not isinstance(lengths, Lengths):
            return original(data, lengths, *args)
        start, weights, has_bias, layers, dropout, training, is_bidirectional = args
        if dropout and training and layers > 1:
            raise Refused(
                "dropout between recurrent layers is not supported for packed sequences; stack single-layer modules "
                "with nn.Dropout between them"
            )
        initial = start if isinstance(start, tuple) else (start,)
        directions = 1 + is_bidirectional
        weights_per_cell = len(weights) // (layers * directions)
        if weights_per_cell != (4 if has_bias else 2):
            raise Refused("an LSTM with proj_size is not supported for packed sequences; use a linear layer after it")
        steps = _by_step(data, lengths)
        last = list[Hidden]()
        length = len(steps)
        unrolled = count_unrolled(SequenceLoop(kind, length, layers * directions))
        if unrolled < length:
            steps = steps[:unrolled]
        for layer in range(layers):
            outputs = []
            for direction in range(directions):
                index = layer * directions + direction
                own = weights[index * weights_per_cell : (index + 1) * weights_per_cell]
                layer_output, hidden = _run_direction(
                    cell, steps, lengths.active, own, tuple(state[index] for state in initial), direction == 1
                )
                outputs.append(layer_output)
                last.append(hidden)
            steps = torch.cat(outputs, 2)
        steps = extend_outputs(steps, length)
        return data.like(steps.flatten(0, 1)), *(torch.stack(states) for states in zip(*last, strict=True))

    return run


def _run_direction(
    cell: Cell, steps: Tensor, active: Tensor, weights: Sequence[Tensor], hidden: Hidden, backwards: bool
) -> tuple[Tensor, Hidden]:
    """Run one direction, and return all outputs and the final hidden state."""
    weight_ih, weight_hh, *biases = weights
    projected = functional.linear(steps, weight_ih, biases[0] if biases else None)
    outputs = list[Tensor]()
    for step in reversed(range(len(steps))) if backwards else range(len(steps)):
        new = cell(projected[step], functional.linear(hidden[0], weight_hh, biases[1] if biases else None), hidden)
        is_active = active[step].unsqueeze(1)
        hidden = tuple(torch.where(is_active, after, before) for after, before in zip(new, hidden, strict=True))
        outputs.append(hidden[0])
    return torch.stack(outputs[::-1] if backwards else outputs), hidden

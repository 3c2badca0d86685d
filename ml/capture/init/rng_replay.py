"""RNG replay: finds the tensors that are, bit for bit, draws of PyTorch's generator in this process.

If a model's construction was not observed, its values do not show whether it was trained: an embedding still looks
random after long training, and a write through ``.data`` leaves no trace. So the generator's stream is replayed from
its seed to its current position. A tensor's first values locate it in the stream, and the whole tensor is redrawn
there. A tensor that is not found, for example after another ``manual_seed``, keeps its values.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from typing import NamedTuple

import torch
from torch import Tensor

from solvent.ml.capture.init.distributions import Draw, Uniform

PIECE, MAX_PIECES = 1 << 19, 512
"""The size and number of the stream's pieces that are searched: enough for 268 million weights."""
BLOCK = 16
"""PyTorch's Box-Muller block size. Values i and i + 8 are a pair, whose radius comes from value i."""
CELLS = 1 << 20
"""The number of buckets in [0, 1). A mark's estimate of a uniform value is off by less than one bucket."""
NEXT = 4
"""The number of values that identify the generator's position."""


class DrawnTensor(NamedTuple):
    """A tensor, and how it would have been drawn. Its ``padding`` row was set to zero afterwards."""

    tensor: Tensor
    draw: Draw
    padding: int | None = None

    @property
    def marks(self) -> tuple[int, float, float] | None:
        """Return an index into the tensor, and the two uniform values that the generator produced there.

        Returns None if the tensor is too small to rule out a chance match.
        """
        flat = self.tensor.detach().reshape(-1)
        if isinstance(self.draw, Uniform):
            fractions = [(value - self.draw.low) / (self.draw.high - self.draw.low) for value in flat[:2].tolist()]
            return (0, fractions[0], fractions[1]) if len(fractions) == 2 else None
        width = self.tensor[0].numel()
        is_early = self.padding is not None and self.padding * width < BLOCK
        start = math.ceil(((self.padding or 0) + 1) * width / BLOCK) * BLOCK if is_early else 0
        if start + BLOCK + (BLOCK if len(flat) % BLOCK else 0) > len(flat):  # the last numbers are drawn twice
            return None
        block = (flat[start : start + BLOCK].double() - self.draw.mean) / self.draw.deviation
        first, second = (1 - torch.exp(-block.view(2, -1).square().sum(0) / 2))[:2].tolist()
        return start, first, second

    def is_next(self, generator: torch.Generator) -> bool:
        """Return whether it is what the generator draws next."""
        again = torch.empty(self.tensor.shape, dtype=torch.float32)
        if isinstance(self.draw, Uniform):
            again.uniform_(self.draw.low, self.draw.high, generator=generator)
        else:
            again.normal_(self.draw.mean, self.draw.deviation, generator=generator)
        if self.padding is not None:
            again[self.padding] = 0
        return torch.equal(again, self.tensor.detach())


def find_replayed(wanted: Mapping[str, DrawnTensor]) -> dict[str, int]:
    """Return the tensors that the generator drew, by name, with their positions in its stream.

    A tensor without marks, such as a single bias, is looked for directly after another, and shares its position.
    """
    marks = {name: own for name, drawn in wanted.items() if (own := drawn.marks) is not None}
    unmarked = [name for name in wanted if name not in marks]
    replayed = dict[str, int]()
    for name, position, generator in _find_places(marks):
        if name not in replayed and wanted[name].is_next(generator):
            following = [candidate for candidate in unmarked if wanted[candidate].is_next(generator.clone_state())]
            replayed |= dict.fromkeys([name, *following], position)
        if replayed.keys() >= marks.keys():
            break
    return replayed


def _find_places(marks: Mapping[str, tuple[int, float, float]]) -> Iterator[tuple[str, int, torch.Generator]]:
    """For each match of a tensor's marks in the stream, yield the position of its start and a generator there."""
    cells = dict[int, list[str]]()
    for name, (_, first, _) in marks.items():
        for step in (-1, 0, 1):
            cells.setdefault((int(first * CELLS) + step) % CELLS, []).append(name)
    is_marked = torch.zeros(CELLS, dtype=torch.bool)
    is_marked[list(cells)] = True
    starts = list[torch.Generator]()
    if marks:
        for start, numbers in _replay():
            starts.append(start)
            hits = is_marked[(numbers[:PIECE] * CELLS).int()].nonzero().flatten()
            for place, first, second in zip(
                hits.tolist(), numbers[hits].tolist(), numbers[hits + 1].tolist(), strict=True
            ):
                for name in cells[int(first * CELLS)]:
                    piece, skipped = divmod((len(starts) - 1) * PIECE + place - marks[name][0], PIECE)
                    if piece >= 0 and abs(second - marks[name][2]) < 1 / CELLS:
                        generator = starts[piece].clone_state()
                        _take(skipped, generator)
                        yield name, piece * PIECE + skipped, generator


def _replay() -> Iterator[tuple[torch.Generator, Tensor]]:
    """Yield the stream so far in pieces that overlap by `NEXT` values, each with a generator at its start."""
    coming = _take(NEXT, torch.default_generator.clone_state())
    generator = torch.Generator().manual_seed(torch.initial_seed())
    for _ in range(MAX_PIECES):
        start = generator.clone_state()
        numbers = torch.cat([_take(PIECE, generator), _take(NEXT, generator.clone_state())])
        yield start, numbers
        places = (numbers[:PIECE] == coming[0]).nonzero().flatten().tolist()
        if any(torch.equal(numbers[place : place + NEXT], coming) for place in places):
            return


def _take(count: int, generator: torch.Generator) -> Tensor:
    return torch.rand(count, generator=generator, dtype=torch.float32)

"""Which tensors are, bit for bit, what PyTorch's generator drew in this process: found out by drawing it all again.

Of a model that nobody saw being built, the numbers do not tell: a table of embeddings looks like a draw after a long
training still, and a write through ``.data`` leaves no trace. So the generator's stream is replayed from its seed, up
to where it stands. A tensor's first numbers say where in it to look, and there all of the tensor is drawn once more.
What is not found, as after another ``manual_seed``, counts as the submitter's own.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from typing import NamedTuple

import torch
from torch import Tensor

from solvent.ml.capture.init.distributions import Draw, Uniform

PIECE, MOST_PIECES = 1 << 19, 512
"""Numbers of the stream that are searched at a time, and how many such pieces: enough for 268 million weights."""
BLOCK = 16
"""PyTorch makes so many normal numbers of as many uniform ones, by Box and Muller: the i-th and the (i + 8)-th are a
pair, whose radius comes from the i-th."""
CELLS = 1 << 20
"""Parts of [0, 1): what a mark says of a uniform number is off by less than one of them."""
NEXT = 4
"""So many numbers tell the place at which the generator stands."""


class Wanted(NamedTuple):
    """A tensor, and how it would have been drawn. Its ``padding`` row was set to zero afterwards."""

    tensor: Tensor
    draw: Draw
    padding: int | None = None

    @property
    def marks(self) -> tuple[int, float, float] | None:
        """A place in the tensor, and the two uniform numbers that the generator gave there. None where it has too few
        numbers to be told from chance."""
        flat = self.tensor.detach().reshape(-1)
        if isinstance(self.draw, Uniform):
            found = [(one - self.draw.low) / (self.draw.high - self.draw.low) for one in flat[:2].tolist()]
            return (0, found[0], found[1]) if len(found) == 2 else None
        width = self.tensor[0].numel()
        is_early = self.padding is not None and self.padding * width < BLOCK
        start = math.ceil(((self.padding or 0) + 1) * width / BLOCK) * BLOCK if is_early else 0
        if start + BLOCK + (BLOCK if len(flat) % BLOCK else 0) > len(flat):  # the last numbers are drawn twice
            return None
        block = (flat[start : start + BLOCK].double() - self.draw.mean) / self.draw.deviation
        first, second = (1 - torch.exp(-block.view(2, -1).square().sum(0) / 2))[:2].tolist()
        return start, first, second

    def is_next(self, generator: torch.Generator) -> bool:
        """Whether it is what the generator draws next."""
        again = torch.empty(self.tensor.shape, dtype=torch.float32)
        if isinstance(self.draw, Uniform):
            again.uniform_(self.draw.low, self.draw.high, generator=generator)
        else:
            again.normal_(self.draw.mean, self.draw.deviation, generator=generator)
        if self.padding is not None:
            again[self.padding] = 0
        return torch.equal(again, self.tensor.detach())


def find_replayed(wanted: Mapping[str, Wanted]) -> set[str]:
    """The names of those that the generator has drawn. One without marks, as a single bias, is looked for right after
    others."""
    marks = {name: own for name, one in wanted.items() if (own := one.marks) is not None}
    unmarked, found = [name for name in wanted if name not in marks], set[str]()
    for name, generator in _find_places(marks):
        if name not in found and wanted[name].is_next(generator):
            found.add(name)
            found.update(one for one in unmarked if wanted[one].is_next(generator.clone_state()))
        if found >= marks.keys():
            break
    return found


def _find_places(marks: Mapping[str, tuple[int, float, float]]) -> Iterator[tuple[str, torch.Generator]]:
    """For every place of the stream that has a tensor's marks: a generator that stands where the tensor would begin."""
    cells = dict[int, list[str]]()
    for name, (_, first, _) in marks.items():
        for step in (-1, 0, 1):
            cells.setdefault((int(first * CELLS) + step) % CELLS, []).append(name)
    is_marked = torch.zeros(CELLS, dtype=torch.bool)
    is_marked[list(cells)] = True
    starts = list[torch.Generator]()
    for start, numbers in _replay() if marks else ():
        starts.append(start)
        hits = is_marked[(numbers[:PIECE] * CELLS).int()].nonzero().flatten()
        for place, first, second in zip(hits.tolist(), numbers[hits].tolist(), numbers[hits + 1].tolist(), strict=True):
            for name in cells[int(first * CELLS)]:
                piece, skipped = divmod((len(starts) - 1) * PIECE + place - marks[name][0], PIECE)
                if piece >= 0 and abs(second - marks[name][2]) < 1 / CELLS:
                    generator = starts[piece].clone_state()
                    _take(skipped, generator)
                    yield name, generator


def _replay() -> Iterator[tuple[torch.Generator, Tensor]]:
    """The stream so far, in pieces that overlap by `NEXT` numbers, each with a generator that stands at its start."""
    coming = _take(NEXT, torch.default_generator.clone_state())
    generator = torch.Generator().manual_seed(torch.initial_seed())
    for _ in range(MOST_PIECES):
        start = generator.clone_state()
        numbers = torch.cat([_take(PIECE, generator), _take(NEXT, generator.clone_state())])
        yield start, numbers
        places = (numbers[:PIECE] == coming[0]).nonzero().flatten().tolist()
        if any(torch.equal(numbers[place : place + NEXT], coming) for place in places):
            return


def _take(count: int, generator: torch.Generator) -> Tensor:
    return torch.rand(count, generator=generator, dtype=torch.float32)

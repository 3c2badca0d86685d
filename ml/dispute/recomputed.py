"""The values of a large step in a dispute: hashed while they are computed, and computed again to be opened.

Each question costs at most the step up to the value, which the clocks allow for (`solvent.runtime.dispute.bounds`).
Usually only the first does, because the executor stays paused at the disputed node.
"""

from __future__ import annotations

from array import array
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence

import numpy as np

from solvent.ml.dispute.scratch import Scratch
from solvent.ml.dispute.stored_trees import TreeBuilder
from solvent.ml.exact.backend import Array
from solvent.ml.exact.executor import Executor, Step
from solvent.ml.training.hashing import get_root
from solvent.runtime.commitments import CHUNK_BYTES, ITEM_BYTES, chunk_leaves
from solvent.runtime.trees import Tree
from solvent.runtime.vm.instructions import Address, Load, Recipe


class RecomputedValues:
    """Answers questions about the values of one step, from an executor that has a schedule. It stores no value."""

    def __init__(self, executor: Executor, step: Step) -> None:
        assert executor.schedule is not None
        self.executor, self.step = executor, step
        self.types, self.source = executor.checked.values, executor.schedule.source

    def compute_roots(self) -> list[bytes]:
        """Return the root of every value."""
        start_state = self.executor.checked.start_state
        roots = {value: root for name, value, _ in start_state if (root := get_root(self.step.state[name]))}
        begun: dict[int, _Hasher] = {}

        def watch(value: int, start: int, piece: Array) -> None:
            if value not in roots:
                hasher = begun.setdefault(value, _Hasher(self.types[value].bytes))
                hasher.update(piece)
                if not hasher.missing:
                    roots[value] = begun.pop(value).builder.build().root

        self.executor.trace(self.step, watch)
        return [roots[value] for value in self.source]

    def build_tree(self, value: int, scratch: Scratch | None = None) -> Tree:
        """Return the tree over a value's chunks. Its leaves take 1/128 of the value's bytes in ``scratch``."""
        hasher = _Hasher(self.types[value].bytes, scratch or Scratch())
        self.executor.trace(self.step, lambda _, start, piece: hasher.update(piece), (value,))
        return hasher.builder.build()

    def read_chunk(self, value: int, index: int) -> bytes:
        """Return one chunk of a value."""
        low, content = index * CHUNK_BYTES, bytearray()

        def watch(_: int, start: int, piece: Array) -> None:
            content.extend(piece[max(low - start, 0) : max(low + CHUNK_BYTES - start, 0)].data)

        self.executor.trace(self.step, watch, (value,))
        return bytes(content)

    def load_operands(self, recipe: Recipe) -> Callable[[Address], int]:
        """Return a function that reads the values' elements which a recipe loads. Those with a fixed address are
        gathered at the first read; one whose address depends on an index is fetched when it is read."""
        wanted: dict[int, array[int]] = defaultdict(lambda: array("q"))
        for number in range(recipe.length):
            for source in recipe.instruction(number).sources:
                if isinstance(source, Load) and source.address.space == "value":
                    wanted[self.source[source.address.tensor]].append(source.address.element)
        gathered: dict[int, tuple[Array, Array]] = {}

        def load(address: Address) -> int:
            value = self.source[address.tensor]
            if wanted and not gathered:
                gathered.update(self._gather(wanted))
            if value in gathered:
                elements, bits = gathered[value]
                at = int(elements.searchsorted(address.element))
                if at < len(elements) and elements[at] == address.element:
                    return int(bits[at])
            return int(self._gather({value: [address.element]})[value][1][0])

        return load

    def _gather(self, wanted: Mapping[int, Sequence[int]]) -> dict[int, tuple[Array, Array]]:
        """Return the wanted elements of each value in ascending order, and their bits."""
        gathered = {}
        for value, numbers in wanted.items():
            elements = np.unique(np.asarray(numbers, np.int64))
            gathered[value] = elements, np.zeros(len(elements), f"<u{ITEM_BYTES[self.types[value].dtype]}")

        def watch(value: int, start: int, piece: Array) -> None:
            elements, bits = gathered[value]
            words, first = piece.view(bits.dtype), start // bits.itemsize
            low, high = elements.searchsorted((first, first + len(words)))
            bits[low:high] = words[elements[low:high] - first]

        self.executor.trace(self.step, watch, gathered)
        return gathered


class _Hasher:
    """Hashes a value of ``size`` bytes part by part, and keeps the chunks' hashes in ``scratch`` if given. Mutable."""

    def __init__(self, size: int, scratch: Scratch | None = None) -> None:
        self.missing = size
        self.builder = TreeBuilder(scratch)
        self._rest = b""
        """The beginning of a chunk."""

    def update(self, piece: Array) -> None:
        self.missing -= len(piece)
        if self._rest:
            piece = np.concatenate([np.frombuffer(self._rest, np.uint8), piece])
        whole = len(piece) - len(piece) % CHUNK_BYTES if self.missing else len(piece)
        self._rest = piece[whole:].tobytes()
        if whole:
            self.builder.add(chunk_leaves(piece[:whole].data))

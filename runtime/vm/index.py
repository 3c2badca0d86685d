"""The index of a checked program, with which any part of it is read without checking or decoding the rest.

An index is a row of tables of little-endian u32, whose lengths follow from the program's `Summary`:

1. for the inputs, the nodes and the next state: where each record starts in the program, and where the last ends;
2. the first output value of each node, and the number of values;
3. the inputs that form the start state, in the order of their names, and for each input its place among those;
4. for each value, where its type is in the rest of the index, which has each type once: its length, then its encoding.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import cached_property
from itertools import accumulate
from typing import Any, Protocol, TypeVar

from solvent.runtime.codec import Record, decode, encode
from solvent.runtime.vm.check import CheckedProgram, StateEntry, Summary
from solvent.runtime.vm.operator_base import Application
from solvent.runtime.vm.program import Input, Named, Node
from solvent.runtime.vm.types import TensorType

T = TypeVar("T")
WORD_BYTES = 4


class ProgramView(Protocol):
    """What disputes and demands read of a program. `CheckedProgram` and `IndexedProgram` give the same answers."""

    @property
    def root(self) -> bytes:
        """The hash that identifies the program."""

    @property
    def summary(self) -> Summary:
        """Its counts and totals."""

    @property
    def gas(self) -> int:
        """Scalar operations of one step."""

    @property
    def step_width(self) -> int:
        """Leaves of a step trace."""

    @property
    def inputs(self) -> Sequence[Input]:
        """What a step reads."""

    @property
    def nodes(self) -> Sequence[Node]:
        """The operator applications."""

    @property
    def values(self) -> Sequence[TensorType]:
        """The type of each value, by number."""

    @property
    def state(self) -> Sequence[StateEntry]:
        """The next state's tensors, sorted by name."""

    @property
    def metrics(self) -> Sequence[Named]:
        """The values that a step reports."""

    @property
    def start_state(self) -> Sequence[StateEntry]:
        """The start state's tensors, sorted by name."""

    @property
    def start_index(self) -> Mapping[int, int] | Sequence[int]:
        """By the value number of a state input, its index in `start_state`."""

    def producer(self, value: int) -> tuple[int, int]:
        """Return (node index, output index) of a value; inputs have node -1 and count as its outputs."""

    def application(self, node: int, step: int = 0) -> Application:
        """Return a node with its types resolved, at a global step."""


def build_index(checked: CheckedProgram) -> bytes:
    """Return the index of a program."""
    program = checked.program
    # An array ends with its last record, and the program with its last array.
    state_end = checked.encoded_bytes - len(encode(program.metrics))
    nodes_end = state_end - len(encode(program.state))
    inputs_end = nodes_end - len(encode(program.nodes))

    types = bytearray()
    type_offsets = {}
    for kind in dict.fromkeys(checked.values):
        encoded = encode(kind)
        type_offsets[kind] = _write_word(len(types))
        types.append(len(encoded))
        types += encoded

    tables = (
        _list_offsets(program.inputs, inputs_end),
        _list_offsets(program.nodes, nodes_end),
        _list_offsets(program.state, state_end),
        (*checked.node_starts, len(checked.values)),
        [value for _, value, _ in checked.start_state],
        [checked.start_index.get(value, 0) for value in range(len(program.inputs))],
    )
    words = [_write_word(number) for table in tables for number in table]
    words += [type_offsets[kind] for kind in checked.values]
    return b"".join(words) + types


def measure_index(summary: Summary) -> int:
    """Return the bytes of a program's index."""
    return WORD_BYTES * sum(_list_table_lengths(summary)) + summary.type_bytes


def _list_table_lengths(summary: Summary) -> tuple[int, ...]:
    offsets = (summary.inputs + 1, summary.nodes + 1, summary.tensors + 1)
    return (*offsets, summary.nodes + 1, summary.start_tensors, summary.inputs, summary.values)


def _list_offsets(records: Sequence[Record], end: int) -> list[int]:
    lengths = list(map(len, map(encode, records)))
    return list(accumulate(lengths, initial=end - sum(lengths)))


class IndexedProgram:
    """A `ProgramView` of a program's bytes and its index. It decodes only what is asked for, and trusts the index."""

    def __init__(self, root: bytes, summary: Summary, data: bytes | memoryview, index: bytes | memoryview) -> None:
        self.root = root
        self.summary = summary
        self.gas = summary.gas
        self.step_width = summary.values + 1

        rest = memoryview(index)
        tables = []
        for length in _list_table_lengths(summary):
            tables.append(_read_words(rest[: WORD_BYTES * length]))
            rest = rest[WORD_BYTES * length :]
        input_offsets, node_offsets, state_offsets, node_starts, start_values, start_index, type_offsets = tables
        self._node_starts = node_starts
        self._start_values = start_values
        self._type_offsets = type_offsets
        self._encoded_types = rest
        self._types: dict[int, TensorType] = {}
        self._named = _read_records(data, state_offsets, Named)
        self._encoded_metrics = data[state_offsets.read(summary.tensors) :]

        self.inputs = _read_records(data, input_offsets, Input)
        self.nodes = _read_records(data, node_offsets, Node)
        self.values: Sequence[TensorType] = _Table(summary.values, self._read_type)
        self.state: Sequence[StateEntry] = _Table(summary.tensors, self._read_tensor)
        self.start_state: Sequence[StateEntry] = _Table(summary.start_tensors, self._read_start_tensor)
        self.start_index: Sequence[int] = start_index

    @property
    def metrics(self) -> tuple[Named, ...]:
        """The values that a step reports. No call reads them, so they have no table, and are decoded together."""
        return decode(bytes(self._encoded_metrics), tuple[Named, ...])

    def producer(self, value: int) -> tuple[int, int]:
        """Return (node index, output index) of a value; inputs have node -1 and count as its outputs."""
        node = bisect_right(self._node_starts, value) - 1
        return node, value if node < 0 else value - self._node_starts[node]

    def application(self, node: int, step: int = 0) -> Application:
        """Return a node with its types resolved, at a global step."""
        record = self.nodes[node]
        start = self._node_starts[node]
        types = tuple(self.values[value] for value in record.inputs)
        outputs = tuple(self.values[start : self._node_starts[node + 1]])
        return Application(node, step, record.attributes, types, outputs, record.inputs, start)

    def _read_type(self, value: int) -> TensorType:
        offset = self._type_offsets.read(value)
        if offset not in self._types:
            end = offset + 1 + self._encoded_types[offset]
            self._types[offset] = decode(bytes(self._encoded_types[offset + 1 : end]), TensorType)
        return self._types[offset]

    def _read_tensor(self, place: int) -> StateEntry:
        entry = self._named.read(place)
        return entry.name, entry.value, self._read_type(entry.value)

    def _read_start_tensor(self, place: int) -> StateEntry:
        value = self._start_values.read(place)
        return self.inputs.read(value).name, value, self._read_type(value)


class _Table(Sequence[T]):
    """A sequence whose items are read on demand. Going through all of them reads them once."""

    def __init__(self, length: int, read: Callable[[int], T]) -> None:
        self._places = range(length)
        self.read = read
        """Returns the item at a place that is known to exist."""

    @cached_property
    def _items(self) -> tuple[T, ...]:
        return self[:]  # type: ignore[no-any-return]

    def __len__(self) -> int:
        return len(self._places)

    def __iter__(self) -> Iterator[T]:
        return iter(self._items)

    def __getitem__(self, place: Any) -> Any:
        if isinstance(place, slice):
            return tuple(map(self.read, self._places[place]))
        return self.read(self._places[place])


def _write_word(number: int) -> bytes:
    return number.to_bytes(WORD_BYTES, "little")


def _read_words(table: memoryview) -> _Table[int]:
    def read(place: int) -> int:
        start = WORD_BYTES * place
        return int.from_bytes(table[start : start + WORD_BYTES], "little")

    return _Table(len(table) // WORD_BYTES, read)


def _read_records(data: bytes | memoryview, offsets: _Table[int], kind: type[T]) -> _Table[T]:
    def read(place: int) -> T:
        return decode(bytes(data[offsets.read(place) : offsets.read(place + 1)]), kind)

    return _Table(len(offsets) - 1, read)

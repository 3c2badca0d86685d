"""Validation of graph programs: everything the chain needs to know before it accepts, prices or disputes one.

The check costs time proportional to the program's bytes, never to the sizes of its tensors. Nodes with the same
operator, attributes and types of inputs are alike: the first is checked in full and counts as *distinct*, the others
cost a fraction of that. So a model of many equal layers is checked in little more time than one of a few. Whatever is
wrong comes out as a `ProgramError` that names the broken rule.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

from solvent.runtime.codec import U32, U63, Record, decode, encode
from solvent.runtime.commitments import ITEM_BYTES
from solvent.runtime.errors import CodecError, ProgramError
from solvent.runtime.trees import hash_tagged
from solvent.runtime.vm.job import DataSource, Job
from solvent.runtime.vm.operator_base import Application, Feature, require, require_shape
from solvent.runtime.vm.operators import OPERATORS
from solvent.runtime.vm.program import (
    INPUT_KINDS,
    MAX_EXACT_INPUTS,
    MAX_EXACT_NODES,
    MAX_EXACT_PROGRAM_BYTES,
    MAX_NODES,
    MAX_PROGRAM_BYTES,
    Input,
    Named,
    Node,
    Program,
)
from solvent.runtime.vm.types import TensorType

PROGRAM_VERSION = 1
MAX_INPUTS = 4096
MAX_NAME = 128
MAX_OPERANDS = 64
"""More inputs than any operator takes. A node with more is refused before their types are looked up."""
MAX_VALUE_BYTES = 1 << 36
"""Bound on the bytes of one value."""
MAX_STEP_BYTES = 1 << 36
"""Bound on the bytes of all values of one step together, before runtime version 4."""
UNBOUNDED_STEP = Feature(4, f"a step whose values have more than {MAX_STEP_BYTES >> 30} GiB together")
DEEP = Feature(7, f"a program of more than {MAX_NODES:,} nodes, {MAX_INPUTS:,} inputs or {MAX_PROGRAM_BYTES >> 20} MiB")
MAX_GAS = (1 << 63) - 1
"""Bound on the scalar operations of a step, and of a whole job."""

_NODE = encode(Node(op="", attributes=(), inputs=()))[1:6]
"""What every encoded node has in it once: its tag."""
_INPUT = encode(Input(kind="", name="", dtype="", shape=()))[1:6]
_NAMED = encode(Named(name="", value=0))[1:6]

StateEntry = tuple[str, int, TensorType]
"""(name, value number, type) of one tensor of a state."""


class TooManyDistinct(ProgramError):
    """A check stopped at more distinct nodes than its caller allowed. The program may be valid."""


class Summary(Record):
    """The counts and totals of a checked program."""

    encoded_bytes: U32
    """The length of its encoding."""
    inputs: U32
    """The number of its inputs."""
    nodes: U32
    """The number of its nodes."""
    distinct_nodes: U32
    """How many of those are distinct."""
    values: U32
    """The number of its values: the inputs, and the outputs of all nodes."""
    type_bytes: U32
    """The bytes that the distinct types of those take in its index."""
    tensors: U32
    """The tensors of the state that it leaves."""
    start_tensors: U32
    """The tensors of the state that it reads."""
    gas: U63
    """The scalar operations of one step."""
    value_bytes: U63
    """The bytes of all values together."""
    input_bytes: U63
    """The bytes of all inputs together."""
    state_bytes: U63
    """The bytes of the state that it leaves."""
    largest_value: U63
    """The bytes of its largest value."""

    @property
    def is_deep(self) -> bool:
        """The program's `CheckedProgram.is_deep`."""
        return self.nodes > MAX_NODES or self.inputs > MAX_INPUTS or self.encoded_bytes > MAX_PROGRAM_BYTES


@dataclass(frozen=True)
class CheckedProgram:
    """A program that passed every rule, with what follows from it. Only `check_encoded` builds one."""

    program: Program
    """The decoded program."""
    root: bytes
    """The tagged hash of its encoding, which identifies it."""
    values: tuple[TensorType, ...]
    """The type of each value, by number."""
    node_starts: tuple[int, ...]
    """Number of the first output value of each node."""
    node_gas: tuple[int, ...]
    """Scalar operations of each node, all outputs together."""
    alike: tuple[int, ...]
    """For each node, the first with the same operator, attributes and input types. That one is *distinct*."""
    value_bytes: int
    """Bytes of all values of a step together."""
    encoded_bytes: int
    """The length of its encoding."""

    @property
    def is_deep(self) -> bool:
        """Whether it is beyond `MAX_NODES`, `MAX_INPUTS` or `MAX_PROGRAM_BYTES`, and so has the feature `DEEP`."""
        return exceeds_common_limits(self.program, self.encoded_bytes)

    @property
    def inputs(self) -> tuple[Input, ...]:
        """What a step reads."""
        return self.program.inputs

    @property
    def metrics(self) -> tuple[Named, ...]:
        """The values that a step reports."""
        return self.program.metrics

    @property
    def nodes(self) -> tuple[Node, ...]:
        """The operator applications."""
        return self.program.nodes

    @cached_property
    def summary(self) -> Summary:
        """Its counts and totals."""
        sizes = {kind: kind.bytes for kind in dict.fromkeys(self.values)}
        return Summary(
            encoded_bytes=self.encoded_bytes,
            inputs=len(self.inputs),
            nodes=len(self.nodes),
            distinct_nodes=self.distinct_nodes,
            values=len(self.values),
            type_bytes=sum([1 + len(encode(kind)) for kind in sizes]),
            tensors=len(self.state),
            start_tensors=len(self.start_state),
            gas=self.gas,
            value_bytes=self.value_bytes,
            input_bytes=sum([sizes[kind] for kind in self.values[: len(self.inputs)]]),
            state_bytes=sum([sizes[kind] for _, _, kind in self.state]),
            largest_value=max(sizes.values()),
        )

    @cached_property
    def distinct_nodes(self) -> int:
        """How many nodes are distinct, which is what makes a program costly to check."""
        return len(set(self.alike))

    @property
    def gas(self) -> int:
        """Scalar operations of one step."""
        return sum(self.node_gas)

    @property
    def step_width(self) -> int:
        """Leaves of a step trace: one per value, and the pack leaf, which is the next state root."""
        return len(self.values) + 1

    @cached_property
    def state(self) -> tuple[StateEntry, ...]:
        """The next state's tensors, sorted by name."""
        return tuple((entry.name, entry.value, self.values[entry.value]) for entry in self.program.state)

    @cached_property
    def start_state(self) -> tuple[StateEntry, ...]:
        """The start state's tensors as the program reads them, sorted by name; a "state" address indexes this."""
        entries = [
            (source.name, value, self.values[value])
            for value, source in enumerate(self.program.inputs)
            if source.kind == "state"
        ]
        return tuple(sorted(entries))

    @cached_property
    def continues(self) -> bool:
        """Whether a step can follow another: the state that the program leaves holds the tensors that it reads."""
        before = [(name, tensor) for name, _, tensor in self.start_state]
        return before == [(name, tensor) for name, _, tensor in self.state]

    @cached_property
    def newest(self) -> Feature:
        """Return the feature of this program that needs the newest runtime version."""
        features = {Feature(INPUT_KINDS[source.kind], source.kind) for source in self.program.inputs}
        if self.value_bytes > MAX_STEP_BYTES:
            features.add(UNBOUNDED_STEP)
        if self.is_deep:
            features.add(DEEP)
        for index in dict.fromkeys(self.alike):
            node = self.program.nodes[index]
            operator = OPERATORS[node.op]
            features.add(Feature(operator.since, operator.name))
            if operator.features is not None:
                features.update(operator.features(node.attributes))
        return max(features, default=Feature(1, "nothing"))

    @cached_property
    def start_index(self) -> dict[int, int]:
        """Value number of each state input to its index in `start_state`."""
        return {value: index for index, (_, value, _) in enumerate(self.start_state)}

    @cached_property
    def _producers(self) -> tuple[tuple[int, int], ...]:
        producers = [(-1, value) for value in range(len(self.program.inputs))]
        for node, start in enumerate(self.node_starts):
            producers += [(node, output) for output in range(self._end(node) - start)]
        return tuple(producers)

    def producer(self, value: int) -> tuple[int, int]:
        """(node index, output index) of a value; inputs have node -1 and count as its outputs."""
        return self._producers[value]

    def value_of(self, node: int, output: int) -> int:
        """Return the value number of a node's output; node -1 is the inputs."""
        return output if node == -1 else self.node_starts[node] + output

    def outputs(self, node: int) -> range:
        """Return the value numbers of a node's outputs."""
        return range(self.node_starts[node], self._end(node))

    def application(self, node: int, step: int = 0) -> Application:
        """Return a node with its types resolved, at a global step."""
        record = self.program.nodes[node]
        start = self.node_starts[node]
        types = tuple(self.values[value] for value in record.inputs)
        outputs = self.values[start : self._end(node)]
        return Application(node, step, record.attributes, types, outputs, record.inputs, start)

    def _end(self, node: int) -> int:
        """One past the number of a node's last output."""
        return self.node_starts[node + 1] if node + 1 < len(self.node_starts) else len(self.values)


def hash_program(data: bytes) -> bytes:
    """Return the root of a program's canonical bytes, without the cost of checking it."""
    return hash_tagged(b"solvent:program", data)


def decode_program(data: bytes) -> Program:
    """Decode a program's canonical bytes. Only its size is checked."""
    try:
        program: Program = decode(data, Program, max_bytes=MAX_EXACT_PROGRAM_BYTES)
    except CodecError as error:
        raise ProgramError(f"not a program: {error}") from None
    return program


def check_program(program: Program) -> CheckedProgram:
    """Check every rule and derive types, root and gas. Raises `ProgramError`; nothing large is allocated before."""
    try:
        data = encode(program)
    except (TypeError, ValueError, OverflowError, RecursionError) as error:
        raise ProgramError(f"not a program: {error}") from None
    return check_encoded(data)


def check_encoded(data: bytes, most_distinct: int = MAX_EXACT_NODES) -> CheckedProgram:
    """Check a program's canonical bytes. Raises `ProgramError`, also at more than ``most_distinct`` distinct nodes."""
    program = decode_program(data)
    require(
        program.version == PROGRAM_VERSION, f"unsupported program version {program.version}; expected {PROGRAM_VERSION}"
    )
    require(len(program.inputs) <= MAX_EXACT_INPUTS, f"{len(program.inputs)} inputs, more than {MAX_EXACT_INPUTS}")
    require(len(program.nodes) <= MAX_EXACT_NODES, f"{len(program.nodes)} nodes, more than {MAX_EXACT_NODES}")
    tally = _Tally(most_distinct)
    for index, source in enumerate(program.inputs):
        try:
            tally.add(_check_input(source))
        except ProgramError as error:
            raise ProgramError(f"input {index} ({source.kind[:16]!r}, {source.name[:MAX_NAME]!r}): {error}") from None
    _check_inputs_agree(program.inputs)
    starts = []
    effects = []
    for index, node in enumerate(program.nodes):
        starts.append(len(tally.types))
        try:
            effects.append(tally.apply(index, node))
        except ProgramError as error:
            raise type(error)(f"node {index} ({node.op[:MAX_NAME]!r}): {error}") from None
    gas = tuple([effect.gas for effect in effects])
    alike = tuple([effect.node for effect in effects])
    checked = CheckedProgram(
        program=program,
        root=hash_program(data),
        values=tuple(tally.types),
        node_starts=tuple(starts),
        node_gas=gas,
        alike=alike,
        value_bytes=tally.bytes,
        encoded_bytes=len(data),
    )
    _check_outputs(checked)
    return checked


def bound_distinct(data: bytes) -> int:
    """Return an upper bound on the distinct nodes of an encoded program, without decoding it."""
    return data.count(_NODE)


def bound_records(data: bytes) -> int:
    """Return an upper bound on the inputs, nodes and outputs of an encoded program, without decoding it."""
    return data.count(_INPUT) + data.count(_NODE) + data.count(_NAMED)


def exceeds_common_limits(program: Program, encoded_bytes: int) -> bool:
    """Return whether a program of this length is deep."""
    return len(program.nodes) > MAX_NODES or len(program.inputs) > MAX_INPUTS or encoded_bytes > MAX_PROGRAM_BYTES


def looks_deep(data: bytes) -> bool:
    """Return whether an encoded program may be deep, without decoding it. Its attributes can spell further tags."""
    return len(data) > MAX_PROGRAM_BYTES or data.count(_NODE) > MAX_NODES or data.count(_INPUT) > MAX_INPUTS


def encodes_deep_program(data: bytes) -> bool:
    """Return whether an encoded program is deep, if it is valid. It is decoded only if its tags leave that open."""
    if not looks_deep(data):
        return False
    try:
        return len(data) > MAX_PROGRAM_BYTES or exceeds_common_limits(decode_program(data), len(data))
    except ProgramError:
        return False


def check_job(checked: CheckedProgram, job: Job) -> None:
    """Check that a job supplies what its program reads: fields of its samples, and rows and columns of its scalars."""
    require(job.program == checked.root, "the job is about another program")
    last_step = job.first_step + job.steps
    require(last_step < 1 << 32, f"step {last_step} does not fit a Philox counter")
    names = [field.name for field in job.data.fields]
    unique = len(set(names)) == len(names) and len(set(job.scalar_names)) == len(job.scalar_names)
    require(unique, "the job has duplicate field or scalar names")
    gas = checked.gas * job.steps
    require(gas <= MAX_GAS, f"{gas} scalar operations in {job.steps} steps, more than {MAX_GAS}")
    require(
        job.steps <= 1 or checked.continues,
        f"the job has {job.steps} steps, but the program's output state differs from its input state",
    )
    for index, source in enumerate(checked.program.inputs):
        try:
            if source.kind == "batch":
                _check_batch(source, job.data)
            elif source.kind == "scalar":
                require(source.name in job.scalar_names, "the job has no such step scalar")
                require(last_step <= job.scalar_rows, f"{job.scalar_rows} rows of scalars for {last_step} steps")
        except ProgramError as error:
            raise ProgramError(f"input {index} ({source.kind!r}, {source.name!r}): {error}") from None


def require_distinct(found: int, most: int) -> None:
    """Raise `ProgramError` where a program has more distinct nodes than were paid for."""
    if found > most:
        raise TooManyDistinct(f"the program has at least {found} distinct nodes, but the submission pays for {most}")


class _Effect(NamedTuple):
    """The result of checking a distinct node, which holds for all nodes like it."""

    node: int
    """The distinct node's index."""
    outputs: tuple[TensorType, ...]
    """The types of its outputs."""
    bytes: int
    """The size of its outputs together."""
    gas: int
    """Its scalar operations."""


class _Tally:
    """Mutable: the value types, bytes and gas of a program so far. Raises `ProgramError` beyond the bounds."""

    def __init__(self, most_distinct: int) -> None:
        self.types: list[TensorType] = []
        self.bytes = 0
        self.gas = 0
        self._most_distinct = most_distinct
        self._alike: dict[tuple[str, tuple[int, ...], tuple[TensorType, ...]], _Effect] = {}

    def add(self, value: TensorType) -> None:
        self.bytes += _check_size(value)
        self.types.append(value)

    def apply(self, index: int, node: Node) -> _Effect:
        """Check a node, and add its outputs and gas."""
        if len(node.inputs) > MAX_OPERANDS:
            raise ProgramError(f"no operator takes {len(node.inputs)} inputs")
        known = self.types
        for value in node.inputs:
            if not 0 <= value < len(known):
                raise ProgramError(f"input value {value} is not one of the {len(known)} before it")
        kind = node.op, node.attributes, tuple([known[value] for value in node.inputs])
        effect = self._alike.get(kind)
        if effect is None:
            effect = self._alike[kind] = self._check_distinct(index, node, kind[2])
        self.bytes += effect.bytes
        known.extend(effect.outputs)
        self.gas += effect.gas
        if self.gas > MAX_GAS:
            raise ProgramError(f"brings the step to {self.gas} scalar operations, more than {MAX_GAS}")
        return effect

    def _check_distinct(self, index: int, node: Node, inputs: tuple[TensorType, ...]) -> _Effect:
        """Check a distinct node in full, and return what it outputs."""
        require(node.op in OPERATORS, "unknown operator")
        require_distinct(len(self._alike) + 1, self._most_distinct)
        operator = OPERATORS[node.op]
        outputs = operator.shapes(node.attributes, inputs)
        for output in outputs:
            require_shape(output.shape)
        size = sum(map(_check_size, outputs))  # before a recipe of that size is priced
        application = Application(index, 0, node.attributes, inputs, outputs, node.inputs, len(self.types))
        gas = sum(operator.gas(application, output) for output in range(len(outputs)))
        return _Effect(index, outputs, size, gas)


def _check_size(value: TensorType) -> int:
    size = value.bytes
    if size > MAX_VALUE_BYTES:
        raise ProgramError(
            f"{value} has {size} bytes, more than {MAX_VALUE_BYTES}: use a smaller batch or shorter rows"
        )
    return size


def _check_name(name: str) -> None:
    good = 1 <= len(name) <= MAX_NAME and name.isascii() and name.isprintable()
    require(good, f"a name needs 1 to {MAX_NAME} printable ASCII characters")


def _check_input(source: Input) -> TensorType:
    require(source.kind in INPUT_KINDS, f"kind is not one of {', '.join(INPUT_KINDS)}")
    _check_name(source.name)
    require(source.dtype in ITEM_BYTES, f"dtype {source.dtype[:16]!r} is not one of {', '.join(ITEM_BYTES)}")
    require_shape(source.shape)
    given = TensorType(source.dtype, source.shape)
    if source.kind == "scalar":
        require(given == ("f32", ()), f"a step scalar is f32[], not {given}")
    if source.kind in ("key", "noise"):
        require(given == ("u32", (2,)), f"a Philox key is u32[2], not {given}")
    if source.kind == "batch":
        require(len(source.shape) >= 1, "a batch needs a leading dimension")
    return given


def _check_inputs_agree(inputs: tuple[Input, ...]) -> None:
    seen: set[tuple[str, str]] = set()
    for source in inputs:
        require((source.kind, source.name) not in seen, f"two {source.kind} inputs are named {source.name!r}")
        seen.add((source.kind, source.name))
    for kind in ("key", "noise"):
        require(sum(source.kind == kind for source in inputs) <= 1, f"more than one {kind} input")
    batch_sizes = sorted({source.shape[0] for source in inputs if source.kind == "batch"})
    require(len(batch_sizes) <= 1, f"batch inputs of {len(batch_sizes)} different batch sizes")


def _check_outputs(checked: CheckedProgram) -> None:
    program = checked.program
    for what, entries in (("state", program.state), ("metrics", program.metrics)):
        previous = ""
        for entry in entries:
            try:
                _check_name(entry.name)
                require(entry.name > previous, f"follows {previous!r}; names must ascend strictly")
                require(0 <= entry.value < len(checked.values), f"value {entry.value} does not exist")
            except ProgramError as error:
                raise ProgramError(f"{what} {entry.name[:MAX_NAME]!r}: {error}") from None
            previous = entry.name
    require(bool(program.state or program.metrics), "the program outputs neither state nor metrics")


def _check_batch(source: Input, data: DataSource) -> None:
    fields = {field.name: field for field in data.fields}
    require(source.name in fields, "the samples have no such field")
    field = fields[source.name]
    wanted = TensorType(field.dtype, (data.batch_size, *field.shape))
    require(wanted == (source.dtype, source.shape), f"expected a batch of type {wanted} for this field")
    require(data.sample_count >= 1, "the data source is empty")

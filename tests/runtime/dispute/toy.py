"""Jobs small enough that the interpreter replays them in well under a second, and the play of whole games."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import cache
from struct import pack, unpack

from solvent.ml.dispute import Challenger, Defender
from solvent.ml.dispute.reference import Fault, Inputs, ReferenceTracer, WrongPack
from solvent.ml.dispute.tracer import ElementTrace
from solvent.runtime.commitments import EMPTY_STATE_ROOT, data_tree, state_tree, tensor_root
from solvent.runtime.dispute.game import apply_move, open_game, turn
from solvent.runtime.dispute.moves import Move, Party
from solvent.runtime.dispute.records import Game, Verdict
from solvent.runtime.vm.check import CheckedProgram, check_job, check_program
from solvent.runtime.vm.job import Claim, DataSource, Field, Job
from solvent.runtime.vm.operators import OPERATORS
from solvent.runtime.vm.program import Input, Named, Node, Program
from solvent.runtime.vm.types import TensorType

BATCH, PIXELS, HIDDEN, CLASSES, STEPS = 2, 5, 3, 3, 3
NOTHING = DataSource(bytes(32), 0, (), bytes(32), 0)


def bits(number: float) -> int:
    return unpack("<I", pack("<f", number))[0]


def floats(*numbers: float) -> bytes:
    return pack(f"<{len(numbers)}f", *numbers)


@dataclass(frozen=True)
class Toy:
    """A checked program, a job over it, and what the job reads."""

    checked: CheckedProgram
    job: Job
    inputs: Inputs

    def tracer(self, fault: Fault | None = None) -> ReferenceTracer:
        return _honest_tracer(self) if fault is None else _FaultyTracer(_honest_tracer(self), fault)

    def claim_of(self, tracer: ReferenceTracer) -> Claim:
        return Claim(self.job, tracer.state_roots()[-1])

    def __hash__(self) -> int:
        return hash(self.job)


@cache
def _honest_tracer(toy: Toy) -> ReferenceTracer:
    return ReferenceTracer(toy.checked, toy.job, toy.inputs)


class _FaultyTracer(ReferenceTracer):
    """Interprets only the nodes that the fault reaches; the others have the honest runs."""

    def __init__(self, honest: ReferenceTracer, fault: Fault) -> None:
        self._honest = honest
        self._faulty = None if isinstance(fault, WrongPack) else (fault.step, honest.checked.producer(fault.value)[0])
        super().__init__(honest.checked, honest.job, honest.inputs, fault)

    def run_element(self, step: int, value: int, element: int) -> ElementTrace:
        node, _ = self.checked.producer(value)
        if node >= 0 and (step, node) != self._faulty:
            ours, honest = self._values.get(step, self._current), self._honest.step_values(step)
            if all(ours[read] == honest[read] for read in self.checked.program.nodes[node].inputs):
                return self._honest._run(step, value, element)
        return super().run_element(step, value, element)


class Builder:
    """Writes a program down value by value."""

    def __init__(self) -> None:
        self.inputs: list[Input] = []
        self.nodes: list[Node] = []
        self.count = 0

    def input(self, kind: str, name: str, dtype: str, *shape: int) -> int:
        self.inputs.append(Input(kind, name, dtype, shape))
        self.count += 1
        return self.count - 1

    def node(self, op: str, *inputs: int, attributes: tuple[int, ...] = (), outputs: int = 1) -> int:
        """Append a node and return its main output."""
        self.nodes.append(Node(op, attributes, inputs))
        self.count += outputs
        return self.count - 1

    def check(self, **state: int) -> CheckedProgram:
        named = tuple(Named(name, value) for name, value in sorted(state.items()))
        metrics = () if named else (Named("last", self.count - 1),)
        return check_program(Program(1, tuple(self.inputs), tuple(self.nodes), named, metrics))


@cache
def mlp() -> Toy:
    """Three training steps of a two-layer perceptron with momentum, starting in the middle of a task."""
    at = Builder()
    w1, w2 = at.input("state", "w1", "f32", PIXELS, HIDDEN), at.input("state", "w2", "f32", HIDDEN, CLASSES)
    m1, m2 = at.input("state", "m1", "f32", PIXELS, HIDDEN), at.input("state", "m2", "f32", HIDDEN, CLASSES)
    pixels, label = at.input("batch", "pixels", "u8", BATCH, PIXELS), at.input("batch", "label", "i32", BATCH)
    rate = at.input("scalar", "rate", "f32")
    x = at.node("mul", at.node("cast", pixels, attributes=(0,)), at.node("fill", attributes=(bits(1 / 255),)))
    before = at.node("matmul", x, w1, attributes=(0, 0))
    hidden = at.node("relu", before)
    logits = at.node("matmul", hidden, w2, attributes=(0, 0))
    logp = at.node("log_softmax", logits, outputs=3)
    at.node("nll", logp, label)
    grad = at.node("nll_backward", at.node("fill", attributes=(bits(1 / BATCH),)), label, attributes=(CLASSES,))
    grad = at.node("log_softmax_backward", grad, logp, outputs=2)
    g2 = at.node("matmul", hidden, grad, attributes=(1, 0))
    back = at.node("relu_backward", at.node("matmul", grad, w2, attributes=(0, 1)), before)
    g1 = at.node("matmul", x, back, attributes=(1, 0))
    rules = (bits(0.9), bits(0.01), 1)
    w2 = at.node("sgd", w2, g2, m2, rate, attributes=rules, outputs=2)
    w1 = at.node("sgd", w1, g1, m1, rate, attributes=rules, outputs=2)
    checked = at.check(w1=w1, m1=w1 - 1, w2=w2, m2=w2 - 1)
    state = {
        "m1": floats(*[0.0] * (PIXELS * HIDDEN)),
        "m2": floats(*[0.0] * (HIDDEN * CLASSES)),
        "w1": floats(*[0.25 - 0.07 * (k % 5) for k in range(PIXELS * HIDDEN)]),
        "w2": floats(*[0.3 * (-1) ** k + 0.05 * k for k in range(HIDDEN * CLASSES)]),
    }
    samples = [
        (bytes((37 * row + 11 * k + 40) % 256 for k in range(PIXELS)), pack("<i", row % CLASSES)) for row in range(7)
    ]
    scalars = floats(*[0.1 / (1 + row) for row in range(10)])
    source = DataSource(
        root=data_tree([[tensor_root(field) for field in sample] for sample in samples]).root,
        sample_count=len(samples),
        fields=(Field("pixels", "u8", (PIXELS,)), Field("label", "i32", ())),
        order_seed=b"\x05" * 32,
        batch_size=BATCH,
    )
    start = state_tree((name, kind.dtype, kind.shape, tensor_root(state[name])) for name, _, kind in checked.state).root
    job = Job(checked.root, start, 4, STEPS, 77, source, ("rate",), tensor_root(scalars), 10, 0)
    check_job(checked, job)
    return Toy(checked, job, Inputs(state, samples, scalars))


@cache
def initialisation() -> Toy:
    """The first segment of a task: one step from the empty state, random and constant tensors of several chunks."""
    at = Builder()
    key = at.input("key", "key", "u32", 2)
    weight = at.node("uniform", key, attributes=(0, bits(-0.5), bits(0.5), 33, 40))
    bias = at.node("fill", attributes=(0, 7))
    checked = at.check(weight=weight, bias=bias)
    job = Job(checked.root, EMPTY_STATE_ROOT, 0, 1, (9 << 32) + 5, NOTHING, (), tensor_root(b""), 0, 0)
    return Toy(checked, job, Inputs({}, (), b""))


@cache
def long_sums() -> Toy:
    """A step whose elements take many groups of operations, over tensors of several chunks."""
    at = Builder()
    weight = at.input("state", "weight", "f32", 2, 600)
    row = at.node("row_sum", weight)
    product = at.node("matmul", weight, weight, attributes=(0, 1))
    column = at.node("col_sum", at.node("transpose", weight))
    total = at.node("add", at.node("add", product, row), column)
    state = at.node("sub", weight, at.node("reshape", at.node("row_sum", total), attributes=(2, 1)))
    checked = at.check(weight=state)
    weight_bytes = floats(*[((k * 7919) % 101 - 50) / 64 for k in range(1200)])
    start = state_tree([("weight", "f32", (2, 600), tensor_root(weight_bytes))]).root
    job = Job(checked.root, start, 0, 1, 0, NOTHING, (), tensor_root(b""), 0, 0)
    return Toy(checked, job, Inputs({"weight": weight_bytes}, (), b""))


@cache
def all_operators(without: tuple[str, ...] = ()) -> Toy:
    """Every operator's example, from two keys and some bytes. Every value is kept, so any fault shows in the end."""
    at = Builder()
    key, noise = at.input("key", "key", "u32", 2), at.input("noise", "noise", "u32", 2)
    halves, stored = at.input("state", "halves", "u8", 3, 5, 2), pack("<15e", *[0.37 * k - 2 for k in range(15)])

    @cache
    def drawn(kind: TensorType) -> int:
        if kind.dtype == "u8" and len(kind.shape) == 4:
            return at.node("strided", halves, attributes=(0, *kind.shape, 0, 0, 1, 3))
        if kind.dtype in ("u32", "u8"):
            return key if kind.dtype == "u32" else halves
        low, high = (0.0, 3.0) if kind.dtype == "i32" else (-1.0, 2.0)
        number = at.node("uniform", key, attributes=(at.count, bits(low), bits(high), *kind.shape))
        return at.node("cast", number, attributes=(1,)) if kind.dtype == "i32" else number

    at.node("dither", drawn(TensorType("f32", (3, 5))), noise, attributes=(2, 7))
    for operator in (one for one in OPERATORS.values() if one.name not in without):
        attributes, kinds = operator.example.attributes, operator.example.inputs
        outputs = len(operator.shapes(attributes, kinds))
        at.node(operator.name, *map(drawn, kinds), attributes=attributes, outputs=outputs)
    checked = at.check(**{f"value{value:03}": value for value in range(at.count)})
    start = state_tree([("halves", "u8", (3, 5, 2), tensor_root(stored))]).root
    job = Job(checked.root, start, 0, 1, 123456789, NOTHING, (), tensor_root(b""), 0, 987654321)
    return Toy(checked, job, Inputs({"halves": stored}, (), b""))


Player = Callable[[Game], Move | None]


@dataclass(frozen=True)
class Played:
    """A finished game. ``verdict`` is None when the party ``silent`` had no move to make."""

    verdict: Verdict | None
    silent: Party | None
    moves: tuple[tuple[Game, Move], ...]

    @property
    def winner(self) -> Party:
        if self.verdict is not None:
            return self.verdict.winner
        assert self.silent is not None
        return self.silent.opponent


def play(toy: Toy, claim: Claim, defender: Player, challenger: Player) -> Played:
    """Play until the verdict, or until a party passes."""
    players = {Party.DEFENDER: defender, Party.CHALLENGER: challenger}
    game, moves = open_game(claim), []
    while True:
        mover = turn(game)
        move = players[mover](game)
        if move is None:
            return Played(None, mover, tuple(moves))
        moves.append((game, move))
        after = apply_move(game, toy.checked, move, mover)
        if isinstance(after, Verdict):
            return Played(after, None, tuple(moves))
        game = after


def play_fault(toy: Toy, fault: Fault) -> Played:
    """A faulty defender against an honest challenger."""
    cheat = toy.tracer(fault)
    return play(toy, toy.claim_of(cheat), Defender(cheat).next_move, Challenger(toy.tracer()).next_move)


def play_false_alarm(toy: Toy, fault: Fault) -> Played:
    """An honest defender against a challenger whose replay is faulty."""
    honest = toy.tracer()
    return play(toy, toy.claim_of(honest), Defender(honest).next_move, Challenger(toy.tracer(fault)).next_move)


def with_job(toy: Toy, **changes: object) -> Toy:
    fields = {name: getattr(toy.job, name) for name in toy.job.__struct_fields__}
    return replace(toy, job=Job(**{**fields, **changes}))

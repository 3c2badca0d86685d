"""A program's index answers as its full check does."""

from __future__ import annotations

import random

import pytest

from solvent.ml.dispute.reference import Fault, WrongOperand, WrongPack, WrongResult
from solvent.runtime.codec import encode
from solvent.runtime.dispute.bounds import replay_gas, replay_overhead, replay_time
from solvent.runtime.dispute.game import apply_move, turn
from solvent.runtime.errors import ProgramError
from solvent.runtime.vm.check import MAX_NAME, MAX_OPERANDS, CheckedProgram, check_program, encodes_deep_program
from solvent.runtime.vm.index import IndexedProgram, build_index, measure_index
from solvent.runtime.vm.operators import OPERATORS
from solvent.runtime.vm.program import MAX_NODES, Input, Named, Node, Program
from solvent.runtime.vm.types import TensorType
from tests.runtime.dispute.toy import Played, Toy, all_operators, long_sums, mlp, play_false_alarm, play_fault

TAG_AS_BITS = int.from_bytes(b"\xa4Nod"), ord("e")
"""Attributes of ``fill`` whose encoding spells a node's tag."""


def indexed(checked: CheckedProgram) -> IndexedProgram:
    index = build_index(checked)
    assert len(index) == measure_index(checked.summary)
    return IndexedProgram(checked.root, checked.summary, encode(checked.program), index)


def generate(seed: int) -> Program:
    """A program of the operators' examples, whose arrays' lengths vary around those at which their encoding changes."""
    draw = random.Random(seed)

    def names(count: int) -> list[str]:
        return sorted(f"{draw.getrandbits(32):x}".zfill(draw.choice((1, 31, 32, MAX_NAME))) for _ in range(count))

    operators = draw.choices(list(OPERATORS.values()), k=draw.choice((0, 1, 15, 16, 60)))
    kinds = list(dict.fromkeys(kind for operator in operators for kind in operator.example.inputs))
    inputs = [Input("state", name, *kind) for name, kind in zip(names(len(kinds)), kinds, strict=True)]
    inputs += [Input("scalar", name, "f32", ()) for name in names(draw.choice((1, 16)))]
    inputs += [Input("state", "widest", "u8", (1 << 32,)), Input("batch", "Node", "i32", (2, 300))]
    draw.shuffle(inputs)
    values = [(source.dtype, source.shape) for source in inputs]
    nodes = []
    for operator in operators:
        attributes, wanted = operator.example.attributes, operator.example.inputs
        reads = [draw.choice([value for value, kind in enumerate(values) if kind == one]) for one in wanted]
        nodes.append(Node(operator.name, attributes, tuple(reads)))
        values += operator.shapes(attributes, wanted)
    counts = draw.choice(((0, 1), (1, 0), (15, 16), (40, 2)))
    state, metrics = ([Named(name, draw.randrange(len(values))) for name in names(count)] for count in counts)
    return Program(1, tuple(inputs), tuple(nodes), tuple(state), tuple(metrics))


def assert_same_answers(checked: CheckedProgram) -> None:
    view = indexed(checked)
    assert (view.root, view.gas, view.step_width) == (checked.root, checked.gas, checked.step_width)
    for name in ("inputs", "nodes", "values", "state", "start_state"):
        read, known = getattr(view, name), getattr(checked, name)
        assert (tuple(read), len(read), bool(read), read[1:4]) == (known, len(known), bool(known), known[1:4])
        assert [read[place] for place in range(-len(known), 0)] == list(known)
        with pytest.raises(IndexError):
            read[len(known)]
    assert {value: view.start_index[value] for value in checked.start_index} == checked.start_index
    for value in range(len(checked.values)):
        assert view.producer(value) == checked.producer(value)
    for node in range(len(checked.nodes)):
        assert view.application(node, 7) == checked.application(node, 7)


@pytest.mark.parametrize("seed", range(40))
def test_the_index_of_a_generated_program_answers_as_its_check(seed: int) -> None:
    checked = check_program(generate(seed))
    assert_same_answers(checked)
    sizes = [kind.bytes for kind in checked.values]
    summary = checked.summary
    assert (summary.largest_value, summary.value_bytes) == (max(sizes), sum(sizes))
    assert summary.input_bytes == sum(sizes[: len(checked.inputs)])
    assert summary.state_bytes == sum(sizes[entry.value] for entry in checked.program.state)


@pytest.mark.extended
@pytest.mark.parametrize("count", [(1 << 16) - 1, 1 << 16])
def test_the_index_of_the_most_nodes_finds_the_first_and_the_last(count: int) -> None:
    nodes = tuple(Node("neg", (), (number,)) for number in range(count))
    checked = check_program(Program(1, (Input("state", "x", "f32", ()),), nodes, (Named("x", count),), ()))
    view = indexed(checked)
    assert (tuple(view.inputs), tuple(view.state)) == (checked.inputs, checked.state)
    for node in (0, count - 1):
        assert (view.application(node), view.producer(node + 1)) == (checked.application(node), (node, 0))


def test_a_program_without_inputs_has_an_index() -> None:
    assert_same_answers(check_program(Program(1, (), (Node("fill", (0, 2), ()),), (Named("w", 0),), ())))


@pytest.mark.parametrize("name", OPERATORS)
def test_no_node_is_long_so_reading_one_is_cheap(name: str) -> None:
    example = OPERATORS[name].example
    with pytest.raises(ProgramError):
        OPERATORS[name].shapes(example.attributes, (example.inputs or (TensorType("f32", ()),)) * MAX_OPERANDS)
    inputs = tuple(Input("state", f"x{number}", *kind) for number, kind in enumerate(example.inputs))
    for filler in (0, 1):
        node = Node(name, (*example.attributes, *(filler,) * 600), tuple(range(len(inputs))))
        with pytest.raises(ProgramError):
            check_program(Program(1, inputs, (node,), (), (Named("out", 0),)))


def test_tags_that_attributes_spell_do_not_make_a_program_deep() -> None:
    def fills(count: int) -> bytes:
        return encode(Program(1, (), (Node("fill", TAG_AS_BITS, ()),) * count, (Named("w", 0),), ()))

    assert fills(MAX_NODES).count(b"\xa4Node") == 2 * MAX_NODES
    assert not encodes_deep_program(fills(MAX_NODES))
    assert encodes_deep_program(fills(MAX_NODES + 1))


def assert_same_game(toy: Toy, played: Played) -> None:
    """Every position leads to the same next one, or verdict, and gets the same time."""
    view = indexed(toy.checked)
    for game, move in played.moves:
        assert apply_move(game, view, move, turn(game)) == apply_move(game, toy.checked, move, turn(game))
        assert replay_gas(view, game) == replay_gas(toy.checked, game)
        for bound in (replay_time, replay_overhead):
            assert bound(view, game, 5) == bound(toy.checked, game, 5)


@pytest.mark.parametrize(
    "fault", [WrongResult(2, 9, 1, 1 << 22), WrongOperand(1, 0, 3, 0, 1 << 30), WrongPack(1, 2, 2)]
)
def test_cheats_and_false_alarms_get_the_same_verdicts(fault: Fault) -> None:
    assert_same_game(mlp(), play_fault(mlp(), fault))
    assert_same_game(mlp(), play_false_alarm(mlp(), fault))


@pytest.mark.extended
@pytest.mark.thorough
def test_a_wrong_result_of_any_operator_gets_the_same_verdict() -> None:
    for toy in (all_operators(), long_sums()):
        for value, kind in enumerate(toy.checked.values):
            played = play_fault(toy, WrongResult(1, value, 0, 1 << 22 if kind.dtype == "f32" else 1))
            assert played.verdict is not None
            assert_same_game(toy, played)

"""check_program: a valid program's facts, and a `ProgramError` naming node and rule for every malformation."""

from __future__ import annotations

import contextlib
import random
import re
from typing import Any

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from solvent.runtime.codec import encode
from solvent.runtime.errors import ProgramError
from solvent.runtime.trees import hash_tagged
from solvent.runtime.vm.check import (
    MAX_GAS,
    MAX_VALUE_BYTES,
    bound_distinct,
    check_encoded,
    check_job,
    check_program,
    decode_program,
)
from solvent.runtime.vm.job import DataSource, Field
from solvent.runtime.vm.operators import OPERATORS
from solvent.runtime.vm.program import MAX_EXACT_NODES, Input, Named, Node, Program
from solvent.runtime.vm.types import TensorType
from tests.runtime.vm.operator_checks import applied, refuse
from tests.runtime.vm.programs import ROOT, classifier, classifier_job, job_for

BASE = classifier()
CHECKED = check_program(BASE)
X = Input("state", "x", "f32", (4, 6))
OUT = (Named("out", 0),)


def changed(**changes: Any) -> Program:
    return msgspec.structs.replace(BASE, **changes)


def unary(op: str, *attributes: int, source: Input = X) -> Program:
    return Program(1, (source,), (Node(op, attributes, (0,)),), (), (Named("out", 1),))


def test_a_checked_program_knows_its_root_values_and_producers() -> None:
    data = encode(BASE)
    assert CHECKED.root == hash_tagged(b"solvent:program", data)
    assert decode_program(data) == BASE == CHECKED.program
    assert len(CHECKED.values) == 27
    assert CHECKED.step_width == 28
    assert CHECKED.values[13] == TensorType("f32", (3, 4))
    assert [CHECKED.producer(value) for value in (0, 7, 8, 11, 12, 13, 14)] == [
        (-1, 0),
        (-1, 7),
        (0, 0),
        (3, 0),
        (3, 1),
        (3, 2),
        (4, 0),
    ]
    for value in range(27):
        assert CHECKED.value_of(*CHECKED.producer(value)) == value


def test_the_states_layout_is_sorted_by_name() -> None:
    assert [(name, value) for name, value, _ in CHECKED.state] == [
        ("bias", 23),
        ("bias.momentum", 22),
        ("weight", 25),
        ("weight.momentum", 24),
    ]
    assert [(name, tensor) for name, _, tensor in CHECKED.start_state] == [
        (name, tensor) for name, _, tensor in CHECKED.state
    ]


def test_a_program_may_start_from_nothing_or_leave_only_metrics() -> None:
    fill = Program(1, (), (Node("fill", (0, 2), ()),), (Named("w", 0),), ())
    assert check_program(fill).start_state == ()
    assert check_program(unary("row_sum")).state == ()


def test_a_program_of_the_full_node_count_passes_and_one_more_fails() -> None:
    source = Input("state", "x", "f32", ())
    for count, passes in ((MAX_EXACT_NODES, True), (MAX_EXACT_NODES + 1, False)):
        nodes = tuple(Node("neg", (), (i,)) for i in range(count))
        program = Program(1, (source,), nodes, (), (Named("out", count),))
        if passes:
            assert check_program(program).gas == count
        else:
            refuse(program, "65537 nodes, more than 65536")


def deep(layers: int) -> Program:
    """Layers of the same operators and sizes, each after the one before."""
    nodes: list[Node] = []
    last = 0
    for _ in range(layers):
        nodes += [Node("matmul", (0, 0), (last, 0)), Node("softmax", (7, 0), (last + 1,)), Node("neg", (), (last + 4,))]
        last += 5
    return Program(1, (Input("state", "x", "f32", (4, 4)),), tuple(nodes), (), (Named("out", last),))


def test_identical_nodes_are_checked_once_and_priced_each() -> None:
    one, many = check_program(deep(1)), check_program(deep(100))
    assert (one.distinct_nodes, many.distinct_nodes) == (3, 3)
    assert many.alike == (0, 1, 2) * 100
    assert many.node_gas == one.node_gas * 100
    assert many.values[1:] == one.values[1:] * 100


def test_nodes_of_other_attributes_or_types_are_distinct() -> None:
    sizes = tuple(Node("fill", (0, size), ()) for size in (1, 2, 1))
    negated = tuple(Node("neg", (), (value,)) for value in range(3))
    assert check_program(Program(1, (), sizes + negated, (), (Named("out", 0),))).alike == (0, 1, 0, 3, 4, 3)


def test_a_check_stops_at_more_distinct_nodes_than_are_paid_for() -> None:
    data = encode(deep(100))
    assert check_encoded(data, 3).distinct_nodes == 3
    with pytest.raises(ProgramError, match=r"3 distinct nodes.* pays for 2"):
        check_encoded(data, 2)


def test_a_quick_scan_of_the_bytes_never_finds_fewer_nodes_than_there_are() -> None:
    assert bound_distinct(encode(deep(100))) == 300
    assert bound_distinct(encode(unary("neg", source=Input("state", "\xa4Node", "f32", ())))) >= 1


STRUCTURE = {
    "program version 2": changed(version=2),
    "input 0 ('batch ', 'bias'): kind is not one of": changed(inputs=(Input("batch ", "bias", "f32", (4,)),)),
    "dtype 'f64' is not one of": changed(inputs=(Input("state", "x", "f64", (4,)),)),
    "name needs 1 to 128": changed(inputs=(Input("state", "", "f32", (4,)),)),
    "input 0 ('state', 'é'): a name needs": changed(inputs=(Input("state", "é", "f32", (4,)),)),
    "input 0 ('state', 'x'): dimension 0": changed(inputs=(Input("state", "x", "f32", (4, 0)),)),
    "dimension -1": changed(inputs=(Input("state", "x", "f32", (-1,)),)),
    "rank 9 is above 8": changed(inputs=(Input("state", "x", "f32", (1,) * 9),)),
    "rank 2000 is above 8": changed(inputs=(Input("state", "x", "f32", (1 << 60,) * 2000),)),
    "dimension 4294967297": changed(inputs=(Input("state", "x", "u8", ((1 << 32) + 1,)),)),
    "a step scalar is f32[], not f32[1]": changed(inputs=(Input("scalar", "lr", "f32", (1,)),)),
    "a Philox key is u32[2], not i32[2]": changed(inputs=(Input("key", "key", "i32", (2,)),)),
    "a batch needs a leading dimension": changed(inputs=(Input("batch", "x", "f32", ()),)),
    "two state inputs are named 'bias'": changed(inputs=(BASE.inputs[0], BASE.inputs[0])),
    "more than one key input": changed(inputs=(BASE.inputs[7], Input("key", "other", "u32", (2,)))),
    "more than one noise input": changed(inputs=(Input("noise", "a", "u32", (2,)), Input("noise", "b", "u32", (2,)))),
    "2 different batch sizes": changed(inputs=(Input("batch", "a", "u8", (3,)), Input("batch", "b", "u8", (4,)))),
    "8193 inputs, more than 8192": changed(inputs=tuple(Input("state", f"x{i}", "f32", ()) for i in range(8193))),
    "state 'a': follows 'b'; names must ascend strictly": changed(state=(Named("b", 0), Named("a", 0))),
    "state 'a': follows 'a'": changed(state=(Named("a", 0), Named("a", 1))),
    "metrics 'a': follows 'a'": changed(metrics=(Named("a", 0), Named("a", 1))),
    "state 'bias': value 27 does not exist": changed(state=(Named("bias", 27),)),
    "metrics 'loss': value -1 does not exist": changed(metrics=(Named("loss", -1),)),
    "metrics 'a\\n'": changed(metrics=(Named("a\n", 0),)),
    "neither state nor metrics": changed(state=(), metrics=()),
}


@pytest.mark.parametrize("message", STRUCTURE)
def test_a_malformed_structure_is_refused(message: str) -> None:
    refuse(STRUCTURE[message], message)


def test_a_step_follows_only_one_that_leaves_what_it_reads() -> None:
    turned = check_program(Program(1, (X,), (Node("transpose", (), (0,)),), (Named("x", 1),), ()))
    fewer = check_program(changed(state=BASE.state[1:]))
    for checked, job in ((turned, job_for), (fewer, classifier_job)):
        check_job(checked, job(checked, steps=1))
        with pytest.raises(ProgramError, match=r"2 steps.* state differs"):
            check_job(checked, job(checked, steps=2))


NODES = {
    "node 0 ('conv9d'): unknown operator": unary("conv9d"),
    "node 0 ('neg'): input value 1 is not one of the 1 before it": Program(1, (X,), (Node("neg", (), (1,)),), (), OUT),
    "input value -1": Program(1, (X,), (Node("neg", (), (-1,)),), (), OUT),
    "input value 2": Program(1, (X,), (Node("neg", (), (2,)), Node("neg", (), (1,))), (), OUT),
    "node 0 ('neg'): takes 0 attributes, not 1": unary("neg", 1),
    "takes 1 inputs, not 2": applied("neg", (), ("f32", ()), ("f32", ())),
    "input 0 must be f32, not i32[3]": applied("exp", (), ("i32", (3,))),
    "input 1 must be f32": applied("add", (), ("f32", (3,)), ("u8", (3,))),
    "shapes (3,) and (4,) do not broadcast": applied("add", (), ("f32", (3,)), ("f32", (4,))),
    "flag 2 is neither 0 nor 1": applied("matmul", (2, 0), ("f32", (3, 3)), ("f32", (3, 3))),
    "inner dimensions 3 and 4 differ": applied("matmul", (0, 0), ("f32", (3, 3)), ("f32", (4, 3))),
    "inner dimensions 3 and 5 differ": applied("matmul", (1, 1), ("f32", (3, 2)), ("f32", (4, 5))),
    "needs a tensor of rank 2, not f32[3]": applied("matmul", (0, 0), ("f32", (3,)), ("f32", (3, 3))),
    "node 0 ('row_sum'): needs a tensor of rank 2": applied("row_sum", (), ("f32", (3,))),
    "node 0 ('col_sum'): needs a tensor of rank 2": applied("col_sum", (), ("f32", (3, 1, 1))),
    "node 0 ('log_softmax'): needs": applied("log_softmax", (), ("f32", ())),
    "grad f32[3, 4] and out f32[4, 3] differ": applied("log_softmax_backward", (), ("f32", (3, 4)), ("f32", (4, 3))),
    "grad f32[3] and x f32[4] differ": applied("relu_backward", (), ("f32", (3,)), ("f32", (4,))),
    "label i32[4] does not match": applied("nll", (), ("f32", (3, 4)), ("i32", (4,))),
    "input 1 must be i32": applied("nll", (), ("f32", (3, 4)), ("f32", (3,))),
    "class count 0 is out of range": applied("nll_backward", (0,), ("f32", ()), ("i32", (4,))),
    "class count 2147483648": applied("nll_backward", (1 << 31,), ("f32", ()), ("i32", (1,))),
    "param, grad and buffer differ": applied(
        "sgd", (0, 0, 0), ("f32", (3,)), ("f32", (3,)), ("f32", (1,)), ("f32", ())
    ),
    "attribute 4294967296 is not an f32 bit pattern": applied(
        "sgd", (1 << 32, 0, 0), ("f32", (3,)), ("f32", (3,)), ("f32", (3,)), ("f32", ())
    ),
    "no cast from f32 to u8": unary("cast", 2),
    "takes one dtype code": unary("cast", 4),
    "node 0 ('cast'): takes one dtype code, 0 to 3": unary("cast", -1),
    "takes no inputs": unary("fill", 0, 3),
    "attribute -1 is not an f32": Program(1, (), (Node("fill", (-1, 3), ()),), (), OUT),
    "node 0 ('fill'): dimension 0": Program(1, (), (Node("fill", (0, 3, 0), ()),), (), OUT),
    "node 0 ('fill'): rank 30000": Program(1, (), (Node("fill", (0,) + (1 << 62,) * 30000, ()),), (), OUT),
    "f32[4, 6] does not reshape to (5, 5)": unary("reshape", 5, 5),
    "f32[4, 6] does not broadcast to (6,)": unary("broadcast_to", 6),
    "do not broadcast": unary("broadcast_to", 2, 5, 6),
    "needs a Philox key u32[2]": applied("uniform", (0, 0, 0, 3), ("u32", (3,))),
    "takes a stream, and low and high": applied("uniform", (0, 0), ("u32", (2,))),
    "stream 4294967296 is outside": applied("uniform", (1 << 32, 0, 0, 3), ("u32", (2,))),
    "takes a stream and the bits to keep": applied("dither", (0,), ("f32", (3,)), ("u32", (2,))),
    "node 0 ('dither'): needs a Philox key": applied("dither", (0, 10), ("f32", (3,)), ("u32", (3,))),
    "stream -1 is outside": applied("dither", (-1, 10), ("f32", (3,)), ("u32", (2,))),
    "mantissa bits to keep 23 is outside 0..22": applied("dither", (0, 23), ("f32", (3,)), ("u32", (2,))),
    "shapes (3,) and (2,) do not broadcast": applied("select", (), ("i32", (3,)), ("f32", (2,)), ("f32", (2,))),
    "node 0 ('select'): takes 3 inputs, not 0": Program(1, (), (Node("select", (), ()),), (), OUT),
    "node 0 ('reshape'): takes 1 input, not 0": Program(1, (), (Node("reshape", (1,), ()),), (), OUT),
}


@pytest.mark.parametrize("message", NODES)
def test_a_malformed_node_is_refused_by_name_and_rule(message: str) -> None:
    refuse(NODES[message], message)


ARITIES = [(), (0,), (1,), (2,), (0, 0), (2, 2, 2), (0, 1, 0), (0,) * 9]
ATTRIBUTES = [(), (0,), (1, 1), (-1, 5), (1 << 63,) * 3, (0,) * 12]


@pytest.mark.parametrize("op", OPERATORS)
def test_an_operator_refuses_invalid_operands(op: str) -> None:
    sources = (Input("state", "a", "f32", ()), Input("state", "b", "u8", (2,)), Input("state", "c", "i32", (2, 3)))
    accepted = 0
    for inputs in ARITIES:
        for attributes in ATTRIBUTES:
            with contextlib.suppress(ProgramError):
                check_program(Program(1, sources, (Node(op, attributes, inputs),), (), OUT))
                accepted += 1
    assert accepted <= 4


def test_the_bytes_of_a_value_are_bounded_and_those_of_a_step_only_before_version_4() -> None:
    huge = Input("state", "x", "u8", (1 << 31, 32))
    assert check_program(Program(1, (huge,), (), (), OUT)).values[0].bytes == MAX_VALUE_BYTES
    assert check_program(Program(1, (huge,), (), (), OUT)).newest.since == 1
    assert check_program(Program(1, (huge, Input("state", "y", "u8", ())), (), (), OUT)).newest.since == 4
    refuse(Program(1, (Input("state", "x", "u8", (1 << 31, 33)),), (), (), OUT), "bytes, more than 68719476736")
    refuse(applied("add", (), ("f32", (1 << 31, 1)), ("f32", (1, 1 << 31))), "node 0 ('add'): f32[2147483648")
    refuse(applied("matmul", (0, 0), ("f32", (1 << 32, 1)), ("f32", (1, 1 << 32))), "node 0 ('matmul'): f32[42949")
    refuse(unary("broadcast_to", *(1 << 32,) * 6, 4, 6), "node 0 ('broadcast_to'): f32[4294967296")


def test_gas_counts_every_operation_of_the_largest_matmuls() -> None:
    wide = applied("matmul", (0, 0), ("f32", (1, 1 << 32)), ("f32", (1 << 32, 1)))
    assert check_program(wide).gas == (1 << 32) + (1 << 24) - 1
    square = applied("matmul", (0, 0), ("f32", (1 << 15, 1 << 15)), ("f32", (1 << 15, 1 << 15)))
    assert check_program(square).gas == (1 << 30) * ((1 << 15) + (1 << 7) - 1)


def test_gas_beyond_its_bound_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("solvent.runtime.vm.check.MAX_GAS", CHECKED.gas)
    check_program(BASE)
    monkeypatch.setattr("solvent.runtime.vm.check.MAX_GAS", CHECKED.gas - 1)
    refuse(BASE, "node 13 ('uniform'): brings the step to")


def test_bytes_that_are_not_a_program_are_refused() -> None:
    for data in (b"", b"\x00", encode(BASE)[:-1], encode(BASE) + b"\x00", encode(BASE.nodes[0]), bytes((1 << 20) + 1)):
        with pytest.raises(ProgramError, match="not a program"):
            decode_program(data)


def test_a_program_above_three_mebibytes_is_refused() -> None:
    refuse(changed(nodes=(Node("fill", (1 << 60,) * 360_000, ()),)), "allowed")


MISTYPED = [
    changed(version="1"),
    changed(version=1 << 70),
    changed(version=object()),
    changed(nodes=5),
    changed(inputs=(BASE,)),
    changed(state=("bias",)),
    changed(metrics=(Named("\ud800", 0),)),
    BASE.nodes[0],
    None,
]


@pytest.mark.parametrize("program", MISTYPED)
def test_wrongly_typed_fields_are_refused(program: Any) -> None:
    with pytest.raises(ProgramError, match="not a program"):
        check_program(program)


def nested_lists(generator: random.Random, tree: Any) -> Any:
    """The same tree with one or two random edits."""
    for _ in range(generator.randrange(1, 3)):
        parent, key = None, None
        place = tree
        while isinstance(place, list) and place and (parent is None or generator.random() < 0.9):
            parent, key = place, generator.randrange(len(place))
            place = place[key]
        if parent is None:
            return tree
        edits = [
            generator.choice([0, 1, -1, 2, 3, 5, 27, 1 << 31, (1 << 32) - 1, 1 << 32, (1 << 64) - 1, -(1 << 63)]),
            generator.choice(["", "state", "key", "scalar", "batch", "f32", "u8", "i32", "Node", "x" * 200, "\x00"]),
            generator.choice(list(OPERATORS)),
            [],
            [place],
            [1 << 32] * 8,
            b"",
            True,
            None,
            1.5,
        ]
        action = generator.randrange(5)
        if action <= 2:
            same = [edit for edit in edits if type(edit) is type(place)]
            parent[key] = generator.choice(same or edits) if action else generator.choice(edits)
        elif action == 3:
            del parent[key]
        else:
            parent.insert(key, parent[generator.randrange(len(parent))])
    return tree


@pytest.mark.extended
@settings(max_examples=600, deadline=None, derandomize=True)
@given(st.integers(0, 2**64))
def test_a_mutated_program_is_valid_or_a_program_error(seed: int) -> None:
    tree = msgspec.msgpack.decode(encode(BASE))
    data = msgspec.msgpack.encode(nested_lists(random.Random(seed), tree))
    try:
        checked = check_program(decode_program(data))
    except ProgramError:
        return
    assert max(tensor.bytes for tensor in checked.values) <= MAX_VALUE_BYTES
    assert checked.gas <= MAX_GAS


@pytest.mark.extended
@settings(max_examples=300, deadline=None, derandomize=True)
@given(st.integers(0, len(encode(BASE)) - 1), st.binary(max_size=3), st.integers(0, 3))
def test_mutated_bytes_are_valid_or_a_program_error(position: int, inserted: bytes, removed: int) -> None:
    data = encode(BASE)
    with contextlib.suppress(ProgramError):
        check_program(decode_program(data[:position] + inserted + data[position + removed :]))


def test_a_job_must_supply_what_its_program_reads() -> None:
    good = classifier_job(CHECKED)
    check_job(CHECKED, good)
    extra, label, pixels = good.data.fields

    def data(*fields: Field, samples: int = 7, batch: int = 3) -> dict[str, Any]:
        return {"data": DataSource(ROOT, samples, fields, ROOT, batch)}

    wrong: dict[str, dict[str, Any]] = {
        "another program": {"program": ROOT},
        "input 6 ('scalar', 'lr'): the job has no such step scalar": {"scalar_names": ("decay",)},
        "3 rows of scalars for 4 steps": {"scalar_rows": 3},
        "4 rows of scalars for 5 steps": {"first_step": 1},
        "does not fit a Philox counter": {"first_step": 1 << 32},
        "input 4 ('batch', 'label'): the samples have no such field": data(extra, pixels),
        "input 4 ('batch', 'label'): expected a batch of type i32[4]": data(label, pixels, batch=4),
        "input 5 ('batch', 'pixels'): expected a batch of type u8[3]": data(label, Field("pixels", "u8", ())),
        "input 5 ('batch', 'pixels'): expected a batch of type i32[3, 5]": data(label, Field("pixels", "i32", (5,))),
        "duplicate field or scalar names": data(label, pixels, label),
        "scalar names": {"scalar_names": ("lr", "lr")},
        "the data source is empty": data(label, pixels, samples=0),
    }
    for message, change in wrong.items():
        with pytest.raises(ProgramError, match=re.escape(message)):
            check_job(CHECKED, classifier_job(CHECKED, **change))


def test_a_job_of_too_much_gas_is_refused() -> None:
    job = classifier_job(CHECKED, steps=(1 << 32) - 1, scalar_rows=1 << 32)
    check_job(CHECKED, job)
    huge = check_program(applied("matmul", (0, 0), ("f32", (1 << 15, 1 << 15)), ("f32", (1 << 15, 1 << 15))))
    with pytest.raises(ProgramError, match="scalar operations in 1048576 steps"):
        check_job(huge, job_for(huge, steps=1 << 20))


def test_a_program_without_inputs_needs_nothing_of_its_job() -> None:
    checked = check_program(Program(1, (), (Node("fill", (0, 2), ()),), (Named("w", 0),), ()))
    check_job(checked, job_for(checked))

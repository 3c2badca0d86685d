"""The stored form of a task's step programs."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from solvent.formats.step_programs import cut_steps, hash_steps, map_steps, pack_steps
from solvent.ml.training.bundle import RECORD_FILE, Bundle, BundleRecord
from solvent.runtime.codec import MAX_BYTES, encode, replace
from solvent.runtime.errors import ProgramError
from solvent.runtime.pallets.tasks import programs
from solvent.runtime.pallets.tasks.programs import check_steps
from solvent.runtime.vm.plan import MAX_ORDER, MAX_PROGRAMS, PackedPlan, is_plan, unpack_steps
from solvent.runtime.vm.program import MAX_EXACT_PROGRAM_BYTES, Input, Named, Node, Program


def build(additions: int, name: str = "w") -> bytes:
    """Return a program that doubles one tensor so many times."""
    nodes = tuple(Node("add", (), (value, value)) for value in range(additions))
    return encode(Program(1, (Input("state", name, "f32", (2,)),), nodes, (Named(name, additions),), ()))


PROGRAMS = [build(additions) for additions in range(1, MAX_PROGRAMS + 2)]
A, B, C = PROGRAMS[:3]
PLAN = pack_steps([A, B, C], b"\0\0\1\2")
ORDERS = st.lists(st.integers(0, MAX_PROGRAMS - 1), min_size=1, max_size=12).map(bytes)
FUZZING = settings(max_examples=100, derandomize=True, deadline=None)


def list_run(stored: bytes, steps: range) -> list[bytes]:
    return [encode(check_steps(stored).at(step).program) for step in steps]


def test_one_program_keeps_its_bytes_and_its_root() -> None:
    assert pack_steps([B, A, A], b"\1\2\1") == A
    assert not is_plan(A)
    assert hash_steps(A) == check_steps(A).root == programs.check_bytes(A).root


def test_the_root_commits_to_the_order() -> None:
    assert hash_steps(pack_steps([A, B], b"\0\1")) != hash_steps(pack_steps([A, B], b"\1\0"))


@FUZZING
@given(st.lists(st.sampled_from(PROGRAMS), min_size=MAX_PROGRAMS, max_size=MAX_PROGRAMS), ORDERS)
def test_each_step_keeps_its_program(chosen: list[bytes], order: bytes) -> None:
    stored = pack_steps(chosen, order)
    assert list_run(stored, range(2 * len(order))) == [chosen[index] for index in 2 * order]
    assert hash_steps(stored) == check_steps(stored).root
    assert map_steps(stored, lambda checked: checked.program) == stored


@FUZZING
@given(ORDERS, st.integers(0, 30), st.integers(1, 30))
def test_a_cut_runs_the_programs_of_its_steps_from_step_0(order: bytes, first: int, count: int) -> None:
    whole, steps = pack_steps(PROGRAMS, order), range(first, first + count)
    cut = cut_steps(whole, steps)
    assert list_run(cut, range(count)) == list_run(whole, steps)
    assert set(unpack_steps(cut).programs) == set(list_run(whole, steps))


@pytest.mark.parametrize(
    ("stored", "reason"),
    [
        (encode(PackedPlan((A,), b"\0")), "2 to 8 programs, not 1"),
        (encode(PackedPlan(tuple(PROGRAMS), bytes(range(9)))), "2 to 8 programs, not 9"),
        (encode(PackedPlan((A, A), b"\0\1")), "twice"),
        (encode(PackedPlan((A, B), b"")), "must use each"),
        (encode(PackedPlan((A, B), b"\0\1\2")), "must use each"),
        (encode(PackedPlan((A, B), b"\1" + bytes(MAX_ORDER))), "more than"),
        (encode(PackedPlan((A, build(1, "v")), b"\0\1")), "differs from program 0"),
        (encode(PackedPlan((A, PLAN), b"\0\1")), "program"),
        (PLAN[:-1], "not a plan"),
        (PLAN + b"\0", "not a plan"),
    ],
    ids=["one", "nine", "twice", "no order", "no program", "long", "other state", "nested", "short", "trailing"],
)
def test_a_malformed_plan_is_refused(stored: bytes, reason: str) -> None:
    with pytest.raises(ProgramError, match=reason):
        check_steps(stored)


@settings(FUZZING, max_examples=300)
@given(st.integers(0, len(PLAN)), st.integers(0, 3), st.binary(max_size=3))
def test_damaged_bytes_are_refused_or_have_another_root(position: int, dropped: int, inserted: bytes) -> None:
    damaged = PLAN[:position] + inserted + PLAN[position + dropped :]
    with suppress(ProgramError):
        assert (hash_steps(damaged) == hash_steps(PLAN)) == (damaged == PLAN)
    with suppress(ProgramError):
        assert check_steps(damaged).root == hash_steps(damaged)


def test_a_plan_that_overflows_the_cache_of_programs_is_checked_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(programs, "CACHE", programs.ProgramCache(len(A)))
    stored = pack_steps(PROGRAMS, bytes(range(MAX_PROGRAMS)))
    assert check_steps(stored).first is check_steps(bytes(bytearray(stored))).first


def test_a_bundle_with_eight_of_the_largest_programs_opens(tmp_path: Path) -> None:
    largest = [bytes([index]) * MAX_EXACT_PROGRAM_BYTES for index in range(MAX_PROGRAMS)]
    empty = BundleRecord(b"", b"", b"", 1, bytes(32), 1, 0, (), 1, 1, (), ())
    record = replace(empty, train=pack_steps(largest, bytes(range(MAX_PROGRAMS))), init=largest[0])
    assert (tmp_path / RECORD_FILE).write_bytes(encode(record)) > MAX_BYTES
    assert list(unpack_steps(Bundle.open(tmp_path).record.train).programs) == largest

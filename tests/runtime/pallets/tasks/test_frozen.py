"""Tasks whose demands leave frozen tensors out: which tensors those are, and which tasks can."""

from __future__ import annotations

from typing import Any

import pytest

from solvent.bench.market.harness.tasks import TaskTerms, build_task
from solvent.runtime.codec import encode, replace
from solvent.runtime.commitments import state_tree
from solvent.runtime.pallets import system, tasks, workers
from solvent.runtime.pallets.tasks.frozen import locate_frozen
from solvent.runtime.vm.check import check_program
from solvent.runtime.vm.plan import join_programs
from solvent.runtime.vm.program import Input, Named, Node, Program
from tests.runtime.market.market import SOLVERS, SPEC, SUBMITTER, VERIFIERS, Market, submission

BASE, ADAPTER = b"b" * 32, b"w" * 32
INPUTS = (Input("state", "w", "f32", (4,)), Input("state", "base", "f32", (4,)))
INIT = Program(1, INPUTS, (), (Named("base", 1), Named("w", 0)), ())
TRAINING = Program(
    1,
    (*INPUTS, Input("batch", "x", "f32", (2, 4)), Input("scalar", "lr", "f32", ())),
    (Node("col_sum", (), (2,)), Node("mul", (), (4, 3)), Node("mul", (), (5, 1)), Node("sub", (), (0, 6))),
    (Named("base", 1), Named("w", 7)),
    (),
)
FROZEN_SPEC = replace(
    SPEC,
    program=check_program(TRAINING).root,
    init_program=check_program(INIT).root,
    start=state_tree([("base", "f32", (4,), BASE), ("w", "f32", (4,), ADAPTER)]).root,
)


class SmallPlacements(Market):
    """A market whose placements are a byte too small for the adapter. Mutable."""

    def other_parameters(self) -> dict[str, dict[str, Any]]:
        return {"blobs": {"maximum_bytes": 15}}


def with_frozen(plain: tasks.Submit) -> tasks.SubmitWithFrozen:
    counted = tasks.SubmitCounted(plain, tasks.most_distinct(plain))
    return tasks.SubmitWithFrozen(counted, tasks.NO_OPTIONS, tasks.Requirements(slashable=True))


def build_call() -> tasks.SubmitWithFrozen:
    return with_frozen(tasks.Submit(encode(FROZEN_SPEC), encode(TRAINING), encode(INIT), (BASE, ADAPTER)))


def build_program(reads: str, writes: str) -> Program:
    """Build a program that reads a scalar for each letter. Its tensors a, b, ... are those, or ``+`` for a sum."""
    inputs = tuple(Input("state", name, "f32", ()) for name in reads)
    state = tuple(Named(name, (reads + "+").index(source)) for name, source in zip("abc", writes, strict=True))
    return Program(1, inputs, (Node("add", (), (0, 1)),), state, ())


@pytest.mark.parametrize(
    ("training", "init", "frozen"),
    [
        (("cab", "ab+"), None, [0, 1, None]),
        (("abc", "bac"), None, [None, None, 2]),
        (("abc", "abc"), ("zyx", "z+x"), [2, None, 0]),
        (("abc", "ab+"), ("xy", "yyy"), [1, 1, None]),
    ],
    ids=["continued", "swapped by a step", "renamed or computed by the init program", "tied"],
)
def test_a_tensor_is_frozen_if_no_program_changes_it(
    training: tuple[str, str], init: tuple[str, str] | None, frozen: list[int | None]
) -> None:
    init_program = check_program(build_program(*init)) if init else None
    assert locate_frozen(check_program(build_program(*training)), init_program) == frozen


def test_only_workers_of_version_7_are_drawn() -> None:
    market = Market(solvers=2, verifiers=4, spec=FROZEN_SPEC)
    everybody = [(who, "solver") for who in SOLVERS[:2]] + [(who, "verifier") for who in VERIFIERS[:4]]
    market.author(*[(who, workers.Declare(role, tasks.FROZEN_SINCE - 1)) for who, role in everybody])
    market.submit(SUBMITTER, build_call())
    market.skip(5)
    assert (market.record.status, tasks.FROZEN.get(market.state, market.task)) == ("pooled", (BASE, b""))
    assert tasks.requirements_of(market.state, market.task).slashable

    new = [(SOLVERS[1], "solver"), (VERIFIERS[1], "verifier"), (VERIFIERS[3], "verifier")]
    market.author(*[(who, workers.Declare(role, system.RULES_VERSION)) for who, role in new])
    market.to_settled()
    assert [market.solver, *sorted(market.auditors())] == [who for who, _ in new]


def test_a_plan_can_leave_frozen_tensors_out_and_still_needs_workers_of_version_8() -> None:
    other = replace(TRAINING, nodes=(*TRAINING.nodes, Node("neg", (), (7,))), state=(Named("base", 1), Named("w", 8)))
    steps = join_programs([check_program(TRAINING), check_program(other)], b"\0\1")
    assert steps.plan is not None
    spec = replace(FROZEN_SPEC, program=steps.root)
    call = with_frozen(tasks.Submit(encode(spec), encode(TRAINING), encode(INIT), (BASE, ADAPTER)))
    market = Market(solvers=0, verifiers=0, spec=spec)
    market.submit(SUBMITTER, tasks.StoreProgram(encode(other), len(other.nodes), recompute=False))
    market.submit(SUBMITTER, tasks.SubmitWithPlan(call.submission, call.options, call.requirements, steps.plan, True))
    assert tasks.FROZEN.get(market.state, market.task) == (BASE, b"")
    assert tasks.required_version_of(market.state, market.task) == tasks.PLANS_SINCE


def test_a_task_that_would_gain_nothing_is_refused() -> None:
    market = Market(spec=FROZEN_SPEC)
    tolerant = build_task(TaskTerms(mode=tasks.TOLERANT), {})
    programs = (encode(checked.program) for checked in (tolerant.program, tolerant.init_program))
    refusals = [
        (market, with_frozen(submission()), "keeps no tensor"),
        (
            market,
            with_frozen(tasks.Submit(encode(replace(tolerant.spec, price_limit=1)), *programs, ())),
            "this one is tolerant",
        ),
        (SmallPlacements(spec=FROZEN_SPEC), build_call(), "training changes 16 bytes in 1 tensors"),
    ]
    for chain, call, reason in refusals:
        assert reason in str(chain.reject(SUBMITTER, call, "InvalidSpec").error)

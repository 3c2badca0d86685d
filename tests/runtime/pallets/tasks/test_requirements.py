"""A task that needs a newer runtime version is drawn among the workers that have declared it."""

from __future__ import annotations

from dataclasses import replace as changed
from importlib import import_module
from typing import Any

import pytest

from solvent.runtime.codec import Record, encode, replace
from solvent.runtime.pallets import system, tasks, workers
from solvent.runtime.pallets.tasks import required_version
from solvent.runtime.vm.check import check_program
from solvent.runtime.vm.operator_base import Feature
from solvent.runtime.vm.operators import OPERATORS
from solvent.runtime.vm.program import Node, Program
from tests.runtime.market import tolerant
from tests.runtime.market.market import (
    BOND,
    SOLVERS,
    SPEC,
    SUBMITTER,
    VERIFIERS,
    Market,
    init_program,
    training_program,
)
from tests.support.chain import account

NOW = system.RULES_VERSION
MANY = {"solvers": 5, "verifiers": 6}


@pytest.fixture(autouse=True)
def newer_operators(monkeypatch: pytest.MonkeyPatch) -> None:
    """``sub_now`` came with the rules in force, ``sub_next`` comes with those after them."""
    for name, since in (("sub_now", NOW), ("sub_next", NOW + 1)):
        monkeypatch.setitem(OPERATORS, name, changed(OPERATORS["sub"], name=name, since=since))


def with_operator(program: Program, name: str) -> Program:
    """The program with another operator in place of its last one."""
    last = program.nodes[-1]
    return replace(program, nodes=(*program.nodes[:-1], Node(name, last.attributes, last.inputs)))


class NewOperatorMarket(Market):
    """A market whose task uses an operator that came after the first version of the rules."""

    __test__ = False

    def __init__(self, operator: str = "sub_now", **changes: Any) -> None:
        self.program = with_operator(training_program(), operator)
        super().__init__(**{**MANY, "spec": replace(SPEC, program=check_program(self.program).root), **changes})

    def submission(self) -> tasks.Submit:
        return tasks.Submit(encode(self.spec), encode(self.program), encode(init_program()), ())


class NewOperatorTolerantMarket(tolerant.Tolerant):
    """The same for a tolerant task, which a verifier profiles first."""

    __test__ = False

    def __init__(self) -> None:
        self.program = with_operator(tolerant.training_program(), "sub_now")
        super().__init__(replace(tolerant.TOLERANT, program=check_program(self.program).root))

    def submission(self) -> tasks.Submit:
        return tasks.Submit(encode(self.spec), encode(self.program), encode(tolerant.init_program()), ())


def declarations(*names: str, rules: int = NOW) -> list[tuple[str, Record]]:
    """That these workers say what they know."""
    return [(who, workers.Declare("solver" if who in SOLVERS else "verifier", rules)) for who in names]


def test_a_worker_declares_its_runtime_version_which_is_deleted_with_its_role() -> None:
    market, key = Market(solvers=1), (account("//Solver0"), "solver")
    assert workers.KNOWLEDGE.get(market.state, key) is None
    for version in (NOW, NOW + 1):
        market.submit("//Solver0", workers.Declare("solver", version))
        assert workers.KNOWLEDGE.get(market.state, key) == workers.Knowledge(version, market.number)
    market.reject("//Solver0", workers.Declare("verifier", NOW), "NotRegistered")
    market.submit("//Solver0", workers.Unbond("solver", BOND))
    market.skip(6)
    market.submit("//Solver0", workers.Withdraw("solver"))
    assert workers.KNOWLEDGE.get(market.state, key) is None
    market.reject("//Solver0", workers.Declare("solver", NOW), "NotRegistered")


def test_a_newer_task_is_drawn_only_among_workers_that_support_it() -> None:
    """Released workers say nothing: they keep their bonds whole, whatever is submitted."""
    market, able = NewOperatorMarket(), ["//Solver3", "//Verifier1", "//Verifier4"]
    market.author(*declarations(*able))
    market.to_settled()
    assert tasks.required_version_of(market.state, market.task) == NOW
    assert [market.solver, *sorted(market.auditors())] == able
    for who in {*SOLVERS[:5], *VERIFIERS} - {*able}:
        worker = market.worker(who)
        assert (worker.bond, worker.locked, worker.slashed, worker.completed) == (BOND, 0, 0, 0)


def test_a_replacement_verifier_supports_the_task_too() -> None:
    market, able = NewOperatorMarket(), {"//Verifier0", "//Verifier2", "//Verifier5"}
    market.author(*declarations("//Solver0", *sorted(able)))
    market.to_auditing()
    first = market.auditors()
    while len(market.board.audits) == len(first):
        market.skip(1)
    assert {*market.auditors()} == able


def test_a_newer_task_is_profiled_by_verifiers_that_support_it() -> None:
    market = NewOperatorTolerantMarket()
    market.author(*declarations("//Verifier2"), *declarations("//Verifier3", rules=NOW - 1))
    market.submit("//Verifier2", workers.TakeTolerant("verifier", True))
    market.to_profiling()
    assert market.profiler == "//Verifier2"


def test_a_newer_task_waits_for_a_worker_that_supports_it_and_otherwise_expires() -> None:
    market = NewOperatorMarket()
    market.author(*declarations("//Solver1"))  # and no verifier does
    market.to_pooled()
    market.until("expired")
    assert market.record.escrow == 0
    late = NewOperatorMarket().to_pooled()
    late.skip(3)
    late.author(*declarations("//Solver1", "//Verifier0", "//Verifier1", rules=NOW + 5))
    late.until("assigned")
    assert late.solver == "//Solver1"


def test_a_worker_cannot_adapt_its_declared_version_to_randomness_that_it_has_seen() -> None:
    market = Market(solvers=1)
    market.author(*declarations("//Solver0"))

    def asks(before: int, rules: int) -> int:
        return len(workers.standing_asks(market.state, "solver", 10**9, 0, before, (), rules))

    assert (asks(market.number - 1, NOW), asks(market.number, NOW), asks(market.number, NOW + 1)) == (0, 1, 0)
    assert asks(market.number - 1, 1) == 1


def test_draws_for_other_tasks_are_unchanged() -> None:
    market, released = Market(**MANY), import_module("solvent.runtime.releases.v1.pallets.workers")
    market.author(*declarations("//Solver3", "//Verifier1"))
    market.to_opened()
    assert not tasks.NEEDS.contains(market.state, market.task)
    for role in workers.ROLES:
        for number in range(20):
            given = (market.state, role, 10**9, 0, market.number, (account("//Solver1"),))
            found = []
            for rules in (workers, released):
                asks = rules.standing_asks(*given)
                solver = rules.choose_solver(asks, 10**9, bytes([number]) * 32)
                verifiers = rules.choose_verifiers(asks, 10**9, 3, bytes([number]) * 32)
                found.append((list(map(encode, asks)), encode(solver), verifiers))
            assert found[0] == found[1]


def test_a_task_that_needs_a_newer_runtime_is_refused_with_an_explanation() -> None:
    market = NewOperatorMarket("sub_next")
    message = market.reject(SUBMITTER, market.submission(), "InvalidSpec").error.message
    assert f"sub_next needs runtime version {NOW + 1}, and this network runs version {NOW}" in message


def test_operations_inputs_and_forms_of_a_spec_count_as_operators_do(monkeypatch: pytest.MonkeyPatch) -> None:
    train, init = check_program(training_program()), check_program(init_program())
    assert required_version.newest_feature(SPEC, train, init).since == 1
    form = required_version.Form(
        Feature(3, "a checkpoint every 300 steps"), lambda spec: spec.checkpoint_interval == 300
    )
    monkeypatch.setattr(required_version, "FORMS", (form,))
    assert required_version.newest_feature(SPEC, train, init) == form.part
    assert required_version.newest_feature(replace(SPEC, checkpoint_interval=100), train, init).since == 1


def test_no_requirement_is_stored_for_tasks_that_every_worker_supports() -> None:
    assert not list(tasks.NEEDS.items(Market(solvers=1).to_pooled().state))

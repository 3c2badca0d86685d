"""A task that is made of several others: what its submitter shows of that, and what becomes of it with them."""

from __future__ import annotations

from itertools import pairwise
from typing import Any

import pytest

from solvent.runtime.codec import encode, replace
from solvent.runtime.commitments import state_leaf, state_tree
from solvent.runtime.pallets import disputes, proofs, tasks, workers
from solvent.runtime.pallets.proofs.lineage import FOOTINGS
from solvent.runtime.trees import Tree
from solvent.runtime.vm.program import Input, Named, Node, Program
from tests.runtime.market import referee
from tests.runtime.market.market import (
    SALT,
    SOLVERS,
    SPEC,
    SUBMITTER,
    TOKEN,
    VERIFIERS,
    WHISTLEBLOWERS,
    Market,
    checked,
    training_program,
    with_salt,
)
from tests.runtime.pallets.tasks.continued import END, FINAL, ContinuedMarket, continued_from
from tests.support.chain import account

KIND = ("f32", (4,))
NAMES = ("0/w", "1/w")
START = tuple((name, *KIND, FINAL[0]) for name in NAMES)
TREE = Tree([state_leaf(*entry) for entry in START])


def merging() -> Program:
    """An init program that starts with the sum of two tasks' weights."""
    read = tuple(Input("state", name, *KIND) for name in NAMES)
    return Program(1, read, (Node("add", (), (0, 1)),), (Named("w", 2),), ())


MERGED = replace(with_salt(9), init_program=checked(merging()).root, start=state_tree(START).root)
MERGE = tasks.compute_task_id(MERGED)


def trace(base: bytes, number: int, **changes: Any) -> proofs.TraceStart:
    """That a base left the tensor which the merged task starts from at that place; ``changes`` are to the tensor."""
    shared = proofs.Shared("w", *KIND, FINAL[0], number, TREE.path(number), 0, ())
    return proofs.TraceStart(MERGE, base, f"{number}/", 2, 1, (replace(shared, **changes),))


class MergeMarket(ContinuedMarket):
    """Two tasks have ended in states that a third one starts from: the first has settled, the second may yet fall."""

    __test__ = False

    def __init__(self) -> None:
        super().__init__()
        self.to_window().until("settled")
        self.first = self.task
        self.spec = with_salt(1)
        self.second = self.task = tasks.compute_task_id(self.spec)
        self.to_window()
        submission = tasks.Submit(encode(MERGED), encode(training_program()), encode(merging()), FINAL * 2)
        self.submit(SUBMITTER, submission)

    @property
    def footing(self) -> str:
        return proofs.find_footing(self.state, MERGE)


def test_a_merged_task_stands_once_its_origins_have_settled() -> None:
    market = MergeMarket()
    assert market.footing == "proven", "nothing has been said of its bases, so that its start is the submitter's own"
    market.submit(SUBMITTER, trace(market.first, 0))
    assert market.footing == "proven"
    market.submit(SUBMITTER, trace(market.second, 1))
    assert market.footing == "open"
    assert proofs.ORIGINS.get(market.state, MERGE) == (
        proofs.Origin(market.first, END, 1, 0),
        proofs.Origin(market.second, END, 1, 1),
    )
    market.until("settled")
    assert market.footing == "proven"


def test_a_merged_task_is_invalidated_with_its_origins() -> None:
    market = MergeMarket()
    market.submit(SUBMITTER, trace(market.second, 1))
    for changes in ({"status": "failed"}, {"status": "settled", "final_root": bytes(32)}):
        state = market.state
        tasks.TASKS.put(state, market.second, replace(market.record, **changes))
        assert proofs.find_footing(state, MERGE) == "fallen"


def test_a_footing_is_inherited_through_tasks_for_which_none_is_stored() -> None:
    """As on chains of earlier runtimes, and where a task settles before its base."""
    market = MergeMarket()
    market.submit(SUBMITTER, trace(market.second, 1))
    state, descendants = market.state, [bytes([number]) * 32 for number in range(3)]
    settled = replace(tasks.require_task(state, MERGE), status="settled", final_root=END)
    tasks.TASKS.put(state, MERGE, settled)
    for base, heir in pairwise([MERGE, *descendants]):
        tasks.TASKS.put(state, heir, replace(settled, spec=continued_from(base)))
    for status, footing in (("auditing", "open"), ("settled", "proven"), ("expired", "fallen")):
        root = END if status == "settled" else b""
        tasks.TASKS.put(state, market.second, replace(market.record, status=status, final_root=root))
        assert proofs.find_footing(state, descendants[-1]) == footing


def test_an_origin_is_recorded_only_for_tensors_in_both_states() -> None:
    market = MergeMarket()
    other = bytes([3]) * 32
    for wrong in (
        trace(market.first, 0, root=other),
        trace(market.first, 0, name="v"),
        trace(market.first, 0, shape=(2, 2)),
        trace(market.first, 0, place=1),
        trace(market.first, 0, path=()),
        trace(market.first, 0, base_place=1),
        replace(trace(market.first, 0), prefix="1/"),
        replace(trace(market.first, 0), prefix="0" * 300),
        replace(trace(market.first, 0), width=1),
        replace(trace(market.first, 0), tensors=()),
        trace(other, 0),
        trace(MERGE, 0),
    ):
        market.reject(SUBMITTER, wrong, "WrongOrigin")


def test_each_tensor_is_proved_once_by_the_submitter_while_the_task_is_open() -> None:
    market = MergeMarket()
    market.reject("//Solver0", trace(market.first, 0), "NotTheSubmitter")
    market.submit(SUBMITTER, trace(market.first, 0))
    market.reject(SUBMITTER, trace(market.first, 0), "WrongOrigin")
    market.submit(SUBMITTER, tasks.Cancel(MERGE))
    market.reject(SUBMITTER, trace(market.second, 1), "WrongStatus")


def valued(given: tasks.Submit, value: int) -> tasks.SubmitWithOptions:
    return tasks.SubmitWithOptions(tasks.SubmitCounted(given, tasks.most_distinct(given)), tasks.Options(value))


class RoundsMarket(ContinuedMarket):
    """The first task, which has a ``value``, is in its window, and the others start from its end."""

    __test__ = False

    def __init__(self, value: int = 0, **changes: Any) -> None:
        spec = replace(SPEC, **{"verifiers": 1, "audits": 1, "price_limit": 10**8, **changes})
        super().__init__(solvers=2, spec=spec, challenge_blocks=70, maximum_attempts=1)
        self.value = value
        self.author(*[(who, workers.Declare("solver", 4)) for who in SOLVERS[:2]])
        self.author(*[(who, workers.Declare("verifier", 2)) for who in VERIFIERS[:3]])
        self.before = self.owned(SUBMITTER)
        self.to_window()
        self.first, self.base = self.spec, self.task

    def look_at(self, spec: tasks.TaskSpec) -> None:
        self.spec, self.task = spec, tasks.compute_task_id(spec)

    def submission(self) -> Any:
        if self.spec.init_program == MERGED.init_program:
            return tasks.Submit(encode(self.spec), encode(training_program()), encode(merging()), FINAL * 2)
        given = super().submission()
        return valued(given, self.value) if self.value else given

    def checkpoints(self, mark: int = 0) -> tuple[bytes, ...]:
        return (*super().checkpoints(mark)[:-1], END)

    def add_shard(self, number: int, price_limit: int = SPEC.price_limit) -> tasks.TaskSpec:
        """Train a task that starts from the first one's end."""
        self.look_at(replace(MERGED, salt=bytes([number]) * 32, verifiers=1, audits=1, price_limit=price_limit))
        self.to_pooled()
        for place in (0, 1):
            self.submit(SUBMITTER, replace(trace(self.base, place), task=self.task))
        self.to_window()
        return self.spec

    def refute_base(self) -> proofs.ProofVoided:
        """Let the solver of the first task lose a dispute, which ends that task: it has only one attempt."""
        self.look_at(self.first)
        who = WHISTLEBLOWERS[0]
        self.submit(who, disputes.Commit(self.base, disputes.commitment_of(self.base, 2, SALT, account(who))))
        while self.board.phase == "window":
            self.skip(1)
        self.submit(who, disputes.Reveal(0, 2, SALT))
        referee.refute(self)
        self.until("failed")
        (voided,) = self.events(proofs.ProofVoided)
        return voided

    def other_parameters(self) -> dict[str, dict[str, Any]]:
        return {"disputes": {"clock_blocks": 6}}


def cost_of(market: RoundsMarket, spec: tasks.TaskSpec) -> int:
    task = tasks.require_task(market.state, tasks.compute_task_id(spec))
    assert task.status == "settled"
    return sum(one.amount for one in task.payments if one.role != "refund")


@pytest.mark.extended
def test_the_value_of_a_refuted_proof_repays_four_shards_that_started_from_it() -> None:
    value = 15 * TOKEN
    market = RoundsMarket(value)
    cheat, estimate = market.solver, market.record.estimate
    stake = 2 * (estimate.solver_fee + estimate.verifier_fee) + 5 * value // 2
    assert market.worker(cheat).locked == estimate.solver_lock == stake
    shards = [market.add_shard(number, 10**8) for number in range(20, 24)]
    voided = market.refute_base()
    assert (voided.slashed, voided.share, market.worker(cheat).slashed) == (stake, stake // 2, stake)
    assert next(one.amount for one in market.record.payments if one.role == "refund") == value
    market.look_at(shards[-1])
    market.until("settled", 100)
    wasted = sum(cost_of(market, spec) for spec in shards)
    assert 10 * TOKEN < wasted < value
    assert market.owned(SUBMITTER) >= market.before


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["audit1-30000000000"])
@pytest.mark.parametrize("value", [0, 3 * TOKEN, 30 * TOKEN])
@pytest.mark.parametrize("audit", [{}, {"verifiers": 3, "audits": 4}])
def test_colluders_never_recover_a_tenth_of_a_slash(value: int, audit: dict[str, int]) -> None:
    market = RoundsMarket(value, **audit)
    voided, payments = market.refute_base(), market.record.payments
    pot = sum(one.amount for one in payments if one.role == "jackpot")
    assert voided.to_treasury + pot >= voided.slashed // 10
    assert voided.audits_repaid == sum(one.gas for one in market.board.audits) * market.spec.price_limit
    assert voided.slashed - voided.share - voided.audits_repaid - voided.to_treasury - pot == value


def test_a_value_is_staked_only_by_a_solver_that_has_agreed_to_it() -> None:
    market = Market(solvers=3, spec=replace(SPEC, price_limit=10**8))
    old, careful, willing = SOLVERS[:3]
    market.author(*[(who, workers.Declare("solver", 4)) for who in (careful, willing)])
    market.author((old, workers.SetAsk("solver", 1, 8)), (careful, workers.SetTerms("solver", 25 * TOKEN, False)))
    market.submit(willing, workers.SetAsk("solver", 400_000, 0))
    for value in (1_000 * TOKEN,):
        market.reject(SUBMITTER, valued(market.submission(), value), "InvalidSpec")
    market.submit(SUBMITTER, valued(market.submission(), 10 * TOKEN))
    market.skip(10)
    assert market.record.status == "pooled"
    market.submit(willing, workers.SetAsk("solver", 400_000, 8))
    market.until("assigned")
    assert market.solver == willing


@pytest.mark.extended
def test_a_task_that_continues_one_on_a_refuted_base_inherits_its_footing() -> None:
    market = RoundsMarket()
    market.skip(3)  # so that the shard settles after the dispute, which takes longer if both tasks draw one solver
    shard = market.add_shard(20)
    market.refute_base()
    market.look_at(shard)
    market.until("settled")
    for _ in range(2):
        market.continue_().to_pooled()
        assert proofs.find_footing(market.state, market.task) == "fallen"
        market.to_window().until("settled", 100)
        assert FOOTINGS.get(market.state, market.task) is False

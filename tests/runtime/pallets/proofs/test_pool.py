"""The pool of an audit: who is in it, its record, and a task's wait for it."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from solvent.runtime.block import header_hash
from solvent.runtime.codec import Record, replace
from solvent.runtime.market_parameters import PARTS
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import proofs, tasks, workers
from solvent.runtime.pallets.tasks import Exclusion, Options, Requirements
from solvent.runtime.pallets.tasks.pool import COUNTED, compute_floor, sample_stakes
from solvent.runtime.pallets.workers.bonds import put_worker
from solvent.runtime.pallets.workers.consent import ANY_STAKE, ANY_WINDOW, has_declared
from solvent.runtime.releases.quotes import pool_as_of
from solvent.runtime.sortition import Stakes
from solvent.runtime.weights import CALLS
from tests.runtime.market.market import BOND, SOLVERS, SPEC, SUBMITTER, TOKEN, VERIFIERS, Market, submission
from tests.support.chain import account

PRICE = 400_000
WAIT = 12
"""The market's ``pool_blocks``."""
ONE_VERIFIER = replace(SPEC, verifiers=1)


class VerifierPoolMarket(Market):
    """A market of six verifiers with equal bonds, whose task has requirements. Mutable."""

    def __init__(self, spec: tasks.TaskSpec = ONE_VERIFIER, options: Options = tasks.NO_OPTIONS, **market: Any) -> None:
        super().__init__(solvers=1, verifiers=6, spec=spec, **market)
        self.options = options
        self.requirements = Requirements(3 * BOND)
        version = 8 if options.full_audit else 5
        self.author(*[(name, workers.Declare("verifier", version)) for name in VERIFIERS])
        self.submit(SOLVERS[0], workers.Declare("solver", version))

    def submission(self) -> Any:
        plain = submission(self.spec)
        counted = tasks.SubmitCounted(plain, tasks.most_distinct(plain))
        return tasks.SubmitWithRequirements(counted, self.options, self.requirements)

    def estimate(self, allowlist: list[bytes] | None = None) -> tasks.PoolEstimate:
        plain = submission(self.spec)
        encoded = (plain.spec, plain.program, plain.init_program)
        estimate = pool_as_of(self.state, encoded, self.options, account(SUBMITTER), allowlist)
        assert estimate is not None
        return estimate

    def leave_pool(self, names: list[str]) -> None:
        """Raise these asks. Verifiers that paused instead would be absent, and not be waited for."""
        self.author(*[(name, workers.SetAsk("verifier", self.spec.price_limit + 1, 8)) for name in names])

    def join_pool(self, names: list[str]) -> None:
        self.author(*[(name, workers.SetAsk("verifier", PRICE, 8)) for name in names])

    def prove_without(self, names: list[str]) -> VerifierPoolMarket:
        """Register the proof just after these verifiers have left the pool."""
        self.to_training().leave_pool(names)
        self.submit(self.solver, self.registration())
        return self

    @property
    def drawn_pool(self) -> proofs.DrawnPool:
        record = proofs.POOLS.get(self.state, self.task)
        assert record is not None
        return record


@pytest.mark.parametrize(
    ("reason", "call", "options"),
    [
        ("price", workers.SetAsk("verifier", SPEC.price_limit + 1, 8), Options()),
        ("paused", workers.SetAsk("verifier", PRICE, 0), Options()),
        ("version", workers.Declare("verifier", 2), Options(full_audit=True)),
        ("footprint", workers.SetLimits("verifier", 1, 1), Options()),
        ("window", workers.SetTerms("verifier", ANY_STAKE, False, 5, 1), Options(challenge_blocks=9)),
        ("speed", workers.SetTerms("verifier", ANY_STAKE, False, 9, 1), Options(minimum_speed=2 * 10**6)),
        ("stake_limit", workers.SetTerms("verifier", 1, False), Options()),
    ],
)
def test_estimate_draw_and_record_agree_on_who_is_left_out(reason: str, call: Record, options: Options) -> None:
    market = VerifierPoolMarket(replace(SPEC, verifiers=3), options)
    willing = [(name, workers.SetTerms("verifier", ANY_STAKE, True, ANY_WINDOW, 10**9)) for name in VERIFIERS]
    market.author(*willing, (SOLVERS[0], workers.SetTerms("solver", ANY_STAKE, True, ANY_WINDOW, 10**9)))
    market.author(*[(name, call) for name in VERIFIERS[3:]])
    pool = market.estimate().pool
    assert pool == tasks.Pool(3, 3 * BOND, 6, 6 * BOND, (Exclusion(reason, 3, 3 * BOND),))
    assert pool.share == PARTS // 2
    market.to_auditing()
    assert sorted(market.auditors()) == VERIFIERS[:3]
    assert market.drawn_pool == proofs.DrawnPool(1, pool, 3 * BOND, False)


def test_an_estimate_leaves_out_the_submitter_and_those_who_cannot_take_a_private_task() -> None:
    market = VerifierPoolMarket()
    market.submit(SUBMITTER, workers.Register("verifier", BOND, PRICE, 8))
    market.submit(VERIFIERS[0], workers.SetTerms("verifier", ANY_STAKE, True))
    estimate = market.estimate([account(name) for name in (SUBMITTER, *VERIFIERS[:2])])
    assert estimate.bonds == (BOND,)
    assert [(exclusion.reason, exclusion.verifiers) for exclusion in estimate.pool.exclusions] == [
        ("submitter", 1),
        ("allowlist", 4),
        ("private", 1),
    ]


def test_shares_of_a_full_audit_bring_ordinary_bonds_into_the_pool() -> None:
    market = VerifierPoolMarket(replace(ONE_VERIFIER, price_limit=10**9, audits=1), Options(full_audit=True))
    market.submit(VERIFIERS[0], workers.BondMore("verifier", 8 * BOND))
    assert market.estimate().pool.exclusions == (Exclusion("bond", 5, 5 * BOND),)
    market.spec = replace(market.spec, verifiers=4)
    assert market.estimate().pool.share == PARTS


def test_an_estimate_says_which_stake_cannot_demand_a_withheld_state() -> None:
    market = VerifierPoolMarket()
    market.submit(VERIFIERS[0], workers.Declare("verifier", 2))
    assert market.estimate().undeclared == BOND


def test_no_solver_is_drawn_below_the_required_pool_and_the_task_is_refunded() -> None:
    market = VerifierPoolMarket()
    market.leave_pool(VERIFIERS[2:])
    market.to_pooled().until("expired")
    assert market.record.attempt == 0
    assert market.record.escrow == 0


def test_a_task_of_an_earlier_client_is_drawn_from_any_pool_and_that_is_recorded() -> None:
    market = Market(verifiers=6, spec=ONE_VERIFIER)
    market.author(*[(name, workers.SetAsk("verifier", PRICE, 0)) for name in VERIFIERS[1:]])
    market.to_auditing()
    pool = tasks.Pool(1, BOND, 6, 6 * BOND, (Exclusion("paused", 5, 5 * BOND),))
    assert proofs.POOLS.get(market.state, market.task) == proofs.DrawnPool(1, pool, 0, False)


def test_a_proof_waits_until_the_pool_is_well_above_what_it_requires() -> None:
    market = VerifierPoolMarket(pool_blocks=40).prove_without(VERIFIERS[2:])
    market.skip(8)
    assert market.board.audits == ()
    market.join_pool(VERIFIERS[2:4])
    market.skip(8)
    assert market.board.audits == (), "or one verifier could step in and out until it likes the beacon"
    market.join_pool(VERIFIERS[4:5])
    market.until("auditing", blocks=8)
    assert market.drawn_pool.pool.verifiers == 5
    assert not market.drawn_pool.waited_out


def test_a_proof_waits_while_other_jobs_crowd_verifiers_out() -> None:
    market = VerifierPoolMarket().to_training()
    ctx = Context(market.state, market.number, market.number, b"", b"")
    for name in VERIFIERS[1:]:
        workers.lock(ctx, account(name), "verifier", bytes(32), BOND)
    market.backend.apply(ctx.state.changes())
    market.submit(market.solver, market.registration())
    market.skip(WAIT - 1)
    assert market.board.audits == ()
    market.until("auditing", blocks=4)
    assert market.drawn_pool.pool.exclusions == (Exclusion("busy", 5, 5 * BOND),)


def test_if_the_pool_never_returns_the_rest_audits_the_solver_is_paid_and_the_record_says_so() -> None:
    market = VerifierPoolMarket().prove_without(VERIFIERS[1:])
    market.until("auditing", blocks=WAIT + 4)
    assert market.auditors() == VERIFIERS[:1]
    market.accept_audit(VERIFIERS[0])
    market.skip(1)
    market.give_verdict(VERIFIERS[0])
    market.until("settled")
    assert market.record.payments[0].account == account(SOLVERS[0])
    assert market.record.slashes == ()
    assert market.drawn_pool.waited_out


def test_if_every_verifier_leaves_the_proof_waits_and_no_pool_is_recorded() -> None:
    market = VerifierPoolMarket().prove_without(VERIFIERS)
    market.skip(WAIT + 30)
    assert (market.board.phase, market.record.payments) == ("searching", ())
    assert not proofs.POOLS.contains(market.state, market.task)


def test_verifiers_that_decline_lower_the_record_but_cause_no_wait() -> None:
    market = VerifierPoolMarket().to_auditing()
    for _ in range(4):
        market.submit(market.auditors("drawn")[0], proofs.Decline(market.task))
        market.skip(1)
    assert len(market.auditors("drawn")) == 1
    assert market.drawn_pool.pool.exclusions == (Exclusion("replaced", 4, 4 * BOND),)
    assert not market.drawn_pool.waited_out


def test_a_redraw_waits_too_and_the_record_keeps_the_worst_pool() -> None:
    market = VerifierPoolMarket(pool_blocks=40).prove_without(VERIFIERS[3:])
    market.until("auditing")
    (first,) = market.auditors()
    others = [name for name in VERIFIERS if name != first]
    market.leave_pool(others[1:])
    market.submit(first, proofs.Decline(market.task))
    market.skip(8)
    assert market.auditors("drawn") == []
    market.join_pool(others)
    market.skip(7)
    assert len(market.auditors()) == 2
    assert market.drawn_pool.pool.exclusions == (Exclusion("price", 3, 3 * BOND),)


def test_a_full_audit_that_waits_offers_no_share_meanwhile() -> None:
    market = VerifierPoolMarket(replace(SPEC, verifiers=4, audits=1), Options(full_audit=True)).prove_without(
        VERIFIERS[2:]
    )
    for _ in range(WAIT - 1):
        market.skip(1)
        assert market.board.audits == ()
        assert not proofs.is_share_offered(market.board)


@pytest.mark.parametrize("second_bond", [BOND, 5 * BOND], ids=["equal bonds", "one larger than the rest"])
@pytest.mark.parametrize("leaving", [workers.SetTerms("verifier", 1, False), workers.Unbond("verifier", 9 * BOND)])
def test_one_rich_account_that_joins_for_the_estimate_holds_up_no_task(leaving: Record, second_bond: int) -> None:
    market = VerifierPoolMarket()
    market.submit(VERIFIERS[5], workers.SetAsk("verifier", PRICE, 0))
    market.submit(VERIFIERS[1], workers.BondMore("verifier", second_bond - BOND))
    market.submit(VERIFIERS[0], workers.BondMore("verifier", 8 * BOND))
    market.requirements = Requirements(market.estimate().floor)
    market.submit(VERIFIERS[0], leaving)
    market.to_auditing()
    assert not proofs.SHORTAGES.contains(market.state, market.task)


@pytest.mark.parametrize(
    ("bonds", "floor"), [((), 0), ((10,), 5), ((10, 10), 10), ((80, 20), 30), ((999, 1, 1), 2), ((999, 30, 10), 40)]
)
def test_the_floor_is_half_of_the_pool_with_its_largest_bond_capped(bonds: tuple[int, ...], floor: int) -> None:
    assert compute_floor(bonds) == floor


def test_a_pool_stays_unknown_if_an_earlier_runtime_drew_a_verifier() -> None:
    market = VerifierPoolMarket().to_auditing()
    market.backend.apply({proofs.POOLS.key(market.task): None})
    market.submit(market.auditors()[0], proofs.Decline(market.task))
    market.skip(1)
    assert len(market.auditors()) == 2
    assert not proofs.POOLS.contains(market.state, market.task)


def test_the_last_block_that_has_a_pruned_pool_is_a_milestone(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tasks.storage, "RETENTION", 2)
    market = VerifierPoolMarket().to_settled()
    while proofs.POOLS.contains(market.state, market.task):
        last_with_pool = (market.number, header_hash(market.head))
        market.skip(1)
    assert not proofs.PROOFS.contains(market.state, market.task)
    assert not tasks.REQUIREMENTS.contains(market.state, market.task)
    assert proofs.MILESTONES.get(market.state) == (last_with_pool,)


@pytest.mark.parametrize(
    ("declared", "slashable", "status"), [(2, True, "pooled"), (2, False, "assigned"), (4, True, "assigned")]
)
def test_only_a_task_that_asks_for_it_excludes_solvers_that_cannot_be_slashed(
    declared: int, slashable: bool, status: str
) -> None:
    market = VerifierPoolMarket()
    market.requirements = Requirements(slashable=slashable)
    market.submit(SOLVERS[0], workers.Declare("solver", declared))
    market.to_pooled().skip(3)
    assert market.record.status == status


def test_a_solver_that_undeclares_after_the_draw_can_still_be_slashed() -> None:
    market = VerifierPoolMarket()
    market.requirements = Requirements(slashable=True)
    market.to_assigned()
    market.author(*[(market.solver, workers.Declare("solver", version)) for version in (1, 0)])
    market.submit(market.solver, tasks.Accept(market.task))
    market.submit(market.solver, market.registration())
    assert has_declared(market.state, market.record.solver, "solver", market.record.since)


@pytest.mark.extended
@pytest.mark.parametrize("whales", [0, 1, 100])
def test_a_sample_finds_the_stake_of_ordinary_verifiers_beside_huge_bonds(whales: int) -> None:
    dice = Random(whales)
    ordinary = {dice.randbytes(32): dice.randint(1_000, 3_000) * TOKEN for _ in range(600)}
    members = set(list(ordinary)[:360])
    stakes = Stakes.of([*ordinary.items(), *((dice.randbytes(32), 10**7 * TOKEN) for _ in range(whales))])
    samples = [list(sample_stakes(stakes, dice.randbytes(32))) for _ in range(8)]
    for sample in samples:
        assert sum(stake for _, stake, _ in sample) == pytest.approx(stakes.total()[0], abs=COUNTED)
    mean = sum(stake for sample in samples for who, stake, _ in sample if who in members) / len(samples)
    assert mean == pytest.approx(sum(ordinary[who] for who in members), rel=0.08)


def test_more_huge_bonds_than_half_a_sample_do_not_inflate_the_stake_of_the_others() -> None:
    dice = Random(1)
    whales = [(dice.randbytes(32), 10**7 * TOKEN) for _ in range(COUNTED * 3 // 4)]
    stakes = Stakes.of([*whales, *((dice.randbytes(32), TOKEN) for _ in range(200))])
    ordinary = sum(represented for _, represented, own in sample_stakes(stakes, bytes(32)) if own == TOKEN)
    assert 0 < ordinary <= 200 * TOKEN


@pytest.mark.extended
def test_on_a_large_network_a_pool_is_sampled_at_a_bounded_weight() -> None:
    market = VerifierPoolMarket().to_pooled()
    state = market.state
    for number in range(4 * COUNTED - len(VERIFIERS)):
        price = PRICE if number % 4 else SPEC.price_limit + 1
        put_worker(state, workers.Worker(number.to_bytes(32, "big"), "verifier", price, 8, BOND, 0, 0, (), 0, 0, 0))
    ctx = Context(state, market.number, market.number, b"", b"")
    lock = tasks.reservation_of(state, market.record, "verifier")
    pool = tasks.Candidates(ctx, market.record, "verifier", market.number, lock, ()).pool(bytes(32))
    assert pool.sampled
    assert pool.all_verifiers == pytest.approx(4 * COUNTED, abs=1)
    assert pool.share / PARTS == pytest.approx(0.75, abs=0.1)
    assert ctx.weight < workers.parameters(state).deadline_weight
    assert ctx.normal_weight == COUNTED * CALLS["sortition.candidate"], "counting cannot pause the clock"

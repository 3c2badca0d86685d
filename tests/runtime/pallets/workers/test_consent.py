"""Nobody is put at a risk that it has not agreed to: terms, paused asks, and what an attacker can make of an outage."""

from __future__ import annotations

import pytest

from solvent.ml.workers.tolerant.training import expected_loss, explain_risk
from solvent.runtime.codec import replace
from solvent.runtime.market_parameters import DEV_MARKET
from solvent.runtime.pallets import groups, proofs, system, tasks, workers
from solvent.runtime.pallets.tasks.eligibility import Eligibility, Job, Reason
from solvent.runtime.pallets.workers.consent import ANY_STAKE, accepts
from tests.runtime.market.market import BOND, SOLVERS, SPEC, SUBMITTER, VERIFIERS, Market, with_salt
from tests.runtime.market.tolerant import TOLERANT, Tolerant
from tests.runtime.pallets.private_market import BOX, PUBLIC, PrivateMarket, keys_for
from tests.support.chain import account

NOW, VICTIM, PUPPET = system.RULES_VERSION, "//Solver3", "//Verifier1"


class PrivateTolerantMarket(PrivateMarket, Tolerant):
    """A private tolerant task for one solver and one verifier."""

    __test__ = False

    def __init__(self, **changes: int) -> None:
        super().__init__(chosen=(VICTIM, PUPPET), spec=replace(TOLERANT, verifiers=1), **changes)

    def to_sought(self) -> Market:
        return PrivateMarket.to_pooled(self)

    to_pooled = Tolerant.to_pooled


def is_paused(market: Market, who: str, role: str) -> bool:
    return workers.PAUSED.contains(market.state, (account(who), role))


@pytest.mark.parametrize(
    ("rules", "terms", "public", "private"),
    [
        (2, None, True, True),
        (NOW, None, True, False),
        (NOW, (100, False), True, False),
        (NOW, (100, True), True, True),
        (NOW, (99, True), False, False),
        (2, (ANY_STAKE, False), True, False),
    ],
)
def test_terms_decide_which_tasks_a_worker_accepts(
    rules: int, terms: tuple[int, bool] | None, public: bool, private: bool
) -> None:
    market = Market()
    market.submit(SOLVERS[0], workers.Declare("solver", rules))
    if terms:
        market.submit(SOLVERS[0], workers.SetTerms("solver", *terms))
    found = [accepts(market.state, account(SOLVERS[0]), "solver", 100, kind, market.number) for kind in (False, True)]
    assert found == [public, private]


@pytest.mark.parametrize("change", [workers.SetTerms("solver", ANY_STAKE, True), workers.Declare("solver", 2)])
def test_nobody_joins_a_draw_that_has_begun(change: workers.SetTerms | workers.Declare) -> None:
    market = Market()
    market.submit(SOLVERS[0], workers.Declare("solver", NOW))
    before = market.number
    market.submit(SOLVERS[0], change)
    found = [accepts(market.state, account(SOLVERS[0]), "solver", 1, True, block) for block in (before, market.number)]
    assert found == [False, True]


def test_only_a_worker_has_terms_and_they_leave_with_it() -> None:
    market = Market(unbonding_blocks=1)
    market.reject(SOLVERS[0], workers.SetTerms("verifier", 1, True), "NotRegistered")
    market.reject(SOLVERS[0], workers.TakeTolerant("verifier", True), "NotRegistered")
    market.submit(SOLVERS[0], workers.TakeTolerant("solver", True))
    for call in (workers.SetTerms("solver", 1, True), workers.Unbond("solver", BOND), workers.Withdraw("solver")):
        market.submit(SOLVERS[0], call)
    assert not [*workers.TERMS.keys(market.state), *workers.TOLERATES.keys(market.state)]


def test_a_worker_that_can_choose_gets_tolerant_tasks_only_from_the_draw_after_its_consent() -> None:
    market = Market()
    exact = Job(workers.SOLVER, None, 2**40, 0, 0, 0, system.FIRST_RULES, None, tasks.NO_OPTIONS, None, False)

    def find_reasons(since: int) -> list[Reason | None]:
        worker = workers.require_worker(market.state, account(SOLVERS[0]), "solver")
        jobs = exact, exact._replace(is_tolerant=True)
        return [Eligibility(market.state, job, since, ()).find_reason(worker) for job in jobs]

    for change, reason in [
        (workers.Declare("solver", NOW), Reason.TOLERANT),
        (workers.TakeTolerant("solver", True), None),
        (workers.TakeTolerant("solver", False), Reason.TOLERANT),
        (workers.Declare("solver", 7), None),
    ]:
        before = market.number
        market.submit(SOLVERS[0], change)
        assert find_reasons(before) == [None, reason or Reason.CHANGED]
        assert find_reasons(market.number) == [None, reason]


def test_no_job_stakes_more_than_its_worker_allows() -> None:
    market = Market(solvers=4, verifiers=5).to_pooled()
    estimate = market.record.estimate
    market.submit(SUBMITTER, tasks.Cancel(market.task))
    for role, people, stake, willing in (
        ("solver", SOLVERS[:4], estimate.solver_lock, 1),
        ("verifier", VERIFIERS[:5], estimate.verifier_lock, 2),
    ):
        market.author(*[(who, workers.SetTerms(role, stake - (k >= willing), False)) for k, who in enumerate(people)])
    market.spec = with_salt(1)
    market.task = tasks.compute_task_id(market.spec)
    market.to_auditing()
    assert (market.solver, set(market.auditors())) == (SOLVERS[0], set(VERIFIERS[:2]))


def test_a_private_task_waits_until_its_solver_has_opted_in() -> None:
    market = PrivateMarket(chosen=(VICTIM, *VERIFIERS[:2]))
    market.submit(VICTIM, workers.SetTerms("solver", ANY_STAKE, False))
    market.to_pooled().skip(6)
    assert market.record.status == "pooled"
    market.submit(VICTIM, workers.SetTerms("solver", ANY_STAKE, True))
    market.until("assigned")


@pytest.mark.parametrize("rules", [2, NOW])
def test_a_missed_acceptance_pauses_a_solver_that_can_resume(rules: int) -> None:
    market = Market(solvers=1)
    market.submit(SOLVERS[0], workers.Declare("solver", rules))
    market.to_assigned().until("pooled")
    assert market.worker(SOLVERS[0]).slashed == market.record.estimate.solver_fee // 100
    paused = (market.worker(SOLVERS[0]).capacity, is_paused(market, SOLVERS[0], "solver"))
    assert paused == ((0, True) if rules == NOW else (8, False))
    market.submit(SOLVERS[0], workers.SetAsk("solver", 400_000, 8))
    assert not is_paused(market, SOLVERS[0], "solver")


def test_a_verifier_is_paused_for_a_missed_acceptance_only() -> None:
    market = Market(spec=replace(SPEC, verifiers=3))
    market.author(*[(who, workers.Declare("verifier", NOW)) for who in VERIFIERS[:3]])
    absent, late, declining = market.to_auditing().auditors()
    market.accept_audit(late)
    market.submit(declining, proofs.Decline(market.task))
    assert not is_paused(market, declining, "verifier")
    while not market.worker(late).faults:
        market.skip(1)
    assert [is_paused(market, who, "verifier") for who in (absent, late)] == [True, False]


def test_a_profiler_is_paused_for_a_missed_acceptance() -> None:
    market = Tolerant(verifiers=1)
    market.submit(VERIFIERS[0], workers.Declare("verifier", NOW))
    market.submit(VERIFIERS[0], workers.TakeTolerant("verifier", True))
    market.to_sought().until_event(workers.AskChanged)
    assert is_paused(market, VERIFIERS[0], "verifier")


@pytest.mark.extended
@pytest.mark.parametrize("rules", [2, NOW])
def test_a_third_party_that_names_an_offline_solver_only_loses(rules: int) -> None:
    """It pays the profile to its own verifier, and the solver's fine used to repay that."""
    market = PrivateTolerantMarket(pool_blocks=8)
    market.submit(VICTIM, workers.Declare("solver", rules))
    market.submit(VICTIM, workers.TakeTolerant("solver", True))
    victim, gang, drawn = market.owned(VICTIM), market.owned(SUBMITTER) + market.owned(PUPPET), 0
    for number in range(3):
        market.spec = with_salt(number, market.spec)
        market.task = tasks.compute_task_id(market.spec)
        market.to_pooled()
        while market.record.status != "expired":
            market.skip(1)
            drawn += len(market.events(tasks.AcceptanceMissed))
    assert drawn == (1 if rules == NOW else 3)
    assert market.owned(VICTIM) == victim
    assert market.owned(SUBMITTER) + market.owned(PUPPET) < gang - 3 * DEV_MARKET.listing_fee


def test_an_absent_verifier_with_a_small_bond_is_fined_by_what_it_locks() -> None:
    """A late search draws it for an audit whose stake is larger than its whole bond."""
    market = Market(solvers=1, verifiers=1, spec=replace(SPEC, verifiers=1, price_limit=5 * 10**8))
    market.to_training()
    market.submit(VERIFIERS[0], workers.SetAsk("verifier", 400_000, 0))
    market.submit(VERIFIERS[1], workers.Register("verifier", DEV_MARKET.minimum_bond, 400_000, 8))
    market.submit(market.solver, market.registration())
    while not market.worker(VERIFIERS[1]).faults:
        market.skip(1)
    assert market.record.estimate.verifier_lock > 5 * DEV_MARKET.minimum_bond
    assert market.worker(VERIFIERS[1]).slashed == DEV_MARKET.minimum_bond // 200


@pytest.mark.parametrize("is_listed", [False, True], ids=["left out", "given unusable keys"])
def test_a_verifier_whose_keys_are_taken_away_is_not_fined(is_listed: bool) -> None:
    market = PrivateMarket()
    locked_out, _ = market.to_opened().auditors()
    kept = keys_for(SUBMITTER, *(who for who in market.chosen if is_listed or who != locked_out), box=BOX + bytes(32))
    market.submit(SUBMITTER, groups.ChangeKeys(market.task, kept, PUBLIC))
    while market.auditors("opened"):
        market.skip(1)
    assert market.record.slashes == ()


# --- tolerant tasks


def tolerant_task(segments: int, audits: int, verifiers: int, overpriced: int = 1) -> tasks.Task:
    """A task as its solver sees it, whose limit is ``overpriced`` times the solver's price."""
    sizes = {"steps": 10 * segments, "scalar_rows": 10 * segments, "checkpoint_interval": 10, "training_blocks": 100}
    market = Tolerant(replace(TOLERANT, audits=audits, verifiers=verifiers, **sizes), largest_audits=1).to_sought()
    return replace(market.record, price=market.spec.price_limit // overpriced)


def test_a_task_with_the_default_audits_is_trained_with_ordinary_kernels() -> None:
    """Its verifier and one more audit five segments each: three drawn ones, the largest, and a required one."""
    task = tolerant_task(100, 3, 1)
    at_risk = 1 + task.estimate.solver_lock / task.estimate.solver_fee
    assert expected_loss(task, DEV_MARKET) == pytest.approx((1 - 0.999**10) * at_risk)
    assert not explain_risk(task, DEV_MARKET)


@pytest.mark.parametrize(
    "choice", [(1000, 64, 8), (1000, 1, 1), (100, 3, 1, 10)], ids=["many audits", "a large stake", "a high limit"]
)
def test_a_task_whose_submitter_raises_the_risk_is_trained_exactly(choice: tuple[int, ...]) -> None:
    assert "the limit is 15%" in explain_risk(tolerant_task(*choice), DEV_MARKET)


def test_a_task_in_which_replacement_verifiers_could_find_a_failing_segment_is_trained_exactly() -> None:
    task = tolerant_task(300, 8, 1)
    assert expected_loss(task, DEV_MARKET) < 0.15
    assert "cost 26% of the fee" in explain_risk(task, DEV_MARKET)


@pytest.mark.extended
@pytest.mark.parametrize(("left", "is_slashed"), [(1, True), (2, False)])
def test_verifiers_that_leave_cannot_draw_audits_until_an_honest_segment_fails(left: int, is_slashed: bool) -> None:
    market = Tolerant(replace(TOLERANT, verifiers=1), verifiers=5, verdict_blocks=6)
    market.to_drawn()
    solver = market.solver
    for _ in range(left):
        market.until_event(proofs.VerifierDrawn)
        market.accept_audit(*market.auditors("drawn"))
        market.skip(1)
    market.accuse(*market.auditors("opened"))
    market.until("pooled", 200)
    assert market.worker(solver).slashed == (market.record.estimate.solver_lock if is_slashed else 0)


@pytest.mark.extended
def test_the_submitter_may_audit_a_private_tolerant_proof_that_nobody_has_passed() -> None:
    market = PrivateTolerantMarket()
    market.submit(SUBMITTER, workers.Register("verifier", BOND, 400_000, 8))
    market.submit(SUBMITTER, workers.Declare("verifier", 2))
    market.to_auditing()
    market.author((PUPPET, proofs.Decline(market.task)), (PUPPET, workers.SetAsk("verifier", 400_000, 0)))
    assert market.until_event(proofs.VerifierDrawn).verifier == account(SUBMITTER)
    market.accept_audit(SUBMITTER)
    market.skip(1)
    market.accuse(SUBMITTER)
    market.until("pooled", 200)
    assert market.worker(VICTIM).slashed == market.record.estimate.solver_lock

"""No duty needs a free balance, and whoever causes one pays for it. The shipped workers play, with mainnet's money."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, cast

import pytest

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.chain import NO_SIGNATURE, Sent
from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.rules import Rules, build_call
from solvent.bench.market.harness.tasks import TaskTerms
from solvent.chain.pool import Pool, TooLowPriority
from solvent.client import Client
from solvent.errors import ExtrinsicExpired, SubmissionRefused, WaitTimedOut
from solvent.ml.adversaries.verifiers import erring_runner
from solvent.ml.submitter.accounting.budget import price_demand
from solvent.ml.workers.admission.demand_costs import compute_prepaid_fees
from solvent.ml.workers.auditor import Auditor
from solvent.ml.workers.verifier import Verifier
from solvent.runtime.block import IMMORTAL, Call, Extrinsic, decode_extrinsic
from solvent.runtime.codec import Record, decode, encode, replace
from solvent.runtime.dispute.moves import EXPECTED
from solvent.runtime.errors import InvalidExtrinsic
from solvent.runtime.pallets import (
    balances,
    blobs,
    caps,
    disputes,
    jackpot,
    proofs,
    proxy,
    reports,
    system,
    tasks,
    treasury,
    utility,
    workers,
)
from solvent.runtime.pallets.transaction_payment import compute_fee
from solvent.runtime.pallets.workers.bonds import can_owe
from solvent.runtime.pallets.workers.storage import TABS, Tab
from solvent.runtime.parameters import TOKEN
from solvent.runtime.validity import validate_extrinsic

pytestmark = pytest.mark.extended
SOLVER, VERIFIER, SUBMITTER, BANK = "//Solver", "//Verifier", "//Submitter", "//Bank"
STRANGERS = [f"//Stranger{number}" for number in range(4)]
BOND = 1_000 * TOKEN
SEGMENTS = 6
PLAN = TaskTerms(segments=SEGMENTS, interval=2, audits=1, fee=7 * TOKEN, training_blocks=500, full_audit=True)
WIDE = PLAN._replace(tensors=100)
SAMPLED = PLAN._replace(full_audit=False, audits=SEGMENTS)
"""Its solver owes every state, and none takes a bond in the window."""


class Market(PalletMarket):
    """A solver and a verifier. Mutable: it keeps every call that was sent."""

    price, patience = 1, 20_000

    def __init__(self, version: int = system.RULES_VERSION, preset: str = "mainnet", **parameters: Any) -> None:
        people = dict.fromkeys((SOLVER, VERIFIER, SUBMITTER, BANK, *STRANGERS), 10 * BOND)
        no_holders = {"blobs": {"receipts": 0}}
        parameters["disputes"] = {"clock_blocks": 180, **parameters.get("disputes", {})}
        super().__init__(Rules.of(version), preset, people, faster=10, parameters=no_holders | parameters)
        self.calls: list[Sent] = []

    def step(self, *args: Any, **options: Any) -> list[Sent]:
        sent = super().step(*args, **options)
        self.calls += sent
        return sent

    def start(self, solver: str = "honest", verifier: str = "honest") -> None:
        self.solver(SOLVER, solver, bond=BOND)
        self.verifier(VERIFIER, verifier, bond=BOND)
        for _ in range(3):
            self.step()

    def as_owner(self, name: str, call: Record) -> None:
        """Sign a call with the account's own key."""
        keys, self.chain.proxy_keys = self.chain.proxy_keys, {}
        (sent,) = self.chain.step([(name, call)])
        self.chain.proxy_keys = keys
        assert sent.ok, sent.error

    def empty(self, name: str) -> None:
        self.as_owner(name, balances.TransferAll(account(BANK), keep_alive=True))
        assert balances.spendable(self.state, account(name)) == 0

    def use_up_cap(self, name: str) -> None:
        key = caps.find(self.state, account(name), caps.WORK)
        assert key is not None
        used = key.cap - caps.headroom(self.state, account(name), key)
        self.as_owner(name, proxy.AddProxy(key.key, caps.WORKER, used))

    def tab(self, name: str, task: bytes) -> Tab:
        return TABS.get(self.state, (account(name), task)) or Tab()

    def to_window(self, task: bytes) -> None:
        self.run(lambda: (board := proofs.AUDITS.get(self.state, task)) is not None and board.phase == "window")

    def demand_all(self, task: bytes, segments: int = SEGMENTS) -> None:
        for segment in range(1, segments + 1):
            assert self.step([(SUBMITTER, disputes.DemandState(task, segment, b""))])[0].ok

    def to_end_of_proof(self, task: bytes) -> None:
        self.run(lambda: not proofs.is_live(proofs.AUDITS.get(self.state, task)))
        self.check()

    def sent(self, kind: type[Record]) -> list[Sent]:
        return [call for call in self.calls if isinstance(call.call, kind) and call.ok]

    def list_outcomes(self) -> list[str]:
        return [dispute.status for _, dispute in disputes.DISPUTES.items(self.state)]


def without_funds(market: Market, name: str, has_proxy: bool, plan: TaskTerms, **strategies: str) -> bytes:
    """Submit a task whose worker ``name`` has no free balance, or a proxy whose cap is used up once it is drawn."""
    if has_proxy:
        market.use_proxy(name, cap=BOND)
    market.start(**strategies)
    if not has_proxy:
        market.empty(name)
    task = market.submit(SUBMITTER, plan)
    market.step()
    if has_proxy:
        market.set_conduct(name, offline=True)
        market.run(lambda: workers.locked(market.state, account(name), task) > 0)
        market.use_up_cap(name)
        market.set_conduct(name, offline=False)
    return task


with_and_without_proxy = pytest.mark.parametrize("has_proxy", [False, True], ids=["no balance", "cap used up"])


@with_and_without_proxy
@pytest.mark.parametrize(("name", "role"), [(SOLVER, "solver"), (VERIFIER, "verifier")])
def test_a_worker_without_funds_answers_every_free_demand_at_no_cost(has_proxy: bool, name: str, role: str) -> None:
    with Market() as market:
        task = without_funds(market, name, has_proxy, SAMPLED._replace(tensors=100, full_audit=name == VERIFIER))
        market.to_window(task)
        before = market.wealth(name)
        own_calls = market.tab(name, task).calls
        market.calls.clear()
        market.demand_all(task)
        market.run_until(task, "settled")
        assert [(answer.who, answer.fee) for answer in market.sent(disputes.PlaceState)] == [(name, 0)] * SEGMENTS
        assert 0 < own_calls < TOKEN // (100 if name == SOLVER else 50)
        assert market.wealth(name) == before + market.payments(task)[account(name), role] - own_calls
        assert market.bond(name, role) == BOND
        market.check()


@pytest.mark.thorough(except_cases=["no balance"])
@with_and_without_proxy
def test_a_solver_without_funds_wins_many_disputes_at_once(has_proxy: bool) -> None:
    with Market() as market:
        for name in STRANGERS:
            market.join(name, "whistleblower", "accuse")
        task = without_funds(market, SOLVER, has_proxy, PLAN)
        market.run(lambda: market.list_outcomes().count("open") >= len(STRANGERS))
        market.run_until(task, "settled")
        assert set(market.list_outcomes()) == {disputes.DEFENDER_WON}
        assert {move.fee for move in market.sent(disputes.Play)} == {0}
        assert not market.slashes(task)
        market.check()


def test_the_moves_of_one_false_accusation_leave_a_solver_the_credit_to_contest_the_next() -> None:
    """The dispute bond is small here, so that the moves of a tiny program cost more than the job's credit."""
    plan = TaskTerms(segments=1, interval=2, audits=1, fee=TOKEN // 50, mode=tasks.TOLERANT, training_blocks=500)
    accusers = (VERIFIER, STRANGERS[0])
    with Market(disputes={"bond": TOKEN // 100, "replay_share": 0}) as market:
        market.verifier(STRANGERS[0], bond=BOND)
        task = without_funds(market, SOLVER, True, plan)
        for name in accusers:
            worker = market.workers[name]
            assert isinstance(worker, Verifier)
            worker.auditor = Auditor(worker.session, partial(erring_runner, bit=30))
        market.run(lambda: len(market.slashes(task)) == 2)
        assert set(market.slashes(task)) == set(map(account, accusers))
        market.check()


def test_a_solver_whose_note_of_a_contest_is_lost_does_not_contest_again(monkeypatch: pytest.MonkeyPatch) -> None:
    plan = TaskTerms(segments=1, interval=2, audits=1, fee=TOKEN, mode=tasks.TOLERANT, training_blocks=500)
    with Market() as market:
        task = without_funds(market, SOLVER, False, plan)
        verifier = market.workers[VERIFIER]
        verifier.auditor = Auditor(verifier.session, partial(erring_runner, bit=30))
        notebook = market.workers[SOLVER].auditor.result_cache
        write = notebook.write
        monkeypatch.setattr(notebook, "write", lambda *note: None if note[1].startswith("answered") else write(*note))
        contests = []
        market.set_conduct(SOLVER, filter=lambda _, call: contests.append(isinstance(call, reports.Contest)) or call)
        market.run(lambda: bool(market.slashes(task)))
        assert (sum(contests), set(market.slashes(task))) == (1, {account(VERIFIER)})


def test_a_solver_checks_the_accusation_with_the_earliest_deadline_first() -> None:
    plan = TaskTerms(segments=1, interval=2, audits=1, verifiers=2, fee=TOKEN, mode=tasks.TOLERANT, training_blocks=500)
    with Market() as market:
        market.verifier(STRANGERS[0], bond=BOND)
        market.start()
        task = market.submit(SUBMITTER, plan)
        market.run(lambda: (board := proofs.AUDITS.get(market.state, task)) is not None and len(board.audits) == 2)
        first, second = (market.names[audit.verifier] for audit in proofs.AUDITS.get(market.state, task).audits)
        for name in (first, second):
            worker = market.workers[name]
            worker.auditor = Auditor(worker.session, partial(erring_runner, bit=30))
        market.set_conduct(SOLVER, filter=lambda _, call: None if isinstance(call, reports.Contest) else call)
        market.set_conduct(first, filter=lambda _, call: None if isinstance(call, reports.Submit) else call)
        market.run(lambda: len(market.sent(reports.Submit)) == 1)
        market.set_conduct(first, filter=None)
        market.run(lambda: len(market.sent(reports.Submit)) == 2)
        market.set_conduct(SOLVER, filter=None)
        market.run(lambda: len(market.slashes(task)) == 2)
        assert [contest.call.verifier for contest in market.sent(reports.Contest)] == [account(second), account(first)]
        market.check()


@pytest.mark.thorough(except_cases=["corrupt-no balance", "withhold-cap used up"])
@with_and_without_proxy
@pytest.mark.parametrize("solver", ["corrupt", "withhold"])
def test_a_verifier_without_funds_demands_states_and_refutes_a_false_proof(has_proxy: bool, solver: str) -> None:
    with Market() as market:
        task = without_funds(market, VERIFIER, has_proxy, SAMPLED if solver == "withhold" else PLAN, solver=solver)
        market.run(lambda: account(SOLVER) in market.slashes(task))
        assert market.list_outcomes() == ([disputes.CHALLENGER_WON] if solver == "corrupt" else [])
        assert account(VERIFIER) not in market.slashes(task)
        market.check()


@with_and_without_proxy
def test_a_verifier_without_funds_audits_and_pays_its_tab_from_its_pay(has_proxy: bool) -> None:
    with Market() as market:
        task = without_funds(market, VERIFIER, has_proxy, PLAN)
        market.to_window(task)
        before = market.wealth(VERIFIER)
        owed = market.tab(VERIFIER, task).calls
        market.run_until(task, "settled")
        assert owed > 0
        assert market.wealth(VERIFIER) == before + market.payments(task)[account(VERIFIER), "verifier"] - owed
        assert market.bond(VERIFIER, "verifier") == BOND
        market.check()


@pytest.mark.thorough(except_cases=["false"])
@pytest.mark.parametrize(("false_segments", "phase"), [((), "done"), ((20,), "void")], ids=["true", "false"])
def test_a_solver_that_withholds_every_state_of_a_cheap_full_audit_costs_each_verifier_one_demand_at_most(
    false_segments: tuple[int, ...], phase: str
) -> None:
    with Market(market={"listing_fee": TOKEN // 10}) as market:
        market.start()
        market.verifier(STRANGERS[0], bond=BOND)
        market.set_conduct(SOLVER, shares=False, false_segments=false_segments)
        task = market.submit(SUBMITTER, WIDE._replace(segments=24, verifiers=2, price_limit=1, fee=0))
        market.run_until(task, "auditing")
        market.to_end_of_proof(task)
        assert [demand.call.segment for demand in market.sent(disputes.DemandState)] == [13]
        assert proofs.AUDITS.get(market.state, task).phase == phase
        assert list(market.slashes(task)) == ([account(SOLVER)] if false_segments else [])


def test_a_bet_takes_no_stake_of_a_verifier_whose_audit_has_used_up_its_credit() -> None:
    """A tolerant task that continues another locks no reserve, so its submitter can set the credit by the price."""

    def audit_without_means(market: Market, plan: TaskTerms) -> bytes:
        task = market.submit(SUBMITTER, plan)
        market.run_until(task, "proved")
        market.set_conduct(VERIFIER, offline=True)
        market.run_until(task, "auditing")
        market.use_up_cap(VERIFIER)
        market.set_conduct(VERIFIER, offline=False)
        market.to_window(task)
        return task

    with Market() as market:
        market.use_proxy(VERIFIER, cap=BOND)
        market.start()
        base = market.submit(SUBMITTER, PLAN._replace(full_audit=False))
        market.run_until(base, "settled")
        plan = TaskTerms(mode=tasks.TOLERANT, segments=3, price_limit=1_000_000, training_blocks=500, base=base)
        with market.fork() as trial:
            task = audit_without_means(trial, plan)
            credit = workers.locked(trial.state, account(VERIFIER), task) // 10
            sufficient_price = plan.price_limit * trial.tab(VERIFIER, task).calls // credit
        task = audit_without_means(market, plan._replace(price_limit=sufficient_price * 101 // 100))
        assert not can_owe(market.state, account(VERIFIER), task, TOKEN // 1_000)

        def bet() -> None:
            assert market.step([(STRANGERS[0], jackpot.Commit(task, account(VERIFIER), bytes(32)))])[0].ok
            market.run(lambda: bool(market.sent(jackpot.Expose) or market.slashes(task)))

        assert count_unpaid(market, bet) <= 0
        assert not market.slashes(task)
        market.run_until(task, "settled")
        market.check()


def test_a_whistleblower_that_has_only_its_bond_reveals_and_wins() -> None:
    with Market() as market:
        market.start(solver="corrupt", verifier="acquit")
        market.join(STRANGERS[0], "whistleblower")
        task = market.submit(SUBMITTER, PLAN)
        market.run(lambda: bool(market.sent(disputes.Commit)))
        market.empty(STRANGERS[0])
        market.run(lambda: account(SOLVER) in market.slashes(task))
        assert market.list_outcomes()[0] == disputes.CHALLENGER_WON
        market.check()


def test_a_restarted_worker_that_cannot_pay_for_its_new_offer_does_its_duties() -> None:
    with Market() as market:
        task = without_funds(market, SOLVER, False, SAMPLED)
        market.to_window(task)
        market.calls.clear()
        market.solver(SOLVER, price=2, bond=BOND)
        market.demand_all(task, segments=1)
        market.run_until(task, "settled")
        assert len(market.sent(disputes.PlaceState)) == 1
        assert market.log().count("offer not updated") == 1


@pytest.mark.thorough(except_cases=["WaitTimedOut"])
@pytest.mark.parametrize(
    "error",
    [WaitTimedOut("in no block"), SubmissionRefused(1016, "the pool is full", None), ExtrinsicExpired("replaced")],
    ids=lambda error: type(error).__name__,
)
def test_a_worker_whose_new_offer_is_kept_out_of_blocks_does_its_duties(error: Exception) -> None:
    """All workers declare the new version after an upgrade, so an attacker knows when to outbid them."""

    def keep_offer_out(_: str, call: Record) -> Record:
        if isinstance(call, workers.SetAsk):
            raise error
        return call

    with Market() as market:
        market.start()
        task = market.submit(SUBMITTER, SAMPLED)
        market.to_window(task)
        market.solver(SOLVER, price=2, bond=BOND)
        market.set_conduct(SOLVER, filter=keep_offer_out)
        market.demand_all(task, segments=1)
        market.to_end_of_proof(task)
        assert not market.slashes(task)
        assert market.log().count("offer not updated") == 1


# --- no free block space


def is_renewal(call: Call) -> bool:
    if (call.pallet, call.name) == ("proxy", "proxy"):
        call = decode(call.arguments, proxy.Proxied).call
    return (call.pallet, call.name) == ("workers", "renew")


def count_unpaid(market: Market, play: Callable[[], None]) -> int:
    """Return the ordinary fees of the calls in ``play``, less the fees paid and all else that reached the treasury."""
    unpaid = 0
    apply_extrinsic = market.rules.executive.apply_extrinsic

    def apply_and_count(ctx: Any, raw: bytes, verified: bool = False) -> Any:
        nonlocal unpaid
        before = balances.free(ctx.state, treasury.ACCOUNT)
        receipt = apply_extrinsic(ctx, raw, verified)
        item = decode_extrinsic(raw)
        # Time makes a renewal due, not an opponent, so nobody pays for it.
        if receipt.ok and isinstance(item, Extrinsic) and not is_renewal(item.call):
            unpaid += compute_fee(ctx.state, len(raw), receipt.weight, 0) - receipt.fee
            unpaid -= balances.free(ctx.state, treasury.ACCOUNT) - before
        return receipt

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(market.rules.executive, "apply_extrinsic", apply_and_count)
        play()
    return unpaid


def test_a_demander_pays_for_the_answer_and_the_receipts_and_little_more() -> None:
    with Market() as market:
        market.start()
        task = market.submit(SUBMITTER, SAMPLED._replace(tensors=100))
        market.to_window(task)

        def demand() -> None:
            market.demand_all(task)
            market.run(lambda: not any(demand.open for _, demand in disputes.DEMANDS.items(market.state)))

        assert -SEGMENTS * TOKEN // 100 < count_unpaid(market, demand) <= 0


@pytest.mark.parametrize("bond", [100 * TOKEN, TOKEN // 100], ids=["usual bond", "bond below the fees"])
def test_a_challenger_that_wins_has_paid_for_all_moves(bond: int) -> None:
    with Market(disputes={"bond": bond, "replay_share": 0}) as market:
        market.start(solver="corrupt", verifier="acquit")
        market.join(STRANGERS[0], "whistleblower")
        market.submit(SUBMITTER, PLAN)
        market.run(lambda: bool(market.sent(disputes.Commit)))
        unpaid = count_unpaid(market, lambda: market.run(lambda: market.list_outcomes()[:1] == ["challenger_won"]))
        assert len(market.sent(disputes.Play)) >= 9
        assert unpaid <= 0


def test_a_cheat_without_funds_contests_a_true_report_only_while_its_reserve_pays_for_that() -> None:
    plan = TaskTerms(segments=1, interval=2, audits=1, fee=7 * TOKEN, mode=tasks.TOLERANT, training_blocks=500)
    with Market() as market:
        task = without_funds(market, SOLVER, True, plan)
        market.set_conduct(SOLVER, trains=False, filter=drop_contests)
        market.run(lambda: bool(market.sent(reports.Submit)))

        def lose_contests() -> None:
            for number in range(4):
                if not market.step([(SOLVER, reports.Contest(task, account(VERIFIER), 1, 0))])[0].ok:
                    return
                while (game := disputes.GAMES.get(market.state, number)) is not None:
                    dispute = disputes.DISPUTES.get(market.state, number)
                    if disputes.is_turn_of(dispute, account(SOLVER)):
                        choices = map(EXPECTED[game.phase], range(2))  # one of the first two is legal
                        market.step([(SOLVER, disputes.Play(number, dispute.moves, move)) for move in choices])
                    else:
                        market.advance()

        assert count_unpaid(market, lose_contests) <= 0
        assert market.list_outcomes() == [disputes.DEFENDER_WON] * 2  # the second takes the rest of the reserve
        market.check()


def drop_contests(_: str, call: Record) -> Record | None:
    return None if isinstance(call, reports.Contest | disputes.Play) else call


@pytest.fixture(scope="module")
def demanded() -> Iterator[tuple[Market, disputes.PlaceState]]:
    """A solver without a free balance, and the answer that it owes."""
    with Market() as market:
        task = without_funds(market, SOLVER, False, SAMPLED)
        market.to_window(task)
        market.chain.step([(SUBMITTER, disputes.DemandState(task, 1, b""))])
        with market.chain.block():
            (answer,) = market.due(SOLVER)
        assert isinstance(answer, disputes.PlaceState)
        yield market, answer


def test_only_the_first_correct_answer_gets_into_a_block_for_free(demanded: tuple[Market, disputes.PlaceState]) -> None:
    market, answer = demanded
    wrong = replace(answer, tensors=(bytes(32),))
    padded = replace(answer, tensors=answer.tensors * 2)
    batch = utility.BatchAll((build_call(answer),))
    chain = market.chain.fork()
    nonce = system.nonce(chain.state, account(SOLVER))
    sent = chain.step((SOLVER, call) for call in (wrong, padded, batch, answer, answer))
    assert [call.code for call in sent] == ["unaffordable", "unaffordable", "unaffordable", "", "unaffordable"]
    assert system.nonce(chain.state, account(SOLVER)) == nonce + 1


def test_a_client_knows_what_a_demand_pays_in_advance(demanded: tuple[Market, disputes.PlaceState]) -> None:
    market, answer = demanded
    demand = disputes.DemandState(answer.task, 2, b"")
    chain = market.chain.fork()
    assert chain.step([(SUBMITTER, demand)])[0].ok
    (prepaid,) = (event for event in chain.events() if isinstance(event, balances.HeldMoved))
    assert prepaid.amount == compute_prepaid_fees(market.connection(SUBMITTER), demand)


@pytest.mark.parametrize(("version", "rise"), [(5, TOKEN), (system.RULES_VERSION, 0)])
def test_a_budget_follows_a_vote_on_the_listing_fee_only_if_the_runtime_does(version: int, rise: int) -> None:
    with Market(version) as market:
        market.start()
        task = market.submit(SUBMITTER, PLAN)
        market.to_window(task)
        client = cast(Client, market.connection(SUBMITTER))
        budgeted = price_demand(client, task)
        state = market.state
        terms = market.rules.workers.parameters(state)
        market.rules.tasks.change_market(state, replace(terms, listing_fee=terms.listing_fee + TOKEN))
        market.chain.commit(state)
        assert price_demand(client, task) == budgeted + rise


def test_a_budget_covers_all_that_a_demand_for_the_model_and_a_chunk_challenge_cost() -> None:
    with Market(7) as market:
        market.start()
        task = market.submit(SUBMITTER, WIDE)
        market.to_window(task)
        line = market.connection(SUBMITTER)
        budgeted = price_demand(cast(Client, line), task)
        before = market.wealth(SUBMITTER)
        (demand,) = market.chain.step([(SUBMITTER, disputes.DemandState(task, SEGMENTS + 1, b""))])
        market.run(lambda: not any(demand.open for _, demand in disputes.DEMANDS.items(market.state)))
        assert 0.98 * budgeted < before - market.wealth(SUBMITTER) - demand.fee <= budgeted

        ((_, delivered),) = disputes.DEMANDS.items(market.state)
        holder = next(
            seat.holder for seat in blobs.PLACEMENTS.get(market.state, delivered.placement).seats if seat.signed
        )
        challenge = blobs.ChallengeChunk(delivered.placement, holder, 0, 0)
        prepaid = compute_prepaid_fees(line, challenge)
        before = market.wealth(SUBMITTER)
        (sent,) = market.chain.step([(SUBMITTER, challenge)])
        assert before - market.wealth(SUBMITTER) - sent.fee == prepaid > 0


def test_a_wrong_answer_costs_a_solver_with_money_the_fee(demanded: tuple[Market, disputes.PlaceState]) -> None:
    market, answer = demanded
    gift = (BANK, balances.Transfer(account(SOLVER), TOKEN))
    _, wrong = market.chain.fork().step([gift, (SOLVER, replace(answer, tensors=(bytes(32),)))])
    assert wrong.code == "WrongState"
    assert wrong.fee > 0


def test_the_pool_keeps_one_correct_answer_and_no_other(demanded: tuple[Market, disputes.PlaceState]) -> None:
    market, answer = demanded
    pool = Pool(lambda raw: validate_extrinsic(market.state, market.chain.head, raw, verified=True))

    def submit(call: Record, ahead: int, tip: int = 0) -> None:
        nonce = system.nonce(market.state, account(SOLVER)) + ahead
        raw = encode(Extrinsic(build_call(call), account(SOLVER), nonce, IMMORTAL, tip, NO_SIGNATURE))
        pool.submit(raw, market.number, 0.0)

    with pytest.raises(InvalidExtrinsic, match="can spend only 0"):
        submit(replace(answer, tensors=(bytes(32),)), ahead=0)
    with pytest.raises(InvalidExtrinsic, match="can spend only 0"):
        submit(answer, ahead=0, tip=1)
    submit(answer, ahead=5)
    submit(answer, ahead=0)  # a copy that waits for other nonces does not shut out the real one
    with pytest.raises(TooLowPriority, match="the same duty"):
        submit(answer, ahead=1)
    assert len(pool) == len(list(pool.ready())) == 1


def test_a_tab_is_limited_and_is_paid_from_the_bond_by_a_worker_that_earns_nothing() -> None:
    with Market() as market:
        market.start()
        market.empty(SOLVER)
        market.set_conduct(SOLVER, offline=True)
        task = market.submit(SUBMITTER, PLAN)
        market.run_until(task, "assigned")
        stake = workers.locked(market.state, account(SOLVER), task)
        assert can_owe(market.state, account(SOLVER), task, stake // 10)
        assert not can_owe(market.state, account(SOLVER), task, stake // 10 + 1)
        assert count_unpaid(market, lambda: market.as_owner(SOLVER, tasks.Decline(task))) == 0
        assert BOND - TOKEN // 100 < market.bond(SOLVER, "solver") < BOND
        market.set_conduct(SOLVER, offline=False)
        for _ in range(3):
            market.wake(SOLVER)
            market.step()
        assert market.log().count("bond not raised") == 1, "below the minimum it gets no jobs, and must say so"
        market.check()


def test_a_tab_does_not_raise_what_a_stolen_key_costs_after_it_is_revoked() -> None:
    with Market() as market:
        task = without_funds(market, VERIFIER, True, PLAN._replace(price_limit=1, fee=0), verifier="accuse")
        key = caps.find(market.state, account(VERIFIER), caps.WORK)
        assert key is not None
        before = market.wealth(VERIFIER) + key.lost
        market.run(lambda: len(market.sent(disputes.Play)) >= 6)
        market.set_conduct(VERIFIER, offline=True)
        market.as_owner(VERIFIER, proxy.RemoveProxy(key.key))
        assert market.tab(VERIFIER, task).moves
        market.run(lambda: account(VERIFIER) in market.slashes(task))
        assert before - market.wealth(VERIFIER) == key.cap
        market.check()


# --- runtime version 4, where a solver pays for its answers


@pytest.mark.slow
@with_and_without_proxy
def test_demands_for_48_states_of_800_tensors_cost_their_solver_nothing(has_proxy: bool) -> None:
    with Market() as market:
        task = without_funds(market, SOLVER, has_proxy, SAMPLED._replace(segments=48, audits=48, tensors=800))
        market.to_window(task)
        before = {name: market.wealth(name) for name in (SOLVER, SUBMITTER)}
        market.demand_all(task, segments=48)
        market.run_until(task, "settled")
        assert len(market.sent(disputes.PlaceState)) == 49  # with the model
        assert market.wealth(SOLVER) > before[SOLVER]
        assert market.wealth(SUBMITTER) < before[SUBMITTER]
        market.check()

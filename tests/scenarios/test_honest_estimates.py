"""What the client's estimate promises holds against the shipped workers, for tasks as the client submits them."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import cast

import pytest

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.client import order_as_client
from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.harness.tasks import Order, TaskTerms
from solvent.client import Client
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.matching.detection_guarantee import Guarantee, describe_guarantees, summarize_guarantees
from solvent.ml.submitter.tasks.snapshots import FIRST_DIAGNOSIS, Watcher, take_snapshot
from solvent.runtime.codec import Record, replace
from solvent.runtime.market_parameters import PARTS
from solvent.runtime.pallets import balances, disputes, proofs, system, tasks, workers
from solvent.runtime.pallets.workers.leases import LEASE_BLOCKS
from solvent.runtime.parameters import TOKEN

SUBMITTER, SOLVER, CHEAT, ACCOMPLICE = "//Submitter", "//Solver", "//Cheat", "//Accomplice"
VERIFIERS = [f"//Verifier{number}" for number in range(20)]
HOLDERS = [f"//Holder{number}" for number in range(3)]
DEFAULT_BOND = 1_000 * TOKEN
SMALL = TaskTerms(fee=10 * TOKEN)
FULL = TaskTerms(fee=100 * TOKEN, full_audit=True, audits=1)
"""One verifier would have to lock more than the default bond."""
DRAFT = system.RULES_VERSION

pytestmark = pytest.mark.extended


@contextmanager
def open_market(
    verifiers: Sequence[str] = VERIFIERS[:5],
    preset: str = "testnet",
    price: int = FULL.limit,
    faster: int = 20,
    version: int = DRAFT,
) -> Iterator[PalletMarket]:
    """Open a market whose honest verifiers have the default bond."""
    people = dict.fromkeys((SUBMITTER, SOLVER, CHEAT, ACCOMPLICE, *VERIFIERS, *HOLDERS), 100_000 * TOKEN)
    with PalletMarket(Rules.of(version), preset, people, faster=faster) as market:
        market.price = price
        for name in verifiers:
            market.verifier(name, bond=DEFAULT_BOND)
        for name in HOLDERS if preset == "mainnet" else ():
            market.holder(name, bond=DEFAULT_BOND)
        yield market
        market.check()


def estimate(market: PalletMarket, plan: TaskTerms) -> tuple[Order, Guarantee]:
    market.play(lambda: False, 5)  # workers register and declare their versions
    return order_as_client(market, SUBMITTER, plan)


def send(market: PalletMarket, order: Order) -> bytes:
    market.publish(order)
    sent = market.step([(SUBMITTER, call) for call in order.calls])
    assert [call.error for call in sent if call.who == SUBMITTER and not call.ok] == []
    return order.task


def play_attempt(market: PalletMarket, task: bytes) -> tasks.Task:
    """Play until a task is over or its solver is dropped, and cancel it in that case."""
    market.run(lambda: market.task(task).status in tasks.OVER or bool(market.task(task).excluded), 3_000)
    record = market.task(task)
    if record.status not in tasks.OVER:
        market.step([(SUBMITTER, tasks.Cancel(task))])
    return record


def run_to_window(market: PalletMarket, task: bytes) -> None:
    market.run(lambda: (board := proofs.AUDITS.get(market.state, task)) is not None and board.phase == "window")


def add_undeclared(market: PalletMarket, name: str, strategy: str = "honest", step: int | None = None) -> None:
    market.solver(name, strategy, step=step, bond=50_000 * TOKEN)
    market.set_conduct(name, declares=0)


@pytest.mark.thorough
def test_an_accomplice_with_the_only_large_bond_audits_about_its_share() -> None:
    with open_market(VERIFIERS, "mainnet") as market:
        market.solver(CHEAT, "corrupt", step=38, bond=5_000 * TOKEN)
        market.verifier(ACCOMPLICE, "accomplice", accomplice_of=CHEAT, bond=1_200 * TOKEN)
        market.step()
        before = market.wealth(CHEAT)
        paid = 0
        for salt in range(6):
            order, guarantee = estimate(market, FULL._replace(salt=salt, verifiers=2))
            assert (guarantee.pool.verifiers, guarantee.pool.share, guarantee.warnings) == (21, PARTS, [])
            assert 0.79 * PARTS < guarantee.assurance.detection < 0.8 * PARTS
            paid += play_attempt(market, send(market, order)).status == "settled"
        assert paid <= 1
        assert market.wealth(CHEAT) < before - 1_000 * TOKEN


def test_a_task_that_only_one_bond_can_audit_is_possible_and_promises_nothing() -> None:
    plan = FULL._replace(fee=350 * TOKEN, segments=1, audits=1)
    with open_market(VERIFIERS) as market:
        market.solver(SOLVER, bond=50_000 * TOKEN)
        market.verifier(ACCOMPLICE, bond=4_000 * TOKEN)
        market.verifier(CHEAT, bond=DEFAULT_BOND)
        order, guarantee = estimate(market, plan)
        text = " ".join(describe_guarantees([guarantee]))
        assert "1 of 22 verifiers, with 16% of all verifier stake, could be drawn. Left out: 21 with 84% (too s" in text
        assert "Warning: Under half of all verifier stake can audit this task." in text
        assert "100%" not in text
        pool, definition, *rest = summarize_guarantees([guarantee], "FULL")
        assert definition == "Verifiers check the work in segments, the stretches between two checkpoints."
        assert [pool, *rest] == [line for line in describe_guarantees([guarantee]) if line != guarantee.sentences[-1]]
        assert (guarantee.assurance.detection, guarantee.assurance.deterred) == (0, 0)
        with pytest.raises(InvalidRequest, match=r"no stake can deter `value` 5 SOLV: verifiers with 16% of all"):
            order_as_client(market, SUBMITTER, plan._replace(deterred=5 * TOKEN))
        assert play_attempt(market, send(market, order)).status == "settled"


def test_a_chance_of_zero_is_not_worded_as_a_promise() -> None:
    with open_market(VERIFIERS[:1], price=SMALL.limit) as market:
        market.solver(SOLVER)
        _, guarantee = estimate(market, SMALL._replace(full_audit=True, audits=1, verifiers=3))
    assert "if its verifiers are honest, and as low as 0% if" in guarantee.assurance.text


def test_without_a_warning_one_sentence_says_how_well_the_work_is_checked() -> None:
    with open_market(VERIFIERS, price=SMALL.limit) as market:
        market.solver(SOLVER)
        _, sampled = estimate(market, SMALL)
        _, full = estimate(market, SMALL._replace(audits=SMALL.segments))
    spot_check = "The work is spot-checked: if any of it is false, honest verifiers catch that with probability"
    assert summarize_guarantees([sampled], "FULL") == [f"{spot_check} 30% or more; FULL checks all of it."]
    assert summarize_guarantees([sampled], "FULL", is_own_chain=True) == []
    assert summarize_guarantees([full, sampled], "FULL")[0].startswith(f"{spot_check} 30% or more")
    assert summarize_guarantees([full], "FULL") == [
        "The work is checked in full: honest verifiers catch anything that is false."
    ]


def test_no_full_audit_is_recommended_for_a_tolerant_task() -> None:
    with open_market(VERIFIERS, price=SMALL.limit) as market:
        market.solver(SOLVER)
        _, exact = estimate(market, SMALL)
    tolerant = dataclasses.replace(exact, spec=replace(exact.spec, mode=tasks.TOLERANT))
    assert summarize_guarantees([tolerant], "FULL")[0].endswith("but no tampering within the tolerance.")


def test_a_value_is_deterred_in_a_pool_that_a_price_has_narrowed() -> None:
    plan = SMALL._replace(deterred=50 * TOKEN)
    with open_market(VERIFIERS[:2], price=SMALL.limit) as market:
        market.solver(SOLVER)
        _, wide = estimate(market, plan)
        market.verifier(ACCOMPLICE, price=2 * SMALL.limit, bond=3_000 * TOKEN)
        order, narrow = estimate(market, plan)
        # A fifth of all stake is half of this pool. 3 of 10 segments are audited.
        assert (wide.assurance.detection, narrow.assurance.detection) == (0.24 * PARTS, 0.15 * PARTS)
        assert min(wide.assurance.deterred, narrow.assurance.deterred) >= 50 * TOKEN
        assert narrow.assurance.loss // 2 * 0.15 >= 50 * TOKEN > wide.assurance.loss // 2 * 0.15
        assert narrow.warnings == [
            "Under half of all verifier stake can audit this task. A higher price limit admits more."
        ]
        assert market.task(send(market, order)).estimate.solver_lock == narrow.assurance.loss


def raise_asks(market: PalletMarket, names: Sequence[str]) -> None:
    """Take verifiers out of the pool without making them absent."""
    for name in names:
        market.set_conduct(name, offline=True)  # or it would restore its ask
    market.step([(name, workers.SetAsk("verifier", 2 * SMALL.limit, 4)) for name in names])


@pytest.mark.parametrize(("outside", "detection"), [(1_000, PARTS * 22 // 100), (7_000, 0)])
def test_no_chance_is_promised_where_colluding_verifiers_can_have_the_draw_repeated(
    outside: int, detection: int
) -> None:
    with open_market(VERIFIERS[:3], price=SMALL.limit) as market:
        market.solver(SOLVER)
        market.verifier(CHEAT, price=2 * SMALL.limit, bond=outside * TOKEN)
        order, guarantee = estimate(market, SMALL)
        assert guarantee.risk.detection == pytest.approx(detection, abs=1)
        unguaranteed = f"and {guarantee.safe_stake // TOKEN:,} SOLV of stake, the audit goes ahead, but no probability"
        assert unguaranteed in guarantee.sentences[-1]

        # A fifth of all stake leaves the pool after the proof.
        colluding = VERIFIERS[: -(-(3_000 + outside) // 5_000)]
        market.run_to_status(send(market, order), "proved")
        raise_asks(market, colluding)
        market.play(lambda: False, 25)
        assert proofs.SHORTAGES.contains(market.state, order.task) == (detection == 0)


def test_a_value_is_deterred_for_a_solver_that_trains_nothing_and_hopes_for_its_accomplice() -> None:
    plan = SMALL._replace(full_audit=True, audits=1, deterred=50 * TOKEN)
    with open_market(price=SMALL.limit) as market:
        market.solver(SOLVER)
        order, guarantee = estimate(market, plan)
        priced = market.task(send(market, order)).estimate
        assert guarantee.assurance.deterred >= 50 * TOKEN
        assert (
            guarantee.assurance.deterred + priced.solver_fee <= (priced.solver_fee + priced.solver_lock // 2) * 4 // 5
        )


def test_small_bonds_that_could_join_the_pool_lower_the_chance_of_its_last_share() -> None:
    plan = SMALL._replace(full_audit=True, audits=1, verifiers=3)
    with open_market((), price=SMALL.limit) as market:
        for name in VERIFIERS[:8]:
            market.verifier(name, bond=10 * DEFAULT_BOND)
        assert estimate(market, plan)[1].assurance.detection == 0.8 * PARTS
        for name in VERIFIERS[8:]:
            market.verifier(name, price=2 * SMALL.limit, bond=DEFAULT_BOND)
        # A fifth of 92,000 SOLV, among the 60,000 that two large bonds leave. It is not 0.23, as with equal bonds.
        assert estimate(market, plan)[1].assurance.detection == pytest.approx((1 - 18.4 / 60 * 78 / 80) * PARTS, abs=1)


def test_a_sampled_audit_is_split_without_replaying_less() -> None:
    with open_market() as market:
        order, guarantee = estimate(market, TaskTerms(fee=500 * TOKEN, audits=3))
        assert (order.spec.audits, order.spec.verifiers) == (1, 3)
        assert guarantee.pool.share == PARTS


def test_a_full_audit_is_split_only_on_request_and_a_narrow_pool_names_that_remedy() -> None:
    with open_market() as market:
        market.verifier(ACCOMPLICE, bond=2_000 * TOKEN)
        order, guarantee = estimate(market, FULL)
        assert (order.spec.verifiers, guarantee.pool.verifiers) == (1, 1)
        assert "or more `verifiers`, admit more" in guarantee.warnings[0]
        assert estimate(market, FULL._replace(verifiers=2))[1].pool.share == PARTS


@pytest.mark.parametrize("has_proof", [False, True], ids=["before its solver is drawn", "after its proof"])
def test_a_task_waits_for_the_pool_of_its_estimate_and_says_so(has_proof: bool) -> None:
    with open_market(price=SMALL.limit) as market:
        market.solver(SOLVER)
        order, guarantee = estimate(market, SMALL)
        assert "Below 2,500 SOLV the task waits for more verifiers" in guarantee.sentences[-1]
        if has_proof:
            market.run_to_status(send(market, order), "proved")
        raise_asks(market, VERIFIERS[1:5])
        if not has_proof:
            send(market, order)
        market.play(lambda: False, 2 * FIRST_DIAGNOSIS)

        client = cast(Client, market.connection(SUBMITTER))
        snapshot = Watcher(client).poll([order.task])[order.task]
        wanted = "3,750" if has_proof else "2,500"
        assert (
            str(snapshot)
            == f"waiting for verifiers with {wanted} SOLV of stake (those that are free to audit it now have "
            "1,000 SOLV; busy and absent ones do not count)"
        )
        assert proofs.POOLS.get(market.state, order.task) is None

        for name in VERIFIERS[5:9]:
            market.verifier(name, bond=DEFAULT_BOND)
        market.run_to_status(order.task, "settled")
        assert not take_snapshot(client, order.task).shortage


@pytest.mark.thorough
def test_an_estimate_does_not_mention_absence_without_leases() -> None:
    with open_market(VERIFIERS[:1], "dev", SMALL.limit, faster=1) as market:
        _, guarantee = estimate(market, SMALL)
        assert "the task waits" in guarantee.sentences[-1]
        assert "absent" not in guarantee.sentences[-1]


def test_absent_verifiers_end_the_wait_as_estimated_and_still_count_as_colluding() -> None:
    with open_market(price=SMALL.limit, faster=1) as market:
        order, before = estimate(market, SMALL)
        assert "the audit may go ahead below 2,500 SOLV without that wait" in before.sentences[-1]
        assert "20% of the stake get 43% of the draws" in before.sentences[-1]
        send(market, order)
        for name in VERIFIERS[2:5]:
            market.set_conduct(name, offline=True)
        market.play(lambda: False, LEASE_BLOCKS + 10)
        market.solver(SOLVER)

        _, after = estimate(market, SMALL._replace(salt=1))
        assert (after.pool.verifiers, after.pool.all_verifiers) == (2, 5)
        # The fifth of all stake that may collude is half of this pool.
        assert after.risk.detection == after.honest_detection // 2
        assert "could return and collude" in after.warnings[0]

        market.run_to_status(order.task, "settled")
        drawn = proofs.POOLS.get(market.state, order.task)
        assert drawn is not None
        assert drawn.waited_out
        assert market.number < 2 * LEASE_BLOCKS


@pytest.mark.parametrize("is_declared", [True, False])
def test_a_cheat_that_withholds_a_state_is_slashed_or_not_drawn(is_declared: bool) -> None:
    false_segment = 5

    def withhold(_: str, call: Record) -> Record | None:
        return None if isinstance(call, disputes.PlaceState) and call.segment == false_segment else call

    plan = SMALL._replace(audits=10)
    with open_market(VERIFIERS[:1], price=SMALL.limit) as market:
        state = market.state
        network = system.parameters(state)
        system.PARAMETERS.put(state, replace(network, disputes=replace(network.disputes, clock_blocks=140)))
        market.chain.commit(state)
        market.solver(CHEAT, "corrupt", step=4 * false_segment - 2, bond=90_000 * TOKEN)
        market.set_conduct(CHEAT, shares=False, filter=withhold, declares=None if is_declared else 0)
        market.solver(SOLVER, bond=DEFAULT_BOND)
        for salt in range(2):
            order, guarantee = estimate(market, plan._replace(salt=salt))
            record = play_attempt(market, send(market, order))
            slashed = sum(slash.amount for slash in record.slashes if slash.account == account(CHEAT))
            assert guarantee.assurance.loss > 0
            if is_declared:
                assert slashed >= guarantee.assurance.loss
            else:
                assert (record.status, record.solver, record.attempt) == ("settled", account(SOLVER), 1)


def test_runtime_7_promises_no_chance_for_a_state_that_is_too_large_to_be_demanded() -> None:
    with open_market(VERIFIERS[:1], price=SMALL.limit, faster=100, version=7) as market:
        market.solver(CHEAT)
        market.set_conduct(CHEAT, trains=False, shares=False)
        assert estimate(market, SMALL)[1].assurance.detection > 0
        state = market.state
        network = system.parameters(state)
        system.PARAMETERS.put(state, replace(network, blobs=replace(network.blobs, maximum_bytes=1_000)))
        market.chain.commit(state)

        order, guarantee = estimate(market, SMALL)
        assert play_attempt(market, send(market, order)).status == "settled"
        assert (guarantee.assurance.detection, guarantee.assurance.deterred) == (0, 0)
        [warning] = guarantee.warnings
        assert "too large to be demanded" in warning
        with pytest.raises(InvalidRequest, match="no stake can deter"):
            order_as_client(market, SUBMITTER, SMALL._replace(deterred=TOKEN))


def test_a_network_of_undeclared_solvers_trains_with_no_stake_promised() -> None:
    with open_market(VERIFIERS[:1], price=SMALL.limit) as market:
        add_undeclared(market, SOLVER)
        order, guarantee = estimate(market, SMALL)
        assert (guarantee.assurance.loss, guarantee.assurance.deterred) == (0, 0)
        assert "a stake of" not in guarantee.assurance.text
        [warning] = guarantee.warnings
        assert "keep its stake" in warning
        assert play_attempt(market, send(market, order)).status == "settled"


def test_a_task_that_was_promised_a_stake_says_that_it_lacks_such_a_solver() -> None:
    with open_market(VERIFIERS[:1], price=SMALL.limit) as market:
        market.solver(SOLVER)
        add_undeclared(market, CHEAT)
        order, _ = estimate(market, SMALL)
        market.leave(SOLVER)
        task = send(market, order)
        market.play(lambda: False, 2 * FIRST_DIAGNOSIS)
        snapshot = Watcher(cast(Client, market.connection(SUBMITTER))).poll([task])[task]
        assert str(snapshot) == "waiting for a solver that can be slashed (none declares runtime version 4 or later)"


@pytest.mark.slow
@pytest.mark.parametrize("has_proxy", [False, True], ids=["2 SOLV free", "a proxy whose cap is the bond"])
def test_free_demands_for_wide_states_cost_an_honest_solver_nothing(has_proxy: bool) -> None:
    segments = 48
    plan = FULL._replace(fee=7 * TOKEN, segments=segments, interval=2, tensors=800, training_blocks=500)
    with open_market(VERIFIERS[:1], "mainnet", price=1) as market:
        market.patience = 20_000
        if has_proxy:
            market.use_proxy(SOLVER, cap=DEFAULT_BOND)
        else:
            surplus = balances.spendable(market.state, account(SOLVER)) - DEFAULT_BOND - 2 * TOKEN
            assert market.step([(SOLVER, balances.Transfer(account(CHEAT), surplus))])[0].ok
        market.solver(SOLVER, bond=DEFAULT_BOND)
        # The value raises the stake until next to nothing is left of bond and cap.
        _, plain = estimate(market, plan)
        room = workers.spare_bond(market.state, account(SOLVER), workers.SOLVER) - plain.loss - 12 * TOKEN
        order, _ = estimate(market, plan._replace(value=room * 2 // 5))
        before = {name: market.wealth(name) for name in (SOLVER, SUBMITTER, ACCOMPLICE)}
        task = send(market, order)
        run_to_window(market, task)
        assert workers.locked(market.state, account(SOLVER), task) > 0.98 * DEFAULT_BOND

        for segment in range(1, segments + 2):
            demander = SUBMITTER if segment <= segments else ACCOMPLICE
            assert market.step([(demander, disputes.DemandState(task, segment, b""))])[0].ok
        market.run_to_status(task, "settled")
        assert sum(demand.answered for _, demand in disputes.DEMANDS.items(market.state)) == segments + 1
        gains = {name: market.wealth(name) - wealth for name, wealth in before.items()}
        assert gains[SOLVER] > 0 > max(gains[SUBMITTER], gains[ACCOMPLICE])


def measure_cost(version: int, plan: TaskTerms, bond: int, by_client: bool) -> int:
    """Return all that leaves the submitter's account for an honest task, transaction fees and holders included."""
    with open_market((), "mainnet", plan.limit, version=version) as market:
        market.solver(SOLVER)
        for name in VERIFIERS[:3]:
            market.verifier(name, bond=bond)
        if by_client:
            order, _ = estimate(market, plan)
        else:
            market.play(lambda: False, 5)
            order = market.order(SUBMITTER, plan)
        before = market.wealth(SUBMITTER)
        market.run_to_status(send(market, order), "settled")
        return before - market.wealth(SUBMITTER)


@pytest.mark.thorough(except_cases=["sampled"])
@pytest.mark.parametrize(
    ("plan", "bond"),
    [
        (SMALL, DEFAULT_BOND),
        (FULL, 2 * DEFAULT_BOND),
        (TaskTerms(fee=500 * TOKEN), DEFAULT_BOND),
    ],
    ids=["sampled", "full", "sampled and split"],
)
def test_an_honest_task_costs_within_two_percent_of_version_4(plan: TaskTerms, bond: int) -> None:
    """The baseline is the task as release 0.4.0 submits it, with one verifier whose bond is large enough."""
    released = measure_cost(4, plan, 3 * DEFAULT_BOND, by_client=False)
    assert measure_cost(DRAFT, plan, bond, by_client=True) == pytest.approx(released, rel=0.02)

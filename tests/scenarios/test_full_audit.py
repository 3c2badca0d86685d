"""Full audits with the shipped workers: every segment is replayed, whoever cheats, skips or leaves."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.harness.tasks import TaskTerms
from solvent.ml.adversaries.verifiers import VerifierStrategy
from solvent.runtime.codec import Record, replace
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import balances, proofs, system, tasks, treasury, workers
from solvent.runtime.pallets.proofs.reporting import on_verifier_lost
from solvent.runtime.pallets.proofs.sampling import take_share
from solvent.runtime.pallets.proofs.settlements import SETTLEMENTS
from solvent.runtime.pallets.proofs.storage import NoOpenShare
from solvent.runtime.parameters import TOKEN
from solvent.runtime.state import State

pytestmark = pytest.mark.extended

SUBMITTER, SOLVER, WATCHER = "//Submitter", "//Solver", "//Watcher"
VERIFIERS = tuple(f"//Verifier{number}" for number in range(4))
FULL = TaskTerms(audits=1, verifiers=3, full_audit=True)
EVERY_SEGMENT = list(range(1, 11))


@contextmanager
def open_market(verifiers: int = 3, seed: int = 1, rarity: int = 10**9) -> Iterator[PalletMarket]:
    """Yield a market with one solver and no whistleblower. An error is forced once in ``rarity`` audits."""
    funds = dict.fromkeys((SUBMITTER, SOLVER, WATCHER, *VERIFIERS), 500_000 * TOKEN)
    times = {"market": {"forced_rarity": rarity}}
    with PalletMarket(Rules.of(system.RULES_VERSION), "dev", funds, seed, parameters=times) as market:
        market.solver(SOLVER, bond=100_000 * TOKEN)
        for name in VERIFIERS[:verifiers]:
            market.verifier(name, bond=100_000 * TOKEN)
        market.step([(SUBMITTER, balances.Transfer(treasury.POT, 100_000 * TOKEN))])
        for _ in range(3):
            market.step()
        yield market
        market.check()


def replays(market: PalletMarket, task: bytes) -> dict[str, list[int]]:
    """Return the training segments of each verifier in the settlement record of a task that runs to its end."""
    assert market.run_until(task, *tasks.OVER).status == "settled"
    record = SETTLEMENTS.get(market.state, task)
    return {market.names[one.verifier]: [segment for segment in one.segments if segment] for one in record.replays}


def joined(shares: dict[str, list[int]]) -> list[int]:
    return sorted(segment for share in shares.values() for segment in share)


def audits(market: PalletMarket, task: bytes) -> list[proofs.Audit]:
    board = proofs.AUDITS.get(market.state, task)
    return list(board.audits) if board else []


def first_drawn(market: PalletMarket, task: bytes) -> str:
    market.run(lambda: bool(audits(market, task)))
    return market.names[audits(market, task)[0].verifier]


def lost(market: PalletMarket, task: bytes, name: str) -> int:
    return sum(one.amount for one in market.task(task).slashes if one.account == account(name))


def without(kind: type[Record]) -> Any:
    return lambda _, call: None if isinstance(call, kind) else call


def test_a_hundred_segments_and_three_verifiers_cost_at_most_two_point_three_trainings() -> None:
    with open_market() as market:
        task = market.submit(SUBMITTER, FULL._replace(segments=100, audits=2))
        shares = replays(market, task)
        assert joined(shares) == list(range(1, 101))
        assert sorted(map(len, shares.values())) == [33, 33, 34]
        record = market.task(task)
        paid = sum(one.amount for one in record.payments if one.role != "refund")
        assert 2 * record.estimate.solver_fee < paid <= record.estimate.escrow <= 2.3 * record.estimate.solver_fee
        assert not record.slashes


@pytest.mark.parametrize("segment", [1, 4, 7, 10])
def test_a_solver_that_plants_weights_in_one_segment_is_slashed(segment: int) -> None:
    with open_market(seed=segment) as market:
        market.set_conduct(SOLVER, false_segments=frozenset({segment}))
        task = market.submit(SUBMITTER, FULL)
        market.run(lambda: market.number > 8 and bool(market.task(task).slashes))
        record = market.task(task)
        assert [(one.account, one.amount) for one in record.slashes] == [(account(SOLVER), record.estimate.solver_lock)]


@pytest.mark.parametrize("omitted", [proofs.AcceptAudit, proofs.SubmitVerdict, proofs.OpenSample])
@pytest.mark.parametrize("verifiers", [3, 4], ids=["taken over", "replaced"])
def test_the_share_of_a_verifier_that_drops_out_is_replayed(verifiers: int, omitted: type[Record]) -> None:
    with open_market(verifiers) as market:
        task = market.submit(SUBMITTER, FULL)
        leaver = first_drawn(market, task)
        market.set_conduct(leaver, filter=without(omitted))
        shares = replays(market, task)
        assert joined(shares) == EVERY_SEGMENT
        assert set(shares) == set(VERIFIERS[:verifiers]) - {leaver}
        record, stakes = market.task(task), [one.stake for one in SETTLEMENTS.get(market.state, task).replays]
        assert sum(stakes) == 3 * record.estimate.verifier_lock
        assert [one.account for one in record.slashes] == [account(leaver)]
        assert (lost(market, task, leaver) == record.estimate.verifier_fee) == (omitted is proofs.OpenSample)


def test_a_false_segment_in_the_share_of_an_accomplice_that_leaves_is_found() -> None:
    with open_market() as market:
        market.set_conduct(SOLVER, false_segments=frozenset({2}))
        task = market.submit(SUBMITTER, FULL)
        market.run(lambda: bool(audits(market, task)))
        (accomplice,) = (market.names[audit.verifier] for audit in audits(market, task) if 2 in audit.required)
        market.set_conduct(accomplice, filter=without(proofs.SubmitVerdict))
        market.run(lambda: lost(market, task, SOLVER) > 0)
        assert lost(market, task, SOLVER) == market.task(task).estimate.solver_lock


def test_a_share_that_nobody_takes_keeps_the_task_open_until_a_verifier_returns() -> None:
    with open_market() as market:
        task = market.submit(SUBMITTER, FULL)
        leaver = first_drawn(market, task)
        for name in VERIFIERS[:3]:
            market.set_conduct(name, filter=without(proofs.AcceptAudit if name == leaver else proofs.TakeShare))
        assert not market.play(lambda: market.task(task).status in tasks.OVER, 300)
        assert sum(audit.status == "passed" for audit in audits(market, task)) == 2
        assert not [one for one in market.task(task).payments if one.role in ("solver", "verifier")]

        for name in VERIFIERS[:3]:
            market.set_conduct(name, filter=lambda _, call: call)
            market.wake(name)
        market.run_until(task, "settled", blocks=2_000)
        assert joined(replays(market, task)) == EVERY_SEGMENT


def test_a_verifier_that_skips_its_replays_loses_the_stake_of_its_whole_share() -> None:
    with open_market() as market:
        market.whistleblower(WATCHER, extra_segments=0)
        market.set_conduct(VERIFIERS[0], verifier=VerifierStrategy(replays=False))
        task = market.submit(SUBMITTER, FULL)
        shares = replays(market, task)
        assert (joined(shares), set(shares)) == (EVERY_SEGMENT, set(VERIFIERS[1:3]))
        assert lost(market, task, VERIFIERS[0]) == market.task(task).estimate.verifier_lock
        assert len(market.task(task).slashes) == 1


def test_a_whistleblower_finds_forced_errors_by_replaying_only_the_samples() -> None:
    with open_market(rarity=1) as market:
        watcher = market.whistleblower(WATCHER, extra_segments=0)
        before, task = market.wealth(WATCHER), market.submit(SUBMITTER, FULL)
        assert joined(replays(market, task)) == EVERY_SEGMENT
        jackpots = sum(one.jackpot for one in audits(market, task))
        assert 0 < jackpots - TOKEN < market.wealth(WATCHER) - before <= jackpots
        assert watcher.session.log.names().count("segment_replayed") == 1 + 3, "the initialisation, and the samples"
        assert not market.task(task).slashes


def test_a_sample_must_match_its_commitment() -> None:
    with open_market() as market:
        task = market.submit(SUBMITTER, FULL)
        who = first_drawn(market, task)
        market.set_conduct(who, filter=without(proofs.OpenSample))
        market.run(lambda: audits(market, task)[0].status == "called")
        (due,) = market.due(who)
        start, sampled = due.witnesses
        later = replace(sampled, leaves=(bytes(32), *sampled.leaves[1:]))
        wrong = [replace(due, witnesses=one) for one in ((start, later), (start,), (sampled, start), (start, start))]
        for call in (*wrong, replace(due, salt=bytes(32)), proofs.OpenWitness(task, due.root, due.salt)):
            assert market.chain.dry_run(who, call).code == "WrongSeal"
        assert market.chain.dry_run(who, due) is None
        assert [one.ok for one in market.step([(who, due)]) if one.who == who] == [True]
        assert market.chain.dry_run(who, proofs.TakeShare(task, bytes(32))).code == "NoOpenShare"


def test_a_verifier_that_has_lost_cannot_take_a_share_and_so_leave_for_a_fine() -> None:
    with open_market() as market:
        task = market.submit(SUBMITTER, FULL)
        leaver = first_drawn(market, task)
        for name in VERIFIERS[:3]:
            market.set_conduct(name, filter=without(proofs.AcceptAudit if name == leaver else proofs.TakeShare))
        loser = next(name for name in VERIFIERS if name != leaver)
        take = proofs.TakeShare(task, bytes(32))
        market.run(lambda: market.chain.dry_run(loser, take) is None)
        market.run(lambda: proofs.is_share_offered(proofs.AUDITS.get(market.state, task)))
        ctx = Context(State(market.state), market.number, market.clock, b"", b"")
        on_verifier_lost(ctx, task, account(loser), 1, account(SUBMITTER), by_silence=True)
        with pytest.raises(NoOpenShare, match="has lost a dispute"):
            take_share(ctx, account(loser), take)


def test_a_private_task_is_fully_audited_by_its_readers() -> None:
    with open_market(4) as market:
        shares = replays(market, market.submit(SUBMITTER, FULL._replace(readers=(SOLVER, *VERIFIERS[1:]))))
        assert (joined(shares), set(shares)) == (EVERY_SEGMENT, set(VERIFIERS[1:]))


def test_a_verifier_of_an_earlier_version_is_not_drawn() -> None:
    with open_market(4) as market:
        market.set_conduct(VERIFIERS[0], offline=True)
        market.step([(VERIFIERS[0], workers.Declare("verifier", 7))])
        task = market.submit(SUBMITTER, FULL._replace(verifiers=4))
        assert not market.play(lambda: market.number > 8 and market.task(task).status != "pooled", 50)
        market.step([(VERIFIERS[0], workers.Declare("verifier", 8))])
        market.run_until(task, "assigned", "training")

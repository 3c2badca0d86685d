"""Where the week, the endless search and what is placed meet, on the presets' amounts."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.tasks import TaskTerms
from solvent.runtime.pallets import blobs, proofs, tasks, workers
from solvent.runtime.pallets.proofs.board import AWAITED
from tests.runtime.pallets.blobs.preset_markets import HOLDERS, SOLVER, STRANGER, SUBMITTER, VERIFIER, phase, playing

WEEK = 2_800
DAY = WEEK // 7
FULL = TaskTerms(segments=2, interval=2, audits=1, full_audit=True)


@contextmanager
def short_week(preset: str) -> Iterator[PalletMarket]:
    with playing(
        preset, disputes={"clock_blocks": WEEK}, consensus={"epoch_slots": 100_000}, market={"forced_rarity": 2**31}
    ) as market:
        yield market


def wait(market: PalletMarket, blocks: int) -> None:
    market.play(lambda: False, blocks)


@pytest.mark.extended
@pytest.mark.thorough
def test_a_cheat_does_not_use_up_its_week_by_withholding_a_state() -> None:
    with short_week("testnet") as market:
        market.set_conduct(SOLVER, false_segments=(2,), shares=False, delivers=False)
        task = market.submit(SUBMITTER, TaskTerms(segments=2, interval=2, audits=2, readers=(SOLVER, VERIFIER)))
        market.run(lambda: AWAITED.contains(market.state, task))
        market.set_conduct(VERIFIER, offline=True)
        wait(market, 5 * DAY)
        market.set_conduct(SOLVER, delivers=True)
        market.run(lambda: phase(market, task) == "searching")
        wait(market, 2 * DAY)
        assert not [payment for payment in market.task(task).payments if payment.account == account(SOLVER)]
        assert workers.locked(market.state, account(SOLVER), task) > 0
        market.run(lambda: not workers.locked(market.state, account(SOLVER), task), WEEK)


@pytest.mark.extended
@pytest.mark.thorough
def test_an_endless_search_keeps_neither_room_nor_a_holders_bond_for_ever() -> None:
    with short_week("mainnet") as market:
        task = market.submit(SUBMITTER, FULL)
        market.run_to_status(task, "training")
        market.leave(VERIFIER)
        market.run(lambda: bool(phase(market, task)) and not tasks.awaits_model(market.state, task))
        market.set_conduct(SOLVER, offline=True)
        wait(market, 29 * DAY)
        assert blobs.status(market.state, task) == "placed"
        wait(market, 4 * DAY)
        assert not list(blobs.PLACEMENTS.keys(market.state))
        holders = (blobs.HOLDERS.get(market.state, account(name)) for name in HOLDERS)
        assert not any(holder.locked for holder in holders if holder)
        market.verifier(STRANGER)
        market.run_to_status(task, "settled", blocks=WEEK)


@pytest.mark.extended
@pytest.mark.thorough
def test_the_only_solver_gets_its_task_again_if_it_was_off_before_its_model_was_delivered() -> None:
    with short_week("testnet") as market:
        task = market.submit(SUBMITTER, FULL)
        market.run(lambda: bool(phase(market, task)))
        market.set_conduct(SOLVER, offline=True)
        market.run(lambda: phase(market, task) == "void")
        market.set_conduct(SOLVER, offline=False)
        ended = market.run_to_status(task, "settled", "expired")
        assert (ended.status, ended.solver) == ("settled", account(SOLVER))
        assert not list(proofs.LOSSES.keys(market.state))


@pytest.mark.extended
@pytest.mark.thorough
def test_a_verifier_that_comes_late_in_the_search_is_drawn_within_two_hours() -> None:
    with short_week("testnet") as market:
        task = market.submit(SUBMITTER, FULL)
        market.run_to_status(task, "training")
        market.leave(VERIFIER)
        wait(market, 20 * DAY)
        retry = workers.parameters(market.state).retry_blocks
        assert proofs.AUDITS.get(market.state, task).since - market.number <= retry + DAY // 16
        market.verifier(STRANGER)
        market.run(lambda: bool(proofs.AUDITS.get(market.state, task).audits), 2 * retry + DAY // 12 + 20)

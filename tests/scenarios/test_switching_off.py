"""Shipped workers that are switched off, or are told to finish first."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from solvent.ml.workers.outage.finishing import ask_to_finish
from solvent.ml.workers.outage.obligations import list_obligations
from solvent.ml.workers.service.session import HasLeft
from solvent.runtime.pallets import balances, workers
from solvent.runtime.parameters import TOKEN
from tests.scenarios.market import SHORT_CLOCKS, DirectChain, Market
from tests.scenarios.tiny import tiny_task
from tests.support.chain import account

pytestmark = pytest.mark.extended
SOLVER, VERIFIER, WHISTLE = "//Solver1", "//Verifier1", "//Whistle"


def list_duties(market: Market, name: str) -> list[str]:
    return [obligation.duty for obligation in list_obligations(market.state, account(name))]


def count_owned(market: Market, name: str) -> int:
    balance = market.chain.read(balances.ACCOUNTS, account(name))
    return int(balance.free + balance.held)


def open_market(folder: Path, is_cheating: bool) -> Market:
    """Return a market with a task, whose false proof a whistleblower disputes, or whose witness it bets on."""
    terms = {"challenge_blocks": 20, "reveal_blocks": 30} | ({} if is_cheating else {"forced_rarity": 1})
    market = Market(folder, DirectChain({"market": terms} | SHORT_CLOCKS))
    market.verifier(VERIFIER, "rubber-stamp" if is_cheating else "honest")
    market.solver(SOLVER, "wrong-rate" if is_cheating else "honest")
    market.whistleblower(WHISTLE, extra_segments=0)
    market.submit(tiny_task())
    return market


def stop_when(market: Market, name: str, is_due: Callable[[], bool]) -> None:
    """Switch a worker off before its first turn at which something is due."""
    worker = market.workers[name]
    turn, is_off = worker.turn, []

    def take_turn() -> bool:
        if not is_off and is_due():
            is_off.append(True)
        return not is_off and turn()

    worker.turn = take_turn  # type: ignore[method-assign]
    market.run(lambda: bool(is_off))


@pytest.mark.thorough(
    except_cases=[
        "//Solver1-move in dispute-True",
        "//Verifier1-answer a bet-False",
        "//Whistle-reveal its challenge-True",
    ]
)
@pytest.mark.parametrize(
    ("name", "duty", "is_cheating"),
    [
        (SOLVER, "have delivered the model", False),
        (SOLVER, "move in dispute", True),
        (VERIFIER, "open its witness", False),
        (VERIFIER, "answer a bet", False),
        (WHISTLE, "reveal its bet", False),
        (WHISTLE, "reveal its challenge", True),
        (WHISTLE, "move in dispute", True),
    ],
)
def test_nothing_is_lost_before_the_deadline(tmp_path: Path, name: str, duty: str, is_cheating: bool) -> None:
    market = open_market(tmp_path, is_cheating)
    stop_when(market, name, lambda: any(one.startswith(duty) for one in list_duties(market, name)))
    obligations, owned = list_obligations(market.state, account(name)), count_owned(market, name)
    move_fees = TOKEN // 100 if (name, duty) == (WHISTLE, "move in dispute") else 0  # it pays for its opponent's too
    market.run(lambda: count_owned(market, name) < owned - move_fees)
    assert market.chain.chain.number >= obligations[0].deadline
    at_stake = max(one.stake for one in obligations) + sum(one.bond for one in obligations)
    assert owned - count_owned(market, name) <= at_stake


@pytest.mark.parametrize("name", [SOLVER, VERIFIER, WHISTLE])
def test_a_worker_that_is_told_to_finish_stops_with_nothing_open(tmp_path: Path, name: str) -> None:
    market = open_market(tmp_path, is_cheating=False)
    market.run(lambda: bool(list_duties(market, name)))
    worker = market.workers[name]
    worker.session.folder.mkdir(parents=True, exist_ok=True)
    ask_to_finish(worker.session.folder)
    turn, left_with = worker.turn, []

    def take_turn() -> bool:
        try:
            return not left_with and turn()
        except HasLeft:
            left_with.append(list_duties(market, name))
            return False

    worker.turn = take_turn  # type: ignore[method-assign]
    market.run(lambda: bool(left_with))
    assert left_with == [[]]
    if name != WHISTLE:
        record = market.chain.read(workers.WORKERS, (account(name), "solver" if name == SOLVER else "verifier"))
        assert (record.capacity, record.completed, record.slashed) == (0, 1, 0)
        assert record.bond
        assert dict(worker.session.log.recent)["task_over"]["earned"]

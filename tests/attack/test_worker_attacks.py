"""Attacks on the attention of workers."""

from __future__ import annotations

import threading
from pathlib import Path

import pytest

from solvent.ml.workers.service.jobs import ThreadedJobs
from solvent.ml.workers.solving.training import Trainer
from solvent.runtime.pallets import disputes, proofs
from tests.scenarios.market import Market
from tests.scenarios.tiny import tiny_task
from tests.support.chain import account

SECONDS = 60.0


def phase_of(market: Market, name: bytes) -> str:
    board = market.chain.read(proofs.AUDITS, name)
    return board.phase if board else ""


def test_a_solver_in_a_long_training_still_answers_disputes_about_its_other_tasks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    market = Market(tmp_path)
    market.verifier("//Verifier1")
    solver = market.solver("//Solver1")
    first = market.submit(tiny_task())
    market.run(lambda: phase_of(market, first) == "window")
    salt, mallory = bytes(32), account("//Mallory")
    market.chain.chain.submit("//Mallory", disputes.Commit(first, disputes.commitment_of(first, 1, salt, mallory)))
    second = market.submit(tiny_task(1))
    market.run_until(second, "training")
    training, over = threading.Event(), threading.Event()

    def train_for_long(trainer: Trainer) -> bool:
        """As a training that is told to stop in the end."""
        training.set()
        assert over.wait(SECONDS)
        return False

    monkeypatch.setattr(Trainer, "train", train_for_long)
    runner = ThreadedJobs(1, solver.session.log)
    object.__setattr__(solver.session, "jobs", runner)
    solver.turn()
    assert training.wait(SECONDS)
    while phase_of(market, first) == "window":
        market.chain.chain.skip(1)
    market.chain.chain.submit("//Mallory", disputes.Reveal(0, 1, salt))
    for _ in range(4):
        solver.turn()
        runner.rest(SECONDS)
        if market.dispute().moves == 2:
            break
    assert market.dispute().defender == account("//Solver1")
    assert market.task(second).status == "training"
    assert market.dispute().moves == 2, "the root, and what it reveals: then it is the challenger's turn"
    over.set()
    runner.stop()

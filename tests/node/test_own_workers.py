"""A development node slows its empty blocks while its own workers need the time."""

from __future__ import annotations

import threading
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from solvent.node.own_workers import LONGEST_PAUSE, Slowdown
from solvent.node.service import Node
from solvent.rpc.views.sync_status import OLDEST_SECONDS
from solvent.runtime.codec import replace
from solvent.runtime.crypto import derive_seed
from solvent.runtime.pallets import system
from tests.runtime.market.market import SPEC, WHISTLEBLOWERS, Market
from tests.support.chain import account
from tests.support.node import poll_head, running_node

HOUR = 3600.0


@dataclass(frozen=True)
class Process:
    role: str
    account: bytes
    has_job: bool

    def is_busy(self) -> bool:
        return self.has_job


def watch(market: Market, role: str, who: str, is_busy: bool = True, is_finished: bool = False) -> Slowdown:
    process: Any = Process(role, account(who), is_busy)
    slowdown = Slowdown([process], lambda task_id, task: is_finished)
    assert slowdown.choose_pause(market.state, now=0.0) == 0
    return slowdown


def test_a_solver_keeps_its_task_for_many_times_the_nominal_deadline() -> None:
    market = Market(spec=replace(SPEC, training_blocks=60)).to_training()
    slowdown = watch(market, "solver", market.solver)
    nominal_seconds = market.record.deadline - system.CLOCK.get(market.state)
    now = 0.0
    while now < 15 * nominal_seconds:
        now += max(slowdown.choose_pause(market.state, now), 1.0)
        market.skip(1)
    assert market.record.status == "training"
    assert slowdown.choose_pause(market.state, HOUR) == LONGEST_PAUSE < OLDEST_SECONDS


def test_no_block_waits_for_an_idle_worker_or_for_the_duty_of_another() -> None:
    market = Market().to_training()
    assert watch(market, "solver", market.solver, is_busy=False).choose_pause(market.state, HOUR) == 0
    assert watch(market, "solver", "//Bob").choose_pause(market.state, HOUR) == 0


def test_a_verifier_gets_time_until_its_verdict() -> None:
    market = Market().to_opened()
    verifier = market.auditors("opened")[0]
    slowdown = watch(market, "verifier", verifier)
    assert slowdown.choose_pause(market.state, HOUR) == LONGEST_PAUSE
    market.give_verdict(verifier)
    assert slowdown.choose_pause(market.state, HOUR) == 0


@pytest.mark.parametrize(("is_finished", "pause"), [(False, LONGEST_PAUSE), (True, 0)])
def test_a_window_waits_only_for_a_whistleblower_that_has_not_finished(is_finished: bool, pause: float) -> None:
    market = Market().to_window()
    slowdown = watch(market, "whistleblower", WHISTLEBLOWERS[0], is_finished=is_finished)
    assert slowdown.choose_pause(market.state, HOUR) == pause
    assert watch(market, "solver", market.solver).choose_pause(market.state, HOUR) == 0


def test_a_pause_holds_back_empty_blocks_but_no_extrinsic(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    looks = threading.Semaphore(0)
    is_done = threading.Event()

    def choose_pause(node: Node) -> float:
        looks.release()
        return 0.0 if is_done.is_set() else HOUR

    monkeypatch.setattr(Node, "_choose_pause", choose_pause)
    monkeypatch.setattr("solvent.node.service.LOOK_SECONDS", 0.01)
    with running_node(tmp_path, seal_seconds=0.01) as (_, client):
        assert all(looks.acquire(timeout=60) for _ in range(5))
        assert client.head().number == 0
        assert client.submit_and_wait(derive_seed("//Alice"), "system", system.Remark(b"")).ok
        is_done.set()
        poll_head(client, 4)

"""Which of two workers with one key and role gives way, and when."""

from __future__ import annotations

import io
import sys
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from solvent.cli.worker.main import _fail
from solvent.ml.workers.registration import Offer, pause, refresh_registration
from solvent.ml.workers.resources.limits import Limits
from solvent.ml.workers.service.second_copy import (
    EXIT_STATUS,
    NEWCOMER_LIMIT,
    OVERWRITE_LIMIT,
    CopyWatch,
    MachineLock,
    SecondCopy,
)
from solvent.ml.workers.service.session import Session
from solvent.ml.workers.telemetry.event_log import EventLog
from solvent.runtime.pallets import system
from tests.scenarios.market import BOND, Market
from tests.support.node import ROOT

FIRST = Offer(10, BOND)
SECOND = Offer(10, BOND, max_window=10**6)
JOB = b"j" * 32


def start(market: Market, folder: Path) -> Session:
    folder.mkdir(exist_ok=True)
    return replace(market.session("//Solver1", "solver", Limits(2**30, 2**30), "honest"), folder=folder)


def test_the_later_copy_stops_and_pays_nothing_at_its_restarts(tmp_path: Path) -> None:
    market = Market(tmp_path)
    first = start(market, tmp_path / "first")
    second = start(market, tmp_path / "second")
    refresh_registration(first, "solver", FIRST)
    for _ in range(NEWCOMER_LIMIT):
        refresh_registration(second, "solver", SECOND)
        refresh_registration(first, "solver", FIRST)
    nonce = market.chain.read(system.NONCES, first.account)
    for _ in range(3):
        with pytest.raises(SecondCopy, match="another solver"):
            refresh_registration(second, "solver", SECOND)
        second = start(market, second.folder)
    assert market.chain.read(system.NONCES, first.account) == nonce
    for price in range(11, 13 + OVERWRITE_LIMIT):  # its own changes do not count
        refresh_registration(first, "solver", Offer(price, BOND))
    pause(first, "solver")
    refresh_registration(second, "solver", SECOND)
    assert second.metrics.record.capacity == SECOND.capacity


def test_a_copy_with_an_open_jobs_files_only_ceases_to_overwrite(tmp_path: Path) -> None:
    (tmp_path / JOB.hex()).mkdir()
    log = EventLog("solver", False, io.StringIO())
    watch = CopyWatch(tmp_path, "5F", log, None)
    for _ in range(NEWCOMER_LIMIT):
        assert watch.may_overwrite("solver", [JOB])
        watch.on_stated(FIRST, True)
    assert not any(watch.may_overwrite("solver", [JOB]) for _ in range(3))
    assert list(log.names()) == ["second_copy"]
    assert watch.may_overwrite("solver", []), "the other may be gone by now"
    watch.on_stated(FIRST, True)
    with pytest.raises(SecondCopy):
        watch.may_overwrite("solver", [])
    restarted = CopyWatch(tmp_path, "5F", log, None)
    assert restarted.may_overwrite("solver", [b"k" * 32]), "it may be the only one left for that job"


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has abstract sockets")
def test_a_lock_stops_an_equal_copy_unless_it_has_an_open_jobs_files(tmp_path: Path) -> None:
    log = EventLog("solver", False, io.StringIO())
    with closing(MachineLock(str(tmp_path))) as first, closing(MachineLock(str(tmp_path))) as second:
        assert first.try_acquire()
        watch = CopyWatch(tmp_path, "5F", log, second)
        with pytest.raises(SecondCopy, match="on this machine"):
            watch.require_alone("solver", [JOB])
        (tmp_path / JOB.hex()).mkdir()
        watch.require_alone("solver", [JOB])
        assert list(log.names()) == ["second_copy"]
        first.close()
        watch.require_alone("solver", [])
        assert not first.try_acquire()


@pytest.mark.parametrize("is_always_restarted", [False, True])
def test_no_shipped_supervisor_restarts_a_second_copy(is_always_restarted: bool) -> None:
    signals = [True]
    with pytest.raises(SystemExit) as raised:
        _fail(SecondCopy("another"), EventLog("solver", False, io.StringIO()), signals.pop, is_always_restarted)
    assert signals == ([] if is_always_restarted else [True]), "it waits for a signal"
    assert raised.value.code == EXIT_STATUS
    assert f"RestartPreventExitStatus={EXIT_STATUS}\n" in (ROOT / "deploy/systemd/solvent-worker@.service").read_text()

"""When a worker takes its next turn: at news, when something that was put off is due, and not before."""

from __future__ import annotations

import io
import threading
from contextlib import closing
from pathlib import Path
from queue import Queue

import pytest

from solvent.client import BlobFailed
from solvent.ml.workers.service import session as sessions
from solvent.ml.workers.service import wakeups
from solvent.ml.workers.service.session import Session, run
from solvent.ml.workers.service.wakeups import Notifications, watched_prefixes
from solvent.ml.workers.telemetry.event_log import EventLog
from solvent.rpc.methods.subscriptions import MAX_KEYS
from solvent.runtime.pallets import system, tasks, workers
from tests.scenarios.market import DirectChain, InlineJobs
from tests.support.chain import secret_key_of
from tests.support.node import running_node
from tests.support.waiting import until


class Clock(InlineJobs):
    """Time that passes only while the worker rests. ``rings`` are the moments at which something is to be told."""

    def __init__(self, *rings: float) -> None:
        self.now, self.rings = 0.0, list(rings)

    def rest(self, seconds: float) -> bool:
        until, due = self.now + seconds, min(self.rings, default=float("inf"))
        self.now = min(until, due)
        if due <= until:
            self.rings.remove(due)
        return due <= until


class LiveNotifications(Notifications):
    """News of a node that tells of changes."""

    def __init__(self) -> None:
        self.is_live = True


class RecordingWorker:
    """A worker that notes when it has its turns, and does nothing; ``acts`` are what it does in them."""

    def __init__(self, clock: Clock, notifications: Notifications | None, *acts: str) -> None:
        self.clock, self.acts, self.turns = clock, list(acts), list[float]()
        log = EventLog("sleeper", stream=io.StringIO())
        self.session = Session(
            DirectChain(),
            secret_key_of("//Solver1"),
            Path(),
            log,
            clock,
            stopped=lambda: not self.acts,
            notifications=notifications,
        )

    def turn(self) -> bool:
        self.turns.append(round(self.clock.now, 1))
        act = self.acts.pop(0)
        if act == "puts off":
            self.session.wake_timer.within(5.0)
        elif act == "asks for the clock":
            self.session.clock()
        elif act == "awaits a height":
            chain = self.session.chain
            blocks = 12_000 // chain.read(system.PARAMETERS).block.slot_milliseconds
            assert not self.session.wake_timer.has_reached(chain, chain.read(system.CLOCK) + blocks)
        return act == "works"

    def leave(self) -> None:
        """Nothing to do."""


def turns_of(
    monkeypatch: pytest.MonkeyPatch, notifications: Notifications | None, *acts: str, rings: tuple[float, ...] = ()
) -> list[float]:
    clock = Clock(*rings)
    for module in (sessions, wakeups):
        monkeypatch.setattr(module.time, "monotonic", lambda: clock.now)
    sleeper = RecordingWorker(clock, notifications, *acts, "")
    run(sleeper)
    return sleeper.turns


def test_a_worker_sleeps_until_it_is_notified(monkeypatch: pytest.MonkeyPatch) -> None:
    assert turns_of(monkeypatch, LiveNotifications(), "", "", rings=(7.5, 9.0)) == [0.0, 7.5, 9.0]


def test_a_worker_polls_in_case_a_notification_was_lost(monkeypatch: pytest.MonkeyPatch) -> None:
    assert turns_of(monkeypatch, LiveNotifications(), "") == [0.0, sessions.LONGEST_SLEEP]


@pytest.mark.parametrize(
    ("act", "next_turn"),
    [("works", 0.0), ("puts off", 5.0), ("asks for the clock", 2.0), ("awaits a height", 12.0)],
)
def test_a_worker_wakes_when_what_it_waits_for_may_have_arrived(
    monkeypatch: pytest.MonkeyPatch, act: str, next_turn: float
) -> None:
    assert turns_of(monkeypatch, LiveNotifications(), act) == [0.0, next_turn]


def test_without_notifications_a_worker_polls_for_blocks(monkeypatch: pytest.MonkeyPatch) -> None:
    assert turns_of(monkeypatch, None, "", "") == [0.0, 2.0, 4.0]


@pytest.mark.extended
def test_a_worker_is_notified_of_requests_for_blobs_that_it_keeps(tmp_path: Path) -> None:
    kept, strange, rings = b"k" * 32, b"s" * 32, Queue[None]()
    with running_node(tmp_path) as (_, client):
        for _ in range(3):  # the rules change with the first blocks, which is news, too
            client.submit_and_wait(secret_key_of("//Alice"), "system", system.Remark(b"a block"))
        with closing(Notifications(client, lambda: rings.put(None))) as notifications:
            notifications.keep([kept])
            for _ in ("the first word of the market", "that requests are heard"):
                rings.get(timeout=10)
            for root in (strange, kept):
                with pytest.raises(BlobFailed):
                    client.get_blob(root)
                client.submit_and_wait(secret_key_of("//Alice"), "system", system.Remark(b"a block"))
            rings.get(timeout=10)
            assert rings.empty(), "others' blobs are none of its business"


@pytest.mark.extended
@pytest.mark.thorough
def test_the_node_is_asked_for_wanted_blobs_only_after_it_has_reported_a_request(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    kept, rings, asked = b"k" * 32, Queue[None](), list[object]()
    with running_node(tmp_path) as (_, client):
        wanted = client.wanted_blobs
        monkeypatch.setattr(client, "wanted_blobs", lambda roots: asked.append(roots) or wanted(roots))
        with closing(Notifications(client, lambda: rings.put(None))) as notifications:
            notifications.keep([kept])
            while not notifications._hears_requests:
                rings.get(timeout=10)
            assert [notifications.find_wanted([kept]) for _ in range(3)] == [set()] * 3
            assert len(asked) == 1
            with pytest.raises(BlobFailed):
                client.get_blob(kept)
            client.submit_and_wait(secret_key_of("//Alice"), "system", system.Remark(b"a block"))
            while not notifications.find_wanted([kept]):
                rings.get(timeout=10)


@pytest.mark.extended
def test_closed_notifications_leave_no_thread_that_reconnects(tmp_path: Path) -> None:
    with running_node(tmp_path) as (_, client):
        earlier = set(threading.enumerate())
        with closing(Notifications(client, lambda: None)) as notifications:
            notifications.keep([])
            until(lambda: notifications.is_live and notifications._hears_requests)
            listeners = [thread for thread in set(threading.enumerate()) - earlier if "_subscribe" in thread.name]
        assert len(listeners) == 2
        until(lambda: not any(thread.is_alive() for thread in listeners))


def test_constantly_changing_state_wakes_no_worker() -> None:
    watched = watched_prefixes()
    assert len(watched) <= MAX_KEYS, "nodes would refuse the subscription, and workers would poll"
    assert "0x" + tasks.TASKS.prefix.hex() in watched
    assert "0x" + workers.PAUSED.prefix.hex() in watched
    assert "0x" + workers.LEASES.prefix.hex() not in watched
    assert "0x" + tasks.PROGRESS.prefix.hex() not in watched
    assert "0x" + tasks.TURNS.cursor.key.hex() not in watched

"""A client waits out a rate limit, and serves the nearest deadline first."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from types import SimpleNamespace

import pytest

from solvent.client import Client, RateLimited
from solvent.connection import pacing
from solvent.connection.pacing import DeadlineLock, Pacer, due_at
from solvent.node.service import Node
from solvent.rpc.transport.connections import ConnectionLimiter
from solvent.rpc.transport.settings import RpcLimits
from solvent.runtime.crypto import derive_seed
from tests.support.front import in_front_of
from tests.support.node import running_node


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    """The pacer's time, which passes only while it sleeps."""
    clock = SimpleNamespace(now=0.0, monotonic=lambda: clock.now)
    clock.sleep = lambda seconds: setattr(clock, "now", clock.now + seconds + 1e-6)
    monkeypatch.setattr(pacing, "time", clock)
    return clock


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Node, Client]]:
    with running_node(tmp_path_factory.mktemp("node")) as running:
        yield running


@pytest.mark.parametrize("limit", [5, 60, 300, 6000])
def test_a_busy_client_gets_nearly_all_of_an_unknown_rate_limit(clock: SimpleNamespace, limit: int) -> None:
    gate, pacer, served, refused = ConnectionLimiter(RpcLimits(rate=limit)), Pacer(), 0, 0
    while served < 2000 + limit:
        sent_at = pacer.admit()
        if gate.may_call("", clock.now):
            served += 1
        else:
            refused += 1
            pacer.on_refused(sent_at)
    assert 2000 / (clock.now / 60) > 0.9 * limit
    assert refused < served / 10


def test_pacing_ends_after_a_quiet_minute(clock: SimpleNamespace) -> None:
    pacer = Pacer()
    pacer.on_refused(pacer.admit(), retry_after=3)
    assert pacer.admit() > 3
    assert pacer.is_limiting
    clock.now = 100.0
    assert [pacer.admit() for _ in range(1000)] == [100.0] * 1000
    assert not pacer.is_limiting


def test_waiting_threads_go_in_the_order_of_their_deadlines() -> None:
    lock, order = DeadlineLock(), list[int]()

    def enter(deadline: int) -> None:
        with due_at(deadline), lock:
            order.append(deadline)

    threads = [threading.Thread(target=enter, args=(deadline,)) for deadline in (30, 10, 40, 20)]
    with lock:
        for thread in threads:
            thread.start()
        while len(lock) < len(threads):
            threads[0].join(0.001)
    for thread in threads:
        thread.join()
    assert order == [10, 20, 30, 40]


def test_only_the_refused_calls_of_a_batch_are_sent_again(
    running: tuple[Node, Client], clock: SimpleNamespace, monkeypatch: pytest.MonkeyPatch
) -> None:
    verdicts = [True, False, True, False, False, True, True]
    monkeypatch.setattr(ConnectionLimiter, "may_call", lambda *_: verdicts.pop(0))
    with Client(running[1].url) as client:
        assert client.batch([("system_name", []), ("system_chainType", [])] * 2) == ["solvent", "Development"] * 2
    assert not verdicts


def test_a_subscription_waits_out_the_limit(
    running: tuple[Node, Client], clock: SimpleNamespace, monkeypatch: pytest.MonkeyPatch
) -> None:
    verdicts = [False, False, True]
    monkeypatch.setattr(ConnectionLimiter, "may_call", lambda *_: verdicts.pop(0))
    with Client(running[1].url) as client, client.subscribe("chain_subscribeNewHeads") as heads:
        assert "number" in heads.next_within(10)


def test_a_client_gives_up_on_a_node_that_refuses_everything(
    running: tuple[Node, Client], clock: SimpleNamespace, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ConnectionLimiter, "may_call", lambda *_: False)
    with Client(running[1].url, rate_patience=30) as client, pytest.raises(RateLimited):
        client.head()
    assert 30 <= clock.now < 70


def test_calls_and_transfers_wait_out_the_limit_of_a_reverse_proxy(
    running: tuple[Node, Client], clock: SimpleNamespace, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("solvent.connection.blobs.BUSY_SECONDS", 0.001)
    with in_front_of(running[1].url) as front, Client(front.url) as client:
        front.statuses = [429, 429]
        assert client.genesis_hash() == running[1].genesis_hash()
        front.statuses = [429, 429]
        root = client.put_blob(b"data", derive_seed("//Alice"))
        front.statuses = [429, 429]
        assert client.get_blob(root) == b"data"

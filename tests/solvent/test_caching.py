"""A caching client reads many keys with one call per block, and never misses what it must see."""

from __future__ import annotations

import threading
from collections.abc import Iterator

import pytest

from solvent.client import Client, NodeUnreachable
from solvent.connection import storage_snapshots
from solvent.reads import caching
from solvent.reads.caching import CachingClient, last_known
from solvent.runtime.crypto import derive_seed, public_key
from solvent.runtime.pallets import balances, system
from tests.support.front import Front, in_front_of
from tests.support.node import running_node

ALICE, BOB = derive_seed("//Alice"), public_key(derive_seed("//Bob"))
ACCOUNTS = [bytes([number]) * 32 for number in range(40)]
QUERY, PAYMENT = "state_queryStorageAt", balances.Transfer(BOB, 1000)
Pair = tuple[CachingClient, Front]


@pytest.fixture(scope="module")
def direct(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Client]:
    with running_node(tmp_path_factory.mktemp("node"), seal_seconds=3600.0) as (_, client):
        yield client


@pytest.fixture
def pair(direct: Client, monkeypatch: pytest.MonkeyPatch) -> Iterator[Pair]:
    """A client whose calls are listed, and whose cache does not expire with time."""
    monkeypatch.setattr(caching, "FRESH_SECONDS", 3600.0)
    with in_front_of(direct.url) as front, CachingClient(Client(front.url, patience=0.0)) as client:
        yield client, front


@pytest.mark.parametrize(("most_keys", "calls"), [(1000, 1), (50, 2)])
def test_all_keys_in_use_are_fetched_together_at_a_new_block(
    pair: Pair, direct: Client, monkeypatch: pytest.MonkeyPatch, most_keys: int, calls: int
) -> None:
    client, front = pair
    monkeypatch.setattr(storage_snapshots, "MAX_KEYS_PER_CALL", most_keys)
    client.prefetch(balances.ACCOUNTS, [*ACCOUNTS, BOB])
    before = client.read(balances.ACCOUNTS, BOB).free
    assert [client.read(system.NONCES, one) for one in ACCOUNTS] == [None] * 40
    assert front.methods.count(QUERY) == 2, "one for each map"
    block = direct.submit_and_wait(ALICE, "balances", PAYMENT).block_hash
    client.refresh()
    front.methods.clear()
    assert client.read(balances.ACCOUNTS, BOB).free == before + PAYMENT.amount
    assert [client.read(system.NONCES, one, at=block) for one in ACCOUNTS] == [None] * 40
    assert front.methods == [QUERY] * calls


def test_a_large_value_that_was_read_once_is_not_fetched_at_every_block(
    pair: Pair, direct: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    client, front = pair
    monkeypatch.setattr(storage_snapshots, "SMALL_BYTES", 100)
    calls = []
    for _ in range(3):
        direct.submit_and_wait(ALICE, "balances", PAYMENT)
        client.refresh()
        front.methods.clear()
        assert client.read(system.CLOCK) == direct.read(system.CLOCK)
        assert client.read(system.PARAMETERS) == direct.read(system.PARAMETERS)
        calls.append(len(front.methods))
    assert calls == [2, 2, 1]


def test_the_effects_of_a_call_are_seen_by_its_thread_and_by_new_ones(direct: Client) -> None:
    with CachingClient(Client(direct.url)) as client:
        seen = [client.read(balances.ACCOUNTS, BOB).free]

        def look() -> None:
            seen.append(client.read(balances.ACCOUNTS, BOB).free)

        for is_new in (False, True) * 3:
            assert client.submit_and_wait(ALICE, "balances", PAYMENT).ok
            thread = threading.Thread(target=look)
            thread.start() if is_new else thread.run()
            if is_new:
                thread.join()
        assert seen == [seen[0] + count * PAYMENT.amount for count in range(7)]


def test_a_block_that_another_subscription_announced_is_seen(direct: Client) -> None:
    with CachingClient(Client(direct.url)) as client:
        for _ in range(3):
            client.read(system.CLOCK)
            outcome = direct.submit_and_wait(ALICE, "balances", PAYMENT)
            client.catch_up(outcome.block_hash)
            assert client.head().number == outcome.block_number == client.read(system.NUMBER)


def test_a_nonce_that_another_program_used_is_skipped(direct: Client) -> None:
    with CachingClient(Client(direct.url)) as client:
        senders = (client, direct, client, client)
        nonces = [one.submit(ALICE, "system", system.Remark(bytes([at]))) for at, one in enumerate(senders)]
        assert [one.nonce - nonces[0].nonce for one in nonces] == [0, 1, 2, 3]
        assert client.wait(nonces[-1]).ok


def test_known_values_can_be_read_without_the_node(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    client, front = pair
    known, front.is_down = client.read(system.PARAMETERS), True
    monkeypatch.setattr(caching, "FRESH_SECONDS", 0.0)
    with last_known():
        assert client.read(system.PARAMETERS) == known
    with pytest.raises(NodeUnreachable):
        client.read(system.PARAMETERS)

"""A client with several nodes leaves one that fails it, stays on its chain, and repeats no effect."""

from __future__ import annotations

import shutil
import threading
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from solvent.client import Client, ExtrinsicExpired, NodeUnreachable
from solvent.connection import blob_reupload
from solvent.runtime.crypto import derive_seed, public_key
from solvent.runtime.pallets import balances, system
from tests.support.front import Front, in_front_of
from tests.support.node import running_node

ALICE, BOB = derive_seed("//Alice"), public_key(derive_seed("//Bob"))
SUBMIT, REMARK, PAYMENT = "author_submitExtrinsic", system.Remark(b""), balances.Transfer(BOB, 1000)
QUIET = {"seal_seconds": 3600.0}
Pair = tuple[Client, Front, Front]


@pytest.fixture(scope="module")
def direct(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Client]:
    with running_node(tmp_path_factory.mktemp("node"), **QUIET) as (_, client):
        for _ in range(6):
            client.submit_and_wait(ALICE, "system", REMARK)
        yield client


@pytest.fixture
def pair(direct: Client, monkeypatch: pytest.MonkeyPatch) -> Iterator[Pair]:
    """A client that uses the first of two ways to one chain."""
    monkeypatch.setattr("solvent.extrinsics.waiter.RESUBMIT_SECONDS", 0.01)
    with (
        in_front_of(direct.url) as first,
        in_front_of(direct.url) as second,
        Client(f"{first.url}, {second.url}/", patience=0.0) as client,
    ):
        client.head()
        assert (client.url, client.active_url) == (f"{first.url},{second.url}", first.url)
        yield client, first, second


def review(client: Client) -> None:
    """Do the health check that is due every few seconds."""
    client._transport.failover._review(float("inf"))


def funds(client: Client) -> int:
    return int(client.read(balances.ACCOUNTS, BOB).free)


def test_a_dead_node_is_left_and_the_client_stays_with_the_next(pair: Pair) -> None:
    client, first, second = pair
    first.is_down = True
    assert client.submit_and_wait(ALICE, "system", REMARK).ok
    first.is_down = False
    review(client)
    assert client.active_url == second.url


@pytest.mark.parametrize(
    ("health", "is_left"),
    [
        ({"problems": ["the node has no peers"]}, True),
        ({"problems": ["it has no peers"]}, True),  # release 0.1.0
        ({"problems": ["it is catching up with its peers"]}, True),
        ({"problems": ["the best block is 90 seconds old"]}, True),
        ({"best": 1, "finalized": 1}, True),
        ({"best": 10**6, "finalized": 1}, True),  # it builds a fork of its own
        ({"problems": ["the clock is 9 seconds ahead; synchronize it with NTP"]}, False),
    ],
)
def test_a_node_that_answers_is_left_if_it_is_cut_off(pair: Pair, health: dict[str, Any], is_left: bool) -> None:
    client, first, second = pair
    first.health = health
    review(client)
    assert client.active_url == (second if is_left else first).url


def test_nodes_whose_health_page_is_hidden_are_asked_by_rpc(pair: Pair) -> None:
    client, first, second = pair
    first.is_down, second.health = True, None
    assert client.call("system_name") == "solvent"
    assert "system_health" in second.methods


def test_the_error_names_what_is_wrong_with_each_node(pair: Pair) -> None:
    client, first, second = pair
    first.is_down, second.health = True, {"finalized": 1}
    with pytest.raises(NodeUnreachable, match=f"{first.url}: HTTP 502.*{second.url}: it has finalized 1 blocks"):
        client.head()


def test_another_genesis_is_never_used(pair: Pair) -> None:
    client, first, _ = pair
    client._transport.failover._genesis, first.is_down = "0x" + "11" * 32, True
    with pytest.raises(NodeUnreachable, match="another chain, whose genesis"):
        client.head()


@pytest.mark.extended
def test_another_development_chain_is_never_used_even_if_it_is_longer(direct: Client, tmp_path: Path) -> None:
    with running_node(tmp_path, **QUIET) as (_, other), in_front_of(direct.url) as first:
        while other.head().number < direct.head().number + 5:
            other.submit_and_wait(ALICE, "system", system.Remark(b"other"))
        with Client([first.url, other.url], patience=0.0) as client:
            assert client.head() == direct.head()
            first.is_down = True
            with pytest.raises(NodeUnreachable, match="another chain, whose block"):
                client.head()


def test_an_extrinsic_whose_response_was_lost_takes_effect_once(pair: Pair) -> None:
    client, first, _ = pair
    before, first.dies_after = funds(client), SUBMIT
    assert client.submit_and_wait(ALICE, "balances", PAYMENT).ok
    client.submit_and_wait(ALICE, "system", REMARK)
    assert funds(client) == before + PAYMENT.amount


def test_a_call_that_is_repeated_after_an_outage_takes_effect_once(pair: Pair) -> None:
    client, first, second = pair
    before, first.dies_after, second.is_down = funds(client), SUBMIT, True
    with pytest.raises(NodeUnreachable):
        client.submit(ALICE, "balances", PAYMENT)
    second.is_down = False
    assert client.submit_and_wait(ALICE, "balances", PAYMENT).ok
    assert funds(client) == before + PAYMENT.amount
    assert client.submit_and_wait(ALICE, "balances", PAYMENT).ok
    assert funds(client) == before + 2 * PAYMENT.amount, "the third call is a payment of its own"


def test_an_extrinsic_that_only_the_dead_node_had_keeps_its_nonce(pair: Pair) -> None:
    client, first, _ = pair
    first.swallows = SUBMIT
    lost = client.submit(ALICE, "balances", PAYMENT)
    first.is_down = True
    later = client.submit(ALICE, "system", REMARK)
    assert later.nonce == lost.nonce + 1
    assert client.wait(later).ok
    assert client.wait(lost, timeout=0).ok


def test_an_extrinsic_whose_nonce_went_to_another_expires(pair: Pair, direct: Client) -> None:
    client, first, _ = pair
    first.swallows = SUBMIT
    lost = client.submit(ALICE, "balances", PAYMENT)
    direct.submit_and_wait(ALICE, "system", REMARK)
    first.is_down = True
    with pytest.raises(ExtrinsicExpired, match="another extrinsic was finalized"):
        client.wait(lost)


@pytest.mark.thorough
@pytest.mark.extended
@pytest.mark.parametrize("platform", ["linux", "darwin"])
def test_blobs_and_subscriptions_move_to_the_next_node(
    platform: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(blob_reupload, "sys", SimpleNamespace(platform=platform))
    with running_node(tmp_path / "first", **QUIET) as (_, client):
        client.submit_and_wait(ALICE, "system", REMARK)
    shutil.copytree(tmp_path / "first", tmp_path / "second")
    monkeypatch.setattr(blob_reupload, "HELD_FILES", 2)
    blobs = [bytes([mark]) * size for mark, size in enumerate((100_000, 100_000, 100_000, 10))]
    kept, deleted = tmp_path / "kept", tmp_path / "deleted"
    kept.write_bytes(blobs[0])
    deleted.write_bytes(blobs[1])
    with running_node(tmp_path / "second", **QUIET) as (_, second), ExitStack() as dying:
        _, first = dying.enter_context(running_node(tmp_path / "first", **QUIET))
        with (
            Client([first.url, second.url]) as client,
            client.subscribe("chain_subscribeNewHeads", reconnect=True) as heads,
        ):
            roots = [client.put_blob(one, ALICE) for one in (kept, deleted, *blobs[2:])]
            deleted.unlink()
            heads.next_within(10)
            dying.close()
            heads.next_within(10)
            assert heads.missed is not None
            for thread in threading.enumerate():
                if thread.name == "republishing":
                    thread.join()
            assert [second.get_blob(root) for root in roots] == blobs

"""What a node that is behind knows and prints of it."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from solvent.chain.network_node import ChainNode
from solvent.chain.sync.block_sync import PeerState
from solvent.cli.node.status_lines import describe_sync
from solvent.node.sync_watch import WINDOW_SECONDS, SyncWatch
from tests.support.passive_network import PassiveNetwork
from tests.support.validators import START


@pytest.fixture
def network(tmp_path: Path) -> Iterator[PassiveNetwork]:
    with PassiveNetwork(tmp_path, ["Alice"]) as network:
        yield network


def report(chain: ChainNode, **heights: int) -> None:
    chain.sync.peers.update({peer: PeerState(height, bytes(32), height) for peer, height in heights.items()})


def test_a_stale_node_without_peers_is_not_synced_but_still_authors(network: PassiveNetwork) -> None:
    watch = SyncWatch(network.nodes["Alice"].chain)
    assert watch.get_state(network.now).is_syncing
    network.run(10)
    assert not watch.get_state(network.now).is_syncing
    assert describe_sync(watch.get_state(network.now)) == ""
    assert describe_sync(watch.get_state(network.now + 3600)) == "not synced, waiting for peers"


def test_one_peer_is_believed_only_by_a_stale_node(network: PassiveNetwork) -> None:
    chain = network.nodes["Alice"].chain
    network.run(10)
    report(chain, new=0, newer=0, ahead=1000)
    assert not SyncWatch(chain).get_state(network.now).is_syncing
    assert describe_sync(SyncWatch(chain).get_state(network.now + 3600)) == "syncing to #1000"


def test_the_target_stays_when_a_request_to_the_only_peer_has_failed(network: PassiveNetwork) -> None:
    chain = network.nodes["Alice"].chain
    chain.sync.peers["slow"] = PeerState(best_number=0, best_hash=bytes(32), finalized_number=600)
    assert describe_sync(SyncWatch(chain).get_state(network.now)) == "syncing to #600"


def test_the_remaining_time_allows_for_a_moving_target_and_ends_with_the_progress(
    network: PassiveNetwork, monkeypatch: pytest.MonkeyPatch
) -> None:
    chain = network.nodes["Alice"].chain
    watch = SyncWatch(chain)
    report(chain, peer=6100)
    watch.look(START)
    assert not watch.get_state(START).is_advancing

    monkeypatch.setattr(chain.ledger, "head_number", 200)
    report(chain, peer=6200)
    watch.look(START + 10)
    assert watch.get_state(START + 10).is_advancing
    assert describe_sync(watch.get_state(START + 10)) == "syncing to #6200, about 10 minutes left"

    later = START + 10 + WINDOW_SECONDS
    watch.look(later)
    assert not watch.get_state(later).is_advancing
    assert watch.get_state(later).remaining_seconds is None

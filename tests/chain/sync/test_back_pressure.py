"""A peer that is faster than the importer: each block is downloaded once, and few responses are kept."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from solvent.bench.network.producer import Producer
from solvent.bench.network.sync import build_genesis_file, count_downloads, fresh_ledger
from solvent.chain.ledger import Ledger
from solvent.chain.network import serve
from solvent.chain.network.messages import MAX_RANGE
from solvent.chain.network_node import ChainNode
from solvent.chain.sync.block_sync import MAX_RANGES

pytestmark = pytest.mark.extended

BLOCKS = 3 * MAX_RANGE + 10
GENESIS, SIGNERS = build_genesis_file()


@pytest.fixture(scope="module")
def peer() -> Iterator[Ledger]:
    with fresh_ledger(GENESIS) as (database, ledger):
        Producer(ledger, database, SIGNERS).skip(BLOCKS)
        yield ledger


def test_each_block_is_downloaded_once(peer: Ledger) -> None:
    assert count_downloads(GENESIS, peer) == BLOCKS


def test_responses_of_one_large_block_each_do_not_pile_up(peer: Ledger, monkeypatch: pytest.MonkeyPatch) -> None:
    def require_few_kept(node: ChainNode, downloaded: int) -> None:
        in_importer = 2
        assert downloaded - node.ledger.head_number <= MAX_RANGES + 1 + in_importer

    monkeypatch.setattr(serve, "MAX_RESPONSE_BYTES", 1)
    assert count_downloads(GENESIS, peer, require_few_kept) == BLOCKS


def test_orphans_that_fill_the_queue_do_not_stop_the_sync(peer: Ledger) -> None:
    with fresh_ledger(GENESIS) as (database, fork):
        producer = Producer(fork, database, SIGNERS, slot=5_000)
        orphans = [producer.grow().block for _ in range(2 * MAX_RANGE + 1)][1:]

    def send_orphans(node: ChainNode, downloaded: int) -> None:
        if downloaded == MAX_RANGE:
            for block in orphans:
                node.importer.submit(block, "peer", node.clock.start_of(producer.slot))

    assert count_downloads(GENESIS, peer, send_orphans) == BLOCKS

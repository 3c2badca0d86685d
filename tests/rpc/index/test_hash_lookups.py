"""An extrinsic is found by its hash exactly if the node stores its block."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from solvent.chain.storage.db import Database
from solvent.rpc.errors import UnknownBlock
from solvent.rpc.index import hash_lookups
from solvent.rpc.index.follower import Indexes
from solvent.rpc.methods.registry import TABLE
from solvent.runtime.crypto import public_key
from tests.rpc.view import View
from tests.support.ledger import ALICE, BOB, DevChain


@pytest.fixture(autouse=True)
def small_slices(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(hash_lookups, "SLICE_ROWS", 3)
    monkeypatch.setattr(hash_lookups, "SLICE_BLOCKS", 2)


@pytest.fixture
def chain(tmp_path: Path) -> Iterator[DevChain]:
    with DevChain(tmp_path / "db") as chain:
        yield chain


def add_blocks(chain: DevChain, count: int) -> dict[bytes, int]:
    """Seal blocks of two transfers, and return each transfer's height by its hash."""
    heights = {}
    for _ in range(count):
        hashes = [chain.transfer(ALICE, public_key(BOB), amount) for amount in (1, 2)]
        heights |= dict.fromkeys(hashes, chain.seal().header.number)
    return heights


def find_heights(indexes: Indexes, heights: dict[bytes, int]) -> list[int]:
    """Return the blocks whose transfers the index finds, once it is up to date."""
    while indexes.advance():
        pass
    found = {hash_: place[0] for hash_ in heights if (place := indexes.extrinsic(hash_))}
    assert found == {hash_: height for hash_, height in heights.items() if height in found.values()}
    assert len(list(indexes.rows(b"x"))) == len(list(indexes.rows(b"X"))) == len(found)
    return sorted(set(found.values()))


def skip_blocks(chain: DevChain, numbers: range) -> dict[int, dict[bytes, bytes]]:
    """Remove blocks and their outcomes, as a warp sync leaves them. Return what downloading each one writes."""
    downloads = {}
    for number in numbers:
        hash_ = chain.ledger.hash_at(number)
        downloads[number] = {b"b" + hash_: chain.database.get(b"b" + hash_)}
        chain.database.write({b"b" + hash_: None, b"o" + hash_: None})
    return downloads


def test_downloaded_blocks_are_indexed_as_they_arrive_and_across_a_restart(chain: DevChain, tmp_path: Path) -> None:
    heights = add_blocks(chain, 7)
    downloads = skip_blocks(chain, range(1, 6))
    with closing(Indexes(tmp_path / "index", chain.ledger)) as indexes:
        assert find_heights(indexes, heights) == [6, 7]
        chain.database.write(downloads[5] | downloads[4])
        assert find_heights(indexes, heights) == [4, 5, 6, 7]
    chain.database.write(downloads[3] | downloads[2] | downloads[1])
    with closing(Indexes(tmp_path / "index", chain.ledger)) as indexes:
        assert find_heights(indexes, heights) == [1, 2, 3, 4, 5, 6, 7]

        heights |= add_blocks(chain, 3)
        downloads = skip_blocks(chain, range(8, 10))  # a second warp sync
        assert find_heights(indexes, heights) == [1, 2, 3, 4, 5, 6, 7, 10]
        chain.database.write(downloads[9] | downloads[8])
        assert find_heights(indexes, heights) == list(range(1, 11))


def test_pruning_removes_the_lookups_and_keeps_the_other_rows(chain: DevChain, tmp_path: Path) -> None:
    heights = add_blocks(chain, 5)
    view = View(chain, tmp_path)
    with closing(view.indexes) as indexes:
        assert find_heights(indexes, heights) == [1, 2, 3, 4, 5]
        history = set(indexes.rows(b"a"))
        chain.ledger.store.block_window = 2
        heights |= add_blocks(chain, 1)
        assert find_heights(indexes, heights) == [4, 5, 6]
        assert history <= set(indexes.rows(b"a"))
        assert indexes.counter("extrinsics") == 12

        oldest, *_, newest = (f"0x{hash_.hex()}" for hash_ in heights)
        for method in ("explorer_search", "explorer_extrinsic", "explorer_storedExtrinsic"):
            assert TABLE.call(view, method, [newest])
            with pytest.raises(UnknownBlock, match="may be in a block that this node has pruned"):
                TABLE.call(view, method, [oldest])
            assert not TABLE.call(view, method, [oldest[:16] + "77" * 25])  # an unknown hash that begins alike
        assert TABLE.call(view, "explorer_search", ["no such name"]) == []


def test_a_node_that_warped_and_then_pruned_does_not_deny_a_pruned_extrinsic(chain: DevChain, tmp_path: Path) -> None:
    heights = add_blocks(chain, 5)
    skip_blocks(chain, range(1, 3))
    view = View(chain, tmp_path)
    with closing(view.indexes) as indexes:
        assert find_heights(indexes, heights) == [3, 4, 5]
        chain.ledger.store.block_window = 2
        heights |= add_blocks(chain, 1)
        assert find_heights(indexes, heights) == [4, 5, 6]
        pruned = next(f"0x{hash_.hex()}" for hash_, height in heights.items() if height == 3)
        for method in ("explorer_search", "explorer_extrinsic", "explorer_storedExtrinsic"):
            with pytest.raises(UnknownBlock, match="may be in a block that this node has pruned"):
                TABLE.call(view, method, [pruned])


def test_the_index_of_an_earlier_release_loses_the_lookups_of_pruned_blocks(chain: DevChain, tmp_path: Path) -> None:
    heights = add_blocks(chain, 5)
    with closing(Indexes(tmp_path / "index", chain.ledger)) as indexes:
        find_heights(indexes, heights)
    with closing(Database(tmp_path / "index")) as database:
        database.write({key: None for letter in (b"X", b"Z") for key, _ in database.range(letter)})
    chain.ledger.store.block_window = 2
    heights |= add_blocks(chain, 1)
    with closing(Indexes(tmp_path / "index", chain.ledger)) as indexes:
        assert find_heights(indexes, heights) == [4, 5, 6]

"""The blob store: verified, resumable, bounded, and never without a blob that the chain still needs."""

from __future__ import annotations

import os
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from solvent.node.blobs import incomplete
from solvent.node.blobs.errors import BlobBusy, BlobError, BlobMismatch, BlobOffsetMismatch, BlobQuotaExceeded
from solvent.node.blobs.store import BlobStore
from solvent.node.blobs.units import UnitHasher
from solvent.runtime.commitments import tensor_root
from tests.node.blobs.stores import put

MIB = 1024 * 1024


def store(folder: Path, capacity: int = MIB, account: int = MIB, pinned: tuple[bytes, ...] = ()) -> BlobStore:
    return BlobStore(folder, capacity, account, lambda owners: set(pinned))


def read(blobs: BlobStore, root: bytes) -> bytes:
    size = blobs.size(root)
    assert size is not None
    return b"".join(blobs.read(root, 0, size))


@given(st.binary(max_size=10_000), st.lists(st.integers(1, 5000), min_size=1, max_size=5))
def test_the_root_does_not_depend_on_how_the_bytes_arrive(data: bytes, cuts: list[int]) -> None:
    hasher, start, turn = UnitHasher(), 0, 0
    while start < len(data):
        hasher.update(data[start : start + cuts[turn % len(cuts)]])
        start += cuts[turn % len(cuts)]
        turn += 1
    assert hasher.finish() == tensor_root(data)


@pytest.mark.parametrize("size", [0, 1, 4095, 4096, 4097, 300_000])
def test_a_blob_is_read_back_whole_and_in_ranges(tmp_path: Path, size: int) -> None:
    blobs, data = store(tmp_path), bytes(index % 251 for index in range(size))
    root = put(blobs, data)
    assert read(blobs, root) == data
    assert b"".join(blobs.read(root, size // 3, size // 2)) == data[size // 3 : size // 2]


def test_uploads_and_fetches_together_leave_a_reserve_for_the_database(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    disk = SimpleNamespace(total=4_000_000, free=2_000_000)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: disk)
    blobs = BlobStore(tmp_path, 10**9, 10**9)
    partial_blob = blobs.begin_fetch(b"f" * 32, 400_000)
    upload = blobs.begin(b"a" * 32, 400_000, "alice", 0)
    with pytest.raises(BlobQuotaExceeded, match="free space on the node's disk"):
        blobs.begin(b"b" * 32, 400_000, "bob", 0)
    put(blobs, bytes(100_000))
    upload.discard()
    blobs.end_fetch(partial_blob, False)
    disk.free = 1000
    with pytest.raises(BlobQuotaExceeded, match="free space on the node's disk"):
        put(blobs, b"more")
    assert blobs.size(tensor_root(bytes(100_000))) == 100_000, "nothing is evicted in vain"


def test_what_is_owed_may_take_the_reserve_down_to_a_floor(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    disk = SimpleNamespace(total=2**40, free=900 * 2**20)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: disk)
    blobs = BlobStore(tmp_path, 10**9, 10**9, is_owing=lambda owner: owner == "solver")
    assert (blobs.room(), blobs.reservable(), blobs.is_limited_by_disk()) == (0, (900 - 64) * 2**20, True)
    with pytest.raises(BlobQuotaExceeded, match="no room for 4 bytes"):
        put(blobs, b"data", "alice")
    put(blobs, b"state", "solver")
    disk.free = 64 * 2**20
    with pytest.raises(BlobQuotaExceeded, match="free space on the node's disk"):
        put(blobs, b"another state", "solver")
    disk.free = 2**39
    assert not blobs.is_limited_by_disk()


def test_blobs_are_found_again_after_a_restart_with_their_owner(tmp_path: Path) -> None:
    root = put(store(tmp_path), b"hello", "alice")
    again = store(tmp_path)
    assert read(again, root) == b"hello"
    assert (again.used("alice"), again.used("bob")) == (5, 0)


def test_bytes_with_a_wrong_hash_are_discarded(tmp_path: Path) -> None:
    blobs = store(tmp_path)
    upload = blobs.begin(bytes(32), 5, "alice", 0)
    upload.write(b"hello")
    with pytest.raises(BlobMismatch, match=tensor_root(b"hello").hex()):
        list(upload.verify())
    assert blobs.size(bytes(32)) is None
    assert blobs.partial_size(bytes(32)) == 0
    assert blobs.used() == 0


def test_an_interrupted_upload_resumes_even_after_a_restart(tmp_path: Path) -> None:
    data = bytes(range(256)) * 100
    root = tensor_root(data)
    upload = store(tmp_path).begin(root, len(data), "alice", 0)
    upload.write(data[:10_000])
    upload.suspend()
    blobs = store(tmp_path)
    assert blobs.partial_size(root) == 10_000
    with pytest.raises(BlobOffsetMismatch) as caught:
        blobs.begin(root, len(data), "alice", 9_999)
    assert caught.value.offset == 10_000
    upload = blobs.begin(root, len(data), "alice", 10_000)
    upload.write(data[10_000:])
    list(upload.verify())
    upload.sync()
    upload.finish()
    assert read(blobs, root) == data


def test_an_upload_is_hashed_as_it_arrives_and_not_read_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    blobs = store(tmp_path)
    data = bytes(range(256)) * 2_000
    with monkeypatch.context() as patch:
        patch.delattr(incomplete, "read_pieces")
        root = put(blobs, data)
    assert read(blobs, root) == data


@pytest.mark.parametrize("interrupted_after", [None, 1, 2])
def test_pieces_of_zeros_are_not_written(tmp_path: Path, interrupted_after: int | None) -> None:
    pieces = [b"header", bytes(250_000), b"\0" * 40_000 + b"x", bytes(250_000)]
    data = b"".join(pieces)
    root = tensor_root(data)
    blobs = store(tmp_path)
    upload = blobs.begin(root, len(data), "alice", 0)
    for index, piece in enumerate(pieces):
        upload.write(piece)
        if index == interrupted_after:
            upload.suspend()
            upload = blobs.begin(root, len(data), "alice", upload.offset)
    list(upload.verify())
    upload.finish()
    assert read(blobs, root) == data

    probe = tmp_path / "probe"
    probe.touch()
    os.truncate(probe, MIB)
    has_holes = probe.stat().st_blocks == 0
    assert blobs.path(root).stat().st_blocks * 512 < len(data) / 2 or not has_holes


def test_more_bytes_than_announced_are_refused(tmp_path: Path) -> None:
    upload = store(tmp_path).begin(bytes(32), 3, "alice", 0)
    with pytest.raises(BlobError, match="announced 3"):
        upload.write(b"four")
    upload.discard()


def test_two_uploads_of_one_blob_do_not_mix(tmp_path: Path) -> None:
    blobs = store(tmp_path)
    upload = blobs.begin(bytes(32), 3, "alice", 0)
    with pytest.raises(BlobBusy):
        blobs.begin(bytes(32), 3, "bob", 0)
    upload.suspend()
    blobs.begin(bytes(32), 3, "bob", 0).discard()


def test_an_account_has_a_quota_that_uploads_count_against(tmp_path: Path) -> None:
    blobs = store(tmp_path, capacity=1000, account=100)
    put(blobs, bytes(60))
    upload = blobs.begin(bytes(32), 40, "alice", 0)
    with pytest.raises(BlobQuotaExceeded, match="per account"):
        blobs.begin(bytes([1]) * 32, 1, "alice", 0)
    upload.discard()
    put(blobs, b"\x01" * 60, "bob")


def test_the_least_recently_used_blob_is_evicted(tmp_path: Path) -> None:
    blobs = store(tmp_path, capacity=100)
    first, second = put(blobs, b"1" * 40), put(blobs, b"2" * 40)
    read(blobs, first)
    third = put(blobs, b"3" * 40)
    assert (blobs.size(first), blobs.size(second), blobs.size(third)) == (40, None, 40)
    assert not blobs.path(second).exists()


def test_partial_uploads_are_evicted_before_any_blob(tmp_path: Path) -> None:
    blobs = store(tmp_path, capacity=100)
    kept = put(blobs, b"1" * 40)
    broken = blobs.begin(bytes(32), 60, "bob", 0)
    broken.write(bytes(50))
    broken.suspend()
    put(blobs, b"2" * 50)
    assert blobs.size(kept) == 40
    assert blobs.partial_size(bytes(32)) == 0


def test_pinned_blobs_stay_and_the_upload_is_refused_instead(tmp_path: Path) -> None:
    pinned = tensor_root(b"1" * 60)
    blobs = store(tmp_path, capacity=100, pinned=(pinned,))
    put(blobs, b"1" * 60)
    with pytest.raises(BlobQuotaExceeded, match="no room"):
        blobs.begin(bytes(32), 60, "alice", 0)
    assert blobs.size(pinned) == 60

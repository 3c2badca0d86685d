"""Blobs in a bucket, here a folder behind fsspec. tests/s3 has a real server."""

from __future__ import annotations

import shutil
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import fsspec
import pytest
import trio

from solvent.node.blobs import bucket_store
from solvent.node.blobs.bucket import Bucket, BucketInvalid, open_bucket
from solvent.node.blobs.bucket_store import BucketStore
from solvent.node.blobs.errors import BlobUnavailable
from solvent.node.blobs.exchange import BlobExchange, StoredBlob
from solvent.node.blobs.units import UNIT_BYTES
from tests.node.blobs.sites import MIB, content, sites, until
from tests.node.blobs.stores import put
from tests.p2p.conftest import connect


class Files:
    """A file system that can fail, and that must not be called from the event loop."""

    def __init__(self) -> None:
        self._files = fsspec.filesystem("file", auto_mkdir=True)
        self.is_down = self.is_full = False

    def __getattr__(self, name: str) -> Any:
        def call(*arguments: Any, **options: Any) -> Any:
            assert threading.current_thread() is not threading.main_thread()
            if self.is_down or (self.is_full and name == "put_file"):
                raise ConnectionError("no route")
            return getattr(self._files, name)(*arguments, **options)

        return call


@pytest.fixture
def files(monkeypatch: pytest.MonkeyPatch) -> Files:
    monkeypatch.setattr(bucket_store, "RETRY_SECONDS", 0.01)
    return Files()


@asynccontextmanager
async def running(files: Files, folder: Path, cache: int = 0) -> AsyncIterator[BucketStore]:
    store = BucketStore(Bucket(files, str(folder / "bucket")), cache, folder / "disk", 4 * MIB, 8 * MIB)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(store.run)
        yield store
        nursery.cancel_scope.cancel()


async def save(store: BucketStore, data: bytes) -> bytes:
    root = put(store, data)
    await until(lambda: store.is_settled)
    return root


async def read(store: BucketStore, root: bytes, start: int = 0) -> bytes:
    blob = StoredBlob(store, root)
    return b"".join([piece async for piece in blob.read(start, blob.size)])


@pytest.mark.trio
async def test_only_recent_blobs_stay_on_disk_and_evicted_ones_leave_the_bucket(files: Files, tmp_path: Path) -> None:
    async with running(files, tmp_path, cache=MIB) as store:
        old, new = await save(store, content(10)), await save(store, content(3))
        assert (store.path(old).exists(), store.path(new).exists()) == (False, True)
        assert await read(store, old, 5) == content(10)[5:]
        async with store.on_disk(old) as path:
            assert path.read_bytes() == content(10)
        assert await store.index(old) == store.unit_roots(old)
        assert await read(store, new) == content(3)
        large = await save(store, content(12))
        assert store.size(old) is None
        assert {path.stem for path in (tmp_path / "bucket").glob("*.*")} == {new.hex(), large.hex()}


@pytest.mark.trio
async def test_an_outage_loses_nothing_even_across_a_restart(files: Files, tmp_path: Path) -> None:
    async with running(files, tmp_path) as store:
        before = await save(store, content(2))
        files.is_down = True
        during = put(store, content(3))
        await until(lambda: "no route" in store.failure)
    async with running(files, tmp_path) as store:
        assert store.size(before) == len(content(2))
        with pytest.raises(BlobUnavailable, match="no route"):
            await read(store, before)
        assert await read(store, during) == content(3)
        files.is_down = False
        await until(lambda: store.is_settled)
        assert not store.path(during).exists()
        assert [await read(store, before), await read(store, during)] == [content(2), content(3)]


@pytest.mark.trio
async def test_a_full_bucket_is_still_read(files: Files, tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    async with running(files, tmp_path) as store:
        before, files.is_full = await save(store, content(2)), True
        put(store, content(3))
        await until(lambda: bool(store.failure))
        assert await read(store, before) == content(2)
    assert "new blobs stay on disk" in caplog.text


@pytest.mark.trio
async def test_a_new_disk_learns_the_bucket_and_a_blob_that_it_lost_is_dropped(files: Files, tmp_path: Path) -> None:
    async with running(files, tmp_path) as store:
        kept, lost = await save(store, content(2)), await save(store, b"")
        owner, unit_roots = store._entries[kept].owner, store.unit_roots(kept)
    shutil.rmtree(tmp_path / "disk")
    async with running(files, tmp_path) as store:
        await until(lambda: store.size(kept) is not None and store.size(lost) == 0)
        assert (store.used(owner), store.unit_roots(kept)) == (len(content(2)), unit_roots)
    (tmp_path / "bucket" / f"{lost.hex()}.blob").unlink()
    async with running(files, tmp_path) as store:
        await until(lambda: store.size(lost) is None and store.is_settled)
        assert await read(store, kept) == content(2)


@pytest.mark.trio
async def test_peers_get_blobs_from_the_bucket_and_an_outage_is_not_damage(files: Files, tmp_path: Path) -> None:
    async with running(files, tmp_path) as store, sites("memory", tmp_path) as start:
        holder, asker = await start(1), await start(2)
        BlobExchange(holder.host, store)
        await connect(asker.host, holder.host)
        root, files.is_down = await save(store, content(9)), True
        with pytest.raises(BlobUnavailable):
            await asker.get(root)
        files.is_down = False
        await until(lambda: store.is_settled)
        assert await asker.get(root, UNIT_BYTES) == content(9)[UNIT_BYTES:]


def test_a_blob_store_is_an_s3_url() -> None:
    with pytest.raises(BucketInvalid, match="such as s3://"):
        open_bucket("/var/blobs")

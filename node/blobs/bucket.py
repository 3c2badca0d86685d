"""A node's blobs in S3-compatible storage, through fsspec. Every call runs in a thread, never on the event loop.

A blob is two objects: ``ROOT.blob`` has its bytes, and ``ROOT.meta`` a line with its owner and then its unit roots. The
second is written last and deleted first, so a blob that has both is complete.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

import trio

from solvent.node.blobs.errors import BlobError, BlobUnavailable

T = TypeVar("T")

THREADS = 16
CONNECT_SECONDS, SILENCE_SECONDS = 5.0, 20.0
BUFFER_BYTES = 16 * 1024 * 1024
"""Bytes of an upload that are in memory at once."""
_NAME = re.compile(r"([0-9a-f]{64})\.(blob|meta)")


class BucketInvalid(BlobError):
    """The URL of the blob store is not one, or a library for it is missing."""


class Bucket:
    """The objects under one URL of an fsspec file system. A method that cannot reach them raises `BlobUnavailable`."""

    def __init__(self, files: Any, url: str) -> None:
        self._files, self.url = files, url.rstrip("/")
        self._threads = trio.CapacityLimiter(THREADS)  # its own: an outage must not take those that sync the disk

    def _name(self, root: bytes, suffix: str) -> str:
        return f"{self.url}/{root.hex()}.{suffix}"

    async def _call(self, function: Callable[..., T], *arguments: Any, **options: Any) -> T:
        try:
            work = partial(function, *arguments, **options)
            return await trio.to_thread.run_sync(work, limiter=self._threads, abandon_on_cancel=True)
        except Exception as error:  # fsspec passes on the errors of whichever libraries are below it
            raise BlobUnavailable(f"the blob store {self.url} failed: {type(error).__name__}: {error}") from None

    async def list_blobs(self) -> tuple[dict[bytes, int], set[bytes]]:
        """Return the sizes of the complete blobs, and the roots of incomplete ones."""
        # Writing first tests the credentials, and tells a missing bucket from an empty one.
        await self._call(self._files.pipe_file, f"{self.url}/README", b"The blobs of one Solvent node.\n")
        sizes: dict[str, dict[bytes, int]] = {"blob": {}, "meta": {}}
        for entry in await self._call(self._files.ls, self.url, detail=True):
            if match := _NAME.fullmatch(entry["name"].rpartition("/")[2]):
                sizes[match[2]][bytes.fromhex(match[1])] = int(entry["size"])
        complete = {root: size for root, size in sizes["blob"].items() if root in sizes["meta"]}
        return complete, sizes["blob"].keys() ^ sizes["meta"].keys()

    async def put(self, root: bytes, path: Path) -> None:
        """Upload a blob's bytes."""
        await self._call(self._files.put_file, str(path), self._name(root, "blob"), chunksize=BUFFER_BYTES)

    async def put_meta(self, root: bytes, owner: str, unit_roots: bytes) -> None:
        """Write a blob's owner and its concatenated unit roots."""
        await self._call(self._files.pipe_file, self._name(root, "meta"), f"{owner}\n".encode() + unit_roots)

    async def get_meta(self, root: bytes) -> tuple[str, bytes]:
        """Return a blob's owner and its concatenated unit roots."""
        owner, _, unit_roots = (await self._call(self._files.cat_file, self._name(root, "meta"))).partition(b"\n")
        return owner.decode(errors="replace"), unit_roots

    async def get(self, root: bytes, start: int, end: int) -> bytes:
        """Return bytes ``start`` to ``end`` (exclusive) of a blob."""
        data: bytes = await self._call(self._files.cat_file, self._name(root, "blob"), start=start, end=end)
        if len(data) != end - start:
            raise BlobUnavailable(f"{self._name(root, 'blob')} gave {len(data)} bytes for a range of {end - start}")
        return data

    async def delete(self, root: bytes) -> None:
        """Delete whatever there is of a blob."""

        def remove() -> None:
            for suffix in ("meta", "blob"):
                with suppress(FileNotFoundError):
                    self._files.rm_file(self._name(root, suffix))

        await self._call(remove)


def open_bucket(url: str, endpoint: str = "") -> Bucket:
    """Prepare ``s3://BUCKET/PREFIX`` without connecting. Credentials are AWS's default ones. Raises `BucketInvalid`."""
    if not re.fullmatch(r"s3://[^/\s]+(/\S*)?", url):
        raise BucketInvalid(f"{url!r} is not a URL such as s3://bucket/node-1")
    limits = {"connect_timeout": CONNECT_SECONDS, "read_timeout": SILENCE_SECONDS, "retries": {"max_attempts": 1}}
    try:
        import fsspec

        files = fsspec.filesystem(
            "s3",
            endpoint_url=endpoint or None,
            config_kwargs=limits,
            max_concurrency=1,
            skip_instance_cache=True,
            use_listings_cache=False,
        )
    except ImportError:
        raise BucketInvalid(f"{url} needs the s3fs package: run `pip install '.[s3]'` in a clone") from None
    files.retries = 2  # the node retries by itself, and logs why
    logging.getLogger("s3fs").setLevel(logging.ERROR)
    return Bucket(files, url)

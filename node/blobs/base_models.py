"""A holder's download of a task's start tensors from the base model that the task names (`Options.base_url`).

A child process fetches and searches the untrusted files (`solvent.ml.training.weights.base_downloads`). It reads the
task's first program and the missing roots as JSON, and writes each root that it finds, followed by the tensor. The
store checks every tensor against its root. A download gets half of the time that is left to sign, and peers the rest.
"""

from __future__ import annotations

import json
import logging
import subprocess
from collections.abc import Sequence
from contextlib import suppress
from tempfile import TemporaryFile

import trio

from solvent.node.blobs.errors import BlobError
from solvent.node.blobs.eviction import CACHED
from solvent.node.blobs.store import BlobStore
from solvent.node.blobs.units import UNIT_BYTES
from solvent.runtime.pallets import groups, system, tasks
from solvent.runtime.pallets.blobs import Item, Placement
from solvent.runtime.state import State

MAX_DOWNLOADS = 2
"""Base models that are downloaded at once."""
ROOT_BYTES = 32

logger = logging.getLogger("solvent.holder")


class BaseModels:
    """The downloads of one holder, by ``command``; none if that is empty. Mutable."""

    def __init__(self, store: BlobStore, command: Sequence[str]) -> None:
        self._store, self._command = store, command
        self._running: set[str] = set()
        self._tried: set[bytes] = set()
        self._refused: set[bytes] = set()
        """The placements of which peers did not serve a blob."""

    def note_refusal(self, placement_id: bytes) -> None:
        """Note that peers did not serve a blob of a placement."""
        self._refused.add(placement_id)

    def prune(self, placement_ids: set[bytes]) -> None:
        """Drop what is recorded of all placements but these."""
        self._tried &= placement_ids
        self._refused &= placement_ids

    def ensure_download(self, nursery: trio.Nursery, state: State, placement_id: bytes, placement: Placement) -> bool:
        """Start the download of a placement's base model if it is due, and return whether the placement waits for it.

        Peers come first if most of the start is here, since the rest was probably uploaded. Otherwise they come last:
        a submitter uploads what its node is asked for.
        """
        url = tasks.options_of(state, placement_id).base_url if self._command else ""
        if not url or placement_id in self._tried or groups.is_private(state, placement_id):
            return False
        items = tasks.STARTS.get(state, placement_id) or ()
        missing = {item.root: item.size for item in items if self._store.size(item.root) is None}
        if sum(missing.values()) <= (
            0 if placement_id in self._refused else sum(item.size for item in set(items)) // 2
        ):
            return False
        block = system.PARAMETERS.get(state).block
        seconds = (placement.deadline - system.CLOCK.get(state)) * block.slot_milliseconds / 1000
        if url in self._running:
            return True
        if len(self._running) >= MAX_DOWNLOADS or seconds <= 0:
            return False
        self._running.add(url)
        request = _encode_request(state, placement_id, url, items, missing)
        nursery.start_soon(self._download, placement_id, url, request, missing, seconds / 2)  # peers get the rest
        return True

    async def _download(
        self, placement_id: bytes, url: str, request: bytes, sizes: dict[bytes, int], seconds: float
    ) -> None:
        try:
            with trio.fail_after(seconds):
                await self._run(request, sizes)
            logger.info("fetched the base model of task %s from %s", placement_id.hex(), url)
        except (BlobError, OSError, trio.TooSlowError) as error:
            logger.warning("cannot fetch the base model of task %s: %s", placement_id.hex(), str(error) or "timed out")
        finally:
            self._running.discard(url)
            self._tried.add(placement_id)

    async def _run(self, request: bytes, sizes: dict[bytes, int]) -> None:
        """Run the child, and store what it finds. Raises `BlobError` or ``OSError``."""
        with TemporaryFile() as request_file, TemporaryFile() as errors:
            request_file.write(request)
            request_file.seek(0)
            child = await trio.lowlevel.open_process(
                self._command, stdin=request_file, stdout=subprocess.PIPE, stderr=errors
            )
            assert child.stdout is not None
            try:
                while (root := await _read(child.stdout, ROOT_BYTES)) in sizes:
                    await self._store_tensor(child.stdout, root, sizes[root])
                if await child.wait():
                    errors.seek(0)
                    raise BlobError(errors.read().decode(errors="replace").strip().rpartition("\n")[2])
            finally:
                child.kill()
                with trio.CancelScope(shield=True):
                    await child.stdout.aclose()
                    await child.wait()

    async def _store_tensor(self, stream: trio.abc.ReceiveStream, root: bytes, size: int) -> None:
        upload = self._store.begin(root, size, CACHED, 0)
        try:
            while upload.offset < size and (piece := await stream.receive_some(min(size - upload.offset, UNIT_BYTES))):
                upload.write(bytes(piece))
            for _ in upload.verify():
                await trio.lowlevel.checkpoint()
            await trio.to_thread.run_sync(upload.sync)
        except BaseException:
            with suppress(OSError):
                upload.discard()
            raise
        upload.finish()


def _encode_request(
    state: State, placement_id: bytes, url: str, items: Sequence[Item], missing: dict[bytes, int]
) -> bytes:
    spec = tasks.require_task(state, placement_id).spec
    program = tasks.PROGRAMS.get(state, tasks.first_program(state, spec.init_program or spec.program)) or b""
    roots = [item.root.hex() if item.root in missing else "" for item in items]
    return json.dumps({"url": url, "program": program.hex(), "roots": roots}).encode()


async def _read(stream: trio.abc.ReceiveStream, size: int) -> bytes:
    """Read so many bytes, or fewer if the stream ends."""
    data = b""
    while len(data) < size and (piece := await stream.receive_some(size - len(data))):
        data += piece
    return data

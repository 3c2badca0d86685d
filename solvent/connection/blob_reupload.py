"""`Uploads`: after a failover, the new node gets the blobs that a client gave to the old one.

Small blobs stay in memory. Larger ones stay open as files, so that temporary files outlive their deletion without a
copy. Beyond `HELD_FILES` and `HELD_BYTES` the oldest are closed, and are republished only if their path still exists.
"""

from __future__ import annotations

import os
import shutil
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import IO

from solvent.connection.endpoint import logger
from solvent.errors import ClientError, NodeUnreachable

SMALL_BYTES, MAX_BLOBS = 64 * 1024, 1024
HELD_FILES, HELD_BYTES = 128, 4 * 1024**3
RETRY_SECONDS = 5.0


@dataclass
class _Upload:
    """A blob that was uploaded, and its signer. Mutable: its ``file`` is closed when space is needed."""

    secret_key: bytes
    size: int
    source: bytes | Path | None
    file: IO[bytes] | None = None

    def release(self) -> None:
        if self.file is not None:
            self.file.close()
        self.file = None


class Uploads:
    """A client's latest uploads. Mutable; any thread may use it. ``put`` uploads (data, secret key, root)."""

    def __init__(self, put: Callable[[bytes | Path, bytes, bytes], object]) -> None:
        self._put = put
        self._uploads: dict[bytes, _Upload] = {}
        self._due: list[bytes] = []
        """Roots that the node in use may lack, oldest first."""
        self._lock = threading.Lock()
        self._closed = threading.Event()
        self._is_running = False

    def add(self, root: bytes, data: bytes | Path, seed: bytes) -> None:
        """Remember an uploaded blob."""
        upload = _hold(data, seed)
        with self._lock:
            if (previous := self._uploads.pop(root, None)) is not None:
                previous.release()
            self._uploads[root] = upload
            open_uploads = [kept for kept in self._uploads.values() if kept.file is not None]
            while len(open_uploads) > HELD_FILES or sum(kept.size for kept in open_uploads) > HELD_BYTES:
                open_uploads.pop(0).release()
            if len(self._uploads) > MAX_BLOBS:
                self._uploads.pop(next(iter(self._uploads))).release()

    def republish(self) -> None:
        """Upload all blobs again in the background, newest first. One that the node has costs a single request."""
        with self._lock:
            self._due = list(self._uploads)
            if self._due and not self._is_running:
                self._is_running = True
                threading.Thread(target=self._run, name="republishing", daemon=True).start()

    def close(self) -> None:
        """Forget all uploads, and close their files."""
        self._closed.set()
        with self._lock:
            while self._uploads:
                self._uploads.popitem()[1].release()

    def _run(self) -> None:
        while True:
            with self._lock:
                if not self._due or self._closed.is_set():
                    self._is_running = False
                    return
                root = self._due.pop()
            try:
                self._send(root)
            except NodeUnreachable:
                self._due.append(root)
                self._closed.wait(RETRY_SECONDS)
            except (ClientError, OSError, RuntimeError) as error:
                if not self._closed.is_set():
                    logger.warning("blob %s was not republished: %s", root.hex(), error, extra={"event": "blob_lost"})

    def _send(self, root: bytes) -> None:
        with ExitStack() as stack:
            with self._lock:
                if (upload := self._uploads.get(root)) is None:
                    return
                source = upload.source
                held = upload.file and stack.enter_context(os.fdopen(os.dup(upload.file.fileno()), "rb"))
            if held is not None:
                source = stack.enter_context(_naming(held))
            if isinstance(source, bytes) or (source is not None and source.exists()):
                self._put(source, upload.secret_key, root)


@contextmanager
def _naming(file: IO[bytes]) -> Iterator[Path]:
    """Yield a path to the content of an open file, which may have been deleted. Only Linux needs no copy for that."""
    if sys.platform == "linux":
        yield Path(f"/proc/self/fd/{file.fileno()}")
        return
    with tempfile.TemporaryDirectory(prefix="solvent-") as folder:
        path = Path(folder, "blob")
        file.seek(0)
        with path.open("wb") as copy:
            shutil.copyfileobj(file, copy)
        yield path


def _hold(data: bytes | Path, secret_key: bytes) -> _Upload:
    size = data.stat().st_size if isinstance(data, Path) else len(data)
    if size <= SMALL_BYTES:
        return _Upload(secret_key, size, data.read_bytes() if isinstance(data, Path) else data)
    if isinstance(data, Path):
        is_held = size <= HELD_BYTES and sys.platform != "win32"  # there its owner could not delete an open file
        return _Upload(secret_key, size, data.absolute(), data.open("rb") if is_held else None)
    file = tempfile.TemporaryFile()  # noqa: SIM115 - `_Upload.release` closes it
    file.write(data)
    file.flush()
    return _Upload(secret_key, size, None, file)

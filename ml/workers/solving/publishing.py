"""Sending checkpoints and heartbeats to the node in the background, so that training never waits for it."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from queue import SimpleQueue
from threading import Condition, Thread

from solvent.ml.training.proof import Blobs, Name, plain_blob_root
from solvent.ml.workers.telemetry.event_log import EventLog
from solvent.runtime.errors import SolventError


class Publisher:
    """Uploads files one after the other, on a thread of its own, from the disk, so that they take no memory. Mutable.

    A failure is logged once, and left to the upload of the whole proof at the end. So are the files that remain when
    the worker is stopped.
    """

    def __init__(
        self,
        blobs: Blobs,
        secret_key: bytes,
        log: EventLog,
        is_kept: Callable[[int], bool] = lambda step: False,
        name: Name = plain_blob_root,
    ) -> None:
        """Create a publisher. For a step whose state ``is_kept`` locally, ``name`` only computes the blob's root."""
        self._blobs = blobs
        self._secret_key = secret_key
        self._log = log
        self._is_kept = is_kept
        self._name = name
        self._waiting = SimpleQueue[tuple[int, Path, bytes | None] | None]()
        self._has_failed = False
        self._is_stopped = False
        self.roots: dict[int, bytes] = {}
        """The blobs' roots, by step."""
        self._thread = Thread(target=self._run, name="publishing", daemon=True)
        self._thread.start()

    def add(self, step: int, path: Path, root: bytes | None = None) -> None:
        """Publish the checkpoint of a step soon. The ``root`` of its file is computed unless it is known."""
        self._waiting.put((step, path, root))

    def finish(self) -> None:
        """Wait until all is published."""
        self._waiting.put(None)
        self._thread.join()

    def stop(self) -> None:
        """Start no further upload."""
        self._is_stopped = True
        self._waiting.put(None)

    def _run(self) -> None:
        while True:
            item = self._waiting.get()
            if item is None or self._is_stopped:
                return
            step, path, root = item
            try:
                if self._is_kept(step):
                    self.roots[step] = self._name(path, root)
                else:
                    self.roots[step] = self._blobs.put_blob(path, self._secret_key, root)
            except (SolventError, OSError) as error:
                if not self._has_failed:
                    self._log.warn("published_later", step=step, error=f"{type(error).__name__}: {error}")
                self._has_failed = True


class Heartbeats:
    """Sends a training's heartbeats on a thread of its own. Mutable. While the node is slow or away, only the first and
    the latest one wait. ``send`` takes the step and the bits of the loss, and handles its own errors."""

    def __init__(self, send: Callable[[int, int], None]) -> None:
        self._send = send
        self._waiting: list[tuple[int, int]] = []
        self._changed = Condition()
        self._is_over = False
        self._thread = Thread(target=self._run, name="heartbeats", daemon=True)
        self._thread.start()

    def add(self, step: int, bits: int) -> None:
        """Send a heartbeat soon."""
        with self._changed:
            first = [(waiting_step, loss) for waiting_step, loss in self._waiting if waiting_step == 1]
            self._waiting = [*first, (step, bits)]
            self._changed.notify()

    def finish(self) -> None:
        """Wait until the latest heartbeat was sent or lost."""
        self.stop()
        self._thread.join()

    def stop(self) -> None:
        """Let the thread end after the heartbeats that wait."""
        with self._changed:
            self._is_over = True
            self._changed.notify()

    def _run(self) -> None:
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._waiting or self._is_over)
                if not self._waiting:
                    return
                heartbeat = self._waiting.pop(0)
            self._send(*heartbeat)

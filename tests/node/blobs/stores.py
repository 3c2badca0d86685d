"""Putting a blob into a store, and waiting for a node's store to change."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable

from solvent.node.blobs.store import BlobStore
from solvent.runtime.commitments import tensor_root


def put(blobs: BlobStore, data: bytes, owner: str = "alice") -> bytes:
    root = tensor_root(data)
    upload = blobs.begin(root, len(data), owner, 0)
    upload.write(data)
    for _ in upload.verify():
        pass
    upload.sync()
    upload.finish()
    return root


def wait(happened: Callable[[], bool]) -> None:
    deadline, pause = time.monotonic() + 60, threading.Event()
    while not happened():
        assert time.monotonic() < deadline
        pause.wait(0.05)

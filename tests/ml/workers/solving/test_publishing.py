"""Checkpoints reach the node while training continues."""

from __future__ import annotations

import io
from pathlib import Path
from threading import Event

from solvent.client import BlobFailed
from solvent.ml.workers.solving.publishing import Publisher
from solvent.ml.workers.telemetry.event_log import EventLog
from solvent.runtime.commitments import tensor_root
from tests.scenarios.market import BlobsInMemory


class Node(BlobsInMemory):
    """One that has no room at first."""

    def __init__(self) -> None:
        super().__init__()
        self.is_full = True

    def put_blob(self, data: bytes | Path, secret_key: bytes, root: bytes | None = None) -> bytes:
        if self.is_full:
            raise BlobFailed(507, "no room")
        return super().put_blob(data, secret_key, root)


def checkpoints(folder: Path, count: int) -> list[Path]:
    paths = [folder / f"step-{step}" for step in range(count)]
    for path in paths:
        path.write_bytes(path.name.encode())
    return paths


def test_a_publisher_uploads_every_checkpoint_and_knows_their_roots(tmp_path: Path) -> None:
    node, log = BlobsInMemory(), EventLog("solver", stream=io.StringIO())
    publisher = Publisher(node, b"", log)
    for step, path in enumerate(checkpoints(tmp_path, 3)):
        publisher.add(step, path)
    publisher.finish()
    assert publisher.roots == {step: tensor_root(b"step-%d" % step) for step in range(3)}
    assert set(node.blobs) == set(publisher.roots.values())
    assert log.names() == []


def test_a_failed_upload_is_logged_once_and_deferred(tmp_path: Path) -> None:
    node, log = Node(), EventLog("solver", stream=io.StringIO())
    publisher = Publisher(node, b"", log)
    for step, path in enumerate(checkpoints(tmp_path, 3)):
        publisher.add(step, path)
    publisher.add(3, tmp_path / "gone")
    publisher.finish()
    assert publisher.roots == {}
    assert log.names() == ["published_later"]
    assert "no room" in str(log.recent[0][1]["error"])


def test_a_stopped_publisher_starts_no_further_checkpoint(tmp_path: Path) -> None:
    is_busy, may_go_on = Event(), Event()

    class Slow(BlobsInMemory):
        def put_blob(self, data: bytes | Path, secret_key: bytes, root: bytes | None = None) -> bytes:
            is_busy.set()
            may_go_on.wait(30)
            return super().put_blob(data, secret_key, root)

    publisher = Publisher(Slow(), b"", EventLog("solver", stream=io.StringIO()))
    for step, path in enumerate(checkpoints(tmp_path, 3)):
        publisher.add(step, path)
    assert is_busy.wait(30)
    publisher.stop()
    may_go_on.set()
    publisher.finish()
    assert list(publisher.roots) == [0]

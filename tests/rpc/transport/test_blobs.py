"""Blobs over HTTP: what their status codes say, and what happens when bytes stop coming."""

from __future__ import annotations

import http.client
from collections.abc import AsyncGenerator, Iterator
from pathlib import Path

import pytest
from httpcore._backends.sync import SyncStream

from solvent.client import BlobFailed, Client
from solvent.connection import response_body
from solvent.connection.blobs import READ_BYTES
from solvent.ml.training.transfers import save_state_file
from solvent.node.blobs.errors import BlobBusy, BlobDiskFull, BlobError, BlobMissing, BlobTooLarge, BlobUnavailable
from solvent.node.service import Node
from solvent.runtime.blob_access import upload_message
from solvent.runtime.commitments import tensor_root
from solvent.runtime.crypto import derive_seed, public_key, sign, to_ss58
from tests.node.blobs.stores import put
from tests.support.node import running_node

ALICE, BOB = derive_seed("//Alice"), derive_seed("//Bob")
DATA = bytes(range(256)) * 4096


@pytest.fixture
def both(tmp_path: Path) -> Iterator[tuple[Node, Client]]:
    with running_node(tmp_path, blob_capacity=4_000_000, blob_account_capacity=2_000_000) as running:
        yield running


class Breaking:
    """A blob whose bytes stop coming now and then."""

    size = len(DATA)

    async def read(self, start: int, end: int) -> AsyncGenerator[bytes, None]:
        yield DATA[start : min(start + 300_000, end)]
        if start + 300_000 < end:
            raise BlobUnavailable("the peer has gone")


def test_an_interrupted_download_is_resumed_by_the_client(
    both: tuple[Node, Client], monkeypatch: pytest.MonkeyPatch
) -> None:
    node, client = both

    async def find(root: bytes) -> Breaking:
        return Breaking()

    monkeypatch.setattr(node, "find_blob", find)
    assert client.get_blob(tensor_root(DATA)) == DATA
    connection = http.client.HTTPConnection("127.0.0.1", node.rpc_port)
    connection.request("GET", f"/blobs/{tensor_root(DATA).hex()}")
    with pytest.raises(http.client.IncompleteRead) as caught:
        connection.getresponse().read()
    connection.close()
    assert caught.value.partial == DATA[:300_000]


def test_a_download_from_the_socket_is_resumed_into_memory_and_into_files(
    both: tuple[Node, Client], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node, client = both

    async def find(root: bytes) -> Breaking:
        return Breaking()

    monkeypatch.setattr(node, "find_blob", find)
    monkeypatch.setattr(response_body, "_DIRECT_FROM", 1)
    monkeypatch.setattr("solvent.connection.blobs.READ_BYTES", 1001)  # so that the buffer is overwritten often
    root = tensor_root(DATA)
    assert client.get_blob(root) == DATA
    client.save_blob(root, tmp_path / "blob")
    assert (tmp_path / "blob").read_bytes() == DATA
    assert save_state_file(client, root, tmp_path / "state", len(DATA), bytes) == DATA


@pytest.mark.parametrize(
    ("error", "status"),
    [(BlobMissing, 404), (BlobUnavailable, 504), (BlobBusy, 503), (BlobTooLarge, 507), (BlobDiskFull, 507)],
)
@pytest.mark.parametrize("method", ["GET", "HEAD"])
def test_the_status_code_gives_the_reason_for_a_missing_blob(
    both: tuple[Node, Client], monkeypatch: pytest.MonkeyPatch, error: type[BlobError], status: int, method: str
) -> None:
    node, client = both

    async def find(root: bytes) -> Breaking:
        raise BlobTooLarge(1, "because") if error is BlobTooLarge else error("because")

    monkeypatch.setattr(node, "find_blob", find)
    monkeypatch.setattr("solvent.connection.blobs.BUSY_PATIENCE", 0.0)
    connection = http.client.HTTPConnection("127.0.0.1", node.rpc_port)
    connection.request(method, f"/blobs/{'00' * 32}")
    answer = connection.getresponse()
    assert answer.status == status
    assert (b"because" in answer.read()) is (method == "GET")
    connection.close()
    with pytest.raises(BlobFailed, match="because"):
        client.get_blob(bytes(32))


def test_a_blob_larger_than_asked_for_is_not_downloaded(both: tuple[Node, Client]) -> None:
    _, client = both
    root = client.put_blob(DATA, ALICE)
    with pytest.raises(BlobFailed, match="limit of 1000 bytes"):
        client.get_blob(root, max_bytes=1000)


def test_uploading_a_fetched_blob_makes_the_uploader_its_owner(both: tuple[Node, Client]) -> None:
    node, client = both
    put(node.blobs, DATA, owner="")
    root = tensor_root(DATA)
    assert node.blobs.is_cached(root)
    assert client.put_blob(DATA, ALICE) == root
    assert node.blobs.used(to_ss58(public_key(ALICE))) == len(DATA)
    assert client.put_blob(DATA, BOB) == root
    assert node.blobs.used(to_ss58(public_key(BOB))) == 0
    again = type(node.blobs)(node.blobs.folder, 4_000_000, 2_000_000)
    assert again.used(to_ss58(public_key(ALICE))) == len(DATA)


def test_the_progress_of_an_upload_can_be_queried(both: tuple[Node, Client]) -> None:
    node, client = both
    root = tensor_root(DATA)
    part = node.blobs.begin(root, len(DATA), "somebody", 0)
    part.write(DATA[:1000])
    part.suspend()
    signature = sign(ALICE, upload_message(client.genesis_hash(), root, len(DATA))).hex()
    headers = {
        "Authorization": f"Solvent {to_ss58(public_key(ALICE))} {signature}",
        "Content-Range": f"bytes */{len(DATA)}",
        "Content-Length": "0",
    }
    connection = http.client.HTTPConnection("127.0.0.1", node.rpc_port)
    connection.request("PUT", f"/blobs/{root.hex()}", headers=headers)
    answer = connection.getresponse()
    assert (answer.status, answer.headers["Upload-Offset"], answer.read()) == (202, "1000", b"")
    connection.close()
    assert client.put_blob(DATA, ALICE) == root


def test_a_download_reads_large_pieces_and_leaves_its_connection_usable(
    both: tuple[Node, Client], monkeypatch: pytest.MonkeyPatch
) -> None:
    _, client = both
    root = client.put_blob(DATA, ALICE)
    sizes = []
    read = SyncStream.read

    def read_and_note(stream: SyncStream, max_bytes: int, timeout: float | None = None) -> bytes:
        sizes.append(max_bytes)
        return read(stream, max_bytes, timeout)

    monkeypatch.setattr(SyncStream, "read", read_and_note)
    assert client.get_blob(root) == DATA
    assert READ_BYTES in sizes
    assert client.call("system_name") == "solvent"
    assert client.get_blob(root) == DATA

"""Many blobs in few requests, with the checks of single transfers, which also stand in where a node has no batches."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import httpx
import numpy as np
import pytest

from solvent.client import BadAnswer, BlobFailed, Client
from solvent.connection import blob_batches
from solvent.connection.blob_reupload import Uploads
from solvent.connection.state_transfers import upload_batches
from solvent.ml import progress
from solvent.ml.privacy.packs import store_start
from solvent.ml.training.hashing import hash_tensors
from solvent.ml.training.tensors import ArtifactError, Tensors
from solvent.ml.training.transfers import get_small_blobs, put_files, put_tensors, read_blob, save_state_file
from solvent.node.service import Node
from solvent.rpc.transport import server
from solvent.rpc.transport.blob_batches import MAX_BLOBS, MAX_BODY_BYTES, Offered, Offers
from solvent.runtime.blob_access import upload_message
from solvent.runtime.codec import decode, encode
from solvent.runtime.commitments import tensor_root
from solvent.runtime.crypto import derive_seed, public_key, sign, to_ss58
from tests.support.node import running_node

pytestmark = pytest.mark.extended

ALICE = derive_seed("//Alice")
ADDRESS = to_ss58(public_key(ALICE))
QUOTA = 1_000_000


def make_tensors(count: int, elements: int = 1000) -> Tensors:
    return {f"t{number:03}": np.full(elements, number, np.int32) for number in range(count)}


TENSORS = make_tensors(12)
ROOTS = hash_tensors(TENSORS)
CONTENTS = {ROOTS[name]: array.tobytes() for name, array in TENSORS.items()}
WANTED = [(root, len(content)) for root, content in CONTENTS.items()]


@pytest.fixture
def both(tmp_path: Path) -> Iterator[tuple[Node, Client]]:
    with running_node(tmp_path, blob_account_capacity=QUOTA) as running:
        yield running


@pytest.fixture
def sent(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The length of the body of each request about blobs."""
    lengths = []
    send = httpx.Client.send

    def count(self: httpx.Client, request: httpx.Request, **options: Any) -> httpx.Response:
        if request.url.path.startswith("/blobs/"):
            lengths.append(int(request.headers.get("Content-Length", "0")))
        return send(self, request, **options)

    monkeypatch.setattr(httpx.Client, "send", count)
    return lengths


def test_many_small_tensors_travel_in_few_requests(both: tuple[Node, Client], sent: list[int]) -> None:
    node, client = both
    tensors = make_tensors(MAX_BLOBS + 1, 100) | {"empty": np.zeros(0, np.float32)}
    roots = hash_tensors(tensors)
    put_tensors(client, ALICE, tensors, roots, {})
    assert len(sent) == 4
    assert node.blobs.used(ADDRESS) == sum(array.nbytes for array in tensors.values())

    sent.clear()
    wanted = [(bytes(32), 400), *((roots[name], array.nbytes) for name, array in tensors.items())]
    assert dict(get_small_blobs(client, wanted)) == {roots[name]: array.tobytes() for name, array in tensors.items()}
    assert len(sent) == 2


def test_tensors_that_the_node_has_within_a_blob_are_not_sent(both: tuple[Node, Client], sent: list[int]) -> None:
    _, client = both
    source = client.put_blob(b"header" + b"".join(CONTENTS.values()), ALICE)
    places = {name: (source, 6 + 4000 * number) for number, name in enumerate(TENSORS)}
    for known_places in (places, {}):  # the second time it has them as blobs
        sent.clear()
        put_tensors(client, ALICE, TENSORS, ROOTS, known_places)
        assert len(sent) == 1
        assert sent[0] < 4000
    assert {root: client.get_blob(root) for root in CONTENTS} == CONTENTS


def test_a_reused_pack_waits_for_its_next_task_without_being_sent(both: tuple[Node, Client], sent: list[int]) -> None:
    node, client = both
    own, pack = store_start(client, ALICE, bytes(32), TENSORS, [list(TENSORS)])
    node.blobs.release(pack.root, ADDRESS)  # as the end of its first task does
    assert node.blobs.charged(ADDRESS) == own.size
    sent.clear()
    assert store_start(client, ALICE, bytes(32), TENSORS, [list(TENSORS)]) == (own, pack)
    assert node.blobs.charged(ADDRESS) == own.size + pack.size
    assert sum(sent) < 4000


def test_progress_advances_while_a_node_copies_a_small_model(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(progress, "INTERVAL", 0.0)
    size = 4 * 2**20
    blobs = [blob_batches.Outgoing(bytes([number]) * 32, size, bytes, source=bytes(32)) for number in range(32)]
    reports: list[progress.Progress] = []
    shown_while_copying = []

    def copy(request: httpx.Request) -> httpx.Response:
        shown_while_copying.append(reports[-1].done / (size * len(blobs)))
        return httpx.Response(200, content=encode((True,) * len(decode(request.content, Offers))))

    with (
        httpx.Client(base_url="http://node", transport=httpx.MockTransport(copy)) as http,
        progress.reporting(reports.append),
        progress.transferring("uploading", size * len(blobs)),
    ):
        node: Any = SimpleNamespace(http=http)
        blob_batches.put_batches(node, bytes(32), blobs, ALICE)
    assert shown_while_copying == [0, 0.25, 0.5, 0.75]
    assert reports[-1].done == reports[-1].total


@pytest.mark.parametrize("offset", [0, 10**9])
@pytest.mark.parametrize("small_bytes", [0, 4000])
def test_tensors_that_are_not_in_their_places_are_uploaded(
    both: tuple[Node, Client], monkeypatch: pytest.MonkeyPatch, offset: int, small_bytes: int
) -> None:
    _, client = both
    monkeypatch.setattr(blob_batches, "SMALL_BYTES", small_bytes)
    source = client.put_blob(b"other bytes" * 1000, ALICE)
    put_tensors(client, ALICE, TENSORS, ROOTS, dict.fromkeys(TENSORS, (source, offset)))
    assert {root: client.get_blob(root) for root in CONTENTS} == CONTENTS


def test_a_node_without_batches_gets_single_uploads(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "PUT_BATCH", "/unused/put")
    monkeypatch.setattr(server, "GET_BATCH", "/unused/get")
    with running_node(tmp_path) as (_, client):
        put_tensors(client, ALICE, TENSORS, ROOTS, {})
        assert {root: client.get_blob(root) for root in CONTENTS} == CONTENTS
        assert not list(get_small_blobs(client, WANTED))


def test_a_client_of_several_nodes_does_not_copy_the_files_that_its_node_has(
    both: tuple[Node, Client], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    _, client = both
    path = tmp_path / "weights"
    path.write_bytes(bytes(1000))
    root = client.put_blob(path, ALICE)
    kept = []
    monkeypatch.setattr(Uploads, "add", lambda _, root, data, seed: kept.append(data))
    with Client([client.url, client.url.replace("127.0.0.1", "localhost")]) as with_failover:
        put_files(with_failover, ALICE, {root: path})
    assert kept == [path]


def test_a_batch_stores_nothing_under_a_wrong_root_or_beyond_the_quota(both: tuple[Node, Client]) -> None:
    node, client = both
    with pytest.raises(BlobFailed, match="hash to"):
        put_tensors(client, ALICE, {"t": TENSORS["t000"]}, {"t": ROOTS["t001"]}, {})
    assert node.blobs.used() == 0
    large = make_tensors(3, QUOTA // 10)
    with pytest.raises(BlobFailed, match="quota"):
        put_tensors(client, ALICE, large, hash_tensors(large), {})
    assert node.blobs.used(ADDRESS) <= QUOTA


def test_a_batch_that_is_unsigned_unfunded_or_too_long_is_refused(both: tuple[Node, Client]) -> None:
    node, client = both

    def offer(seed: bytes) -> Offered:
        root = tensor_root(b"data")
        return Offered(root, 4, sign(seed, upload_message(client.genesis_hash(), root, 4)), b"data", None, 0)

    def post(body: bytes, address: str = ADDRESS) -> int:
        headers = {"Authorization": f"Solvent {address}"}
        return httpx.post(f"{client.url}/blobs/put", content=body, headers=headers, trust_env=False).status_code

    unfunded = derive_seed("//Unfunded")
    assert post(encode((offer(ALICE),)), address="nobody") == 401
    assert post(encode((offer(ALICE), offer(unfunded)))) == 401
    assert post(encode((offer(unfunded),)), to_ss58(public_key(unfunded))) == 403
    assert post(encode((offer(ALICE),) * (MAX_BLOBS + 1))) == 400
    assert post(bytes(MAX_BODY_BYTES + 1)) == 400
    assert post(b"not a list") == 400
    assert node.blobs.used() == 0
    assert post(encode((offer(ALICE),))) == 200
    assert node.blobs.used() == 4


@pytest.mark.parametrize("path", [server.PUT_BATCH, server.GET_BATCH])
def test_too_many_blobs_are_refused_before_they_are_decoded(both: tuple[Node, Client], path: str) -> None:
    _, client = both
    body = encode(("not a blob",) * (MAX_BLOBS + 1))
    headers = {"Authorization": f"Solvent {ADDRESS}"}
    answer = httpx.post(client.url + path, content=body, headers=headers, trust_env=False)
    assert answer.status_code == 400
    assert f"length <= {MAX_BLOBS}" in answer.json()["error"]


def test_wrong_bytes_from_a_node_are_rejected(
    both: tuple[Node, Client], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    node, client = both
    put_tensors(client, ALICE, TENSORS, ROOTS, {})

    def refuse(content: memoryview) -> None:
        raise ArtifactError("not the state")

    with pytest.raises(ArtifactError):
        read_blob(client, ROOTS["t000"], 4000, refuse)

    async def read(start: int, end: int) -> AsyncGenerator[bytes, None]:
        yield b"x" * (end - start)

    async def find(root: bytes) -> SimpleNamespace:
        return SimpleNamespace(size=4000, read=read)

    monkeypatch.setattr(node, "find_blob", find)
    assert not list(get_small_blobs(client, WANTED))
    with pytest.raises(BadAnswer):  # the node is at fault now, not the state's author
        read_blob(client, ROOTS["t000"], 4000, refuse)
    with pytest.raises(BadAnswer):
        save_state_file(client, ROOTS["t000"], tmp_path / "states" / "file", 4000, refuse)
    assert not list((tmp_path / "states").iterdir())


@pytest.mark.parametrize("content", [b"", b"a state" * 1000])
def test_a_state_file_exists_only_once_it_is_verified(
    both: tuple[Node, Client], tmp_path: Path, content: bytes
) -> None:
    _, client = both
    root = client.put_blob(content, ALICE)
    path = tmp_path / "states" / "file"
    seen = []

    def refuse(received: bytes | memoryview) -> None:
        seen.append((bytes(received), path.exists()))
        raise ArtifactError("not the state")

    with pytest.raises(ArtifactError):
        save_state_file(client, root, path, len(content), refuse)
    assert (seen, list(path.parent.iterdir())) == ([(content, False)], [])
    save_state_file(client, root, path, len(content), lambda _: None)
    assert path.read_bytes() == content


def test_a_downloaded_file_has_holes_for_its_zeros(both: tuple[Node, Client], tmp_path: Path) -> None:
    _, client = both
    content = bytes(300_000) + b"weights" * 1000 + bytes(600_000)
    path = tmp_path / "file"
    client.save_blob(client.put_blob(content, ALICE), path)
    assert path.read_bytes() == content
    assert 512 * path.stat().st_blocks < len(content) / 2


def test_a_node_copies_no_more_than_it_was_sent(both: tuple[Node, Client]) -> None:
    _, client = both

    def copy(source: bytes, content: bytes) -> bool:
        blob = blob_batches.Outgoing(tensor_root(content), len(content), lambda: b"not sent", source)
        return bool(upload_batches(client, [blob], ALICE))

    zeros = client.put_blob(bytes(1000), ALICE)
    assert copy(zeros, bytes(600))
    assert not copy(zeros, bytes(500))
    assert not copy(tensor_root(bytes(600)), bytes(500))
    assert not copy(zeros, b"x" * 300)  # a copy that fails counts too
    assert not copy(zeros, bytes(200))
    assert copy(zeros, bytes(100))

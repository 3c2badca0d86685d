"""A network's login page that answers in a node's place is an outage."""

from __future__ import annotations

from collections.abc import Iterator

import httpx
import pytest

from solvent.client import Client
from solvent.connection import transport
from solvent.errors import NodeUnreachable
from solvent.runtime.crypto import derive_seed
from tests.support.front import Front, in_front_of
from tests.support.node import running_node


@pytest.fixture(scope="module")
def front(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Front]:
    with running_node(tmp_path_factory.mktemp("node")) as (_, client), in_front_of(client.url) as front:
        yield front


@pytest.mark.parametrize("status", [200, 302, 403, 511])
def test_calls_and_transfers_outlast_a_login_page(front: Front, status: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(transport, "RETRY_SECONDS", 0.0)
    page, data = httpx.Response(status, html="<html>Log in</html>"), str(status).encode()
    with Client(front.url, patience=60.0) as client:
        client.genesis_hash()
        front.pages = [page] * 2
        assert client.call("system_name")
        front.pages = [page] * 2
        root = client.put_blob(data, derive_seed("//Alice"))
        front.pages = [page] * 2
        assert client.get_blob(root) == data
    front.pages = [page]
    with Client(front.url, patience=0.0) as client, pytest.raises(NodeUnreachable, match=f"HTTP {status}"):
        client.call("system_name")

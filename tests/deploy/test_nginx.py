"""``deploy/nginx.conf`` in a real nginx on loopback, with TLS, in front of a node."""

from __future__ import annotations

import json
import random
import shutil
import ssl
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from ipaddress import ip_network
from pathlib import Path
from typing import Any

import certifi
import httpx
import pytest

from solvent.cli.ports import reserve_port
from solvent.client import Client, NodeUnreachable
from solvent.connection.websocket_client import WebSocket
from solvent.downloads.remote import fetch_url
from solvent.downloads.url_policy import Reach
from solvent.errors import FetchFailed, RpcFailed
from solvent.rpc.transport.settings import RpcLimits, RpcSettings
from solvent.runtime.crypto import derive_seed
from tests.support.nginx import NGINX, SHIPPED, running_nginx
from tests.support.node import running_node

RATE = 60
BARE = """server {
    listen 443 ssl;
    ssl_certificate /etc/letsencrypt/live/node.example.org/fullchain.pem;
    ssl_certificate_key /etc/letsencrypt/live/node.example.org/privkey.pem;
    location / { proxy_pass http://127.0.0.1:9944; }
}"""
pytestmark = [pytest.mark.story, pytest.mark.skipif(not NGINX, reason="needs nginx; make test-deploy insists on it")]


@pytest.fixture
def public(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Client]:
    settings = RpcSettings(RpcLimits(rate=RATE), trusted_proxies=(ip_network("127.0.0.1"),))
    with behind_nginx(SHIPPED, settings, tmp_path, monkeypatch) as client:
        yield client


@contextmanager
def behind_nginx(site: str, settings: RpcSettings, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Client]:
    """A client of nginx, once that answers."""
    with running_node(tmp_path / "node", rpc=settings) as (node, direct):
        assert direct.call("system_peers") == []
        port = reserve_port()
        monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "fullchain.pem"))
        with (
            running_nginx(site, tmp_path, port, node.rpc_port),
            Client(f"https://127.0.0.1:{port}", patience=20.0) as client,
        ):
            assert client.call("system_name")
            yield client


def post(client: Client, source: str, body: Any, headers: dict[str, str]) -> Any:
    transport = httpx.HTTPTransport(local_address=source, verify=ssl.create_default_context())
    with httpx.Client(transport=transport) as http:
        return http.post(client.url, content=json.dumps(body), headers=headers).json()


def test_a_client_trusts_the_systems_authorities_unless_a_variable_names_others(
    public: Client, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def call_and_subscribe() -> None:
        with Client(public.url, patience=0.0) as client:
            assert client.call("system_name")
            client.subscribe("chain_subscribeNewHeads").close()
        assert download()

    def download() -> bytes:
        return fetch_url(f"{public.url}/health", 10_000, Reach(allowed=(public.url,)))

    monkeypatch.delenv("SSL_CERT_FILE")
    monkeypatch.delenv("SSL_CERT_DIR", raising=False)
    with pytest.raises(NodeUnreachable, match="CERTIFICATE_VERIFY_FAILED"):
        call_and_subscribe()
    system_store = tmp_path / "fullchain.pem"
    monkeypatch.setattr(
        ssl.SSLContext, "set_default_verify_paths", lambda self: self.load_verify_locations(system_store)
    )
    call_and_subscribe()
    monkeypatch.setenv("SSL_CERT_FILE", certifi.where())
    with pytest.raises(NodeUnreachable, match="CERTIFICATE_VERIFY_FAILED"):
        call_and_subscribe()
    with pytest.raises(NodeUnreachable, match="CERTIFICATE_VERIFY_FAILED"):
        WebSocket(public.url, 60.0)
    with pytest.raises(FetchFailed, match="CERTIFICATE_VERIFY_FAILED"):
        download()


def test_a_client_trusts_the_authorities_of_both_variables(
    public: Client, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder = tmp_path / "authorities"
    folder.mkdir()
    shutil.copy(tmp_path / "fullchain.pem", folder)
    subprocess.run(["openssl", "rehash", str(folder)], check=True)
    monkeypatch.setenv("SSL_CERT_FILE", certifi.where())
    monkeypatch.setenv("SSL_CERT_DIR", str(folder))
    with Client(public.url, patience=0.0) as client:
        assert client.call("system_name")
        client.subscribe("chain_subscribeNewHeads").close()


def test_clients_get_safe_methods_only_whatever_headers_they_send(public: Client) -> None:
    claims = ({}, {"X-Forwarded-For": ""}, {"X-Forwarded-For": "127.0.0.1"}, {"Connection": "X-Forwarded-For"})
    for headers in claims:
        answer = post(public, "127.0.0.2", {"jsonrpc": "2.0", "id": 1, "method": "system_peers"}, headers)
        assert "unsafe" in answer["error"]["message"]


def test_a_proxy_that_adds_no_header_gives_safe_methods_only(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with behind_nginx(BARE, RpcSettings(), tmp_path, monkeypatch) as client, pytest.raises(RpcFailed, match="unsafe"):
        client.call("system_peers")


def test_no_upgrade_but_websocket_is_granted(public: Client) -> None:
    headers = {"Connection": "Upgrade, HTTP2-Settings", "Upgrade": "h2c", "HTTP2-Settings": ""}
    assert httpx.get(f"{public.url}/health", headers=headers).status_code == 200


def test_a_refused_upload_gets_the_nodes_answer_and_loses_no_call(public: Client) -> None:
    with httpx.Client(base_url=public.url, timeout=60) as http:
        for size in [100_000] * 30 + [4_000_000] * 10:
            assert http.put("/blobs/" + "ab" * 32, content=bytes(size)).status_code == 401
            assert http.post("/", json={"jsonrpc": "2.0", "id": 1, "method": "system_name"}).status_code == 200


def test_a_websocket_gets_subscriptions_and_safe_methods_only(public: Client) -> None:
    with public.subscribe("chain_subscribeNewHeads") as heads:
        assert "number" in next(iter(heads))
    with pytest.raises(RpcFailed, match="unsafe"):
        public.subscribe("system_peers")


def test_a_large_blob_is_uploaded_and_downloaded(public: Client) -> None:
    data = random.Random(1).randbytes(64 * 1024 * 1024)
    root = public.put_blob(data, derive_seed("//Alice"))
    assert public.get_blob(root) == data
    part = httpx.get(f"{public.url}/blobs/{root.hex()}", headers={"Range": "bytes=5-9"})
    assert (part.status_code, part.content) == (206, data[5:10])


def test_each_client_has_its_own_rate_limit_and_cannot_claim_another(public: Client) -> None:
    calls = [{"jsonrpc": "2.0", "id": number, "method": "system_name"} for number in range(RATE)]

    def count_refused(source: str, claim: str) -> int:
        headers = {"X-Forwarded-For": claim, "X-Real-IP": claim, "Forwarded": f"for={claim}"}
        return sum("error" in answer for answer in post(public, source, calls, headers))

    assert count_refused("127.0.0.2", "127.0.0.3") == 0
    assert count_refused("127.0.0.2", "127.0.0.4") > RATE // 2
    assert count_refused("127.0.0.3", "127.0.0.2") == 0

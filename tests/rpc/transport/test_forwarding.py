"""Requests without the operator token get safe methods only, and only trusted proxies can name the client."""

from __future__ import annotations

import random
import socket
from collections.abc import Iterator
from ipaddress import ip_address, ip_network
from pathlib import Path
from typing import Any

import click
import httpx
import pytest
from click.testing import CliRunner
from starlette.datastructures import Headers

from solvent.cli.node.serving import Serving, serving_options
from solvent.cli.ports import reserve_port
from solvent.client import Client
from solvent.errors import RpcFailed
from solvent.machine.operator_token import TOKEN_HEADER, fetch_token
from solvent.rpc.transport import rate_limit
from solvent.rpc.transport.forwarding import find_client, rate_key
from solvent.rpc.transport.settings import RpcLimits, RpcSettings
from tests.support.node import running_node

TRUSTED = (ip_network("127.0.0.1"), ip_network("10.0.0.0/8"))


def error_code(url: str, method: str, headers: dict[str, str]) -> int | None:
    answer = httpx.post(url, json={"jsonrpc": "2.0", "id": 1, "method": method}, headers=headers, verify=False).json()
    return int(answer["error"]["code"]) if "error" in answer else None


def forwarded(*values: str) -> Headers:
    return Headers(raw=[(b"x-forwarded-for", value.encode("latin-1")) for value in values])


@pytest.fixture(scope="module")
def url(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with running_node(tmp_path_factory.mktemp("node")) as (_, client):
        yield client.url


@pytest.mark.parametrize(
    "headers", [{}, {"X-Forwarded-For": "127.0.0.1"}, {TOKEN_HEADER: ""}, {TOKEN_HEADER: "0" * 64}]
)
def test_a_request_without_the_token_gets_safe_methods_only(url: str, headers: dict[str, str]) -> None:
    assert error_code(url, "system_peers", headers) == -32601
    assert error_code(url, "system_name", headers) is None


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
def test_a_client_on_the_nodes_machine_is_the_operator(url: str, host: str) -> None:
    with Client(url.replace("127.0.0.1", host)) as client:
        name, peers = client.batch([("system_name", ()), ("system_peers", ())])
        assert (name, peers) == (client.call("system_name"), [])
        with pytest.raises(RpcFailed, match="did you mean"):
            client.call("system_peer")


def test_the_operator_is_not_rationed(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr(rate_limit, "VALIDATING", rate_limit.TimeBudget(1e-9, 0.0))
    with running_node(tmp_path) as (_, client):
        assert [error_code(client.url, "payment_queryInfo", {}) for _ in range(2)] == [-32602, -32999]
        with pytest.raises(RpcFailed) as caught:
            client.call("payment_queryInfo")
    assert caught.value.code == -32602


def test_a_client_stays_the_operator_of_a_restarted_node(tmp_path: Path) -> None:
    port, tokens = reserve_port(), set()
    with Client(f"http://127.0.0.1:{port}") as client:
        for _ in range(2):
            with running_node(tmp_path, rpc_port=port):
                assert client.call("system_peers") == []
                tokens.add(fetch_token("127.0.0.1", port))
    assert len(tokens) == 2
    assert fetch_token("127.0.0.1", port) is None


def test_the_operator_can_serve_unsafe_methods_to_everybody(tmp_path: Path) -> None:
    with running_node(tmp_path, rpc=RpcSettings(is_everybody_operator=True)) as (_, client):
        assert error_code(client.url, "system_peers", {"X-Forwarded-For": "192.0.2.1"}) is None


@pytest.mark.parametrize(
    "request_bytes",
    [
        b"GET /health HTTP/1.1\r\nHost: a\r\n"
        b"Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: \r\n\r\n",
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
    ],
    ids=["upgrade", "prior knowledge"],
)
def test_the_node_never_switches_to_http_2(url: str, request_bytes: bytes) -> None:
    with socket.create_connection(("127.0.0.1", httpx.URL(url).port), 60) as link:
        link.sendall(request_bytes)
        assert link.recv(10) in (b"HTTP/1.1 2", b"HTTP/1.1 4")


@pytest.mark.parametrize(("trusted", "second"), [(TRUSTED, None), ((), -32999)])
def test_rate_limits_follow_only_a_trusted_proxy(tmp_path: Path, trusted: Any, second: int | None) -> None:
    with running_node(tmp_path, rpc=RpcSettings(RpcLimits(rate=1), trusted_proxies=trusted)) as (_, client):
        clients = ("192.0.2.1", "192.0.2.2", "192.0.2.3, 192.0.2.1")
        codes = [error_code(client.url, "system_name", {"X-Forwarded-For": one}) for one in clients]
    assert codes == [None, second, -32999]


@pytest.mark.parametrize(
    ("peer", "values", "client"),
    [
        ("192.0.2.9", ("192.0.2.1",), "192.0.2.9"),
        ("127.0.0.1", (), "127.0.0.1"),
        ("::ffff:127.0.0.1", ("192.0.2.1",), "192.0.2.1"),
        ("127.0.0.1", ("127.0.0.1, 192.0.2.1, 10.1.1.1",), "192.0.2.1"),
        ("127.0.0.1", ("192.0.2.7", "2001:DB8::1"), "2001:db8::1"),
        ("127.0.0.1", ("192.0.2.7, unknown",), "127.0.0.1"),
    ],
)
def test_the_client_is_the_last_hop_that_is_not_trusted(peer: str, values: tuple[str, ...], client: str) -> None:
    assert find_client(peer, forwarded(*values), TRUSTED) == client


def test_no_claim_of_a_client_changes_its_address() -> None:
    chance = random.Random(1)
    pieces = ["127.0.0.1", "10.0.0.1", "::1", ",", ", ", "%", ":", ".", "\xff", "[", "9", " "]
    for _ in range(2000):
        claim = "".join(chance.choices(pieces, k=chance.randrange(8)))
        assert find_client("127.0.0.1", forwarded(f"{claim}, 192.0.2.1"), TRUSTED) == "192.0.2.1"
        ip_address(find_client("127.0.0.1", forwarded(claim), TRUSTED))


def test_an_ipv6_network_shares_one_rate_limit() -> None:
    assert rate_key("2001:db8::1") == rate_key("2001:db8::2:1") != rate_key("2001:db8:0:1::1")
    assert rate_key("::ffff:192.0.2.1") == rate_key("192.0.2.1") != rate_key("::ffff:192.0.2.2")


def test_the_options_reach_the_server(tmp_path: Path) -> None:
    seen: list[RpcSettings] = []

    @click.command()
    @serving_options
    def command(serving: Serving) -> None:
        seen.append(serving.configure(tmp_path, {}, index=False).rpc)

    for arguments in ([], ["--rpc-methods", "unsafe", "--rpc-trusted-proxies", "127.0.0.1, 10.0.0.0/8"]):
        assert CliRunner().invoke(command, arguments).exit_code == 0
    assert [(one.is_everybody_operator, one.trusted_proxies) for one in seen] == [(False, ()), (True, TRUSTED)]
    assert "give addresses or networks" in CliRunner().invoke(command, ["--rpc-trusted-proxies", "nginx"]).output

"""Requests with forwarding headers get safe methods only, and only trusted proxies can name the client."""

from __future__ import annotations

import random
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


@pytest.mark.parametrize("header", ["Forwarded", "X-Forwarded-For", "x-forwarded-proto", "X-Real-IP", "Via"])
def test_a_forwarded_request_gets_safe_methods_only(url: str, header: str) -> None:
    assert error_code(url, "system_peers", {}) is None
    assert error_code(url, "system_peers", {header: "127.0.0.1"}) == -32601
    assert error_code(url, "system_name", {header: ""}) is None


def test_the_refusal_of_a_forwarded_request_names_the_reverse_proxy(url: str) -> None:
    answer = httpx.post(url, json={"jsonrpc": "2.0", "id": 1, "method": "system_peers"}, headers={"Via": "nginx"})
    assert "through a reverse proxy" in answer.json()["error"]["message"]


def test_the_operator_can_serve_unsafe_methods_to_forwarded_requests(tmp_path: Path) -> None:
    with running_node(tmp_path, rpc=RpcSettings(allows_forwarded_unsafe=True)) as (_, client):
        assert error_code(client.url, "system_peers", {"X-Forwarded-For": "192.0.2.1"}) is None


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
    assert [(one.allows_forwarded_unsafe, one.trusted_proxies) for one in seen] == [(False, ()), (True, TRUSTED)]
    assert "give addresses or networks" in CliRunner().invoke(command, ["--rpc-trusted-proxies", "nginx"]).output

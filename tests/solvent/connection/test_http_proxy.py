"""Proxy variables apply to remote nodes only, and a node's URL may start with ``ws://``."""

from __future__ import annotations

import os
import select
import socket
import socketserver
import threading
import traceback
from collections.abc import Iterator

import pytest

from solvent.cli.ports import reserve_port
from solvent.client import Client
from solvent.connection.http_proxy import find_http_proxy
from solvent.connection.transport import split_urls
from solvent.errors import ProxyFailed
from solvent.runtime.crypto import derive_seed
from solvent.websocket import Subscription
from tests.support.node import running_node

REMOTE = "http://node.invalid:9944"
"""Only the test's proxy knows where this is."""


@pytest.fixture(autouse=True)
def _no_proxy_variables(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in list(os.environ):
        if name.lower().endswith("_proxy"):
            monkeypatch.delenv(name)


@pytest.fixture(scope="module")
def node_port(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    with running_node(tmp_path_factory.mktemp("chain")) as (node, _):
        yield node.rpc_port


class ForwardProxy(socketserver.ThreadingTCPServer):
    """Passes every connection with the password ``user:p@ss`` to one node, and keeps each one's request line."""

    daemon_threads = True

    def __init__(self, node_port: int) -> None:
        super().__init__(("127.0.0.1", 0), Relay)
        self.node_port = node_port
        self.requests: list[str] = []


class Relay(socketserver.BaseRequestHandler):
    server: ForwardProxy

    def handle(self) -> None:
        head = b""
        while b"\r\n\r\n" not in head and (piece := self.request.recv(65536)):
            head += piece
        if b"Basic dXNlcjpwQHNz" not in head:
            self.request.sendall(b"HTTP/1.1 407 Proxy Authentication Required\r\nContent-Length: 0\r\n\r\n")
            return
        self.server.requests.append(head.decode().partition(" HTTP/")[0])
        with socket.create_connection(("127.0.0.1", self.server.node_port)) as node:
            if head.startswith(b"CONNECT"):
                self.request.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
            else:
                node.sendall(as_local(head))
            other_end = {node: self.request, self.request: node}
            while True:
                ready = select.select(list(other_end), [], [])[0][0]
                if not (piece := ready.recv(65536)):
                    return
                other_end[ready].sendall(as_local(piece))


def as_local(request: bytes) -> bytes:
    return request.replace(REMOTE.encode(), b"").replace(b"node.invalid", b"127.0.0.1")


@pytest.fixture
def proxy(node_port: int) -> Iterator[ForwardProxy]:
    with ForwardProxy(node_port) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server
        server.shutdown()


@pytest.mark.extended
@pytest.mark.parametrize(("variable", "scheme"), [("http_proxy", "http"), ("ALL_PROXY", "socks5"), ("all_proxy", "x")])
def test_a_local_node_is_reached_whatever_the_proxy(
    node_port: int, monkeypatch: pytest.MonkeyPatch, variable: str, scheme: str
) -> None:
    monkeypatch.setenv(variable, f"{scheme}://127.0.0.1:{reserve_port()}")
    with Client(f"ws://localhost:{node_port}") as client, client.subscribe("chain_subscribeNewHeads") as heads:
        assert "number" in heads.next_within(30)
        assert client.get_blob(client.put_blob(b"samples", derive_seed("//Alice"))) == b"samples"


@pytest.mark.extended
def test_a_remote_node_is_reached_through_the_proxy(proxy: ForwardProxy, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("http_proxy", f"http://user:p%40ss@127.0.0.1:{proxy.server_address[1]}")
    with Client(REMOTE) as client:
        assert client.call("system_chainType") == "Development"
        with client.subscribe("chain_subscribeNewHeads") as heads:
            assert "number" in heads.next_within(30)
    assert {f"POST {REMOTE}/", "CONNECT node.invalid:9944"} <= set(proxy.requests)


@pytest.mark.extended
@pytest.mark.parametrize("is_running", [False, True])
def test_a_failing_proxy_is_named_without_its_password(
    proxy: ForwardProxy, monkeypatch: pytest.MonkeyPatch, is_running: bool
) -> None:
    address = f"127.0.0.1:{proxy.server_address[1] if is_running else reserve_port()}"
    monkeypatch.setenv("all_proxy", f"user:wrong@{address}")
    reason = "407" if is_running else "refused"
    message = f"through the proxy http://{address}, which all_proxy names .*{reason}.* add node.invalid to no_proxy"
    with Client(REMOTE, patience=0) as client:
        with pytest.raises(ProxyFailed, match=message):
            client.call("system_name")
        with pytest.raises(ProxyFailed, match=message):
            client.subscribe("chain_subscribeNewHeads")


@pytest.mark.parametrize(
    ("url", "reason"),
    [
        ("secret@127.0.0.1:{}/path", "refused"),
        ("user:secret/x@127.0.0.1:{}", "not valid"),
        ("u:secret@:{}", "not valid"),
    ],
)
def test_an_unusual_proxy_url_is_tried_or_refused_without_its_password(
    monkeypatch: pytest.MonkeyPatch, url: str, reason: str
) -> None:
    monkeypatch.setenv("http_proxy", url.format(reserve_port()))
    with pytest.raises(ProxyFailed, match=reason) as raised:
        Subscription(REMOTE, "chain_subscribeNewHeads", [], 10.0)
    assert "secret" not in "".join(traceback.format_exception(raised.value))


@pytest.mark.parametrize("scheme", ["socks5", "gopher"])
def test_an_unusable_proxy_is_a_typed_error(monkeypatch: pytest.MonkeyPatch, scheme: str) -> None:
    monkeypatch.setenv("all_proxy", f"{scheme}://127.0.0.1:{reserve_port()}")
    with pytest.raises(ProxyFailed, match=f"the proxy {scheme}://"), Client(REMOTE, patience=0) as client:
        client.call("system_name")


@pytest.mark.parametrize(
    ("host", "no_proxy", "is_direct"),
    [
        *((host, "", True) for host in ("127.0.0.2", "::1", "::ffff:127.0.0.1", "0.0.0.0", "LocalHost", "a.localhost")),
        ("localhost.example.org", "", False),
        ("10.0.0.5", "", False),
        ("10.0.0.5", "localhost, 10.0.0.0/8", True),
        ("fd00::5", "fd00::5", True),
        ("rpc.example.org", "*", True),
        ("rpc.example.org", ".example.org", True),
        ("rpc.example.org", "http://rpc.example.org", True),
        ("rpc.example.org", "example.org:9944", True),
        ("rpc.example.org", "example.org:80", False),
        ("rpc.example.org", "ample.org,10.0.0.0/8,::1", False),
    ],
)
def test_this_machine_and_the_hosts_of_no_proxy_are_reached_directly(
    monkeypatch: pytest.MonkeyPatch, host: str, no_proxy: str, is_direct: bool
) -> None:
    monkeypatch.setenv("http_proxy", "proxy.invalid:3128")
    monkeypatch.setenv("no_proxy", no_proxy)
    assert (find_http_proxy("http", host, 9944) is None) == is_direct


def test_websocket_urls_name_the_same_nodes() -> None:
    assert split_urls("ws://a:9944/, http://a:9944,WSS://b/rpc") == ["http://a:9944", "https://b/rpc"]

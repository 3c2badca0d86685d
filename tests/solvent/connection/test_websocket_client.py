"""A subscription's WebSocket answers pings by itself, and reports each way of ending as a Solvent error."""

from __future__ import annotations

import json
import logging
import shutil
import socket
import ssl
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest
from websockets.frames import Close, Frame, Opcode
from websockets.server import ServerProtocol
from websockets.sync.client import ClientConnection

from solvent.connection import websocket_client
from solvent.connection.websocket_client import WebSocket
from solvent.errors import BadAnswer, NodeUnreachable, RateLimited, SubscriptionEnded, WaitTimedOut
from solvent.websocket import Subscription
from tests.support.nginx import make_certificate

PING = Frame(Opcode.PING, b"there?")
NEWS = Frame(Opcode.TEXT, json.dumps({"params": {"subscription": "s", "result": "news"}}).encode())


class Server:
    """The node's end of one connection, which does only what a test tells it to. Mutable."""

    def __init__(self, link: socket.socket) -> None:
        self.link, self._protocol = link, ServerProtocol()

    def read(self) -> object:
        while not (events := self._protocol.events_received()):
            data = self.link.recv(65536)
            assert data
            self._protocol.receive_data(data)
        return events[0]

    def accept(self) -> None:
        self._protocol.send_response(self._protocol.accept(self.read()))
        self.link.sendall(b"".join(self._protocol.data_to_send()))

    def send(self, *frames: Frame) -> None:
        self.link.sendall(b"".join(frame.serialize(mask=False) for frame in frames))


@contextmanager
def listening() -> Iterator[tuple[socket.socket, str]]:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(30)
        yield listener, f"http://127.0.0.1:{listener.getsockname()[1]}"


@contextmanager
def subscribed() -> Iterator[tuple[Server, Subscription]]:
    with listening() as (listener, url), ThreadPoolExecutor(1) as pool:
        opening = pool.submit(Subscription, url, "subscribe", [], 30.0)
        with listener.accept()[0] as link:
            link.settimeout(30)
            server = Server(link)
            server.accept()
            server.read()
            server.send(Frame(Opcode.TEXT, b'{"id": 1, "result": "s"}'))
            with opening.result() as subscription:
                yield server, subscription


def test_pings_are_answered_while_the_program_is_busy() -> None:
    with subscribed() as (server, subscription):
        server.send(*[NEWS] * 100, PING)
        assert server.read() == Frame(Opcode.PONG, PING.data)
        assert [subscription.next_within(30) for _ in range(100)] == ["news"] * 100
        with pytest.raises(WaitTimedOut):
            subscription.next_within(0)


def test_a_close_frame_ends_the_subscription_after_the_notifications_before_it() -> None:
    with subscribed() as (server, subscription):
        server.send(PING, NEWS, Frame(Opcode.CLOSE, Close(1001, "").serialize()))
        assert subscription.next_within(30) == "news"
        with pytest.raises(SubscriptionEnded, match="code 1001"):
            subscription.next_within(30)


def test_a_message_above_the_limit_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(websocket_client, "MAX_MESSAGE_BYTES", 1000)
    with subscribed() as (server, subscription):
        server.send(Frame(Opcode.TEXT, b" " * 1001))
        with pytest.raises(BadAnswer, match="exceeds limit of 1000 bytes"):
            subscription.next_within(30)


def test_an_unread_subscription_stops_reading_and_closes_without_a_trace(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.DEBUG)
    caplog.set_level(logging.INFO, "websockets.server")
    caplog.handler.setLevel(logging.DEBUG)
    before = set(threading.enumerate())
    with subscribed() as (server, subscription):
        server.link.settimeout(0.1)
        with pytest.raises(TimeoutError):  # noqa: PT012 - the buffers take some
            for _ in range(10 * websocket_client.MAX_UNREAD):
                server.send(Frame(Opcode.TEXT, b" " * 32_000))
        assert subscription._socket._connection.recv_events_thread.daemon
    assert set(threading.enumerate()) <= before
    assert [record for record in caplog.records if record.name != "websockets.server"] == []
    with pytest.raises(SubscriptionEnded, match="closed by this program"):
        subscription.next_within(30)


@pytest.mark.parametrize("unread", [0, 2 * websocket_client.MAX_UNREAD])
def test_a_dropped_websocket_closes_even_if_it_is_collected_under_its_own_lock(unread: int) -> None:
    with listening() as (listener, url), ThreadPoolExecutor(1) as pool:
        holder: list[WebSocket] = []
        opening = pool.submit(lambda: holder.append(WebSocket(url, 30.0)))
        with listener.accept()[0] as link:
            server = Server(link)
            server.accept()
            opening.result()
            server.send(*[NEWS] * (unread + 1))
            holder[0].receive(30)
            connection = holder[0]._connection
            with connection.protocol_mutex:
                holder.clear()
            assert connection.wait_closed(30)
            assert connection.socket.fileno() == -1


@pytest.mark.parametrize(
    ("response", "error", "message"),
    [
        (b"HTTP/1.1 429 Too Many\r\nContent-Length: 0\r\n\r\n", RateLimited, "HTTP 429"),
        (b"HTTP/1.1 302 Found\r\nLocation: /other\r\nContent-Length: 0\r\n\r\n", NodeUnreachable, "HTTP status 302"),
        (b"SSH-2.0-server\r\n", NodeUnreachable, "does not speak WebSocket"),
        (b"HTTP/1.0 200 OK\r\nContent-Length: 6\r\n\r\n<html>", NodeUnreachable, "WebSocket"),
        (b"", NodeUnreachable, "no node answers"),
    ],
)
def test_a_failed_handshake_is_explained(response: bytes, error: type[Exception], message: str) -> None:
    with listening() as (listener, url), ThreadPoolExecutor(1) as pool:
        opening = pool.submit(WebSocket, url, 30.0)
        with listener.accept()[0] as link:
            Server(link).read()
            link.sendall(response)
        with pytest.raises(error, match=message):
            opening.result()


def test_a_server_that_never_answers_is_unreachable() -> None:
    with listening() as (_, url), pytest.raises(NodeUnreachable, match="timed out"):
        WebSocket(url, 0.05)


@pytest.fixture
def tls(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> ssl.SSLContext:
    """A server's context that clients trust. It sends session tickets as soon as a client has connected."""
    if not shutil.which("openssl"):
        pytest.skip("needs openssl")
    make_certificate(tmp_path)
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "fullchain.pem"))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.load_cert_chain(tmp_path / "fullchain.pem", tmp_path / "privkey.pem")
    return context


def test_a_tls_connection_is_never_written_while_it_is_read(
    tls: ssl.SSLContext, monkeypatch: pytest.MonkeyPatch
) -> None:
    has_begun_reading, busy, overlaps = threading.Event(), threading.Lock(), []

    def watch(name: str) -> None:
        method = getattr(ssl.SSLSocket, name)

        def watched(link, *args):
            if link.server_side:
                return method(link, *args)
            if not busy.acquire(blocking=False):
                overlaps.append(name)
                return method(link, *args)
            has_begun_reading.set()
            try:
                return method(link, *args)
            finally:
                busy.release()

        monkeypatch.setattr(ssl.SSLSocket, name, watched)

    def shake_hands_late(*args, handshake=ClientConnection.handshake):
        assert has_begun_reading.wait(30)
        handshake(*args)

    watch("read")
    watch("send")
    monkeypatch.setattr(ClientConnection, "handshake", shake_hands_late)
    with listening() as (listener, url), ThreadPoolExecutor(1) as pool:
        opening = pool.submit(WebSocket, url.replace("http", "https"), 30.0)
        with tls.wrap_socket(listener.accept()[0], server_side=True) as link:
            server = Server(link)
            server.accept()
            with opening.result() as websocket:
                websocket.send("question")
                assert server.read() == Frame(Opcode.TEXT, b"question")
                server.send(Frame(Opcode.TEXT, b"answer" * 20_000))
                assert websocket.receive(30) == "answer" * 20_000
    assert overlaps == []


@pytest.mark.extended
@pytest.mark.thorough
def test_a_tls_server_that_never_answers_is_unreachable(tls: ssl.SSLContext) -> None:
    with listening() as (listener, url), ThreadPoolExecutor(1) as pool:
        opening = pool.submit(WebSocket, url.replace("http", "https"), 10.0)  # the TLS handshake must fit in
        with tls.wrap_socket(listener.accept()[0], server_side=True), pytest.raises(NodeUnreachable):
            opening.result(30)


def test_closing_does_not_wait_for_the_rest_of_a_tls_record(
    tls: ssl.SSLContext, monkeypatch: pytest.MonkeyPatch
) -> None:
    is_reading, read = threading.Event(), ssl.SSLSocket.read
    with listening() as (listener, url), ThreadPoolExecutor(1) as pool:
        opening = pool.submit(WebSocket, url.replace("http", "https"), 600.0)
        with tls.wrap_socket(listener.accept()[0], server_side=True) as link:
            Server(link).accept()
            websocket = opening.result()
            monkeypatch.setattr(ssl.SSLSocket, "read", lambda *args: is_reading.set() or read(*args))
            socket.socket.sendall(link, bytes.fromhex("1703030100"))  # the header of 256 bytes of data
            assert is_reading.wait(30)
            pool.submit(websocket.close).result(30)

"""Bodies that are read from the socket directly arrive, and fail, as those that httpx reads."""

import gzip
import random
import socket
import socketserver
import threading
from contextlib import contextmanager, suppress

import httpx
import pytest

from solvent.connection import response_body
from solvent.connection.response_body import iter_body

BODY = random.Random(0).randbytes(300_000)
READ_BYTES = 4096


@pytest.fixture(autouse=True)
def _read_all_bodies_directly(monkeypatch):
    monkeypatch.setattr(response_body, "_DIRECT_FROM", 1)


def make_response(body, headers=b"", length=None):
    return b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n%s\r\n%s" % (length or len(body), headers, body)


@contextmanager
def serving(response):
    """Yield a client of a server that answers every request with these bytes, and the server's connections."""
    connections = []

    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            connections.append(self.connection)
            with suppress(ConnectionError):  # the client may leave bytes unread
                for line in self.rfile:
                    if line == b"\r\n":
                        self.wfile.write(response)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        url = f"http://127.0.0.1:{server.server_address[1]}"
        try:
            with httpx.Client(base_url=url, trust_env=False, timeout=60) as client:
                yield client, connections
        finally:
            server.shutdown()


def download(client):
    with client.stream("GET", "/") as answer:
        return b"".join(bytes(piece) for piece in iter_body(answer, READ_BYTES))


@pytest.mark.parametrize("size", [1, READ_BYTES, 2**16, len(BODY)])
def test_a_body_arrives_whole_and_its_connection_is_not_reused(size):
    with serving(make_response(BODY[:size])) as (client, connections):
        assert [download(client), download(client)] == [BODY[:size]] * 2
        assert len(connections) == 2


def test_bytes_beyond_the_stated_length_are_not_read():
    with serving(make_response(BODY, length=len(BODY) - 5)) as (client, _):
        assert download(client) == BODY[:-5]


@pytest.mark.parametrize(
    "response",
    [
        make_response(gzip.compress(BODY), b"Content-Encoding: gzip\r\n"),
        make_response(b"%x\r\n%s\r\n0\r\n\r\n" % (len(BODY), BODY), b"Transfer-Encoding: chunked\r\n"),
    ],
    ids=["gzip", "chunked"],
)
def test_a_body_that_a_proxy_has_encoded_is_decoded(response):
    with serving(response) as (client, _):
        assert download(client) == BODY


@pytest.mark.parametrize("error", [httpx.RemoteProtocolError, httpx.ReadTimeout, httpx.ReadError])
def test_a_body_that_stops_raises_the_error_of_httpx(error):
    with serving(make_response(b"x", length=100)) as (client, connections), client.stream("GET", "/") as answer:
        pieces = iter_body(answer, READ_BYTES)
        assert next(pieces) == b"x"
        own_socket = answer.extensions["network_stream"].get_extra_info("socket")
        assert own_socket.gettimeout() == client.timeout.read
        if error is httpx.RemoteProtocolError:
            connections[0].shutdown(socket.SHUT_WR)
        elif error is httpx.ReadTimeout:
            own_socket.settimeout(0.001)
        else:
            own_socket.close()
        with pytest.raises(error):
            next(pieces)

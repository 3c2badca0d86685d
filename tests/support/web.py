"""A real HTTP server on this machine whose answers a test writes, for what an untrusted server may do."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


@dataclass
class Site:
    """A running server. Mutable: ``seen`` lists what was asked, as (path, headers)."""

    url: str
    seen: list[tuple[str, dict[str, str]]] = field(default_factory=list)


Answer = Callable[[BaseHTTPRequestHandler], None]
"""Answers a GET with whatever it writes."""


def reply(
    request: BaseHTTPRequestHandler, body: bytes, status: int = 200, length: int | None = None, **headers: str
) -> None:
    """An ordinary answer. ``length`` may claim another length than the body has; names take ``_`` for ``-``."""
    request.send_response(status)
    for name, value in {"Content-Length": str(len(body) if length is None else length), **headers}.items():
        request.send_header(name.replace("_", "-"), value)
    request.end_headers()
    if request.command != "HEAD":
        request.wfile.write(body)


def serve_files(files: dict[str, bytes]) -> Answer:
    """Files by path, with ranges."""

    def answer(request: BaseHTTPRequestHandler) -> None:
        body = files.get(request.path)
        if body is None:
            return reply(request, b"", 404)
        first = int(request.headers.get("Range", "bytes=0-")[6:].partition("-")[0])
        if first:
            return reply(request, body[first:], 206, Content_Range=f"bytes {first}-{len(body) - 1}/{len(body)}")
        return reply(request, body)

    return answer


@contextmanager
def serving(answer: Answer) -> Iterator[Site]:
    """Run a server for the length of a test."""

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_GET(self) -> None:
            site.seen.append((self.path, dict(self.headers)))
            self.close_connection = True
            answer(self)

        do_HEAD = do_GET

        def log_message(self, *_: object) -> None:
            """Nothing."""

    class Server(ThreadingHTTPServer):
        daemon_threads = True

        def handle_error(self, *_: object) -> None:
            """Clients that hang up are part of the tests."""

    with Server(("127.0.0.1", 0), Handler) as server:
        site = Site(f"http://127.0.0.1:{server.server_port}/")
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield site
        finally:
            server.shutdown()
            thread.join()

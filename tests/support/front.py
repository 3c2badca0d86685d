"""A reverse proxy before a node of a test, which fails in the ways that real ones do. It serves no WebSockets."""

from __future__ import annotations

import json
import random
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import httpx

PASSED_ON = ("authorization", "content-range", "range", "content-type", "upload-offset")
LOST, UNANSWERED, REPEATED = range(3)


@dataclass
class Front:
    """A proxy's switches. Mutable."""

    url: str = ""
    is_down: bool = False
    """Answer 502, as nginx does for a dead node."""
    statuses: list[int] = field(default_factory=list)
    """Answer the next requests with these."""
    pages: list[httpx.Response] = field(default_factory=list)
    """Answer the next requests with these, as a network's login page does."""
    dies_after: str = ""
    """Pass this method on, lose its response, and go down."""
    swallows: str = ""
    """Confirm this method without passing it on, as a node without peers does with an extrinsic."""
    health: dict[str, Any] | None = field(default_factory=dict)
    """What to change in the node's ``/health``; None hides it."""
    luck: random.Random | None = None
    """Decides which submissions are lost, lose their response, or reach the node twice: a sixth each."""
    methods: list[str] = field(default_factory=list)
    """The JSON-RPC methods that it was asked for."""
    rewrite: Callable[[str, list[Any], Any], Any] | None = None
    """Returns the result to send instead of the node's, given a call's method, parameters and true result."""

    def answer(self, node: httpx.Client, verb: str, path: str, headers: dict[str, str], body: bytes) -> httpx.Response:
        sent = json.loads(body) if verb == "POST" else []
        methods = [one["method"] for one in (sent if isinstance(sent, list) else [sent])]
        if self.pages:
            return self.pages.pop(0)
        if self.is_down or self.statuses:
            return httpx.Response(502 if self.is_down else self.statuses.pop(0), text="<html>")
        if "upgrade" in headers or (path == "/health" and self.health is None):
            return httpx.Response(404, text="<html>")
        self.methods += methods
        if self.swallows in methods:
            return httpx.Response(200, json={"id": sent["id"], "result": "0x"})
        passed = {name: value for name, value in headers.items() if name in PASSED_ON}
        fault = self.luck.randrange(6) if self.luck and "author_submitExtrinsic" in methods else None
        try:
            for _ in range({LOST: 0, REPEATED: 2}.get(fault, 1)):
                response = node.request(verb, path, headers=passed, content=body)
        except httpx.TransportError:
            fault = LOST
        if fault in (LOST, UNANSWERED):
            return httpx.Response(502, text="<html>")
        if self.dies_after in methods:
            self.is_down = True
            return httpx.Response(502, text="<html>")
        if self.rewrite and methods and response.is_success:
            return httpx.Response(200, json=_rewrite_results(self.rewrite, sent, response.json()))
        return httpx.Response(200, json=response.json() | self.health) if path == "/health" else response


def _rewrite_results(rewrite: Callable[[str, list[Any], Any], Any], sent: Any, answered: Any) -> Any:
    calls = {call["id"]: call for call in (sent if isinstance(sent, list) else [sent])}
    for answer in answered if isinstance(answered, list) else [answered]:
        if "result" in answer:
            call = calls[answer["id"]]
            answer["result"] = rewrite(call["method"], call.get("params", []), answer["result"])
    return answered


@contextmanager
def in_front_of(url: str) -> Iterator[Front]:
    """Run a proxy for the node at ``url``, on a free port of 127.0.0.1."""
    front = Front()

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length", "0")))
            headers = {name.lower(): value for name, value in self.headers.items()}
            response = front.answer(node, self.command, self.path, headers, body)
            self.send_response(response.status_code)
            for name in set(PASSED_ON) & set(response.headers):
                self.send_header(name, response.headers[name])
            self.send_header("Content-Length", str(len(response.content)))
            self.end_headers()
            self.wfile.write(response.content)

        do_POST = do_PUT = do_GET

        def log_message(self, *_: object) -> None:
            pass

    with httpx.Client(base_url=url, verify=False) as node, ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        front.url = f"http://127.0.0.1:{server.server_port}"
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        try:
            yield front
        finally:
            server.shutdown()
            thread.join()

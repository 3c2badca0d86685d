"""HTTP to one node: JSON-RPC calls and raw requests, with bounded retries while the node restarts."""

from __future__ import annotations

import itertools
import json
import ssl
import time
from collections.abc import Callable, Sequence
from typing import Any, TypeVar

import httpx

from solvent.errors import BadAddress, BadAnswer, NodeUnreachable, rpc_error

T = TypeVar("T")

RETRY_SECONDS = 0.1
Call = tuple[str, Sequence[Any]]
"""A JSON-RPC method and its parameters."""


def _authorities(url: str) -> ssl.SSLContext | bool:
    """Return httpx's ``verify`` setting. Plain HTTP skips loading the CA certificates, which is slower than a call."""
    return ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT) if url.lower().startswith("http://") else True


class Transport:
    """A connection to one node. Mutable: it keeps connections open. ``patience`` is how many seconds it retries."""

    def __init__(self, url: str, timeout: float, patience: float) -> None:
        self.url = url.rstrip("/")
        self.patience = patience
        try:
            limits = httpx.Timeout(timeout, connect=min(timeout, 5.0))
            self.http = httpx.Client(base_url=self.url, timeout=limits, verify=_authorities(self.url))
        except httpx.InvalidURL as error:
            raise BadAddress(f"{url!r} is not a valid node URL ({error}); example: http://127.0.0.1:9944") from None
        if self.http.base_url.scheme not in ("http", "https") or not self.http.base_url.host:
            raise BadAddress(f"{url!r} is not a valid node URL; example: http://127.0.0.1:9944")
        self._identities = itertools.count(1)

    def close(self) -> None:
        """Close the open connections."""
        self.http.close()

    def retry(self, attempt: Callable[[], T]) -> T:
        """Run ``attempt``, retrying for up to ``patience`` seconds while the node is unreachable.

        Raises `NodeUnreachable` with the last reason.
        """
        deadline = time.monotonic() + self.patience
        while True:
            try:
                return attempt()
            except httpx.TransportError as error:
                reason = str(error) or type(error).__name__
                if time.monotonic() >= deadline:
                    raise NodeUnreachable(
                        f"no node answers at {self.url} ({reason}); check the URL, or start a node with `solvent dev`"
                    ) from None
                time.sleep(RETRY_SECONDS)
            except httpx.InvalidURL as error:
                raise NodeUnreachable(f"{self.url!r} is not a valid node URL: {error}") from None

    def call(self, method: str, *params: Any) -> Any:
        """Call a JSON-RPC method and return its result. Raises `RpcFailed` if the node returns an error."""
        return self.retry(lambda: self.call_once(method, *params))

    def call_once(self, method: str, *params: Any) -> Any:
        """Call a JSON-RPC method without retries. Raises ``httpx.TransportError`` if the node is unreachable."""
        [result] = self._post([(method, params)])
        return result

    def batch(self, calls: Sequence[Call]) -> list[Any]:
        """Call several methods in one request and return their results in order. Raises the first error."""
        return self.retry(lambda: self._post(calls)) if calls else []

    def _post(self, calls: Sequence[Call]) -> list[Any]:
        requests = [
            {"jsonrpc": "2.0", "id": next(self._identities), "method": method, "params": list(params)}
            for method, params in calls
        ]
        body = requests[0] if len(requests) == 1 else requests
        response = self.http.post("/", content=json.dumps(body), headers={"Content-Type": "application/json"})
        answers = _parse(response)
        by_identity = {answer.get("id"): answer for answer in answers}
        return [_result(by_identity.get(request["id"]) or answers[0]) for request in requests]


def _parse(response: httpx.Response) -> list[dict[str, Any]]:
    try:
        parsed = response.json()
    except ValueError:
        raise BadAnswer(f"{response.url} answered HTTP {response.status_code} without JSON; is it a node?") from None
    answers = parsed if isinstance(parsed, list) else [parsed]
    if not answers or not all(isinstance(answer, dict) for answer in answers):
        raise BadAnswer(f"{response.url} did not answer with JSON-RPC; is it a node?")
    return answers


def _result(answer: dict[str, Any]) -> Any:
    if "error" in answer:
        raise rpc_error(answer["error"])
    if "result" not in answer:
        raise BadAnswer("the node's answer has neither result nor error")
    return answer["result"]

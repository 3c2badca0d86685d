"""`Transport`: calls and raw requests to the node in use, with failover, and bounded retries while none answers."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from typing import Any, TypeVar

import httpx

from solvent.connection.endpoint import Call, Endpoint, to_http_url
from solvent.connection.failover import Failover
from solvent.connection.observing import on_answer
from solvent.errors import START_A_CHAIN, BadArgument, NodeUnreachable, RateLimited, RpcFailed
from solvent.text.block_hashes import parse_join_hash

T = TypeVar("T")

RETRY_SECONDS = 0.1
RATE_PATIENCE = 120.0
"""How long a node may refuse every call for its rate limit before a client gives up on it."""


def split_urls(url: str | Sequence[str]) -> list[str]:
    """Return the distinct URLs of a list, or of a string in which commas separate them."""
    text = url if isinstance(url, str) else ",".join(url)
    nodes = (url.partition("#")[0].strip() for url in text.split(","))  # a join URL has more after its node's
    return list(dict.fromkeys(to_http_url(node) for node in nodes if node)) or [text]


def _find_join_hash(url: str | Sequence[str]) -> bytes:
    """Return the genesis hash of the join URLs among a client's; empty if there are none. Raises `BadArgument`."""
    text = url if isinstance(url, str) else ",".join(url)
    hashes = set(map(parse_join_hash, text.split(","))) - {b""}
    if len(hashes) > 1:
        raise BadArgument("the join URLs name different networks; give only nodes of one")
    return hashes.pop() if hashes else b""


class Transport:
    """Connections to the nodes of one chain. Mutable. ``patience`` is how many seconds it retries if none answers."""

    def __init__(
        self, url: str | Sequence[str], timeout: float, patience: float, rate_patience: float = RATE_PATIENCE
    ) -> None:
        urls = split_urls(url)
        self.url = ",".join(urls)
        self.join_hash = _find_join_hash(url)
        """The genesis hash that a join URL has named; empty if none was given."""
        self.patience = patience
        self.failover = Failover([Endpoint(address, timeout, rate_patience) for address in urls])
        self.outage = ""
        """Why the latest request found no node; empty if it found one."""

    @property
    def http(self) -> httpx.Client:
        """The connection to the node in use."""
        return self.failover.current.http

    @property
    def disruptions(self) -> int:
        """A number that grows whenever the node in use may have lost what it was sent."""
        return self.failover.disruptions

    def close(self) -> None:
        """Close the open connections."""
        for node in self.failover.nodes:
            node.http.close()

    def pick(self) -> Endpoint:
        """Return the node to use, without retries. Raises `NodeUnreachable` if none of several is usable."""
        try:
            return self.failover.pick()
        except httpx.ConnectError as error:
            raise self._explain_outage(str(error)) from None

    def _explain_outage(self, reason: str) -> NodeUnreachable:
        for node in self.failover.nodes:
            if node.proxy is not None:
                return node.proxy.failure(self.url, reason)
        advice = f"if the node is still starting, wait for it; otherwise check the URL, or {START_A_CHAIN}"
        return NodeUnreachable(f"no node answers at {self.url} ({reason}); {advice}")

    def retry(self, attempt: Callable[[], T]) -> T:
        """Run ``attempt``. If its node is unreachable, try the others, and retry for up to ``patience`` seconds.

        Raises `NodeUnreachable` with the last reason.
        """
        began, lost_at, spares = time.monotonic(), None, len(self.failover.nodes) - 1
        while True:
            node = None
            try:
                node = self.failover.pick()
                result = attempt()
            except (httpx.TransportError, RateLimited) as error:
                reason, now = str(error) or type(error).__name__, time.monotonic()
                lost_at = lost_at or (began if isinstance(error, httpx.TimeoutException) else now)
                if node is not None:
                    self.failover.on_failure(node, reason)
                if node is not None and spares:
                    spares -= 1
                elif isinstance(error, RateLimited):
                    raise
                elif now >= lost_at + self.patience:
                    failure = self._explain_outage(reason)
                    self.outage = str(failure).rpartition("; ")[0]  # without the advice
                    raise failure from None
                else:
                    time.sleep(RETRY_SECONDS * len(self.failover.nodes))
            except httpx.InvalidURL as error:
                raise NodeUnreachable(f"{self.url!r} is not a valid node URL: {error}") from None
            except RpcFailed:
                on_answer(self.failover.current)
                raise
            else:
                self.outage = ""
                on_answer(self.failover.current)
                return result

    def call(self, method: str, *params: Any) -> Any:
        """Call a JSON-RPC method and return its result. Raises `RpcFailed` if the node returns an error."""
        return self.retry(lambda: self.call_once(method, *params))

    def call_once(self, method: str, *params: Any) -> Any:
        """Call a JSON-RPC method on the node in use. Raises ``httpx.TransportError`` if it is unreachable."""
        [result] = self.failover.current.post([(method, params)])
        return result

    def batch(self, calls: Sequence[Call]) -> list[Any]:
        """Call several methods in one request and return their results in order. Raises the first error."""
        return self.retry(lambda: self.failover.current.post(calls)) if calls else []

"""`Endpoint`: HTTP and JSON-RPC to one node, within its rate limit."""

from __future__ import annotations

import itertools
import json
import math
import re
from collections.abc import Callable, Sequence
from typing import Any, TypeVar

import httpx

from solvent.connection.http_proxy import find_http_proxy
from solvent.connection.pacing import WINDOW_SECONDS, Pacer
from solvent.connection.tls import choose_tls_context
from solvent.errors import RATE_LIMITED, BadAddress, BadAnswer, RateLimited, rpc_error
from solvent.machine.operator_token import TOKEN_HEADER, UNSAFE_REFUSAL, fetch_token
from solvent.text.terminal import get_logger

T = TypeVar("T")
Call = tuple[str, Sequence[Any]]
"""A JSON-RPC method and its parameters."""

PACED_BATCH = 4
"""The most calls in one request under a rate limit, so that a long batch does not delay more urgent calls."""
GATEWAY_STATUSES = (502, 503, 504)
"""What a reverse proxy answers if its node is down."""
LASTING_REFUSALS = (404, 413)
"""What a reverse proxy answers for a path or a size that it does not pass on."""
LOGIN_REQUIRED = 511
"""What a captive portal should answer (RFC 6585, section 6). Most send a redirect or a page instead."""
PROXY_REFUSALS = (403, 407)
"""What a forward proxy answers if it does not allow the node, or wants a password."""
logger = get_logger("solvent.client")


def to_http_url(url: str) -> str:
    """Return a node's URL with ``http`` for ``ws``, and ``https`` for ``wss``. A node serves both on one port."""
    return re.sub(r"^ws(s?)://", lambda scheme: f"http{scheme[1].lower()}://", url.rstrip("/"), flags=re.IGNORECASE)


class Endpoint:
    """A connection to one node. Mutable. It waits out a rate limit until the node has refused every call for
    ``rate_patience`` seconds. An unreachable node raises ``httpx.TransportError``."""

    def __init__(self, url: str, timeout: float, rate_patience: float) -> None:
        self.url = to_http_url(url)
        self.pacer, self._rate_patience = Pacer(), rate_patience
        try:
            address = httpx.URL(self.url)
        except httpx.InvalidURL as error:
            raise BadAddress(f"{url!r} is not a valid node URL ({error}); example: http://127.0.0.1:9944") from None
        if address.scheme not in ("http", "https") or not address.host:
            raise BadAddress(f"{url!r} is not a valid node URL; example: http://127.0.0.1:9944")
        self.proxy = find_http_proxy(address.scheme, address.host, address.port)
        limits = httpx.Timeout(timeout, connect=min(timeout, 5.0))
        # With a transport of its own, httpx does not look at the proxy variables again.
        self.http = httpx.Client(base_url=self.url, timeout=limits, transport=self._build_transport())
        self._identities = itertools.count(1)

    def _build_transport(self) -> httpx.HTTPTransport:
        if self.proxy is None:
            return httpx.HTTPTransport(verify=choose_tls_context(self.url))
        try:
            return httpx.HTTPTransport(verify=choose_tls_context(self.url), proxy=self.proxy.url)
        except ImportError:
            raise self.proxy.failure(self.url, "a SOCKS proxy needs `pip install socksio`") from None
        except (ValueError, httpx.InvalidURL):
            raise self.proxy.failure(self.url, "it is not a valid http, https or socks5 URL") from None

    def paced(self, attempt: Callable[[], T], calls: Callable[[], int] = lambda: 1) -> T:
        """Run ``attempt``, which makes ``calls()`` calls, when the rate limit allows, and again if it is refused."""
        while True:
            sent_at = self.pacer.admit(calls())
            try:
                result = attempt()
            except RateLimited as error:
                if self.pacer.starved_seconds >= self._rate_patience:
                    raise
                if self.pacer.rate == math.inf:
                    logger.warning(
                        "%s limits the rate of calls; waiting for it", self.url, extra={"event": "rate_limited"}
                    )
                self.pacer.on_refused(sent_at, error.retry_after)
            else:
                self.pacer.on_served()
                return result

    def post(self, calls: Sequence[Call]) -> list[Any]:
        """Call methods and return their results in order. Raises the first error. Of a batch that meets the rate limit,
        only the refused calls are sent again."""
        requests = [
            {"jsonrpc": "2.0", "id": next(self._identities), "method": method, "params": list(params)}
            for method, params in calls
        ]
        answers: dict[Any, dict[str, Any]] = {}

        def due() -> list[dict[str, Any]]:
            left = [message for message in requests if message["id"] not in answers]
            return left[:PACED_BATCH] if self.pacer.is_limiting else left

        while len(answers) < len(requests):
            self.paced(lambda: self._exchange(due(), answers), lambda: min(len(due()), PACED_BATCH))
        return [_result(answers[request["id"]]) for request in requests]

    def _exchange(self, requests: list[dict[str, Any]], answers: dict[Any, dict[str, Any]]) -> None:
        """Send requests and add their responses to ``answers``. Raises `RateLimited` if some were refused."""
        body = json.dumps(requests[0] if len(requests) == 1 else requests)
        # "/" gives the same URL, but httpx would parse and join it for every request.
        response = self.http.post(self.http.base_url, content=body, headers={"Content-Type": "application/json"})
        if self.proxy is not None and response.status_code in PROXY_REFUSALS:
            raise httpx.ProxyError(f"HTTP {response.status_code} {response.reason_phrase}")
        require_node(response)
        received, refusal = _parse(response), None
        may_repeat = any(map(_is_for_operator, received)) and self._renew_token(response.request)
        by_identity = {answer.get("id"): answer for answer in received}
        for request in requests:
            answer = by_identity.get(request["id"]) or received[0]
            if may_repeat and _is_for_operator(answer):
                continue
            if "error" in answer and isinstance(error := rpc_error(answer["error"]), RateLimited):
                refusal = error
            else:
                answers[request["id"]] = answer
                self.pacer.on_served()
        if refusal is not None:
            raise refusal

    def _renew_token(self, refused: httpx.Request) -> bool:
        """Fetch the operator token, and return whether a refused request lacked it. A restart changes it."""
        url = self.http.base_url
        token = fetch_token(url.host, url.port or 80) if url.scheme == "http" else None
        if token is None or token == refused.headers.get(TOKEN_HEADER):
            return False
        self.http.headers = {**self.http.headers, TOKEN_HEADER.lower(): token}  # a copy, since other threads read them
        return True


def _is_for_operator(answer: dict[str, Any]) -> bool:
    """Return whether a call was refused in a way that the operator's may not be."""
    error = answer.get("error")
    if not isinstance(error, dict):
        return False
    return error.get("code") == RATE_LIMITED or UNSAFE_REFUSAL in str(error.get("message"))


def require_node(response: httpx.Response) -> None:
    """Raise `RateLimited` for HTTP 429, and ``httpx.TransportError`` if a node is full, is dead behind a proxy,
    or something else answers in its place, such as a Wi-Fi network's login page."""
    status, delay = response.status_code, response.headers.get("Retry-After", "")
    if status == 429:
        seconds = min(float(delay), WINDOW_SECONDS) if delay.isdecimal() else 0.0
        raise RateLimited.of_http(str(response.url), seconds)
    if status in GATEWAY_STATUSES and "json" not in response.headers.get("Content-Type", ""):
        cause = "its connection limit or its reverse proxy" if status == 503 else "its reverse proxy"
        raise httpx.ProxyError(f"HTTP {status} from {cause}")
    if response.is_redirect:
        raise httpx.ProxyError(f"HTTP {status} redirects to {response.headers.get('Location', '')[:200]!r}")
    is_page = "html" in response.headers.get("Content-Type", "") and status not in LASTING_REFUSALS
    if is_page or status == LOGIN_REQUIRED:
        raise httpx.ProxyError(f"HTTP {status} with a web page, such as a network's login page")


def _parse(response: httpx.Response) -> list[dict[str, Any]]:
    try:
        parsed = response.json()
    except ValueError:
        if response.status_code in LASTING_REFUSALS:
            raise BadAnswer(
                f"{response.url} answered HTTP {response.status_code} without JSON; is it a node?"
            ) from None
        raise httpx.ProxyError(f"HTTP {response.status_code} without JSON") from None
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

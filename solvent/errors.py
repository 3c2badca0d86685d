"""Exceptions of the SDK's client.

::

    ClientError
    ├── BadAddress           the node's URL is invalid
    ├── BadArgument          a call, storage key or seed has the wrong type; nothing was sent
    ├── NodeUnreachable      the node did not respond, even after retries
    │   └── ProxyFailed          ... through the proxy that an environment variable names
    ├── RpcFailed            the node returned a JSON-RPC error: code, message, data
    │   ├── RateLimited          the node refused every call for minutes
    │   └── SubmissionRefused    the transaction pool rejected the extrinsic
    ├── InsufficientBalance  the balance is insufficient; nothing was sent
    ├── WouldFail            a dry run of the call failed; nothing was sent
    ├── BadAnswer            the response is malformed, or a proof is invalid
    │   ├── StaleHead            the node's latest finalized block is too old
    │   └── UnknownNetwork       the node names another genesis than expected
    ├── ExtrinsicExpired     the extrinsic can no longer be included; sign a new one
    │   └── ExtrinsicUsurped     ... because another one was finalized with its nonce
    ├── SubscriptionEnded    the WebSocket was closed
    ├── WaitTimedOut         a timeout passed; an extrinsic may still be included
    │   └── NotFinalized         ... before a change that a private task depends on was finalized
    ├── UnknownTask          the task does not exist
    ├── DevChainFailed       `solvent.dev` could not start its chain
    ├── BlobFailed           a blob upload or download failed
    ├── UrlRefused           the URL policy does not allow a URL
    └── FetchFailed          a download from a URL failed
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from solvent.runtime.errors import SolventError
from solvent.text.terminal import printable

if TYPE_CHECKING:
    from solvent.runtime.executive import Failure

SUBMISSION_CODES = range(1010, 1020)
RATE_LIMITED = -32999
START_A_CHAIN = "start a development chain with `solvent dev --workers` in a terminal, or `solvent.dev()` in Python"
"""The advice of `NodeUnreachable`."""


class ClientError(SolventError):
    """Base class of the client's exceptions."""


class BadAddress(ClientError):
    """The node's URL is not a valid HTTP or WebSocket URL."""


class BadArgument(ClientError):
    """A call's arguments, a storage key or a seed have the wrong type. Nothing was sent."""


class NodeUnreachable(ClientError):
    """The node did not respond, even after retries, or the connection to it was lost."""


class ProxyFailed(NodeUnreachable):
    """The node cannot be reached through the proxy that ``http_proxy``, ``https_proxy`` or ``all_proxy`` names."""


class RpcFailed(ClientError):
    """The node returned a JSON-RPC error.

    :ivar code: The error code.
    :ivar message: The node's description of the error.
    :ivar data: The error's ``data`` member, or None.
    """

    def __init__(self, code: int, message: str, data: Any = None) -> None:
        super().__init__(printable(str(message)))  # the node chose this text, and a traceback prints it
        self.code, self.message, self.data = code, message, data


class RateLimited(RpcFailed):
    """The node's rate limit refused a call. A client waits that out, and raises this only after ``rate_patience``."""

    retry_after = 0.0
    """The seconds that the server asked to wait."""

    @classmethod
    def of_http(cls, url: str, retry_after: float = 0.0) -> RateLimited:
        """Return the error for HTTP status 429, which a reverse proxy sends."""
        error = cls(RATE_LIMITED, f"Rate limit exceeded: {url} answered HTTP 429")
        error.retry_after = retry_after
        return error


class SubmissionRefused(RpcFailed):
    """The transaction pool rejected the extrinsic. No fee was paid."""

    @property
    def reason(self) -> str:
        """The runtime's code for an invalid extrinsic, such as ``"unaffordable"``; otherwise empty."""
        return str(self.data.get("code", "")) if isinstance(self.data, dict) else ""


class InsufficientBalance(ClientError):
    """The account's balance is insufficient. Nothing was sent. The message gives the missing amount and the address."""


class WouldFail(ClientError):
    """A dry run on the node showed that the call would fail. Nothing was sent.

    :ivar failure: The pallet, code and message of the error.
    """

    def __init__(self, failure: Failure, message: str) -> None:
        super().__init__(message)
        self.failure = failure


class BadAnswer(ClientError):
    """The node's response is malformed or fails verification."""


class StaleHead(BadAnswer):
    """The latest finalized block that the node can prove is too old. Try another node."""


class UnknownNetwork(BadAnswer):
    """The node's genesis hash differs from the one that the user gave, or that this machine first saw at its URL. For a
    private task, also: the user has named none."""


class ExtrinsicExpired(ClientError):
    """The extrinsic can no longer be included: its era ended, or its fork was abandoned. Sign a new one."""


class ExtrinsicUsurped(ExtrinsicExpired):
    """Another extrinsic of the account was finalized with the same nonce. This one cost nothing; sign it again."""


class WaitTimedOut(ClientError):
    """A wait for inclusion, finality or a notification timed out. An extrinsic may still be included later."""


class NotFinalized(WaitTimedOut):
    """A result, or a change that decides who can read a private task, was not finalized in time."""


class UnknownTask(ClientError):
    """The chain has no task with that id."""


class SubscriptionEnded(ClientError):
    """The subscription was closed, by the node or by its ``close`` method.

    If the node closed it, subscribe again and query for what was missed.
    """


class DevChainFailed(ClientError):
    """`solvent.dev` could not start its chain, or a development chain's node or one of its own workers has failed."""


class BlobFailed(ClientError):
    """A blob upload or download failed.

    :ivar status: The HTTP status, such as 404 for a missing blob or 413 for one that is too large.
    """

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status


class UrlRefused(ClientError):
    """A URL is malformed, or not allowed by the URL policy (`solvent.downloads.url_policy.Reach`, ``--allow-url``)."""


class FetchFailed(ClientError):
    """A download from a URL failed, or returned the wrong bytes."""


def rpc_error(error: Any) -> ClientError:
    """Return the exception for a JSON-RPC error object."""
    if not isinstance(error, dict) or not isinstance(error.get("code"), int):
        return BadAnswer(f"the node answered with a malformed error: {str(error)[:200]}")
    code, message = error["code"], str(error.get("message", ""))
    is_limited = code == RATE_LIMITED and "dry runs" not in message  # these have their own limit, and are skipped
    kind = SubmissionRefused if code in SUBMISSION_CODES else RateLimited if is_limited else RpcFailed
    return kind(code, message, error.get("data"))

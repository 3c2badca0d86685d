"""What can go wrong between a program and a node.

::

    ClientError
    ├── BadAddress           that is no URL of a node
    ├── BadArgument          a call, a key or a seed is not of the type that it must have; nothing was sent
    ├── NodeUnreachable      nobody answers at that address, also after the retries
    ├── RpcFailed            the node answered with an error object: code, message, data
    │   └── SubmissionRefused    the pool did not take the extrinsic; ``reason`` names why
    ├── TooPoor              the account has less than a call takes; nothing was sent
    ├── WouldFail            the chain would refuse the call; nothing was sent
    ├── BadAnswer            the answer is not what the protocol says, or a proof does not hold
    │   └── StaleHead            what the node proves to be final is old
    ├── ExtrinsicExpired     the extrinsic can no longer be included; sign a new one
    ├── SubscriptionEnded    the node or this program closed the WebSocket
    ├── WaitTimedOut         it was not included in time, but still may be
    ├── UnknownTask          the chain has no task of that id
    ├── BlobFailed           a blob cannot be stored or read
    ├── UrlRefused           this program's owner does not let a stranger's URL send it there
    └── FetchFailed          a URL did not give the bytes that it should
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from solvent.runtime.errors import SolventError

if TYPE_CHECKING:
    from solvent.runtime.executive import Failure

SUBMISSION_CODES = range(1010, 1020)


class ClientError(SolventError):
    """Base of the client's errors."""


class BadAddress(ClientError):
    """The address is not an HTTP URL."""


class BadArgument(ClientError):
    """What the program gave is of another type than the call, the map or the signature takes."""


class NodeUnreachable(ClientError):
    """No node answers at this address."""


class RpcFailed(ClientError):
    """The node answered with an error."""

    def __init__(self, code: int, message: str, data: Any = None) -> None:
        super().__init__(message)
        self.code, self.message, self.data = code, message, data


class SubmissionRefused(RpcFailed):
    """The pool did not take the extrinsic. ``reason`` is the runtime's code (``unaffordable``), empty for the rest."""

    @property
    def reason(self) -> str:
        return str(self.data.get("code", "")) if isinstance(self.data, dict) else ""


class TooPoor(ClientError):
    """The account has less than it takes, and nothing was sent. The message says how much is missing, and where."""


class WouldFail(ClientError):
    """The node has tried the call, and the chain would refuse it with this ``failure``. Nothing was sent."""

    def __init__(self, failure: Failure, message: str) -> None:
        super().__init__(message)
        self.failure = failure


class BadAnswer(ClientError):
    """The node's answer breaks the protocol."""


class StaleHead(BadAnswer):
    """The newest block that the node proves to be final is old."""


class ExtrinsicExpired(ClientError):
    """The extrinsic's era ended before a block included it: it never will be."""


class WaitTimedOut(ClientError):
    """No block included the extrinsic in the time allowed; a later one still may."""


class UnknownTask(ClientError):
    """The chain has no task of that id."""


class SubscriptionEnded(ClientError):
    """The node closed the WebSocket, or stopped: subscribe again, and ask for what was missed. Also raised when a
    subscription is read after its ``close``."""


class BlobFailed(ClientError):
    """The node did not store or give the blob. ``status`` is the HTTP status."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status


class UrlRefused(ClientError):
    """A URL leads where strangers may not send this program; its owner can allow that."""


class FetchFailed(ClientError):
    """Nobody answers at a URL, or not with the bytes that were asked for."""


def rpc_error(error: Any) -> ClientError:
    """The exception for a JSON-RPC error object."""
    if not isinstance(error, dict) or not isinstance(error.get("code"), int):
        return BadAnswer(f"the node answered with a malformed error: {str(error)[:200]}")
    kind = SubmissionRefused if error["code"] in SUBMISSION_CODES else RpcFailed
    return kind(error["code"], str(error.get("message", "")), error.get("data"))

"""JSON-RPC errors, with the codes of JSON-RPC 2.0 and of Substrate.

::

    RpcError
    ├── InvalidRequest        -32600  not a JSON-RPC 2.0 request
    ├── MethodNotFound        -32601  no such method
    ├── InvalidParameter      -32602  which parameter is wrong, and why
    ├── UnknownBlock          -32001  the block, or its state, is not stored on this node
    │   └── Forgotten                 the record was pruned from the chain's state
    └── TransactionRefused     1010.. the pool rejects the extrinsic (Substrate's author_* codes)
"""

from __future__ import annotations

from typing import Any

from solvent.runtime.errors import SolventError

PARSE_ERROR = -32700
INVALID_REQUEST = -32600
METHOD_NOT_FOUND = -32601
INVALID_PARAMS = -32602
INTERNAL_ERROR = -32603
UNKNOWN_BLOCK = -32001
UNAVAILABLE = -32002
FAUCET_REFUSED = -32003
TOO_BIG = -32007
ANSWER_TOO_BIG = -32008
BATCH_TOO_BIG = -32010
TOO_MANY_SUBSCRIPTIONS = -32006
RATE_LIMITED = -32999

INVALID_TRANSACTION = 1010
TEMPORARILY_BANNED = 1012
ALREADY_IMPORTED = 1013
TOO_LOW_PRIORITY = 1014
IMMEDIATELY_DROPPED = 1016

NOT_SCALE = (
    "Solvent encodes in MessagePack, not SCALE, so @polkadot/api, substrate-interface and subxt cannot use this node. "
    "Use solvent.client in Python or this node's /client/index.js. state_getMetadata without parameters returns JSON"
)
"""The answer to Substrate's clients when they ask for metadata."""


class RpcError(SolventError):
    """A JSON-RPC error response. ``data`` is machine-readable detail, as JSON."""

    def __init__(self, code: int, message: str, data: Any = None) -> None:
        super().__init__(message)
        self.code, self.message, self.data = code, message, data

    def to_json(self) -> dict[str, Any]:
        """Return the error object of a JSON-RPC response."""
        answer: dict[str, Any] = {"code": self.code, "message": self.message}
        if self.data is not None:
            answer["data"] = self.data
        return answer


class InvalidRequest(RpcError):
    def __init__(self, reason: str) -> None:
        super().__init__(INVALID_REQUEST, f"Invalid request: {reason}")


class MethodNotFound(RpcError):
    def __init__(self, name: str, suggestion: str | None) -> None:
        hint = f"; did you mean {suggestion}?" if suggestion else "; call rpc_methods to list all methods"
        super().__init__(METHOD_NOT_FOUND, f"Method not found: {name[:80]}{hint}")


class InvalidParameter(RpcError):
    def __init__(self, parameter: str, reason: str) -> None:
        super().__init__(INVALID_PARAMS, f"Invalid params: {parameter}: {reason}", {"parameter": parameter})


class UnknownBlock(RpcError):
    def __init__(self, reason: str, data: Any = None) -> None:
        super().__init__(UNKNOWN_BLOCK, reason, data)


class RecordPruned(UnknownBlock):
    """The requested record was pruned from the chain's state; ``where`` names what can still be queried."""

    def __init__(self, what: str, where: str) -> None:
        super().__init__(f"{what} has ended and was pruned from the chain's state; {where}")

"""A node without a socket whose answers a test can falsify, and its client."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

from solvent.client import Client
from solvent.errors import RpcFailed
from solvent.rpc.errors import RpcError
from solvent.rpc.methods.registry import TABLE

Lie = Callable[[str, tuple[Any, ...], Any], Any]


class Node:
    """A node's methods without a socket, whose answers pass through ``lie``. Mutable."""

    def __init__(self, ledger: Any, genesis: dict[str, Any]) -> None:
        self.view: Any = SimpleNamespace(rules_heard=dict, ledger=ledger, genesis=genesis)
        self.lie: Lie = lambda method, params, result: result

    def call(self, method: str, *params: Any) -> Any:
        try:
            return self.lie(method, params, TABLE.call(self.view, method, list(params)))
        except RpcError as error:
            raise RpcFailed(error.code, error.message) from None

    def batch(self, calls: list[tuple[str, list[Any]]]) -> list[Any]:
        return [self.call(method, *params) for method, params in calls]


def client_of(node: Node) -> Client:
    client = Client()
    client.close()
    client._transport = node  # type: ignore[assignment]
    return client

"""The RPC methods over a chain in memory, which passes thousands of blocks at once but stores none of them."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Self, cast

from solvent.bench.market.harness.connection import Connection
from solvent.errors import RpcFailed
from solvent.runtime.pallets import system
from solvent.runtime.state import State
from tests.rpc.view import View, ask


class StateLedger:
    """A ledger with only the best state, as right after a warp sync."""

    def __init__(self, chain: Any) -> None:
        self._chain = chain

    def state(self) -> State:
        return cast(State, self._chain.state)

    @property
    def head_number(self) -> int:
        return system.NUMBER.get(self.state())

    def hash_at(self, number: int) -> None:
        return None


class StateNode(Connection):
    """A node without an index, and a client of it. Mutable: it lists the methods that were ``called``."""

    indexes = None

    def __init__(self, chain: Any) -> None:
        super().__init__()
        self.ledger = StateLedger(chain)
        self.called: list[str] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        pass

    @property
    def state(self) -> State:
        return self.ledger.state()

    def finalized_hash(self) -> bytes:
        return bytes(32)

    def state_at(self, block: bytes) -> State:
        return self.state

    def rules_heard(self) -> Mapping[bytes, int]:
        return {}

    def round_state(self) -> None:
        return None

    def wall_time(self) -> float:
        return 0.0

    def call(self, method: str, *params: Any) -> Any:
        self.called.append(method)
        response = ask(cast(View, self), method, *params)
        if error := response.get("error"):
            raise RpcFailed(error["code"], error["message"])
        return response["result"]

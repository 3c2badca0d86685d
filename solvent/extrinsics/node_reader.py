"""`NodeReader`: what signing, submitting and waiting ask of their client."""

from __future__ import annotations

from typing import Any, Protocol

from solvent.extrinsics.arguments import NO_KEY
from solvent.runtime.block import Header
from solvent.runtime.state import Map, Value


class NodeReader(Protocol):
    """These methods of `solvent.client.Client`. A subclass may answer them from a cache."""

    def call(self, method: str, *params: Any) -> Any: ...

    def batch(self, calls: list[tuple[str, list[Any]]]) -> list[Any]: ...

    def head(self) -> Header: ...

    def header(self, hash_: bytes | None = None) -> Header: ...

    def finalized_hash(self) -> bytes: ...

    def block_hash(self, number: int) -> bytes | None: ...

    def genesis_hash(self) -> bytes: ...

    def read(self, descriptor: Value[Any] | Map[Any, Any], key: Any = NO_KEY, at: bytes | None = None) -> Any: ...

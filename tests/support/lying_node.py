"""A reverse proxy before a real node, whose operator wants to read private tasks."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import Any

from solvent.client import Client
from solvent.extrinsics.arguments import NO_KEY, storage_key
from solvent.runtime.codec import encode
from solvent.runtime.crypto import NotForThisKey, open_sealed
from solvent.runtime.pallets import groups
from tests.support.chain import secret_key_of
from tests.support.front import Front, in_front_of

OPERATOR = "//NodeOperator"


@dataclass
class LyingNode:
    """What the proxy says instead of the truth. Mutable."""

    front: Front
    storage: dict[str, str | None] = field(default_factory=dict)
    results: dict[str, Any] = field(default_factory=dict)
    """Method -> its result."""
    forges_proofs: bool = False
    """Whether it also lies about the blocks that a client names, and not only about the best one."""
    extrinsics: list[bytes] = field(default_factory=list)
    """All that it was sent. It sees their boxes even if the chain refuses them."""

    def connect(self) -> Client:
        return Client(self.front.url)

    def claim(self, descriptor: Any, value: Any, key: Any = NO_KEY) -> None:
        """Serve a false value of a storage item; None denies that it exists."""
        self.storage["0x" + storage_key(descriptor, key).hex()] = None if value is None else "0x" + encode(value).hex()

    def rewrite(self, method: str, params: list[Any], result: Any) -> Any:
        if method == "author_submitExtrinsic":
            self.extrinsics.append(bytes.fromhex(params[0][2:]))
        if method == "state_getStorage":
            return self.storage.get(params[0], result)
        if method == "state_queryStorageAt" and self.forges_proofs:
            changes = [[key, self.storage.get(key, value)] for key, value in result[0]["changes"]]
            return [result[0] | {"changes": changes}]
        return self.results.get(method, result)


@contextmanager
def lying_before(url: str) -> Iterator[LyingNode]:
    """Run such a proxy, which is honest until it is told otherwise."""
    with in_front_of(url) as front:
        node = LyingNode(front)
        front.rewrite = node.rewrite
        yield node


def can_open(suri: str, readers: groups.Readers) -> bool:
    """Return whether any of a task's boxes opens with this secret."""
    for sealed in readers.keys:
        with suppress(NotForThisKey):
            open_sealed(secret_key_of(suri), sealed.box)
            return True
    return False

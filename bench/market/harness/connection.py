"""The part of `solvent.Client` that workers use, without sockets. Each harness back end includes calls its own way."""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path
from typing import Any

from solvent.bench.market.harness.rules import build_call
from solvent.client import NO_KEY, BlobFailed, Outcome
from solvent.proxies import wrap_call
from solvent.runtime.block import IMMORTAL, Header, header_hash, sign_extrinsic
from solvent.runtime.codec import Record, encode
from solvent.runtime.commitments import tensor_root
from solvent.runtime.crypto import public_key
from solvent.runtime.pallets import system
from solvent.runtime.state import State
from solvent.runtime.validity import validate_extrinsic

ANY_SIZE = 2**40


class BlobsInMemory:
    """Where workers put blobs, and get them from. Mutable; several may share one dictionary of ``blobs``."""

    def __init__(self, blobs: dict[bytes, bytes] | None = None) -> None:
        self.blobs = {} if blobs is None else blobs
        self.missed: set[bytes] = set()
        """The roots of requested blobs that were missing."""

    def put_blob(self, data: bytes | Path, secret_key: bytes, root: bytes | None = None) -> bytes:
        data = data.read_bytes() if isinstance(data, Path) else data
        actual_root = tensor_root(data)
        if root not in (None, actual_root):
            raise BlobFailed(400, f"the bytes have root {actual_root.hex()}, not the one that they were sent under")
        self.blobs[actual_root] = data
        return actual_root

    def save_blob(self, root: bytes, path: Path, max_bytes: int = ANY_SIZE) -> None:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(self.get_blob(root, max_bytes))

    def get_blob(self, root: bytes, max_bytes: int = ANY_SIZE) -> bytes:
        if not self.is_served(root):
            self.missed.add(root)
            raise BlobFailed(404, f"no blob {root.hex()}")
        if len(self.blobs[root]) > max_bytes:
            raise BlobFailed(413, f"blob {root.hex()} has more than the {max_bytes} bytes asked for")
        return self.blobs[root]

    def is_served(self, root: bytes) -> bool:
        """Return whether a blob can be fetched now."""
        return root in self.blobs

    def wanted_blobs(self, roots: Collection[bytes]) -> set[bytes]:
        return (self.missed - self.blobs.keys()).intersection(roots)


class Connection(BlobsInMemory):
    """An account's view of a chain. By default there are no forks, and `submit` returns the `Outcome`. Mutable."""

    @property
    def state(self) -> State:
        """The state after the best block."""
        raise NotImplementedError

    def head(self) -> Header:
        raise NotImplementedError

    def submit(self, secret_key: bytes, pallet: str, args: Record, *, anchor: Header | None = None) -> Any:
        raise NotImplementedError

    def genesis_hash(self) -> bytes:
        head = self.head()
        return system.GENESIS_HASH.get(self.state) if head.number else header_hash(head)

    def finalized_hash(self) -> bytes:
        return header_hash(self.head())

    def state_at(self, block: bytes) -> State:
        """Return the state after a block. Only the head's is kept here."""
        if block != header_hash(self.head()):
            raise LookupError(f"block {block.hex()} is not the head, and its state is not kept")
        return self.state

    def read(self, descriptor: Any, key: Any = NO_KEY, at: bytes | None = None) -> Any:
        state = self.state if at is None else self.state_at(at)
        return descriptor.get(state) if key is NO_KEY else descriptor.get(state, key)

    def items(self, descriptor: Any) -> Any:
        return list(descriptor.items(self.state))

    def sign(self, secret_key: bytes, args: Record, anchor: Header | None = None) -> bytes:
        """Return the extrinsic with the account's next nonce."""
        nonce, genesis = system.nonce(self.state, public_key(secret_key)), self.genesis_hash()
        call = wrap_call(secret_key, build_call(args))
        return encode(sign_extrinsic(secret_key, call, nonce, 0, IMMORTAL, genesis, genesis, system.SPEC_VERSION))

    def estimate_fee(self, secret_key: bytes, pallet: str, args: Record) -> int:
        return validate_extrinsic(self.state, self.head(), self.sign(secret_key, args), verified=True).fee

    def foresee(self, secret_key: bytes, pallet: str, args: Record, *, anchor: Header | None = None) -> None:
        """Skip the dry run: adversaries pay for what they send."""

    def wait(self, submitted: Any, timeout: float = 60.0) -> Outcome:
        outcome: Outcome = submitted
        return outcome

    def submit_and_wait(self, secret_key: bytes, pallet: str, args: Record) -> Outcome:
        return self.wait(self.submit(secret_key, pallet, args))


class InstantConnection(Connection):
    """A connection that is also its chain's only author: each call makes a block. Mutable."""

    def skip(self, blocks: int) -> None:
        """Make empty blocks."""
        raise NotImplementedError

"""What workers use of ``solvent.Client``, spoken to a simulated node without sockets."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

from solvent.chain.pool import PoolError
from solvent.client import NO_KEY, BlobFailed, ExtrinsicExpired, Outcome, SubmissionRefused, WaitTimedOut, build_call
from solvent.node.simulation.machine import Machine
from solvent.runtime.block import Header, header_hash, mortal_era, sign_extrinsic
from solvent.runtime.codec import Record, encode
from solvent.runtime.commitments import tensor_root
from solvent.runtime.crypto import public_key
from solvent.runtime.errors import InvalidExtrinsic
from solvent.runtime.pallets import system
from solvent.runtime.state import State
from solvent.runtime.validity import validate_extrinsic

ERA_BLOCKS = 64
PATIENCE = 60
"""Blocks that a call may take into the chain."""


class Passing(Protocol):
    """The market in which the node stands: its blobs, and its time."""

    blobs: dict[bytes, bytes]

    def pass_block(self, machine: Machine) -> None: ...


@dataclass(frozen=True)
class Sent:
    """An extrinsic that a node's pool took when its ``head`` was so high."""

    raw: bytes
    head: int
    anchor: Header | None


class NodeLine:
    """What workers use of ``solvent.Client``, spoken to a simulated node. Mutable: time passes while it waits."""

    def __init__(self, market: Passing, machine: Machine) -> None:
        self.market, self.machine = market, machine

    def genesis_hash(self) -> bytes:
        return self.machine.ledger.genesis_hash

    def head(self) -> Header:
        return self.machine.ledger.head_header()

    def read(self, descriptor: Any, key: Any = NO_KEY, at: bytes | None = None) -> Any:
        state = State(self.machine.ledger.state_at(at or self.machine.ledger.head))
        return descriptor.get(state) if key is NO_KEY else descriptor.get(state, key)

    def items(self, descriptor: Any) -> Any:
        return list(descriptor.items(self.machine.ledger.state()))

    def submit(self, seed32: bytes, pallet: str, args: Record, *, anchor: Header | None = None) -> Sent:
        """Sign a call and hand it to the node's pool."""
        raw = self._sign(seed32, pallet, args, anchor)
        try:
            self.machine.submit(raw)
        except (PoolError, InvalidExtrinsic) as error:
            raise SubmissionRefused(1010, str(error)) from None
        return Sent(raw, self.head().number, anchor)

    def estimate_fee(self, seed32: bytes, pallet: str, args: Record) -> int:
        raw = self._sign(seed32, pallet, args, None)
        return validate_extrinsic(self.machine.ledger.state(), self.head(), raw, verified=True).fee

    def _sign(self, seed32: bytes, pallet: str, args: Record, anchor: Header | None) -> bytes:
        ledger, chain = self.machine.ledger, self.machine.chain
        assert chain is not None
        signer, birth = public_key(seed32), anchor or self._final()
        nonce = chain.pool.next_nonce(signer, system.nonce(ledger.state(), signer))
        era, born = mortal_era(ERA_BLOCKS, birth.number), header_hash(birth)
        call, genesis = build_call(pallet, args), ledger.genesis_hash
        return encode(sign_extrinsic(seed32, call, nonce, 0, era, genesis, born, system.SPEC_VERSION))

    def _final(self) -> Header:
        header = self.machine.ledger.header(self.machine.ledger.finalized)
        assert header is not None
        return header

    def submit_and_wait(self, seed32: bytes, pallet: str, args: Record) -> Outcome:
        return self.wait(self.submit(seed32, pallet, args))

    def foresee(self, seed32: bytes, pallet: str, args: Record, anchor: Header | None = None) -> None:
        """Whoever asks is to find out: adversaries pay for what they try."""

    def wait(self, sent: Sent, timeout: float = 60.0) -> Outcome:
        """Let time pass until a block includes an extrinsic; none with a ``timeout`` of 0."""
        for _ in range(PATIENCE):
            if (found := self._find(sent.raw, sent.head)) is not None:
                return found
            if not timeout:
                raise WaitTimedOut("it is in no block yet")
            if sent.anchor is not None and not self.machine.ledger.is_live(header_hash(sent.anchor)):
                break
            self.market.pass_block(self.machine)
        raise ExtrinsicExpired(f"no block from {sent.head} to {self.head().number} included {sent.raw.hex()[:200]}")

    def _find(self, raw: bytes, first: int) -> Outcome | None:
        """What became of an extrinsic in a block of the best chain above ``first``."""
        ledger = self.machine.ledger
        hash_ = ledger.head
        while (block := ledger.block(hash_)) is not None and block.header.number > first:
            if raw in block.body:
                index, outcome = block.body.index(raw), ledger.outcome(hash_)
                assert outcome is not None
                receipt = outcome.receipts[index]
                error = None if receipt.ok else receipt.error
                return Outcome(block.header.number, hash_, index, receipt.ok, error, receipt.fee, [])
            hash_ = block.header.parent
        return None

    def put_blob(self, data: bytes | Path, seed32: bytes, root: bytes | None = None) -> bytes:
        data = data.read_bytes() if isinstance(data, Path) else data
        root = tensor_root(data)
        self.market.blobs[root] = data
        return root

    def save_blob(self, root: bytes, path: Path, max_bytes: int = 2**40) -> None:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(self.get_blob(root, max_bytes))

    def get_blob(self, root: bytes, max_bytes: int = 2**40) -> bytes:
        data = self.market.blobs.get(root)
        if data is None or len(data) > max_bytes:
            raise BlobFailed(404, f"no blob {root.hex()} of at most {max_bytes} bytes")
        return data

    def wanted_blobs(self, roots: Collection[bytes]) -> set[bytes]:
        """The states of these tasks are too small to be kept back."""
        return set()

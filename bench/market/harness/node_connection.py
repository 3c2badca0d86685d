"""A worker's connection to a simulated node: the part of ``solvent.Client`` that workers use, without sockets."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Protocol

from solvent.bench.market.harness.connection import Connection
from solvent.bench.market.harness.rules import build_call
from solvent.chain.pool import PoolError
from solvent.client import ExtrinsicExpired, Outcome, SubmissionRefused, WaitTimedOut
from solvent.node.simulation.machine import Machine
from solvent.proxies import wrap_call
from solvent.runtime.block import Header, header_hash, mortal_era, sign_extrinsic
from solvent.runtime.codec import Record, encode
from solvent.runtime.crypto import public_key
from solvent.runtime.errors import InvalidExtrinsic
from solvent.runtime.pallets import system
from solvent.runtime.state import State

ERA_BLOCKS = 64
TIMEOUT_BLOCKS = 60
"""The timeout for a call's inclusion, in blocks."""


class NodeHost(Protocol):
    """The market that hosts a node: it provides blobs and advances time."""

    blobs: dict[bytes, bytes]

    def pass_block(self, machine: Machine) -> None: ...


@dataclass(frozen=True)
class Sent:
    """An extrinsic that a node's pool accepted at height ``head``."""

    raw: bytes
    head: int
    anchor: Header | None


class NodeConnection(Connection):
    """A connection to a simulated node. Mutable: time passes while it waits."""

    def __init__(self, market: NodeHost, machine: Machine) -> None:
        super().__init__(market.blobs)
        self.market, self.machine = market, machine

    def genesis_hash(self) -> bytes:
        return self.machine.ledger.genesis_hash

    def head(self) -> Header:
        return self.machine.ledger.head_header()

    @property
    def state(self) -> State:
        return self.machine.ledger.state()

    def state_at(self, block: bytes) -> State:
        return State(self.machine.ledger.state_at(block))

    def finalized_hash(self) -> bytes:
        return self.machine.ledger.finalized

    def submit(self, secret_key: bytes, pallet: str, args: Record, *, anchor: Header | None = None) -> Sent:
        """Sign a call and hand it to the node's pool."""
        raw = self.sign(secret_key, args, anchor)
        try:
            self.machine.submit(raw)
        except (PoolError, InvalidExtrinsic) as error:
            raise SubmissionRefused(1010, str(error)) from None
        return Sent(raw, self.head().number, anchor)

    def sign(self, secret_key: bytes, args: Record, anchor: Header | None = None) -> bytes:
        ledger, chain = self.machine.ledger, self.machine.chain
        assert chain is not None
        signer, birth = public_key(secret_key), anchor or self._final()
        nonce = chain.pool.next_nonce(signer, system.nonce(ledger.state(), signer))
        era, born = mortal_era(ERA_BLOCKS, birth.number), header_hash(birth)
        call, genesis = wrap_call(secret_key, build_call(args)), ledger.genesis_hash
        return encode(sign_extrinsic(secret_key, call, nonce, 0, era, genesis, born, system.SPEC_VERSION))

    def _final(self) -> Header:
        header = self.machine.ledger.header(self.machine.ledger.finalized)
        assert header is not None
        return header

    def wait(self, submitted: Sent, timeout: float = 60.0) -> Outcome:
        """Let time pass until a block includes an extrinsic; none with a ``timeout`` of 0."""
        for _ in range(TIMEOUT_BLOCKS):
            if (included := self._find(submitted.raw, submitted.head)) is not None:
                return included
            if not timeout:
                raise WaitTimedOut("it is in no block yet")
            if submitted.anchor is not None and not self.machine.ledger.is_live(header_hash(submitted.anchor)):
                break
            self.market.pass_block(self.machine)
        raise ExtrinsicExpired(
            f"no block from {submitted.head} to {self.head().number} included {submitted.raw.hex()[:200]}"
        )

    def _find(self, raw: bytes, first: int) -> Outcome | None:
        """Return an extrinsic's outcome in a block of the best chain above ``first``."""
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

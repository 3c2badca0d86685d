"""Effects: the actions that the state machines of `chain` request from their node, which performs them in order.

The first effect of an event is its `Commit`, if it has one: nothing is published before it is on the disk.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

from solvent.chain.storage.db import Batch
from solvent.runtime.block import Block
from solvent.runtime.pallet import Defect


@dataclass(frozen=True, slots=True)
class Commit:
    """Write this batch atomically, and to the disk, before any later effect."""

    batch: Batch


@dataclass(frozen=True, slots=True)
class NewBest:
    """The best block changed. ``enacted`` blocks joined the best chain, ``retracted`` ones left it, both in order.

    ``returned`` are the body items of the retracted blocks, which the ledger may no longer know.
    """

    hash: bytes
    number: int
    enacted: tuple[bytes, ...]
    retracted: tuple[bytes, ...]
    returned: tuple[bytes, ...] = ()


@dataclass(frozen=True, slots=True)
class NewFinalized:
    """The finalized head moved to this block."""

    hash: bytes
    number: int


@dataclass(frozen=True, slots=True)
class Publish:
    """Gossip a message of this node's own."""

    topic: str
    data: bytes


@dataclass(frozen=True, slots=True)
class Judge:
    """Report the verdict on a gossip message: whether to relay it, and whether to penalize its sender."""

    message: bytes
    verdict: Literal["accept", "ignore", "reject"]


@dataclass(frozen=True, slots=True)
class Ask:
    """Send a request to a peer; the answer, or None when it failed, comes back with the ticket."""

    ticket: int
    peer: str
    protocol: str
    data: bytes
    limit: int
    timeout: float


@dataclass(frozen=True, slots=True)
class Punish:
    """Subtract ``points`` from the score of a peer that violated the protocol; at 100 it is temporarily banned."""

    peer: str
    points: int
    reason: str


@dataclass(frozen=True, slots=True)
class Leave:
    """Disconnect from a useless peer, to free its connection slot."""

    peer: str
    reason: str


@dataclass(frozen=True, slots=True)
class ReportDefect:
    """Log an internal error of the runtime that occurred while executing a block."""

    block: Block
    defect: Defect


Effect = Commit | NewBest | NewFinalized | Publish | Judge | Ask | Punish | Leave | ReportDefect

"""The node interface that the RPC layer uses. `solvent.node.service.Node` implements it, as do test doubles."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Protocol

from solvent.chain.ledger import Ledger
from solvent.chain.pool import Pool
from solvent.chain.sync.block_sync import SyncState
from solvent.rpc.answers.node import OwnWorkerJson, RoundStateJson
from solvent.rpc.answers.tasks import ScoreJson
from solvent.rpc.index.follower import Indexes
from solvent.rpc.notifier import Notifier


class UploadView(Protocol):
    """A blob upload in progress; `offset` bytes have been written."""

    offset: int

    def write(self, piece: bytes) -> None: ...
    def suspend(self) -> None: ...
    def discard(self) -> None: ...
    def verify(self) -> Iterator[None]: ...
    def sync(self) -> None: ...
    def finish(self) -> None: ...


class WantedView(Protocol):
    """The blobs that were requested from the node and that it lacks."""

    @property
    def count(self) -> int: ...
    def among(self, roots: Iterable[bytes]) -> list[bytes]: ...
    def since(self, count: int) -> list[bytes]: ...


class BlobView(Protocol):
    """The node's blob store."""

    follows_disk: bool

    @property
    def wanted(self) -> WantedView: ...
    def size(self, root: bytes) -> int | None: ...
    def partial_size(self, root: bytes) -> int: ...
    def begin(self, root: bytes, size: int, owner: str, offset: int) -> UploadView: ...
    def adopt(self, root: bytes, owner: str) -> None: ...
    def claim_copy(self, root: bytes, size: int) -> bool: ...
    def limit(self) -> int: ...
    def is_limited_by_disk(self) -> bool: ...
    def room(self) -> int: ...
    def quota(self) -> int: ...
    def charged(self, owner: str) -> int: ...
    def covered(self, roots: Collection[bytes]) -> int: ...


class FoundBlob(Protocol):
    """A blob that can be read from its first byte, although its last ones may still be arriving."""

    @property
    def size(self) -> int:
        """The blob's size in bytes."""

    def read(self, start: int, end: int) -> AsyncGenerator[bytes, None]:
        """Yield bytes ``start`` to ``end`` (exclusive), in pieces. Raises `SolventError` if the transfer stops."""


class FaucetView(Protocol):
    """A test network's faucet. Per period it pays ``amount`` once to an account, and ``per_address`` times a caller."""

    account: bytes
    amount: int
    per_address: int
    period_seconds: int

    def give(self, account: bytes, address: str) -> bytes:
        """Submit a transfer for the caller at an IP address, and return its hash. Raises `SolventError`."""


class ScoresView(Protocol):
    """The scores of evaluations, which the node computes in the background."""

    def get(self, task_id: bytes) -> ScoreJson | None:
        """Return what is known of an evaluation's score; None for any other task."""


@dataclass(frozen=True, slots=True)
class PeerView:
    """A connected peer; the heights are what it last said, 0 before it said anything."""

    id: str
    address: str
    best_hash: bytes
    best_number: int
    finalized_number: int


@dataclass(slots=True)
class RelayCounts:
    """What a node's blob relay has done since the node started. Mutable."""

    bytes: int = 0
    streams: int = 0
    """Ranges of units that are being relayed now."""
    found: int = 0
    """Searches that found a holder; the others ended as ``missing``, or were ``refused`` at a limit."""
    missing: int = 0
    refused: int = 0


class NodeView(Protocol):
    """A running node as its RPC methods see it."""

    name: str
    version: str
    chain_name: str
    genesis: dict[str, Any]
    """The genesis configuration, see `solvent.runtime.genesis`."""
    is_development: bool
    started_at: float
    """Unix seconds."""
    bell: Notifier
    """Rings when the best or the finalized block changed, or an extrinsic came."""

    faucet_url: str
    """The RPC URL of another node that may have a faucet; empty if none is known."""

    @property
    def faucet(self) -> FaucetView | None:
        """The node's faucet, if it has one."""

    @property
    def ledger(self) -> Ledger:
        """The node's blocks and state."""

    @property
    def pool(self) -> Pool:
        """The transaction pool."""

    @property
    def blobs(self) -> BlobView:
        """The blob store."""

    @property
    def indexes(self) -> Indexes | None:
        """The index of the best chain; None where the node keeps none."""

    @property
    def scores(self) -> ScoresView:
        """The scores of evaluations."""

    def submit(self, raw: bytes) -> bytes:
        """Submit a signed extrinsic and return its hash. Raises `PoolError` or `InvalidExtrinsic`."""

    async def find_blob(self, root: bytes) -> FoundBlob:
        """Return a blob of this node or of its peers. Raises `SolventError` with the reason if it is unavailable."""

    def may_upload(self, account: bytes) -> bool:
        """Return whether the account may store blobs here."""

    def describe_workers(self) -> list[OwnWorkerJson]:
        """Describe the workers that the node runs itself."""

    def peer_count(self) -> int:
        """Return how many peers are connected."""

    def peers(self) -> Sequence[PeerView]:
        """Return the connected peers."""

    def relay_counts(self) -> RelayCounts:
        """Return what the blob relay has done."""

    def peer_id(self) -> str:
        """Return this node's peer id; empty without a network."""

    def addresses(self) -> Sequence[str]:
        """Return this node's listen addresses."""

    def bootnodes(self) -> Sequence[str]:
        """Return the addresses that a new node of the network should dial."""

    def session_keys(self) -> Collection[bytes]:
        """Return the public keys that this node signs with while they are in the active validator set."""

    def rotate_keys(self, owner: bytes | None) -> tuple[bytes, bytes]:
        """Generate a session key, to be used once it is active. Return its public key and its proof of consent to sign
        for ``owner`` (empty without one). Raises `SolventError` if this node cannot generate keys."""

    def rules_heard(self) -> Mapping[bytes, int]:
        """Map session keys to the newest runtime version that their validators declared off chain."""

    def now(self) -> float:
        """Return the pool's clock, in seconds."""

    def wall_time(self) -> float:
        """Return the time in Unix seconds."""

    def is_syncing(self) -> bool:
        """Return whether the node is catching up with its peers."""

    def clock_offset(self) -> float:
        """Return how many seconds this machine's clock is ahead of its peers' (negative: behind)."""

    def timing_problems(self) -> list[str]:
        """Return what keeps this node from acting in time. Clients take one with the word "block" for a stall."""

    def sync_state(self) -> SyncState:
        """Return the node's sync progress."""

    def round_state(self) -> RoundStateJson | None:
        """Return the state of the GRANDPA rounds, as `grandpa_roundState` shows it; None without a voter."""

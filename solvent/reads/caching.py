"""`CachingClient`: a client for programs that follow the chain block by block, such as workers."""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import replace
from typing import Any, NamedTuple

from solvent.client import Client
from solvent.connection.failover import Failover
from solvent.connection.inclusion import is_unknown_block
from solvent.connection.pacing import NOW, due_at
from solvent.connection.storage_snapshots import Snapshots, StorageSnapshot
from solvent.errors import ClientError, RpcFailed, SubmissionRefused
from solvent.extrinsics.arguments import NO_KEY, storage_key
from solvent.extrinsics.outbox import Outbox, Sent
from solvent.extrinsics.signer import ERA_BLOCKS, Signer, Submitted
from solvent.outcomes import Outcome, decode_entry, hex_of_bytes
from solvent.runtime.block import Header, extrinsic_hash, header_hash, sign_extrinsic
from solvent.runtime.codec import Record, encode
from solvent.runtime.crypto import public_key
from solvent.runtime.pallets import system
from solvent.runtime.state import Map, Value

FRESH_SECONDS = 1.0
"""How long a snapshot may serve after a new block, and a polled head without a subscription."""
NONCE_SECONDS = 5.0
"""How long nonces are counted locally before the node is asked again."""
ANNOUNCED_SECONDS = 0.5
"""How long one subscription may lag behind another."""
_MAY_BE_OLD = ContextVar("may be old", default=False)


@contextmanager
def last_known() -> Iterator[None]:
    """Let this thread's reads return cached values of any age, so that they do not wait for the node."""
    token = _MAY_BE_OLD.set(True)
    try:
        yield
    finally:
        _MAY_BE_OLD.reset(token)


class _Latest(NamedTuple):
    """The newest snapshot, and what was known when it was requested."""

    snapshot: StorageSnapshot
    head: bytes
    disruptions: int
    asked_at: float
    answered_at: float


class CachingClient(Client):
    """A `Client` that learns of blocks by subscription, and reads storage with about one call per block.

    A read is at most a second behind the announced best block. It is never older than a header that `head` has returned
    to its thread, or an outcome that `wait` has returned to that thread or before the thread's first read.

    :param client: The client whose connections and pending extrinsics this one shares. Close either of them.
    """

    def __init__(self, client: Client) -> None:
        self._share_connection(client)
        self._snapshots = Snapshots(self.call)
        self._latest: _Latest | None = None
        self._thread = threading.local()
        self._included_at = -math.inf
        self._height = 0
        self._polling = threading.Lock()
        self._polled: tuple[Header, float] | None = None
        self._signer = _CountingSigner(self, self._outbox, self._best)
        self._reporting: set[str] = set()
        """The nodes that are known to report requests for blobs."""

    @property
    def failover(self) -> Failover:
        """The nodes, and the one in use."""
        return self._transport.failover

    @property
    def outage(self) -> str:
        """Why the latest request found no node; empty if it found one."""
        return self._transport.outage

    def head(self) -> Header:
        """Return the best block's header, which costs no call while the node announces its blocks."""
        best = self._best()
        self._thread.floor = time.monotonic()
        return best

    def refresh(self) -> None:
        """Ask the node for its best block, and make this thread's reads at least as new."""
        polled = self._polled = self.header(), time.monotonic()
        self._height, self._thread.floor = polled[0].number, polled[1]

    def catch_up(self, block: bytes) -> None:
        """Make `head` at least as new as a block that another subscription has announced."""
        if not self._heads.await_announced(lambda: block in self._blocks, ANNOUNCED_SECONDS):
            self._polled = None

    def _best(self) -> Header:
        best = self._heads.best()
        if best is not None and best.number >= self._height:
            self._polled = None
            return best
        with self._polling, due_at(NOW):
            polled = self._polled
            if polled is None or polled[0].number < self._height or time.monotonic() > polled[1] + FRESH_SECONDS:
                polled = self._polled = self.header(), time.monotonic()
                self._height = polled[0].number
            return polled[0]

    def read(self, descriptor: Value[Any] | Map[Any, Any], key: Any = NO_KEY, at: bytes | None = None) -> Any:
        """Read a storage item as `Client.read` does, from the cache if possible."""
        place = storage_key(descriptor, key)
        snapshot = self._current([place]) if at is None else self._snapshots.take(at, [place])
        return decode_entry(descriptor, snapshot.values[place])

    def prefetch(self, descriptor: Map[Any, Any], keys: Iterable[Any]) -> None:
        """Fetch entries of a map together, and keep them up to date as if they had been read."""
        if places := [storage_key(descriptor, key) for key in keys]:
            self._current(places)

    def _current(self, keys: Collection[bytes]) -> StorageSnapshot:
        """Return a snapshot that is new enough for this thread, and has these keys."""
        latest = self._latest
        if (
            latest
            and all(key in latest.snapshot.values for key in keys)
            and (_MAY_BE_OLD.get() or self._is_new(latest))
        ):
            self._snapshots.note_use(latest.snapshot, keys)
            return latest.snapshot
        with self._snapshots.fetching:
            if (latest := self._latest) is not None and self._is_new(latest):
                try:
                    return self._snapshots.take(latest.snapshot.block, keys)
                except RpcFailed as error:
                    if not is_unknown_block(error):
                        raise
            asked_at, head = time.monotonic(), header_hash(self._best())
            snapshot = self._snapshots.take(None, keys)
            self._latest = _Latest(snapshot, head, self._transport.disruptions, asked_at, time.monotonic())
            return snapshot

    def _is_new(self, latest: _Latest) -> bool:
        floor = vars(self._thread).setdefault("floor", self._included_at)
        if latest.asked_at >= floor and time.monotonic() < latest.answered_at + FRESH_SECONDS:
            return True
        is_best = header_hash(self._best()) in (latest.head, latest.snapshot.block)
        return is_best and latest.disruptions == self._transport.disruptions

    def _choose_latest_block(self) -> str:
        return hex_of_bytes(self._current(()).block)

    def wanted_blobs(self, roots: Collection[bytes]) -> set[bytes]:
        """Return requested blobs as `Client.wanted_blobs` does. Each node is asked only once about no roots."""
        node = self.active_url
        wanted = super().wanted_blobs(roots) if roots or node not in self._reporting else set()
        self._reporting.add(node)
        return wanted

    def wait(self, submitted: Submitted, timeout: float = 60.0) -> Outcome:
        """Wait for an extrinsic as `Client.wait` does. Later reads see its effects."""
        try:
            outcome = super().wait(submitted, timeout)
        except ClientError:
            if timeout:  # it may have left a gap in the nonces
                self._signer.on_nonce_doubtful()
            raise
        self._height = max(self._height, outcome.block_number)
        self._included_at = self._thread.floor = time.monotonic()
        return outcome

    def count_waiting(self, secret_key: bytes) -> int:
        """Return how many extrinsics of a signer are in no block yet."""
        signer = public_key(secret_key)
        next_nonce, _, _ = self._signer.prepare(signer, None)
        return next_nonce - self._read_nonce(signer)

    def _read_nonce(self, signer: bytes) -> int:
        """Return the nonce that the chain expects. It is not cached, or each change would wake a worker."""
        return super().read(system.NONCES, signer) or 0

    def submit_first(self, secret_key: bytes, pallet: str, args: Record) -> Submitted | None:
        """Submit an operational call in place of the signer's first waiting extrinsic, as `overtake` does.

        :returns: None if no extrinsic waits, or the pool refuses the call.
        """
        signed = self._signer.sign(secret_key, pallet, args, tip=0)
        submitted = self.overtake(secret_key, signed)
        return None if submitted is signed else submitted

    def overtake(self, secret_key: bytes, submitted: Submitted) -> Submitted:
        """Sign a waiting operational call again, with the nonce of the signer's first extrinsic that is in no block.

        A pool replaces an ordinary extrinsic by an operational one. If the pool keeps the first copy too, both can be
        included, so the call must not be able to take effect twice.

        :returns: The extrinsic to wait for: ``submitted`` itself if nothing holds it up, or the pool refuses the copy.
        """
        original = Sent(submitted).extrinsic
        with self._outbox.signing, due_at(NOW):
            nonce = self._read_nonce(original.signer)
            if nonce >= submitted.nonce:
                return submitted
            signed = sign_extrinsic(
                secret_key,
                original.call,
                nonce,
                original.tip,
                original.era,
                self.genesis_hash(),
                submitted.anchor,
                system.SPEC_VERSION,
            )
            raw = encode(signed)
            copy = replace(submitted, hash=extrinsic_hash(raw), raw=raw, nonce=nonce)
            try:
                self._outbox.replace(submitted, copy)
            except SubmissionRefused:
                return submitted
            self._signer.on_nonce_doubtful()  # the pool may have dropped the first copy, which leaves a gap
        return copy


class _CountingSigner(Signer):
    """Counts nonces and keeps the era's first block, so that most signatures cost no call. Mutable."""

    def __init__(self, client: Client, outbox: Outbox, best: Callable[[], Header]) -> None:
        super().__init__(client, outbox.salt)
        self._outbox = outbox
        self._best = best
        self._counting = threading.Lock()
        self._nonces: dict[bytes, tuple[int, int, float]] = {}
        """Signer -> its next nonce, and the transport's disruptions and the time when the node was asked."""
        self._lasting: Header | None = None

    def prepare(self, signer: bytes, anchor: Header | None) -> tuple[int, Header, Header]:
        head = self._best()
        with self._counting, due_at(NOW):
            nonce, disruptions, asked_at = self._nonces.get(signer, (0, 0, -math.inf))
            if disruptions != self._outbox.disruptions or time.monotonic() > asked_at + NONCE_SECONDS:
                disruptions = self._outbox.disruptions
                [nonce] = self._fetch_nonce(signer)
                self._nonces[signer] = nonce, disruptions, time.monotonic()
            lasting = self._lasting
            if anchor is None and (lasting is None or not 0 <= head.number - lasting.number < ERA_BLOCKS // 16):
                final = self._client.finalized_hash()
                lasting = self._lasting_block(head, final)
                self._lasting = lasting if header_hash(lasting) == final else None
        return nonce, head, anchor or lasting or head

    def on_accepted(self, signer: bytes, nonce: int) -> None:
        with self._counting:
            if (known := self._nonces.get(signer)) is not None:
                next_nonce, disruptions, asked_at = known
                self._nonces[signer] = max(next_nonce, nonce + 1), disruptions, asked_at

    def on_failed(self) -> None:
        self._nonces.clear()
        self._lasting = None

    def on_nonce_doubtful(self) -> None:
        self._nonces.clear()

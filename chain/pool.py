"""The transaction pool: signed extrinsics that wait for a block, ordered as Substrate orders them.

*Validity* (from `solvent.runtime.executive.validate_extrinsic`) says which *tags* an extrinsic requires and provides; a
tag is an account's nonce, or the duty that a free call fulfils. An extrinsic is *ready* when every tag it requires is
provided by the state or by ready extrinsics, else it is *future*. Ready ones go into blocks by priority, never before
what they depend on. One that provides a tag that another provides too replaces it when its priority is higher. What
proves invalid is *banned* for a while, so that it is not checked again each time somebody sends it. All sets are
bounded by `PoolLimits`.

A tip is paid only in a block, and some extrinsics may never get into one though blocks have room. These are *doubtful*:
future ones, large ones, and those behind a large one of their sender. Whatever their tips, a full pool evicts them
first while they take more than half of it. So filling the pool takes extrinsics that a block with room includes.

A worker needs no money for its duties, but a move that loses a race is no duty. If it cannot pay for that one, the
nonce stays unused. So an unpayable extrinsic is dropped with its sender's later moves, and is not banned: the sender
learns the reason when it submits it again, and signs the others again.

A signature is verified once, when an extrinsic enters; the author of a block then reuses that result.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field, replace
from math import inf

from cachetools import FIFOCache

from solvent.runtime.block import Extrinsic, decode_extrinsic, extrinsic_hash
from solvent.runtime.errors import InvalidExtrinsic, SolventError
from solvent.runtime.parameters import DEV
from solvent.runtime.releases.versions import UnknownRules
from solvent.runtime.validity import Validity

Rank = tuple[bool, int, int, int]
RECHECKS = 16
"""How many extrinsics of senders with a waiting move are validated again after each block, and how many of others."""
RECHECK_BLOCKS = 8
"""The blocks for which the validity of those others is trusted."""
LARGE_WEIGHT = DEV.block.weight_limit // 8
"""An extrinsic is large above this weight: an eighth of the smallest block of any preset."""
LARGE_LENGTH = DEV.block.length_limit // 8
"""It is also large above this length."""
UNPAYABLE = ("unaffordable", "cap_exceeded")
"""Codes of `InvalidExtrinsic` for a fee that cannot be paid."""


class PoolError(SolventError):
    """The pool rejected an extrinsic."""


class Banned(PoolError):
    """The extrinsic was recently found invalid, and is temporarily banned."""


class AlreadyImported(PoolError):
    """The extrinsic is already in the pool."""


class TooLowPriority(PoolError):
    """Another extrinsic with the same nonce is in the pool and pays as much or more."""


class PoolFull(PoolError):
    """A limit is reached, and this extrinsic does not pay more than the ones that wait."""


@dataclass(frozen=True, slots=True)
class PoolLimits:
    """Bounds of the pool."""

    count: int = 8192
    byte_count: int = 20 * 1024 * 1024
    future_count: int = 1024
    per_sender: int = 256
    ban_seconds: float = 60.0
    ban_count: int = 4096


@dataclass(slots=True, eq=False)
class PoolEntry:
    """One waiting extrinsic. ``missing`` are required tags that neither the state nor a ready extrinsic provides."""

    raw: bytes
    hash: bytes
    sender: bytes
    nonce: int
    validity: Validity
    valid_until: int
    order: int
    missing: set[bytes] = field(default_factory=set)
    validated_at: int = 0
    """The height of the best block when it was last validated."""
    is_provisional: bool = False
    """Whether it was validated only before its predecessor ran, which may change its weight and class."""

    def rank(self) -> Rank:
        """Return the sort key for inclusion: operational first, then by priority, nearest expiry and age."""
        return (not self.validity.operational, -self.validity.priority, self.valid_until, self.order)


def _count_bytes(entries: Iterable[PoolEntry]) -> int:
    return sum(len(entry.raw) for entry in entries)


def _find_doubtful(entries: list[PoolEntry]) -> list[PoolEntry]:
    """Return the extrinsics that a block with room may leave out: future ones, and each sender's from its first large
    one on."""
    first_large: dict[bytes, int] = {}
    for entry in entries:
        if entry.validity.weight > LARGE_WEIGHT or len(entry.raw) > LARGE_LENGTH:
            first_large[entry.sender] = min(entry.nonce, first_large.get(entry.sender, entry.nonce))
    return [entry for entry in entries if entry.missing or entry.nonce >= first_large.get(entry.sender, inf)]


class Pool:
    """Waiting extrinsics of one node. Mutable.

    ``validate`` checks raw bytes against the state of the best block, signature included, and raises
    `InvalidExtrinsic`.
    """

    def __init__(self, validate: Callable[[bytes], Validity], limits: PoolLimits | None = None) -> None:
        self._validate = validate
        self.limits = limits or PoolLimits()
        self._entries: dict[bytes, PoolEntry] = {}
        self._providers: dict[bytes, PoolEntry] = {}
        self._by_nonce: dict[tuple[bytes, int], PoolEntry] = {}
        self._requirers: dict[bytes, dict[bytes, PoolEntry]] = {}
        """Tag -> the extrinsics that require it, by hash; so that no step looks through the whole pool."""
        self._sender_counts: dict[bytes, int] = {}
        self._banned: FIFOCache[bytes, float] = FIFOCache(self.limits.ban_count)
        self._local: dict[bytes, bytes] = {}
        """Hash -> sender key, for the extrinsics of this node's own users: all that wait, and the latest others."""
        self._bytes = 0
        self._order = 0

    def __len__(self) -> int:
        return len(self._entries)

    def __contains__(self, hash_: bytes) -> bool:
        return hash_ in self._entries

    def get(self, hash_: bytes) -> PoolEntry | None:
        """Return the entry of that extrinsic, None when it does not wait here."""
        return self._entries.get(hash_)

    def by_nonce(self, signer: bytes, nonce: int) -> PoolEntry | None:
        """Return the entry that waits with that nonce of an account."""
        return self._by_nonce.get((signer, nonce))

    def __iter__(self) -> Iterator[PoolEntry]:
        return iter(list(self._entries.values()))

    def submit(self, raw: bytes, number: int, now: float) -> bytes:
        """Add an extrinsic, and return its hash. ``number`` is the height of the best block.

        Raises `PoolError`, or the `InvalidExtrinsic` that explains why no block could include it.
        """
        hash_ = extrinsic_hash(raw)
        self._refuse_known(hash_, now)
        try:
            self._import(raw, hash_, number)
        except InvalidExtrinsic as error:
            if error.code not in UNPAYABLE:
                self.ban(hash_, now)
            raise
        return hash_

    def note_local(self, hash_: bytes, sender_key: bytes = b"") -> None:
        """Remember that a user of this node submitted an extrinsic, and with which sender key, if any."""
        self._local.pop(hash_, None)
        self._local[hash_] = sender_key
        if len(self._local) > 3 * self.limits.count:
            gone = [known for known in self._local if known not in self._entries]
            for known in gone[: self.limits.count]:
                del self._local[known]

    def get_sender_key(self, hash_: bytes) -> bytes | None:
        """Return what `note_local` remembered of an extrinsic; None if it came from a peer, or long ago."""
        return self._local.get(hash_)

    def _import(self, raw: bytes, hash_: bytes, number: int) -> None:
        validity = self._validate(raw)
        extrinsic = decode_extrinsic(raw)
        if not isinstance(extrinsic, Extrinsic):
            raise InvalidExtrinsic("inherent", "an inherent cannot be submitted: only a block's author creates it")
        self._order += 1
        valid_until = number + validity.longevity
        entry = PoolEntry(raw, hash_, extrinsic.signer, extrinsic.nonce, validity, valid_until, self._order)
        entry.validated_at = number
        entry.is_provisional = bool(validity.requires)
        replaced = self._find_replaced(entry)
        entry.missing = self._missing_tags(entry)
        self._check_limits(entry, replaced)
        for other in replaced:
            self._remove(other)
        # What was evicted may be what this one depends on.
        entry.missing = self._missing_tags(entry)
        self._insert(entry)
        for other in replaced:  # one with another nonce, for the same duty, leaves a gap
            self._demote(other)

    def _refuse_known(self, hash_: bytes, now: float) -> None:
        until = self._banned.get(hash_)
        if until is not None:
            if now < until:
                raise Banned("the extrinsic was recently found invalid; retry in a minute")
            del self._banned[hash_]
        if hash_ in self._entries:
            raise AlreadyImported("the extrinsic is already in the pool")

    def _find_replaced(self, entry: PoolEntry) -> list[PoolEntry]:
        replaced = {
            self._providers[tag].hash: self._providers[tag] for tag in entry.validity.provides if tag in self._providers
        }
        for other in replaced.values():
            if (entry.validity.operational, entry.validity.priority) <= (
                other.validity.operational,
                other.validity.priority,
            ):
                if (other.sender, other.nonce) != (entry.sender, entry.nonce):
                    raise TooLowPriority(f"the pending extrinsic with nonce {other.nonce} fulfils the same duty")
                raise TooLowPriority(
                    f"priority {entry.validity.priority} does not exceed priority {other.validity.priority} of the "
                    f"pending extrinsic with the same nonce {other.nonce}; offer a higher tip"
                )
        return list(replaced.values())

    def _missing_tags(self, entry: PoolEntry) -> set[bytes]:
        return {tag for tag in entry.validity.requires if not self._is_provided(tag)}

    def _is_provided(self, tag: bytes) -> bool:
        provider = self._providers.get(tag)
        return provider is not None and not provider.missing

    def _check_limits(self, entry: PoolEntry, replaced: list[PoolEntry]) -> None:
        if not replaced and self._sender_counts.get(entry.sender, 0) >= self.limits.per_sender:
            raise PoolFull(
                f"this account already has {self.limits.per_sender} pending extrinsics; wait until some are included"
            )
        if entry.missing and sum(1 for other in self._entries.values() if other.missing) >= self.limits.future_count:
            raise PoolFull(
                f"nonce {entry.nonce} is ahead of the account's next nonce, and the queue of future extrinsics is full"
            )
        for evicted in self._choose_evicted(entry, replaced):
            self._remove(evicted)
            self._demote(evicted)

    def _choose_evicted(self, entry: PoolEntry, replaced: list[PoolEntry]) -> list[PoolEntry]:
        """Return the extrinsics to evict for ``entry``. Raises `PoolFull`, and then none leaves."""
        excess_count = len(self._entries) + 1 - len(replaced) - self.limits.count
        excess_bytes = self._bytes + len(entry.raw) - _count_bytes(replaced) - self.limits.byte_count
        if excess_count <= 0 and excess_bytes <= 0:
            return []
        evicted: list[PoolEntry] = []
        candidates = [other for other in (*self._entries.values(), entry) if other not in replaced]
        for worst, rival in self._order_for_eviction(candidates):
            if worst is entry and entry.missing:
                raise PoolFull(f"the pool is full, and nonce {entry.nonce} is ahead of the account's next nonce")
            if worst is entry:
                raise PoolFull(f"the pool is full; offer a higher tip, for a priority above {rival.validity.priority}")
            evicted.append(worst)
            excess_count -= 1
            excess_bytes -= len(worst.raw)
            if excess_count <= 0 and excess_bytes <= 0:
                break
        return evicted

    def _order_for_eviction(self, entries: list[PoolEntry]) -> Iterator[tuple[PoolEntry, PoolEntry]]:
        """Yield the extrinsics in the order in which a full pool gives them up, each with the one that it had to
        outrank to stay."""
        doubtful = sorted(_find_doubtful(entries), key=lambda entry: (bool(entry.missing), entry.rank()))
        doubtful_bytes = _count_bytes(doubtful)
        gone: set[PoolEntry] = set()
        while 2 * len(doubtful) > self.limits.count or 2 * doubtful_bytes > self.limits.byte_count:
            worst = doubtful.pop()
            doubtful_bytes -= len(worst.raw)
            gone.add(worst)
            yield worst, doubtful[-1] if doubtful else worst
        rest = sorted((entry for entry in entries if entry not in gone), key=PoolEntry.rank)
        while rest:
            worst = rest.pop()
            yield worst, rest[-1] if rest else worst

    def _insert(self, entry: PoolEntry) -> None:
        self._entries[entry.hash] = entry
        self._by_nonce[entry.sender, entry.nonce] = entry
        self._sender_counts[entry.sender] = self._sender_counts.get(entry.sender, 0) + 1
        self._bytes += len(entry.raw)
        for tag in entry.validity.provides:
            self._providers[tag] = entry
        for tag in entry.validity.requires:
            self._requirers.setdefault(tag, {})[entry.hash] = entry
        if not entry.missing:
            self._promote(entry.validity.provides)

    def _remove(self, entry: PoolEntry) -> None:
        if self._entries.pop(entry.hash, None) is None:
            return
        self._bytes -= len(entry.raw)
        if self._by_nonce.get((entry.sender, entry.nonce)) is entry:
            del self._by_nonce[entry.sender, entry.nonce]
        left = self._sender_counts[entry.sender] - 1
        if left:
            self._sender_counts[entry.sender] = left
        else:
            del self._sender_counts[entry.sender]
        for tag in entry.validity.provides:
            if self._providers.get(tag) is entry:
                del self._providers[tag]
        for tag in entry.validity.requires:
            requirers = self._requirers[tag]
            del requirers[entry.hash]
            if not requirers:
                del self._requirers[tag]

    def _promote(self, tags: Iterable[bytes]) -> None:
        """Promote the extrinsics that waited for these tags, and then those that waited for them."""
        provided = list(tags)
        while provided:
            tag = provided.pop()
            for entry in self._dependants(tag):
                if tag in entry.missing:
                    entry.missing.discard(tag)
                    if not entry.missing:
                        provided.extend(entry.validity.provides)

    def _demote(self, gone: PoolEntry) -> None:
        """Move the dependents of a removed extrinsic back to the future queue."""
        lost = [tag for tag in gone.validity.provides if tag not in self._providers]
        while lost:
            tag = lost.pop()
            for entry in self._dependants(tag):
                if not entry.missing:
                    lost.extend(entry.validity.provides)
                entry.missing.add(tag)

    def _dependants(self, tag: bytes) -> list[PoolEntry]:
        return list(self._requirers.get(tag, {}).values())

    def ready(self) -> Iterator[PoolEntry]:
        """Yield the ready extrinsics, best first, each after everything that it depends on."""
        unlocked = [entry for entry in self._entries.values() if not entry.missing]
        waiting: dict[bytes, list[PoolEntry]] = {}
        unmet_tags: dict[bytes, int] = {}
        heap: list[tuple[Rank, PoolEntry]] = []
        for entry in unlocked:
            in_pool = [tag for tag in entry.validity.requires if tag in self._providers]
            unmet_tags[entry.hash] = len(in_pool)
            for tag in in_pool:
                waiting.setdefault(tag, []).append(entry)
            if not in_pool:
                heap.append((entry.rank(), entry))
        heapq.heapify(heap)
        while heap:
            _, entry = heapq.heappop(heap)
            yield entry
            for tag in entry.validity.provides:
                for follower in waiting.get(tag, ()):
                    unmet_tags[follower.hash] -= 1
                    if unmet_tags[follower.hash] == 0:
                        heapq.heappush(heap, (follower.rank(), follower))

    @property
    def has_ready(self) -> bool:
        """Whether a block made now would hold something."""
        return any(not entry.missing for entry in self._entries.values())

    def next_nonce(self, account: bytes, nonce: int) -> int:
        """Return the nonce after the account's own ``nonce`` in the state and its waiting extrinsics."""
        while (account, nonce) in self._by_nonce:
            nonce += 1
        return nonce

    def ban(self, hash_: bytes, now: float) -> None:
        """Ban an extrinsic temporarily."""
        self._banned[hash_] = now + self.limits.ban_seconds

    def reclassify(self, entry: PoolEntry, validity: Validity) -> None:
        """Give a waiting extrinsic the class, priority and weight that it has in a later state."""
        entry.validity = replace(
            entry.validity, operational=validity.operational, priority=validity.priority, weight=validity.weight
        )
        entry.is_provisional = False

    def on_invalid(self, hash_: bytes, now: float, code: str = "") -> None:
        """Drop and ban an extrinsic that the author could not include, for the reason with this ``code`` of
        `InvalidExtrinsic`. Its dependents wait again."""
        if code not in UNPAYABLE:
            self.ban(hash_, now)
        entry = self._entries.get(hash_)
        if entry is not None:
            self._drop(entry, code)

    def _drop(self, entry: PoolEntry, code: str) -> None:
        self._remove(entry)
        self._demote(entry)
        if code not in UNPAYABLE:
            return
        # They may have lost the same race, and each would then leave a new gap when its turn comes.
        for nonce in range(entry.nonce + 1, entry.nonce + self.limits.per_sender):
            later = self._by_nonce.get((entry.sender, nonce))
            if later is not None and later.validity.operational:
                self._remove(later)
                self._demote(later)

    def on_block(self, body: Iterable[bytes], number: int) -> None:
        """Handle a new best block: drop included, stale and expired extrinsics, and promote those that it unlocks."""
        for raw in body:
            extrinsic = decode_extrinsic(raw)
            if not isinstance(extrinsic, Extrinsic):
                continue
            entry = self._by_nonce.get((extrinsic.signer, extrinsic.nonce))
            if entry is not None:
                tags = entry.validity.provides
                self._promote(tags)
                self._remove(entry)
            else:
                self._on_unknown_nonce(extrinsic)
        for entry in [entry for entry in self._entries.values() if entry.valid_until <= number]:
            self._remove(entry)
            self._demote(entry)
        self._recheck_first_extrinsics(number)

    def _recheck_first_extrinsics(self, number: int) -> None:
        """Validate some senders' first extrinsics again, in turns.

        Senders with a waiting move get a turn after every block. No author includes an extrinsic that has become
        invalid, and while it waits here, its sender signs all further moves with nonces that depend on it.
        The others get one now and then, because an author passes over what was too large when it was last validated.
        """
        ready = [entry for entry in self._entries.values() if not entry.missing]
        movers = {entry.sender for entry in ready if entry.validity.operational}
        firsts = [entry for entry in ready if self.by_nonce(entry.sender, entry.nonce - 1) is None]
        urgent = [entry for entry in firsts if entry.sender in movers]
        outdated = [
            entry for entry in firsts if entry.sender not in movers and entry.validated_at + RECHECK_BLOCKS <= number
        ]
        for entries in (urgent, outdated):
            for entry in heapq.nsmallest(RECHECKS, entries, key=lambda entry: (entry.validated_at, entry.order)):
                self._recheck(entry, number)

    def _recheck(self, entry: PoolEntry, number: int) -> None:
        entry.validated_at = number
        try:
            self.reclassify(entry, self._validate(entry.raw))
        except InvalidExtrinsic as error:
            if error.code != "stale_nonce":  # the next block that is reported includes it
                self._drop(entry, error.code)
        except UnknownRules:
            pass  # the next block needs a later release, which the node reports when it meets that block

    def _on_unknown_nonce(self, extrinsic: Extrinsic) -> None:
        """Promote an account's next extrinsic, after one from another node has used this nonce."""
        following = self._by_nonce.get((extrinsic.signer, extrinsic.nonce + 1))
        if following is not None and following.missing:
            following.missing.clear()
            self._promote(following.validity.provides)

    def on_reorganisation(self, retracted: Iterable[bytes], number: int) -> None:
        """Revalidate the pool and the extrinsics of retracted blocks, after the best chain has changed.

        What the new chain includes is stale now, but the chain may change back. So nothing is banned here, and
        retracted extrinsics are readmitted, or an account's later ones would wait for ever. Lower nonces go first,
        since the future queue is bounded.
        """
        waiting = sorted(self._entries.values(), key=lambda entry: entry.nonce)
        for entry in waiting:
            self._remove(entry)
        for raw in (*retracted, *(entry.raw for entry in waiting)):
            hash_ = extrinsic_hash(raw)
            self._banned.pop(hash_, None)
            if hash_ in self._entries:
                continue
            try:
                self._import(raw, hash_, number)
            except (PoolError, InvalidExtrinsic):
                continue

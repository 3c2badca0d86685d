"""What a blob store asks before it charges or evicts a blob, and the answers for a store that knows no tasks."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum, auto

CACHED = ""
"""Owner of a blob that was fetched from peers."""
RELEASED = 0.0
"""The `Entry.offered_at` of a blob whose upload has served its purpose."""


@dataclass(slots=True)
class Entry:
    """A stored blob: its bytes, its first uploader, and the store's clock when it was last used. Mutable."""

    size: int
    owner: str
    used: int
    copied: int = 0
    """The bytes that `BlobStore.claim_copy` has granted since the node started."""
    offered_at: float = RELEASED
    """When its owner last uploaded it, or would have if it had been missing, in Unix seconds."""
    used_at: float = 0.0
    """When it was last offered or read, in Unix seconds."""
    was_requested: bool = False
    """Whether it was uploaded after somebody had asked for it. A restart resets it."""
    was_served: bool = False
    """Whether it was read to its end."""
    later_offers: dict[str, float] = field(default_factory=dict)
    """The other accounts that would have uploaded it, each with its own `offered_at`."""

    @property
    def offers(self) -> dict[str, float]:
        """When each account last offered it, its owner first."""
        return {} if self.owner == CACHED else {self.owner: self.offered_at} | self.later_offers

    def get_offered_at(self, account: str) -> float:
        """Return when an account last offered it; `RELEASED` if it never did."""
        return self.offered_at if account == self.owner else self.later_offers.get(account, RELEASED)

    def is_offered_by(self, account: str) -> bool:
        """Return whether an account is among `offers`."""
        return account == self.owner or account in self.later_offers


class Purpose(Enum):
    """Why space is needed, which decides what may be evicted."""

    FETCH = auto()
    """A copy from peers, which anybody can cause."""
    UNPAID = auto()
    """An upload by an account without work in progress."""
    PAID = auto()
    """An upload by the submitter or solver of an accepted task."""
    OWED = auto()
    """A demanded state or a training's result, without which its solver is slashed or fined."""


class EvictionPolicy:
    """Charges every upload, and evicts the least recently used. A node uses `retention.Retention` instead."""

    def __init__(self, entries: Mapping[bytes, Entry]) -> None:
        self._entries = entries

    def count_charged(self, owner: str) -> int:
        """Return the stored bytes that count against an account's quota."""
        return sum(entry.size for entry in self._entries.values() if entry.owner == owner)

    def is_claimed(self, root: bytes) -> bool:
        """Return whether a stored blob is kept for somebody, so that offering it again takes no quota."""
        return self._entries[root].owner != CACHED

    def list_claimants(self, root: bytes) -> list[str]:
        """Return the accounts for which a stored blob is kept, of those that offered it. The first is charged."""
        return list(self._entries[root].offers)[:1]

    def has_paid_work(self, owner: str) -> bool:
        """Return whether an account is the submitter or solver of an accepted task."""
        return False

    def owes_result(self, owner: str) -> bool:
        """Return whether an account is the solver of an accepted task that has no proof yet."""
        return False

    def list_requested(self, owner: str) -> list[bytes]:
        """Return the checkpoints that a solver has uploaded on request and that wait for a reader, idlest first."""
        return []

    def list_evictable(self, purpose: Purpose, uploader: str) -> list[bytes]:
        """Return the blobs that may be evicted, in the order of eviction."""
        if purpose is Purpose.FETCH:
            return self._list_copies()
        uploaded = (root for root, entry in self._entries.items() if entry.owner != CACHED)
        return [*self._list_copies(), *sorted(uploaded, key=lambda root: self._entries[root].used)]

    def _list_copies(self) -> list[bytes]:
        """Return the blobs that were only fetched from peers, the least recently used first."""
        copies = (root for root, entry in self._entries.items() if entry.owner == CACHED)
        return sorted(copies, key=lambda root: self._entries[root].used)

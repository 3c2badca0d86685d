"""GRANDPA authority sets: the voters, their weights, and the quorum."""

from __future__ import annotations

from collections.abc import Sequence

from solvent.runtime.block import Authority
from solvent.runtime.errors import SolventError

MAX_VOTERS = 1024
"""Largest set: it bounds justifications, catch-ups and the memory of a round."""


class InvalidAuthorities(SolventError):
    """The authority set is empty or too large, or has duplicate keys or zero weights."""


class VoterSet:
    """The voters of one authority set. Read only.

    ``faulty`` is f, the weight that may be Byzantine: the largest with 3f < total. ``quorum`` is total - f.
    """

    def __init__(self, authorities: Sequence[Authority]) -> None:
        """Validate and store an authority set. Raises `InvalidAuthorities`."""
        if not 0 < len(authorities) <= MAX_VOTERS:
            raise InvalidAuthorities(f"the set has {len(authorities)} authorities; it must have 1 to {MAX_VOTERS}")
        self.authorities = tuple(authorities)
        self._weights = {authority.key: authority.weight for authority in authorities}
        if len(self._weights) != len(authorities):
            raise InvalidAuthorities("an authority appears twice in its set")
        if min(self._weights.values()) <= 0:
            raise InvalidAuthorities("every authority needs a positive weight")
        self.total = sum(self._weights.values())
        self.faulty = (self.total - 1) // 3
        self.quorum = self.total - self.faulty

    def __len__(self) -> int:
        return len(self.authorities)

    def __contains__(self, key: bytes) -> bool:
        return key in self._weights

    def weight(self, key: bytes) -> int:
        """Return a voter's weight. Raises `KeyError` if the key is not in the set."""
        return self._weights[key]

    def primary(self, round_: int) -> bytes:
        """Return the voter that may propose in a round. Turns go round the set, whatever the weights."""
        return self.authorities[round_ % len(self.authorities)].key

    def distance_from_primary(self, key: bytes, round_: int) -> int:
        """Return how many turns ``key`` stands behind the primary: who should speak first when any one will do."""
        position = next(index for index, authority in enumerate(self.authorities) if authority.key == key)
        return (position - round_) % len(self.authorities)

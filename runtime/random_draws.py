"""Random draws from one seed: uniform integers, and stake-weighted sampling of accounts."""

from __future__ import annotations

from collections.abc import Sequence

from solvent.runtime.trees import hash_tagged


def derive_number(randomness: bytes, label: bytes, below: int) -> int:
    """Return a number in [0, below) from a random string; the bias of reducing 256 bits is under 2^-190."""
    return int.from_bytes(hash_tagged(b"solvent:number", label + randomness), "big") % below


def find_ticket(stakes: Sequence[int], ticket: int) -> int:
    """Return the index of the stake that holds ``ticket``, a number below the sum of all stakes."""
    for index, stake in enumerate(stakes):
        if ticket < stake:
            return index
        ticket -= stake
    raise ValueError(f"ticket {ticket} is past the sum of all stakes")


def draw_several(stakes: Sequence[tuple[bytes, int]], count: int, randomness: bytes, label: bytes) -> tuple[bytes, ...]:
    """Sample up to ``count`` accounts from (account, stake) pairs without replacement. The probability is linear in
    stake, so Sybil identities gain nothing."""
    remaining = list(stakes)
    chosen: list[bytes] = []
    while remaining and len(chosen) < count:
        weights = [stake for _, stake in remaining]
        ticket = derive_number(randomness, label + len(chosen).to_bytes(4, "big"), sum(weights))
        account, _ = remaining.pop(find_ticket(weights, ticket))
        chosen.append(account)
    return tuple(chosen)

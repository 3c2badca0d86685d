"""Account search by SS58 address prefix, which does not correspond to a prefix of the account's bytes."""

from __future__ import annotations

from solvent.runtime.crypto import BASE58, SS58_PREFIX

LENGTH = 48
"""Letters of each address of this network."""
CHECKSUM_BITS, ACCOUNT_BITS = 16, 256


def accounts_from(beginning: str) -> tuple[bytes, bytes] | None:
    """Return the first and last account whose address may have this prefix, or None. Addresses are base-58 numbers, so
    those with one prefix form a range."""
    if len(beginning) > LENGTH or not set(beginning) <= set(BASE58):
        return None
    number = 0
    for letter in beginning:
        number = number * 58 + BASE58.index(letter)
    rest, prefix = 58 ** (LENGTH - len(beginning)), SS58_PREFIX << ACCOUNT_BITS
    first = max(number * rest >> CHECKSUM_BITS, prefix) - prefix
    last = min(((number + 1) * rest - 1) >> CHECKSUM_BITS, prefix + (1 << ACCOUNT_BITS) - 1) - prefix
    return None if first > last else (first.to_bytes(32, "big"), last.to_bytes(32, "big"))

"""Parse a block hash that a user gives in an option or an environment variable."""

from __future__ import annotations

HASH_BYTES = 32


def parse_block_hash(text: str) -> bytes | None:
    """Return the hash that ``text`` gives in hex, or None if it is not one.

    The hash may have the quotes with which ``solvent rpc call`` prints it, and the carriage return with which a
    container's terminal ends that line.
    """
    digits = text.strip().strip('"').removeprefix("0x")
    try:
        data = bytes.fromhex(digits)
    except ValueError:
        return None
    return data if len(data) == HASH_BYTES else None

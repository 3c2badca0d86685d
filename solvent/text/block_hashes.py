"""Parse a block hash that a user gives in an option, an environment variable or a join URL."""

from __future__ import annotations

from solvent.errors import BadArgument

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


def parse_join_hash(url: str) -> bytes:
    """Return the genesis hash at the end of a join URL; empty for any other URL. Raises `BadArgument`."""
    _, is_join_url, digits = url.partition("#/join/")
    genesis = parse_block_hash(digits) if is_join_url else b""
    if genesis is None:
        raise BadArgument("a join URL must end with #/join/0x and 64 hex digits; was it cut off?")
    return genesis

"""Remembering which voting network answers at a URL, as SSH remembers a host's key.

A node could escape every proof by naming another genesis, such as a development chain's. So the user's genesis hash
counts, or else the first that this machine saw at the URL. Development chains are not remembered: they prove nothing.
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from hashlib import sha256
from pathlib import Path
from urllib.parse import urlsplit

from solvent.block_hashes import parse_block_hash
from solvent.errors import BadArgument
from solvent.machine.atomic_files import PRIVATE, write_atomically
from solvent.machine.directories import data_path
from solvent.runtime.codec import decode, encode
from solvent.runtime.errors import CodecError
from solvent.runtime.finality import TrustedSet
from solvent.terminal import get_logger
from solvent.text_files import UnreadableFile, read_text_file

GENESIS_VARIABLE = "SOLVENT_GENESIS"
CHECKPOINT_VARIABLE = "SOLVENT_CHECKPOINT"
LOOPBACK = ("localhost", "127.0.0.1", "::1", "0.0.0.0")

logger = get_logger("solvent.keys")


@dataclass(frozen=True)
class KnownNetwork:
    """What this machine knows of the network at one URL."""

    genesis: bytes
    trusted: TrustedSet | None = None
    """The latest validator set that was verified. It is the next process's checkpoint."""
    checkpoint: bytes = b""
    """The user's checkpoint from which ``trusted`` was reached; empty for the genesis."""


def read_given_hash(variable: str) -> bytes:
    """Return the block hash in an environment variable; empty if it is not set. Raises `BadArgument`."""
    text = os.environ.get(variable, "").strip()
    if not text:
        return b""
    given = parse_block_hash(text)
    if given is None:
        raise BadArgument(f"{variable} is {text[:80]!r}; it must be a block hash: 0x and 64 hex digits")
    return given


def locate_record(url: str) -> Path:
    """Return the file that remembers a URL's network. Its name has none of the secrets that a URL can hold.

    :raises RuntimeError: The user has no home.
    """
    parts = urlsplit(url)
    host = "localhost" if parts.hostname in LOOPBACK else re.sub(r"[^\w.]", "-", parts.hostname or "")
    port = parts.port or (443 if parts.scheme == "https" else 80)
    path = parts.path.strip("/")
    suffix = f"-{sha256(path.encode()).hexdigest()[:8]}" if path else ""
    return data_path("known-networks") / f"{host}-{port}{suffix}"


def recall_networks(urls: Sequence[str]) -> dict[Path, KnownNetwork]:
    """Return the networks that were seen at these URLs, by their files. Raises `UnreadableFile`."""
    try:
        files = [locate_record(url) for url in urls]
    except RuntimeError:
        return {}
    return {file: _read_record(file) for file in files if os.path.isfile(file)}  # noqa: PTH113


def _read_record(file: Path) -> KnownNetwork:
    try:
        fields = {name: bytes.fromhex(text) for name, text in json.loads(read_text_file(file)).items()}
        trusted = decode(fields["trusted"], TrustedSet) if fields["trusted"] else None
        return KnownNetwork(fields["genesis"], trusted, fields["checkpoint"])
    except (AttributeError, CodecError, KeyError, TypeError, ValueError):
        raise UnreadableFile(f"{file} is damaged; delete it to trust the network that its node names now") from None


def remember_network(url: str, network: KnownNetwork) -> None:
    """Record a URL's network. A failure is only logged, since a worker may have no writable home."""
    trusted = encode(network.trusted) if network.trusted else b""
    fields = {"genesis": network.genesis.hex(), "trusted": trusted.hex(), "checkpoint": network.checkpoint.hex()}
    try:
        write_atomically(locate_record(url), json.dumps(fields).encode(), PRIVATE)
    except (OSError, RuntimeError) as error:
        logger.warning("Cannot remember this network (%s); for private tasks, set %s.", error, GENESIS_VARIABLE)


def forget_network(url: str) -> None:
    """Delete the record of the URL at which the user has started a node, so that its next genesis is trusted.

    Unlike `confirm_network`, this also drops the validator set of an unchanged genesis: a purged chain starts again
    with the same hash, but without the blocks that led to that set. Use it only for an address that the node has bound.
    """
    with suppress(OSError, RuntimeError):  # a node needs no writable home
        locate_record(url).unlink()


def confirm_network(url: str, genesis: bytes) -> None:
    """Replace another genesis that was seen at a URL, because the user has started a node with this one there.

    Use it for a node's public address, where another machine could answer. Unlike `forget_network`, it leaves a known
    URL bound to a genesis, and keeps the validator set and checkpoint of an unchanged one.
    """
    with suppress(UnreadableFile):  # a client reports that
        if any(network.genesis != genesis for network in recall_networks([url]).values()):
            remember_network(url, KnownNetwork(genesis))

"""Remembering which voting network answers at a URL, as SSH remembers a host's key.

A node could escape every proof by naming another genesis, such as a development chain's. So the user's genesis hash
counts, or else the first that this machine saw at the URL. A node can lie from the start, so private tasks need a
genesis that the user has *named*. Development chains are not remembered: they prove nothing.
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from hashlib import sha256
from pathlib import Path
from urllib.parse import urlsplit

from solvent.errors import BadArgument
from solvent.machine.atomic_files import PRIVATE, write_atomically
from solvent.machine.directories import data_path
from solvent.runtime import merkle
from solvent.runtime.block import genesis_header, header_hash
from solvent.runtime.codec import decode, encode
from solvent.runtime.errors import CodecError, SolventError
from solvent.runtime.finality import TrustedSet
from solvent.runtime.genesis import build_genesis, parse_genesis
from solvent.runtime.state import State
from solvent.text.block_hashes import parse_block_hash, parse_join_hash
from solvent.text.files import UnreadableFile, read_text_file
from solvent.text.terminal import get_logger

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
    is_named: bool = True
    """Whether the user named the genesis, and not only a node. A record of release 0.7.0 counts as named."""


def read_given_hash(variable: str) -> bytes:
    """Return the block hash in an environment variable; empty if it is not set. Raises `BadArgument`."""
    text = os.environ.get(variable, "").strip()
    if not text:
        return b""
    given = parse_block_hash(text)
    if given is None:
        raise BadArgument(f"{variable} is {text[:80]!r}; it must be a block hash: 0x and 64 hex digits")
    return given


def read_given_genesis() -> bytes:
    """Return the genesis hash that `GENESIS_VARIABLE` names; empty if it names none. Raises `BadArgument`.

    It holds the hash, a join URL, or ``@`` and the path of a genesis file.
    """
    text = os.environ.get(GENESIS_VARIABLE, "").strip()
    if "://" in text:
        return parse_join_hash(text)
    if not text.startswith("@"):
        return read_given_hash(GENESIS_VARIABLE)
    try:
        state = build_genesis(parse_genesis(read_text_file(Path(text[1:]).expanduser())))
    except SolventError as error:
        raise BadArgument(f"{GENESIS_VARIABLE} must name a genesis file after its @: {error}") from None
    return compute_state_hash(state)


def compute_state_hash(genesis: State) -> bytes:
    """Return the hash of the block 0 that has this state."""
    return header_hash(genesis_header(merkle.update(lambda path: None, genesis.changes()).root))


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
        return KnownNetwork(fields["genesis"], trusted, fields["checkpoint"], is_named=not fields.get("unnamed"))
    except (AttributeError, CodecError, KeyError, TypeError, ValueError):
        raise UnreadableFile(f"{file} is damaged; delete it to trust the network that its node names now") from None


def remember_network(url: str, network: KnownNetwork) -> None:
    """Record a URL's network. A failure is only logged, since a worker may have no writable home."""
    try:
        _write_record(url, network)
    except (OSError, RuntimeError) as error:
        logger.warning("Cannot remember this network (%s); for private tasks, set %s.", error, GENESIS_VARIABLE)


def _write_record(url: str, network: KnownNetwork) -> None:
    trusted = encode(network.trusted) if network.trusted else b""
    fields = {"genesis": network.genesis.hex(), "trusted": trusted.hex(), "checkpoint": network.checkpoint.hex()}
    if not network.is_named:
        fields["unnamed"] = "01"
    write_atomically(locate_record(url), json.dumps(fields).encode(), PRIVATE)


def forget_network(url: str) -> None:
    """Delete the record of the URL at which the user has started a development chain."""
    with suppress(OSError, RuntimeError):  # a node needs no writable home
        locate_record(url).unlink()


def reset_network(url: str, genesis: bytes, is_named: bool) -> None:
    """Record the genesis of a node that the user has started. Use it only for an address that the node has bound.

    Unlike `confirm_network`, this drops the validator set of an unchanged genesis: a purged chain starts again with
    the same hash, but without the blocks that led to that set.

    :param is_named: Whether the user gave the genesis, and not only a node to ask for it.
    """
    with suppress(OSError, RuntimeError):  # a node needs no writable home
        was_named = any(known.is_named for known in _recall_genesis(url, genesis))
        _write_record(url, KnownNetwork(genesis, is_named=is_named or was_named))


def confirm_network(url: str, genesis: bytes) -> None:
    """Record that the user has named a URL's genesis, in place of any other.

    Use it for an address at which another machine could answer. It keeps the validator set and checkpoint of an
    unchanged genesis.
    """
    [known] = _recall_genesis(url, genesis) or [KnownNetwork(genesis)]
    with suppress(OSError, RuntimeError):
        _write_record(url, replace(known, is_named=True))


def _recall_genesis(url: str, genesis: bytes) -> list[KnownNetwork]:
    """Return a URL's record if it is intact, and has this genesis."""
    try:
        return [known for known in recall_networks([url]).values() if known.genesis == genesis]
    except UnreadableFile:
        return []

"""Join URLs: one line that names a network by its genesis hash, and a node that serves its genesis file.

::

    http://192.0.2.1:9944/#/join/0xGENESIS_HASH

The hash covers the genesis state. The file's other fields are the node's word, so those that would bind later syncs
are dropped, and the runtime upgrades are pinned at the first start.
"""

from __future__ import annotations

import json
import re
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import click

from solvent.cli.chains import PINNED
from solvent.cli.output import warn
from solvent.client import Client, ClientError, NodeUnreachable
from solvent.connection.endpoint import to_http_url
from solvent.connection.failover import FAILURES
from solvent.errors import ProxyFailed
from solvent.node.config import has_one_author
from solvent.node.networks import compute_genesis_hash, read_bootnodes
from solvent.p2p.addresses import ALL_INTERFACES, Address, address_at
from solvent.runtime.block import Header
from solvent.runtime.errors import SolventError
from solvent.runtime.genesis import parse_genesis
from solvent.text.files import read_text_file

UNTRUSTED_FIELDS = ("launched", "checkpoint")
FIRST_PATIENCE_SECONDS = 10.0
HEAD_TIMEOUT_SECONDS = 5.0
EXAMPLE = "http://192.0.2.1:9944/#/join/0xGENESIS_HASH"


class JoinFailed(SolventError):
    """A join URL is malformed, or its node does not serve the network that it names."""


@dataclass(frozen=True, slots=True)
class Invitation:
    """A parsed join URL: a node's RPC URL, and the genesis hash if it has one."""

    url: str
    genesis_hash: bytes | None = None

    def __str__(self) -> str:
        return self.url if self.genesis_hash is None else f"{self.url}/#/join/0x{self.genesis_hash.hex()}"

    @property
    def folder_name(self) -> str:
        """The name of the default data directory. Chain ids are not unique, and are known only after the fetch."""
        name = self.genesis_hash.hex()[:16] if self.genesis_hash else urlsplit(self.url).netloc
        return "joined-" + re.sub(r"\W", "-", name)

    def fetch_finalized(self) -> Header:
        """Return the finalized head of the URL's node. Raises `JoinFailed` if it is unreachable, or behind."""
        try:
            with Client(self.url, timeout=HEAD_TIMEOUT_SECONDS, patience=0.0) as client:
                if not client.call("system_health")["isSyncing"]:
                    return client.header(client.finalized_hash())
        except FAILURES as error:
            problem = str(error).partition("; ")[0]
            raise JoinFailed(f"the node at {self.url} did not name its finalized block: {problem}") from None
        raise JoinFailed(f"the node at {self.url} is itself still syncing")


def parse_invitation(text: str) -> Invitation:
    """Parse a join URL, or a node's plain RPC URL. Raises `JoinFailed`."""
    url, has_hash, fragment = text.removeprefix("\ufeff").strip().partition("#")
    url = to_http_url(url)
    try:
        address = urlsplit(url)
        is_valid = address.scheme in ("http", "https") and bool(address.hostname) and address.port != 0
    except ValueError:
        is_valid = False
    if not is_valid or not re.fullmatch(r"[\w.:/\[\]~%-]+", url, re.ASCII):
        raise JoinFailed(f"{text[:200]!r} is not a join URL such as {EXAMPLE}")
    match = re.fullmatch(r"/join/0x([0-9a-fA-F]{64})", fragment)
    if has_hash and match is None:
        raise JoinFailed(f"{text[:200]!r} must end with #/join/0x and 64 hex digits; was it cut off?")
    return Invitation(url, bytes.fromhex(match[1]) if match else None)


class InvitationType(click.ParamType[Invitation]):
    """A join URL."""

    name = "url"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Invitation:
        try:
            return value if isinstance(value, Invitation) else parse_invitation(value)
        except JoinFailed as error:
            self.fail(str(error), param, ctx)


def fetch_genesis(invitation: Invitation, patience: float = FIRST_PATIENCE_SECONDS) -> dict[str, Any]:
    """Fetch a network's genesis with its boot nodes, and check it against the URL's hash.

    :raises JoinFailed: The node serves no genesis, an invalid one, or that of another network.
    :raises ClientError: The node is unreachable.
    """
    with Client(invitation.url, timeout=10.0, patience=patience) as client:
        try:
            served = client.call("chain_getSpec")
        except ProxyFailed:
            raise
        except NodeUnreachable as error:
            outage = str(error).partition("; ")[0]  # its advice is to start a development chain
            raise NodeUnreachable(f"{outage}; check the URL, and that the node runs and its RPC port is open") from None
    try:
        genesis = parse_genesis(json.dumps(served))
        actual_hash, host = compute_genesis_hash(genesis), urlsplit(invitation.url).hostname or ""
        bootnodes = [str(_locate(address, host)) for address in read_bootnodes(genesis)]
    except SolventError as error:
        raise JoinFailed(f"the node at {invitation.url} serves an invalid genesis file: {error}") from None
    if invitation.genesis_hash not in (None, actual_hash):
        raise JoinFailed(
            f"the node at {invitation.url} serves the genesis 0x{actual_hash.hex()}, not the one in the join URL; "
            "ask the network's founder for the current URL"
        )
    if has_one_author(genesis):
        raise JoinFailed(f"the node at {invitation.url} runs a development chain, which has no network to join")
    return {name: value for name, value in genesis.items() if name not in UNTRUSTED_FIELDS} | {"bootnodes": bootnodes}


def _locate(address: Address, host: str) -> Address:
    """Return the address at which to dial a boot node. One that listens on all interfaces is at the URL's host."""
    return address_at(host, address.port, address.peer) if address.host in ALL_INTERFACES else address


def load_invited(invitation: Invitation, folder: Path | None) -> dict[str, Any]:
    """Return the genesis to run in a data directory: the pinned one with fresh boot nodes, or else the fetched one.

    Writes nothing. Raises `JoinFailed`, or `ClientError` if nothing is pinned and the node is unreachable.
    """
    if folder is None or not (path := folder / PINNED).exists():
        genesis = fetch_genesis(invitation)
        if invitation.genesis_hash is None:
            digest = compute_genesis_hash(genesis).hex()
            warn(f"the URL has no genesis hash, so 0x{digest} is trusted on first use; compare it with the founder's")
        return genesis
    try:
        pinned = parse_genesis(read_text_file(path))
    except SolventError as error:
        raise JoinFailed(f"{path}: {error}; remove it to fetch it again") from None
    hash_ = compute_genesis_hash(pinned)
    if invitation.genesis_hash not in (None, hash_):
        raise JoinFailed(
            f"{folder} belongs to another network, with genesis 0x{hash_.hex()}. To delete that chain and keep the "
            f"keys, run solvent purge-chain --leave-network --base-path {folder} (with Compose: docker compose down, "
            "then docker compose run --rm reset). To keep it, use another --base-path"
        )
    try:
        current = fetch_genesis(Invitation(invitation.url, hash_), patience=0.0)
    except (ClientError, JoinFailed) as error:
        warn(f"using the pinned genesis and boot nodes, because {error}")
        return pinned
    if current.get("upgrades", {}) != pinned.get("upgrades", {}):
        warn(
            f"the node at {invitation.url} plans the runtime upgrades {current.get('upgrades', {})}, but "
            f"{pinned.get('upgrades', {})} are pinned; to accept its plan, remove {path} and restart"
        )
    return {**pinned, "bootnodes": current["bootnodes"] or pinned.get("bootnodes", [])}

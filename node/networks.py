"""Multi-validator networks: their genesis, and a node's network configuration.

``local`` and ``testnet`` are networks whose keys everybody knows (``--alice`` to ``--ferdie``), for trying things out.
Both start on the newest sealed runtime, and a data directory keeps the one that it started with.
``canary`` and ``mainnet`` are templates: the founder of such a network writes its authorities into the genesis file.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

from solvent.machine.atomic_files import write_atomically
from solvent.node.config import (
    DEVELOPMENT_ACCOUNTS,
    DEVELOPMENT_BALANCE,
    RELAY_BANDWIDTH,
    NodeConfig,
    development_genesis,
)
from solvent.node.keystore import KeystoreError, SeedSigner, development_signer, write_private
from solvent.node.session_keys import SessionKeys
from solvent.p2p.addresses import Address, parse_address
from solvent.p2p.interface import AddressInvalid, Limits
from solvent.runtime import merkle
from solvent.runtime.block import Header, genesis_header, header_hash
from solvent.runtime.crypto import to_ss58
from solvent.runtime.genesis import GenesisError, build_genesis
from solvent.runtime.pallets.balances import ACCOUNTS
from solvent.runtime.pallets.session import MEMBERS
from solvent.runtime.pallets.system import FIRST_RULES
from solvent.runtime.parameters import TESTNET, TOKEN
from solvent.runtime.releases import DIGESTS
from solvent.runtime.releases.versions import newest_sealed
from solvent.text.files import read_text_file

KNOWN_VALIDATORS = ("Alice", "Bob", "Charlie", "Dave", "Eve", "Ferdie")
LOCAL_VALIDATORS = KNOWN_VALIDATORS[:4]
QUIET_SLOTS = 3
"""Slots in which a validator that lives is heard: it repeats its votes every other slot."""
MAX_BOOTNODES = 64
VALIDATOR_STAKE = 100_000 * TOKEN
VALIDATOR_FREE_BALANCE = 100_000 * TOKEN
"""What each validator of a new network bonds by default, and what it has besides."""


@dataclass(frozen=True, slots=True)
class Validator:
    """One of the first validators: the account that holds the stake, and the key that makes blocks and votes."""

    account: bytes
    session_key: bytes


def build_network_genesis(
    chain_id: str,
    name: str,
    validators: Sequence[Validator],
    launched: int | None = None,
    funded: Mapping[bytes, int] | None = None,
    stake: int = VALIDATOR_STAKE,
) -> dict[str, Any]:
    """Build the genesis configuration of a network with these validators.

    ``launched`` is the start time in Unix seconds: a young network allows warp sync without a checkpoint. ``funded``
    has the other accounts' balances; by default those of the development accounts. Each validator bonds ``stake``.
    """
    if funded is None:
        funded = {development_signer(who).public: DEVELOPMENT_BALANCE for who in DEVELOPMENT_ACCOUNTS}
    balances = {to_ss58(account): str(amount) for account, amount in funded.items()}
    for validator in validators:
        balances.setdefault(to_ss58(validator.account), str(stake + VALIDATOR_FREE_BALANCE))
    authorities = [
        {
            "account": to_ss58(validator.account),
            "session_key": to_ss58(validator.session_key),
            "stake": str(stake),
        }
        for validator in validators
    ]
    return {
        "id": chain_id,
        "name": name,
        "preset": "testnet",
        "parameters": {},
        "authorities": authorities,
        "balances": balances,
        **({} if launched is None else {"launched": launched}),
    }


def compute_genesis_hash(genesis: dict[str, Any]) -> bytes:
    """Return the hash of a genesis configuration's block 0. Raises `GenesisError`."""
    return header_hash(genesis_header(merkle.update(lambda path: None, build_genesis(genesis).changes()).root))


def read_bootnodes(genesis: dict[str, Any]) -> list[Address]:
    """Return the boot nodes that a genesis configuration lists. Raises `GenesisError`."""
    texts, addresses = genesis.get("bootnodes", []), []
    if len(texts) > MAX_BOOTNODES:
        raise GenesisError(f"bootnodes: {len(texts)} are listed; at most {MAX_BOOTNODES} are allowed")
    for index, text in enumerate(texts):
        try:
            addresses.append(parse_address(str(text)))
        except AddressInvalid as error:
            raise GenesisError(f"bootnodes[{index}]: {error}") from None
        if not addresses[-1].peer or not addresses[-1].port:
            raise GenesisError(f"bootnodes[{index}]: {text} needs a port, and must end with /p2p/ and a peer id")
    return addresses


def describe_known_keys(genesis: dict[str, Any]) -> str:
    """Return a warning if a network began with validators or balances whose keys are publicly known, else ""."""
    state = build_genesis(genesis)
    names = [who for who in DEVELOPMENT_ACCOUNTS if ACCOUNTS.contains(state, development_signer(who).public)]
    keys = {development_session(who).public for who in KNOWN_VALIDATORS}
    dangers = [f"spend the tokens of //{names[0]}"] if names else []
    dangers += ["sign as its validators"] if any(member.key in keys for member in MEMBERS.get(state)) else []
    if not dangers:
        return ""
    return (
        f"this network has publicly known keys, so anybody who reaches it can {' and '.join(dangers)}. To found one "
        "with new keys, use docker-compose.fresh.yml or solvent testnet --fresh-keys"
    )


def development_session(name: str) -> SeedSigner:
    """Return the session key of a validator of the ``local`` network; everybody knows its secret key."""
    return development_signer(f"{name}//session")


def development_node_key(name: str) -> bytes:
    """Return the node key of a ``local`` validator, so that its network address is known in advance."""
    return development_signer(f"{name}//node").seed


def _known(names: Sequence[str]) -> list[Validator]:
    return [Validator(development_signer(name).public, development_session(name).public) for name in names]


def _large_development_genesis() -> dict[str, Any]:
    """Return the genesis of a development chain whose blocks have a network's weight limit from the start.

    Those of ``dev`` get it in block 1, so only the genesis hashes differ. Users have stored this chain, so it stays.
    """
    parameters = {"block": {"weight_limit": TESTNET.block.weight_limit}}
    return {**development_genesis(), "id": "dev-large", "parameters": parameters}


def local_genesis() -> dict[str, Any]:
    """Return the genesis of the network of Alice, Bob, Charlie and Dave, without upgrades."""
    return build_network_genesis("local", "Solvent Local Network", _known(LOCAL_VALIDATORS))


def starting_on(version: int, genesis: dict[str, Any]) -> dict[str, Any]:
    """Return a genesis without upgrades as one that runs a runtime version from its first block. Its hash stays."""
    return genesis if version == FIRST_RULES else {**genesis, "upgrades": {str(version): 1}}


def six_genesis() -> dict[str, Any]:
    """Return the genesis of the network of six validators, Alice to Ferdie, without upgrades."""
    return build_network_genesis("testnet", "Solvent Testnet", _known(KNOWN_VALIDATORS))


def template_genesis(preset: str) -> dict[str, Any]:
    """Return a genesis without authorities and balances, for its founder to fill in, on the newest sealed runtime."""
    name = f"Solvent {preset.capitalize()}"
    empty: dict[str, Any] = {"parameters": {}, "authorities": [], "balances": {}}
    return starting_on(newest_sealed(), {"id": preset, "name": name, "preset": preset, **empty})


CHAINS: dict[str, Callable[[], dict[str, Any]]] = {
    "dev": development_genesis,
    "dev-large": _large_development_genesis,
    "local": lambda: starting_on(newest_sealed(), local_genesis()),
    "testnet": lambda: starting_on(newest_sealed(), six_genesis()),
    "canary": lambda: template_genesis("canary"),
    "mainnet": lambda: template_genesis("mainnet"),
}
"""Chains that go by a name instead of a genesis file."""
NUMBERED_NAMES = {f"local-{version}": version for version in DIGESTS if version > FIRST_RULES}
"""The names of ``local`` that say on which runtime it began."""
LATEST_NAME = "local-latest"
LOCAL_NAMES = ("local", LATEST_NAME, *NUMBERED_NAMES)
"""The names of ``local``. Users have stored it under each of them."""
TEST_NETWORKS = {**dict.fromkeys(LOCAL_NAMES, local_genesis), "testnet": six_genesis}
"""The names whose upgrades depend on the release that began a data directory, and their genesis without upgrades."""


class Inviter(Protocol):
    """The node of a join URL."""

    @property
    def url(self) -> str: ...

    def fetch_finalized(self) -> Header:
        """Return its finalized head. Raises `SolventError` if it is unreachable, or behind."""


@dataclass(frozen=True, slots=True)
class NetworkConfig:
    """A node's network configuration. ``keys`` are a validator's; a full node has none.

    Without a ``node_key``, the one in `folder` is used, and created on first use. With ``warp``, a node that is far
    behind starts from the state of a finalized block. ``checkpoint`` is the hash of a trusted block that the chain must
    contain, and overrides the genesis file's. A validator listens for ``quiet_slots`` before it signs; by default for
    `QUIET_SLOTS` if its database has no signing history. ``public`` are the addresses that it announces to peers.
    It stays connected to the ``reserved`` nodes, and with ``reserved_only`` to no others.
    An ``inviter`` supplies a new node's checkpoint if there is none. With one, a node that has finalized nothing warps
    even without ``warp``, unless it is a validator or an archive, or ``is_full_sync``.
    """

    node: NodeConfig
    keys: SessionKeys | None = None
    node_key: bytes | None = None
    listen: str = "/ip4/0.0.0.0/tcp/30333"
    bootnodes: tuple[str, ...] = ()
    warp: bool = False
    checkpoint: bytes | None = None
    quiet_slots: int | None = None
    connections_per_address: int = Limits().connections_per_address
    public: tuple[str, ...] = ()
    reserved: tuple[str, ...] = ()
    reserved_only: bool = False
    inviter: Inviter | None = None
    is_state_window_default: bool = False
    """Whether nobody chose ``node.state_window``. A database that has kept more states then continues to."""
    relay_bandwidth: int = RELAY_BANDWIDTH
    """Bytes a second for relaying blobs between peers that cannot dial each other; 0 turns that off."""
    is_full_sync: bool = False
    """Whether the operator chose to execute every block."""

    @property
    def all_bootnodes(self) -> tuple[str, ...]:
        """The genesis file's boot nodes, and then the given ones, which override them. Raises `GenesisError`."""
        return (*map(str, read_bootnodes(self.node.genesis)), *self.bootnodes)

    @property
    def folder(self) -> Path:
        """The folder of the node key and the peers' addresses."""
        return self.node.base_path / "network"


def load_node_key(folder: Path) -> bytes:
    """Load the 32-byte secret of the node's peer id, creating it on first use."""
    path = folder / "node_key"
    if not path.exists():
        folder.mkdir(parents=True, exist_ok=True, mode=0o700)
        write_private(path, os.urandom(32).hex().encode() + b"\n")
    try:
        secret_key = bytes.fromhex(read_text_file(path).strip())
    except ValueError:
        secret_key = b""
    if len(secret_key) != 32:
        raise KeystoreError(f"{path} is not a node key (64 hex digits); remove it to generate a new one")
    return secret_key


def load_peers(folder: Path) -> bytes:
    """Load the address book that `save_peers` last wrote, or an empty one."""
    path = folder / "peers.json"
    return path.read_bytes() if path.exists() else b"[]"


def save_peers(folder: Path, data: bytes) -> None:
    """Save the address book for the next start. Addresses lost in a crash are discovered again."""
    folder.mkdir(parents=True, exist_ok=True, mode=0o700)
    write_atomically(folder / "peers.json", data, is_synced=False)

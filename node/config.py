"""Node configuration, and the development chain's genesis."""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

from solvent.chain.author import Signer
from solvent.chain.pool import PoolLimits
from solvent.chain.storage.store import DEFAULT_WINDOW
from solvent.node import VERSION as VERSION
from solvent.node.keystore import SeedSigner, development_signer
from solvent.rpc.transport.settings import RpcSettings
from solvent.runtime.crypto import to_ss58
from solvent.runtime.genesis import GenesisError, build_genesis
from solvent.runtime.pallets import system
from solvent.runtime.parameters import TOKEN

if TYPE_CHECKING:
    from solvent.node.blobs.bucket import Bucket

DEVELOPMENT_ACCOUNTS = (
    "Alice",
    "Bob",
    "Charlie",
    "Dave",
    "Eve",
    "Ferdie",
    "Submitter",
    "Solver",
    "Verifier",
    "Whistleblower",
)
"""Accounts with a balance on the development chain, by their ``//Name``. Alice makes the blocks."""

DEVELOPMENT_BALANCE = 1_000_000 * TOKEN
RPC_PORT = 9944
DEVELOPMENT_WINDOW = 16 * DEFAULT_WINDOW
"""Blocks whose state can still be read: a busy development chain makes many blocks a second."""
BLOB_CAPACITY = 20 * 1024**3
KEEPER_BLOB_CAPACITY = 64 * 1024**3
"""The default of validators and holders. The largest task needs 48 GiB: its data, its model and a demanded state."""
FAUCET_AMOUNT = 11_000 * TOKEN
"""A verifier's default bond, which is the largest, and a tenth for fees."""
FAUCET_GRANTS = 5
"""One for each role on a machine."""
BLOB_CACHE = 2 * 1024**3
RELAY_BANDWIDTH = 64 * 1024**2
"""Bytes a second for all relayed blobs together: what a node serves one peer of its own."""
MIN_WINDOW = 16
"""Fewer past blocks would be gone before a peer that is a little behind can ask for them."""


def http_url(host: str, port: int) -> str:
    """Return the URL of a server at an IPv4 or IPv6 address."""
    return f"http://[{host}]:{port}" if ":" in host else f"http://{host}:{port}"


def local_url(interface: str, port: int) -> str:
    """Return the URL at which this machine reaches its own server that listens on ``interface``."""
    return http_url("127.0.0.1" if interface in ("0.0.0.0", "::") else interface, port)


def development_genesis() -> dict[str, Any]:
    """Return the genesis configuration of ``solvent dev``: the same as the file ``genesis.json``."""
    addresses = [to_ss58(development_signer(name).public) for name in DEVELOPMENT_ACCOUNTS]
    return {
        "id": "dev",
        "name": "Solvent Development",
        "preset": "dev",
        "parameters": {},
        "authorities": addresses[:1],
        "balances": {address: str(DEVELOPMENT_BALANCE) for address in addresses},
    }


def has_one_author(genesis: dict[str, Any]) -> bool:
    """Return whether a genesis configuration is one of a development chain, whose one author makes every block."""
    return system.has_one_author(build_genesis(genesis))


def require_development_genesis(genesis: dict[str, Any]) -> None:
    """Raise `GenesisError` unless the chain's only author is Alice, whose key this node has."""
    state = build_genesis(genesis)
    if not system.has_one_author(state):
        raise GenesisError(f"{genesis['id']} is a network of several validators; run it with solvent node")
    if system.AUTHORITIES.get(state) != (development_signer("Alice").public,):
        raise GenesisError("authorities: a development chain has exactly one author, //Alice")


@dataclass(frozen=True, slots=True)
class FaucetConfig:
    """A faucet's account, the units of one grant, and how many grants an IP address gets in a day."""

    signer: SeedSigner
    amount: int = FAUCET_AMOUNT
    per_address: int = FAUCET_GRANTS


@dataclass(frozen=True, slots=True)
class NodeConfig:
    """A node's configuration. Sizes are in bytes, and times in seconds."""

    base_path: Path
    genesis: dict[str, Any] = field(default_factory=development_genesis)
    author: Signer = field(default_factory=lambda: development_signer("Alice"))
    rpc_host: str = "127.0.0.1"
    rpc_port: int = RPC_PORT
    seal_seconds: float = 1.0
    coalesce_seconds: float = 0.002
    blob_capacity: int = BLOB_CAPACITY
    blob_account_capacity: int = 10 * 1024**3
    state_window: int | None = DEVELOPMENT_WINDOW
    block_window: int | None = None
    pool: PoolLimits = field(default_factory=PoolLimits)
    index: bool = True
    holder: SeedSigner | None = None
    """Whose account keeps blobs for others, with a bond of ``holder_bond`` units."""
    holder_bond: int = 1_000 * 10**9
    rpc: RpcSettings = field(default_factory=RpcSettings)
    metrics_host: str = "127.0.0.1"
    metrics_port: int | None = None
    """Where Prometheus asks; None serves no metrics."""
    pace_seconds: float = 0.2
    """Between two blocks at least, however many extrinsics arrive."""
    faucet: FaucetConfig | None = None
    faucet_url: str = ""
    """The RPC URL of the node to which requests for tokens are referred."""
    bucket: Bucket | None = None
    """Where blobs are kept, with only ``blob_cache`` bytes of them on disk; None keeps all on disk."""
    blob_cache: int = BLOB_CACHE
    base_command: tuple[str, ...] = ()
    """The program with which the holder downloads base models; empty if it follows no URL."""
    blobs_follow_disk: bool = False
    """Whether the open tasks of a development chain may exceed both blob capacities, up to the free disk."""

    @property
    def database_path(self) -> Path:
        return self.base_path / "db"

    @property
    def index_path(self) -> Path:
        return self.base_path / "index"

    @property
    def blob_path(self) -> Path:
        return self.base_path / "blobs"

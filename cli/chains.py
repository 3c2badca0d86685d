"""The ``--chain`` and ``--base-path`` options: load a genesis file, and open a stopped node's database."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple, NoReturn, TypeVar

import click

from solvent.chain.consensus.slots import is_primary
from solvent.chain.ledger import Ledger, WrongGenesis
from solvent.chain.storage.db import Database
from solvent.chain.storage.store import Store
from solvent.cli.output import fail
from solvent.cli.paths import UserPath, default_base_path
from solvent.machine.directories import expand_home
from solvent.node.config import DEVELOPMENT_WINDOW
from solvent.node.keystore import write_private
from solvent.node.networks import (
    CHAINS,
    LATEST_NAME,
    LOCAL_NAMES,
    NUMBERED_NAMES,
    TEST_NETWORKS,
    compute_genesis_hash,
    read_bootnodes,
    starting_on,
)
from solvent.runtime.block import Block
from solvent.runtime.errors import SolventError
from solvent.runtime.genesis import NoAuthorities, canonical_json, parse_genesis
from solvent.runtime.pallet import Defect
from solvent.runtime.pallets import system
from solvent.runtime.releases.versions import newest_sealed
from solvent.text.files import read_text_file

F = TypeVar("F", bound=Callable[..., object])
CHAIN_HELP = f"Use this chain: a genesis file, or one of {', '.join(CHAINS)}."
PINNED = "genesis.json"
"""The file in a data directory with the genesis that ``--join`` or the name of a test network first gave it."""
PEERS = "network/peers.json"


class StoredChain(NamedTuple):
    """What a database shows of a chain with blocks: the runtime ``version`` of the best one, and known ``upgrades``."""

    genesis_hash: bytes
    version: int
    upgrades: dict[int, int]


def load_chain(chain: str, template: bool = False) -> dict[str, Any]:
    """Load a chain's genesis, or exit with an error. ``template`` also accepts one without validators."""
    chain = "local" if chain in LOCAL_NAMES else chain
    if chain not in CHAINS and not expand_home(chain).is_file():
        raise click.BadParameter(
            f"{chain!r} is neither a genesis file nor one of {', '.join(CHAINS)}", param_hint="'--chain'"
        )
    try:
        text = canonical_json(CHAINS[chain]()) if chain in CHAINS else read_text_file(expand_home(chain))
        genesis = parse_genesis(text, template)
        read_bootnodes(genesis)
        return genesis
    except NoAuthorities as error:
        advice = f"solvent build-spec --chain {chain} > genesis.json, fill it in, then use --chain genesis.json"
        fail(f"{error} ({advice})" if chain in CHAINS else f"{chain}: {error}")
    except (SolventError, OSError) as error:
        fail(f"{chain}: {error}")
    except (RecursionError, ValueError):  # Python's own limits, which the runtime's parser does not expect
        fail(f"{chain} is not a genesis file: it is nested too deeply, or has a number with thousands of digits")


def load_chain_for(chain: str, folder: Path | None) -> dict[str, Any]:
    """Load the genesis to run in a data directory, or exit with an error. Writes nothing.

    A test network has the same genesis hash on every runtime. On which one its chain began is told by the number in
    its name, or else by the directory: its pinned genesis, its blocks, or that it has neither.
    """
    newest = load_chain(chain)
    if chain in NUMBERED_NAMES:
        return starting_on(NUMBERED_NAMES[chain], TEST_NETWORKS[chain]())
    if chain not in TEST_NETWORKS or folder is None or not is_used(folder):
        return newest
    stored = _read_stored_chain(folder)
    if (folder / PINNED).exists():
        pinned = load_chain(str(folder / PINNED))
        if compute_genesis_hash(pinned) != compute_genesis_hash(newest):
            fail(
                f"{folder / PINNED} is the genesis of another network than {chain}; use another --base-path, or "
                f"leave that network with `solvent purge-chain --leave-network --base-path {folder}`"
            )
        if not _has_stale_pin(folder, stored):
            return pinned
    if stored is not None:
        return _recall_upgrades(TEST_NETWORKS[chain](), stored)
    # Releases up to 0.7.0 pinned nothing for `local` and `testnet`, and began them on the first runtime.
    return newest if chain == LATEST_NAME else TEST_NETWORKS[chain]()


def recall_test_network(chain: str | None, folder: Path) -> dict[str, Any] | None:
    """Return the genesis to pin before a directory's blocks are deleted; None if there is nothing to remember."""
    stored = _read_stored_chain(folder)
    if chain is not None and chain in TEST_NETWORKS:
        candidates = [load_chain_for(chain, folder)]
    elif (folder / PINNED).exists() and not _has_stale_pin(folder, stored):
        return None
    else:
        candidates = [_recall_upgrades(build(), stored) for build in set(TEST_NETWORKS.values()) if stored]
    for genesis in candidates:
        if stored is None or compute_genesis_hash(genesis) == stored.genesis_hash:
            return genesis
    return None


def refuse_old_name(chain: str | None) -> None:
    """Exit with an error if a name would begin a test network on an outdated runtime."""
    version = NUMBERED_NAMES.get(chain or "")
    if version is not None and version < newest_sealed():
        fail(
            f"{chain} begins on the outdated runtime version {version}, so it only opens an existing data directory. "
            "For a new network, use --chain local. To join an old one, run `solvent build-spec --chain local > "
            f'genesis.json`, set "upgrades" there to {{"{version}": 1}}, and use --chain genesis.json'
        )


def is_used(folder: Path) -> bool:
    """Return whether a data directory belongs to a network, even if its blocks were purged."""
    return has_database(folder) or (folder / PINNED).exists() or (folder / PEERS).exists()


def has_database(folder: Path) -> bool:
    """Return whether a data directory has a database, without opening it."""
    return (folder / "db" / "CURRENT").is_file()


def _read_stored_chain(folder: Path) -> StoredChain | None:
    """Read a data directory's chain; None if it has no block after genesis, or cannot be read."""
    if not has_database(folder):
        return None
    try:
        with Database(folder / "db", create=False) as database:
            store = Store(database, DEVELOPMENT_WINDOW)
            if store.finalized() is None:
                return None
            ledger = Ledger(store, is_primary)
            if not ledger.head_number:
                return None
            return StoredChain(ledger.genesis_hash, system.RUNTIME_VERSION.get(ledger.state()), dict(ledger.upgrades))
    except (SolventError, OSError):  # a command that needs the database reports it
        return None


def _has_stale_pin(folder: Path, stored: StoredChain | None) -> bool:
    """Return whether the pinned genesis outlasted a purged chain: it begins on a later runtime than the blocks have."""
    if stored is None:
        return False
    upgrades = load_chain(str(folder / PINNED)).get("upgrades", {})
    return any(int(version) > stored.version and height == 1 for version, height in upgrades.items())


def _recall_upgrades(genesis: dict[str, Any], stored: StoredChain) -> dict[str, Any]:
    """Return a genesis with the upgrade under which stored blocks were made."""
    activated = stored.upgrades.keys() - {system.FIRST_RULES}
    if not activated:  # there was none, its block is not final yet, or warp sync skipped it
        return starting_on(stored.version, genesis)
    # Version 1 has no votes, so the first upgrade was the genesis file's.
    first = min(activated)
    return {**genesis, "upgrades": {str(first): stored.upgrades[first]}}


def pin_genesis(genesis: dict[str, Any], folder: Path) -> None:
    """Write a genesis to the data directory, for later starts and for commands that take ``--chain``."""
    folder.mkdir(parents=True, exist_ok=True)
    write_private(folder / PINNED, canonical_json(genesis).encode())


def pin_if_new(chain: str | None, genesis: dict[str, Any], folder: Path) -> None:
    """Pin a test network's genesis in a new directory. Call it first: a database without a pin means an old network."""
    if chain in TEST_NETWORKS and not is_used(folder):
        pin_genesis(genesis, folder)


def chain_options(function: F) -> F:
    """Add ``--chain`` and ``--base-path`` to a command."""
    base_path = click.option(
        "--base-path",
        type=UserPath(file_okay=False),
        help="Use this data directory. Default: ~/.local/share/solvent/<chain id>.",
    )
    return click.option("--chain", help=CHAIN_HELP + " Default: dev.")(base_path(function))


def data_of(chain: str | None, base_path: Path | None) -> Path:
    """Return the data directory that the options name."""
    return base_path or default_base_path(str(load_chain(chain or "dev", template=True)["id"]))


def fail_without_chain(folder: Path) -> NoReturn:
    """End the command because a data directory has no chain."""
    fail(f"there is no chain in {folder}; specify the data directory with --base-path, or the network with --chain")


def describe_blocks(ledger: Ledger) -> str:
    """Describe the range of stored blocks, as a clause of an error message."""
    if not ledger.head_number:
        return "this chain has no block after genesis yet"
    oldest, final = ledger.store.oldest_block(), ledger.finalized_number
    return f"the database has blocks {oldest} to {ledger.head_number}, finalized up to {final}"


@contextlib.contextmanager
def existing_chain(chain: str | None, base_path: Path | None) -> Iterator[Ledger]:
    """Open the chain in a stopped node's data directory. Errors end the command with one line."""
    folder = data_of(chain, base_path)
    if not (folder / "db").is_dir():
        fail_without_chain(folder)
    try:
        with Database(folder / "db", create=False) as database:
            ledger = Ledger(Store(database, DEVELOPMENT_WINDOW), is_primary)
            if chain is not None:
                require_genesis(ledger, load_chain(chain))
            yield ledger
    except (SolventError, OSError) as error:
        fail(str(error))


def log_runtime_defect(block: Block, defect: Defect) -> None:
    """Log a bug in the runtime to stderr, as a running node does."""
    from solvent.node.base import log_defect  # loads all of a node, for what hardly ever happens

    log_defect(block, defect)


def require_genesis(ledger: Ledger, genesis: dict[str, Any]) -> None:
    """Raise `WrongGenesis` unless the database holds the chain of that genesis file."""
    if compute_genesis_hash(genesis) != ledger.genesis_hash:
        raise WrongGenesis(
            f"{ledger.store.database.path} holds another chain, with genesis 0x{ledger.genesis_hash.hex()[:16]}..."
        )

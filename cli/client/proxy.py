"""``solvent proxy``: add, list and remove the keys that sign an account's calls within a cap."""

from __future__ import annotations

import os
import secrets
import time
from pathlib import Path

import click

from solvent.cli.client.tx import TxOptions, tx_options
from solvent.cli.options import JSON, NODE_URL
from solvent.cli.output import ACCOUNT, AMOUNT, fail, format_amount, print_json, print_table, say, warn
from solvent.cli.paths import UserPath
from solvent.cli.suri import read_secret
from solvent.client import Client
from solvent.errors import BadArgument
from solvent.keys import PROXY_PREFIX, ProxySeed
from solvent.proxies import batch_all, find_worker_key, require_proxies
from solvent.runtime.codec import Record
from solvent.runtime.crypto import public_key, to_ss58
from solvent.runtime.pallets import caps, proxy, workers

SYNC_SECONDS = 60.0
COLUMNS = {"cap": "cap", "spent": "spent", "at risk": "atRisk", "kept for fees": "feeReserve", "left": "left"}


@click.group(name="proxy")
def command() -> None:
    """Manage proxies: keys that work or submit tasks for an account, with a cap on what it can lose through them.

    \b
    solvent proxy add --from @owner.key --kind worker --cap 1000 --out solver.proxy
    solvent worker solver --from @solver.proxy         on the rented machine
    solvent proxy list ADDRESS
    solvent proxy remove KEY --from @owner.key
    """


@command.command()
@click.argument("key", type=ACCOUNT, required=False)
@click.option(
    "--kind", required=True, type=click.Choice(caps.KINDS), help="Allow a worker's calls, or submitting tasks."
)
@click.option("--cap", required=True, type=AMOUNT, help="Lose at most this many SOLV through the key, in total.")
@click.option(
    "--out",
    type=UserPath(dir_okay=False),
    help="Generate the key and write its secret to this file, for --from @FILE. An existing file's key is reused.",
)
@click.option(
    "--bond",
    "bonds",
    type=(click.Choice(workers.ROLES), AMOUNT),
    multiple=True,
    metavar="ROLE SOLV",
    help="Also raise the bond as a solver or verifier to this amount. The proxy itself can bond at most its cap.",
)
@click.option(
    "--or-own-key",
    is_flag=True,
    help="If the chain has no proxies yet, write the account's own secret to --out instead of failing. For scripts.",
)
@tx_options
def add(
    key: bytes | None,
    kind: str,
    cap: int,
    out: Path | None,
    bonds: tuple[tuple[str, int], ...],
    or_own_key: bool,
    options: TxOptions,
) -> None:
    """Add a proxy for a deposit of 0.1 SOLV, or change its cap. Give its address as KEY, or generate it with --out."""
    if (key is None) == (out is None):
        raise click.UsageError("give either the proxy's address as KEY, or --out FILE to generate a key")
    if isinstance(options.secret_key, ProxySeed):
        fail("a proxy cannot add proxies; give the account's own secret as --from")
    with Client(options.url) as client:
        _await_head(client)
        try:
            require_proxies(client)
        except BadArgument as error:
            if not or_own_key or out is None:
                raise
            _write_own_key(out, options.secret_key, str(error))
            return
        bonding = [("workers", call) for role, bond in bonds for call in _raise_bond(client, options, role, bond)]
        active_keys = [listed.key for listed in client.read(caps.PROXIES, options.account) or ()]
    if or_own_key and out is not None and out.exists() and read_secret(f"@{out}") == options.secret_key:
        _write_own_key(
            out, options.secret_key, "the chain has proxies now; delete the copy of the account's key to get one"
        )
        return
    is_reused = out is not None and out.exists()
    adding = proxy.AddProxy(key or _open_key(Path(out or ""), options), kind, cap)
    if is_reused and adding.key not in active_keys:
        # The chain does not distinguish a revoked key from one whose first addition failed.
        warn(
            f"authorizing the existing key in {out}, which was revoked or never added. If it may be stolen, run "
            f"`solvent proxy remove {to_ss58(adding.key)}` now, and add a proxy with a new --out file."
        )
    what = f"the {kind} proxy {to_ss58(adding.key)} with a cap of {format_amount(cap)}"
    call = batch_all(*bonding, ("proxy", adding)) if bonding else adding
    if options.send("utility" if bonding else "proxy", call, what) is not None:
        secret = f"@{out}" if out else f"{PROXY_PREFIX}{to_ss58(options.account)}:SECRET"
        say(f"It signs for {to_ss58(options.account)} with --from {secret}")


def _await_head(client: Client) -> None:
    """Wait until the node has a block and is not syncing, since its runtime version is an old one until then."""
    deadline = time.monotonic() + SYNC_SECONDS
    while not client.head().number or client.call("system_health")["isSyncing"]:
        if time.monotonic() > deadline:
            fail(f"the node at {client.url} has no blocks yet, or is still syncing; try again later")
        time.sleep(0.2)


def _raise_bond(client: Client, options: TxOptions, role: str, bond: int) -> list[Record]:
    """Return the call that raises a bond, if any. A new worker stays paused until its program sets an ask."""
    worker: workers.Worker | None = client.read(workers.WORKERS, (options.account, role))
    if worker is None:
        return [workers.Register(role, bond, 1, 0)]
    return [workers.BondMore(role, bond - worker.bond)] if bond > worker.bond else []


def _open_key(path: Path, options: TxOptions) -> bytes:
    """Return the proxy key in a file, which is written before the chain learns of the key."""
    if not path.exists():
        _write_secret(path, f"{PROXY_PREFIX}{to_ss58(options.account)}:0x{secrets.token_hex(32)}")
    secret_key = read_secret(f"@{path}")
    if not isinstance(secret_key, ProxySeed) or secret_key.account != options.account:
        fail(f"{path} exists and holds no proxy of {to_ss58(options.account)}; choose another --out")
    return public_key(secret_key)


def _write_own_key(path: Path, secret_key: bytes, reason: str) -> None:
    if not path.exists():
        _write_secret(path, f"0x{secret_key.hex()}")
    elif read_secret(f"@{path}") != secret_key:
        fail(f"{path} exists and holds another secret; choose another --out")
    warn(f"{reason}. {path} holds that key, and no cap applies.")


def _write_secret(path: Path, text: str) -> None:
    try:
        with open(path, "x", encoding="ascii", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
            file.write(f"{text}\n")
    except OSError as error:
        fail(f"cannot write {path}: {error.strerror}")


@command.command(name="list")
@click.argument("account", type=ACCOUNT)
@NODE_URL
@JSON
def list_proxies(account: bytes, url: str, as_json: bool) -> None:
    """List the proxies of ACCOUNT, and how much of their caps is used."""
    with Client(url) as client:
        require_proxies(client)
        listed = client.call("proxy_list", to_ss58(account))
    if as_json:
        print_json(listed)
    elif not listed:
        say(f"{to_ss58(account)} has no proxies.")
    else:
        rows = [
            (entry["key"], entry["kind"], *(format_amount(int(entry[key])) for key in COLUMNS.values()))
            for entry in listed
        ]
        print_table("", ("key", "kind", *(f">{name}" for name in COLUMNS)), rows)


@command.command()
@click.argument("key", type=ACCOUNT)
@tx_options
def remove(key: bytes, options: TxOptions) -> None:
    """Revoke the proxy KEY, for no fee.

    Revoking a worker proxy pauses the account's asks. Its running jobs keep their deadlines: finish them with a new
    proxy or the account's own key. Only KEY can finish accepted audits, or reveal challenges and bets: unless it is
    stolen, let them end first.
    """
    with Client(options.url) as client:
        require_proxies(client)
        records = [client.read(workers.WORKERS, (options.account, role)) for role in workers.ROLES]
        is_worker = find_worker_key(client, options.account) == key
    outcome = options.send("proxy", proxy.RemoveProxy(key), f"the removal of the proxy {to_ss58(key)}")
    if outcome is not None and is_worker:
        jobs = sum(len(record.jobs) for record in records if record is not None)
        advice = f" Running jobs: {jobs}. Start the worker with another key now, or it can be fined." if jobs else ""
        say(f"The account takes no new jobs.{advice}")
        warn(
            "another key cannot finish audits that this one accepted, or reveal its challenges and bets. If any are "
            "open and the key is not stolen, add it again with `solvent proxy add`."
        )

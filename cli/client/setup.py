"""``solvent setup``: take a new account from no key to a funded submitter, a worker or a validator candidate.

Each command does only what is still missing, so a container can run it at every start.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from contextlib import suppress
from decimal import Decimal
from pathlib import Path
from typing import Any

import click

from solvent.cli.client.faucet import describe_grant, request_tokens
from solvent.cli.node.accounts import write_key
from solvent.cli.options import JSON, NODE_URL, combine
from solvent.cli.output import AMOUNT, fail, format_amount, print_json, say, warn
from solvent.cli.paths import UserPath
from solvent.cli.suri import read_secret, signer_option
from solvent.cli.worker_risk import Risk, assess_risk
from solvent.client import Client, NodeUnreachable
from solvent.errors import InsufficientBalance
from solvent.extrinsics.balance_checks import require_balance
from solvent.extrinsics.default_bonds import choose_default_bond, describe_default_bonds
from solvent.extrinsics.sending import describe_refusal, send_and_wait
from solvent.keys import PROXY_PREFIX, ProxySeed
from solvent.machine.directories import expand_home
from solvent.node.keystore import write_private
from solvent.outcomes import bytes_of_hex
from solvent.proxies import find_worker_key, require_proxies
from solvent.runtime.codec import Record
from solvent.runtime.crypto import public_key, to_ss58
from solvent.runtime.pallets import balances, caps, proofs, proxy, session, staking, system, timestamp, workers
from solvent.runtime.pallets.proofs.storage import ACCEPTED, CALLED, OPENED, PASSED, SEALED
from solvent.runtime.parameters import TOKEN

FRESH_SECONDS = 60.0
"""A node whose finalized block is younger than this has caught up."""
POLL_SECONDS = 1.0


@click.group(name="setup")
def command() -> None:
    """Create and fund the account of a submitter, worker or validator.

    Each command generates a key in the file KEY unless it exists, waits until the node has synced, and asks the faucet
    if tokens are missing. Running it again is safe. The file is not encrypted; other commands take it as @KEY.
    """


class AccountSetup:
    """An account that is being set up through a node. Progress goes to stderr. Mutable: it sends calls."""

    def __init__(self, client: Client, key: Path | bytes) -> None:
        """``key`` is the account's secret key, or its key file, which is generated if it is missing."""
        self.client = client
        self.secret_key = key if isinstance(key, bytes) else _open_key(key)
        self.account = public_key(self.secret_key)
        _wait_until_synced(client)

    def fund(self, amount: int, what: str) -> None:
        """Ask the faucet unless ``amount`` units and fees are free.

        Raises `InsufficientBalance` if one grant is not enough.
        """
        try:
            require_balance(self.client, self.account, amount, what)
        except InsufficientBalance:
            _report(describe_grant(request_tokens(self.client, self.account)))
            require_balance(self.client, self.account, amount, what)

    def fund_default_bond(self, bond: int) -> int:
        """Fund a bond as `fund` does, and return it. If the faucet's grant is too small, return half the balance."""
        try:
            self.fund(bond, "the bond")
        except InsufficientBalance:
            half = (self.client.read(balances.ACCOUNTS, self.account) or balances.EMPTY).free // 2
            if half < self.client.read(system.PARAMETERS).market.minimum_bond:
                raise
            warn(
                f"the faucet's grant does not cover the default bond of {format_amount(bond)}. With a bond of "
                f"{format_amount(half)}, this worker gets only smaller tasks."
            )
            return half
        return bond

    def send(self, pallet: str, args: Record, done: str) -> None:
        """Send a call and report it with the sentence ``done``, or exit with its error."""
        outcome = send_and_wait(self.client, self.secret_key, pallet, args)
        if not outcome.ok:
            fail(describe_refusal(outcome))
        _report(done)

    def write_worker_key(self, path: Path, cap: int) -> None:
        """Write a worker proxy's secret to a file.

        A proxy that is not on chain may have been revoked after a theft, so it is replaced and never added again.
        """
        old = read_secret(f"@{path}") if path.exists() else self.secret_key
        if (old.account if isinstance(old, ProxySeed) else public_key(old)) != self.account:
            fail(f"{path} holds a key of another account; choose another --out")
        require_proxies(self.client)
        if (current := find_worker_key(self.client, self.account)) is None:
            secret_key = os.urandom(32)
            _write_secret(path, f"{PROXY_PREFIX}{to_ss58(self.account)}:0x{secret_key.hex()}")
            added = f"Added a worker proxy that can lose at most {format_amount(cap)}."
            self.send("proxy", proxy.AddProxy(public_key(secret_key), caps.WORKER, cap), added)
            if count := _count_open_audits(self.client, self.account):
                warn(
                    f"the new key cannot finish {count} open audit{'s' if count > 1 else ''} that an earlier key "
                    "accepted. If that was the account's own key, first run the verifier with it and --capacity 0, "
                    "which exits when its tasks end."
                )
        elif current != public_key(old):
            fail(
                f"the account's worker proxy is {to_ss58(current)}, not in {path}; revoke it with solvent proxy remove"
                ". Unless it is stolen, let its audits, challenges and bets end first: another key cannot finish them"
            )

    def finish(self, as_json: bool, advice: str, risk: Risk | None = None) -> None:
        """Print the account's address, a worker's risk, and what to do next."""
        address = to_ss58(self.account)
        if as_json:
            print_json({"account": address} | ({} if risk is None else {"risk": risk.document()}))
            return
        say(f"Account  {address}")
        if risk is not None:
            say(f"Risk     {risk.describe()}")
        say(f"Next     {advice}")


def _report(text: str) -> None:
    say(text, err=True)


def _open_key(path: Path) -> bytes:
    if path.exists():
        return read_secret(f"@{path}")
    _report(f"Generating a key in {path}. That file is the only copy.")
    try:
        return write_key(path)
    except OSError as error:
        fail(f"cannot write {path}: {error.strerror}; choose another file")


def _write_secret(path: Path, secret: str) -> None:
    try:
        write_private(path, f"{secret}\n".encode())
    except OSError as error:
        fail(f"cannot write {path}: {error.strerror}; choose another --out")


def _count_open_audits(client: Client, account: bytes) -> int:
    """Count an account's audits that may still need a secret derived from the key that accepted them."""
    verifier: workers.Worker | None = client.read(workers.WORKERS, (account, workers.VERIFIER))
    if verifier is None:
        return 0
    boards: list[proofs.Board | None] = [client.read(proofs.AUDITS, task_id) for task_id in verifier.jobs]
    audits = [audit for board in boards if board is not None for audit in board.audits if audit.verifier == account]
    # After a pass, the verifier needs its secret to answer a bet, until its witness is proven.
    statuses = (ACCEPTED, OPENED, SEALED, CALLED, PASSED)
    return sum(audit.status in statuses and not audit.proven for audit in audits)


def _wait_until_synced(client: Client) -> None:
    """Wait for a recent finalized block: an older state would make funded accounts look empty."""
    is_reported = False
    while True:
        with suppress(NodeUnreachable):
            if time.time() - client.read(timestamp.NOW, at=client.finalized_hash()) / 1000 < FRESH_SECONDS:
                return
        if not is_reported:
            is_reported = True
            _report(f"Waiting until a node at {client.url} answers and has synced ...")
        time.sleep(POLL_SECONDS)


_options: Callable[[Any], Any] = combine(
    click.argument("key", type=UserPath(dir_okay=False), required=False),
    signer_option("Set up this existing account, instead of the one in KEY.", required=False, allows_proxy=False),
    NODE_URL,
    JSON,
)


def _choose_key(key: Path | None, suri: str | None) -> Path | bytes:
    """Return the key file, or else the secret key of --from. Raises `click.UsageError` unless exactly one is given."""
    if key is not None and suri is None:
        return key
    if key is not None or suri is None:
        raise click.UsageError("specify the account with either the file KEY or --from")
    secret_key = read_secret(suri)
    if isinstance(secret_key, ProxySeed):
        raise click.UsageError("a proxy cannot set up its account; give the account's own secret as --from")
    return secret_key


@command.command()
@click.argument("key", type=UserPath(dir_okay=False))
@NODE_URL
@JSON
def account(key: Path, url: str, as_json: bool) -> None:
    """Set up an account that can submit tasks and send tokens."""
    with Client(url) as client:
        setup = AccountSetup(client, key)
        setup.fund(0, "")
        setup.finish(as_json, f"solvent task submit FILE --from @{key} --public")


@command.command()
@click.argument("role", type=click.Choice(["solver", "verifier", "whistleblower"]))
@_options
@click.option(
    "--out",
    required=True,
    type=UserPath(dir_okay=False),
    help="Write the key that the worker signs with to this file.",
)
@click.option(
    "--bond",
    type=AMOUNT,
    help="Fund a bond of this many SOLV, and cap the proxy there. Default: the bond that the worker has, or else "
    f"{describe_default_bonds()}. A whistleblower gets a solver's.",
)
def worker(role: str, key: Path | None, suri: str | None, url: str, as_json: bool, out: Path, bond: int | None) -> None:
    """Set up a worker's account, write the key that the worker needs, and state what it can lose.

    That key is a proxy, so KEY can stay on another machine.
    """
    key_file = expand_home(suri[1:]) if suri and suri.startswith("@") else key
    if key_file is not None and out.resolve() == key_file.resolve():
        raise click.UsageError(f"--out must be another file than {key_file}, which holds the account's own key")
    with Client(url) as client:
        setup = AccountSetup(client, _choose_key(key, suri))
        is_bond_named = bond is not None
        if bond is None:
            proxies = client.read(caps.PROXIES, setup.account) or ()
            cap = next((one.cap for one in proxies if one.kind == caps.WORKER), None)
            bond = choose_default_bond(client, setup.account, role, cap)
        if role == "whistleblower" or client.read(workers.WORKERS, (setup.account, role)) is None:
            if is_bond_named:
                setup.fund(bond, "the bond")
            else:
                bond = setup.fund_default_bond(bond)
        setup.write_worker_key(out, bond)
        option = "" if role == "whistleblower" else f" --bond {Decimal(bond) / TOKEN:f}"
        is_proxy = isinstance(read_secret(f"@{out}"), ProxySeed)
        risk = assess_risk(client, setup.account, is_proxy, role, bond)
        if is_bond_named and risk.is_capped and risk.total.amount != bond:
            cap = format_amount(risk.total.amount)
            warn(f"the existing proxy keeps its cap of {cap}, and can bond no more; change it with solvent proxy add")
        setup.finish(as_json, f"solvent worker {role} --from @{out}{option}", risk)


@command.command()
@_options
@click.option("--stake", type=AMOUNT, help="Stake this many SOLV. Default: the network's minimum.")
def validator(key: Path | None, suri: str | None, url: str, as_json: bool, stake: int | None) -> None:
    """Stake, register a session key, and become a candidate.

    The node at --url must run on this machine with --validator, since it generates the session key.
    """
    with Client(url) as client:
        setup = AccountSetup(client, _choose_key(key, suri))
        address, keys = to_ss58(setup.account), client.read(session.KEYS, setup.account)
        new_keys = None  # first, so that nothing is staked through a node that cannot validate
        if keys is None or not client.call("author_hasKey", "0x" + keys.key.hex()):
            new_keys = client.call("author_rotateKeysWithOwner", address)
        if client.read(staking.LEDGERS, setup.account) is None:
            amount = stake or client.read(system.PARAMETERS).consensus.minimum_stake
            setup.fund(amount, "the stake")
            setup.send("staking", staking.Bond(amount), f"Staked {format_amount(amount)}.")
        if new_keys is not None:
            public, proof = bytes_of_hex(new_keys["keys"]), bytes_of_hex(new_keys["proof"])
            setup.send("session", session.SetKeys(public, proof), f"Registered the session key {to_ss58(public)}.")
        if setup.account not in client.read(staking.CANDIDATES):
            setup.send("staking", staking.Validate(), "Became a candidate for the next election.")
        setup.finish(as_json, f"solvent validator status {address}")

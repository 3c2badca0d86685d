"""``solvent setup``: take a new account from no key to a funded submitter, a worker or a validator candidate.

Each command does only what is still missing, so a container can run it at every start.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import click

from solvent.cli.client.faucet import describe_grant, request_tokens
from solvent.cli.node.accounts import write_key
from solvent.cli.options import NODE_URL, combine
from solvent.cli.output import AMOUNT, fail, print_json, say, show_amount
from solvent.cli.suri import read_secret
from solvent.client import Client, NodeUnreachable
from solvent.errors import TooPoor
from solvent.means import require_means
from solvent.node.keystore import write_private
from solvent.outcomes import bytes_of_hex
from solvent.runtime.codec import Record
from solvent.runtime.crypto import public_key, to_ss58
from solvent.runtime.pallets import session, staking, system, timestamp, workers
from solvent.sending import describe_refusal, send_and_wait

FRESH_SECONDS = 60.0
"""A node whose finalized block is younger than this has caught up."""
POLL_SECONDS = 1.0


@click.group(name="setup")
def command() -> None:
    """Create and fund the account of a submitter, worker or validator.

    Each command generates a key in the file KEY unless it exists, waits until the node has synced, and asks the faucet
    if tokens are missing. Running it again is safe. The file is not encrypted; other commands take it as @KEY.
    """


class Setup:
    """An account that is being set up through a node. Progress goes to stderr. Mutable: it sends calls."""

    def __init__(self, client: Client, key: Path) -> None:
        self.client = client
        self.seed = _open_key(key)
        self.account = public_key(self.seed)
        _wait_until_synced(client)

    def fund(self, amount: int, what: str) -> None:
        """Ask the faucet unless ``amount`` units and fees are free. Raises `TooPoor` if one grant is not enough."""
        try:
            require_means(self.client, self.account, amount, what)
        except TooPoor:
            _report(describe_grant(request_tokens(self.client, self.account)))
            require_means(self.client, self.account, amount, what)

    def send(self, pallet: str, args: Record, done: str) -> None:
        """Send a call and report it with the sentence ``done``, or exit with its error."""
        outcome = send_and_wait(self.client, self.seed, pallet, args)
        if not outcome.ok:
            fail(describe_refusal(outcome))
        _report(done)

    def finish(self, as_json: bool, advice: str, **more: Any) -> None:
        """Print the account's address, and what to do next."""
        if as_json:
            print_json({"account": to_ss58(self.account), **more})
        else:
            say(f"Account  {to_ss58(self.account)}\nNext     {advice}")


def _report(text: str) -> None:
    click.echo(text, err=True)


def _open_key(path: Path) -> bytes:
    if path.exists():
        return read_secret(f"@{path}")
    _report(f"Generating a key in {path}. That file is the only copy.")
    try:
        return write_key(path)
    except OSError as error:
        fail(f"cannot write {path}: {error.strerror}; choose another file")


def _wait_until_synced(client: Client) -> None:
    """Wait for a recent finalized block: an older state would make funded accounts look empty."""
    is_told = False
    while True:
        with suppress(NodeUnreachable):
            if time.time() - client.read(timestamp.NOW, at=client.finalized_hash()) / 1000 < FRESH_SECONDS:
                return
        if not is_told:
            is_told = True
            _report(f"Waiting until a node at {client.url} answers and has synced ...")
        time.sleep(POLL_SECONDS)


_options: Callable[[Any], Any] = combine(
    click.argument("key", type=click.Path(dir_okay=False, path_type=Path)),
    NODE_URL,
    click.option("--json", "as_json", is_flag=True, help="Print JSON."),
)


@command.command()
@_options
def account(key: Path, url: str, as_json: bool) -> None:
    """Set up an account that can submit tasks and send tokens."""
    with Client(url) as client:
        setup = Setup(client, key)
        setup.fund(0, "")
        setup.finish(as_json, f"solvent task submit FILE --suri @{key}")


@command.command()
@click.argument("role", type=click.Choice(["solver", "verifier", "whistleblower"]))
@_options
@click.option(
    "--out",
    required=True,
    type=click.Path(dir_okay=False, path_type=Path),
    help="Write the key that the worker signs with to this file.",
)
@click.option("--bond", default="1000", show_default=True, type=AMOUNT, help="Have this many SOLV ready for bonds.")
def worker(role: str, key: Path, url: str, as_json: bool, out: Path, bond: int) -> None:
    """Set up a worker's account, and write the key that the worker needs."""
    with Client(url) as client:
        setup = Setup(client, key)
        if role == "whistleblower" or client.read(workers.WORKERS, (setup.account, role)) is None:
            setup.fund(bond, "the bond")
        write_private(out, f"0x{setup.seed.hex()}\n".encode())
        setup.finish(as_json, f"solvent worker {role} --suri @{out}")


@command.command()
@_options
@click.option("--stake", type=AMOUNT, help="Stake this many SOLV. Default: the network's minimum.")
def validator(key: Path, url: str, as_json: bool, stake: int | None) -> None:
    """Stake, register a session key, and become a candidate.

    The node at --url must run on this machine with --validator, since it generates the session key.
    """
    with Client(url) as client:
        setup = Setup(client, key)
        address, keys = to_ss58(setup.account), client.read(session.KEYS, setup.account)
        made = None  # first, so that nothing is staked through a node that cannot validate
        if keys is None or not client.call("author_hasKey", "0x" + keys.key.hex()):
            made = client.call("author_rotateKeysWithOwner", address)
        if client.read(staking.LEDGERS, setup.account) is None:
            amount = stake or client.read(system.PARAMETERS).consensus.minimum_stake
            setup.fund(amount, "the stake")
            setup.send("staking", staking.Bond(amount), f"Staked {show_amount(amount)}.")
        if made is not None:
            public, proof = bytes_of_hex(made["keys"]), bytes_of_hex(made["proof"])
            setup.send("session", session.SetKeys(public, proof), f"Registered the session key {to_ss58(public)}.")
        if setup.account not in client.read(staking.CANDIDATES):
            setup.send("staking", staking.Validate(), "Became a candidate for the next election.")
        setup.finish(as_json, f"solvent validator status {address}")

"""``solvent faucet``: get tokens on a test network."""

from __future__ import annotations

import time
from typing import Any

import click

from solvent.cli.client.recipient import warn_if_unspendable
from solvent.cli.options import JSON, NODE_URL
from solvent.cli.output import ACCOUNT, format_amount, print_json, say
from solvent.client import Client, WaitTimedOut
from solvent.outcomes import bytes_of_hex, describe_failure, read_outcome
from solvent.runtime.crypto import to_ss58
from solvent.runtime.errors import SolventError

MAX_REFERRALS = 4
"""Nodes to ask in turn, each named by the one that joined through it."""
WAIT_SECONDS = 120.0
POLL_SECONDS = 0.5


class FaucetFailed(SolventError):
    """The network has no faucet, or the faucet's transfer failed."""


@click.command(name="faucet")
@click.argument("account", type=ACCOUNT)
@NODE_URL
@JSON
def command(account: bytes, url: str, as_json: bool) -> None:
    """Get test tokens for ACCOUNT, and wait until they arrive.

    A faucet pays an account once a day, and an IP address a few times. If the node was started with --join, the node
    that it joined through is asked.
    """
    warn_if_unspendable(account)
    with Client(url) as client:
        grant = request_tokens(client, account)
    if as_json:
        print_json(grant)
    else:
        say(describe_grant(grant))


def describe_grant(grant: dict[str, Any]) -> str:
    """Describe a result of `request_tokens` in one sentence."""
    amount = format_amount(int(grant["amount"]))
    return f"The faucet sent {amount} to {grant['account']} in block {grant['blockNumber']}."


def request_tokens(client: Client, account: bytes) -> dict[str, Any]:
    """Ask the network's faucet for tokens, and wait until the client's own node has them in a block.

    :returns: The grant as JSON: ``account``, ``amount``, ``hash`` and ``blockNumber``.
    :raises FaucetFailed: There is no faucet, or its transfer failed.
    :raises RpcFailed: The faucet refused, for example because of a limit.
    """
    first, url = client.finalized_number() + 1, client.active_url
    for _ in range(MAX_REFERRALS):
        with Client(url) as remote:
            status = remote.call("faucet_status")
            if status["faucet"] and remote.genesis_hash() == client.genesis_hash():
                hash_ = remote.call("faucet_request", to_ss58(account))
                grant = {"account": to_ss58(account), "amount": status["faucet"]["amount"], "hash": hash_}
                return {**grant, "blockNumber": _wait_for(client, hash_, first)}
        if not status["url"]:
            break
        url = status["url"]
    raise FaucetFailed(
        f"the node at {url} has no faucet for this network; ask a holder of SOLV to send some to {to_ss58(account)}"
    )


def _wait_for(client: Client, hash_: str, number: int) -> int:
    """Return the first finalized block from ``number`` on that includes an extrinsic."""
    deadline = time.monotonic() + WAIT_SECONDS
    while time.monotonic() < deadline:
        for height in range(number, client.finalized_number() + 1):
            block = client.call("chain_getBlockHash", height)
            answer, number = client.call("chain_getBlockEvents", block), height + 1
            for receipt in (candidate for candidate in answer["receipts"] if candidate["hash"] == hash_):
                outcome = read_outcome(height, bytes_of_hex(block), receipt, answer["events"])
                if not outcome.ok:
                    raise FaucetFailed(f"the faucet's transfer failed: {describe_failure(outcome.error)}")
                return height
        time.sleep(POLL_SECONDS)
    raise WaitTimedOut(
        f"the faucet's transfer {hash_} was not finalized within {WAIT_SECONDS:.0f} seconds; check that the node at "
        f"{client.url} is in sync"
    )

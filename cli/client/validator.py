"""``solvent validator``: manage a validator's stake, session keys and candidacy, and show its status."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click

from solvent.cli.client.presence import show_due_blocks, show_last_seen
from solvent.cli.client.tx import TxOptions, tx_options
from solvent.cli.client.validator_memory import export_command, import_command
from solvent.cli.commands import Group
from solvent.cli.node.validating import ask_password
from solvent.cli.options import JSON, NODE_URL
from solvent.cli.output import ACCOUNT, AMOUNT, HEX, fail, format_amount, print_json, say, show_amount
from solvent.cli.paths import UserPath
from solvent.client import Client
from solvent.node.keystore import PASSWORD_VARIABLE, open_key
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import session, staking, system


@click.group(name="validator", cls=Group)
def command() -> None:
    """Manage a validator's stake, session keys and candidacy.

    --from is the account that holds the stake; the node has only the session key.
    """


command.add_command(export_command)
command.add_command(import_command)


@command.command()
@tx_options
@click.argument("amount", type=AMOUNT)
def bond(options: TxOptions, amount: int) -> None:
    """Stake AMOUNT SOLV, or add it to an existing stake."""
    account = options.account
    with Client(options.url, patience=2.0) as client:
        ledger = client.read(staking.LEDGERS, account)
    args = staking.Bond(amount) if ledger is None else staking.BondMore(amount)
    options.send("staking", args, f"a stake of {format_amount(amount)}", amount)


@command.command()
@tx_options
@click.argument("amount", type=AMOUNT)
def unbond(options: TxOptions, amount: int) -> None:
    """Unbond AMOUNT SOLV of the stake, to withdraw after the unbonding period."""
    what = f"the unbonding of {format_amount(amount)}"
    options.send("staking", staking.Unbond(amount), what)


@command.command()
@tx_options
def withdraw(options: TxOptions) -> None:
    """Withdraw stake whose unbonding period has ended."""
    options.send("staking", staking.Withdraw(), "the withdrawal")


@command.command(name="rotate-key")
@tx_options
@click.option("--node", "node_url", help="Generate the key on the node at this RPC URL. Default: --url.")
def rotate_key(options: TxOptions, node_url: str | None) -> None:
    """Generate a session key on the node and register it on chain.

    The key takes effect three sessions later, without a restart. The node stores it in its keystore, and serves this
    request (author_rotateKeysWithOwner) only to its own machine.
    """
    account = options.account
    with Client(node_url or options.url, patience=2.0) as client:
        new_keys = client.call("author_rotateKeysWithOwner", to_ss58(account))
    key, proof = (bytes.fromhex(new_keys[field].removeprefix("0x")) for field in ("keys", "proof"))
    args = session.SetKeys(key, proof)
    options.send("session", args, f"the session key {to_ss58(key)}")


@command.command(name="set-key")
@tx_options
@click.option("--keystore", type=UserPath(file_okay=False), help="Read the new session key from this keystore.")
@click.option(
    "--session-key", help="Register the key with this address; needed with --proof, or if the keystore holds several."
)
@click.option(
    "--password-file",
    type=UserPath(exists=True, dir_okay=False),
    envvar=PASSWORD_VARIABLE,
    help="Read the key's password from this file. Default: prompt.",
)
@click.option(
    "--proof",
    type=HEX,
    metavar="0x...",
    help="Use this proof of possession, from author_rotateKeysWithOwner, instead of a keystore.",
)
def set_key(
    options: TxOptions, keystore: Path | None, session_key: str | None, password_file: Path | None, proof: bytes | None
) -> None:
    """Register an existing session key, which takes effect three sessions later."""
    account = options.account
    if proof is not None and session_key is not None and keystore is None:
        key = ACCOUNT.convert(session_key, None, None)
    elif proof is None and keystore is not None:
        signer = open_key(keystore, session_key, password_file, ask_password)
        with Client(options.url, patience=2.0) as client:
            message = session.possession_message(client.genesis_hash(), account)
        key, proof = signer.public, signer.sign(message)
    else:
        raise click.UsageError("give --keystore, or --session-key and --proof")
    args = session.SetKeys(key, proof)
    options.send("session", args, f"the session key {to_ss58(key)}")


@command.command()
@tx_options
def start(options: TxOptions) -> None:
    """Become a candidate in validator elections."""
    options.send("staking", staking.Validate(), "the candidacy")


@command.command()
@tx_options
def stop(options: TxOptions) -> None:
    """Stop being a candidate (chill).

    An active validator serves until the set changes: keep the node running until then.
    """
    options.send("staking", staking.Chill(), "the end of the candidacy")


@command.command()
@click.argument("account", type=ACCOUNT)
@NODE_URL
@JSON
def status(account: bytes, url: str, as_json: bool) -> None:
    """Show validator ACCOUNT's stake, session keys, whether it is active, and when it was last seen."""
    with Client(url, patience=2.0) as client:
        document = describe(client, account) | _fetch_presence(client, account)
    if as_json:
        print_json(document)
        return
    say(f"Session   {document['session']} of era {document['era']}, {document['members']} active validators")
    stake = format_amount(int(document["stake"]))
    if document["slashed"] != "0":
        stake += f", slashed {format_amount(int(document['slashed']))}"
    say(f"Stake     {stake}")
    for chunk in document["unbonding"]:
        say(f"Unbonding {format_amount(int(chunk['amount']))}, withdrawable in era {chunk['era']}")
    say(f"Candidate {'yes' if document['isCandidate'] else 'no'}")
    say(f"Active    {'yes, with session key ' + document['activeKey'] if document['activeKey'] else 'no'}")
    if document["absent"]:
        say("Absent    elections skip it, without a slash, until its node runs and has synced")
    if document["dueBlocks"] is not None:
        say(f"Last seen {show_last_seen(document)}")
        say(f"Authored  {show_due_blocks(document)} (due blocks)")
    if document["key"]:
        is_due = document["session"] >= document["keyEffective"]
        say(f"Key       {document['key']}" + ("" if is_due else f", usable from session {document['keyEffective']}"))
        if document["oldKey"] and not is_due:
            say(f"Old key   {document['oldKey']}, until then")


@command.command()
@click.argument("account", type=ACCOUNT)
@NODE_URL
@JSON
def earnings(account: bytes, url: str, as_json: bool) -> None:
    """Show validator ACCOUNT's authored blocks and its earnings from fees."""
    with Client(url, patience=2.0) as client:
        earned = (client.call("explorer_account", to_ss58(account))["validator"] or {}).get("earnings")
    if earned is None:
        fail(
            f"no earnings are recorded for {to_ss58(account)}: they are counted from a validator's first block under "
            "runtime version 4, on networks with validators; see solvent validator status and solvent upgrade"
        )
    if as_json:
        print_json(earned)
        return
    say(f"Blocks authored   {earned['blocks']:,}")
    say(f"Task fees         {show_amount(int(earned['taskFees']))}")
    say(f"Transaction fees  {show_amount(int(earned['transactionFees']))}")
    pending = show_amount(int(earned["pending"]))
    say(f"This session      {pending} so far, paid at its end; blocks: {earned['unpaidBlocks']:,}")


def describe(client: Client, account: bytes) -> dict[str, Any]:
    """Return the state of a validator as JSON, all of it as of one block."""
    at = client.finalized_hash()
    if client.read(system.PARAMETERS, at=at).block.instant_finality:
        fail("this is a development chain: one author makes every block, and there are no validators")
    index = client.read(session.INDEX, at=at)
    current = client.read(session.SESSIONS, index, at=at)
    members = client.read(session.MEMBERS, at=at)
    ledger = client.read(staking.LEDGERS, account, at=at) or staking.Ledger(0, (), 0)
    keys = client.read(session.KEYS, account, at=at) or session.Keys(session.NO_KEY, session.NO_KEY, 0)
    active = next((member.key for member in members if member.account == account), session.NO_KEY)
    return {
        "account": to_ss58(account),
        "session": index,
        "era": current.era,
        "members": len(members),
        "stake": str(ledger.stake),
        "slashed": str(ledger.slashed),
        "unbonding": [{"amount": str(chunk.amount), "era": chunk.release} for chunk in ledger.chunks],
        "isCandidate": account in client.read(staking.CANDIDATES, at=at),
        "activeKey": _address(active),
        "key": _address(keys.key),
        "oldKey": _address(keys.old),
        "keyEffective": keys.effective,
    }


def _fetch_presence(client: Client, account: bytes) -> dict[str, Any]:
    """Return a validator's presence at the best block."""
    validator = client.call("explorer_account", to_ss58(account))["validator"]
    if validator is None:
        return {"lastSeen": None, "absent": False, "dueBlocks": None}
    return {key: validator[key] for key in ("lastSeen", "absent", "dueBlocks")}


def _address(key: bytes) -> str:
    return "" if key == session.NO_KEY else to_ss58(key)

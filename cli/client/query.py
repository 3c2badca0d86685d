"""``solvent query``: read the chain: accounts, blocks, events, any storage item."""

from __future__ import annotations

import re
from typing import Any

import click

from solvent import following
from solvent.cli.client.presence import list_validators, list_workers
from solvent.cli.commands import Group
from solvent.cli.node_warnings import read_indexed_from, warn_if_partial
from solvent.cli.options import JSON, NODE_URL, option_with_default
from solvent.cli.output import (
    ACCOUNT,
    BLOCK_HASH,
    HEX,
    fail,
    format_amount,
    print_json,
    print_table,
    say,
    show_amount,
    warn,
)
from solvent.client import Client
from solvent.errors import BadArgument, RpcFailed
from solvent.light import LightClient
from solvent.rpc.errors import UNKNOWN_BLOCK
from solvent.runtime import registry
from solvent.runtime.block import header_hash
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import balances
from solvent.runtime.state import Map

SECTIONS = {
    "Accounts": ("balance", "account", "history", "prove"),
    "Blocks and storage": ("block", "events", "search", "storage", "items"),
    "Network and market": ("stats", "validators", "workers", "timeline", "dispute"),
}


@click.group(name="query", cls=Group, sections=SECTIONS)
def command() -> None:
    """Read balances, blocks, events and storage from a node."""


command.add_command(list_workers)
command.add_command(list_validators)


def reading_options(function: Any) -> Any:
    """Add ``--url`` and ``--json``."""
    function = JSON(function)
    return NODE_URL(function)


def connect(url: str) -> Client:
    return Client(url, patience=2.0)


@command.command()
@reading_options
@click.argument("account", type=ACCOUNT)
def balance(url: str, as_json: bool, account: bytes) -> None:
    """Show ACCOUNT's exact free and held balance."""
    with connect(url) as client:
        funds = client.read(balances.ACCOUNTS, account) or balances.EMPTY
    if as_json:
        print_json({"account": to_ss58(account), "free": str(funds.free), "held": str(funds.held)})
    else:
        say(f"{to_ss58(account)}  free {format_amount(funds.free)}  held {format_amount(funds.held)}")


@command.command()
@reading_options
@click.argument("account", type=ACCOUNT)
def account(url: str, as_json: bool, account: bytes) -> None:
    """Show ACCOUNT's exact balance, next nonce and holds."""
    with connect(url) as client:
        at = client.block_hash(client.head().number)
        funds = client.read(balances.ACCOUNTS, account, at=at) or balances.EMPTY
        nonce = client.call("system_accountNextIndex", to_ss58(account))
        holds = [(reason, units) for (who, reason), units in client.items(balances.HOLDS, at=at) if who == account]
    if as_json:
        document = {
            "account": to_ss58(account),
            "nonce": nonce,
            "free": str(funds.free),
            "held": str(funds.held),
        }
        print_json({**document, "holds": {_reason(reason): str(units) for reason, units in holds}})
        return
    rows = [
        ("nonce", str(nonce)),
        ("free", format_amount(funds.free)),
        ("held", format_amount(funds.held)),
    ]
    print_table(to_ss58(account), ("", ">"), rows + [(f"  {_reason(why)}", format_amount(what)) for why, what in holds])


def _reason(reason: bytes) -> str:
    """Format a hold's reason: its label, then its key in hex."""
    word, colon, rest = reason.partition(b":")
    return word.decode("ascii", "replace") + colon.decode() + rest.hex()


@command.command()
@reading_options
@click.argument("block", required=False)
def block(url: str, as_json: bool, block: str | None) -> None:
    """Show BLOCK, given by number or hash. Default: the best block."""
    with connect(url) as client:
        hash_ = find_block(client, block)
        signed_block = client.call("chain_getBlock", hash_)
        outcome = _read_outcome(client, hash_)
    if as_json:
        print_json({"hash": hash_, **signed_block, "receipts": outcome["receipts"], "events": outcome["events"]})
        return
    header = signed_block["block"]["header"]
    say(f"Block {int(header['number'], 16)}  {hash_}")
    say(f"parent {header['parentHash']}", f"state  {header['stateRoot']}")
    receipts = outcome["receipts"]
    rows = []
    for index, call in enumerate(signed_block["block"]["calls"]):
        results = ("unknown", "unknown") if receipts is None else (result(receipts[index]), fee(receipts[index]))
        rows.append((str(index), f"{call['pallet']}.{call['call']}", call["signer"] or "", *results))
    print_table("", ("#", "call", "signer", "result", ">fee"), rows)


def _read_outcome(client: Client, block_hash: str) -> dict[str, Any]:
    """Return a block's receipts and events. Both are None, with a warning, if the node has not executed it."""
    try:
        return dict(client.call("chain_getBlockEvents", block_hash))
    except RpcFailed as error:
        if error.code != UNKNOWN_BLOCK:
            raise
        warn(str(error))
        return {"receipts": None, "events": None}


def result(receipt: dict[str, Any]) -> str:
    error = receipt["error"]
    return "ok" if error is None else f"{error['pallet']}.{error['code']}"


def fee(receipt: dict[str, Any]) -> str:
    return show_amount(int(receipt["fee"]))


@command.command()
@reading_options
@click.argument("block", required=False)
def events(url: str, as_json: bool, block: str | None) -> None:
    """List the events of BLOCK, given by number or hash. Default: the best block."""
    with connect(url) as client:
        outcome = client.call("chain_getBlockEvents", find_block(client, block))
    if as_json:
        print_json(outcome)
        return
    rows = [
        (
            "" if event["extrinsic"] < 0 else str(event["extrinsic"]),
            f"{event['pallet']}.{event['name']}",
            "  ".join(f"{name}={_short(value)}" for name, value in event["fields"].items()),
        )
        for event in outcome["events"]
    ]
    print_table(f"Block {int(outcome['number'], 16)}", ("#", "event", "fields"), rows)


def _short(value: Any) -> str:
    text = str(value)
    return text if len(text) <= 48 else text[:20] + "…"


def find_block(client: Client, block: str | None) -> str:
    """Return the hash of a block given by number or hash, or of the best block. Exits if it is unknown."""
    if block is not None and re.fullmatch("0x[0-9a-fA-F]{64}", block):
        hash_ = block
        is_known = client.call("chain_getHeader", hash_) is not None
    elif block is None or block.isdecimal():
        hash_ = client.call("chain_getBlockHash", None if block is None else int(block))
        is_known = hash_ is not None
    else:
        raise click.UsageError(f"{block!r} is neither a block number nor a hash (0x and 64 hex digits)")
    if not is_known:
        fail(f"there is no block {block} on this node")
    return str(hash_)


@command.command()
@reading_options
@click.argument("item")
@click.argument("key", required=False)
@option_with_default("--limit", 20, click.IntRange(1), "Show at most this many entries of a map.")
def storage(url: str, as_json: bool, item: str, key: str | None, limit: int) -> None:
    """Read a storage ITEM, such as balances.issuance, or balances.accounts with a KEY.

    ITEM can also be a raw storage key in 0x hex. Values are shown as stored, so amounts are in units (10^-9 SOLV).
    """
    with connect(url) as client:
        if item.startswith("0x"):
            raw = client.call("state_getStorage", "0x" + HEX.convert(item, None, None).hex())
            print_json(raw)
            return
        pallet_name, _, name = item.partition(".")
        pallet = registry.BY_NAME.get(pallet_name)
        descriptor = pallet.storage.get(name) if pallet else None
        if descriptor is None:
            fail(f"there is no storage item {item}; solvent query items lists all")
        if not isinstance(descriptor, Map):
            values = {"": client.read(descriptor)}
        elif key is not None:
            try:
                values = {key: client.read(descriptor, parse_key(key))}
            except BadArgument:
                fail(f"{key!r} is not a valid key of {item}; omit KEY to list the first entries with their keys")
        else:
            values = {}
            for stored_key, value in client.items(descriptor):
                if len(values) == limit:
                    break
                values[show(stored_key)] = value
    if as_json:
        if isinstance(descriptor, Map):
            print_json({shown: show(value) for shown, value in values.items()})
        else:
            print_json(show(values[""]))
        return
    print_table(item, ("key", "value"), [(shown, show(value)) for shown, value in values.items()])


@command.command()
def items() -> None:
    """List all storage items by pallet."""
    rows = [
        (f"{pallet.name}.{name}", "map" if isinstance(descriptor, Map) else "value")
        for pallet in registry.PALLETS
        for name, descriptor in pallet.storage.items()
    ]
    print_table("", ("item", "kind"), rows)


def parse_key(text: str) -> Any:
    """Parse a map's key from the command line: a number, 0x bytes, an account, or a word."""
    if text.isdecimal():
        return int(text)
    if text.startswith("0x"):
        return HEX.convert(text, None, None)
    if text.startswith("//") or 46 <= len(text) <= 50:
        return ACCOUNT.convert(text, None, None)
    return text


def show(value: Any) -> str:
    """Any decoded value on one line; 32 bytes as hex."""
    if isinstance(value, bytes):
        return "0x" + value.hex()
    if isinstance(value, tuple):
        return "(" + ", ".join(show(item) for item in value) + ")"
    if hasattr(value, "__struct_fields__"):
        fields = ", ".join(f"{name}={show(getattr(value, name))}" for name in value.__struct_fields__)
        return f"{type(value).__name__}({fields})"
    return str(value)


# --- the market and its history, from a node with an index


def call_or_print_json(url: str, as_json: bool, method: str, *params: Any) -> Any:
    """Call a method and return its result; with ``--json``, print it and return None."""
    with connect(url) as client:
        answer = client.call(method, *params)
    if isinstance(answer, dict) and answer.get("next") is None:
        warn_if_partial(read_indexed_from(answer), "events")
    if as_json:
        print_json(answer)
        return None
    return answer


def flat(values: dict[str, Any], prefix: str = "") -> list[tuple[str, str]]:
    """Flatten nested statistics into rows: amounts in SOLV, heights in decimal, lists by their length."""
    rows: list[tuple[str, str]] = []
    for name, value in values.items():
        if isinstance(value, dict):
            rows += flat(value, f"{prefix}{name}.")
        elif value is None:
            rows.append((prefix + name, "unknown"))
        elif prefix + name in ("issuance", "treasury", "paid", "slashed"):
            rows.append((name, format_amount(int(value))))
        elif isinstance(value, str) and name in ("number", "from"):
            rows.append((prefix + name, str(int(value, 16))))
        else:
            rows.append((prefix + name, f"{len(value)} items" if isinstance(value, list) else str(value)))
    return rows


@command.command()
@reading_options
def stats(url: str, as_json: bool) -> None:
    """Show network statistics."""
    statistics = call_or_print_json(url, as_json, "explorer_statistics")
    if statistics is not None:
        sync = {name: value for name, value in statistics["sync"].items() if value is not None}
        print_table(statistics["chain"], ("", ">"), flat({**statistics, "sync": sync}))
        if statistics["indexed"] is not None:
            warn_if_partial(int(statistics["indexed"]["from"], 16), "the extrinsics, events, payments and slashes")


@command.command()
@reading_options
@click.argument("text")
def search(url: str, as_json: bool, text: str) -> None:
    """Search for a block number, an address, or a hash or its prefix."""
    matches = call_or_print_json(url, as_json, "explorer_search", text)
    if matches:
        print_table("", ("kind", "id"), [(match["kind"], match["id"]) for match in matches])
    elif matches is not None:
        say(f"No match for {text}. Search for a block number, an address, or at least four digits of a hash.")


@command.command()
@reading_options
@click.argument("account", type=ACCOUNT)
@option_with_default("--limit", 20, click.IntRange(1, 100), "Show at most this many entries.")
def history(url: str, as_json: bool, account: bytes, limit: int) -> None:
    """List the extrinsics and events that involve ACCOUNT, newest first."""
    page = call_or_print_json(url, as_json, "explorer_accountHistory", to_ss58(account), limit)
    if page is None:
        return
    rows = []
    for item in page["items"]:
        call = item["extrinsic"]
        what = f"{call['pallet']}.{call['call']}" if call else "(block)"
        events = ", ".join(f"{event['pallet']}.{event['name']}" for event in item["events"])
        rows.append((str(int(item["block"], 16)), what, "signed" if item["signed"] else "", events))
    print_table(to_ss58(account), (">block", "call", "", "events"), rows)


@command.command()
@reading_options
@click.argument("dispute", type=click.IntRange(0))
def dispute(url: str, as_json: bool, dispute: int) -> None:
    """Show the moves of dispute number DISPUTE and the operation that decided it."""
    try:
        details = call_or_print_json(url, as_json, "disputes_get", dispute)
    except RpcFailed as error:
        if not isinstance(error.data, dict) or "summary" not in error.data:
            raise
        task_id = error.data["summary"]["task"]
        fail(str(error), f"`solvent task disputes {task_id}` shows what the chain's state has of it.")
    if as_json:
        return
    if details is None:
        fail(f"there is no dispute {dispute}")
    say(f"Dispute {dispute} about segment {details['segment']} of task {details['task']}: {details['status']}")
    levels = [(level["label"], str(level["width"]), str(level["leafLabel"] or "...")) for level in details["levels"]]
    print_table("Bisection", ("tree", ">leaves", "disputed"), levels)
    rows = [
        (str(move["number"]), move["mover"], move["kind"], str(int(move["block"], 16)), move["next"])
        for move in details["moves"]
    ]
    print_table("Moves", (">#", "by", "move", ">block", "next"), rows)
    leaf = details["leaf"]
    if leaf is not None:
        claimed = f"{leaf['claimed']} ({leaf['claimedDecimal']})"
        computed = f"{leaf['computed']} ({leaf['computedDecimal']})"
        opcode = details["verdict"]["evidence"]["opcode"] or details["verdict"]["reason"]
        say(f"Decided by {opcode}: claimed {claimed}, the chain computed {computed}")
    for kind, name in (("slashes", "lost"), ("payments", "received")):
        for item in details[kind]:
            say(f"{item['account']} {name} {show_amount(int(item['amount']))} ({item['role']})")


@command.command()
@reading_options
@click.argument("task", type=HEX)
@click.option("--follow", is_flag=True, help="Keep printing new entries until the task ends.")
def timeline(url: str, as_json: bool, task: bytes, follow: bool) -> None:
    """List the events of TASK (its id in hex), oldest first."""
    with connect(url) as client:
        indexed_from = read_indexed_from(client.call("tasks_timeline", "0x" + task.hex(), 1))
        warn_if_partial(indexed_from, "the task's events")
        entries = following.follow_task(client, task) if follow else following.timeline(client, task)
        entry = None
        for entry in entries:
            if as_json:
                print_json(entry, indent=None)
                continue
            say(f"{int(entry['block'], 16):>7}  {entry['attempt']}  {entry['kind']:<18} {_describe_entry(entry)}")
    if entry is None and not indexed_from:
        say(f"This node has no events of task 0x{task.hex()}; check the id and --url.", err=True)


def _describe_entry(entry: dict[str, Any]) -> str:
    if entry["kind"] == "heartbeat":
        return f"step {entry['step']}, loss {entry['loss']}"
    return "absent for too long" if entry.get("fellSilent") else ""


@command.command()
@reading_options
@click.option("--genesis", type=BLOCK_HASH, help="Require this genesis hash. Default: trust the node's.")
@click.option(
    "--checkpoint",
    type=BLOCK_HASH,
    help="Start from this recent trusted block; needed on a network older than the unbonding period minus two eras.",
)
@click.argument("account", type=ACCOUNT)
def prove(url: str, as_json: bool, genesis: bytes | None, checkpoint: bytes | None, account: bytes) -> None:
    """Verify ACCOUNT's balance with a light client, without trusting the node.

    The proof leads from the genesis hash to the validator set, from its signatures to the latest finalized block, and
    from that block's state root to the balance.
    """
    with connect(url) as client:
        light = LightClient(client, genesis or client.genesis_hash(), checkpoint)
        head = light.follow()
        funds = client.verify_storage(balances.ACCOUNTS, account, at=header_hash(head)) or balances.EMPTY
    at = header_hash(head)
    if as_json:
        document = {"account": to_ss58(account), "free": str(funds.free), "held": str(funds.held)}
        print_json({**document, "block": head.number, "hash": "0x" + at.hex()})
    else:
        say(f"{to_ss58(account)}  free {format_amount(funds.free)}  held {format_amount(funds.held)}")
        say(f"proved at finalized block {head.number} 0x{at.hex()} of the network 0x{light.genesis_hash.hex()}")

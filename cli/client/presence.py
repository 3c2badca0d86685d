"""``solvent query workers`` and ``solvent query validators``: who takes part, and when each was last seen."""

from __future__ import annotations

from typing import Any

import click

from solvent.cli.options import JSON, NODE_URL
from solvent.cli.output import explain, format_amount, print_json, print_table, say
from solvent.client import Client
from solvent.runtime.pallets import system, workers
from solvent.runtime.pallets.workers import presence
from solvent.text.times import show_moment

PAGE_SIZE = 100
UNKNOWN = "unknown"
NOT_RECORDED = "not recorded"


@click.command(name="workers")
@NODE_URL
@JSON
def list_workers(url: str, as_json: bool) -> None:
    """List solvers and verifiers, their prices, and when each was last seen.

    A price is in nano-SOLV per gas. An absent worker has stopped, has missed an acceptance, or is overdue with the
    renewal of its lease.
    """
    with Client(url, patience=2.0) as client:
        page = client.call("workers_list", None, PAGE_SIZE)
        listed = page["items"]
        while page["next"] is not None:
            page = client.call("workers_list", None, PAGE_SIZE, page["next"])
            listed += page["items"]
        note = _explain_unrecorded(client) if not as_json and any(map(_is_unrecorded, listed)) else ""
    if as_json:
        print_json(listed)
        return
    for role in workers.ROLES:
        rows = [_describe_worker(worker) for worker in listed if worker["role"] == role]
        if rows:
            print_table("", (role, ">price", ">bond", ">jobs", "status", "last seen"), rows)
        else:
            say(f"No {role} is registered.")
    explain(note)


def _is_unrecorded(worker: dict[str, Any]) -> bool:
    """Return whether the chain has no sighting of a worker."""
    return worker["lastSeen"] is None


def _explain_unrecorded(client: Client) -> str:
    """Say when the chain records that a worker was seen."""
    is_development = client.read(system.PARAMETERS).block.instant_finality
    if is_development or client.read(system.RUNTIME_VERSION) < presence.SINCE:
        return "This chain does not record when workers were last seen."
    return (
        "The chain first records a running worker as seen a few blocks after it registers, if the worker supports "
        f"runtime version {presence.SINCE}."
    )


def _describe_worker(worker: dict[str, Any]) -> tuple[str, ...]:
    bond = format_amount(int(worker["bond"]))
    price = f"{int(worker['price']):,}"
    last_seen = NOT_RECORDED if _is_unrecorded(worker) else show_last_seen(worker)
    return worker["account"], price, bond, str(len(worker["jobs"])), worker["presence"], last_seen


@click.command(name="validators")
@NODE_URL
@JSON
def list_validators(url: str, as_json: bool) -> None:
    """List validators and candidates, when each was last seen, and its share of due blocks.

    A block is due when it is a validator's turn and no other one authors. Elections skip an absent validator until its
    node has synced again.
    """
    with Client(url, patience=2.0) as client:
        answer = client.call("explorer_validators")
    if as_json:
        print_json(answer)
        return
    if answer["hasOneAuthor"]:
        say("This is a development chain: one author makes every block, and there are no validators.")
        return
    rows = []
    for member in answer["validators"]:
        stake = format_amount(int(member["weight"]))
        status = "absent, leaving" if member["absent"] else "active"
        rows.append((member["account"], stake, status, show_last_seen(member), show_due_blocks(member)))
    for candidate in answer["waiting"]:
        stake = format_amount(int(candidate["stake"]))
        status = "absent" if candidate["absent"] else "waiting"
        rows.append((candidate["account"], stake, status, show_last_seen(candidate), show_due_blocks(candidate)))
    print_table("", ("validator", ">stake", "status", "last seen", ">due blocks"), rows)


def show_last_seen(listed: dict[str, Any]) -> str:
    """Format the ``lastSeen`` of a listed worker or validator."""
    moment = listed["lastSeen"]
    return UNKNOWN if moment is None else show_moment(int(moment["block"], 16), moment["time"])


def show_due_blocks(member: dict[str, Any]) -> str:
    """Format the share of its due blocks that a validator has authored, rounded down."""
    blocks = member["dueBlocks"]
    if blocks is None:
        return UNKNOWN
    if not blocks["due"]:
        return "none yet"
    return f"{100 * blocks['authored'] // blocks['due']}% of {blocks['due']:,}"

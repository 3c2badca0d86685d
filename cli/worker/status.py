"""``solvent worker status``: whether a worker can be drawn, its open tasks, and whether it may be switched off."""

from __future__ import annotations

import time
from collections.abc import Sequence
from datetime import datetime
from typing import Any

from solvent.cli.client.presence import show_last_seen
from solvent.cli.node_warnings import read_indexed_from
from solvent.cli.output import format_amount, print_table, say, show_amount
from solvent.cli.worker.obstacles import list_fines, print_fines, print_processes
from solvent.client import Client
from solvent.errors import InsufficientBalance
from solvent.extrinsics.balance_checks import require_balance
from solvent.ml.workers.outage.switching_off import fetch_outlook
from solvent.rpc.views.eligibility import Eligibility
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import balances, system, workers
from solvent.runtime.pallets.workers import presence
from solvent.runtime.pallets.workers.storage import Chunk, Worker


def free_at(eligibility: Eligibility, chunk: Chunk) -> str:
    """Return when a bond can be withdrawn, as a local date."""
    seconds = eligibility.free_after(chunk)
    return "now" if not seconds else datetime.fromtimestamp(time.time() + seconds).strftime("%Y-%m-%d %H:%M")


def read_eligibilities(client: Client, account: bytes) -> list[Eligibility]:
    """Read the account's standing in each of its roles."""
    eligibilities, network, clock = [], client.read(system.PARAMETERS), client.read(system.CLOCK)
    runtime_version = client.read(system.RUNTIME_VERSION)
    for role in workers.ROLES:
        worker: Worker | None = client.read(workers.WORKERS, (account, role))
        if worker is not None:
            known = client.read(workers.KNOWLEDGE, (account, role))
            leaving = client.read(workers.UNBONDING, (account, role)) or ()
            rules = known.rules if known else system.FIRST_RULES
            terms, paused = (client.read(item, (account, role)) for item in (workers.TERMS, workers.PAUSED))
            is_paused = paused is not None
            lease = client.read(workers.LEASES, (account, role))
            is_overdue = presence.is_past_grace(presence.compute_due(lease, worker), clock)
            eligibilities.append(
                Eligibility(worker, rules, leaving, network, clock, terms, is_paused, runtime_version, is_overdue)
            )
    return eligibilities


def _fetch_presence(client: Client, worker: Worker) -> dict[str, Any]:
    """Return a worker's ``presence`` and ``lastSeen``. Both are None without a lease."""
    has_lease = client.read(workers.LEASES, (worker.account, worker.role)) is not None
    roles = client.call("workers_get", to_ss58(worker.account))["roles"] if has_lease else []
    listed: dict[str, Any] = next((role for role in roles if role["role"] == worker.role), {})
    return {"presence": listed.get("presence"), "lastSeen": listed.get("lastSeen")}


def _kept(takings: dict[str, str] | None) -> str | None:
    return None if takings is None else str(int(takings["earned"]) - int(takings["slashed"]) - int(takings["fees"]))


def _find_shortage(client: Client, account: bytes, eligibilities: list[Eligibility]) -> str | None:
    """Describe the balance that is missing to register or to continue, if any."""
    try:
        if eligibilities:
            require_balance(client, account)
        else:
            require_balance(client, account, client.read(system.PARAMETERS).market.minimum_bond, "the minimum --bond")
    except InsufficientBalance as error:
        return str(error)
    return None


def _find_pause(worker: Worker, processes: Sequence[dict[str, Any]]) -> str:
    """Explain an ask that a running worker has paused; on chain it looks like that of a stopped one."""
    running = [process for process in processes if process["running"] and process["role"] == worker.role]
    is_failing = any(obstacle["cause"] == "hardware" for process in running for obstacle in process["obstacles"])
    if not worker.bond or worker.capacity:
        return ""
    if is_failing:
        return "it has paused its ask, because its GPU or its cluster has failed"
    is_finishing = any(process["finishing"] for process in running)
    return "it was told to finish, and stops once its open work has ended" if is_finishing else ""


def status_document(client: Client, account: bytes, processes: Sequence[dict[str, Any]] = ()) -> dict[str, Any]:
    """Return a worker's status as JSON. ``processes`` are those of `read_processes`."""
    free = (client.read(balances.ACCOUNTS, account) or balances.EMPTY).free
    told = client.call("workers_standing", to_ss58(account))
    eligibilities = read_eligibilities(client, account)
    stopped = [process["role"] for process in processes if not process["running"]]
    stopped += [eligibility.worker.role for eligibility in eligibilities if eligibility.is_overdue]
    reasons = {role["role"]: {entry["reason"]: entry["tasks"] for entry in role["passedBy"]} for role in told["roles"]}
    return {
        "account": to_ss58(account),
        "free": str(free),
        "shortage": _find_shortage(client, account, eligibilities),
        "earned": {name: _kept(told[name]) for name in ("today", "week")},
        "indexedFrom": read_indexed_from(told),
        "processes": list(processes),
        "fines": list_fines(client, account, processes),
        "switchOff": fetch_outlook(client, account).document(stopped),
        "roles": [
            {
                "role": eligibility.worker.role,
                "bond": str(eligibility.worker.bond),
                "locked": str(eligibility.worker.locked),
                "price": str(eligibility.worker.price),
                "capacity": eligibility.worker.capacity,
                "paused": eligibility.is_paused,
                **_fetch_presence(client, eligibility.worker),
                "overdue": eligibility.is_overdue,
                "maxStake": None if eligibility.maximum_stake is None else str(eligibility.maximum_stake),
                "privateTasks": eligibility.takes_private,
                "standing": not eligibility.obstacle(),
                "obstacle": _find_pause(eligibility.worker, processes) or eligibility.obstacle() or None,
                "jobs": ["0x" + job.hex() for job in eligibility.worker.jobs],
                "passedBy": reasons.get(eligibility.worker.role, {}),
                "leaving": [
                    {"amount": str(chunk.amount), "free": free_at(eligibility, chunk)} for chunk in eligibility.leaving
                ],
            }
            for eligibility in eligibilities
        ],
    }


def print_status(document: dict[str, Any]) -> None:
    """Print the result of `status_document` as text."""
    free = int(document["free"])
    say(document["shortage"] or f"{document['account']} has {format_amount(free)} free.")
    today, week = document["earned"]["today"], document["earned"]["week"]
    if today is None:
        say("This node cannot report earnings or missed draws: use --url with a full node that keeps an index.")
    else:
        say(f"Net earnings today (since midnight UTC): {show_amount(int(today))}.")
        say(f"Net earnings in the last seven days: {show_amount(int(week))}.")
        if document["indexedFrom"]:
            say(f"This node does not know earnings and fines before block {document['indexedFrom']:,}.")
    if not document["roles"]:
        say("It is not registered: `solvent worker solver` or `verifier` registers it at startup.")
    for role in document["roles"]:
        say("")
        bond = f"{format_amount(int(role['bond']))}, of which {format_amount(int(role['locked']))} is locked by tasks"
        say(f"As a {role['role']} it asks {role['price']} per gas, with a bond of {bond}.")
        if role["maxStake"] is not None:
            say(f"It stakes at most {format_amount(int(role['maxStake']))} on one job.")
        if not role["privateTasks"]:
            say("It is not drawn for private tasks.")
        say(f"It gets no work: {role['obstacle']}." if role["obstacle"] else "It can be drawn for tasks.")
        is_overdue = role.get("overdue")
        if is_overdue:
            say(
                f"It is absent (last seen: {show_last_seen(role)}), so it can lose its jobs and be fined. "
                "Start it again, or check that it reaches its node."
            )
        is_down = is_overdue or any(one["role"] == role["role"] and not one["running"] for one in document["processes"])
        for job in role["jobs"]:
            say(f"Assigned to task {job}." if is_down else f"Working on task {job}.")
        rows = [[str(count), reason] for reason, count in role["passedBy"].items()]
        if rows and not role["obstacle"]:
            print_table("", [">tasks", "not drawn because"], rows)
        for chunk in role["leaving"]:
            amount = format_amount(int(chunk["amount"]))
            say(f"{amount} of its bond can be withdrawn from {chunk['free']}: run `solvent worker leave` then.")
    print_processes(document["processes"])
    print_fines(document["fines"])
    say("")
    for line in document["switchOff"]["text"]:
        say(line)
    is_finishing = [process["finishing"] for process in document["processes"] if process["running"]]
    if document["switchOff"]["obligations"] and not (is_finishing and all(is_finishing)):
        say("To let running workers finish and then stop, run `solvent worker finish` on their machine.")

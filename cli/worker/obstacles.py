"""The part of ``solvent worker status`` that tells what hinders a worker's processes, and what it was fined for."""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import asdict
from datetime import datetime
from pathlib import Path
from typing import Any

from solvent.cli.output import say, show_amount
from solvent.cli.worker_folders import is_worker_running
from solvent.client import Client, RpcFailed
from solvent.ml.workers.outage.finishing import is_finishing
from solvent.ml.workers.telemetry.fines import read_fines
from solvent.ml.workers.telemetry.status_file import WRITE_SECONDS, read_status
from solvent.runtime.crypto import to_ss58

ROLES = ("solver", "verifier", "whistleblower")
PAGES = 2
"""Pages of the account's latest earnings that are searched for fines."""


def read_processes(work_dir: Path, account: bytes) -> list[dict[str, Any]]:
    """Return what an account's workers last wrote to their status files."""
    folders = {role: work_dir / role / to_ss58(account) for role in ROLES}
    statuses = ((role, read_status(folder)) for role, folder in folders.items())
    return [
        {
            "role": role,
            "running": _is_running(folders[role], status),
            "finishing": is_finishing(folders[role]),
            "time": status["time"],
            "node": status["node"],
            "unusableNodes": status["unusable"],
            "obstacles": [entry for entry in status["obstacles"] if entry["until"] is None],
            "fines": [entry | {"amount": str(entry["amount"])} for entry in status["fines"]],
        }
        for role, status in statuses
        if status is not None
    ]


def _is_running(folder: Path, status: dict[str, Any]) -> bool:
    """Return whether a worker keeps its status file up to date, and still has its lock. A killed one has lost that."""
    if not status["running"] or abs(time.time() - status["time"]) >= 3 * WRITE_SECONDS:
        return False
    try:
        return is_worker_running(folder)
    except OSError:  # the lock cannot be asked
        return True


def list_fines(client: Client, account: bytes, processes: Sequence[dict[str, Any]]) -> list[dict[str, Any]]:
    """Return the recent fines that the node's index or a worker knows of, oldest first. Only workers know causes."""
    fines = []
    with suppress(RpcFailed):  # the node keeps no index
        listed, _ = read_fines(client, to_ss58(account), 0, PAGES)
        fines = [asdict(fine) | {"amount": str(fine.amount), "cause": None} for fine in listed]
    fines += [fine for process in processes for fine in process["fines"]]
    distinct = {(fine["block"], fine["task"], fine["role"], fine["amount"]): fine for fine in fines}
    return [distinct[key] for key in sorted(distinct)]


def print_processes(processes: Sequence[dict[str, Any]]) -> None:
    """Print the result of `read_processes`."""
    say("")
    if not processes:
        say("To see what keeps a worker from its duties, run this on its machine, with its --work-dir.")
    for process in processes:
        if not process["running"]:
            say(f"The {process['role']} is not running; it was last alive at {_date(process['time'])}.")
            continue
        say(
            f"The {process['role']} is running with the node {process['node']}"
            + (":" if process["obstacles"] else ", unhindered.")
        )
        for obstacle in process["obstacles"]:
            task = f", task {obstacle['task'][:12]}" if obstacle["task"] else ""
            say(f"  since {_date(obstacle['since'])} ({obstacle['cause']}{task}): {obstacle['detail']}")
        for url, reason in process["unusableNodes"].items():
            say(f"It cannot use the node {url}: {reason}")


def print_fines(fines: Sequence[dict[str, Any]]) -> None:
    """Print the result of `list_fines`."""
    for fine in fines:
        task = f" for task {fine['task'][:12]}" if fine["task"] else ""
        cause = f" Likely cause: {fine['cause']}" if fine["cause"] else ""
        amount = show_amount(int(fine["amount"]))
        say(f"{_date(fine['time'])}: fined {amount} as a {fine['role']}{task}. Reason: {fine['reason']}.{cause}")


def _date(seconds: float) -> str:
    return datetime.fromtimestamp(seconds).strftime("%Y-%m-%d %H:%M:%S")

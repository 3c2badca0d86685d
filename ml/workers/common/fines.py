"""An account's fines and slashes, with the chain's reason for each, from a node's index."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from solvent.client import Client, RpcFailed
from solvent.following import timeline
from solvent.runtime.pallets.tasks.duties import ACCEPT_TASK, DUTIES

PAGE = 50
UNKNOWN = "unknown"
REASONS = {
    "acceptance_missed": ACCEPT_TASK.missed,
    "dispute_decided": "lost a dispute",
    "commitment_ended": "did not reveal its challenge",
    "witness_forfeited": "lost a bet on a witness",
}
"""An entry of a task's timeline -> why somebody lost money in its block."""
MISSED = [duty.missed for duty in DUTIES]


@dataclass(frozen=True)
class Fine:
    """A loss of ``amount`` units. ``task`` is in hex, and empty if unknown; ``time`` is in seconds since 1970."""

    task: str
    role: str
    amount: int
    reason: str
    block: int
    time: float


def read_fines(client: Client, address: str, after: int, most_pages: int) -> tuple[list[Fine], int]:
    """Return an account's fines above block ``after``, oldest first, and the last block that paid or fined it.

    Raises `RpcFailed` if the node keeps no index.
    """
    entries = list(_read_entries(client, address, after, most_pages))
    fines = []
    for entry in reversed(entries):
        if entry["kind"] == "slashed" and entry["role"] != "storage":  # what holders are paid is a fee
            fine = Fine(
                task=entry["task"].removeprefix("0x"),
                role=entry["role"],
                amount=int(entry["amount"]),
                reason=_find_reason(client, entry, address),
                block=int(entry["block"], 16),
                time=(entry["time"] or 0) / 1000,
            )
            fines.append(fine)
    last_block = int(entries[0]["block"], 16) if entries else after
    return fines, last_block


def _read_entries(client: Client, address: str, after: int, most_pages: int) -> Iterator[dict[str, Any]]:
    """Yield an account's payments and slashes above block ``after``, newest first."""
    cursor = None
    for _ in range(most_pages):
        page = client.call("workers_earnings", address, PAGE, cursor)
        new_entries = [entry for entry in page["items"] if int(entry["block"], 16) > after]
        yield from new_entries
        cursor = page["next"]
        if cursor is None or len(new_entries) < len(page["items"]):
            return


def _find_reason(client: Client, fine: dict[str, Any], address: str) -> str:
    """Return why an account was fined, from the task's events in that block. Those that name it come first."""
    with suppress(RpcFailed):
        entries = [entry for entry in timeline(client, fine["task"]) if entry["block"] == fine["block"]]
        entries.sort(key=lambda entry: address not in entry["fields"].values())
        for entry in entries:
            reason = str(entry["fields"].get("reason", ""))
            if entry["kind"] in REASONS:
                return REASONS[entry["kind"]]
            if reason:
                return next((missed for missed in MISSED if missed in reason), reason)
    return UNKNOWN

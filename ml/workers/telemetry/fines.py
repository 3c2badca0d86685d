"""An account's fines and slashes, with the chain's reason for each, from a node's index."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import takewhile
from typing import Any

from solvent.client import Client, RpcFailed
from solvent.following import timeline
from solvent.runtime.dispute.moves import Party
from solvent.runtime.dispute.records import Reason
from solvent.runtime.pallets.proofs import verdicts
from solvent.runtime.pallets.tasks.duties import ACCEPT_TASK, DUTIES, MISSED_MOVE
from solvent.runtime.pallets.workers.presence import FELL_SILENT

PAGE = 50
UNKNOWN = "unknown"
REASONS = {
    "acceptance_missed": ACCEPT_TASK.missed,
    "dispute_decided": "lost a dispute",
    "commitment_ended": "did not reveal its challenge",
    "witness_forfeited": "lost a bet on a witness",
}
"""An entry of a task's timeline -> why somebody lost money in its block."""
VOIDED = (verdicts.REFUTED, verdicts.NOT_DEFENDED, verdicts.NOT_DELIVERED)
"""The chain's reasons for a void proof. Runtime version 7 gives the first also if the solver was only silent."""
NOT_DELIVERED = "did not deliver the model or a demanded checkpoint"
MISSED = [FELL_SILENT, MISSED_MOVE, NOT_DELIVERED, *(duty.missed for duty in DUTIES)]


@dataclass(frozen=True)
class Fine:
    """A loss of ``amount`` units. ``task`` is in hex, and empty if unknown; ``time`` is in seconds since 1970."""

    task: str
    role: str
    amount: int
    reason: str
    block: int
    time: float
    refuted: bool = False
    """Whether the account lost a dispute because its result was wrong."""
    since: float = 0.0
    """When its work on the task began; 0 if that is unknown."""


def read_fines(client: Client, address: str, after: int, max_pages: int) -> tuple[list[Fine], int]:
    """Return an account's fines above block ``after``, oldest first, and the last block that paid or fined it.

    Raises `RpcFailed` if the node keeps no index.
    """
    entries = list(_read_entries(client, address, after, max_pages))
    fines = []
    for entry in reversed(entries):
        if entry["kind"] == "slashed" and entry["role"] != "storage":  # what holders are paid is a fee
            events = _read_timeline(client, entry)
            reason = _find_reason(events, entry["block"], address)
            fine = Fine(
                task=entry["task"].removeprefix("0x"),
                role=entry["role"],
                amount=int(entry["amount"]),
                reason=reason,
                block=int(entry["block"], 16),
                time=(entry["time"] or 0) / 1000,
                refuted=reason not in MISSED and _is_refuted(events, address),
                since=_find_start(events, address),
            )
            fines.append(fine)
    last_block = int(entries[0]["block"], 16) if entries else after
    return fines, last_block


def _read_entries(client: Client, address: str, after: int, max_pages: int) -> Iterator[dict[str, Any]]:
    """Yield an account's payments and slashes above block ``after``, newest first."""
    cursor = None
    for _ in range(max_pages):
        page = client.call("workers_earnings", address, PAGE, cursor)
        new_entries = [entry for entry in page["items"] if int(entry["block"], 16) > after]
        yield from new_entries
        cursor = page["next"]
        if cursor is None or len(new_entries) < len(page["items"]):
            return


def _read_timeline(client: Client, fine: dict[str, Any]) -> list[dict[str, Any]]:
    """Return the events of a fine's task up to the fine's block; none if the node does not have them."""
    with suppress(RpcFailed):
        last_block = int(fine["block"], 16)
        return [event for event in timeline(client, fine["task"]) if int(event["block"], 16) <= last_block]
    return []


def _find_reason(events: Sequence[dict[str, Any]], block: str, address: str) -> str:
    """Return why an account was fined, from the task's events in that block. Those that name it come first."""
    in_block = [event for event in events if event["block"] == block]
    in_block.sort(key=lambda event: address not in event["fields"].values())
    for event in in_block:
        reason = str(event["fields"].get("reason", ""))
        if event["kind"] == "dispute_decided" and reason == Reason.SILENCE:
            return MISSED_MOVE
        if event["kind"] in REASONS:
            return REASONS[event["kind"]]
        if reason.startswith(VOIDED):
            return _find_silence(events, address) or reason
        if reason:
            return next((missed for missed in MISSED if missed in reason), reason)
    return UNKNOWN


def _find_silence(events: Sequence[dict[str, Any]], address: str) -> str:
    """Return what a solver has missed, if that alone has voided its latest proof."""
    since_proof = list(takewhile(lambda event: event["kind"] != "proof", reversed(events)))
    reasons = {verdict["reason"] for verdict in _list_lost(since_proof, address)}
    if reasons:
        return MISSED_MOVE if reasons == {Reason.SILENCE} else ""
    return NOT_DELIVERED if any(event["kind"] == "state_withheld" for event in since_proof) else ""


def _list_lost(events: Sequence[dict[str, Any]], address: str) -> list[dict[str, Any]]:
    """Return the verdicts of the disputes that an account has lost."""
    decided = [event["fields"] for event in events if event["kind"] == "dispute_decided"]
    return [verdict for verdict in decided if verdict[Party(verdict["winner"]).opponent] == address]


def _is_refuted(events: Sequence[dict[str, Any]], address: str) -> bool:
    """Return whether the last dispute that an account lost was decided by the chain's arithmetic, not by its clock."""
    lost = _list_lost(events, address)
    return bool(lost) and lost[-1]["reason"] != Reason.SILENCE


def _find_start(events: Sequence[dict[str, Any]], address: str) -> float:
    """Return when a task first named an account, in seconds since 1970; 0 if that is unknown."""
    times = (event["time"] or 0 for event in events if address in event["fields"].values())
    return float(next(times, 0) / 1000)

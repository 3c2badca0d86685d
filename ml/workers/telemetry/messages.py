"""The sentences of a worker's text log. Events without one, such as training progress, print their fields."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress

from solvent.amounts import format_amount, show_amount
from solvent.runtime.pallets.workers.presence import FELL_SILENT

BALANCES = frozenset({"bond", "max_stake"})
"""Amounts that are shown exactly."""
AMOUNTS = BALANCES | frozenset({"earned", "slashed", "amount", "expected", "cost"})
"""Fields that hold units of balance."""
SIZES = frozenset({"memory", "disk", "freed"})
"""Fields that hold bytes."""

SENTENCES = {
    "registered": "Registered {account} with a bond of {bond}, asking {price} nano-SOLV per gas.",
    "bonded": "Raised the bond to {bond}.",
    "bond_not_raised": "The bond stays at {bond}: {reason}",
    "limits_stated": "Published limits of {memory} of memory and {disk} of disk.",
    "terms_stated": "Published the terms. Maximum stake per job: {max_stake}. Private tasks: {private}. "
    "Promised speed: {gflops} GFLOP/s.",
    "rules_declared": "Declared support for runtime version {version}.",
    "runtime_outdated": "The network's {reason}.",
    "offer_not_updated": "Finishing the jobs at hand, but the offer on chain is out of date: {reason}",
    "ask_paused": "Taking no new jobs: {reason}",
    "overcommitted": "Lower an option: {reason}.",
    "gpu_failed": "Task {task} continues on the CPU: {error}",
    "gpu_lost": "Cannot use {device} until its process restarts: {error}",
    "cluster_changed": "Usable machines in the cluster: {machines}.",
    "machine_lost": "Lost the machine {machine}. What it had not finished is computed again.",
    "machine_unusable": "Cannot use the machine {machine}: {reason}",
    "computing_locally": "Computing task {task} in this process: {reason}",
    "spreading": "Spreading the steps of each update of task {task} over the cluster.",
    "not_spread": "Training task {task} on one machine at a time: {reason}",
    "replaying_alone": "Replaying the other segments of task {task} one at a time, since a replay failed: {reason}",
    "ask_resumed": "Taking jobs again; {reason}.",
    "declined": "Declined task {task}: {reason}",
    "files_deleted": "Freed {freed} of task {task}, which has ended.",
    "files_not_deleted": "Cannot delete the files of task {task}, which has ended: {error}",
    "base_fetched": "Downloaded the base model of task {task} from {url}.",
    "base_not_fetched": "Cannot download the base model of task {task}; asking the node instead: {error}",
    "joined": "Checking proofs: task {task} is expected to earn {expected} and cost {cost}.",
    "left": "Not checking proofs: task {task} is expected to earn {expected} and cost {cost}.",
    "states_skipped": "The solver of task {task} does not serve the checkpoints of segments {segments}.",
    "state_demanded": "Demanded a checkpoint of task {task} on chain: {reason}",
    "state_awaited": "Waiting for the checkpoint of segment {segment} of task {task}, which another worker demanded.",
    "state_placed": "Answered the demand for the checkpoint of segment {segment} of task {task}.",
    "state_recomputed": "Recomputed the checkpoint of segment {segment} of task {task}.",
    "state_restored": "Restored the checkpoint of segment {segment} of task {task}; {left} still missing.",
    "holder_challenged": "Challenged holder {holder} to post chunk {chunk} of tensor {item}.",
    "node_away": "Cannot reach the node; retrying: {error}",
    "node_changed": "Failed over: {detail}",
    "node_unusable": "Cannot use the node {url}: {reason}",
    "obstructed": "Duties are at risk ({cause}): {detail}",
    "unobstructed": "No longer hindered by {cause}, after {seconds} s.",
    "fined": "Fined {amount} for task {task}. Reason: {reason}. Likely cause: {cause}",
    "waiting_for_node": "Waiting for the node {url} to sync; it is at block {block}.",
    "node_back": "Reconnected after {away_seconds} s.",
}
"""Event -> its sentence, with the event's fields."""


def describe(event: str, fields: Mapping[str, object], shown: Mapping[str, str]) -> str:
    """Return the text of an event. ``shown`` has its ``fields`` as short strings."""
    texts = dict(shown)
    for key, value in fields.items():
        if key in AMOUNTS or key in SIZES:
            texts[key] = _quantity(key, value)
    with suppress(KeyError):  # a program may log an event of the same name with other fields
        sentence = _end_sentence(fields) if event == "task_over" else SENTENCES[event]
        return sentence.format_map(texts)
    return "  ".join(f"{key}={value}" for key, value in texts.items())


def _quantity(key: str, value: object) -> str:
    if not isinstance(value, int):
        return "unlimited" if value is None else str(value)
    if key in BALANCES:
        return format_amount(value)
    if key == "freed":
        return f"{value / 2**20:,.1f} MiB"
    return show_amount(value) if key in AMOUNTS else f"{value / 2**30:.4g} GiB"


def _end_sentence(fields: Mapping[str, object]) -> str:
    if fields.get("reason") == FELL_SILENT:
        return "Lost task {task}, because the chain had not heard from this worker for too long; fined {slashed}."
    if "missed" in fields:
        return "Missed the deadline to {missed} task {task}; fined {slashed}."
    if fields["slashed"]:
        return "Task {task} is {status}; earned {earned} and was slashed {slashed}."
    return "Task {task} is {status}; earned {earned}."

"""The formats of the records that a submitter stores, and their migrations. Other modules see only today's layout.

A record is a JSON object whose key ``format`` has the number of its layout; without that key, the number is 0. It is
migrated in memory whenever it is read, and stored in today's format when it next changes. So reading never writes, and
a crash leaves either the old file or the new one.

To change a layout, append a step to its `Format`. A step works on plain JSON, and never changes once it is released.
"""

from __future__ import annotations

import json
from base64 import b64encode
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from solvent.client import Client
from solvent.machine.atomic_files import write_atomically
from solvent.machine.directories import data_path
from solvent.ml.submitter.errors import InvalidRequest, JournalUnreadable, NewerFormat
from solvent.runtime import codec
from solvent.runtime.errors import CodecError
from solvent.runtime.pallets import tasks

Stored = dict[str, Any]
Step = Callable[[Stored], None]
"""Changes a record in place, from one format to the next."""


@dataclass(frozen=True)
class Format:
    """A kind of record. Step N migrates format N to N + 1, so today's number is the count of ``steps``."""

    steps: tuple[Step, ...]

    def read(self, path: Path) -> Stored:
        """Return the record of a file in today's layout, without its number.

        :raises OSError: if the file is missing.
        :raises ValueError: if it is damaged.
        :raises NewerFormat: if a later release wrote it. Never treat that as a missing record: it may stand for a
            payment.
        """
        stored = json.loads(path.read_bytes())
        number = stored.pop("format", 0) if isinstance(stored, dict) else None
        if not isinstance(number, int) or number < 0:
            raise ValueError("it is not a record with a format number")
        if number > len(self.steps):
            raise NewerFormat(
                f"{path} has format {number}, and this release reads formats up to {len(self.steps)}: upgrade Solvent "
                "to the release that wrote it"
            )
        try:
            for step in self.steps[number:]:
                step(stored)
        except (LookupError, TypeError, AttributeError) as error:
            raise ValueError(f"it does not have the layout of format {number}: {error!r}") from None
        return dict(stored)

    def write(self, path: Path, stored: Stored) -> None:
        """Replace a file with a record in today's layout."""
        write_atomically(path, json.dumps({"format": len(self.steps), **stored}).encode())


# --- Journals. Releases 0.4.0 to 0.7.0 wrote format 0.

PLAN_NAMES = {
    "solvent.ml.submitter.plan:Single": "single",
    "solvent.ml.submitter.plan:Parts": "parts",
    "solvent.ml.submitter.plan:Stops": "stops",
    "solvent.ml.submitter.plan:CheckpointStops": "checkpoint-stops",
    "solvent.ml.submitter.engine.interim_parts:InterimStops": "interim-stops",
    "solvent.ml.workloads.shards:Shards": "shards",
    "solvent.ml.workloads.sweep:Sweep": "sweep",
}
"""How format 0 names the built-in plans, and how format 1 does."""


def _migrate_journal_to_1(journal: Stored) -> None:
    name, values = journal["plan"]
    journal["plan"] = [PLAN_NAMES.get(name, name), values]

    for entry in journal["entries"]:
        # 0.4.0 did not record whether or when a task was sent, which later releases stored as -1. None meant unsent.
        sent_at = entry.get("sent_at", -1)
        entry["may_be_paid"] = sent_at is not None
        entry["sent_at"] = None if sent_at == -1 else sent_at

    # Since 0.6.0, an evaluation has this mark, and its compiler is that of 0.7.0. Nothing dates any other run.
    journal["compiler_version"] = 3 if journal.get("extras", {}).pop("checked_choice", "") else 0


JOURNAL = Format((_migrate_journal_to_1,))


# --- Worker snapshots, which are encoded records. Releases 0.5.0 to 0.7.0 wrote a third field, and 0.4.0 no file.


class _SnapshotWithFlag(codec.Record, tag="WorkerSnapshot"):
    entries: tuple[tuple[bytes, bytes], ...]
    submitter: bytes
    may_split: bool


def migrate_worker_snapshot(data: bytes) -> bytes:
    """Return the encoding of a snapshot in today's layout. Any other bytes are returned as they are."""
    try:
        snapshot: _SnapshotWithFlag = codec.decode(data, _SnapshotWithFlag, len(data))
    except CodecError:
        return data
    return codec.encode(("WorkerSnapshot", snapshot.entries, snapshot.submitter))


# --- Notes. Releases 0.2.0 to 0.7.0 wrote format 0.


def _add_only_number(record: Stored) -> None:
    """Change nothing: format 1 only adds the number."""


NOTE = Format((_add_only_number,))


# --- Fingerprints. Releases 0.4.0 to 0.7.0 wrote format 0, and 0.2.0 wrote none.


def _migrate_fingerprint_to_1(fingerprint: Stored) -> None:
    is_shuffled = fingerprint.pop("is_released", False)  # a loader was read as in 0.2.0
    is_after_0_5 = fingerprint.pop("is_after_0_5", False)
    is_after_0_6 = fingerprint.pop("is_after_0_6", False)
    if is_shuffled or not is_after_0_5:
        fingerprint["version"] = 1
    else:  # 0.6.0 could record a script's batches under the seed of another run
        fingerprint["version"] = 3 if is_after_0_6 else 2
    fingerprint["has_derived_seed"] = is_after_0_6
    fingerprint["may_hash_bytes"] = not is_after_0_6  # 0.4.0 did, and a later release that found the task kept that


FINGERPRINT = Format((_migrate_fingerprint_to_1,))


# --- The records of a trainer's stops. Releases 0.6.1 and 0.7.0 wrote format 0.


def _migrate_stops_to_1(stops: Stored) -> None:
    records = {index: stops.pop(index) for index in list(stops)}
    stops["records"] = records


STOPS = Format((_migrate_stops_to_1,))


# --- The digests of a checkpoint within a task. Releases up to 0.7.0 wrote format 0.

CHECKPOINT_DIGESTS = Format((_add_only_number,))


# --- Workloads, the journals of shards that 0.2.0 wrote. They lack the account and the escrows, so they need a node.


def migrate_workload(
    task: bytes, client: Client, account: bytes, request: Stored, choose_name: Callable[[str], str]
) -> Path | None:
    """Turn the workload that a task belongs to, if there is one, into a run. Return the run's folder.

    The workload's own files do not change, and its folder moves last. So after a crash, the next call starts again.

    :param request: the run's request as a journal stores it. The workload's own terms replace those in it.
    :param choose_name: returns a free name for a run, given the preferred one.
    :raises InvalidRequest: if another account has paid for the task.
    :raises JournalUnreadable: if the workload is damaged.
    """
    paths = data_path("workloads").glob("*/workload.json")
    folder = next((path.parent for path in paths if task.hex().encode() in path.read_bytes()), None)
    if folder is None:
        return None
    record = client.read(tasks.TASKS, task)
    if record is not None and record.submitter != account:
        raise InvalidRequest(f"task 0x{task.hex()} was paid by another account: give its secret")

    name = choose_name(_read_task_name(task.hex()).partition(".")[0] or "shards")
    try:
        journal = _build_journal(folder, client, name, request)
    except (OSError, ValueError, KeyError) as error:
        raise JournalUnreadable(f"{folder} cannot be read ({error!r}): restore it") from None
    journal |= {"chain": _to_base64(client.genesis_hash().hex()), "account": _to_base64(account.hex())}
    write_atomically(folder / "run.json", json.dumps(journal).encode())
    data_path("runs").mkdir(exist_ok=True)
    return folder.rename(data_path("runs") / folder.name)


def _build_journal(folder: Path, client: Client, name: str, request: Stored) -> Stored:
    """Return a workload as a journal of format 1, without its chain and account."""
    workload = json.loads((folder / "workload.json").read_bytes())
    agreed = json.loads((folder / "agreed.json").read_bytes())
    merging = "momentum" if (folder / "undivided").exists() else "mean"
    entries = [_build_entry(workload, client, name, *listed) for listed in _list_tasks(workload)]
    latest_round = max(entry["round"] for entry in entries)
    return {
        "format": 1,
        "name": name,
        "url": client.url,
        "plan": ["shards", {"count": agreed["shards"], "rounds": agreed["rounds"], "merging": merging}],
        "request": request | {"readers": agreed["readers"], "price_limit": agreed["price_limit"]},
        "seed": int(workload["seed"]["first"]),
        "limit": agreed["most"],
        "fees": int(workload.get("fees", {}).get("0", 0)),
        "entries": entries,
        "rounds": [_build_round(workload, number) for number in range(latest_round)],  # the latest is merged again
        "created": (folder / "agreed.json").stat().st_mtime,
    }


def _list_tasks(workload: Stored) -> Iterator[tuple[int, str, str]]:
    """Yield the round, the job's key and the id in hex of each task. One that was given up has round -1."""
    round_count = sum(section.isdecimal() and bool(workload[section]) for section in workload)
    for number in range(round_count):
        for shard, task in workload[str(number)].items():
            yield number, _to_key(shard), task
    for task in workload.get("merged", {}).values():
        yield round_count, "merged", task
    for task in workload.get("aside", {}):
        yield -1, "", task


def _build_entry(workload: Stored, client: Client, run_name: str, number: int, key: str, task: str) -> Stored:
    record = client.read(tasks.TASKS, bytes.fromhex(task))
    costs = workload.get("ended", {}) | workload.get("settled", {})
    return {
        "round": number,
        "key": key,
        "name": _read_task_name(task) or f"{run_name}.{number + 1}.{key}",
        "task": _to_base64(task),
        "escrow": record.estimate.escrow if record else 0,
        "spec": _to_base64(workload.get("sent", {}).get(task, "")),
        "paid": int(costs[task]) if task in costs else None,
        "is_settled": task in workload.get("settled", {}),
        "is_dropped": number < 0,
    }


def _build_round(workload: Stored, number: int) -> Stored:
    finished = {}
    for shard, root in workload[f"ends-{number}"].items():
        key = _to_key(shard)
        finished[key] = {
            "job": {"until": 0, "key": key, "is_interim": True},
            "task": _to_base64(workload[str(number)][shard]),
            "step": 0,
            "root": _to_base64(root),
        }
    return {"tasks": finished}


def _read_task_name(task: str) -> str:
    """Return the name in the note of a task, given its id in hex; empty if it has none."""
    try:
        return str(NOTE.read(data_path("tasks") / task / "note.json").get("name", ""))
    except (OSError, ValueError):
        return ""


def _to_key(shard: str) -> str:
    """Return the key of a shard's job. Workloads count shards from 0, and runs from 1."""
    return str(int(shard) + 1)


def _to_base64(digits: str) -> str:
    """Convert bytes from hex, as a workload stores them, to base64, as a journal does."""
    return b64encode(bytes.fromhex(digits)).decode()

"""What earlier calls of `solvent.train` left in `tasks_folder`, as today's records, whichever release wrote it.

A task's note and fingerprint are written before it is sent, so they also show the task of a call that crashed.

0.2.0 stored no fingerprint. Up to 0.4.0, `Fingerprint.weights` was `digest_start_bytes`. Up to 0.6.0, a fingerprint had
neither `Fingerprint.is_loop` nor anything about seeds. A missing key gets its field's default.
"""

from __future__ import annotations

import json
import re
from dataclasses import asdict, fields, replace
from pathlib import Path

from solvent.client import Client
from solvent.machine.atomic_files import write_atomically
from solvent.ml.submitter.accounting.task_names import Note, list_former_names, read_notes
from solvent.ml.submitter.tasks.task_files import tasks_folder
from solvent.ml.submitter.train_call.reuse.fingerprint import NO_FINGERPRINT, SINGLE_TASK, Fingerprint
from solvent.runtime.codec import decode
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks import Task, TaskSpec

FINGERPRINT_FILE = "fingerprint.json"
"""A file of its own next to the task's note, since 0.2.0 ignores a note with more fields."""
STORED_KEYS = {field.name: field.name for field in fields(Fingerprint)} | {
    "is_shuffled": "is_released",
    "is_compiled_as_today": "is_after_0_5",
    "has_derived_seed": "is_after_0_6",
}
"""The key of each field in that file. Keys never change."""
LOST = ("failed", "cancelled", "expired")
"""Statuses of tasks that must be submitted again."""


def read_fingerprint(task_id: bytes) -> Fingerprint:
    """Return the fingerprint of a task; `NO_FINGERPRINT` if its file is missing or damaged."""
    try:
        stored = json.loads((tasks_folder() / task_id.hex() / FINGERPRINT_FILE).read_text(encoding="utf-8"))
        return Fingerprint(**{name: stored[key] for name, key in STORED_KEYS.items() if key in stored})
    except (OSError, ValueError, TypeError):
        return NO_FINGERPRINT


def write_fingerprint(folder: Path, fingerprint: Fingerprint) -> None:
    stored = {STORED_KEYS[name]: value for name, value in asdict(fingerprint).items()}
    write_atomically(folder / FINGERPRINT_FILE, json.dumps(stored).encode())


def read_chain_notes(client: Client) -> dict[bytes, Note]:
    """Return the notes of a chain's tasks by task id, the latest first."""
    chain = client.genesis_hash().hex()
    return {task_id: note for task_id, note in read_notes() if note.chain == chain}


def read_named_notes(client: Client, name: str | None) -> dict[bytes, Note]:
    """Return the `read_chain_notes` under their trainings' names; with a ``name``, those that own it as name or id.

    A run with a former name owns only that one. Its other name was always free for a script to give to any training.
    """
    former_names = list_former_names()
    named = {}
    for task_id, note in read_chain_notes(client).items():
        owner = replace(note, name=former_names.get(task_id, note.name))
        if name in (None, f"0x{task_id.hex()}") or name == _name_after_run(task_id, owner).name:
            named[task_id] = _name_after_run(task_id, note)
    return named


def list_series(name: str) -> set[bytes]:
    """Return the tasks of a loop of calls with one ``name``. Names are owned as in `read_named_notes`."""
    former_names = list_former_names()
    return {task_id for task_id, note in read_notes() if is_in_series(former_names.get(task_id, note.name), name)}


def read_live_task(client: Client, task_id: bytes) -> Task | None:
    """Return a task on chain, if it has a result or may still get one."""
    task: Task | None = client.read(tasks.TASKS, task_id)
    return None if task is None or task.status in LOST else task


def decode_spec(note: Note) -> TaskSpec:
    """Return the spec that `solvent.train` submitted, from the task's note."""
    spec: TaskSpec = decode(bytes.fromhex(note.spec), TaskSpec)
    return spec


def is_first_part(note: Note) -> bool:
    """Return whether the first task of a trainer's loop ends before the loop does."""
    spec = decode_spec(note)
    return spec.first_step + spec.steps < spec.scalar_rows


def _name_after_run(task_id: bytes, note: Note) -> Note:
    """Return the note of a training's first part, such as ``mnist.1``, under the name of the whole training."""
    if not note.training or not note.name.endswith(".1"):
        return note
    fingerprint = read_fingerprint(task_id)
    is_loop = fingerprint.is_loop or fingerprint.stops != SINGLE_TASK
    return replace(note, name=note.name.removesuffix(".1")) if is_loop and is_first_part(note) else note


def is_in_series(task_name: str, name: str) -> bool:
    """Return whether a task is from a loop of calls with one ``name``, as ``mnist-2.1`` is for ``mnist``."""
    return re.fullmatch(rf"{re.escape(name)}(-\d+)?(\.\d+)?", task_name) is not None

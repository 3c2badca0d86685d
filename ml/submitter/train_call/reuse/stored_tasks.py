"""What earlier calls of `solvent.train` left in `tasks_folder`.

A task's note and fingerprint are written before it is sent, so they also show the task of a call that crashed.
"""

from __future__ import annotations

import re
from dataclasses import asdict, replace
from pathlib import Path

from solvent.client import Client
from solvent.machine.atomic_files import write_atomically
from solvent.ml.backend.inputs.kept_bundles import tasks_folder
from solvent.ml.backend.objects.seeds import FIRST_CALL
from solvent.ml.submitter import migrations
from solvent.ml.submitter.accounting.journal import Journal, find_run, is_advancing
from solvent.ml.submitter.accounting.task_names import Note, list_former_names, read_note, read_notes, read_record
from solvent.ml.submitter.tasks.task_files import DELIVERED_FILE
from solvent.ml.submitter.train_call.reuse.fingerprint import NO_FINGERPRINT, SINGLE_TASK, Fingerprint
from solvent.runtime.codec import decode
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks import Task, TaskSpec

FINGERPRINT_FILE = "fingerprint.json"
"""The file next to a task's note. To change its keys, add a step to `migrations.FINGERPRINT`."""
LOST = ("failed", "cancelled", "expired")
"""Statuses of tasks that must be submitted again."""


def read_fingerprint(task_id: bytes) -> Fingerprint:
    """Return the fingerprint of a task; `NO_FINGERPRINT` if its file is missing or damaged."""
    path = tasks_folder() / task_id.hex() / FINGERPRINT_FILE
    return read_record(path, Fingerprint, migrations.FINGERPRINT) or NO_FINGERPRINT


def write_fingerprint(folder: Path, fingerprint: Fingerprint) -> None:
    migrations.FINGERPRINT.write(folder / FINGERPRINT_FILE, asdict(fingerprint))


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


def find_owner_name(task_id: bytes, note: Note) -> str:
    """Return the name that the training of a task owns, as in `read_named_notes`."""
    return _name_after_run(task_id, replace(note, name=list_former_names().get(task_id, note.name))).name


def list_series(name: str) -> set[bytes]:
    """Return the tasks of a loop of calls with one ``name``. Names are owned as in `read_named_notes`."""
    former_names = list_former_names()
    return {task_id for task_id, note in read_notes() if is_in_series(former_names.get(task_id, note.name), name)}


def list_later_parts(client: Client) -> set[bytes]:
    """Return the tasks that continue a training's first part, as ``mnist.2`` does with ``mnist.1``."""
    notes = read_chain_notes(client)
    first_parts = {(note.name[:-2], note.training) for note in notes.values() if note.name.endswith(".1")}
    later_parts = set()
    for task_id, note in notes.items():
        run_name, _, number = note.name.rpartition(".")
        if number != "1" and (run_name, note.training) in first_parts:
            later_parts.add(task_id)
    return later_parts


def find_last_part(client: Client, first_part: bytes) -> bytes:
    """Return the latest live part of a training, by the notes alone. That may be ``first_part`` itself."""
    notes = read_chain_notes(client)
    first = notes[first_part]
    last_part = first_part
    for task_id, note in reversed(notes.items()):
        is_namesake = (note.name.rpartition(".")[0] + ".1", note.training) == (first.name, first.training)
        if not is_namesake or note.written <= first.written:
            continue
        if note.name == first.name:  # without the journal, another training could take the name
            break
        if read_live_task(client, task_id):
            last_part = task_id
    return last_part


def read_live_task(client: Client, task_id: bytes) -> Task | None:
    """Return a task on chain, if it has a result or may still get one."""
    task: Task | None = client.read(tasks.TASKS, task_id)
    return None if task is None or task.status in LOST else task


def find_last_task(task_id: bytes) -> bytes:
    """Return the last task that was paid for a task's run."""
    folder = find_run(task_id)
    entries = Journal.read(folder).entries if folder else []
    return next((entry.task for entry in reversed(entries) if not entry.is_dropped), task_id)


def was_delivered(task_id: bytes) -> bool:
    """Return whether the user has got the outcome of the last task of a task's run, or of its loop of calls.

    A run that another thread or process is advancing counts too, since it is not interrupted.
    """
    last_task = find_last_task(task_id)
    last_note = read_note(last_task)
    was_loaded = last_note is not None and bool(last_note.model)
    if not was_loaded and not (tasks_folder() / last_task.hex() / DELIVERED_FILE).exists():
        folder = find_run(task_id)
        return folder is not None and is_advancing(folder)
    next_calls = [
        other_id
        for other_id, note in read_notes()
        if note.spec and decode_spec(note).base == last_task and read_fingerprint(other_id).origin != FIRST_CALL
    ]
    return not next_calls or any(map(was_delivered, next_calls))


def remember_question(task_id: bytes, call: Fingerprint) -> None:
    """Store that a call has asked whether a task is its training."""
    write_atomically(_locate_question(task_id, call), b"")


def forget_question(task_id: bytes, call: Fingerprint) -> None:
    """Undo `remember_question`."""
    _locate_question(task_id, call).unlink(missing_ok=True)


def was_asked(task_id: bytes, call: Fingerprint) -> bool:
    """Return whether `remember_question` holds for a task and a call."""
    return _locate_question(task_id, call).exists()


def _locate_question(task_id: bytes, call: Fingerprint) -> Path:
    return tasks_folder() / task_id.hex() / f"asked-{call.compiled}.txt"


def list_loop_calls(client: Client, task_id: bytes) -> list[bytes]:
    """Return the first task of a task's own call, and of each call of its loop that led to it, the latest first."""
    later_parts = list_later_parts(client)
    calls = []
    while task_id and (task := read_live_task(client, task_id)):
        if task_id not in later_parts:
            calls.append(task_id)
            if read_fingerprint(task_id).origin == FIRST_CALL:
                break
        task_id = task.spec.base
    return calls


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

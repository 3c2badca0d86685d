"""Task names: a local one for every task submitted from this machine, and optionally a public one on chain."""

from __future__ import annotations

import json
import re
from collections.abc import Container, Iterator
from contextlib import ExitStack
from dataclasses import asdict, dataclass
from hashlib import sha256
from inspect import signature
from pathlib import Path
from typing import BinaryIO, NamedTuple, TypeVar

from solvent.client import Client
from solvent.errors import ClientError, UnknownTask
from solvent.machine.directories import data_path
from solvent.machine.file_locks import lock_file
from solvent.ml.backend.inputs.kept_bundles import tasks_folder
from solvent.ml.submitter import migrations
from solvent.ml.submitter.accounting.journal import list_runs
from solvent.ml.submitter.errors import InvalidRequest
from solvent.reads.proven import require_proven
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks.names import MAXIMUM_NAME, is_name

Stored = TypeVar("Stored")
NOTE_FILE = "note.json"
TASK_ID = re.compile(r"(0x)?[0-9a-fA-F]{64}")
DEFAULT_NAME = "task"
"""The name of a task whose source suggests none."""


@dataclass(frozen=True)
class Note:
    """The local record of a task that was submitted from this machine. To change it, see `migrations.NOTE`."""

    name: str
    chain: str
    """The genesis hash."""
    written: float
    """Seconds since 1970."""
    training: str = ""
    """The digest of the compiled training, if `solvent.train` submitted it."""
    spec: str = ""
    """The encoded spec in hex, if `solvent.train` submitted it, so that a repeated call can send the same."""
    model: str = ""
    """The `digest_weight_roots` of the trained model once it was loaded; `digest_weights` if 0.4.0 or earlier did."""


def write_note(task_id: bytes, note: Note) -> None:
    """Store a note with the task's bundle."""
    migrations.NOTE.write(tasks_folder() / task_id.hex() / NOTE_FILE, asdict(note))


def read_note(task_id: bytes) -> Note | None:
    """Return a task's local note, if it has one."""
    return read_record(tasks_folder() / task_id.hex() / NOTE_FILE, Note, migrations.NOTE)


def read_record(path: Path, kind: type[Stored], numbered: migrations.Format | None = None) -> Stored | None:
    """Read a dataclass from a JSON file, ignoring unknown fields; None if the file is missing or damaged.

    :param numbered: the record's format, if it has a number.
    :raises NewerFormat: if a later release wrote it.
    """
    try:
        stored = numbered.read(path) if numbered else json.loads(path.read_bytes())
        return kind(**{name: stored[name] for name in signature(kind).parameters if name in stored})
    except (OSError, ValueError, TypeError):
        return None


def read_notes() -> Iterator[tuple[bytes, Note]]:
    """Yield all notes with their task ids, the latest first."""
    notes = []
    for path in tasks_folder().glob(f"*/{NOTE_FILE}"):
        note = read_record(path, Note, migrations.NOTE)
        if note is not None and TASK_ID.fullmatch(path.parent.name):
            notes.append((bytes.fromhex(path.parent.name), note))
    yield from sorted(notes, key=lambda id_and_note: id_and_note[1].written, reverse=True)


def list_former_names() -> dict[bytes, str]:
    """Return by id what tasks are called under their run's `Journal.former_name`, if it has one."""
    return {
        entry.task: run.former_name + entry.name.removeprefix(run.name)
        for run in list_runs().values()
        for entry in run.entries
        if run.former_name and entry.name
    }


# --- Choosing the name of a new run


def suggest_name(source: object) -> str:
    """Return the default name of a task: that of its file or folder."""
    return Path(source).stem if isinstance(source, str | Path) else DEFAULT_NAME


def free_name(preferred: str, client: Client, claimed: Container[str] = ()) -> str:
    """Return the ``preferred`` name, with a number appended if it is ``claimed`` or a task of this chain has it."""
    runs = list_runs().values()
    notes = list(read_notes())

    def is_taken(name: str) -> bool:
        task_ids = [task_id for task_id, note in notes if note.name == name]
        for run in runs:
            if run.has_name(name) and run.entries:
                task_ids += [run.entries[-1].task, run.entries[0].task]
        # The genesis hash would not tell: development chains share one, and lose their tasks when they restart.
        return any(client.read(tasks.TASKS, task_id) is not None for task_id in task_ids)

    stem = re.sub(r"\s+", " ", preferred).strip() or DEFAULT_NAME
    name = stem
    number = 1
    while name in claimed or is_taken(name):
        number += 1
        name = f"{stem}-{number}"
    return name


def claim_name(preferred: str, client: Client) -> tuple[str, BinaryIO]:
    """Return a free name and its lock file. Other processes do not choose the name until that is closed."""
    folder = data_path("locks")
    folder.mkdir(parents=True, exist_ok=True)
    claimed_by_others: set[str] = set()
    while True:
        name = free_name(preferred, client, claimed_by_others)
        lock_path = folder / sha256(f"{client.url} {name!a}".encode()).hexdigest()
        with ExitStack() as unless_returned:
            lock = unless_returned.enter_context(lock_path.open("wb"))
            try:
                lock_file(lock, is_inherited=False)
            except BlockingIOError:
                claimed_by_others.add(name)
            # Check again with the lock: its last holder may just have submitted a task.
            if free_name(preferred, client, claimed_by_others) == name:
                unless_returned.pop_all()
                return name, lock


# --- Finding a task by its name


class _LocalMatch(NamedTuple):
    """A task or a run on this machine that has the name in question."""

    task_id: bytes
    created: float
    chain: str


def find_task(text: str, client: Client | None = None, for_weights: bool = False) -> bytes:
    """Return the id of the task that a user means by a hex id or a name.

    A local name on this chain comes first, then a public name, then a local name on any other chain.

    :param for_weights: a run stands for the task whose weights it ended with, and not for its latest.
    :raises UnknownTask: if no task has the name.
    :raises InvalidRequest: if several have it as their public name.
    :raises BadAnswer: if the node cannot prove a public name.
    """
    if TASK_ID.fullmatch(text):
        return bytes.fromhex(text.removeprefix("0x"))
    chain = genesis_of(client)
    local_matches = _list_local_matches(text, for_weights)
    for match in local_matches:
        if match.chain == chain:
            return match.task_id

    public_matches = [task_id for task_id, name in read_public_names(client).items() if name == text]
    if len(public_matches) > 1:
        ids = ", ".join(f"0x{task_id.hex()}" for task_id in sorted(public_matches))
        raise InvalidRequest(f"{len(public_matches)} tasks are called {text!r}; give the id of one: {ids}")
    if client is not None and public_matches:
        require_proven(client, tasks.NAMES, public_matches[0], lambda name: name == text)
        return public_matches[0]
    if local_matches:
        return local_matches[0].task_id
    raise UnknownTask(f"no task is called {text!r}; `solvent task list` shows the names and the ids (0x and 64 digits)")


def _list_local_matches(name: str, for_weights: bool) -> list[_LocalMatch]:
    """Return the tasks and runs that have a local name, the latest first."""
    former_names = list_former_names()
    matches = [
        _LocalMatch(task_id, note.written, note.chain)
        for task_id, note in read_notes()
        if name in (note.name, former_names.get(task_id))
    ]
    for run in list_runs().values():
        task_id = run.result if for_weights else run.latest
        if run.has_name(name) and task_id:
            matches.append(_LocalMatch(task_id, run.created, run.chain.hex()))
    return sorted(matches, key=lambda match: match.created, reverse=True)


def genesis_of(client: Client | None) -> str:
    """Return the chain's genesis hash in hex; empty if no node answers."""
    try:
        return client.genesis_hash().hex() if client else ""
    except ClientError:
        return ""


def has_sent_tasks(client: Client) -> bool:
    """Return whether this machine has a note or a run on the chain. Without one, no call finds a paid task."""
    has_notes = any(note.chain == genesis_of(client) for _, note in read_notes())
    return has_notes or any(journal.chain == client.genesis_hash() for journal in list_runs().values())


def read_public_names(client: Client | None) -> dict[bytes, str]:
    """Return the task names on chain; none if no node answers."""
    try:
        return dict(client.items(tasks.NAMES)) if client else {}
    except ClientError:
        return {}


def list_names(client: Client) -> dict[bytes, str]:
    """Return the names of a chain's tasks: the local name, or else the public one."""
    public_names = read_public_names(client)
    local_names = {task_id: note.name for task_id, note in read_notes()}
    return public_names | local_names


# --- Public names


def require_public_name(name: str) -> None:
    """Raise `InvalidRequest` if the chain would reject a name, before anything is paid."""
    if not is_name(name):
        raise InvalidRequest(f"`name` is {name!r}; it must be 1 to {MAXIMUM_NAME} printable ASCII characters")

"""Task names: a local one for every task submitted from this machine, and optionally a public one on chain."""

from __future__ import annotations

import fcntl
import json
import re
from collections.abc import Container, Iterator
from contextlib import ExitStack
from dataclasses import asdict, dataclass
from hashlib import sha256
from inspect import signature
from itertools import count
from pathlib import Path
from typing import BinaryIO, TypeVar

from solvent.client import Client
from solvent.errors import ClientError, UnknownTask
from solvent.machine.directories import data_path
from solvent.ml.submitter.engine.journal import list_runs
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.inputs.task_files import tasks_folder
from solvent.ml.training.atomic_files import write_atomically
from solvent.runtime.pallets import system, tasks
from solvent.runtime.pallets.tasks.names import MAXIMUM_NAME, is_name

Stored = TypeVar("Stored")
NOTE_FILE = "note.json"
TASK_ID = re.compile(r"(0x)?[0-9a-fA-F]{64}")
USUAL_NAME = "task"
"""The name of a task whose source suggests none."""


@dataclass(frozen=True)
class Note:
    """The local record of a task that was submitted from this machine."""

    name: str
    chain: str
    """The genesis hash."""
    written: float
    """Seconds since 1970."""
    training: str = ""
    """The digest of the compiled training, where `solvent.train` submitted it
    (`solvent.ml.submitter.train_call.deduplication`)."""
    spec: str = ""
    """What was submitted, in hex digits, so that the very same can be sent again."""
    model: str = ""
    """The digest of the trained model, once it was loaded."""


def write_note(task: bytes, note: Note) -> None:
    """Store a note with the task's bundle."""
    write_atomically(tasks_folder() / task.hex() / NOTE_FILE, json.dumps(asdict(note)).encode())


def read_note(task: bytes) -> Note | None:
    """Return a task's local note, if it has one."""
    return read_record(tasks_folder() / task.hex() / NOTE_FILE, Note)


def read_record(path: Path, kind: type[Stored]) -> Stored | None:
    """Read a dataclass from a JSON file, ignoring unknown fields; None if the file is missing or damaged."""
    try:
        found = json.loads(path.read_text(encoding="utf-8"))
        return kind(**{name: found[name] for name in signature(kind).parameters if name in found})
    except (OSError, ValueError, TypeError):
        return None


def read_notes() -> Iterator[tuple[bytes, Note]]:
    """Return all notes with their tasks, the latest first."""
    found = ((path.parent.name, read_record(path, Note)) for path in tasks_folder().glob(f"*/{NOTE_FILE}"))
    known = [(bytes.fromhex(task), note) for task, note in found if note is not None and TASK_ID.fullmatch(task)]
    yield from sorted(known, key=lambda one: one[1].written, reverse=True)


def free_name(wanted: str, client: Client, claimed: Container[str] = ()) -> str:
    """Return the name, with a number appended if it is ``claimed`` or another task of this chain has it."""
    plain = re.sub(r"\s+", " ", wanted).strip() or USUAL_NAME
    runs, notes = list_runs().values(), list(read_notes())
    names = (plain if number == 1 else f"{plain}-{number}" for number in count(1))

    def is_taken(name: str) -> bool:
        """Return whether a name is in use. Development chains share a genesis, and lose their tasks."""
        named = [task for task, note in notes if note.name == name]
        named += [entry.task for run in runs if run.name == name for entry in run.entries[-1:] + run.entries[:1]]
        return any(client.read(tasks.TASKS, task) is not None for task in named)

    return next(name for name in names if name not in claimed and not is_taken(name))


def claim_name(wanted: str, client: Client) -> tuple[str, BinaryIO]:
    """Return a free name and its lock file. Other processes do not choose the name until that is closed."""
    folder, claimed = data_path("locks"), set[str]()
    folder.mkdir(parents=True, exist_ok=True)
    while True:
        name = free_name(wanted, client, claimed)
        with ExitStack() as stack:
            lock = stack.enter_context((folder / sha256(f"{client.url} {name!a}".encode()).hexdigest()).open("wb"))
            try:
                fcntl.lockf(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except (BlockingIOError, PermissionError):
                claimed.add(name)
            if free_name(wanted, client, claimed) == name:  # its last holder may just have submitted a task
                stack.pop_all()
                return name, lock


def suggest_name(source: object) -> str:
    """Return the default name of a task: that of its file or folder."""
    return Path(source).stem if isinstance(source, str | Path) else USUAL_NAME


def find_task(text: str, client: Client | None = None) -> bytes:
    """Resolve a hex id, or a local or else public name.

    Raises `UnknownTask`, or `InvalidRequest` if it is ambiguous.
    """
    if TASK_ID.fullmatch(text):
        return bytes.fromhex(text.removeprefix("0x"))
    chain = genesis_of(client)
    known = [(task, note.written, note.chain) for task, note in read_notes() if note.name == text]
    known += [(x.latest, x.created, x.chain.hex()) for x in list_runs().values() if x.name == text and x.latest]
    known.sort(key=lambda one: -one[1])
    here = next((task for task, _, where in known if where == chain), None)
    if here is not None:
        return here
    public = [task for task, name in read_public_names(client).items() if name == text]
    if len(public) > 1:
        ids = ", ".join(f"0x{task.hex()}" for task in sorted(public))
        raise InvalidRequest(f"{len(public)} tasks are called {text!r}; give the id of one: {ids}")
    if public or known:
        return public[0] if public else known[0][0]
    raise UnknownTask(f"no task is called {text!r}; `solvent task list` shows the names and the ids (0x and 64 digits)")


def genesis_of(client: Client | None) -> str:
    """Return the chain's genesis hash in hex; empty if no node answers."""
    try:
        return client.genesis_hash().hex() if client else ""
    except ClientError:
        return ""


def read_public_names(client: Client | None) -> dict[bytes, str]:
    """Return the task names on chain; none if no node answers."""
    try:
        return dict(client.items(tasks.NAMES)) if client else {}
    except ClientError:
        return {}


def list_names(client: Client) -> dict[bytes, str]:
    """Return the names of a chain's tasks: the local name, or else the public one."""
    return read_public_names(client) | {task: note.name for task, note in read_notes()}


def require_public_name(client: Client, name: str) -> None:
    """Raise `InvalidRequest` if the chain would reject a name, before anything is paid."""
    if not is_name(name):
        raise InvalidRequest(f"`name` is {name!r}; it must be 1 to {MAXIMUM_NAME} printable ASCII characters")
    if not is_public(client, name):
        raise InvalidRequest(f"`name` needs runtime version {tasks.NAMES_SINCE}; omit it to keep a local name only")


def is_public(client: Client, name: str) -> bool:
    """Return whether the chain would accept a name."""
    return is_name(name) and client.read(system.RUNTIME_VERSION) >= tasks.NAMES_SINCE

"""What workers had up to 0.6.1: `profile_stage`, and functions that took the parts of a `ProvedTask` separately."""

from functools import wraps
from inspect import isfunction, signature
from types import SimpleNamespace
from typing import Any

from solvent.ml.workers.proved_task import ProvedTask, TaskEntry
from solvent.ml.workers.service.session import Session
from solvent.runtime.pallets import profiles
from solvent.runtime.pallets.profiles import Profile, ProfileKey


def profile_stage(session: Session, task_id: bytes) -> str:
    """Return the status of this account's profile of a task if something may be due, and otherwise an empty string."""
    profile: Profile | None = session.chain.read(profiles.PROFILES, ProfileKey(task_id, session.account))
    if profile is None or profile.status not in (profiles.DRAWN, profiles.OPENED, profiles.REPORTED):
        return ""
    return profile.status


def invent_report(reporter: Any, task_id: bytes, spec: Any, proof: Any, segment: int, secret: bytes) -> Any:
    """Call `make_up_report` with the parts of its task."""
    from solvent.ml.adversaries.verifiers import make_up_report  # its own imports need this module

    return _accepting(make_up_report)(reporter, task_id, spec, proof, segment, secret)


def accept_parts(kind: type) -> None:
    """Let the public methods of a class that begin with such a record also take its parts."""
    for name, method in list(vars(kind).items()):
        if isfunction(method) and not name.startswith("_") and {"proved", "entry"} & set(signature(method).parameters):
            setattr(kind, name, _accepting(method))


def _accepting(method: Any) -> Any:
    record = "task" if method.__qualname__.startswith("Bettor.") else "spec"
    board = ["board"] if "board" in signature(method).parameters else []
    parts = ["task_id", record, *board, "proof"]

    @wraps(method)
    def call(self: Any, *args: Any, **kwargs: Any) -> Any:
        if any(isinstance(value, TaskEntry) for value in (*args, *kwargs.values())):
            return method(self, *args, **kwargs)
        if "name" in kwargs:  # as up to 0.5.0
            kwargs["task_id"] = kwargs.pop("name")
        given = dict(zip(parts, args, strict=False)) | {part: kwargs.pop(part) for part in parts[len(args) :]}
        task: Any = given.get("task") or SimpleNamespace(spec=given["spec"])  # methods that took a spec read no more
        proof = given["proof"]
        entry = ProvedTask(given["task_id"], task, proof) if proof else TaskEntry(given["task_id"], task)
        return method(self, entry, *map(given.get, board), *args[len(parts) :], **kwargs)

    return call

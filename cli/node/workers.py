"""The solver, verifier and whistleblower that ``--workers`` starts next to a local node."""

from __future__ import annotations

from collections.abc import Callable
from importlib.util import find_spec
from pathlib import Path

from solvent.cli.node.accounts import DEVELOPMENT_SECRETS, secret_of
from solvent.cli.output import fail
from solvent.cli.suri import read_secret
from solvent.runtime.crypto import public_key, to_ss58
from solvent.runtime.pallets.tasks import Task

WORKERS = {role: DEVELOPMENT_SECRETS[role] for role in ("solver", "verifier", "whistleblower")}
"""The roles, and the development account of each."""


def require_workers() -> None:
    """Exit with installation advice if the ML dependencies are missing."""
    if find_spec("numpy") is None:
        fail("workers need Solvent's ML dependencies: run `pip install '.[ml]'` in a clone")


def worker_arguments(folder: Path, role: str, url: str) -> list[str]:
    """Return the arguments of ``solvent`` that run a worker of this role against the node at ``url``.

    The workers share a disk, so the others read the solver's checkpoints in place instead of copying them.
    """
    workers, states = (folder / "workers").resolve(), find_folder(folder, "solver").as_uri()
    sharing = ["--states-url", states] if role == "solver" else ["--allow-url", f"{states}/"]
    consent = [] if role == "whistleblower" else ["--tolerant-tasks"]
    common = ["--from", secret_of(folder, role), "--url", url, "--work-dir", str(workers)]
    return ["worker", role, *common, *sharing, *consent]


def watch_workers(folder: Path) -> Callable[[bytes, Task], bool]:
    """Return a test of whether these workers have finished with a task: they trained it, and have rechecked it."""
    from solvent.ml.workers.audit.result_cache import ResultCache, finished_note

    solver, notes = find_account(folder, "solver"), ResultCache(find_folder(folder, "whistleblower"))
    return lambda name, task: task.solver == solver and notes.read(name, finished_note(task)) is not None


def find_account(folder: Path, role: str) -> bytes:
    """Return the account of the worker of this role."""
    return public_key(read_secret(secret_of(folder, role)))


def find_folder(folder: Path, role: str) -> Path:
    """Return the work folder of the worker of this role."""
    return (folder / "workers").resolve() / role / to_ss58(find_account(folder, role))

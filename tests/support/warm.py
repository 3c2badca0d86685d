"""Programs in processes of their own that have all libraries imported when they begin: copies of one that waits."""

from __future__ import annotations

import multiprocessing
import os
import random
import runpy
import subprocess
import sys
import tempfile
import warnings
from collections.abc import Mapping
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

from solvent.ml.training import local
from tests.support.seeds import seed_generators, seed_secrets

DEVNULL, PIPE = subprocess.DEVNULL, subprocess.PIPE
TIMED_SECONDS = 0.02
"""How long tests time a step for a forecast. Users wait half a second, for a precision that no test needs."""
_PROCESSES = multiprocessing.get_context("forkserver")
_PROCESSES.set_forkserver_preload(["tests.support.warm_libraries"])


def run(command: list[str], *, env: Mapping[str, str] | None = None, **_: Any) -> subprocess.CompletedProcess[str]:
    """`subprocess.run` of ``python -m MODULE ...``, for whoever captures text. What Python itself reads of the
    environment when it starts does nothing here."""
    assert command[:2] == [sys.executable, "-m"]
    with tempfile.TemporaryDirectory() as folder:
        paths = [Path(folder) / name for name in ("out", "err")]
        process = _PROCESSES.Process(target=_run, args=(command[2:], dict(env or os.environ), paths, _draw_seed()))
        process.start()
        process.join()
        out, err = (path.read_text("utf-8") for path in paths)
    return subprocess.CompletedProcess(command, process.exitcode or 0, out, err)


class Popen:
    """`subprocess.Popen` of ``python -m MODULE ...`` as a context manager, for whoever reads its stderr as text."""

    def __init__(self, command: list[str], *, env: Mapping[str, str], pass_fds: list[int], **_: Any) -> None:
        assert command[:2] == [sys.executable, "-m"]
        reader, writer = _PROCESSES.Pipe(duplex=False)
        [parent] = (Connection(os.dup(descriptor)) for descriptor in pass_fds)
        self._process = _PROCESSES.Process(
            target=_run_into, args=(command[2:], dict(env), writer, parent, _draw_seed())
        )
        with reader, writer, parent:
            self._process.start()
            self.stderr = os.fdopen(os.dup(reader.fileno()), errors="replace")
        self.kill = self._process.kill

    def __enter__(self) -> Popen:
        return self

    def __exit__(self, *_: object) -> None:
        self.stderr.close()
        self._process.join()
        self.returncode = self._process.exitcode


def _draw_seed() -> str:
    """Return a seed that differs for each process of a test, and is the same in each run."""
    return random.randbytes(8).hex()


def _run_into(
    arguments: list[str], environment: dict[str, str], stderr: Connection, parent: Connection, seed: str
) -> None:
    if "--ask" in arguments:  # the descriptor has another number here
        arguments[arguments.index("--ask") + 1] = str(os.dup(parent.fileno()))
    os.dup2(stderr.fileno(), 2)
    _run(arguments, environment, [Path(os.devnull)], seed)


def _run(arguments: list[str], environment: dict[str, str], paths: list[Path], seed: str) -> None:
    seed_generators(seed)
    seed_secrets(seed)
    local.TIMED_SECONDS = TIMED_SECONDS
    os.environ.clear()
    os.environ.update(environment)
    for number, path in enumerate(paths, 1):
        os.dup2(os.open(path, os.O_WRONLY | os.O_CREAT), number)
    sys.argv = arguments
    with warnings.catch_warnings(action="ignore", category=RuntimeWarning):  # runpy's, that it is imported already
        runpy.run_module(arguments[0], run_name="__main__", alter_sys=True)

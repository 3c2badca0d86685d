"""The subprocess in which a task file is captured: how it is started, and how it reports to its parent.

Libraries write to the same stderr, so a control character marks each progress report, warning and error. This module
imports neither PyTorch nor NumPy.
"""

from __future__ import annotations

import json
import logging
import os
import re
import signal
import subprocess
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, suppress
from contextvars import ContextVar
from dataclasses import asdict
from functools import cache
from multiprocessing.connection import Connection, Pipe
from pathlib import Path
from typing import TYPE_CHECKING, NoReturn

from solvent.ml import training
from solvent.ml.progress import Advance, Progress, stage
from solvent.ml.training.program_limit import get_program_limit
from solvent.runtime.codec import decode, encode

if TYPE_CHECKING:
    from solvent.ml.training.bundle import BundleRecord

PROGRESS, REASON, WARNING = "\x1d", "\x1e", "\x1f"
"""Mark one line of JSON, the error that ends the capture, and a warning of one line."""
QUESTION = "\x1bmay compare?\n"
"""Announces a record on the connection, for which the subprocess awaits the answer of `may_compare`."""
MAY_COMPARE: ContextVar[Callable[[BundleRecord], bool] | None] = ContextVar("may_compare", default=None)
"""Decides whether a compiled program is compared with PyTorch, also in the subprocess. Without it, every one is."""
GUARDED_FOLDER: ContextVar[Path | None] = ContextVar("guarded_folder", default=None)
"""The folder under verification, which the subprocess keeps its file from changing."""
logger = logging.getLogger("solvent.capture")

# -- In the parent ----------------------------------------------------------------------------------------------------


def may_compare(record: BundleRecord) -> bool:
    """Return the answer of `MAY_COMPARE`."""
    decide = MAY_COMPARE.get()
    return decide is None or decide(record)


def run_capture(file: Path, arguments: Sequence[str]) -> str | None:
    """Run `capture.compile_file` on a file, relaying its stages and warnings; returns why it failed, if it did."""
    if sys.platform == "win32":  # where a child inherits no descriptors
        return "task files do not compile on Windows: use WSL2 or Docker"
    command = [sys.executable, "-m", "solvent.ml.capture.compile_file", str(file), *arguments, "--report-progress"]
    command += ["--program-limit", get_program_limit()]
    if guarded := GUARDED_FOLDER.get():
        command += ["--guard", str(guarded)]
    paths = [str(Path(__file__).parents[4]), os.environ.get("PYTHONPATH", "")]
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(filter(None, paths)), "OMP_NUM_THREADS": "1"}
    ours, theirs = Pipe()
    if MAY_COMPARE.get() is not None:
        command += ["--ask", str(theirs.fileno())]
    with theirs:
        started = subprocess.Popen(
            command,
            env=environment,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            text=True,
            errors="replace",
            pass_fds=[theirs.fileno()],
        )
    with ours, started as process:
        assert process.stderr is not None
        try:
            printed = relay(str(file), _answering(process.stderr, ours))
        except BaseException:
            process.kill()
            raise
    return find_reason(process.returncode, printed) if process.returncode else None


def _answering(lines: Iterable[str], connection: Connection) -> Iterator[str]:
    """Yield the lines of the subprocess's stderr, except its `QUESTION`, which is answered."""
    for line in lines:
        if line.endswith(QUESTION):
            with suppress(EOFError, ConnectionError):  # it was killed, which its exit code shows
                files = training.bundle
                record: BundleRecord = decode(connection.recv_bytes(), files.BundleRecord, files.MAX_RECORD_BYTES)
                connection.send_bytes(bytes([may_compare(record)]))
        yield line.removesuffix(QUESTION)


def relay(file: str, lines: Iterable[str]) -> str:
    """Report the stages and log the warnings in a subprocess's stderr as they arrive; returns the other text."""
    printed = list[str]()
    starting = ExitStack()
    stages: dict[str, tuple[ExitStack, Advance]] = {}
    starting.enter_context(stage("starting PyTorch"))
    try:
        for report in _read_reports(lines):
            if isinstance(report, str):
                printed.append(relay_warnings(file, report))
                continue
            starting.close()
            if report.stage not in stages:
                opened = ExitStack()
                stages[report.stage] = opened, opened.enter_context(stage(report.stage, report.total, report.unit))
            stages[report.stage][1](report.done, report.note)
            if report.is_over:
                stages.pop(report.stage)[0].close()
    finally:  # the subprocess may have been killed in the middle of some
        for opened, _ in reversed(stages.values()):
            opened.close()
        starting.close()
    return "".join(printed)


def _read_reports(lines: Iterable[str]) -> Iterator[Progress | str]:
    for line in lines:
        text, _, report = line.rpartition(PROGRESS)
        try:
            yield from (Progress(**json.loads(report)), text) if PROGRESS in line else (line,)
        except (TypeError, ValueError):  # the user's code printed that character
            yield line


@cache
def warn(file: str, text: str) -> None:
    """Log a warning about a task file, once in a process. Unless logging is configured, it appears on stderr."""
    logger.warning("Warning: %s: %s", file, text)


def relay_warnings(file: str, printed: str) -> str:
    """Log the warnings in what the subprocess wrote to stderr; returns the rest."""
    pattern = re.compile(f"{WARNING}(.*)\n")
    for text in pattern.findall(printed):
        warn(file, text)
    return pattern.sub("", printed)


def find_reason(exit_code: int, printed: str) -> str:
    """Explain why the subprocess failed, from its exit code and its stderr."""
    _, is_known, reason = printed.rpartition(REASON)
    if is_known:
        return reason.strip()
    if exit_code == -signal.SIGKILL:
        return "the capture process was killed, probably because memory ran out; try smaller batches or a smaller model"
    return printed.strip() or f"the capture process failed with exit code {exit_code}"


# -- In the subprocess, where the user's file may have replaced sys.stderr ---------------------------------------------


def report_to_parent(progress: Progress) -> None:
    """Send the progress of a stage to `relay`."""
    os.write(2, f"{PROGRESS}{json.dumps(asdict(progress))}\n".encode())


def ask_parent(descriptor: int, record: BundleRecord) -> bool:
    """Return what `may_compare` answers in the parent. The connection takes one question."""
    with Connection(descriptor) as connection:
        os.write(2, QUESTION.encode())
        connection.send_bytes(encode(record))
        return any(connection.recv_bytes())


def warn_parent(text: str) -> None:
    """Send a warning to `relay`."""
    os.write(2, f"{WARNING}{text}\n".encode())


def fail(reason: str) -> NoReturn:
    """Exit with a reason that `find_reason` reads."""
    sys.exit(REASON + reason)

"""Child processes of the demo, the testnet and ``--workers``: each in its own process group, and always cleaned up.

On Linux a child also asks the kernel to be killed when its parent dies (``PR_SET_PDEATHSIG``), so that even a crash or
a ``kill -9`` of the demo leaves no process running.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import re
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from types import FrameType, TracebackType

from solvent.runtime.errors import SolventError

ROOT = Path(__file__).parents[2]
"""What holds `solvent`: the checkout, or site-packages."""
PR_SET_PDEATHSIG = 1
GRACE_SECONDS = 5.0
NODE = "node"
"""The name of the child that the others talk to."""
ANY_RPC_PORT = ("--rpc-port", "0", "--no-prometheus")
"""Options for a node that must not compete for the default ports. `Child.wait_for_url` returns its address."""
START_SECONDS = 120.0
MAX_LOG_BYTES = 10 * 2**20
_RPC_LINE = re.compile(rb"^RPC +(http://\S+).*\n", re.MULTILINE)
"""The line of a node's startup summary that has its URL. The newline shows that the line is complete."""

INTERRUPTED = threading.Event()
"""Set when a signal asks the demo to stop. The exception alone can get lost: Python ignores one that is raised in a
weak reference's callback, and every import runs some.
"""


class StartFailed(SolventError):
    """A node did not report its address."""


def interrupt(number: int, frame: FrameType | None) -> None:
    """Handle a signal that asks the demo to stop."""
    INTERRUPTED.set()
    raise KeyboardInterrupt


def solvent_command(*arguments: str) -> list[str]:
    """Return the command line that runs ``solvent`` with this interpreter and this source tree. With -P, modules in the
    working directory, such as a checkout without compiled kernels, do not take the place of installed ones."""
    return [sys.executable, "-P", "-c", "from solvent.cli.main import main; main()", *arguments]


def die_with_parent() -> Callable[[], None] | None:
    """A hook for a child to run before it starts: be killed when the parent ends. Only Linux has it."""
    if not sys.platform.startswith("linux"):
        return None
    library = ctypes.CDLL(None)
    parent = os.getpid()

    def hook() -> None:
        library.prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
        if os.getppid() != parent:
            os._exit(1)

    return hook


class Child:
    """A child process and its log file. Without a log file it inherits this process's output. Mutable."""

    def __init__(self, name: str, command: Sequence[str], log: Path | None) -> None:
        self.name = name
        self.log = log
        environment = dict(os.environ)
        environment["PYTHONPATH"] = os.pathsep.join(filter(None, [str(ROOT), environment.get("PYTHONPATH")]))
        environment["PYTHONUNBUFFERED"] = "1"
        if log is not None:
            log.parent.mkdir(parents=True, exist_ok=True)
        # A restarted child appends to the log, which still has the address of the earlier run.
        self._log_start = log.stat().st_size if log is not None and log.exists() else 0
        with contextlib.nullcontext() if log is None else log.open("ab") as output:
            self.process = subprocess.Popen(
                list(command),
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=None if log is None else subprocess.STDOUT,
                env=environment,
                start_new_session=True,
                preexec_fn=die_with_parent(),
            )

    @property
    def running(self) -> bool:
        return self.process.poll() is None

    def read_url(self) -> str | None:
        """Return the RPC URL that this node has written to its log file, or None if it has not yet."""
        if self.log is None:
            return None
        line = _RPC_LINE.search(self.log.read_bytes()[self._log_start :])
        return None if line is None else line[1].decode()

    def wait_for_url(self, seconds: float = START_SECONDS) -> str:
        """Wait until this node serves RPC, and return its URL.

        :raises StartFailed: if the node exits, or does not report a URL within ``seconds``.
        """
        deadline = time.monotonic() + seconds
        while (url := self.read_url()) is None:
            if not self.running:
                raise StartFailed(f"{self.name} exited with code {self.process.returncode}:\n{self.tail()}")
            if time.monotonic() > deadline:
                raise StartFailed(f"{self.name} did not start within {seconds:.0f} seconds:\n{self.tail()}")
            time.sleep(0.05)
        return url

    def signal(self, number: int) -> None:
        """Send a signal to the child's whole process group; a child that is gone already is fine."""
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(self.process.pid, number)

    def stop(self, grace: float = GRACE_SECONDS) -> None:
        """Send SIGTERM, then SIGKILL after ``grace`` seconds."""
        if self.running:
            self.signal(signal.SIGTERM)
            with contextlib.suppress(subprocess.TimeoutExpired):
                self.process.wait(grace)
        self.signal(signal.SIGKILL)
        self.process.wait()

    def rotate_log(self) -> None:
        """Move a log of over `MAX_LOG_BYTES` to ``<name>.log.1``, replacing that file.

        The child keeps its log open, so it is copied and truncated. A line that is written in between is lost.
        """
        if self.log is None or not self.log.exists() or self.log.stat().st_size <= MAX_LOG_BYTES:
            return
        shutil.copyfile(self.log, f"{self.log}.1")
        os.truncate(self.log, 0)
        self._log_start = 0

    def tail(self, lines: int = 20) -> str:
        """Return the last lines of the child's log."""
        if self.log is None or not self.log.exists():
            return ""
        return "\n".join(self.log.read_text("utf-8", errors="replace").splitlines()[-lines:])


class ChildProcesses:
    """All children of one program; leaving the context stops every one of them. Without a ``log_folder`` they write
    where this program does."""

    def __init__(self, log_folder: Path | None) -> None:
        self._log_folder = log_folder
        self.children: dict[str, Child] = {}

    def __enter__(self) -> ChildProcesses:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.stop_all()

    def start(self, name: str, *arguments: str, inside: Sequence[str] = ()) -> Child:
        """Start ``solvent`` with these arguments under a name, its output in ``<name>.log``.

        ``inside`` is a command that runs the command after it in other surroundings.
        """
        child = Child(name, [*inside, *solvent_command(*arguments)], self.log_of(name))
        self.children[name] = child
        return child

    def log_of(self, name: str) -> Path | None:
        """Return the log file of the child with that name."""
        return None if self._log_folder is None else self._log_folder / f"{name}.log"

    def dead(self) -> list[Child]:
        """Return the children that ended although nobody stopped them."""
        return [child for child in self.children.values() if not child.running]

    def stop(self, name: str, grace: float = GRACE_SECONDS) -> None:
        """Stop one child as `Child.stop` does, and forget it."""
        child = self.children.pop(name, None)
        if child is not None:
            child.stop(grace)

    def stop_all(self) -> None:
        """Stop every child, within one shared grace period. Safe to call again.

        The node stops last, so that the workers can still pause their asks.
        """
        names = [name for name in self.children if name != NODE]
        for name in names:
            if self.children[name].running:
                self.children[name].signal(signal.SIGTERM)
        ends = time.monotonic() + GRACE_SECONDS
        for name in names:
            self.children.pop(name).stop(max(ends - time.monotonic(), 0.0))
        self.stop(NODE)

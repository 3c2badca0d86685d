"""`solvent.dev`: a development chain with workers, which runs as long as the script that started it.

The chain is ``solvent dev --workers`` in a session of its own, so Ctrl-C and a notebook's interrupt do not reach it. It
stops when its standard input is closed (`solvent.cli.node.attached`), and the system does that however the script ends.
``PR_SET_PDEATHSIG`` would not do: it fires when the *thread* that started the child ends.
"""

from __future__ import annotations

import atexit
import os
import re
import shlex
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import partial
from ipaddress import ip_address
from pathlib import Path
from typing import BinaryIO, NamedTuple, Self, cast
from urllib.parse import urlsplit

from solvent.client import Client
from solvent.connection.interception import AbsentChain, get_stand_in
from solvent.errors import BadArgument, DevChainFailed, NodeUnreachable
from solvent.machine.directories import data_path, expand_home
from solvent.machine.file_locks import lock_file
from solvent.runtime.crypto import from_ss58
from solvent.text.terminal import print_line, printable_message

URL_VARIABLE = "SOLVENT_URL"
LOCK_FILE = "script.lock"
"""The script that runs the chain locks this file, which has its process id."""
LOG_FILE = "dev.log"
"""The output of the node and the workers. They share a lock on it, which lasts until the last of them has ended."""
START_SECONDS = 180.0
STOP_SECONDS = 30.0
POLL_SECONDS = 0.1
_CHAINS = ("dev", "dev-large")
_RPC_LINE = re.compile(r"^RPC +(http://\S+).*\n", re.MULTILINE)
_ERROR_LINE = re.compile(r"^(Error: |Traceback ).*\n", re.MULTILINE)

_running: dict[Path, DevChain] = {}
"""This process's chains by folder, the latest last."""
_running_lock = threading.RLock()
_processes: set[subprocess.Popen[bytes]] = set()
"""The processes whose input is open, including one that is still starting."""


def dev(base_path: str | os.PathLike[str] | None = None, *, chain: str = "dev") -> DevChain:
    """Start a development chain with its workers on a free port, and set ``SOLVENT_URL`` to it.

    It returns once the workers take tasks. The chain stops at the end of a ``with`` block, on `DevChain.stop`, or with
    this process, even if that is killed. It is kept in its folder, so a repeated script resumes and pays nothing again.
    If this process runs that chain already, as after repeating a notebook's cell, the call returns it.
    If one of its workers has failed, the call restarts the chain.

    :param base_path: the chain's folder; by default that of ``solvent dev``, ``~/.local/share/solvent/CHAIN``.
    :param chain: the name of the development chain. ``"dev-large"`` is a second one, with its own genesis hash and
        folder.
    :raises DevChainFailed: if another script or node uses the folder, or the chain does not start.
    :raises BadArgument: if ``base_path`` is no path, or ``chain`` is unknown.
    """
    if chain not in _CHAINS:
        raise BadArgument(f"`chain` is {chain!r}; choose from {', '.join(_CHAINS)}")
    folder = _choose_folder(base_path, chain)
    if stand_in := get_stand_in():
        return cast(DevChain, AbsentChain(folder, stand_in.genesis_hash))
    with _running_lock:
        running = _running.get(folder)
        if running is not None and running._name != chain:
            raise DevChainFailed(f"{folder} holds the chain {running._name}; choose another folder for {chain}")
        if running is None or not running._is_intact():
            if running is not None:
                running._close()
            running = DevChain(folder, chain)
        running._use()
    # The port stays the same, since `solvent task resume` goes to the URL at which a run began.
    options = ["--workers", "--base-path", str(folder), "--rpc-port", str(urlsplit(running.url).port)]
    if chain != "dev":
        options += ["--chain", chain]
    print_line(
        f"A development chain and its explorer run at {running.url}. Once it has stopped, `solvent task` commands "
        f"need `solvent dev {shlex.join(options)}` in another terminal, and `export {URL_VARIABLE}={running.url}`."
    )
    return running


class DevChain:
    """A running development chain, from `solvent.dev`. Mutable; a context manager."""

    url: str
    """The address of its node and explorer."""
    genesis_hash: bytes
    """What ``solvent verify --genesis`` takes, in hex."""
    base_path: Path
    """The folder that keeps it. ``dev.log`` there has the output of the node and the workers."""

    def __init__(self, base_path: Path, chain: str = "dev") -> None:
        self.base_path = base_path
        self._name = chain
        self._log = base_path / LOG_FILE
        self._users = 0
        """How many calls of `dev` have returned this chain, and not left their ``with`` block."""
        self._replaced_url: str | None = None
        """What ``SOLVENT_URL`` was before it named this chain."""
        with ExitStack() as on_error:
            try:
                on_error.enter_context(_lock_folder(base_path))
                self._process = _start_process(base_path, chain)
            except OSError as error:
                raise DevChainFailed(f"cannot start a development chain in {base_path}: {error}") from None
            _processes.add(self._process)
            on_error.callback(_stop_process, self._process)
            self._wait_until_ready()
            self._resources = on_error.pop_all()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        with _running_lock:
            self._users -= 1
            if self._users <= 0:
                self.stop()

    def __repr__(self) -> str:
        return f"<DevChain {self.url} in {self.base_path}>"

    def stop(self) -> None:
        """Stop the chain and its workers, and restore ``SOLVENT_URL``. A second call does nothing."""
        with _running_lock:
            if _running.get(self.base_path) is self:
                self._close()

    def _close(self) -> None:
        self._release_url()
        del _running[self.base_path]
        self._resources.close()

    def _is_alive(self) -> bool:
        return self._process.poll() is None

    def _is_intact(self) -> bool:
        """Return whether the node and all of its workers run."""
        with suppress(NodeUnreachable), Client(self.url, patience=0.0) as client:
            return self._is_alive() and not any(worker.failure for worker in list_own_workers(client))
        return False

    def _use(self) -> None:
        """Make this the chain that ``SOLVENT_URL`` names."""
        self._users += 1
        self._release_url()
        self._replaced_url = os.environ.get(URL_VARIABLE)
        os.environ[URL_VARIABLE] = self.url
        _running[self.base_path] = self

    def _release_url(self) -> None:
        """Put the earlier URL wherever this chain's stands: in the environment, or in a chain that started later."""
        for other in _running.values():
            if other._replaced_url == self.url:
                other._replaced_url = self._replaced_url
        if os.environ.get(URL_VARIABLE) != self.url:
            return
        if self._replaced_url is None:
            del os.environ[URL_VARIABLE]
        else:
            os.environ[URL_VARIABLE] = self._replaced_url

    def _wait_until_ready(self) -> None:
        """Wait for the node's URL, and then for the workers: without them, a task would be priced for nobody."""
        self._wait_for("node", self._read_url)
        self.url = self._read_url()
        with Client(self.url, patience=0.0) as client:
            self._wait_for("workers", partial(self._has_workers, client))
            self.genesis_hash = client.genesis_hash()

    def _has_workers(self, client: Client) -> bool:
        try:
            own_workers = list_own_workers(client)
        except NodeUnreachable:  # the caller finds the reason in the log
            return False
        for worker in own_workers:
            if worker.failure:
                last_words = printable_message(self._read_log()[-1000:].strip())
                raise DevChainFailed(f"the development chain's {worker.role} {worker.failure}:\n{last_words}")
        return not any(worker.is_starting for worker in own_workers)

    def _wait_for(self, subject: str, is_ready: Callable[[], object]) -> None:
        deadline = time.monotonic() + START_SECONDS
        while not is_ready():
            has_ended = not self._is_alive()  # before reading, so that the log has its last words
            log = self._read_log()
            error = _ERROR_LINE.search(log)
            if error or has_ended:
                last_words = log[error.start() :] if error else log[-1000:]
                reason = printable_message(last_words.strip().removeprefix("Error: "))
                raise DevChainFailed(f"the development chain did not start: {reason or 'its process was killed'}")
            if time.monotonic() > deadline:
                raise DevChainFailed(
                    f"the development chain's {subject} did not start within {START_SECONDS:g} seconds; see {self._log}"
                )
            time.sleep(POLL_SECONDS)

    def _read_url(self) -> str:
        line = _RPC_LINE.search(self._read_log())
        return line[1] if line else ""

    def _read_log(self) -> str:
        return self._log.read_text("utf-8", errors="replace")


class OwnWorker(NamedTuple):
    """A worker that a development node runs itself, from ``system_workers``."""

    role: str
    account: bytes
    is_starting: bool
    failure: str | None
    failed_tasks: dict[bytes, str]


def list_own_workers(client: Client) -> list[OwnWorker]:
    """Return the workers of ``solvent dev --workers``; none for any other node."""
    if not isinstance(client, Client):  # a chain in this process has no node
        return []
    own_workers = []
    for entry in client.call("system_workers"):
        account = from_ss58(entry["account"])
        failed_tasks = {bytes.fromhex(task[2:]): reason for task, reason in entry["failedTasks"].items()}
        own_workers.append(OwnWorker(entry["role"], account, entry["isStarting"], entry["failure"], failed_tasks))
    return own_workers


def is_own_chain(client: Client) -> bool:
    """Return whether the node is a development chain on this machine that runs its own workers."""
    return bool(list_own_workers(client)) and is_on_loopback(client)


def is_on_loopback(client: Client) -> bool:
    """Return whether each of a client's URLs has a loopback address."""
    hosts = {urlsplit(url.strip()).hostname or "" for url in client.url.split(",")}
    try:
        return all(ip_address(host).is_loopback for host in hosts - {"localhost"})
    except ValueError:  # another name
        return False


def find_chain(url: str) -> DevChain | None:
    """Return the chain that this process runs at a URL, if there is one."""
    return next((chain for chain in list(_running.values()) if chain.url == url.rstrip("/")), None)


def require_alive(url: str) -> None:
    """Raise `DevChainFailed` if this process has started the node at a URL, and it has ended."""
    chain = find_chain(url)
    if chain is not None and not chain._is_alive():
        raise DevChainFailed(f"the development chain's node has ended. {advise_restart(url)}")


def advise_restart(url: str) -> str:
    """Say where the development chain at a URL has logged a failure, and how to continue."""
    chain = find_chain(url)
    if chain is None:
        return "See the output of `solvent dev`, and restart it. Without --tmp, it keeps what is paid"
    return f"See {chain._log}. To resume, repeat `solvent.dev()` with the same arguments, and then the call"


def describe_interruption(url: str, name: str, advice: str) -> str:
    """Say what becomes of an interrupted run. The ``advice`` is for a node that outlives this process."""
    if find_chain(url) is None:
        return f"{name!r} continues on the network. {advice}"
    return (
        f"{name!r} pauses when its development chain stops, at the end of the `with` block or of this process. "
        "Repeat the script or the call to resume"
    )


def _choose_folder(base_path: str | os.PathLike[str] | None, chain: str) -> Path:
    if base_path is None:
        return data_path(chain).resolve()
    if not isinstance(base_path, str | os.PathLike) or base_path == "":
        raise BadArgument(f"`base_path` is {base_path!r}; it must be the path of a folder")
    return expand_home(base_path).resolve()


def _lock_folder(folder: Path) -> BinaryIO:
    """Return a file whose lock claims the folder for this process. A forked child does not inherit such a lock."""
    folder.mkdir(parents=True, exist_ok=True)
    with ExitStack() as on_error:
        file = on_error.enter_context((folder / LOCK_FILE).open("a+b", buffering=0))
        try:
            lock_file(file, is_inherited=False)
        except BlockingIOError:
            file.seek(0)
            owner = file.read().decode("ascii", errors="ignore")
            process = f" (process {owner})" if owner.isdigit() else ""
            raise DevChainFailed(
                f"another script or notebook{process} runs the development chain in {folder}: stop it, or choose "
                'another folder, as in solvent.dev("my-chain")'
            ) from None
        file.truncate(0)
        file.write(str(os.getpid()).encode())
        on_error.pop_all()
    return file


def _start_process(folder: Path, chain: str) -> subprocess.Popen[bytes]:
    """Start ``solvent dev --workers`` with this interpreter and these sources."""
    options = ["--workers", "--chain", chain, "--base-path", str(folder), "--rpc-port", "0", "--no-prometheus"]
    search_path = [str(Path(__file__).parents[1]), os.environ.get("PYTHONPATH")]
    environment = os.environ | {"PYTHONPATH": os.pathsep.join(filter(None, search_path)), "PYTHONUNBUFFERED": "1"}
    with (folder / LOG_FILE).open("ab") as log:
        _lock_log(log, folder)
        log.truncate(0)
        return subprocess.Popen(
            [sys.executable, "-P", "-m", "solvent.cli.node.attached", "dev", *options],
            stdin=subprocess.PIPE,
            stdout=log,
            stderr=subprocess.STDOUT,
            bufsize=0,
            env=environment,
            start_new_session=True,
        )


def _lock_log(log: BinaryIO, folder: Path) -> None:
    """Lock the log. The chain of a script that was just killed holds it for some seconds, while it stops."""
    deadline = time.monotonic() + STOP_SECONDS
    while time.monotonic() < deadline:
        with suppress(BlockingIOError):
            lock_file(log)
            return
        time.sleep(POLL_SECONDS)
    raise DevChainFailed(
        f"the processes of an earlier chain still write to {folder / LOG_FILE}: stop them, or choose another folder"
    )


def _stop_process(process: subprocess.Popen[bytes]) -> None:
    _close_input(process)
    try:
        process.wait(STOP_SECONDS)
    except subprocess.TimeoutExpired:
        process.kill()  # its workers die with it
        process.wait()


def _close_input(process: subprocess.Popen[bytes]) -> None:
    _processes.discard(process)
    if process.stdin is not None:
        process.stdin.close()


@atexit.register
def _stop_all() -> None:
    """Let the script end only after its chains, so that the next command finds their folders free."""
    for chain in list(_running.values()):
        chain.stop()


def _disown_all() -> None:
    """Keep a forked child, such as a loader's worker, from stopping the chains or holding their input open."""
    global _running_lock
    _running_lock = threading.RLock()  # a thread that the child does not have may hold the old one
    _running.clear()
    for process in list(_processes):
        _close_input(process)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_disown_all)

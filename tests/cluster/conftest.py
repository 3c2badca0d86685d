"""A real Dask scheduler with worker processes, and an S3 server. All listen on loopback, and Dask speaks TLS."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import dask
import httpx
import pytest
from distributed import Client
from moto.server import ThreadedMotoServer

from tests.deploy.machines import commands_under
from tests.support.waiting import until

# Without a host, Dask finds its own address by routing to a public one. Without a dashboard address, it serves HTTP on
# every interface even if the dashboard is off.
LOOPBACK = ("--protocol", "tls", "--host", "127.0.0.1", "--no-dashboard", "--dashboard-address", "127.0.0.1:0")
MEMORY_LIMIT = 3 * 2**30


class Dask:
    """A scheduler, and its machines, which `faults.py` instruments. Mutable."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.machines, self._started = folder, list[subprocess.Popen[bytes]](), 0
        found = folder / "scheduler.json"
        self.scheduler = self._start("scheduler", "--port", "0", "--scheduler-file", str(found))
        self.address = ""
        until(lambda: self._read_address(found))

    def _read_address(self, path: Path) -> str:
        with suppress(FileNotFoundError, ValueError):
            self.address = json.loads(path.read_text())["address"]
        return self.address

    def _start(self, *arguments: str) -> subprocess.Popen[bytes]:
        self._started += 1
        with (self.folder / f"{self._started}.log").open("wb") as log:
            command = [sys.executable, "-m", "dask", *arguments, *LOOPBACK]
            return subprocess.Popen(command, cwd=self.folder, stdout=log, stderr=log)

    @property
    def alive(self) -> list[subprocess.Popen[bytes]]:
        return [one for one in self.machines if one.poll() is None]

    def scale(self, count: int, port: int = 0) -> None:
        """Start or kill machines until the scheduler has so many. A single new one can be given its ``port``."""
        for one in self.alive[count:]:
            one.kill()
            one.wait()
        options = "--no-nanny", "--nthreads", "1", "--memory-limit", str(MEMORY_LIMIT), "--local-directory", "."
        faults = "--preload", str(Path(__file__).with_name("faults.py"))
        arguments = "worker", self.address, "--worker-port", str(port), *options, *faults
        self.machines += [self._start(*arguments) for _ in range(len(self.alive), count)]
        with Client(self.address, set_as_default=False) as client:
            until(lambda: len(client.nthreads()) == count)

    def start_supervised(self, memory_limit: int) -> None:
        """Start a machine under a nanny, which kills and restarts it near its memory limit, as Dask does by default."""
        options = "--nthreads", "1", "--memory-limit", str(memory_limit), "--local-directory", "."
        self.machines.append(self._start("worker", self.address, *options))

    def kill_at(self, event: str) -> None:
        """Have the first machine that reaches this event of `faults.py` killed."""
        (self.folder / f"kill at {event}").touch()

    @contextmanager
    def pausing_at(self, *events: str) -> Iterator[None]:
        """Have the machines that reach these events wait there until the block ends."""
        paths = [self.folder / f"pause at {event}" for event in events]
        for path in paths:
            path.touch()
        try:
            yield
        finally:
            for path in paths:
                path.unlink()

    def has_reached(self, *events: str) -> bool:
        """Return whether machines have reached all these events since `take_events`."""
        path = self.folder / "events"
        return path.exists() and all(f" {event}\n" in path.read_text() for event in events)

    def take_events(self) -> list[tuple[int, str]]:
        """Return what the machines have computed since the last call, with their process ids."""
        path = self.folder / "events"
        lines = path.read_text().splitlines() if path.exists() else []
        path.unlink(missing_ok=True)
        return [(int(pid), event) for pid, _, event in (line.partition(" ") for line in lines)]

    def close(self) -> None:
        for process in (*self.machines, self.scheduler):
            process.kill()
            process.wait()


def make_certificate(folder: Path) -> dict[str, str]:
    """Set up TLS in ``folder`` with the manual's commands, and return the variables that they export."""
    script = commands_under("Securing a cluster", "guides/worker-clusters.md") + "env"
    done = subprocess.run(["bash", "-ec", script], cwd=folder, check=True, capture_output=True, text=True)
    return dict(line.split("=", 1) for line in done.stdout.splitlines() if line.startswith("DASK_DISTRIBUTED__COMM__"))


@pytest.fixture(scope="session")
def s3() -> Iterator[str]:
    """The URL of a bucket that this process and its children can use."""
    server = ThreadedMotoServer(ip_address="127.0.0.1", port=0, verbose=False)
    server.start()
    endpoint = "http://{}:{}".format(*server.get_host_and_port())
    httpx.put(f"{endpoint}/states", trust_env=False, timeout=120).raise_for_status()
    settings = {"ENDPOINT_URL": endpoint, "ACCESS_KEY_ID": "test", "SECRET_ACCESS_KEY": "test"}
    with pytest.MonkeyPatch.context() as patches:
        for name, value in (settings | {"EC2_METADATA_DISABLED": "true", "CONFIG_FILE": os.devnull}).items():
            patches.setenv(f"AWS_{name}", value)
        yield "s3://states"
    server.stop()


@pytest.fixture(scope="session")
def scheduler(tmp_path_factory: pytest.TempPathFactory, s3: str) -> Iterator[Dask]:
    """The scheduler, with TLS set up as in docs/guides/worker-clusters.md."""
    folder = tmp_path_factory.mktemp("dask")
    settings = make_certificate(folder)
    with pytest.MonkeyPatch.context() as patches:
        for name, value in settings.items():
            patches.setenv(name, value)
        patches.setenv("DASK_DISTRIBUTED__WORKER__PROFILE__ENABLED", "False")
        patches.setenv("DASK_DISTRIBUTED__ADMIN__TICK__INTERVAL", "1s")  # idle processes should cost little
        patches.setenv("DASK_DISTRIBUTED__ADMIN__SYSTEM_MONITOR__INTERVAL", "5s")
        patches.setenv("DASK_DISTRIBUTED__WORKER__MEMORY__MONITOR_INTERVAL", "5s")
        dask.config.refresh()
        started = Dask(folder)
        yield started
        started.close()
    dask.config.refresh()


@pytest.fixture
def scheduler_size() -> int:
    return 3


@pytest.fixture
def machines(scheduler: Dask, scheduler_size: int) -> Dask:
    """The scheduler with three machines, unless a test asks for another number."""
    scheduler.scale(scheduler_size)
    scheduler.take_events()
    return scheduler

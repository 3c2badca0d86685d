"""An owner's usual mistakes in setting up a cluster, and a scheduler or machine that dies."""

from __future__ import annotations

import io
import os
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import dask
import pytest

from solvent.cli.worker import cluster as command
from solvent.ml.workers.cluster import coordinator
from solvent.ml.workers.cluster.connection import ClusterFailed, connect
from solvent.ml.workers.cluster.coordinator import Cluster
from solvent.ml.workers.cluster.storage import Storage
from solvent.ml.workers.telemetry.event_log import EventLog
from solvent.version import VERSION
from tests.cluster.conftest import Dask, make_certificate
from tests.support.waiting import until

pytestmark = pytest.mark.story
TLS = "distributed.comm.tls"


@pytest.fixture
def scheduler_size() -> int:
    return 2


@pytest.fixture
def own(scheduler: Dask, tmp_path: Path) -> Iterator[Dask]:
    """A second scheduler, which a test may kill."""
    with closing(Dask(tmp_path)) as started:
        yield started


def open_cluster(address: str, folder: Path) -> Cluster:
    return Cluster(address, Storage(str(folder)), EventLog("solver", stream=io.StringIO()))


def check(address: str, storage: object) -> list[tuple[str, str]]:
    options = {"cluster": address, "cluster_storage": str(storage), "device": "cpu", "threads": 1}
    return [(one.found, one.advice) for one in command.check_cluster(options, "check")]


@pytest.mark.parametrize(
    ("address", "settings", "words"),
    [
        ("http://127.0.0.1:8786", {}, "is not a Dask scheduler's address"),
        ("tls://127.0.0.1", {}, "is not a Dask scheduler's address"),
        ("tls://127.0.0.1:abc", {}, "is not a Dask scheduler's address"),
        ("tls://127.0.0.1:99999", {}, "is not a Dask scheduler's address"),
        ("tls://:8786", {}, "is not a Dask scheduler's address"),
        ("127.0.0.1:8786", {}, "does not start with tls://"),
        ("tls://127.0.0.1:8786", {f"{TLS}.client.cert": None}, "needs a certificate in DASK_"),
        ("tls://127.0.0.1:8786", {f"{TLS}.ca-file": "missing.crt"}, "TLS files in Dask's settings cannot be loaded"),
    ],
)
def test_settings_that_cannot_work_are_refused_before_connecting(
    scheduler: Dask, tmp_path: Path, address: str, settings: dict[str, object], words: str
) -> None:
    with dask.config.set(settings), pytest.raises(ClusterFailed, match=words):
        open_cluster(address, tmp_path)


def test_a_wrong_certificate_is_named_and_retries_leave_no_threads(scheduler: Dask, tmp_path: Path) -> None:
    make_certificate(tmp_path)
    with dask.config.set({f"{TLS}.ca-file": str(tmp_path / "dask.crt")}):
        cluster, threads = open_cluster(scheduler.address, tmp_path), threading.active_count()
        for _ in range(5):
            cluster.look()
    assert "TLS certificate does not match" in cluster.supply.pause
    assert threading.active_count() <= threads


def test_the_check_gives_the_remedy_for_what_is_wrong(
    machines: Dask, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "file").touch()
    assert check(machines.address, tmp_path / "file")[0][1] == command.STORAGE
    monkeypatch.chdir(tmp_path)
    *unfit, (_, remedy) = check(machines.address, "/proc/self/cwd")  # another folder in each process
    assert remedy == command.MACHINES
    assert ["it needs the same folder" in found for found, _ in unfit] == [True] * 2
    with closing(connect(machines.address, VERSION)) as client:
        worker = next(iter(client.nthreads()))
    ((found, remedy),) = check(worker, tmp_path)
    assert ("the address of a Dask worker" in found, remedy) == (True, command.SCHEDULER)


def test_a_scheduler_without_this_release_is_refused(scheduler: Dask, tmp_path: Path) -> None:
    with pytest.raises(ClusterFailed, match=r"and the worker 0\.0\.1: install the same"):
        connect(scheduler.address, "0.0.1")
    (tmp_path / "solvent.py").write_text("raise ModuleNotFoundError('no Solvent')")  # in its working directory
    with closing(Dask(tmp_path)) as bare, pytest.raises(ClusterFailed, match="install Solvent there"):
        connect(bare.address, VERSION)


def test_a_machine_that_passed_only_another_workers_test_gets_no_work(
    machines: Dask, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    other, cluster = open_cluster(machines.address, tmp_path / "a"), open_cluster(machines.address, tmp_path / "b")
    with other.running():
        test = cluster._test
        monkeypatch.setattr(cluster, "_test", lambda due: [test([at]) for at in due if at == max(other.machines)])
        with cluster.running(), ThreadPoolExecutor(4) as pool:
            assert (len(other.machines), len(cluster.machines)) == (2, 1)
            run = lambda task: cluster.allocate(bytes([task] * 32)).run(lambda _: os.getpid(), Path)  # noqa: E731
            found = set(pool.map(run, range(16)))
    assert len(found) == 1
    assert os.getpid() not in found


def test_a_computation_that_fails_on_a_machine_is_done_locally(machines: Dask, tmp_path: Path) -> None:
    cluster, here = open_cluster(machines.address, tmp_path), os.getpid()

    def import_torch(_: object) -> str:
        if os.getpid() != here:
            raise ModuleNotFoundError("No module named 'torch'")
        return "done"

    with cluster.running():
        assert cluster.allocate(bytes(32)).run(import_torch, Path) == "done"
    assert "No module named 'torch'" in cluster.log.recent[-1][1]["reason"]


@pytest.mark.thorough
@pytest.mark.parametrize("scheduler_size", [1])
def test_a_computation_is_repeated_when_its_only_machine_restarts_at_the_same_address(
    machines: Dask, tmp_path: Path
) -> None:
    cluster = open_cluster(machines.address, tmp_path)
    cluster.look()  # no thread follows the cluster, so the whole restart falls between two looks
    (address,) = cluster.machines
    (first,) = machines.alive
    doomed = first.pid

    def hang_on_the_first_machine(_: object) -> int:
        if os.getpid() == doomed:
            (tmp_path / "began").touch()
            threading.Event().wait()
        return os.getpid()

    with ThreadPoolExecutor(1) as pool, ExitStack() as stack:
        stack.callback(cluster.client.close)
        stack.callback(cluster._stop.set)
        result = pool.submit(cluster.allocate(bytes(32)).run, hang_on_the_first_machine, Path)
        until((tmp_path / "began").exists)
        machines.scale(0)
        machines.scale(1, port=int(address.rpartition(":")[2]))
        cluster.look()
        assert set(cluster.machines) == {address}
        assert result.result(60) == machines.alive[0].pid


@pytest.mark.thorough
@pytest.mark.parametrize("scheduler_size", [1])
def test_the_only_machine_may_be_replaced_between_two_computations(machines: Dask, tmp_path: Path) -> None:
    cluster = open_cluster(machines.address, tmp_path)
    run = partial(cluster.allocate(bytes(32)).run, lambda _: os.getpid(), Path)
    with ThreadPoolExecutor(1) as pool, cluster.running():
        assert run() == machines.alive[0].pid
        machines.scale(0)
        until(lambda: not cluster.machines)
        machines.scale(1)
        until(lambda: cluster.machines)
        assert pool.submit(run).result(60) == machines.alive[0].pid


@pytest.mark.thorough
def test_a_dead_scheduler_pauses_the_ask_at_once_and_open_tasks_wait_for_the_grace(
    own: Dask, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    own.scale(1)
    cluster = open_cluster(own.address, tmp_path)
    cluster.look()
    cluster.changed_at -= 1000
    own.close()
    until(lambda: not cluster.is_connected)
    waits: list[str] = []

    def wait(seconds: float) -> None:
        waits.append(cluster.supply.pause)
        cluster.look()
        if len(waits) == 2:
            cluster.changed_at -= coordinator.GRACE_SECONDS

    monkeypatch.setattr(coordinator, "time", SimpleNamespace(monotonic=time.monotonic, sleep=wait))
    assert cluster.allocate(bytes(32)).run(lambda _: os.getpid(), Path) == os.getpid()
    cluster.client.close()
    assert [bool(pause) for pause in waits] == [False, True]
    assert "the connection was lost" in cluster.log.recent[-1][1]["reason"]

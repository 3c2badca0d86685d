"""A machine under Dask's own memory manager: data larger than its limit, and computations that exceed it."""

from __future__ import annotations

import io
import os
import threading
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import numpy as np
import pytest

from solvent.ml.exact.executor import Executor
from solvent.ml.training.datasets.data import data_tree_of
from solvent.ml.training.hashing import compute_state_root
from solvent.ml.training.job import standalone_job
from solvent.ml.training.replay import Inputs, StepRunner, replay
from solvent.ml.workers.cluster import coordinator
from solvent.ml.workers.cluster.coordinator import MAX_INTERRUPTIONS, Cluster
from solvent.ml.workers.cluster.storage import Storage
from solvent.ml.workers.telemetry.event_log import EventLog
from solvent.runtime.codec import replace
from solvent.runtime.vm.job import DataSource, Field
from tests.cluster.conftest import Dask
from tests.scenarios.tiny import BATCH, CLASSES, HIDDEN, PIXELS, train_program
from tests.support.waiting import until

pytestmark = pytest.mark.story
MIB = 2**20
LIMIT = 400 * MIB
SAMPLE_BYTES = 64 * 1024


@pytest.fixture(scope="module")
def supervised(scheduler: Dask, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Dask]:
    """A scheduler with one small machine, whose memory Dask measures as often as it does by default."""
    with pytest.MonkeyPatch.context() as patches, closing(Dask(tmp_path_factory.mktemp("supervised"))) as dask:
        patches.delenv("DASK_DISTRIBUTED__WORKER__MEMORY__MONITOR_INTERVAL")
        dask.start_supervised(LIMIT)
        yield dask


@pytest.fixture
def cluster(supervised: Dask, tmp_path: Path) -> Iterator[Cluster]:
    cluster = Cluster(supervised.address, Storage(str(tmp_path / "shared")), EventLog("solver", stream=io.StringIO()))
    with cluster.running():
        until(lambda: cluster.machines)
        yield cluster
    cluster.storage.delete()


def build_runner(samples: int) -> StepRunner:
    """Return a runner for one epoch of a tiny model, whose samples also have a large field."""
    generator = np.random.Generator(np.random.PCG64(3))
    pixels = generator.integers(0, 256, (samples, PIXELS), dtype=np.uint8)
    fields = {
        "pixels": pixels,
        "label": (pixels[:, 0] // 86).astype(np.int32),
        "audio": np.repeat(pixels[:, :1], SAMPLE_BYTES, axis=1),
    }
    layout = (Field("pixels", "u8", (PIXELS,)), Field("label", "i32", ()), Field("audio", "u8", (SAMPLE_BYTES,)))
    steps = samples // BATCH
    program = train_program()
    data = DataSource(bytes(32), samples, layout, bytes(32), BATCH)
    job = replace(standalone_job(program, ("rate",)), data=data, steps=steps, scalar_rows=steps)
    return StepRunner(program, job, Inputs(fields, np.full((steps, 1), 0.1, np.float32)), executor=Executor(program))


def list_local_reasons(cluster: Cluster) -> list[str]:
    return [str(fields["reason"]) for event, fields in cluster.log.recent if event == "computing_locally"]


def test_a_dataset_larger_than_a_machines_memory_is_trained_and_disputed_there(cluster: Cluster) -> None:
    runner = build_runner(LIMIT // SAMPLE_BYTES)
    shapes = {"m1": (PIXELS, HIDDEN), "m2": (HIDDEN, CLASSES), "w1": (PIXELS, HIDDEN), "w2": (HIDDEN, CLASSES)}
    start = {name: np.full(shape, 0.1, np.float32) for name, shape in shapes.items()}

    def train_and_hash(runner: StepRunner) -> tuple[bytes, bytes]:
        final = replay(runner, runner.job, start)
        return compute_state_root(final), data_tree_of(runner.inputs.fields, runner.job.data.fields).root

    def read_peak_memory(_: object) -> int:
        return int(Path("/proc/self/status").read_text().partition("VmHWM:")[2].split()[0]) * 1024

    machines = set(cluster.machines)
    allocation = cluster.allocate(bytes(32))
    assert allocation.run(train_and_hash, runner) == train_and_hash(runner)
    assert list_local_reasons(cluster) == []
    assert set(cluster.machines) == machines, "it was not restarted"
    assert allocation.run(read_peak_memory, Path) < 0.7 * LIMIT, "where Dask starts to evict"


@pytest.mark.thorough
@pytest.mark.parametrize("restarts_between_surveys", [False, True])
def test_a_task_that_kills_its_only_machine_again_and_again_is_finished_locally(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, restarts_between_surveys: bool
) -> None:
    monkeypatch.setattr(coordinator, "GRACE_SECONDS", 600.0)  # however long a restart takes
    if restarts_between_surveys:
        list_workers = cluster._list_workers

        def list_running_workers() -> dict[str, dict]:
            return {address: worker for address, worker in list_workers().items() if worker["status"] == "running"}

        monkeypatch.setattr(cluster, "_list_workers", lambda: until(list_running_workers))
    here = os.getpid()
    attempts = tmp_path / "attempts"

    def exhaust_memory(_: object) -> str:
        if os.getpid() != here:
            with attempts.open("a") as file:
                file.write(f"{os.getpid()}\n")
            _ballast = np.ones(LIMIT, np.uint8)
            threading.Event().wait()
        return "done"

    allocation = cluster.allocate(bytes(32))
    assert allocation.run(exhaust_memory, Path) == "done"
    assert allocation.run(exhaust_memory, Path) == "done", "the next segment"
    assert len(attempts.read_text().split()) == MAX_INTERRUPTIONS
    (reason,) = list_local_reasons(cluster)
    assert "lost its machine or the scheduler 3 times" in reason
    until(lambda: cluster.machines)
    assert cluster.allocate(bytes([1] * 32)).run(lambda _: os.getpid(), Path) != here, "other tasks still use it"


@pytest.mark.thorough
def test_a_machine_that_dask_has_paused_for_good_holds_no_task(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fill_memory(dask_worker: object) -> None:
        used = dask_worker.monitor.get_process_memory()
        dask_worker.ballast = np.ones(int(0.87 * LIMIT) - used, np.uint8)

    monkeypatch.setattr(coordinator, "GRACE_SECONDS", 0.0)
    cluster.client.run(fill_memory)
    until(lambda: not cluster.machines)
    assert cluster.allocate(bytes(32)).run(lambda _: os.getpid(), Path) == os.getpid()
    cluster.client.run(lambda dask_worker: delattr(dask_worker, "ballast"))
    until(lambda: cluster.machines)

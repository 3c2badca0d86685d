"""A worker deletes the tensors of its ended tasks from the shared storage. It keeps all others."""

from __future__ import annotations

import io
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest

from solvent.ml.workers.cluster import coordinator
from solvent.ml.workers.cluster.coordinator import CLEANING_SECONDS, Cluster
from solvent.ml.workers.cluster.storage import Storage, StorageFailed
from solvent.ml.workers.telemetry.event_log import EventLog
from tests.cluster.conftest import Dask

pytestmark = pytest.mark.story
TASK = bytes([1] * 32)
OTHER_TASK = bytes([2] * 32)


@pytest.fixture
def cluster(scheduler: Dask, tmp_path: Path) -> Iterator[Cluster]:
    """A cluster that no thread follows, so that the test decides when it looks."""
    opened = Cluster(scheduler.address, Storage(str(tmp_path)), EventLog("solver", stream=io.StringIO()))
    opened.look()
    with closing(opened.client):
        yield opened


@pytest.fixture(autouse=True)
def clock(monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    """The cluster's clock, which moves only when a test adds to ``now``."""
    stopped = SimpleNamespace(now=time.monotonic(), monotonic=lambda: stopped.now)
    monkeypatch.setattr(coordinator, "time", stopped)
    return stopped


def store_tensor(cluster: Cluster, task_id: bytes) -> None:
    (cluster.storage / task_id.hex()).put(np.arange(4, dtype=np.int32))


def hold_and_look(cluster: Cluster, *task_ids: bytes) -> set[bytes]:
    """Return the tasks that still have tensors afterwards."""
    cluster.hold(task_ids)
    cluster.look()
    return cluster.storage.list_tasks()


def test_tensors_from_before_a_restart_stay_until_the_worker_knows_its_tasks(cluster: Cluster) -> None:
    store_tensor(cluster, TASK)
    store_tensor(cluster, OTHER_TASK)
    cluster.look()
    assert cluster.storage.list_tasks() == {TASK, OTHER_TASK}
    assert hold_and_look(cluster, OTHER_TASK) == {OTHER_TASK}


def test_a_task_that_begins_and_ends_between_two_looks_is_deleted(cluster: Cluster) -> None:
    hold_and_look(cluster)
    cluster.hold([TASK])
    store_tensor(cluster, TASK)
    assert hold_and_look(cluster) == set()


def test_what_a_machine_writes_for_an_ended_task_is_deleted_later(cluster: Cluster, clock: SimpleNamespace) -> None:
    hold_and_look(cluster, TASK, OTHER_TASK)
    hold_and_look(cluster, OTHER_TASK)
    store_tensor(cluster, TASK)
    store_tensor(cluster, OTHER_TASK)
    assert hold_and_look(cluster, OTHER_TASK) == {TASK, OTHER_TASK}, "the storage is not cleaned at every look"
    clock.now += CLEANING_SECONDS
    assert hold_and_look(cluster, OTHER_TASK) == {OTHER_TASK}


def test_a_task_that_a_late_job_allocates_again_is_deleted_once_it_is_released(
    cluster: Cluster, clock: SimpleNamespace
) -> None:
    hold_and_look(cluster, TASK)
    cluster.hold([])
    cluster.allocation(TASK)
    store_tensor(cluster, TASK)
    cluster.look()
    assert cluster.storage.list_tasks() == {TASK}
    clock.now += CLEANING_SECONDS
    assert hold_and_look(cluster) == set()


def test_a_task_that_ends_during_a_cleaning_is_deleted_by_the_next(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    hold_and_look(cluster, TASK, OTHER_TASK)
    store_tensor(cluster, TASK)
    store_tensor(cluster, OTHER_TASK)
    delete = Storage.delete

    def end_all_and_delete(storage: Storage) -> None:
        cluster.hold([])
        delete(storage)

    monkeypatch.setattr(Storage, "delete", end_all_and_delete)
    assert hold_and_look(cluster, OTHER_TASK) == {OTHER_TASK}
    assert hold_and_look(cluster) == set()


def test_a_failed_cleaning_is_repeated(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(storage: Storage) -> None:
        raise StorageFailed(f"the shared storage {storage.url} failed")

    hold_and_look(cluster, TASK)
    store_tensor(cluster, TASK)
    with monkeypatch.context() as patches:
        patches.setattr(Storage, "delete", fail)
        assert hold_and_look(cluster) == {TASK}
    assert hold_and_look(cluster) == set()

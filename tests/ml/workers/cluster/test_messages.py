"""What a worker sends to the machines of a cluster. tests/cluster has the same on a real scheduler."""

from __future__ import annotations

import pickle
from pathlib import Path

import numpy as np
import pytest
from click.testing import CliRunner

from solvent.cli.worker import main as worker
from solvent.ml.dispute import Defender
from solvent.ml.dispute.fast_tracer import ExecutorTracer
from solvent.ml.exact.executor import Executor
from solvent.ml.training.hashing import compute_state_root
from solvent.ml.training.replay import StepRunner, replay
from solvent.ml.workers.cluster.machine import Resident, Setup
from solvent.ml.workers.cluster.messages import Unpacker, pack
from solvent.ml.workers.cluster.segments import train_steps
from solvent.ml.workers.cluster.storage import Storage, StorageFailed
from solvent.ml.workers.resources.compute import Allocation
from solvent.ml.workers.resources.limits import Limits, Need, NoRoom, Reservations
from solvent.runtime.pallets.tasks import segment_job
from solvent.runtime.vm.schedule import compute_schedule
from tests.cli.worker.sessions import session_of
from tests.scenarios.tiny import tiny_task

TINY = tiny_task()
JOB = segment_job(TINY.spec, (bytes(32),) * 2, 1)


def start_state() -> dict[str, np.ndarray]:
    job = segment_job(TINY.spec, (), 0)
    return replay(StepRunner(TINY.init_program, job, TINY.inputs), job, {})


@pytest.mark.parametrize("recomputes", [False, True])
def test_a_runner_that_dask_moves_gives_the_same_bits(tmp_path: Path, recomputes: bool) -> None:
    executor = Executor(TINY.program, recompute=recomputes and compute_schedule(TINY.program))
    runner, storage = StepRunner(TINY.program, JOB, TINY.inputs, executor=executor), Storage(str(tmp_path))
    start = start_state()
    expected = compute_state_root(replay(runner, JOB, start))
    resident = Resident(Setup("", "cpu", 1), b"task", storage.url, pack(runner, storage))
    for _ in range(2):
        result, _ = resident.call(train_steps, pack((start, range(4)), storage))
        state, metrics = Unpacker(result, Storage(storage.url), Allocation()).load()
        assert (compute_state_root(state), len(metrics)) == (expected, 4)
        resident = pickle.loads(pickle.dumps(resident))


def test_a_player_that_has_replayed_travels_without_its_caches(tmp_path: Path) -> None:
    player = Defender(ExecutorTracer(StepRunner(TINY.program, JOB, TINY.inputs), JOB, start_state()))
    storage = Storage(str(tmp_path))
    fresh, roots = pack(player, storage), (player.trees.step(2).root, player.trees.state(1).root)
    used = pack(player, storage)
    assert used.tensors == fresh.tensors
    arrived = Unpacker(used, storage, Allocation()).load()
    assert (arrived.trees.step(2).root, arrived.trees.state(1).root) == roots


def test_a_session_cannot_be_packed(tmp_path: Path) -> None:
    with pytest.raises(TypeError, match="signing key"):
        pack([session_of(tmp_path)], Storage(str(tmp_path)))


def test_a_damaged_tensor_is_refused_and_can_be_stored_again(tmp_path: Path) -> None:
    array = np.arange(40, dtype="<f4")
    stored = Storage(str(tmp_path)).put(array)
    (tmp_path / stored.root.hex()).write_bytes(bytes(160))
    with pytest.raises(StorageFailed, match="does not hold tensor"):
        Storage(str(tmp_path)).get(stored)
    Storage(str(tmp_path)).put(array)
    assert Storage(str(tmp_path)).get(stored).tobytes() == array.tobytes()


def test_a_task_must_fit_one_machine_and_all_tasks_the_cluster(tmp_path: Path) -> None:
    reservations = Reservations(tmp_path, Limits(100, 100), pooled_memory=250)
    with pytest.raises(NoRoom) as large:
        reservations.admit(b"large", Need(101, 0))
    for name in (b"a", b"b"):
        reservations.admit(name, Need(100, 0))
    with pytest.raises(NoRoom) as third:
        reservations.admit(b"c", Need(100, 0))
    assert (large.value.is_lasting, third.value.is_lasting) == (True, False)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("--cluster tcp://127.0.0.1:1", "must be used together"),
        ("--cluster-storage shared", "must be used together"),
        ("--cluster tcp://127.0.0.1:1 --cluster-storage shared --jobs 2", "--nthreads"),
    ],
)
def test_options_that_describe_no_cluster_are_refused(arguments: str, message: str) -> None:
    done = CliRunner().invoke(worker.command, ["solver", "--from", "//Solver", *arguments.split()])
    assert done.exit_code == 2
    assert message in done.output


def test_storage_is_a_folder_or_in_s3() -> None:
    with pytest.raises(StorageFailed, match="neither a folder nor"):
        Storage("ftp://127.0.0.1/states")

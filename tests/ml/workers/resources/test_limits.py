"""What a worker refuses to take, what it deletes to make room, and what it never deletes."""

from __future__ import annotations

import io
import os
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from solvent.client import BlobFailed
from solvent.machine.disk_reserve import DATABASE_RESERVE
from solvent.ml.training.proof import state_layout
from solvent.ml.training.tensor_files import file_limit
from solvent.ml.training.tensors import samples_layout
from solvent.ml.workers.inputs.task_inputs import fetch_task_inputs
from solvent.ml.workers.registration import Offer, refresh_registration
from solvent.ml.workers.resources.limits import (
    Limits,
    Need,
    Reservations,
    TaskRefused,
    compute_need,
    usable_disk,
)
from solvent.ml.workers.service.session import Session
from solvent.ml.workers.telemetry.event_log import EventLog
from solvent.runtime.codec import replace
from solvent.runtime.pallets import system, workers
from solvent.runtime.pallets.tasks import PROGRAMS, compute_footprint, compute_task_id, segment_count
from tests.scenarios.market import BOND, DirectChain, InlineJobs, Market
from tests.scenarios.tiny import program_bytes, tiny_task
from tests.support.chain import secret_key_of
from tests.support.node import ROOT

TINY = tiny_task()
NEED = compute_need(TINY.spec, (TINY.program, TINY.init_program))


def name_of(number: int) -> bytes:
    return bytes([number]) * 32


def put(folder: Path, number: int, size: int, age: int) -> Path:
    """The folder of a task with one file, last used so many seconds ago."""
    path = folder / name_of(number).hex()
    path.mkdir()
    (path / "step-000000000-00.safetensors").write_bytes(bytes(size))
    os.utime(path, (1_000_000 - age, 1_000_000 - age))
    return path


def test_tasks_that_do_not_fit_into_memory_together_are_refused_with_the_sums(tmp_path: Path) -> None:
    reservations = Reservations(tmp_path, Limits(memory=100 * 2**20, disk=2**30))
    reservations.admit(name_of(1), Need(60 * 2**20, 10))
    with pytest.raises(
        TaskRefused, match=r"60\.0 MiB of memory; the limit is 100\.0 MiB .* 1 other task may take 60\.0"
    ):
        reservations.admit(name_of(2), Need(60 * 2**20, 10))
    reservations.admit(name_of(3), Need(40 * 2**20, 10))
    assert reservations.reserved_memory() == 100 * 2**20
    reservations.hold([name_of(3)])
    reservations.admit(name_of(2), Need(60 * 2**20, 10))


def test_files_of_settled_tasks_are_deleted_oldest_first_and_only_as_needed(tmp_path: Path) -> None:
    reservations = Reservations(tmp_path, Limits(memory=10, disk=1000))
    oldest, newer = put(tmp_path, 1, 300, age=50), put(tmp_path, 2, 300, age=10)
    reservations.admit(name_of(3), Need(0, 600))
    assert not oldest.exists()
    assert newer.exists()
    assert reservations.used_disk() == 300


def test_the_files_of_an_active_task_are_never_deleted(tmp_path: Path) -> None:
    reservations = Reservations(tmp_path, Limits(memory=10, disk=1000))
    kept = put(tmp_path, 1, 700, age=50)
    reservations.hold([name_of(1)])
    with pytest.raises(TaskRefused, match="disk"):
        reservations.admit(name_of(2), Need(0, 400))
    assert kept.exists()
    reservations.hold([])
    reservations.admit(name_of(2), Need(0, 400))
    assert not kept.exists()


def test_only_downloads_that_no_active_task_uses_are_deleted(tmp_path: Path) -> None:
    reservations = Reservations(tmp_path, Limits(memory=10, disk=100))
    (tmp_path / "blobs").mkdir()
    used, unused = tmp_path / "blobs" / name_of(8).hex(), tmp_path / "blobs" / name_of(9).hex()
    used.write_bytes(bytes(40))
    unused.write_bytes(bytes(40))
    reservations.admit(name_of(1), Need(0, 40, (name_of(8),)))
    reservations.admit(name_of(2), Need(0, 60, (name_of(8),)))
    assert used.exists()
    assert not unused.exists()


def test_an_accepted_task_stays_when_the_limit_is_lowered(tmp_path: Path) -> None:
    reservations = Reservations(tmp_path, Limits(memory=1, disk=1))
    reservations.admit(name_of(1), Need(60, 60), is_taken=True)
    assert reservations.reserved_memory() == 60


def test_kept_states_count_once_and_leave_less_space_for_other_tasks(tmp_path: Path) -> None:
    reservations = Reservations(tmp_path, Limits(memory=10, disk=100))
    reservations.admit(name_of(1), Need(0, 20))
    for states in (50, 50, 10):
        reservations.keep(name_of(1), states)
    reservations.admit(name_of(2), Need(0, 30))
    with pytest.raises(TaskRefused, match="disk"):
        reservations.keep(name_of(2), 1)
    reservations.keep(name_of(2), 1, is_taken=True)
    reservations.hold([name_of(2)])
    with pytest.raises(TaskRefused, match="disk"):
        reservations.admit(name_of(3), Need(0, 70))


def session_of(folder: Path, limits: Limits) -> Session:
    """A solver on a chain that knows the tiny task's programs, and no blob at all."""
    chain = DirectChain()
    programs = {PROGRAMS.key(checked.root): program_bytes(checked) for checked in (TINY.program, TINY.init_program)}
    chain.read = lambda one, key=None, at=None: programs.get(one.key(key)) if key else one.default  # type: ignore[method-assign, assignment, misc]
    return Session(
        chain, secret_key_of("//Solver1"), folder, EventLog("solver", stream=io.StringIO()), InlineJobs(), limits=limits
    )


def test_nothing_is_fetched_for_a_task_that_does_not_fit(tmp_path: Path) -> None:
    greedy = replace(TINY.spec, data=replace(TINY.spec.data, sample_count=2**40))
    with pytest.raises(TaskRefused, match="disk"):
        fetch_task_inputs(session_of(tmp_path, Limits(NEED.memory, 2**30)), compute_task_id(greedy), greedy)
    assert not list(tmp_path.iterdir())


def test_a_task_that_fits_gets_as_far_as_its_download(tmp_path: Path) -> None:
    with pytest.raises(BlobFailed):
        fetch_task_inputs(session_of(tmp_path, Limits(NEED.memory, NEED.disk)), compute_task_id(TINY.spec), TINY.spec)


def test_a_solver_that_comes_back_with_lower_limits_refuses_the_task_it_was_drawn_for(tmp_path: Path) -> None:
    market = Market(tmp_path)
    market.verifier("//Verifier1")
    market.solver("//Solver1")
    del market.workers["//Solver1"]
    name = market.submit(tiny_task())
    market.run_until(name, "assigned")
    solver = market.solver("//Solver1", limits=Limits(memory=1000, disk=2**30))
    market.run(lambda: "declined" in solver.session.log.names(), blocks=10)
    assert "MiB of memory; the limit is 0.0 MiB (--max-memory)" in market.log()
    assert market.task(name).status == "pooled", "at once: waiting would not make it fit"
    assert not list(solver.session.folder.glob("blobs/*"))


HUNGRY = """
from solvent.ml.workers.resources.limits import PROGRAM_BYTES, hold_memory
import numpy as np
hold_memory(2**28)
fits = np.ones(2**28, np.uint8)
try:
    np.ones(2**28 + PROGRAM_BYTES, np.uint8)
except MemoryError:
    print("refused")
"""


@pytest.mark.extended
def test_the_system_refuses_memory_beyond_the_limit() -> None:
    done = subprocess.run([sys.executable, "-c", HUNGRY], cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.stdout == "refused\n", done.stderr


def test_a_step_takes_no_more_memory_than_estimated() -> None:
    step = max(sum(value.bytes for value in checked.values) for checked in (TINY.program, TINY.init_program))
    assert NEED.memory > 3 * step
    assert NEED.disk >= len(TINY.data_blob) + len(TINY.scalars_blob)


def test_the_chain_counts_files_as_workers_write_them() -> None:
    footprint = compute_footprint(TINY.spec, (TINY.program, TINY.init_program))
    samples = samples_layout(TINY.spec.data.fields, TINY.spec.data.sample_count)
    assert footprint.disk == file_limit(samples) + len(TINY.scalars_blob)
    assert footprint.checkpoints == segment_count(TINY.spec) * file_limit(state_layout(TINY.program))


def test_limits_cost_one_fee_whenever_they_change_and_none_at_a_restart(tmp_path: Path) -> None:
    market = Market(tmp_path)
    nonces = []
    for disk in (2**30, 2**30, 2**31):
        solver = market.solver("//Solver1", limits=Limits(memory=2**30, disk=disk))
        for _ in range(3):
            solver.turn()
        assert market.chain.read(workers.LIMITS, (solver.session.account, "solver")) == workers.Limits(2**30, disk)
        nonces.append(market.chain.read(system.NONCES, solver.session.account))
    assert [nonce - nonces[0] for nonce in nonces] == [0, 0, 1]


def test_a_worker_that_was_stopped_asks_for_tasks_again_with_other_limits_and_a_larger_bond(tmp_path: Path) -> None:
    market = Market(tmp_path)
    market.solver("//Solver1").leave()
    session = market.session("//Solver1", "solver", Limits(2**30, 2**30), "honest")
    for _ in range(2):
        refresh_registration(session, "solver", Offer(10, BOND + 1))
    record = market.chain.read(workers.WORKERS, (session.account, "solver"))
    assert (record.bond, record.capacity) == (BOND + 1, 4)


def test_a_task_is_refused_if_another_program_has_filled_the_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("shutil.disk_usage", lambda _: SimpleNamespace(total=2**40, free=DATABASE_RESERVE + 1000))
    reservations = Reservations(tmp_path, Limits(memory=10**6, disk=10**6))
    reservations.admit(b"a" * 32, Need(0, 600))
    with pytest.raises(TaskRefused, match="left on the disk"):
        reservations.admit(b"b" * 32, Need(0, 600))
    assert reservations.held == {b"a" * 32}
    reservations.admit(b"b" * 32, Need(0, 600), is_taken=True)


def test_an_integrated_gpus_memory_counts_against_the_limit(tmp_path: Path) -> None:
    reservations = Reservations(tmp_path, Limits(memory=1000, disk=10**6))
    reservations.admit(b"a" * 32, Need(300, 0))
    with pytest.raises(TaskRefused, match="--max-memory"):
        reservations.reserve_unified(b"a" * 32, 701)
    reservations.reserve_unified(b"a" * 32, 500)
    with pytest.raises(TaskRefused, match="--max-memory"):
        reservations.admit(b"b" * 32, Need(300, 0))
    reservations.hold(())
    assert reservations.reserved_memory() == 0


def test_a_disk_with_less_space_than_the_limit_is_the_limit_and_small_changes_do_not_move_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def usable(free: int, limit: int) -> int:
        monkeypatch.setattr("shutil.disk_usage", lambda _: SimpleNamespace(total=2**40, free=DATABASE_RESERVE + free))
        return usable_disk(tmp_path, limit)

    put(tmp_path, 1, 1000, age=1)
    assert usable(9_000, 10_000) == 10_000, "what it has stored itself counts as room"
    assert usable(21 * 2**30, 64 * 2**30) == usable(23 * 2**30, 64 * 2**30) == 20 * 2**30
    assert usable(-5_000, 10_000) == 0

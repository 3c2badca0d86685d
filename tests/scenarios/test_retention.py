"""Workers delete a task's files once nobody can demand them, and never before."""

from __future__ import annotations

import os
import threading
from pathlib import Path
from typing import Any

import pytest

from solvent.bench.market.harness.ledger import LedgerConnection
from solvent.chain.storage.views import Layer
from solvent.ml.training.checkpoints.store import checkpoint_name
from solvent.ml.workers.resources.limits import BLOBS, Limits, Need, NoRoom
from solvent.ml.workers.resources.task_folders import DOWNLOADS, ENDED, KEY_FILE, list_task_folders
from solvent.ml.workers.service import retention
from solvent.ml.workers.service.jobs import ThreadedJobs
from solvent.ml.workers.service.retention import KEPT_SECONDS, Sweeper
from solvent.ml.workers.service.session import Worker, run
from solvent.runtime.pallets import disputes, system, tasks
from solvent.runtime.pallets.tasks.storage import LIVE
from tests.scenarios.holder_markets import submit_for
from tests.scenarios.market import BALANCES, Market
from tests.scenarios.task_parts import first_part, last_part
from tests.scenarios.tiny import STEPS, tiny_task, tolerant_task

pytestmark = pytest.mark.extended


def sweep(worker: Worker) -> None:
    Sweeper(worker.session).finish()


class SweptMarket(Market):
    """A market whose workers sweep all their tasks after every turn, even those that they hold."""

    def _turn(self, worker: Worker) -> bool:
        is_busy = worker.turn()
        open_files = [path for path in self.folder.glob("*/*/*") if self._is_open(path.parent.name)]
        sweep(worker)
        assert all(path.exists() for path in open_files)
        return is_busy

    def _is_open(self, name: str) -> bool:
        task = tasks.TASKS.get(self.state, bytes.fromhex(name)) if len(name) == 64 else None
        return task is not None and task.status in LIVE

    def settle(self, task_id: bytes) -> bytes:
        self.run_until(task_id, "settled")
        for worker in self.workers.values():
            self._turn(worker)
        return task_id


class LaggingFinality(LedgerConnection):
    """A chain whose finality can be paused."""

    is_paused = False

    def seal(self, finalize: bool = True) -> Layer:
        return super().seal(finalize=not self.is_paused)

    def finalized_hash(self) -> bytes:
        return self.ledger.finalized


def checkpoints(worker: Worker, task_id: bytes | None = None) -> list[str]:
    folder = task_id.hex() if task_id else "*"
    return sorted(path.name for path in worker.session.folder.glob(f"{folder}/*.safetensors"))


def downloads(worker: Worker) -> set[bytes]:
    return {bytes.fromhex(path.name) for path in worker.session.folder.glob(f"{BLOBS}/*")}


def final_state(market: Market, task_id: bytes) -> str:
    task = market.task(task_id)
    return checkpoint_name(task.spec.first_step + task.spec.steps, task.final_root)


def pass_a_day(worker: Worker, task_id: bytes) -> None:
    note = worker.session.folder / task_id.hex() / ENDED
    ended_at = note.stat().st_mtime - KEPT_SECONDS
    os.utime(note, (ended_at, ended_at))
    sweep(worker)


@pytest.fixture
def market(tmp_path: Path, home: None) -> SweptMarket:
    market = SweptMarket(tmp_path)
    market.verifier("//Verifier1")
    return market


@pytest.mark.thorough(except_cases=["exact"])
@pytest.mark.parametrize("kind", ["exact", "tolerant", "private", "disputed"])
def test_only_the_final_state_outlasts_a_task_and_only_by_a_day(market: SweptMarket, kind: str) -> None:
    market.join("//Whistle", "whistleblower")
    tiny = tolerant_task("bf16", 100_000_000) if kind == "tolerant" else tiny_task()
    if kind == "disputed":
        market.solver("//Mallory", "corrupt", price=1)
        task_id = market.submit(tiny)
        market.run_until(task_id, "assigned", "training")  # the honest solver must not win the first draw
        solver = market.solver("//Solver1")
    else:
        solver = market.solver("//Solver1")
        task_id = submit_for(market, tiny) if kind == "private" else market.submit(tiny)
    market.settle(task_id)
    assert market.task(task_id).attempt == (2 if kind == "disputed" else 1)

    kept = {path.name for path in (solver.session.folder / task_id.hex()).iterdir()}
    assert kept == {final_state(market, task_id), DOWNLOADS, ENDED, *([KEY_FILE] if kind == "private" else [])}
    assert (market.task(task_id).spec.data_blob in downloads(solver)) == (kind != "private")
    for worker in market.workers.values():
        assert worker is solver or checkpoints(worker) == []
        if list_task_folders(worker.session.folder):  # a whistleblower has none for a private task
            pass_a_day(worker, task_id)
        assert (list_task_folders(worker.session.folder), downloads(worker)) == ([], set())
    assert kind == "private" or market.final_state(task_id)


@pytest.mark.thorough(except_cases=["False"])
@pytest.mark.parametrize("is_late", [False, True])
def test_a_task_is_continued_from_the_kept_state_or_else_from_the_node(market: SweptMarket, is_late: bool) -> None:
    solver = market.solver("//Solver1")
    base = market.settle(market.submit(first_part()))
    if is_late:
        pass_a_day(solver, base)
    task_id = market.submit(last_part(market, base))
    start = {item.root for item in market.chain.read(tasks.STARTS, task_id)}
    market.run_until(task_id, "training")
    assert downloads(solver) & start == (start if is_late else set())
    if not is_late:
        pass_a_day(solver, base)  # the two tasks share their samples, and a linked checkpoint
    assert market.task(task_id).spec.data_blob in downloads(solver)

    market.settle(task_id)
    assert market.task(task_id).attempt == 1
    assert (checkpoints(solver), downloads(solver) & start) == ([final_state(market, task_id)], set())


def test_a_part_leaves_no_files_once_the_next_one_has_settled(market: SweptMarket) -> None:
    solver = market.solver("//Solver1")
    base = market.settle(market.submit(first_part()))
    task_id = market.submit(last_part(market, base))
    market.run_until(task_id, "auditing")
    assert checkpoints(solver, base) == [final_state(market, base)]

    market.settle(task_id)
    for worker in market.workers.values():
        assert [folder.name for folder in list_task_folders(worker.session.folder)] == [task_id.hex()]
    assert market.task(task_id).spec.data_blob in downloads(solver)


def test_files_stay_until_the_settlement_is_final_even_if_the_disk_is_full(tmp_path: Path) -> None:
    market = Market(tmp_path, LaggingFinality(BALANCES, rules=system.RULES_VERSION))
    market.pass_block()
    market.verifier("//Verifier1")
    solver = market.solver("//Solver1")
    task_id = market.submit(tiny_task())
    market.run_until(task_id, "auditing")
    market.chain.is_paused = True
    market.run_until(task_id, "settled")
    solver.turn()
    before = (checkpoints(solver), downloads(solver))
    assert len(before[0]) == 4

    sweeper = Sweeper(solver.session)
    sweeper.turn()
    reservations = solver.session.reservations
    reservations.limits = Limits(memory=1, disk=reservations.used_disk())
    with pytest.raises(NoRoom):
        reservations.admit(bytes(32), Need(memory=0, disk=1))
    assert (checkpoints(solver), downloads(solver)) == before

    market.chain.is_paused = False
    market.pass_block()
    with pytest.MonkeyPatch.context() as patch:
        soon = retention.time.monotonic() + retention.RETRY_SECONDS
        patch.setattr(retention.time, "monotonic", lambda: soon)
        sweeper.turn()
    assert checkpoints(solver) == [final_state(market, task_id)]


@pytest.mark.thorough
def test_a_folder_of_an_earlier_release_keeps_all_that_may_be_open(tmp_path: Path) -> None:
    market = Market(tmp_path)
    market.verifier("//Verifier1")
    solver = market.solver("//Solver1")
    settled = market.submit(tiny_task(1))
    market.run_until(settled, "settled")
    still_open = market.submit(tiny_task(2))
    market.run_until(still_open, "proved")
    of_another_chain = bytes(32)
    (solver.session.folder / of_another_chain.hex()).mkdir()
    (solver.session.folder / of_another_chain.hex() / checkpoint_name(0, bytes(32))).touch()
    for note in solver.session.folder.glob(f"*/{DOWNLOADS}"):
        note.unlink()
    downloaded = downloads(solver)

    restarted = market.solver("//Solver1")
    object.__setattr__(restarted.session, "stopped", lambda: "files_deleted" in restarted.session.log.names())
    run(restarted)
    assert checkpoints(solver, settled) == [final_state(market, settled)]
    assert (len(checkpoints(solver, still_open)), len(checkpoints(solver, of_another_chain))) == (4, 1)
    pass_a_day(restarted, settled)
    assert downloads(solver) == downloaded


@pytest.mark.thorough
def test_files_stay_while_a_checkpoint_is_uploaded_or_a_dispute_is_open(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    market = Market(tmp_path)
    market.verifier("//Verifier1")
    solver = market.solver("//Solver1")
    task_id = market.submit(tiny_task())
    market.run_until(task_id, "settled")
    read = market.chain.read

    def read_with_dispute(item: Any, *key: Any, at: bytes | None = None) -> Any:
        return disputes.Line(1, 1) if item is disputes.LINES else read(item, *key, at=at)

    with monkeypatch.context() as patch:
        patch.setattr(market.chain, "read", read_with_dispute)
        sweep(solver)
    jobs = ThreadedJobs(1, solver.session.log)
    object.__setattr__(solver.session, "jobs", jobs)
    is_uploaded = threading.Event()
    jobs.run(task_id + bytes(32), lambda: is_uploaded.wait(30))
    sweep(solver)
    assert len(checkpoints(solver)) == 4
    is_uploaded.set()
    jobs.stop()
    sweep(solver)
    assert len(checkpoints(solver)) == 1


@pytest.mark.thorough
def test_a_task_with_the_id_of_one_on_a_purged_chain_is_trained_from_its_start(tmp_path: Path) -> None:
    for _ in range(2):
        market = Market(tmp_path)
        market.verifier("//Verifier1")
        solver = market.solver("//Solver1")
        task_id = market.submit(tiny_task())
        market.run_until(task_id, "proved")
        assert len(checkpoints(solver)) == STEPS // 4 + 1
        assert not (solver.session.folder / task_id.hex() / ENDED).exists()
        market.run_until(task_id, "settled")
        sweep(solver)
        assert checkpoints(solver) == [final_state(market, task_id)]

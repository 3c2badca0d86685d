"""A verifier replays the segments of one audit on several machines."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from solvent.bench.market import audits
from solvent.ml.workers.audit import side_by_side
from solvent.ml.workers.cluster import coordinator
from solvent.ml.workers.cluster.coordinator import Cluster
from solvent.ml.workers.cluster.storage import Storage, StorageFailed
from solvent.runtime.pallets import disputes, proofs
from tests.bench.reports import require_document
from tests.cluster.conftest import Dask
from tests.scenarios.audits import Audit
from tests.support.waiting import until

pytestmark = pytest.mark.story
Begin = Callable[..., Audit]


@pytest.fixture
def begin(machines: Dask, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Begin]:
    """Begins an audit on the cluster, of the proof of a solver with these options."""
    monkeypatch.setattr(side_by_side, "MIN_SEGMENT_GAS", 0)

    def open_cluster(log: Any) -> Cluster:
        cluster = Cluster(machines.address, Storage(str(tmp_path / "shared")), log)
        stack.enter_context(cluster.running())
        until(lambda: len(cluster.machines) == 3)
        return cluster

    with ExitStack() as stack:
        yield lambda **solver: Audit(tmp_path / "cluster", 1, open_cluster=open_cluster, **solver)


def read_board(audit: Audit) -> proofs.Board:
    audit.market.run(lambda: bool(audit.list_events("witness_opened")))
    return audit.market.chain.read(proofs.AUDITS, audit.task_id)


def test_three_machines_give_the_witness_of_one_although_one_dies(machines: Dask, begin: Begin, tmp_path: Path) -> None:
    audit = begin()
    machines.kill_at("step 6")
    with ThreadPoolExecutor(1) as pool:
        with machines.pausing_at("step 1", "step 5", "step 9"):
            verdict = pool.submit(audit.give_verdict)
            until(lambda: machines.has_reached("step 1", "step 5", "step 9"))
        assert verdict.result() == []
    assert len({pid for pid, event in machines.take_events() if event in ("step 1", "step 5", "step 9")}) == 3
    assert len(machines.alive) == 2
    assert not {"computing_locally", "replaying_alone"} & set(audit.session.log.names())
    alone = Audit(tmp_path / "alone", 1)
    assert read_board(audit).audits[0].witness == read_board(alone).audits[0].witness != b""


def test_a_false_segment_frees_the_machines_for_its_dispute(machines: Dask, begin: Begin) -> None:
    audit = begin(strategy="corrupt", step=1)
    dask = audit.session.compute.client

    def list_states(dask_worker: Any) -> list[str]:
        return [task.state for task in dask_worker.state.executing]

    def count_cancelled() -> int:
        return sum(states.count("cancelled") for states in dask.run(list_states).values())

    with ThreadPoolExecutor(1) as pool, machines.pausing_at("step 4", "step 8"):
        with machines.pausing_at("step 1"):
            verdict = pool.submit(audit.give_verdict)
            until(lambda: machines.has_reached("step 1", "step 4", "step 8"))
        assert verdict.result() == [1]
        until(lambda: count_cancelled() == 2)
    audit.market.run(lambda: bool(audit.market.task(audit.task_id).slashes))
    assert audit.market.dispute().status == disputes.CHALLENGER_WON
    assert not {"step 5", "step 9"} & {event for _, event in machines.take_events()}


@pytest.mark.thorough
def test_an_audit_ends_in_the_workers_process_if_the_storage_fails(
    begin: Begin, monkeypatch: pytest.MonkeyPatch
) -> None:
    audit = begin()
    allocation = audit.session.compute.allocation(audit.task_id)
    pack = coordinator.pack

    def fail_after_initialisation(*arguments: Any) -> Any:
        if audit.list_events("segment_replayed"):
            raise StorageFailed("the storage is full")
        return pack(*arguments)

    assert allocation.count_slots(1) == 3
    monkeypatch.setattr(coordinator, "pack", fail_after_initialisation)
    assert audit.give_verdict() == []
    assert {event["reason"] for event in audit.list_events("computing_locally")} == {"the storage is full"}
    assert allocation.count_slots(1) == 1


@pytest.mark.thorough
@pytest.mark.usefixtures("scheduler")  # for its TLS settings
def test_the_benchmark_times_each_way_against_one_replay_at_a_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(audits, "MODEL", "MLP 784-128-64-10")
    monkeypatch.setattr(side_by_side, "MIN_SEGMENT_GAS", 0)
    speedups = require_document(audits.run(quick=True), "audit")["speedups"]
    assert len(speedups) == 5
    assert all(len(ratios) == 1 and 0 < ratios[0] < float("inf") for ratios in speedups.values())

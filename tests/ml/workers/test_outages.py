"""A solver at a real node that is slow or down: it keeps training, and reports obstacles and the reasons for fines."""

from __future__ import annotations

import io
import itertools
import json
import random
import shutil
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from solvent.chain.pool import PoolLimits
from solvent.cli.worker.metrics import WorkerCollector
from solvent.cli.worker.obstacles import read_processes
from solvent.cli.worker.status import print_status, status_document
from solvent.client import Client, NodeUnreachable
from solvent.connection import pacing
from solvent.connection.pacing import Pacer
from solvent.ml.adversaries.cheats import solver_strategy
from solvent.ml.workers.registration import Offer, refresh_registration
from solvent.ml.workers.service import monitor as monitors
from solvent.ml.workers.service import session as sessions
from solvent.ml.workers.service.jobs import ThreadedJobs
from solvent.ml.workers.service.monitor import Monitor
from solvent.ml.workers.service.session import Session
from solvent.ml.workers.solver import Solver
from solvent.ml.workers.solving.publishing import Heartbeats
from solvent.ml.workers.telemetry.event_log import EventLog
from solvent.ml.workers.telemetry.fines import NOT_DELIVERED, Fine, read_fines
from solvent.ml.workers.telemetry.status_file import STATUS_FILE, read_status
from solvent.ml.workers.verifier import Verifier
from solvent.node.config import development_genesis
from solvent.node.service import Node
from solvent.reads import caching
from solvent.reads.caching import CachingClient
from solvent.rpc.transport.connections import ConnectionLimiter
from solvent.runtime import executive
from solvent.runtime.codec import encode, replace
from solvent.runtime.crypto import derive_seed, public_key, to_ss58
from solvent.runtime.errors import InvalidExtrinsic, SolventError
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import disputes, proofs, system, tasks, workers
from solvent.runtime.parameters import TOKEN
from solvent.runtime.validity import CheckedExtrinsic
from tests.scenarios.market import InlineJobs
from tests.scenarios.tiny import STEPS, program_bytes, tiny_task
from tests.support.front import Front, in_front_of
from tests.support.leases import grant_short_leases
from tests.support.node import running_node, solvent

ALICE, SOLVER = derive_seed("//Alice"), derive_seed("//Solver")
OFFER = Offer(1, 1000 * TOKEN)
SHORT_WEEK = {"disputes": {"clock_blocks": 181}, "blobs": {"answer_blocks": 50}}


@dataclass
class ProxiedSolver:
    """A node that makes blocks only for extrinsics, and a solver behind a proxy whose turns the test gives."""

    node: Node
    direct: Client
    front: Front
    work_dir: Path

    def start(self) -> None:
        """Start the solver, or restart it."""
        self.client, self.log = (
            CachingClient(Client(self.front.url, patience=0.0)),
            EventLog("", stream=io.StringIO()),
        )
        self.jobs, folder = ThreadedJobs(1, self.log), self.work_dir / "solver" / to_ss58(public_key(SOLVER))
        self.session = Session(self.client, SOLVER, folder, self.log, self.jobs)
        self.solver, self.monitor = Solver(self.session, OFFER), Monitor(self.session, "solver", self.client, self.jobs)

    def until(self, is_so: Callable[[], object]) -> None:
        """Make blocks until something holds."""
        for _ in range(500):
            if is_so():
                return
            self.direct.submit_and_wait(ALICE, "system", system.Remark(b""))
        raise AssertionError("it did not happen in 500 blocks")

    def assign(self, salt: int, **terms: int) -> bytes:
        tiny = tiny_task()
        spec = replace(tiny.spec, salt=bytes([salt]) * len(tiny.spec.salt or b" "), **terms)
        for blob in (tiny.data_blob, tiny.scalars_blob):
            self.direct.put_blob(blob, ALICE)
        call = tasks.Submit(encode(spec), program_bytes(tiny.program), program_bytes(tiny.init_program), ())
        assert self.direct.submit_and_wait(ALICE, "tasks", call).ok
        self.until(lambda: self.status(tasks.compute_task_id(spec)) == "assigned")
        return tasks.compute_task_id(spec)

    def accept(self, task: bytes) -> None:
        self.solver._accept(task, self.direct.read(tasks.TASKS, task))

    def status(self, task: bytes) -> str:
        return str(self.direct.read(tasks.TASKS, task).status)

    def turn(self) -> None:
        self.solver.turn()
        self.jobs.stop()

    def events(self, name: str) -> list[dict[str, Any]]:
        return [fields for event, fields in self.log.recent if event == name]

    def metrics(self, name: str) -> dict[tuple[str, ...], float]:
        [family] = [one for one in WorkerCollector(self.session, "solver", self.monitor).collect() if one.name == name]
        return {tuple(one.labels.values()): one.value for one in family.samples if one.value}


@pytest.fixture
def proxied(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[ProxiedSolver]:
    """An indirect parameter overrides parameters of the network."""
    for module, name in ((caching, "FRESH_SECONDS"), (monitors, "HEALTH_SECONDS"), (monitors, "FINES_SECONDS")):
        monkeypatch.setattr(module, name, 0.0)
    monkeypatch.setattr(monitors, "INDEX_SECONDS", 0.0)
    genesis = development_genesis() | {"parameters": getattr(request, "param", {})}
    with (
        running_node(tmp_path / "node", seal_seconds=3600.0, genesis=genesis) as (node, direct),
        in_front_of(direct.url) as front,
    ):
        proxied = ProxiedSolver(node, direct, front, tmp_path / "work")
        proxied.start()
        verifier = Session(direct, derive_seed("//Verifier"), tmp_path / "verifier", proxied.log, proxied.jobs)
        for _ in range(2):
            refresh_registration(verifier, workers.VERIFIER, OFFER)
            proxied.turn()
        yield proxied


def test_heartbeats_wait_for_a_slow_node_without_delaying_the_training() -> None:
    sent, is_busy, may_send = list[int](), threading.Event(), threading.Event()

    def send(step: int, bits: int) -> None:
        is_busy.set()
        assert may_send.wait(30)
        sent.append(step)

    heartbeats = Heartbeats(send)
    heartbeats.add(1, 0)
    assert is_busy.wait(30)
    for step in range(2, 100):
        heartbeats.add(step, 0)
    may_send.set()
    heartbeats.finish()
    assert sent == [1, 99]


@pytest.mark.extended
def test_accepted_tasks_are_trained_without_the_node_nearest_deadline_first(proxied: ProxiedSolver) -> None:
    names = [proxied.assign(salt) for salt in (1, 2)]
    for name in reversed(names):
        proxied.accept(name)
    proxied.jobs.limit = 0
    proxied.turn()
    proxied.front.is_down, proxied.jobs.limit = True, 1
    for _ in names:
        proxied.solver.turn_offline()
        proxied.jobs.stop()
    finished = [one["task"] for one in proxied.events("progress") if one["step"] == STEPS]
    assert finished == [name.hex() for name in reversed(names)]
    proxied.front.is_down, proxied.jobs.limit = False, 2
    proxied.turn()
    assert len(proxied.events("proof_registered")) == 2


@pytest.mark.extended
def test_a_turn_costs_two_calls_however_many_tasks_wait(
    proxied: ProxiedSolver, monkeypatch: pytest.MonkeyPatch
) -> None:
    for salt in range(OFFER.capacity):
        proxied.accept(proxied.assign(salt))
    monkeypatch.setattr(caching, "FRESH_SECONDS", 3600.0)
    proxied.jobs.limit = 0
    for _ in range(2):
        proxied.direct.submit_and_wait(ALICE, "system", system.Remark(b""))
        proxied.front.methods.clear()
        proxied.client.refresh()
        proxied.turn()
    assert proxied.front.methods == ["chain_getHeader", "state_queryStorageAt"]


@pytest.mark.extended
def test_a_solver_under_a_rate_limit_accepts_its_tasks_and_gives_its_calls_their_deadlines(
    proxied: ProxiedSolver, monkeypatch: pytest.MonkeyPatch
) -> None:
    names = [proxied.assign(salt) for salt in range(3)]
    deadlines = {proxied.direct.read(tasks.TASKS, name).deadline for name in names}
    verdicts, admit, queued = itertools.cycle([True] * 4 + [False]), Pacer.admit, set[float]()
    monkeypatch.setattr(pacing, "FIRST_RATE", 10_000.0)
    monkeypatch.setattr(pacing, "LOWEST_RATE", 1000.0)
    monkeypatch.setattr(Pacer, "admit", lambda *given: queued.add(pacing._DEADLINE.get()) or admit(*given))
    monkeypatch.setattr(ConnectionLimiter, "may_call", lambda *_: next(verdicts))
    proxied.turn()
    assert sorted(one["task"] for one in proxied.events("accepted")) == sorted(name.hex() for name in names)
    assert proxied.events("refused") == []
    assert deadlines <= queued


@pytest.mark.extended
def test_a_restarted_solver_gives_its_proof_to_a_node_that_lacks_it(proxied: ProxiedSolver, tmp_path: Path) -> None:
    name = proxied.assign(1)
    proxied.turn()
    proxied.turn()
    manifest = proxied.direct.read(proofs.PROOFS, name).manifest
    stored, uploaded = proxied.direct.get_blob(manifest), list[bytes]()
    proxied.start()
    proxied.client._put_blob = lambda data, seed, root: (
        uploaded.append(data) or proxied.direct.put_blob(data, seed, root)
    )  # type: ignore[method-assign, func-returns-value, arg-type]
    proxied.turn()
    proxied.turn()
    assert uploaded.count(stored) == 1
    assert len(uploaded) > 1, "and the model"


@pytest.mark.extended
def test_a_replaced_solver_answers_a_demand_for_a_state_that_its_node_never_had(proxied: ProxiedSolver) -> None:
    proxied.solver.uploader.at_once = 0
    name = proxied.assign(1)
    proxied.turn()
    proxied.turn()
    shutil.rmtree(proxied.work_dir)
    proxied.start()
    assert proxied.direct.submit_and_wait(ALICE, "disputes", disputes.DemandState(name, 3, b"")).ok
    proxied.until(lambda: proxied.turn() or 3 in [event["segment"] for event in proxied.events("state_placed")])
    assert [event["segment"] for event in proxied.events("state_recomputed")][:3] == [1, 2, 3]
    assert proxied.events("refused") == []


@pytest.mark.extended
def test_each_obstacle_shows_in_the_log_the_metrics_and_the_status(proxied: ProxiedSolver) -> None:
    def causes() -> list[str]:
        proxied.monitor.look_at_node()
        proxied.monitor.look()
        [process] = read_processes(proxied.work_dir, proxied.session.account)
        found = [one["cause"] for one in process["obstacles"]]
        assert proxied.metrics("solvent_worker_obstacles") == {(cause,): 1 for cause in found}
        return found

    def fail() -> bool:
        raise SolventError("the disk is full")

    assert causes() == []
    proxied.front.health = {"problems": ["the node has no peers"]}
    assert causes() == ["node_without_peers"]
    proxied.direct.submit_and_wait(ALICE, "system", system.Remark(b""))
    assert causes() == [], "a chain with one validator finalizes without peers"
    proxied.front.health = {"problems": ["the best block is 90 seconds old"]}
    assert causes() == ["node_stalled"]
    proxied.front.health, proxied.front.is_down = {}, True
    with suppress(NodeUnreachable):
        proxied.turn()
    assert causes() == ["node_away"]
    proxied.front.is_down, proxied.front.statuses = False, [429]
    proxied.client.call("system_name")
    proxied.jobs.run(bytes(32), fail)
    proxied.jobs.stop()
    assert causes() == ["job_failed", "rate_limited"]
    logged = [one["cause"] for one in proxied.events("obstructed")]
    assert logged == ["node_without_peers", "node_stalled", "node_away", "rate_limited"]
    assert "the disk is full" in proxied.events("refused")[0]["error"]


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["short deadline-True"])
@pytest.mark.parametrize("has_index", [True, False])
@pytest.mark.parametrize("proxied", [{"market": {"acceptance_blocks": 20}}], ids=["short deadline"], indirect=True)
def test_a_fine_during_a_restart_is_reported_once_with_its_reason_and_cause(
    proxied: ProxiedSolver, has_index: bool, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    proxied.monitor.look_for_fines()
    proxied.monitor.look()
    name = proxied.assign(1)
    proxied.until(lambda: proxied.status(name) != "assigned")
    amount = proxied.direct.read(workers.WORKERS, (proxied.session.account, workers.SOLVER)).slashed
    if not has_index:
        monkeypatch.setattr(proxied.node, "indexes", None)
    reason = "acceptance missed" if has_index else "unknown"
    for expected in ([(amount, reason, "the worker was not running")], []):
        proxied.start()
        refresh_registration(proxied.session, workers.SOLVER, OFFER)
        for look in (proxied.monitor.look_for_fines, proxied.monitor.look) * 2:
            look()
        assert [(one["amount"], one["reason"], one["cause"]) for one in proxied.events("fined")] == expected
        assert proxied.metrics("solvent_worker_fined_units") == ({(reason, "not_running"): amount} if expected else {})
    print_status(
        status_document(
            proxied.direct, proxied.session.account, read_processes(proxied.work_dir, proxied.session.account)
        )
    )
    shown = " ".join(capsys.readouterr().out.split())
    assert shown.count(f"Reason: {reason}. Likely cause: the worker was not running") == shown.count(": fined ") == 1


@pytest.mark.extended
@pytest.mark.thorough
def test_a_fine_for_a_refuted_proof_is_not_blamed_on_a_restart(proxied: ProxiedSolver) -> None:
    proxied.monitor.look_for_fines()
    proxied.monitor.look()
    task_id = proxied.assign(1)
    proxied.start()
    proxied.solver.strategy = solver_strategy("corrupt")
    folder = proxied.work_dir / "verifier"
    verifier = Verifier(Session(proxied.direct, derive_seed("//Verifier"), folder, proxied.log, InlineJobs()), OFFER)

    def is_slashed() -> bool:
        proxied.turn()
        verifier.turn()
        return bool(proxied.direct.read(tasks.TASKS, task_id).slashes)

    proxied.until(is_slashed)
    proxied.turn()
    proxied.monitor.look_for_fines()
    [fine] = proxied.events("fined")
    assert fine["cause"].startswith("the chain found this worker's result wrong")
    assert list(proxied.metrics("solvent_worker_fined_units")) == [("proof refuted", "wrong_result")]


@pytest.mark.extended
@pytest.mark.thorough
@pytest.mark.parametrize("proxied", [SHORT_WEEK], ids=["short week"], indirect=True)
def test_a_solver_that_is_away_for_a_demand_is_not_called_disputed_or_refuted(proxied: ProxiedSolver) -> None:
    task_id = proxied.assign(1)

    def is_proved() -> bool:
        proxied.start()
        proxied.turn()
        return proxied.status(task_id) in ("proved", "auditing")

    proxied.until(is_proved)
    assert proxied.direct.submit_and_wait(ALICE, "disputes", disputes.DemandState(task_id, 2, b"")).ok
    assert proxied.status(task_id) == "disputed"
    listed = solvent("task", "list", "--url", proxied.direct.url).stdout
    assert "awaiting" in listed
    assert "disputed" not in listed

    def list_fines() -> list[Fine]:
        return read_fines(proxied.direct, proxied.session.address, 0, 1)[0]

    proxied.until(list_fines)
    assert [(fine.reason, fine.refuted) for fine in list_fines()] == [(NOT_DELIVERED, False)]


@pytest.mark.extended
@pytest.mark.thorough
@pytest.mark.parametrize("proxied", [{"market": {"acceptance_blocks": 20}}], ids=["short deadline"], indirect=True)
def test_a_fine_is_not_blamed_on_a_restart_before_its_task(proxied: ProxiedSolver) -> None:
    proxied.monitor.look_for_fines()
    proxied.monitor.look()
    proxied.start()
    task_id = proxied.assign(1)
    proxied.until(lambda: proxied.status(task_id) != "assigned")
    proxied.turn()
    proxied.monitor.look_for_fines()
    assert [fine["cause"] for fine in proxied.events("fined")] == ["this worker saw no obstacle"]


def test_a_fine_in_the_status_file_of_release_0_5_is_read(tmp_path: Path) -> None:
    fine = {"task": "", "role": "solver", "amount": 1, "reason": "", "block": 1, "time": 1.0, "cause": ""}
    status = {"time": 1, "running": True, "node": "", "block": 1, "slashed": 0, "unusable": {}, "obstacles": []}
    (tmp_path / STATUS_FILE).write_text(json.dumps(status | {"fines": [fine]}))
    defaults = {"fines": [fine | {"refuted": False, "since": 0.0}], "busy": False, "declined": {}}
    assert read_status(tmp_path) == status | defaults


def test_a_damaged_status_file_is_ignored_or_read_with_the_right_types(tmp_path: Path) -> None:
    obstacle = {"cause": "refused", "detail": "", "task": "", "since": 1.0, "until": None}
    status = {"time": 1, "running": True, "node": "", "block": 1, "slashed": 0, "unusable": {}, "fines": []}
    draw, junk = random.Random(1), [None, "x", [], [1], {}, 1e400, -1]
    readable = 0
    for _ in range(200):
        changed = {**status, "obstacles": [{**obstacle, draw.choice(list(obstacle)): draw.choice(junk)}]}
        text = json.dumps({**changed, draw.choice([*status, "other"]): draw.choice(junk)})
        (tmp_path / STATUS_FILE).write_text(text[: draw.choice([len(text)] * 3 + [draw.randrange(len(text))])])
        found = read_status(tmp_path)
        assert found is None or type(found["time"]) is type(found["obstacles"][0]["since"]) is float
        readable += found is not None
    assert 0 < readable < 200


def fill_ordinary_share(monkeypatch: pytest.MonkeyPatch) -> None:
    """Leave no room for ordinary calls in any block, as somebody does who outbids them."""
    require_capacity = executive._require_capacity

    def require_operational(ctx: Context, checked: CheckedExtrinsic) -> None:
        if not checked.operational:
            raise InvalidExtrinsic("block_full", "calls with higher tips have filled the block")
        require_capacity(ctx, checked)

    monkeypatch.setattr(executive, "_require_capacity", require_operational)


@pytest.mark.extended
def test_a_proof_and_an_answer_do_not_wait_behind_heartbeats_that_find_no_block_space(
    proxied: ProxiedSolver, monkeypatch: pytest.MonkeyPatch
) -> None:
    task = proxied.assign(1)
    proxied.turn()
    fill_ordinary_share(monkeypatch)
    monkeypatch.setattr(sessions, "HELD_UP_SECONDS", 0.0)
    proxied.turn()
    assert proxied.direct.read(proofs.PROOFS, task) is not None

    monkeypatch.setattr(sessions, "MAX_WAITING_CALLS", 4)
    proxied.node.pool.limits = PoolLimits(per_sender=8)
    for _ in range(8):
        proxied.session.post("system", system.Remark(b""))
    assert proxied.direct.submit_and_wait(ALICE, "disputes", disputes.DemandState(task, 1, b"")).ok
    proxied.turn()
    assert proxied.direct.read(disputes.DEMANDS, disputes.DemandKey(task, 1)).answered
    assert proxied.direct.read(tasks.PROGRESS, task) is None


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["due-copy"])
@pytest.mark.parametrize("waiting", ["paid calls", "copy", "full pool"])
@pytest.mark.parametrize("has_lapsed", [False, True], ids=["due", "lapsed"])
def test_a_renewal_and_a_return_do_not_wait_behind_calls_that_find_no_block_space(
    proxied: ProxiedSolver, monkeypatch: pytest.MonkeyPatch, has_lapsed: bool, waiting: str
) -> None:
    key = (public_key(SOLVER), workers.SOLVER)
    ask = workers.SetAsk(workers.SOLVER, OFFER.price, OFFER.capacity)
    grant_short_leases(monkeypatch, blocks=20)
    proxied.session.call("workers", ask)
    first = proxied.direct.read(workers.LEASES, key)
    height = first.expires if has_lapsed else first.renewed + 10
    proxied.until(lambda: proxied.direct.read(system.CLOCK) >= height)

    fill_ordinary_share(monkeypatch)
    monkeypatch.setattr(sessions, "HELD_UP_SECONDS", 0.0)
    for _ in range(3):
        proxied.direct.submit(SOLVER, "system", system.Remark(b""))
    if waiting == "copy":
        proxied.direct.submit(SOLVER, "workers", ask if has_lapsed else workers.Renew(workers.SOLVER))
    elif waiting == "full pool":
        proxied.node.pool.limits = PoolLimits(per_sender=3)
    assert proxied.direct.read(workers.LEASES, key).block == first.block

    proxied.start()
    proxied.turn()
    assert proxied.session.metrics.calls == {("workers.SetAsk" if has_lapsed else "workers.Renew", True): 1}
    assert proxied.session.metrics.fees == 0
    assert proxied.direct.read(workers.LEASES, key).block > first.block


@pytest.mark.extended
@pytest.mark.thorough
@pytest.mark.parametrize("proxied", [{"market": {"verdict_blocks": 20}}], indirect=True)
def test_a_solver_that_was_replaced_while_it_was_off_reports_why(
    proxied: ProxiedSolver, monkeypatch: pytest.MonkeyPatch
) -> None:
    grant_short_leases(monkeypatch, blocks=60)
    proxied.session.call("workers", workers.Renew(workers.SOLVER))
    task = proxied.assign(1, training_blocks=450)
    proxied.accept(task)
    proxied.monitor.look_for_fines()
    proxied.monitor.look()
    for call in (workers.Register(workers.SOLVER, OFFER.bond, 1, 1), workers.Declare(workers.SOLVER, 2)):
        assert proxied.direct.submit_and_wait(derive_seed("//Bob"), "workers", call).ok
    proxied.until(lambda: proxied.direct.read(tasks.TASKS, task).slashes)
    (role,) = status_document(proxied.direct, public_key(SOLVER))["roles"]
    assert "is absent" in role["obstacle"]

    proxied.start()
    proxied.turn()
    proxied.monitor.look_for_fines()
    assert list(proxied.metrics("solvent_worker_fined_units")) == [("fell silent", "not_running")]

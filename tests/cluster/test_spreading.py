"""Steps that are spread over Dask workers have the state roots of one machine, whatever happens to the workers."""

from __future__ import annotations

import math
import signal
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from solvent.ml.exact.executor import Executor
from solvent.ml.training.hashing import compute_state_root
from solvent.ml.training.proof import checkpoint_steps
from solvent.ml.training.replay import Runner, StepRunner, replay
from solvent.ml.workers.cluster import coordinator, gradient_host, gradient_queue, split_costs
from solvent.ml.workers.cluster.connection import ClusterFailed
from solvent.ml.workers.cluster.coordinator import Cluster
from solvent.ml.workers.cluster.spreading import SpreadingCluster
from solvent.ml.workers.cluster.storage import Storage
from solvent.ml.workers.cluster.updater import Updater
from solvent.ml.workers.telemetry.event_log import EventLog
from solvent.runtime.pallets.tasks import segment_job
from solvent.runtime.vm.operators_int8 import QUANTIZE
from solvent.runtime.vm.schedule import compute_schedule
from tests.cluster.accumulating import INTERVAL, STEPS, UPDATES, compile_case
from tests.cluster.conftest import MEMORY_LIMIT, Dask
from tests.ml.exact.step_plans import language_plan
from tests.support.waiting import until

pytestmark = pytest.mark.story
TASK = bytes(32)


class Training:
    """A task on a cluster, and its roots on one machine. Mutable."""

    def __init__(self, cluster: SpreadingCluster, case: str) -> None:
        self.cluster = cluster
        tiny = compile_case("dropout" if case == "recomputation" else case)
        self.checkpoints = checkpoint_steps(tiny.spec)
        job = segment_job(tiny.spec, (bytes(32),) * 2, 1)
        first_job = segment_job(tiny.spec, (), 0)
        self.start = replay(StepRunner(tiny.init_program, first_job, tiny.inputs), first_job, tiny.uploaded)
        schedule = compute_schedule(tiny.program, kept_bytes=0) if case == "recomputation" else None
        executor = Executor(tiny.program, recompute=schedule or False)
        self.whole = StepRunner(tiny.program, job, tiny.inputs, executor=executor)
        self.whole.load(self.start)
        self.roots = []
        for number in range(STEPS):
            metrics = self.whole.advance(number)
            self.roots.append((compute_state_root(metrics), compute_state_root(self.whole.state())))
        self.runner = self.open_runner()
        self.runner.load(self.start)

    def open_runner(self) -> Runner:
        return self.cluster.allocation(TASK).wrap(self.whole, self.checkpoints)

    def check(self, steps: range, has_every_state: bool = True) -> None:
        """Train, and compare metrics and states. A runner of segments has a state only at checkpoints."""
        for number in steps:
            metrics_root, state_root = self.roots[number]
            assert compute_state_root(self.runner.advance(number)) == metrics_root, number
            if has_every_state or number + 1 in self.checkpoints:
                assert compute_state_root(self.runner.state()) == state_root, number

    def list_reports(self) -> list[str]:
        """Return what the log has said about spreading: the reasons against it, or ``spreading``."""
        events = [(event, fields) for event, fields in self.cluster.log.recent if "spread" in event]
        return [str(fields.get("reason", event)) for event, fields in events]


Start = Callable[..., Training]


@pytest.fixture
def start(machines: Dask, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Start]:
    """Starts a training whose steps count as long enough."""
    monkeypatch.setattr(split_costs, "require_gain", lambda *_: 0.1)
    monkeypatch.setattr(coordinator, "LOOK_SECONDS", 0.2)
    # Each machine gets one of the first steps, and must then compute it, however slow it is.
    monkeypatch.setattr(gradient_queue, "MIN_OVERDUE_SECONDS", math.inf)

    def start(case: str = "dropout", url: str = str(tmp_path), max_memory: int = 2**30) -> Training:
        log = EventLog("solver")
        cluster = SpreadingCluster(machines.address, Storage(url), log, max_memory=max_memory)
        stack.enter_context(cluster.running())
        return Training(cluster, case)

    with ExitStack() as stack:
        yield start


def count_machines(events: list[tuple[int, str]]) -> int:
    return len({pid for pid, event in events if event.startswith("gradients")})


@pytest.mark.parametrize("case", ["dropout", "batch norm", "int8", "recomputation"])
def test_every_state_root_is_that_of_one_machine(start: Start, machines: Dask, tmp_path: Path, case: str) -> None:
    training = start(case)
    assert (case == "int8") == any(node.op == QUANTIZE for node in training.whole.steps.first.program.nodes)
    training.check(range(STEPS))
    events = machines.take_events()
    assert {event for _, event in events} == {f"gradients {number}" for number in range(STEPS)}
    assert count_machines(events) == 3
    assert training.list_reports() == ["spreading"]
    assert list((tmp_path / TASK.hex() / "steps").iterdir()) == []


@pytest.mark.thorough
@pytest.mark.parametrize("kind", [SpreadingCluster, Cluster], ids=["spread", "in segments"])
def test_a_task_of_several_programs_has_the_roots_of_one_machine(
    start: Start, machines: Dask, tmp_path: Path, kind: type[Cluster]
) -> None:
    plan, log = language_plan(accumulates=True), EventLog("solver")
    options = {"max_memory": 2**30} if kind is SpreadingCluster else {}
    cluster = kind(machines.address, Storage(str(tmp_path)), log, **options)
    with cluster.running():
        runner = cluster.allocation(TASK).wrap(plan.runner(plan.list_schedules()), (0, 4, 6))
        runner.load(plan.start)
        for number, root in enumerate(plan.compute_roots()):
            runner.advance(number)
            if number + 1 in (4, 6):
                assert compute_state_root(runner.state()) == root
    gradients = {event for _, event in machines.take_events() if event.startswith("gradients")}
    assert len(gradients) == (6 if kind is SpreadingCluster else 0)


@pytest.mark.thorough(except_cases=["folder"])
@pytest.mark.parametrize("storage", ["folder", "s3"])
def test_a_training_resumes_within_an_update(start: Start, s3: str, tmp_path: Path, storage: str) -> None:
    training = start("batch norm", f"{s3}/spread" if storage == "s3" else str(tmp_path / "shared"))
    training.check(range(INTERVAL))
    state = training.runner.state()
    training.runner = training.open_runner()
    training.runner.load(state)
    training.check(range(INTERVAL, STEPS))
    assert training.list_reports() == ["spreading"]
    training.cluster.storage.delete()


def test_a_continued_task_may_begin_and_end_within_an_update(start: Start, machines: Dask) -> None:
    training = start()
    training.whole.load(training.start)
    for number in range(4):
        training.whole.advance(number)
    training.checkpoints = (4, 8, 12)
    training.runner = training.open_runner()
    training.runner.load(training.whole.state())
    training.check(range(4, 12))
    assert {event for _, event in machines.take_events()} == {f"gradients {number}" for number in range(4, 12)}


def test_a_step_that_is_too_short_stays_on_one_machine(
    start: Start, machines: Dask, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.undo()
    training = start()
    training.check(range(STEPS), has_every_state=False)
    (reason,) = training.list_reports()
    assert "spreading gains from 0.5 s" in reason
    assert [event for _, event in machines.take_events()] == [f"step {number}" for number in range(STEPS)]


@pytest.mark.parametrize(
    ("memory", "load", "expected"),
    [(2**29, 0.0, "0.0 MiB are left of half of --max-memory"), (0, 0.95, "busy with the gradients of other tasks")],
)
def test_a_task_is_spread_from_the_first_segment_for_which_the_solver_has_room(
    start: Start, memory: int, load: float, expected: str
) -> None:
    training = start()
    other_task = Training
    training.cluster.reserve_updater(other_task, memory, load)
    training.check(range(INTERVAL), has_every_state=False)
    training.cluster.release_updater(other_task)
    training.check(range(INTERVAL, STEPS))
    reason, later = training.list_reports()
    assert expected in reason
    assert later == "spreading"


def test_gradients_that_fit_no_machine_are_not_spread(start: Start, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(split_costs, "BUFFER_BYTES", MEMORY_LIMIT)
    training = start()
    training.check(range(STEPS), has_every_state=False)
    (reason,) = training.list_reports()
    assert reason.startswith("no machine has the 3,072.")


def test_another_computation_frees_the_buffers_that_machines_keep_between_steps(start: Start) -> None:
    training = start()
    training.check(range(UPDATES[0]))

    def count_loaded() -> int:
        return sum(runner.loaded is not None for host in gradient_host._HOSTS for runner in host.idle)

    assert sum(training.cluster.client.run(count_loaded).values()) == 3
    training.cluster.allocation(TASK).run(StepRunner.forget_order, training.whole)
    assert sum(training.cluster.client.run(count_loaded).values()) == 2
    training.check(range(UPDATES[0], STEPS))


def test_after_a_failure_of_the_storage_the_next_segment_is_spread_again(start: Start, tmp_path: Path) -> None:
    training = start()
    scratch = tmp_path / TASK.hex() / "steps"
    training.check(range(UPDATES[0]))
    Storage(str(scratch)).delete()
    scratch.touch()  # no folder can be made in a file
    training.check(range(UPDATES[0], 2 * INTERVAL), has_every_state=False)
    scratch.unlink()
    training.check(range(2 * INTERVAL, STEPS))
    first, reason, last = training.list_reports()
    assert first == last == "spreading"
    assert "the shared storage" in reason


def test_a_state_that_may_be_half_written_is_never_trained_on(start: Start, monkeypatch: pytest.MonkeyPatch) -> None:
    def run_out_of_memory(*_: object) -> None:
        raise MemoryError

    training = start()
    monkeypatch.setattr(Updater, "advance", run_out_of_memory)
    with pytest.raises(ClusterFailed, match="applying its gradients failed: MemoryError"):
        training.runner.advance(0)
    training.runner = training.open_runner()
    training.runner.load(training.start)
    training.check(range(STEPS), has_every_state=False)
    assert "applying its gradients failed" in training.list_reports()[-1]


def test_the_step_of_a_machine_that_hangs_goes_to_another(
    start: Start, machines: Dask, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(gradient_queue, "MIN_OVERDUE_SECONDS", 0.0)
    training = start()
    hanging = machines.alive[0]
    hanging.send_signal(signal.SIGSTOP)
    try:
        training.check(range(STEPS))
        assert hanging.pid not in {pid for pid, _ in machines.take_events()}
    finally:
        hanging.send_signal(signal.SIGCONT)
    assert training.list_reports() == ["spreading"]


def test_machines_die_and_join_within_an_update(start: Start, machines: Dask) -> None:
    training = start("batch norm")
    addresses = set(training.cluster.machines)
    machines.kill_at("gradients 1")
    training.check(range(2))
    until(lambda: len(machines.alive) == len(training.cluster.machines) == 2)
    [lost] = [fields["machine"] for event, fields in training.cluster.log.recent if event == "machine_lost"]
    assert {lost} == addresses - training.cluster.machines.keys()
    machines.scale(3)
    until(lambda: len(training.cluster.machines) == 3)
    training.check(range(2, UPDATES[0]))
    events = machines.take_events()
    assert len({pid for pid, event in events if event == "gradients 1"}) >= 2
    assert machines.alive[-1].pid in {pid for pid, _ in events}
    training.check(range(UPDATES[0], STEPS))
    assert training.list_reports() == ["spreading"]


@pytest.mark.thorough
def test_a_step_that_kills_three_machines_is_not_spread_again(
    start: Start, machines: Dask, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(coordinator, "GRACE_SECONDS", 0.0)
    training = start()
    fetch = gradient_queue.GradientQueue._fetch

    def fetch_and_kill_again(queue: gradient_queue.GradientQueue, call: gradient_queue._Call) -> object:
        if call.number == 0 and len(machines.alive) > 0:
            machines.kill_at("gradients 0")
        return fetch(queue, call)

    monkeypatch.setattr(gradient_queue.GradientQueue, "_fetch", fetch_and_kill_again)
    machines.kill_at("gradients 0")
    try:
        training.check(range(STEPS), has_every_state=False)
    finally:
        (machines.folder / "kill at gradients 0").unlink(missing_ok=True)
    assert "step 0 lost its machine or the scheduler 3 times" in training.list_reports()[-1]


@pytest.mark.thorough
@pytest.mark.parametrize("scheduler_size", [1])
def test_an_update_is_finished_locally_when_the_last_machine_dies(
    start: Start, machines: Dask, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(coordinator, "GRACE_SECONDS", 0.0)
    training = start()
    machines.kill_at("gradients 2")
    training.check(range(STEPS), has_every_state=False)
    assert "has no usable machine" in training.list_reports()[1]
    assert "computing_locally" in training.cluster.log.names()


@pytest.mark.thorough
@pytest.mark.parametrize("scheduler_size", [1, 2, 4, 8])
def test_the_roots_do_not_depend_on_the_number_of_machines(start: Start, machines: Dask, scheduler_size: int) -> None:
    for case in ("batch norm", "int8", "recomputation"):
        start(case).check(range(STEPS))
        assert count_machines(machines.take_events()) == scheduler_size

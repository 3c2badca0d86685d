"""Run one task on a real chain with workers in separate processes, and measure each one's CPU time."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import cast

from solvent.bench.process_usage import session_seconds
from solvent.bench.report import Progress
from solvent.cli.demo.default_scenario import findings, make_terms, run_cheated_task, submit
from solvent.cli.demo.environment import SOLVER, VERIFIER, WHISTLEBLOWER, DemoEnvironment, ScenarioFailed
from solvent.cli.output import Printer
from solvent.cli.processes import NODE, ChildProcesses
from solvent.client import Client
from solvent.ml.submitter.inputs.task_files import capture
from solvent.ml.training.bundle import Bundle, Terms
from solvent.runtime.pallets.tasks import Estimate, Task, TaskSpec
from solvent.runtime.pallets.tasks.storage import LIVE, PROFILING, TASKS

EXAMPLE = Path(__file__).resolve().parents[2] / "examples" / "mnist.py"
BATCH = 64
ROLES = ("solver", "verifier", "whistleblower", NODE)
PROFILERS = ("verifier", "whistleblower")
TIMEOUT_SECONDS = 3_000.0
DISPUTED_STEPS = 300
MODES = {"exact": "", "tolerant": "bf16"}
"""The precisions at which a short task is trained once more, with segments of ten steps."""


@dataclass(frozen=True)
class MarketMeasurement:
    """One task's measurements: CPU seconds by role from submission to the end, CPU seconds per second of waiting, and
    wall seconds in total and by phase. ``replayed`` counts the segments that the audit and the whistleblower replayed,
    and ``profiling`` is what the others spent before there was a solver."""

    spec: TaskSpec
    estimate: Estimate
    cpu: dict[str, float]
    idle: dict[str, float]
    wall: float
    phases: dict[str, float]
    replayed: int
    profiling: float = 0.0


@dataclass(frozen=True)
class DisputeMeasurement:
    """A dispute to the last operation: moves, blocks, and seconds on a chain that seals a block for every move."""

    moves: int
    blocks: int
    seconds: float


def spent(demo: DemoEnvironment) -> dict[str, float]:
    """Return every role's CPU seconds so far."""
    return {role: session_seconds(demo.family.children[role].process.pid) for role in ROLES}


def run_market(
    folder: Path, steps: int, segments: int, idle_seconds: float, progress: Progress
) -> tuple[MarketMeasurement, dict[str, MarketMeasurement], DisputeMeasurement]:
    """Train one task of ``steps`` steps, a short one in each of `MODES`, then catch a cheat. Raises
    `ScenarioFailed`."""
    with ChildProcesses(folder / "logs") as children:
        demo = DemoEnvironment(folder, folder, Printer(quiet=True), children)
        progress("capturing the model, starting a chain and three workers")
        bundle = capture(EXAMPLE, folder / "bundle", steps, BATCH)
        with demo.start_node() as client:
            for role, suri in (("verifier", VERIFIER), ("solver", SOLVER), ("whistleblower", WHISTLEBLOWER)):
                child = demo.start_worker(role, role, suri)
                if role != "whistleblower":
                    demo.wait_for_worker(client, suri, role, child)
            run = _measure_task(demo, client, bundle, make_terms(bundle, 3, segments), idle_seconds, progress)
            short = capture(EXAMPLE, folder / "short", DISPUTED_STEPS, BATCH)
            modes = {
                mode: _measure_task(
                    demo, client, short, make_terms(short, 3, DISPUTED_STEPS // 10, precision), idle_seconds, progress
                )
                for mode, precision in MODES.items()
            }
            progress("catching a cheating solver")
            return run, modes, _measure_dispute(demo, client, short)


def _measure_task(
    demo: DemoEnvironment, client: Client, bundle: Bundle, terms: Terms, idle_seconds: float, progress: Progress
) -> MarketMeasurement:
    demo.wait("the whistleblower starts", lambda: bool(demo.events("whistleblower", "started")))
    first = spent(demo)
    time.sleep(idle_seconds)
    before = spent(demo)
    idle = {role: (before[role] - first[role]) / idle_seconds for role in ROLES}
    began = time.monotonic()
    progress(f"{bundle.record.steps} steps on the market{terms.precision and ', '}{terms.precision}")
    name, spec, estimate = submit(client, bundle, terms)
    profiling = 0.0

    def is_done() -> bool:
        nonlocal profiling
        status = _read_status(client, name)
        if status == PROFILING:
            now, waited = spent(demo), time.monotonic() - began
            profiling = sum(now[role] - before[role] - idle[role] * waited for role in PROFILERS)
        return status not in LIVE and bool(findings(demo, name))

    wait_long(demo, is_done)
    status = _read_status(client, name)
    if status != "settled":
        raise ScenarioFailed(f"the task is {status}", demo.family.children["solver"])
    after, wall = spent(demo), time.monotonic() - began
    cpu = {role: after[role] - before[role] for role in ROLES}
    return MarketMeasurement(spec, estimate, cpu, idle, wall, _phases(demo), _count_replayed(demo, name), profiling)


def _read_status(client: Client, task_id: bytes) -> str:
    """Read the status in one call, since the node's time for this observer counts as the chain's."""
    task: Task | None = client.read(TASKS, task_id)
    assert task is not None, "the task was submitted"
    return task.status


def wait_long(demo: DemoEnvironment, condition: Callable[[], bool]) -> None:
    """Wait for a condition, polling rarely, and check that every child process is alive."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        demo.require_alive()
        if time.monotonic() > deadline:
            raise ScenarioFailed(f"the task did not finish within {TIMEOUT_SECONDS:.0f} seconds")
        time.sleep(0.5)


def _event_time(demo: DemoEnvironment, worker: str, event: str, last: bool = True) -> float:
    """Return when a worker logged an event, in seconds."""
    events = demo.events(worker, event)
    return datetime.fromisoformat(str(events[-1 if last else 0]["time"])).timestamp()


def _count_replayed(demo: DemoEnvironment, task: bytes) -> int:
    """Count the training segments that others than the solver ran. The initialisation is negligible."""
    events = [*demo.events("verifier", "audit_drawn"), *demo.events("whistleblower", "finding")]
    lists = [cast(list[int], event.get("segments", [])) for event in events if event["task"] == task.hex()]
    return sum(segment > 0 for segments in lists for segment in segments)


def _phases(demo: DemoEnvironment) -> dict[str, float]:
    """Return the wall seconds of training, of submitting the proof, and of the audit."""
    accepted, trained = _event_time(demo, "solver", "accepted"), _event_time(demo, "solver", "checkpoint")
    proved, judged = _event_time(demo, "solver", "proof_registered"), _event_time(demo, "verifier", "verdict")
    return {"training": trained - accepted, "proof": proved - trained, "audit": judged - proved}


def _measure_dispute(demo: DemoEnvironment, client: Client, bundle: Bundle) -> DisputeMeasurement:
    _, record = run_cheated_task(demo, client, bundle)
    seconds = _event_time(demo, "verifier", "move") - _event_time(demo, "verifier", "dispute_opened", last=False)
    dispute = record.dispute
    return DisputeMeasurement(dispute.moves, dispute.ended - dispute.opened, seconds)

"""``solvent bench spread``: the time of an update whose rows a solver spreads over Dask workers.

Two Dask workers of one thread take turns with one thread of this process, update by update, so that both sides meet the
same conditions. Their state roots must agree. Checkpoints are left out on both sides.
"""

from __future__ import annotations

import math
import time
from collections.abc import Sequence
from dataclasses import asdict, dataclass, replace
from itertools import pairwise
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING

from solvent.bench.report import Progress, Report, Table
from solvent.bench.training.finetune import MODEL
from solvent.bench.training.local_cluster import start_cluster
from solvent.bench.training.roles import BenchFailed, require_libraries
from solvent.bench.training.smollm import build_trainer
from solvent.ml.exact.executor import Executor
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.hashing import RootKeeper
from solvent.ml.training.local import local_job, programs
from solvent.ml.training.replay import Inputs, Runner, StepRunner
from solvent.ml.training.tensors import Tensors
from solvent.ml.training.weights.start_weights import find_untouched
from solvent.runtime.vm.schedule import compute_schedule, prefers_recomputation

if TYPE_CHECKING:
    from solvent.ml.workers.cluster.coordinator import Cluster

ROWS = 9
TOKENS = 256
TIMED_UPDATES = 2
WORKERS = 2
CALCULATED_WORKERS = (2, 4, 8)
REMARK = (
    "A critical path is calculated from the CPU times above: the rows of the busiest worker, plus all time of the "
    "solver and the scheduler. It assumes a core for each process, and leaves out waiting for network and storage."
)


@dataclass(frozen=True)
class Update:
    """The seconds of one update on one thread, and spread over `WORKERS`."""

    steps: int
    alone_wall_seconds: float
    alone_cpu_seconds: float
    spread_wall_seconds: float
    worker_cpu_seconds: float
    serial_cpu_seconds: float
    """The time of the solver's process and of the scheduler."""

    def compute_critical_path(self, workers: int) -> float:
        """Return the seconds on so many workers. All steps have one shape, and so cost the same."""
        rounds = math.ceil(self.steps / workers)
        return rounds * self.worker_cpu_seconds / self.steps + self.serial_cpu_seconds


def run(quick: bool, progress: Progress, model: str = MODEL, tokens: int = TOKENS) -> Report:
    """Train ``model`` with LoRA on `ROWS` rows an update. The first update warms up, and is not reported."""
    require_libraries("transformers", "peft", "accelerate", "distributed")
    timed_updates = 1 if quick else TIMED_UPDATES
    with TemporaryDirectory(prefix="solvent-spread-") as name:
        folder = Path(name)
        progress("compiling")
        bundle = _compile(model, 1 + timed_updates, tokens, folder)
        progress(f"starting {WORKERS} Dask workers")
        with start_cluster(folder, WORKERS) as cluster:
            _, *updates = _measure(bundle, cluster, progress)

    wall_speedups = [update.alone_wall_seconds / update.spread_wall_seconds for update in updates]
    path_speedups = {
        str(workers): [update.alone_cpu_seconds / update.compute_critical_path(workers) for update in updates]
        for workers in CALCULATED_WORKERS
    }
    figures = {
        "model": model,
        "tokens": tokens,
        "updates": [asdict(update) for update in updates],
        "wall_speedups": wall_speedups,
        "critical_path_speedups": path_speedups,
    }
    rows = [("wall time, measured", str(WORKERS), *_summarise(wall_speedups))]
    rows += [("critical path, calculated", workers, *_summarise(ratios)) for workers, ratios in path_speedups.items()]
    speedups = Table("Speed-up over one thread", ("time", ">workers", ">median", ">range"), tuple(rows))
    return Report("spread", figures, (_tabulate(updates, model, tokens), speedups), (REMARK,))


def _compile(model: str, updates: int, tokens: int, folder: Path) -> Bundle:
    from solvent.ml.capture.compiler import compile_task
    from solvent.ml.capture.frontends.trainers import find_loop

    trainer = build_trainer(model, "auto", updates, 1, tokens, str(folder / "trainer"), accumulation=ROWS)
    loop = find_loop(trainer)
    assert loop is not None
    return compile_task(replace(loop.record(), compare=False), folder / "task")


def _open_runner(bundle: Bundle) -> tuple[StepRunner, Tensors]:
    """Return a runner that keeps its activations, as that of a solver with spare memory does, and its first state."""
    train, init = programs(bundle)
    job, inputs = local_job(bundle, train, 0)
    schedule = compute_schedule(train, kept_bytes=train.value_bytes) if prefers_recomputation(train) else None
    executor = Executor(train, recompute=schedule or False)
    start = Executor(init).run_step(bundle.start, job, 0, {}, inputs.scalars(0)).state
    for array in start.values():
        array.flags.writeable = False  # so that executors share the frozen weights
    return StepRunner(train, job, Inputs(inputs.arrays, inputs.table), executor=executor), start


def _measure(bundle: Bundle, cluster: Cluster, progress: Progress) -> list[Update]:
    """Train each update on both sides. Raises `BenchFailed` if it is not spread, or their roots differ."""
    alone, start = _open_runner(bundle)
    checkpoints = (0, *bundle.update_ends)
    spread = cluster.allocation(bytes(32)).wrap(alone, checkpoints)
    alone.load(start)
    spread.load(start)
    keeper = RootKeeper(find_untouched(alone.steps.first))

    def read_dask_seconds() -> tuple[float, float]:
        return sum(cluster.client.run(time.process_time).values()), cluster.client.run_on_scheduler(time.process_time)

    updates = []
    for first, end in pairwise(checkpoints):
        steps = range(first, end)
        workers_before, scheduler_before = read_dask_seconds()
        spread_wall, solver_cpu = _time_steps(spread, steps)
        workers_after, scheduler_after = read_dask_seconds()
        for event, fields in cluster.log.recent:
            if event == "not_spread":
                raise BenchFailed(f"the task was not spread: {fields['reason']}")
        alone_wall, alone_cpu = _time_steps(alone, steps)
        if keeper.root_of(spread.state()) != keeper.root_of(alone.state()):
            raise BenchFailed(f"after step {end}, the cluster's state root is not that of one machine")
        update = Update(
            steps=len(steps),
            alone_wall_seconds=alone_wall,
            alone_cpu_seconds=alone_cpu,
            spread_wall_seconds=spread_wall,
            worker_cpu_seconds=workers_after - workers_before,
            serial_cpu_seconds=solver_cpu + scheduler_after - scheduler_before,
        )
        updates.append(update)
        progress(f"update {len(updates)}: {alone_wall:.1f} s alone, {spread_wall:.1f} s spread; the roots agree")
    return updates


def _time_steps(runner: Runner, steps: range) -> tuple[float, float]:
    """Return the wall seconds of some steps, and the CPU seconds of this process."""
    wall_began = time.perf_counter()
    cpu_began = time.process_time()
    for number in steps:
        runner.advance(number)
    return time.perf_counter() - wall_began, time.process_time() - cpu_began


def _summarise(ratios: Sequence[float]) -> tuple[str, str]:
    return f"{median(ratios):.2f}", f"{min(ratios):.2f} to {max(ratios):.2f}"


def _tabulate(updates: Sequence[Update], model: str, tokens: int) -> Table:
    columns = (">steps", ">alone, wall", ">alone, CPU", ">spread, wall", ">workers, CPU", ">solver and scheduler, CPU")
    rows = []
    for update in updates:
        steps, *seconds = asdict(update).values()
        rows.append((str(steps), *(f"{value:.2f}" for value in seconds)))
    return Table(f"Seconds per update of {ROWS} rows of {tokens} tokens, LoRA on {model}", columns, tuple(rows))

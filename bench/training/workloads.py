"""Data-parallel benchmark: held-out loss and time of sharded training compared with one worker, and the round length
needed.

The shards run one after the other on the exact kernels, and every case sees the same number of samples. Times are the
critical path with one machine per shard: one shard's steps, each round's overhead, and the block latency. The round
length needed follows from three times per model size: a full step, a step on one shard's part of the batch, and the
fixed overhead of a round.
"""

from __future__ import annotations

import math
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np

from solvent.bench.report import Progress, Report, Table, silent
from solvent.ml.backend.inputs.intervals import DEFAULT_AUDITS, cheapest_interval
from solvent.ml.backend.trained_state import MODEL
from solvent.ml.submitter.tasks.task_files import capture
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.local import programs, run_locally, time_step
from solvent.ml.training.tensors import Tensors
from solvent.ml.workloads.estimate import seconds_of_round, seconds_waited
from solvent.ml.workloads.round_schedule import ALONE, RoundSchedule, Scheme, schedule_rounds
from solvent.runtime.pallets.tasks import enough_audits
from solvent.runtime.parameters import DEV, TESTNET

EXAMPLES = Path(__file__).parents[2] / "examples"
SEED = 1
SHARDS = 4
"""The number of shards in the trainings whose rounds are timed."""
TARGETS = {"faster": (1, 0.0), "3 x, by mean": (3, 0.0), "3 x, with momentum": (3, ALONE)}
"""Target speed-ups over a single trainer, each with the fraction of steps that a single trainer does first."""
PUBLISHED = {2: 0.007, 4: 0.02, 8: 0.039}
"""The excess loss over a single trainer at 35 million parameters, by the number of shards (arXiv 2503.09799, table
4)."""
WAITS = {"dev_waited_s": DEV, "waited_s": TESTNET}
"""The presets whose waiting times are counted, by their key in the results."""
UNDISTURBED = 0.1
"""The quantile of all steps' CPU times that counts as a step's: other load on a core only makes them longer."""


class Case(NamedTuple):
    """A task file, the steps to train, how often shards are merged, how many there are, and its ``overrides``."""

    file: str
    steps: int
    rounds: int
    shards: tuple[int, ...] = (1, 2, 4, 8)
    overrides: tuple[str, ...] = ()

    @property
    def title(self) -> str:
        return " ".join((self.file, *self.overrides))


class Timed(NamedTuple):
    """A task's CPU seconds: of its steps from the second on, and of everything else, including the first step. A
    verifier replays the part ``audited`` of them."""

    steps: list[float]
    rest: float
    audited: float


class Times(NamedTuple):
    """CPU seconds on the critical path, of steps and of task overhead (reading programs, the merge, hashing the final
    state), and in total for all solvers and verifiers."""

    steps_s: float
    added_s: float
    workers_s: float


LONG = Case("cnn.py", 1280, 4, (1, SHARDS), ("CHANNELS=96", "MORE_CHANNELS=64", "BATCH_SIZE=128"))
"""A case whose rounds are as long as is recommended for a development chain. It takes twelve minutes."""
CASES = (Case("cnn.py", 2000, 5), Case("gpt.py", 1600, 40), LONG)
QUICK = (Case("mnist.py", 200, 2, (1, 2)),)
SIZES = ((64, 2), (256, 4), (512, 4))
"""Width and blocks of a GPT."""


def measure(case: Case, shards: int, scorer: Bundle | None, folder: Path) -> tuple[dict[str, float], Bundle]:
    """Train in ``shards`` shards; ``scorer`` has the test set as one trainer's batches cut it."""

    def compile_for(target: Path, count: int) -> Bundle:
        return capture(EXAMPLES / case.file, target, case.steps, shards=count, figures=case.overrides)

    if shards == 1:
        scorer = compile_for(folder, 1)
        state, timed = _train(scorer, SEED)
        rounds, waited = [[timed]], {name: seconds_of_round(network) for name, network in WAITS.items()}
    else:
        schedule = schedule_rounds(compile_for, folder, shards, case.rounds)
        state, rounds = train_in_turn(schedule)
        scorer = scorer or schedule.whole
        waited = {name: seconds_waited(network, schedule.scheme) for name, network in WAITS.items()}
    figures = {"loss": scorer.held_out_loss(state) or 0.0, "accuracy": scorer.accuracy(state) or 0.0}
    return figures | add_up(rounds)._asdict() | waited, scorer


def train_in_turn(schedule: RoundSchedule) -> tuple[Tensors, list[list[Timed]]]:
    """Do all rounds of a training, one shard after the other. Returns the last mean, and the times round by round."""
    scheme, ends, rounds = schedule.scheme, list[dict[int, Tensors]](), []
    for number in scheme.numbers:
        read = [ends[task] for task in scheme.read_by(number)]
        trained = {
            shard: _train(schedule.bundle(number, shard, *read), scheme.seed(SEED, number, shard))
            for shard in scheme.shards_of(number)
        }
        ends.append({shard: end for shard, (end, _) in trained.items()})
        rounds.append([timed for _, timed in trained.values()])
    return schedule.merged(ends[-1]), rounds


def _train(bundle: Bundle, seed: int) -> tuple[Tensors, Timed]:
    began, ticks, steps = time.process_time(), list[float](), bundle.record.steps
    _, state = run_locally(bundle, seed, 1, lambda *_: ticks.append(time.process_time()))
    rest = time.process_time() - began - (ticks[-1] - ticks[0])
    segments = -(-steps // cheapest_interval(bundle, steps))
    audits = max(DEFAULT_AUDITS, enough_audits(segments, 1, TESTNET.market))
    return state, Timed(np.diff(ticks).tolist(), rest, min(1.0, audits / segments))


def add_up(rounds: Sequence[Sequence[Timed]]) -> Times:
    """Add up a training's times. Tasks of equally wide rounds have the same step time."""
    steps = added = workers = 0.0
    for width in {len(tasks) for tasks in rounds}:
        alike = [timed for tasks in rounds if len(tasks) == width for timed in tasks]
        step = float(np.quantile([seconds for timed in alike for seconds in timed.steps], UNDISTURBED))
        for timed in alike:
            trained, rest = step * (len(timed.steps) + 1), max(0.0, timed.rest - step)
            steps, added = steps + trained / width, added + rest / width
            workers += trained * (1 + timed.audited) + 2 * rest
    return Times(steps, added, workers)


def paths_of(times: dict[str, float]) -> list[float]:
    """Return the critical path in seconds: of steps, with task overhead, and with each preset's block latency."""
    computed = times["steps_s"] + times["added_s"]
    return [times["steps_s"], computed, *(computed + times[name] for name in WAITS)]


def speeds_of(alone: dict[str, float], shared: dict[str, float]) -> list[float]:
    """Return the speed-up of shards on each of these paths."""
    return [theirs / ours for theirs, ours in zip(paths_of(alone), paths_of(shared), strict=True)]


def length_for(speed: float, alone: dict[str, float], shared: dict[str, float]) -> float | None:
    """For how many seconds one trainer must train so that shards in as many rounds are that many times as fast on a
    testnet; None where no length is enough."""
    gained = 1 - speed * shared["steps_s"] / alone["steps_s"]
    ours, theirs = (result["added_s"] + result["waited_s"] for result in (shared, alone))
    return (speed * ours - theirs) / gained if gained > 0 else None


def time_round(width: int, blocks: int, folder: Path) -> dict[str, float]:
    """Seconds of a GPT's step for one trainer and for one of several, and of what a round adds to its steps: the merge,
    and hashing the state."""
    overrides = [f"WIDTH={width}", f"LAYERS={blocks}", "STEPS=2"]
    alone, shared = (
        capture(EXAMPLES / "gpt.py", folder / str(shards), shards=shards, figures=overrides) for shards in (1, SHARDS)
    )
    steps = [time_step(bundle, *programs(bundle)) for bundle in (alone, shared)]
    schedule = RoundSchedule(shared, Scheme(SHARDS, 2, momentum=1.0), folder / "course")
    ends = dict.fromkeys(range(SHARDS), shared.blank_state())
    _, timed = _train(schedule.bundle(1, 0, ends, ends), SEED)
    blank = shared.blank_state()
    return {
        "parameters": sum(tensor.size for name, tensor in blank.items() if name.startswith(MODEL)),
        "state_bytes": sum(tensor.nbytes for tensor in blank.values()),
        "step_s": steps[0],
        "shard_step_s": steps[1],
        "round_s": max(0.0, timed.rest - steps[1]),
    }


def steps_for(speed: float, times: dict[str, float], alone: float = 0.0) -> int | None:
    """Return how many steps a round must have on a testnet for that many times the speed of one trainer, where one does
    a part ``alone`` of all steps first; None where no number is enough."""
    begun = times["step_s"] * alone / (1 - alone)  # for each step of a shard
    gained = times["step_s"] + begun - speed * (times["shard_step_s"] + begun)
    if gained <= 0:
        return None
    return math.ceil(speed * (times["round_s"] + seconds_of_round(TESTNET, SHARDS)) / gained)


def compare(case: Case, progress: Progress = silent) -> dict[int, dict[str, float]]:
    """Return a case's results, by the number of shards."""
    results, scorer = dict[int, dict[str, float]](), None
    with tempfile.TemporaryDirectory() as folder:
        for shards in case.shards:
            progress(f"{case.title}, {shards} shard{'s' if shards > 1 else ''}")
            results[shards], scorer = measure(case, shards, scorer, Path(folder) / str(shards))
    return results


def run(quick: bool = False, progress: Progress = silent) -> Report:
    """Each example with 1, 2, 4 and 8 shards, one with long rounds, and rounds by the size of a model."""
    figures, tables = dict[str, Any](), []
    for case in QUICK if quick else CASES:
        results = compare(case, progress)
        figures[case.title] = {str(shards): result for shards, result in results.items()}
        tables += [_table_of_losses(case, results), _table_of_times(case, results)]
    times = []
    for width, blocks in SIZES[:1] if quick else SIZES:
        progress(f"rounds of a GPT of {blocks} blocks, {width} wide")
        with tempfile.TemporaryDirectory() as folder:
            times.append(time_round(width, blocks, Path(folder)))
    figures["rounds"] = times
    return Report("workloads", figures, (*tables, _table_of_rounds(times)))


def _table_of_rounds(results: Sequence[dict[str, float]]) -> Table:
    rows = []
    for result in results:
        needed = [steps_for(speed, result, alone) for speed, alone in TARGETS.values()]
        minutes = [count and count * result["shard_step_s"] / 60 for count in needed]
        rows.append(
            (
                f"{result['parameters'] / 1e6:.1f} million",
                f"{result['step_s']:.3f}",
                f"{result['shard_step_s']:.3f}",
                f"{result['round_s']:.1f}",
                f"{result['state_bytes'] / 1e6:.0f}",
                *(
                    f"{count:,} ({length:.1f} min)" if count and length else "-"
                    for count, length in zip(needed, minutes, strict=True)
                ),
            )
        )
    wanted = [f">{aim}" for aim in TARGETS]
    columns = ("parameters", ">step, s", ">shard step, s", ">merge and hashes, s", ">state, MB", *wanted)
    wait = seconds_of_round(TESTNET, SHARDS)
    return Table(
        f"Steps per round that {SHARDS} shards need on a testnet, which adds {wait:.0f} s per round",
        columns,
        tuple(rows),
    )


def _table_of_losses(case: Case, results: dict[int, dict[str, float]]) -> Table:
    rows = [
        (
            str(shards),
            f"{result['loss']:.4f}",
            f"{result['loss'] / results[1]['loss'] - 1:+.1%}",
            f"{PUBLISHED.get(shards, 0):+.1%}",
            f"{result['accuracy']:.1%}",
        )
        for shards, result in results.items()
    ]
    columns = ("shards", ">held-out loss", ">vs one shard", ">published", ">accuracy")
    return Table(f"{case.title}, {case.steps:,} steps, merged {case.rounds} times", columns, tuple(rows))


def _table_of_times(case: Case, results: dict[int, dict[str, float]]) -> Table:
    alone, rows = results[1], []
    for shards, result in results.items():
        paths = [
            f"{path:.1f} s, {speed:.2f} x"
            for path, speed in zip(paths_of(result), speeds_of(alone, result), strict=True)
        ]
        lengths = [f"{s / 3600:.1f} h" if (s := length_for(speed, alone, result)) else "-" for speed in (1, 3)]
        rows.append((str(shards), f"{result['workers_s']:.1f}", *paths, *lengths))
    path_columns = (">steps", ">with merges", ">on a development chain", ">on a testnet", ">break-even", ">threefold")
    title = f"{case.title}: critical path, and the single-worker time above which shards are faster on a testnet"
    return Table(title, ("shards", ">all workers, s", *path_columns), tuple(rows))

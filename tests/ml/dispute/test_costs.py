"""Disputes about odd programs, many at once: the reference's moves, no further replays, and bounded memory."""

from __future__ import annotations

import multiprocessing
import random
import resource
import sys
from collections import Counter
from concurrent.futures import ProcessPoolExecutor
from dataclasses import replace as change
from pathlib import Path
from typing import Any, cast

import pytest

from solvent.bench.market.harness.tasks import TaskTerms, build_task
from solvent.ml.dispute import Challenger, Defender, fast_tracer, scratch, stored_trees, tracer
from solvent.ml.dispute.costs import DISPUTES, compute_overhead, count_longest_recipe
from solvent.ml.dispute.reference import Inputs, ReferenceTracer
from solvent.ml.exact.kernels import CpuMachine
from solvent.ml.training.replay import StepRunner
from solvent.ml.workers.audit.dispute_loop import Turn
from solvent.runtime.codec import replace
from solvent.runtime.dispute.game import turn
from solvent.runtime.dispute.moves import Party
from solvent.runtime.pallets.disputes import Dispute
from solvent.runtime.pallets.tasks import compute_footprint
from solvent.runtime.vm.program import Node
from solvent.runtime.vm.recipes import element_recipe
from tests.ml.dispute.odd_programs import BATCH, NEXT_STATE, RATE, STATE, OddTask, Shape, Target, dot, long_sums

NEGATION = Node("neg", (), (STATE,))


def find_longest(task: OddTask) -> int:
    """Return the last value with the longest recipe."""
    values = reversed(range(len(task.checked.values)))
    return max(values, key=lambda value: element_recipe(task.checked, task.claims[0].job, 0, value, 0).length)


def list_targets(task: OddTask) -> list[Target]:
    """Return disputes about the longest sum, each kind of input, and the pack, in all segments and in two steps."""
    values = (find_longest(task), STATE, BATCH, RATE, NEXT_STATE, len(task.checked.values))
    steps = task.workload.steps
    segments = range(len(task.claims))
    return [Target(segment, steps - n % 2, value) for n, value in enumerate(values) for segment in segments]


@pytest.fixture
def small_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    """Send everything to the disk, in many pages."""
    monkeypatch.setattr(scratch, "MEMORY_BYTES", 0)
    monkeypatch.setattr(scratch, "FREE_BYTES", 0)
    monkeypatch.setattr(scratch, "PAGE_RECORDS", 2)
    monkeypatch.setattr(stored_trees, "PAGE_LEVELS", 1)
    monkeypatch.setattr(tracer, "SHORT_GROUPS", 1)


def build_reference(task: OddTask, segment: int) -> ReferenceTracer:
    samples = [(sample.tobytes(),) for sample in task.inputs.fields["x"]]
    inputs = Inputs({"w": task.states[segment]["w"].tobytes()}, samples, task.inputs.scalars.tobytes())
    return ReferenceTracer(task.checked, task.claims[segment].job, inputs)


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["batch_matmul-stored", "log_softmax-scheduled"])
@pytest.mark.parametrize("recompute", [False, True], ids=["stored", "scheduled"])
@pytest.mark.parametrize("operator", long_sums(1))
def test_simultaneous_disputes_get_the_moves_of_the_reference(
    operator: str, recompute: bool, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    task = OddTask(change(long_sums(140)[operator], recompute=recompute), segments=2)
    references = [build_reference(task, segment) for segment in range(2)]
    targets = list_targets(task)
    wanted = task.defend(targets, lambda segment: Defender(references[segment]))
    selections = []
    for target, game, _ in wanted:
        if turn(game) is Party.CHALLENGER:
            lie = replace(game, revealed=(*game.revealed[:-1], bytes(32)), chunk=b"\xff" + game.chunk[1:])
            selections.append((target.segment, lie, Challenger(references[target.segment]).next_move(lie)))
    request.getfixturevalue("small_pages")

    assert task.defend(targets, task.seat(tmp_path, Defender)) == wanted
    challenger_of = task.seat(tmp_path, Challenger)
    for segment, lie, move in selections:
        assert challenger_of(segment).next_move(lie) == move


@pytest.mark.usefixtures("small_pages")
def test_switching_between_disputes_takes_no_replay(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fast_tracer, "MAX_SNAPSHOTS", 0)
    task = OddTask(Shape((dot(200),), steps=5), segments=3)
    calls = Counter[str]()

    def count(name: str) -> None:
        method = getattr(StepRunner, name)

        def counting(*arguments: Any) -> Any:
            calls[name] += 1
            return method(*arguments)

        monkeypatch.setattr(StepRunner, name, counting)

    count("advance")
    count("step")
    task.defend(list_targets(task), task.seat(tmp_path, Defender))
    assert calls["step"] == 3 * 2
    assert calls["advance"] <= 3 * (5 + 4 + 3)  # each segment, and what comes before its steps 5 and 4


@pytest.mark.parametrize("recompute", [False, True], ids=["stored", "scheduled"])
def test_no_move_that_is_sent_with_others_replays(
    recompute: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    task = OddTask(Shape((dot(100),), recompute=recompute), segments=2)
    targets = list_targets(task)
    moves = task.defend(targets, task.seat(tmp_path, Defender))
    seats = {Party.DEFENDER: task.seat(tmp_path, Defender), Party.CHALLENGER: task.seat(tmp_path, Challenger)}
    runs = []
    run = CpuMachine.run
    monkeypatch.setattr(CpuMachine, "run", lambda *arguments: (runs.append(1), run(*arguments)))
    for target, game, _ in moves:
        runs.clear()
        seats[turn(game)](target.segment).next_move(game)
        assert not runs or Turn(0, cast(Dispute, None), game, recompute).takes_replay, game.phase


def test_disputes_are_won_with_a_full_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scratch, "MEMORY_BYTES", 0)
    monkeypatch.setattr(scratch, "FREE_BYTES", 1 << 62)
    task = OddTask(Shape((dot(1100),), steps=3), segments=2)
    task.defend(list_targets(task), task.seat(tmp_path, Defender))


def read_data_bytes() -> int:
    (line,) = (line for line in Path("/proc/self/status").read_text().splitlines() if line.startswith("VmData"))
    return int(line.split()[1]) * 1024


def play_within_bound(shape: Shape, segments: int, folder: Path) -> None:
    """Play both sides in a process that has only the task's footprint and overhead to spare."""
    warm = OddTask(Shape(recompute=shape.recompute))  # imports and the kernels' self-test belong to the program
    warm.defend(list_targets(warm), warm.seat(folder, Defender))
    task = OddTask(shape, segments)
    targets = list_targets(task)
    spec = replace(build_task(TaskTerms(), {}).spec, data=task.workload.data, scalar_rows=segments * shape.steps)
    footprint = compute_footprint(spec, [task.checked], recompute=shape.recompute)
    bound = footprint.memory + compute_overhead([task.workload])
    resource.setrlimit(resource.RLIMIT_DATA, (read_data_bytes() + bound, resource.RLIM_INFINITY))

    moves = task.defend(targets, task.seat(folder, Defender))
    challenger_of = task.seat(folder, Challenger)
    for target, game, _ in moves:
        challenger_of(target.segment).next_move(game)


def draw_shape(seed: int) -> tuple[Shape, int]:
    """Return a job that is odd in several ways at once, and its number of segments."""
    draw = random.Random(seed)
    terms = 1 << draw.randrange(6, 15)
    shape = draw.choice(list(long_sums(terms).values()))
    shape = change(
        shape,
        nodes=shape.nodes + (NEGATION,) * draw.choice((0, 200)),
        steps=draw.choice((2, 3, 70)),
        samples=draw.choice((1, 1000, 1 << 20)),
        batch=draw.choice((1, 3)),
        recompute=draw.random() < 0.5,
    )
    return shape, draw.choice((1, 3))


ODD_TASKS = {
    "long sum": (Shape((dot(1 << 17),)), 1),
    "long sum, scheduled": (Shape((dot(1 << 17),), recompute=True), 1),
    "many samples": (Shape(samples=1 << 21), 2),
    "large batch": (Shape(samples=1 << 18, batch=1 << 19), 1),
    "long segment": (Shape(steps=40_000, samples=50_000), 1),
    "many values": (Shape((NEGATION,) * 16_000), 1),
    "many segments": (Shape(width=1 << 20, steps=3), DISPUTES),
    "many segments, scheduled": (Shape(width=1 << 20, steps=3, recompute=True), DISPUTES),
} | {f"drawn {seed}": draw_shape(seed) for seed in range(8)}


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["many segments"])
@pytest.mark.skipif(sys.platform != "linux", reason="RLIMIT_DATA counts all private memory only on Linux")
@pytest.mark.parametrize("name", ODD_TASKS)
def test_disputes_stay_within_the_memory_that_a_worker_reserves(name: str, tmp_path: Path) -> None:
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        pool.submit(play_within_bound, *ODD_TASKS[name], tmp_path).result()


@pytest.mark.parametrize("operator", long_sums(1))
def test_a_long_sum_counts_in_every_operator(operator: str) -> None:
    assert count_longest_recipe(long_sums(1 << 20)[operator].check()) >= 1 << 20

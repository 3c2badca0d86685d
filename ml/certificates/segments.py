"""Running the segments of certified tasks on this machine, and what that takes."""

from __future__ import annotations

import sys
from collections.abc import Callable, Container, Iterable, Sequence
from dataclasses import dataclass

from solvent.certificates.evidence import InvalidCertificate, count, show_hash
from solvent.certificates.records import Certified, SettledTask
from solvent.certificates.tokens import validate_counter
from solvent.certificates.validation import validate_programs
from solvent.formats.rollouts import FOREIGN_TOKENS
from solvent.machine.resources import available_memory
from solvent.machine.sizes import format_size
from solvent.ml.certificates.program_costs import count_read_rows, count_rows, measure_lent, measure_memory
from solvent.ml.exact.backend import Backend
from solvent.ml.exact.step_executor import StepExecutor
from solvent.ml.progress import stage
from solvent.ml.training.hashing import compute_state_root, hash_tensors
from solvent.ml.training.large_arrays import read_ahead
from solvent.ml.training.replay import Inputs, StepRunner, keep_unchanged
from solvent.ml.training.tensors import Tensors
from solvent.ml.training.weights.start_weights import find_taken
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.pallets.tasks.spec import segment_count, segment_job
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.job import Job
from solvent.runtime.vm.plan import StepPlan, StepPrograms, count_runs

STATE_COPIES = 3
"""The states that a replay holds besides the executor's: the first one, and a segment's start and end."""
IS_BROWSER = sys.platform == "emscripten"
"""A browser maps a file by copying it into memory."""
StepListener = Callable[[Tensors], object]
"""Takes the metrics of a step that has run."""


class CannotReplay(SolventError):
    """A replay lacks an input or memory, or the task is not exact. This says nothing against the certificate."""


@dataclass(frozen=True)
class TaskReplay:
    """Consecutive ``segments`` of a task, and a function that loads its inputs."""

    certified: Certified
    task: SettledTask
    segments: range
    load: Callable[[], Inputs]

    @property
    def reaches_end(self) -> bool:
        """Whether it ends in the task's final state."""
        return self.segments.stop == self.task.segments.stop

    @property
    def training_steps(self) -> int:
        """How many steps it runs, without the initialization."""
        spec = self.task.spec
        return min((self.segments.stop - 1) * spec.checkpoint_interval, spec.steps) - self._skipped_steps

    @property
    def _skipped_steps(self) -> int:
        return max(self.segments.start - 1, 0) * self.task.spec.checkpoint_interval

    def get_programs(self, segment: int) -> StepPrograms:
        """Return the programs that a segment chooses from. `measure_work` has validated that they fit together."""
        plan = self._get_plan(segment)
        return StepPrograms(tuple(check_bytes(self.certified.programs[root]) for root in plan.programs), plan.order)

    def count_runs(self, segment: int) -> dict[bytes, int]:
        """Return, by root, how often it runs each program of the initialization (segment 0) or else of the training."""
        plan = self._get_plan(segment)
        first_step = self.task.spec.first_step + self._skipped_steps
        steps = self.training_steps if segment else 1
        return {root: count_runs(plan.order, index, first_step, steps) for index, root in enumerate(plan.programs)}

    def _get_plan(self, segment: int) -> StepPlan:
        spec = self.task.spec
        return self.certified.get_plan(spec) if segment else StepPlan((spec.init_program,), b"\0")


@dataclass(frozen=True)
class Work:
    """What a replay takes: ``operations`` are scalar ones, and ``memory`` is the peak in bytes.

    Steps and ``samples``, which count once for each batch that has them, take time even without any operation.
    The ``mapped`` bytes of frozen weights take no memory of their own, but are read from disk if they do not fit.
    """

    segments: int = 0
    steps: int = 0
    operations: int = 0
    memory: int = 0
    samples: int = 0
    mapped: int = 0

    def __add__(self, later: Work) -> Work:
        return Work(
            self.segments + later.segments,
            self.steps + later.steps,
            self.operations + later.operations,
            max(self.memory, later.memory),
            self.samples + later.samples,
            max(self.mapped, later.mapped),
        )

    def __str__(self) -> str:
        gflop = self.operations / 1e9
        amount = f"{gflop:,.1f}" if gflop >= 0.1 else "under 0.1"
        mapped = f", plus {format_size(self.mapped)} mapped from disk" if self.mapped > self.memory else ""
        return (
            f"{count(self.segments, 'segment')}: {count(self.steps, 'program run')} on "
            f"{count(self.samples, 'sample')}, {amount} GFLOP, and about {format_size(self.memory)} of memory{mapped}"
        )


def require_replayable(certified: Certified, task: SettledTask, segments: range) -> None:
    """Raise `CannotReplay` unless the result of these segments can be computed and compared."""
    if task.spec.mode != tasks.EXACT:
        raise CannotReplay(f"task {show_hash(task.id)} is tolerant, so a replay would not give the same bits")
    if certified.withholds_programs:
        raise CannotReplay(
            "the certificate withholds its step programs. Its publisher can add them and the rows with "
            "include_data=True. Otherwise pass a --task that gives both"
        )
    if "programs" in certified.list_lacking(task):
        raise CannotReplay(f"the certificate lacks the programs of task {show_hash(task.id)}")
    if not task.checkpoints and segments.stop < task.segments.stop:
        raise CannotReplay("the certificate lacks the checkpoint roots, so only `--replay all` can be compared")


def measure_work(replays: Sequence[TaskReplay], kept_states: int = 0) -> Work:
    """Validate the programs of one certificate's replays, and return their work, without allocating its memory.

    Call it before running them, and after the cheaper checks of all of them.

    :param kept_states: How many final states of other tasks wait for a merge meanwhile.
    :raises InvalidCertificate: A task's programs are invalid, or do not fit its spec.
    :raises CannotReplay: The memory is not available.
    """
    work = Work()
    runs: dict[bytes, Work] = {}
    certified = replays[0].certified
    roots = {root for replay in replays for root in certified.list_programs(replay.task.spec)}
    with stage("checking", len(roots), "programs") as advance:
        validate_programs(certified, [replay.task for replay in replays], on_checked=advance)
    computed: set[str] = set()
    with stage("planning", len(replays), "tasks") as advance:
        for done, replay in enumerate(replays, 1):
            for segments in _group_by_program(replay):
                work += Work(len(segments))
                # A program that these steps never run counts too: the executor has room for all.
                for root, steps in replay.count_runs(segments[0]).items():
                    if root not in runs:
                        program = check_bytes(certified.programs[root])
                        runs[root] = _measure_run(program, kept_states, computed)
                        if 0 in segments:
                            computed |= {name for name, _, _ in program.state} - find_taken(program)
                    run = runs[root]
                    work += Work(0, steps, steps * run.operations, run.memory, steps * run.samples, run.mapped)
            advance(done)
    available = available_memory()
    if work.memory > available:
        where = "in a browser, so run `solvent verify` instead" if IS_BROWSER else "on this machine"
        raise CannotReplay(f"it takes {work}, but only {format_size(available)} is available {where}")
    return work


def _measure_run(program: CheckedProgram, kept_states: int, computed: Container[str]) -> Work:
    mapped = 0 if IS_BROWSER else measure_lent(program, computed)
    memory = measure_memory(program, STATE_COPIES + kept_states) - mapped
    samples = count_read_rows(program, count_rows(program))
    return Work(steps=1, operations=program.gas, memory=memory, samples=samples, mapped=mapped)


def _group_by_program(replay: TaskReplay) -> Iterable[range]:
    segments = replay.segments
    groups = (segments[:1], segments[1:]) if 0 in segments else (segments,)
    return [group for group in groups if group]


def run_segments(replay: TaskReplay, state: Tensors, backend: Backend, on_step: StepListener) -> Tensors:
    """Replay segments from ``state``, compare each end with its certified root, and return the last.

    Those roots are only the chain's word. The caller must compare the last state with whatever it reports on.

    :raises InvalidCertificate: A segment ends in another state.
    :raises CannotReplay: This machine does not compute the same state twice.
    """
    task = replay.task
    inputs = replay.load()
    read_ahead(state.values(), available_memory())
    roots = task.checkpoints or (*[b""] * (segment_count(task.spec) - 1), task.task.final_root)
    for segments in _group_by_program(replay):
        programs = replay.get_programs(segments[0])
        executor = StepExecutor(programs, backend=backend)
        runner = StepRunner(programs, segment_job(task.spec, roots, segments[0]), inputs, executor=executor)
        for segment in segments:
            job = segment_job(task.spec, roots, segment)
            end = _run_job(runner, job, state, on_step)
            if roots[segment] and (root := compute_state_root(end)) != roots[segment]:
                del end
                place = f"segment {segment} of task {show_hash(task.id)}"
                # Faulty memory at the reader must not accuse the publisher.
                if compute_state_root(_run_job(runner, job, state, lambda _: None)) != root:
                    raise CannotReplay(f"this machine gave two different results for {place}, so try another")
                raise InvalidCertificate(f"the replay differs after {place}: the certificate has a false result")
            if FOREIGN_TOKENS in end:  # a later task may have dropped the counter
                validate_counter(hash_tensors({FOREIGN_TOKENS: end[FOREIGN_TOKENS]})[FOREIGN_TOKENS])
            state = end
        executor.release()
    return state


def _run_job(runner: StepRunner, job: Job, start: Tensors, on_step: StepListener) -> Tensors:
    runner.load(start)
    for step in range(job.first_step, job.first_step + job.steps):
        on_step(runner.advance(step))
    return runner.state(keep_unchanged(runner.steps.first, start, job.steps))

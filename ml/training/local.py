"""Local runs of a compiled task, with a solver's programs, kernels and data order, but no chain.

The seed of the initial weights and of the data order are given, so two machines that run the same bundle with the same
seed end in the same state root.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

import numpy as np

from solvent.formats.step_programs import find_largest
from solvent.ml.exact.devices import open_backend
from solvent.ml.exact.executor import Executor
from solvent.ml.exact.instructions import build_instruction
from solvent.ml.exact.placement import place_compactly
from solvent.ml.exact.step_executor import StepExecutor
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.hashing import compute_state_root
from solvent.ml.training.job import JobInputs, compute_scalars_root, run_segment
from solvent.ml.training.replay import Inputs
from solvent.ml.training.tensors import Tensors
from solvent.ml.training.updates import choose_order
from solvent.ml.training.weights.start_weights import Weights, describe_weights
from solvent.runtime.codec import replace
from solvent.runtime.commitments import EMPTY_STATE_ROOT
from solvent.runtime.pallets.tasks.outlines import PLAN
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.pallets.tasks.required_version import UPLOADED_START
from solvent.runtime.trees import hash_tagged
from solvent.runtime.vm.check import CheckedProgram, check_program, decode_program
from solvent.runtime.vm.gas import gas_units, step_time
from solvent.runtime.vm.job import DataSource, Job
from solvent.runtime.vm.plan import StepPrograms
from solvent.runtime.vm.schedule import prefers_recomputation, require_schedule

OPERATIONS_PER_SECOND = 1e10
"""A typical core's scalar operations per second, to decide whether a step is short enough to time."""
LONGEST_STEP = 20.0
"""The estimated seconds per step above which a step is not timed."""
TIMED_SECONDS, TIMED_STEPS = 0.5, 4
"""How long, and how many steps at least, a program is timed."""


@dataclass(frozen=True)
class Outline:
    """A summary of a compiled task.

    Gas is in units, and memory in bytes. ``seconds`` are for one core of this machine: measured, or estimated from gas
    if ``timed`` is false. The task needs runtime version ``rules`` or later, which introduced ``newest``. Of several
    step programs, ``operators``, ``nodes`` and ``gas_of_step`` describe the most expensive one.
    """

    operators: dict[str, int]
    nodes: int
    program_bytes: int
    init_bytes: int
    distinct_nodes: int
    """Nodes of all programs that differ from all earlier ones in operator, attributes or types, and so cost more."""
    memory: int
    state: int
    gas_of_step: int
    gas: int
    seconds: float
    timed: bool
    samples: int
    batch_size: int
    steps: int
    rules: int
    newest: str
    compared_steps: int
    """The number of steps on which the program matched PyTorch; 0 if it was not compared."""
    data_note: str
    """A note on the inferred target; empty if the user specified it."""
    comparison_note: str
    """A note on how the comparison's PyTorch run differed from the user's code, if it did."""
    weights: Weights
    """Which initial weights are uploaded, and which are drawn from the task's seed."""
    difference: str = ""
    """How many updates are known to differ from PyTorch's, and why; empty if none is."""
    assumption: str = ""
    """What the user's own loop is assumed to do; empty if nothing."""
    step_programs: int = 1
    """The number of programs among which the steps choose, one for each shape of a batch."""


def outline(bundle: Bundle) -> Outline:
    """Summarise a task's requirements. Runs a few steps to time it."""
    record = bundle.record
    steps, init = bundle.programs, check_bytes(record.init)
    train = find_largest(steps)
    weights = describe_weights(init)
    newest = max(program.newest for program in (*steps.programs, init))
    newest = max([newest, *([UPLOADED_START] if weights.brought else []), *([PLAN] if steps.plan else [])])
    operators: dict[str, int] = {}
    for node in train.program.nodes:
        operators[node.op] = operators.get(node.op, 0) + 1
    timed = bundle.has_weights and step_time(train) / OPERATIONS_PER_SECOND < LONGEST_STEP
    step = time_step(bundle, train, init) if timed else step_time(train) / OPERATIONS_PER_SECOND
    return Outline(
        operators=dict(sorted(operators.items(), key=lambda entry: (-entry[1], entry[0]))),
        nodes=len(train.program.nodes),
        program_bytes=len(record.train),
        init_bytes=len(record.init),
        distinct_nodes=sum(program.distinct_nodes for program in (*steps.programs, init)),
        memory=_measure_memory(steps),
        state=sum(kind.bytes for _, _, kind in train.state),
        gas_of_step=gas_units(train.gas),
        gas=gas_units(bundle.operations) + gas_units(init.gas),
        seconds=step * bundle.operations / max(train.gas, 1),
        timed=timed,
        samples=record.samples,
        batch_size=record.batch_size,
        steps=record.steps,
        rules=newest.since,
        newest=newest.name,
        compared_steps=bundle.compared_steps,
        data_note=bundle.data_note,
        comparison_note=f"{bundle.comparison_note} {bundle.unpadding_note}".strip(),
        weights=weights,
        difference=bundle.difference,
        assumption=bundle.assumption,
        step_programs=len(steps.programs),
    )


def _measure_memory(steps: StepPrograms) -> int:
    """Return the bytes of the largest step."""
    if any(map(prefers_recomputation, steps.programs)):
        return max(require_schedule(program).size for program in steps.programs)
    sizes = []
    for program in steps.programs:
        instructions = [build_instruction(program, node) for node in range(len(program.program.nodes))]
        sizes.append(place_compactly(program, instructions).size)
    return max(sizes)


def programs(bundle: Bundle) -> tuple[CheckedProgram, CheckedProgram]:
    """Return (train, init) of a bundle with one step program. Raises `ProgramError` if it has several."""
    train, init = (check_program(decode_program(data)) for data in (bundle.record.train, bundle.record.init))
    return train, init


OnStep = Callable[[int, Mapping[str, np.ndarray]], None]


def time_step(bundle: Bundle, train: CheckedProgram, init: CheckedProgram) -> float:
    """Measure a step's CPU seconds on one core, excluding the first step, which warms caches."""
    job, inputs = local_job(bundle, train, 0)
    backend = open_backend("cpu", 1)
    executor = Executor(train, backend=backend)
    executor.load(Executor(init, backend=backend).run_step(bundle.start, job, 0, {}, inputs.scalars(0)).state)
    taken: list[float] = []
    while len(taken) <= TIMED_STEPS or sum(taken) < TIMED_SECONDS:
        began = time.process_time()
        step = len(taken) % job.steps
        executor.advance(job, step, inputs.batch(step), inputs.scalars(step))
        taken.append(time.process_time() - began)
    return sum(taken[1:]) / len(taken[1:])


def local_job(bundle: Bundle, train: CheckedProgram | StepPrograms, seed: int) -> tuple[Job, JobInputs]:
    """All steps of a task as one job, and what they read; weights and order follow from the seed."""
    record = bundle.record
    fields = bundle.map_samples()
    table = np.frombuffer(bundle.scalars, "<f4").reshape(record.steps, len(record.scalar_names))
    order = choose_order(record.scalar_names, hash_tagged(b"solvent:local", seed.to_bytes(8, "little")))
    source = DataSource(record.data_root, record.samples, record.fields, order, record.batch_size)
    job = Job(
        program=train.root,
        start=EMPTY_STATE_ROOT,
        first_step=0,
        steps=record.steps,
        seed=seed,
        data=source,
        scalar_names=record.scalar_names,
        scalars_root=compute_scalars_root(table),
        scalar_rows=record.steps,
        noise=0,
    )
    return job, JobInputs(job, fields, table)


@dataclass(frozen=True)
class StepRange:
    """The steps of a bundle's schedule to run, and their start state.

    The state is the init program's input, or the initial state itself if there is no init program.
    """

    first_step: int
    last_step: int
    start: Tensors = field(default_factory=dict)


def run_locally(
    bundle: Bundle, seed: int, threads: int, on_step: OnStep, device: str = "cpu", course: StepRange | None = None
) -> tuple[bytes, Tensors]:
    """Initialise and train, or resume from a state. Returns the final state's root, and the state."""
    job, inputs = local_job(bundle, bundle.programs, seed)
    backend = open_backend(device, threads)
    state = bundle.start if course is None else course.start
    if course is not None:
        job = replace(job, first_step=course.first_step, steps=course.last_step - course.first_step)
        inputs = JobInputs(job, inputs.arrays, inputs.table)
    if bundle.record.init:
        init = check_program(decode_program(bundle.record.init))
        state = Executor(init, backend=backend).run_step(state, job, 0, {}, inputs.scalars(0)).state
    state = run_segment(StepExecutor(bundle.programs, backend=backend), inputs, state, on_step)
    return compute_state_root(state), state


def read_inputs(bundle: Bundle) -> Inputs:
    """Return a bundle's samples, memory-mapped, and its scalars."""
    _, inputs = local_job(bundle, bundle.programs, 0)
    return Inputs(inputs.arrays, inputs.table)

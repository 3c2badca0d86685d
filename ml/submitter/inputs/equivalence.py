"""Decide whether two compiled tasks with different programs are the same training.

Another release of Solvent or PyTorch may compile the same code to another program. So both programs are run on the
exact kernels. A verdict needs evidence, and without it the answer is `Verdict.UNKNOWN`: the caller asks the user.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from enum import Enum
from typing import TYPE_CHECKING, NamedTuple

import numpy as np

from solvent.formats.step_programs import find_largest
from solvent.ml.exact.executor import Executor
from solvent.ml.exact.step_executor import StepExecutor
from solvent.ml.training.bundle import START_FILE, Bundle, hash_weights
from solvent.ml.training.checkpoints.partial_checkpoints import split_listing
from solvent.ml.training.job import JobInputs, run_segment
from solvent.ml.training.local import local_job
from solvent.ml.training.tensor_files import map_file
from solvent.ml.training.tensors import ArtifactError, Tensors
from solvent.runtime import codec
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.vm.gas import step_time

if TYPE_CHECKING:
    from solvent.runtime.pallets.tasks import TaskSpec
    from solvent.runtime.vm.check import CheckedProgram
    from solvent.runtime.vm.types import TensorType

FIRST_STEPS = 3
"""The steps in which different losses prove another training. Later, rounding alone may drive them apart."""
LOSS_TOLERANCE = 1e-2
"""The largest relative difference of two such losses that rounding explains."""
SCALAR_TOLERANCE = 1e-5
"""The largest relative difference of two step scalars, such as learning rates, that rounding explains."""
MAX_OPERATIONS = 50 * 10**9
"""The most scalar operations of a training that is replayed in full, which takes seconds."""
OPTIMIZER_SETTINGS = {"Optimizer", "Learning rate", "Learning rate, peak of the schedule", "Weight decay"}
"""The titles of those `Bundle.hyperparameters` that describe the optimizer."""


class Verdict(Enum):
    """Whether two tasks are the same training."""

    SAME = "same"
    DIFFERENT = "different"
    UNKNOWN = "unknown"


class Replay(NamedTuple):
    """The loss of each step that was run, and the state after the last."""

    losses: list[float]
    state: Tensors


def compare_programs(old: Bundle, new: Bundle, spec: TaskSpec) -> Verdict:
    """Compare two bundles of the same samples and length, from the first weights of ``old`` and the seeds of ``spec``.

    They are the same if the whole training ends in the same bits. They differ if their tensors, their learning rates or
    their first losses do.
    """
    new = new.with_halves(old.halves)
    if new.record.train != old.record.train:  # leaving out padding changes the order of sums
        old = old.padded
        new = new.padded
    try:
        return _compare_by_running(old, new, spec)
    except (OSError, ArtifactError):  # a file of the old one was deleted
        return Verdict.UNKNOWN


def differ_statically(old: Bundle, new: Bundle) -> bool:
    """Return whether two bundles have other tensors or learning rates. It runs neither."""
    return _read_model_types(old) != _read_model_types(new) or scalars_differ(old, new)


def have_same_shapes(old: Bundle, new: Bundle) -> bool:
    """Return whether two bundles may have the same model: they share tensors, and each has one shape in both.

    Another compiler may leave out other tensors, or keep them in another dtype.
    """
    old_types = _read_model_types(old)
    new_types = _read_model_types(new)
    shared = old_types.keys() & new_types.keys()
    return bool(shared) and all(old_types[name].shape == new_types[name].shape for name in shared)


def have_same_optimizer(old: Bundle, new: Bundle) -> bool:
    """Return whether two bundles agree in those of the `OPTIMIZER_SETTINGS` that both have stored."""
    shared = OPTIMIZER_SETTINGS & old.hyperparameters.keys() & new.hyperparameters.keys()
    return all(old.hyperparameters[title] == new.hyperparameters[title] for title in shared)


def have_same_weights(old: Bundle, new: Bundle) -> bool:
    """Return whether two bundles upload the same values in each tensor that both have in one dtype and shape."""
    if old.halves != new.halves:
        old = old.with_halves({})
        new = new.with_halves({})
    try:
        old_roots = old.start_roots
    except ArtifactError:  # the large tensors were pruned from the cache, but the start file lists their roots
        small, large = split_listing(map_file(old.folder / START_FILE))
        old_roots = hash_weights(small) | {entry.name: entry.root for entry in large}
    shared = (name for name, _ in old.start_layout.items() & new.start_layout.items() if name in old_roots)
    return all(old_roots[name] == new.start_roots[name] for name in shared)


def _compare_by_running(old: Bundle, new: Bundle, spec: TaskSpec) -> Verdict:
    if differ_statically(old, new):
        return Verdict.DIFFERENT

    # A few steps can show that the trainings differ.
    start = initialise(old, spec)
    steps = new.record.steps
    old_losses = _run(old, spec, start, min(FIRST_STEPS, steps)).losses
    new_losses = _run(new, spec, start, min(FIRST_STEPS, steps)).losses
    if not np.allclose(old_losses, new_losses, rtol=LOSS_TOLERANCE, atol=1e-6, equal_nan=True):
        if any(map(uses_randomness, (*old.programs.programs, *new.programs.programs))):
            return Verdict.UNKNOWN
        return Verdict.DIFFERENT

    # Only all steps can show that they are the same.
    if old_losses != new_losses or step_time(find_largest(old.programs)) * steps > MAX_OPERATIONS:
        return Verdict.UNKNOWN
    old_replay = _run(old, spec, start, steps)
    new_replay = _run(new, spec, start, steps)
    has_same_weights = _are_equal(old_replay.state, new_replay.state, _read_model_types(old))
    if old_replay.losses == new_replay.losses and has_same_weights:
        return Verdict.SAME
    return Verdict.UNKNOWN


def starts_alike(old: Bundle, new: Bundle, spec: TaskSpec, random: Collection[str] = ()) -> bool:
    """Return whether two bundles produce the same initial state from the seed of ``spec``.

    :param random: the model's tensors that are random in both, and so are not compared.
    """
    if old.halves != new.halves:
        old = old.with_halves({})
        new = new.with_halves({})
    try:
        if old.start_root == new.start_root and old.record.init == new.record.init:
            return True
        old_state = initialise(old, spec)
        new_state = initialise(new, spec)
    except ArtifactError:  # the old weights were pruned from the cache
        return new.start_root == spec.start
    common = old_state.keys() & new_state.keys()
    return _are_equal(old_state, new_state, common - {f"model.{name}" for name in random})


def initialise(bundle: Bundle, spec: TaskSpec) -> Tensors:
    """Return a bundle's initial state, from the seed of ``spec``."""
    inputs = _build_inputs(bundle, spec)
    return Executor(check_bytes(bundle.record.init)).run_step(bundle.start, inputs.job, 0, {}, inputs.scalars(0)).state


def _read_model_types(bundle: Bundle) -> dict[str, TensorType]:
    """Return the types of the model's tensors, by their names in the state."""
    names = {tensor.state for tensor in bundle.record.model_tensors}
    return {name: kind for name, _, kind in bundle.programs.first.state if name in names}


def scalars_differ(old: Bundle, new: Bundle) -> bool:
    """Return whether the two tables of step scalars differ in a column that both have."""
    old_columns = _read_scalar_columns(old)
    new_columns = _read_scalar_columns(new)
    return any(
        not np.allclose(old_columns[name], new_columns[name], rtol=SCALAR_TOLERANCE, atol=0)
        for name in old_columns.keys() & new_columns.keys()
    )


def _read_scalar_columns(bundle: Bundle) -> dict[str, np.ndarray]:
    names = bundle.record.scalar_names
    if not names:
        return {}
    table = np.frombuffer(bundle.scalars, "<f4").reshape(-1, len(names))
    return dict(zip(names, table.T, strict=True))


def uses_randomness(train: CheckedProgram) -> bool:
    """Return whether a step uses random numbers, which another compiler may draw in another order."""
    keys = {value for value, source in enumerate(train.program.inputs) if source.kind == "key"}
    return any(keys.intersection(node.inputs) for node in train.program.nodes)


def _build_inputs(bundle: Bundle, spec: TaskSpec) -> JobInputs:
    """Return the inputs of a local run of the bundle, with the seeds of ``spec``."""
    job, inputs = local_job(bundle, bundle.programs, spec.seed)
    data = codec.replace(job.data, order_seed=spec.data.order_seed)
    return JobInputs(codec.replace(job, data=data), inputs.arrays, inputs.table)


def _run(bundle: Bundle, spec: TaskSpec, start: Tensors, steps: int) -> Replay:
    """Run the first steps from ``start``. Missing optimizer state is zero."""
    losses: list[float] = []
    state = {name: start.get(name, zeros) for name, zeros in bundle.blank_state().items()}
    executor = StepExecutor(bundle.programs)
    inputs = _build_inputs(bundle, spec)
    state = run_segment(executor, inputs, state, lambda _, outputs: losses.append(float(outputs.get("loss", 0))), steps)
    return Replay(losses, state)


def _are_equal(first: Tensors, second: Tensors, names: Iterable[str]) -> bool:
    return all(np.array_equal(first[name], second[name]) for name in names)

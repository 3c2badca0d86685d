"""Decide whether two compiled tasks with different programs are the same training.

Another release of Solvent or PyTorch may compile the same code to another program. So both programs are run on the
exact kernels. A verdict needs evidence, and without it the answer is `Verdict.UNKNOWN`: the caller asks the user.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from enum import Enum
from typing import TYPE_CHECKING, NamedTuple

import numpy as np

from solvent.ml.exact.executor import Executor
from solvent.ml.training.job import JobInputs, run_segment
from solvent.ml.training.local import local_job, programs
from solvent.ml.training.tensors import ArtifactError, Tensors
from solvent.runtime import codec
from solvent.runtime.vm.check import check_program, decode_program
from solvent.runtime.vm.gas import step_time

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle
    from solvent.runtime.pallets.tasks import TaskSpec
    from solvent.runtime.vm.check import CheckedProgram

FIRST_STEPS = 3
"""Steps after which other losses show another training; later, rounding alone may drive them apart."""
LOSS_TOLERANCE, SCALAR_TOLERANCE = 1e-2, 1e-5
"""Relative differences that rounding does not explain."""
MOST_OPERATIONS = 50 * 10**9
"""The most scalar operations of a training that is replayed in full, which takes seconds."""


class Verdict(Enum):
    SAME = "same"
    DIFFERENT = "different"
    UNKNOWN = "unknown"


class Run(NamedTuple):
    losses: list[float]
    state: Tensors


def compare_programs(old: Bundle, new: Bundle, spec: TaskSpec) -> Verdict:
    """Compare two bundles of the same samples and length, from the first weights of ``old`` and the seeds of ``spec``.

    They are the same if the whole training ends in the same bits. They differ if their tensors, their learning rates or
    their first losses do.
    """
    new = new.with_halves(old.halves)
    try:
        if _model_of(old) != _model_of(new) or _scalars_differ(old, new):
            return Verdict.DIFFERENT
        start, steps, trains = initialise(old, spec), new.record.steps, [_train_of(one) for one in (old, new)]
        first = [_run(one, spec, start, min(FIRST_STEPS, steps)) for one in (old, new)]
        if not np.allclose(first[0].losses, first[1].losses, rtol=LOSS_TOLERANCE, atol=1e-6, equal_nan=True):
            return Verdict.UNKNOWN if any(map(_draws, trains)) else Verdict.DIFFERENT
        if first[0].losses != first[1].losses or step_time(trains[0]) * steps > MOST_OPERATIONS:
            return Verdict.UNKNOWN
        ours, theirs = (_run(one, spec, start, steps) for one in (old, new))
    except (OSError, ArtifactError):  # a file of the old one was deleted
        return Verdict.UNKNOWN
    is_same = ours.losses == theirs.losses and _are_equal(ours.state, theirs.state, _model_of(old))
    return Verdict.SAME if is_same else Verdict.UNKNOWN


def starts_alike(old: Bundle, new: Bundle, spec: TaskSpec, random: Collection[str] = ()) -> bool:
    """Return whether two bundles produce the same initial state from the seed of ``spec``, except for the model's
    tensors that are ``random`` in both."""
    if old.halves != new.halves:
        old, new = old.with_halves({}), new.with_halves({})
    try:
        if old.start_root == new.start_root and old.record.init == new.record.init:
            return True
        ours, theirs = initialise(old, spec), initialise(new, spec)
    except ArtifactError:  # the old weights were pruned from the cache
        return new.start_root == spec.start
    return _are_equal(ours, theirs, (ours.keys() & theirs.keys()) - {f"model.{name}" for name in random})


def _train_of(bundle: Bundle) -> CheckedProgram:
    return check_program(decode_program(bundle.record.train))


def _model_of(bundle: Bundle) -> dict[str, object]:
    """Return the types of the model's tensors, by their names in the state."""
    names = {tensor.state for tensor in bundle.record.model_tensors}
    return {name: kind for name, _, kind in _train_of(bundle).state if name in names}


def _scalars_differ(old: Bundle, new: Bundle) -> bool:
    """Return whether the two tables of step scalars differ in a column that both have."""

    def columns(bundle: Bundle) -> dict[str, np.ndarray]:
        names = bundle.record.scalar_names
        return dict(zip(names, np.frombuffer(bundle.scalars, "<f4").reshape(-1, len(names)).T, strict=True))

    ours, theirs = columns(old), columns(new)
    return not all(np.allclose(ours[name], theirs[name], SCALAR_TOLERANCE, 0) for name in ours.keys() & theirs.keys())


def _draws(train: CheckedProgram) -> bool:
    """Return whether a step uses random numbers, which another compiler may draw in another order."""
    keys = {value for value, source in enumerate(train.program.inputs) if source.kind == "key"}
    return any(keys.intersection(node.inputs) for node in train.program.nodes)


def _inputs(bundle: Bundle, spec: TaskSpec) -> JobInputs:
    job, inputs = local_job(bundle, _train_of(bundle), spec.seed)
    job = codec.replace(job, data=codec.replace(job.data, order_seed=spec.data.order_seed))
    return JobInputs(job, inputs.arrays, inputs.table)


def initialise(bundle: Bundle, spec: TaskSpec) -> Tensors:
    """Return a bundle's initial state, from the seed of ``spec``."""
    inputs = _inputs(bundle, spec)
    return Executor(programs(bundle)[1]).run_step(bundle.start, inputs.job, 0, {}, inputs.scalars(0)).state


def _run(bundle: Bundle, spec: TaskSpec, start: Tensors, steps: int) -> Run:
    """Run the first steps from ``start``. Missing optimizer state is zero."""
    losses: list[float] = []
    state = {name: start.get(name, zeros) for name, zeros in bundle.blank_state().items()}
    executor, inputs = Executor(_train_of(bundle)), _inputs(bundle, spec)
    state = run_segment(executor, inputs, state, lambda _, got: losses.append(float(got.get("loss", 0))), steps)
    return Run(losses, state)


def _are_equal(ours: Tensors, theirs: Tensors, names: Iterable[str]) -> bool:
    return all(np.array_equal(ours[name], theirs[name]) for name in names)

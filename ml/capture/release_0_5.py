"""Compiling as release 0.5.0 did, to recognise the tasks that it submitted.

It compiled some trainings to programs that do not train as PyTorch does. Today they get other programs, or are refused.
What is compiled in `compiling_as_0_5` only identifies a task that is paid for: it must not become a new training.

`Fault` and `Quirk` list all differences of its compiler; search for a name to find the code that imitates it. How it
read tables is in `solvent.ml.samples.misreadings`. Later releases get no such mode: see "Changing the compiler" in
CONTRIBUTING.md.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from enum import Enum, unique

from solvent.ml.samples.misreadings import ON_MISREADING

_FAULTS = ContextVar[list[str] | None]("faults", default=None)


class _Difference(Enum):
    @property
    def applies(self) -> bool:
        """Whether the caller must imitate this difference."""
        return is_compiling_as_0_5()


@unique
class Fault(_Difference):
    """A way in which the programs of 0.5.0 differ from PyTorch. Its value is the sentence for the user."""

    # Tracing
    IGNORED_ASSIGNMENT = (
        "The model assigns to a tensor's `.data`. Release 0.5.0 ignored that, so the result differs from PyTorch's if "
        "an assignment ever changes a value."
    )
    LOST_WRITE = (
        "The model writes into {}, a parameter that is not trained. Release 0.5.0 dropped that write after each step, "
        "so the result differs from PyTorch's if it ever changes a value."
    )
    IGNORED_REWIND = (
        "The step rewinds or seeds the random generator, as with {}. Release 0.5.0 ignored that and drew new numbers "
        "each time, so this is not the training that PyTorch runs."
    )
    IGNORED_L1_WEIGHT = "It ignores the `weight` of l1_loss, unlike PyTorch."

    # Lowering
    NAN_WEIGHTS = "With class weights, a batch whose labels are all ignored makes its weights NaN, unlike PyTorch's."
    MISCOUNTED_SCATTER = (
        "The model passes over 2^24 values to masked_scatter. Release 0.5.0 put those beyond that number in wrong "
        "positions, so the result differs from PyTorch's if a mask ever selects them."
    )

    # Optimizers and schedules
    SHARED_COUNT = (
        "Release 0.5.0 counted all updates for parameters under a condition such as `if mask.any()`, whereas {} counts "
        "only those that use a parameter. If any update skipped one of them, the result differs from PyTorch's."
    )
    EARLY_RATE = (
        "Release 0.5.0 gave ASGD each new learning rate one update earlier than PyTorch does, so the result differs "
        "from PyTorch's."
    )
    SHORT_EPOCH = "Release 0.5.0 stepped schedulers after every {:,} batches, whereas an epoch of the loader has {:,}."

    def note(self, *values: object) -> None:
        """Record that the program has this fault. The ``values`` complete its sentence."""
        note_fault(self.value.format(*values))


@unique
class Quirk(_Difference):
    """Any other difference of 0.5.0, which the user is not told. Its value explains it."""

    # Recording and arranging batches
    CHECKS_FEW_SAMPLES = "It read only a few samples to decide whether a loader's samples are fixed."
    NO_STOPS_AT_EPOCHS = "A trainer's stops, which identify a paid training, did not include the starts of epochs."
    PROBES_PRESENT_WEIGHTS = "It probed padding, filling and packing only at the model's present weights."
    PROBES_SHARE_STATE = "The random integers and the buffer writes of one probe could change the next."
    NO_TRIALS = "It did not compare whole arranged updates with the recorded ones."
    NO_MASKED_FILLING = "It never filled a short batch with rows that are masked out."
    KEEPS_BORROWED_LABELS = "Rows that a short batch borrows always kept their labels."

    # Passes, and the model's folder
    KEEPS_TRACED_ORDER = "It had none of the passes after `keep_traced_forms`."
    MARKS_GRADIENT_HOOK = "It marked a model for a hook that only calls requires_grad_. The mark is part of the task."

    # The comparison with PyTorch. `solvent verify --task` must still accept what passed it.
    NO_SCHEDULER_CLOCK = "It did not advance the user's schedulers to the update that it ran."
    SETS_STEP_COUNTS = "It set PyTorch's step counts to the program's, not the reverse, which hid `SHARED_COUNT`."
    COMPARES_FIRST_UPDATES = "It compared only the first updates of a recording."
    MISSES_PARAMETER_HOOKS = "It did not look for a parameter's hook that the program lacks."
    MISSES_CONDITION_EFFECTS = "It missed some effects of `if mask.any()`: skipped steps, kept gradients, buffers."
    MISSES_COUNTERS = "It did not follow Python counters, small arrays or outside tensors to later steps."

    # Evaluations
    SCORES_BY_CONVENTION = "It guessed the output and the target, and did not check them against the model's own loss."
    IGNORES_TRAINING_COLUMNS = "It read a test table without regard to the columns of the training."
    SCORES_PADDED_TARGETS = "It scored the padding of regression targets that differ in length."


@contextmanager
def compiling_as_0_5() -> Iterator[list[str]]:
    """Compile as 0.5.0 did in this block. Yields a list that collects a sentence for each fault of the result."""
    faults: list[str] = []
    token = _FAULTS.set(faults)
    reading = ON_MISREADING.set(note_fault)
    try:
        yield faults
    finally:
        ON_MISREADING.reset(reading)
        _FAULTS.reset(token)


def is_compiling_as_0_5() -> bool:
    """Return whether the caller runs within `compiling_as_0_5`.

    This is for code that stores the mode or passes it on. Code that behaves differently asks a `Fault` or a `Quirk`.
    """
    return _FAULTS.get() is not None


@contextmanager
def withholding_faults() -> Iterator[list[str]]:
    """Yield a list that collects the faults of this block. They count only if they are passed to `note_fault`."""
    if is_compiling_as_0_5():
        with compiling_as_0_5() as faults:
            yield faults
    else:
        yield []


def note_fault(sentence: str) -> None:
    """Record how the program that 0.5.0 compiled differs from PyTorch."""
    faults = _FAULTS.get()
    if faults is not None and sentence not in faults:
        faults.append(sentence)

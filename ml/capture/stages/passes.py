"""Stage 3 of the compiler: the list `PASSES`, which check and rewrite the traced programs.

Each function here says when a pass runs, and on which programs. The rewriting itself is in `solvent.ml.capture.passes`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial

import numpy as np

from solvent.ml.capture.config import CustomStep
from solvent.ml.capture.passes.early_loss import with_early_loss
from solvent.ml.capture.passes.int8 import with_int8
from solvent.ml.capture.passes.quick_gelu import with_quick_gelu
from solvent.ml.capture.passes.reports import with_reports
from solvent.ml.capture.passes.secret_map import require_fresh
from solvent.ml.capture.passes.unpadding import unpad_program
from solvent.ml.capture.passes.unread_rows import without_unread_rows
from solvent.ml.capture.stages.compilation import Compilation
from solvent.ml.capture.trace.half_weights import choose_halves, formats_of
from solvent.ml.capture.trace.program_size import fits_as_well
from solvent.ml.progress import stage
from solvent.ml.training.bundle import (
    list_held_out_rows,
)
from solvent.ml.training.tensors import Tensors
from solvent.ml.training.weights.start_weights import find_untouched
from solvent.runtime.errors import ProgramError
from solvent.runtime.pallets.tasks.programs import check_steps
from solvent.runtime.vm.check import check_program
from solvent.runtime.vm.program import Program

Pass = Callable[[Compilation], None]


def use_quick_gelu(compilation: Compilation) -> None:
    """Replace GELU by its approximation, if the user asked for that."""
    if compilation.config.quick_gelu:
        for own in compilation.by_shape:
            own.captured = with_quick_gelu(own.captured)


def leave_out_unread_rows(compilation: Compilation) -> None:
    """Compute only the rows that a step's results need. Not with int8, which quantizes blocks of rows together."""
    if not compilation.config.int8:
        for own in compilation.by_shape:
            own.rewrite_training(without_unread_rows)


def check_programs(compilation: Compilation) -> None:
    """Check the programs as the chain will, and find the tensors that a step changes."""
    captured = compilation.float32
    step, init, _ = captured.check()
    if captured.others:
        check_steps(captured.encode_steps())
    require_fresh(init, compilation.local_tensors)
    untouched = find_untouched(step)
    compilation.updated = {name for state, name in captured.model_tensors.items() if state not in untouched}


def find_half_weights(compilation: Compilation) -> None:
    """Find the frozen weights that stay in half precision."""
    compilation.halves = choose_halves(compilation.float32, compilation.training.tensors, compilation.wrappers.halves)


def add_int8_form(compilation: Compilation) -> None:
    """Add the program with int8 matmuls, if the user asked for them. The float32 one stays, for the comparison."""
    if compilation.config.int8:
        for own in compilation.by_shape:
            own.int8 = with_int8(own.captured).train


def add_unpadded_form(compilation: Compilation) -> None:
    """Add the program that skips padding, if there is one. Only a recording's batches are known beforehand."""
    config = compilation.config
    # int8 quantizes blocks of tokens together, so it would round the remaining ones differently.
    if config.arrangement is None or config.int8 or isinstance(config.trainer, CustomStep):
        return
    for own in compilation.by_shape:
        # Held-out samples run through the first program.
        held_out = list_held_out_rows(len(own.test), own.batch_size) if own is compilation else []
        own.unpadded = unpad_program(own.captured.train, partial(_read_batches, own, held_out))


def _read_batches(compilation: Compilation, held_out: Sequence[np.ndarray]) -> Iterator[Tensors]:
    order = compilation.step_order
    assert order is not None
    samples = compilation.step_samples
    for rows in order.reshape(-1, compilation.step_rows):
        yield {name: array[rows] for name, array in samples.fields.items()}
    for rows in held_out:
        yield {name: array[rows] for name, array in compilation.test.fields.items()}


def keep_traced_forms(compilation: Compilation) -> None:
    """Keep the programs as they are now. Paid tasks are recognised by them."""
    compilation.traced_forms = compilation.encode_forms()


def schedule_loss_early(compilation: Compilation) -> None:
    """Finish the loss before the backward pass, so that its inputs are freed sooner."""
    for own in compilation.by_shape:
        own.rewrite_training(with_early_loss)


def keep_unreported_forms(compilation: Compilation) -> None:
    """Keep the programs as they are now, for stored tasks and certificates whose programs have no reports."""
    if any(own.captured.reporting is not None for own in compilation.by_shape):
        compilation.unreported_forms = compilation.encode_forms()


def add_reports(compilation: Compilation) -> None:
    """Add the outputs for a trainer's logs, unless a chain could then refuse a program that it takes without them."""
    for own in compilation.by_shape:
        _add_own_reports(own, formats_of(compilation.halves))


def _add_own_reports(compilation: Compilation, formats: Mapping[str, str]) -> None:
    reporting = compilation.captured.reporting
    if reporting is None:
        return
    try:
        traced = check_program(reporting)
    except ProgramError:  # it is beyond the limits
        return

    def add_if_fitting(program: Program) -> Program:
        step = check_program(program)
        extended = with_reports(step, traced)
        fits = fits_as_well(extended, step, compilation.captured.init, formats)
        return extended if fits else program

    compilation.rewrite_training(add_if_fitting)


PASSES: tuple[Pass, ...] = (
    use_quick_gelu,
    check_programs,
    leave_out_unread_rows,
    find_half_weights,
    add_int8_form,
    add_unpadded_form,
    keep_traced_forms,
    schedule_loss_early,
    keep_unreported_forms,
    add_reports,
    # A new pass raises the compiler's version: see "Changing the compiler" in CONTRIBUTING.md.
)
FOR_BUNDLE_ONLY = frozenset(
    {
        check_programs,
        find_half_weights,
        add_int8_form,
        add_unpadded_form,
        keep_traced_forms,
        keep_unreported_forms,
        add_reports,
    }
)
"""The passes that change no node of `Compilation.captured`. A program that is only compared with PyTorch skips them."""


def run_passes(compilation: Compilation) -> None:
    """Run all passes. Raises `SolventError` for a program that the chain would refuse."""
    with stage("checking the program"):
        for run_pass in PASSES:
            run_pass(compilation)

"""Compiling a task file in the way in which the certified training was submitted."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from solvent.certificates import Verified
from solvent.certificates.claims import TRAINING
from solvent.certificates.evidence import NotChecked, quote, require
from solvent.certificates.records import Certified, SettledTask
from solvent.certificates.statement import SCALARS_FILE
from solvent.formats.half_precision import find_halves
from solvent.ml.backend.inputs.kept_bundles import copy_bundle
from solvent.ml.backend.inputs.start_state import with_init
from solvent.ml.certificates.differences import (
    TASK_FILE,
    Comparison,
    find_threads,
)
from solvent.ml.certificates.folder_tensors import map_model
from solvent.ml.certificates.other_compilers import describe_other_compiler
from solvent.ml.certificates.parts import is_cut, list_first_tasks, list_parts
from solvent.ml.certificates.program_comparison import has_sizes, is_same_training
from solvent.ml.certificates.program_costs import count_backed_steps
from solvent.ml.certificates.program_limits import compile_limited, infer_limit
from solvent.ml.certificates.sample_comparison import compare_samples
from solvent.ml.certificates.scalar_draws import read_scalars, read_value, with_scalars
from solvent.ml.certificates.start_comparison import as_submitted, compare_start, has_reinitialized, lacks_halves
from solvent.ml.submitter.errors import CaptureFailed
from solvent.ml.submitter.tasks.task_files import capture
from solvent.ml.training.bundle import RECORD_FILE, Bundle
from solvent.ml.training.precision.half_programs import Formats
from solvent.ml.training.tensors import layout_of
from solvent.runtime.pallets.tasks import TaskSpec

AS_WRITTEN = "as-written"
AS_SCRIPT = "script"
RESIZED = "resized"
"""The scratch folder of a task file that was compiled with the certified steps and batch size."""


def _list_uncut_parts(certified: Certified) -> list[SettledTask]:
    """Return the parts that name the whole training's samples and scalars."""
    return [part for part in list_parts(certified) if not is_cut(certified, part)]


def compile_twice(verified: Verified, file: Path, scratch: Path) -> list[Bundle]:
    """Return what two runs of a file give as a script, where no seed is fixed for it; none if it does not compile."""
    first = scratch / AS_SCRIPT / AS_WRITTEN
    compile_file = _bind_compiler(verified, file, as_script=True)
    try:
        return [
            Bundle.open(first) if (first / RECORD_FILE).exists() else compile_file(first),
            compile_file(scratch / "twice"),
        ]
    except CaptureFailed:
        return []


def _bind_compiler(verified: Verified, file: Path, as_script: bool = False) -> Callable[..., Bundle]:
    """A script or an archive may keep its fresh weights. They are drawn if the certified task drew its own."""
    first = list_first_tasks(verified.certified)[0]
    archive = {"reinitialize": True} if has_reinitialized(verified, first.spec) else None
    threads = find_threads(verified)
    compile_file = partial(capture, file, archive=archive, as_script=as_script, for_verification=True, threads=threads)
    limit = infer_limit(verified, list_parts(verified.certified)[0])

    def compile_as_submitted(*arguments: Any) -> Bundle:
        return as_submitted(verified.certified, first.spec, compile_limited(limit, partial(compile_file, *arguments)))

    return compile_as_submitted


def open_source(verified: Verified, source: Path, scratch: Path) -> Bundle:
    """Open a compiled folder, or compile a task file: as it is, or else with the certified steps and batch size.

    :raises CaptureFailed: The file does not compile.
    """
    last = _list_uncut_parts(verified.certified)[-1]
    omitted = {name: (leaf.dtype, leaf.shape) for name, leaf in verified.weights.omitted.items()}
    halves = find_halves({**layout_of(map_model(verified)), **omitted})
    if source.is_dir():
        bundle = Bundle.open(source)
        if last.is_private:  # the reader's folder must stay as it is
            copy_bundle(bundle, scratch)
            first = list_first_tasks(verified.certified)[0]
            bundle = as_submitted(verified.certified, first.spec, Bundle.open(scratch))
        return bundle.with_halves(halves).with_program(last.spec.program)
    if last.origins:
        bundle = _bind_compiler(verified, source)(scratch).with_halves(halves)
        return _take_drawn_scalars(verified, bundle, source, scratch)
    most_steps = count_backed_steps(verified.folder)
    bundle = _compile_closest(_bind_compiler(verified, source), scratch, last.spec, halves, most_steps)
    comparison = _compare_inputs(verified, bundle)
    # A script keeps what it drew, its casts to half precision round, and its batches follow from its own seed.
    if not comparison.agrees:
        with suppress(CaptureFailed):
            compile_file = _bind_compiler(verified, source, as_script=True)
            as_script = _compile_closest(compile_file, scratch / AS_SCRIPT, last.spec, halves, most_steps)
            if _compare_inputs(verified, as_script).closeness > comparison.closeness:
                bundle = as_script
    return _take_drawn_scalars(verified, bundle, source, scratch)


def _compare_inputs(verified: Verified, bundle: Bundle) -> Comparison:
    comparison = Comparison(bundle, TASK_FILE)
    first = list_parts(verified.certified)[0].spec
    compare_samples(comparison, verified.folder, first)
    if not first.base or lacks_halves(bundle):
        compare_start(comparison, verified, first)
    return comparison


def _take_drawn_scalars(verified: Verified, bundle: Bundle, file: Path, scratch: Path) -> Bundle:
    """Give a bundle the certified values of the one-element weights that its file draws again in each compilation."""
    certified = verified.certified
    first = list_first_tasks(certified)[0]
    init = certified.programs.get(first.spec.init_program)
    if init is None or list_parts(certified)[0].spec.base:  # a start from another training draws nothing
        return bundle
    certified_scalars = read_scalars(init)
    own = read_scalars(bundle.record.init)
    differing = sorted(name for name in own.keys() & certified_scalars.keys() if own[name] != certified_scalars[name])
    if not differing:
        return bundle
    try:
        again = read_scalars(_bind_compiler(verified, file)(scratch / "again").record.init)
    except CaptureFailed:
        return bundle
    drawn = {name: certified_scalars[name] for name in differing if again.get(name, own[name]) != own[name]}
    for name, scalar in drawn.items():
        _confirm_scalar(verified, name, read_value(scalar), bundle.scalar_bounds.get(name))
    return with_init(bundle, with_scalars(bundle.record.init, drawn))


def _confirm_scalar(verified: Verified, name: str, value: float, bounds: tuple[float, float] | None) -> None:
    """Accept an initial value that the task file can draw. The submitter chose it, as it chose the other weights' seed.

    :raises InvalidCertificate: The value is outside the ``bounds`` of the file's distribution.
    """
    findings = verified.findings
    subject = f"initial value {value:.4g} of {quote(name)}"
    if bounds is None:
        findings.doubt(
            TRAINING,
            f"Cannot confirm the {subject}. The task file gives another each time, and it is not a plain random draw "
            "of a trained weight. Set it, or seed PyTorch, in the file that is trained.",
        )
        return
    low, high = bounds
    if not low <= value <= high:
        cause = f"the task file cannot draw the {subject}: it draws from {low:.4g} to {high:.4g}"
        compiler = describe_other_compiler(verified.folder, list_parts(verified.certified))
        require(compiler, cause)
        findings.doubt(TRAINING, f"Cannot confirm the training: {cause}. {compiler}.")
        return
    findings.assumed.append(
        f"The submitter drew the {subject} at random. The task file draws another each time, from {low:.4g} to "
        f"{high:.4g}."
    )


def _compile_closest(
    compile_file: Callable[..., Bundle], scratch: Path, spec: TaskSpec, halves: Formats, most_steps: int
) -> Bundle:
    bundles = []
    for compiled in _compile_variants(compile_file, scratch, spec, most_steps):
        bundle = compiled.with_halves(halves).with_program(spec.program)
        if is_same_training(bundle, spec):
            return bundle
        bundles.append(bundle)
    # None is the certified task. The one with its sizes shows best what differs.
    return next((bundle for bundle in bundles if has_sizes(bundle, spec)), bundles[0])


def _compile_variants(
    compile_file: Callable[..., Bundle], scratch: Path, spec: TaskSpec, most_steps: int
) -> Iterator[Bundle]:
    """Compile a file in the ways in which it may have been submitted. Raises `CaptureFailed` if none works.

    :raises NotChecked: The task has more steps than the file, and than ``most_steps``.
    """
    certified_sizes = (spec.scalar_rows, spec.data.batch_size)
    try:
        bundle = compile_file(scratch / AS_WRITTEN)
    except CaptureFailed:
        if spec.scalar_rows > most_steps:
            raise
        yield compile_file(scratch / RESIZED, *certified_sizes)
        return
    yield bundle
    if spec.scalar_rows > max(most_steps, bundle.record.steps):
        raise NotChecked(
            f"the certified schedule has {spec.scalar_rows:,} steps and the task file {bundle.record.steps:,}, and the "
            f"folder lacks its learning rates. Download {SCALARS_FILE}, or give the file that many steps"
        )
    # A trainer refuses a batch size, and counts optimizer updates, each of which may take several steps.
    updates = max(1, spec.scalar_rows * len(bundle.update_ends) // bundle.record.steps)
    needs_batch_size = bundle.record.batch_size != spec.data.batch_size
    sizes = certified_sizes if needs_batch_size else (updates, None)
    try:
        yield compile_file(scratch / RESIZED, *sizes)
    except CaptureFailed:
        return

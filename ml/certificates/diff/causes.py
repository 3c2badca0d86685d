"""Comparing two trainings: all that decides their result, or else their checkpoints."""

from __future__ import annotations

from collections.abc import Callable
from itertools import groupby

from solvent.certificates.evidence import count, quote
from solvent.certificates.steps import find_ends, show_steps
from solvent.ml.certificates.diff.first_weights import compare_first_weights
from solvent.ml.certificates.diff.programs import compare_programs
from solvent.ml.certificates.diff.report import Report, show_both
from solvent.ml.certificates.diff.rows import compare_rows
from solvent.ml.certificates.diff.schedules import compare_schedules
from solvent.ml.certificates.diff.trainings import Part, Training
from solvent.ml.training.saved_models.input_files import read_environment
from solvent.runtime.codec import replace
from solvent.runtime.pallets import tasks
from solvent.runtime.vm.check import CheckedProgram

DERIVED_SEED = (
    "That is the task's seed. By default, Solvent derives it from the script's seed and from the layers that it draws "
    "again, so scripts with one seed can differ in it. To choose it, pass request=solvent.Request(seed=0), or --seed."
)


def compare_trainings(a: Training, b: Training) -> Report:
    """Return how two trainings differ."""
    report = Report()
    compare_programs(report, a, b)
    compare_rows(report, a, b)
    compare_first_weights(report, a, b)
    _compare_seeds(report, a, b)
    _compare_sizes(report, a, b)
    compare_schedules(report, a, b)
    _compare_parts(report, a, b)
    if not report.causes and (a.spec.program, a.spec.data.root) != (b.spec.program, b.spec.data.root):
        report.add_cause("program", "the same rows and settings are batched or computed differently")
    if report.causes:
        _compare_environments(report, a, b)
    else:
        _compare_checkpoints(report, a, b)
    return report


def _compare_seeds(report: Report, a: Training, b: Training) -> None:
    has_other_order = a.spec.data.order_seed != b.spec.data.order_seed
    is_read = any(_steps_may_draw(one) or (one.spec.init_program and _may_draw(one.init)) for one in (a, b))
    if a.spec.seed != b.spec.seed:
        seeds = show_both(a.spec.seed, b.spec.seed)
        if is_read or has_other_order:
            report.add_cause("seed", seeds + ("; the rows are shuffled differently too" if has_other_order else ""))
            report.remarks.append(DERIVED_SEED)
        else:
            report.remarks.append(f"The seed is {seeds}, but no program reads it.")
    elif has_other_order:
        reason = (
            ", which Solvent derives from the seed and the uploaded weights" if a.spec.start != b.spec.start else ""
        )
        report.add_cause("order", f"the rows are taken in another order{reason}")


def _steps_may_draw(training: Training) -> bool:
    return any(map(_may_draw, training.programs.values()))


def _may_draw(program: CheckedProgram | None) -> bool:
    """Return whether a program reads the seed. One that a folder lacks may do so."""
    if program is None:
        return True
    keys = {value for value, source in enumerate(program.program.inputs) if source.kind == "key"}
    return any(keys.intersection(node.inputs) for node in program.program.nodes)


def _compare_sizes(report: Report, a: Training, b: Training) -> None:
    has_tables = a.scalars is not None and b.scalars is not None
    steps_a, steps_b = _show_steps(a), _show_steps(b)
    # Without its table, a folder counts micro-batches, and the other may count the same ones as fewer steps.
    is_same = steps_a == steps_b or (not has_tables and a.steps == b.steps)
    if not is_same:  # the same steps in other micro-batches are reported with the schedule
        report.add_cause("steps", show_both(steps_a, steps_b))
    if a.spec.data.batch_size != b.spec.data.batch_size:
        report.add_cause("batch size", show_both(f"{a.spec.data.batch_size:,}", f"{b.spec.data.batch_size:,}"))


def _show_steps(training: Training) -> str:
    spec = replace(training.spec, steps=len(training.steps))
    table = None if training.scalars is None else training.scalars.tobytes()
    length = show_steps([spec], find_ends(spec, table))
    return f"{length} after {training.step_name} {spec.first_step:,}" if spec.first_step else length


def _compare_parts(report: Report, a: Training, b: Training) -> None:
    """Report what later parts change. Dividing a training is no difference, unless its parts have other seeds."""
    shared_end = min(a.steps.stop, b.steps.stop)

    def list_changes(training: Training, describe: Callable[[Part], object]) -> list[tuple[int, object]]:
        parts = [part for part in training.parts if part.steps.start < shared_end]
        return [(next(group).steps.start, value) for value, group in groupby(parts, describe)][1:]

    def describe_draws(part: Part) -> object:
        spec = part.task.spec
        return spec.seed, part.steps.start - spec.first_step  # a draw also depends on the task's own step number

    aspects: list[tuple[str, Callable[[Part], object]]] = [
        ("takes the rows in another order", lambda part: part.task.spec.data.order_seed)
    ]
    if _steps_may_draw(a) or _steps_may_draw(b):
        aspects.append(("has other random numbers for dropout", describe_draws))
    for effect, describe in aspects:
        changes_a, changes_b = list_changes(a, describe), list_changes(b, describe)
        if other := [step for step, _ in set(changes_a) ^ set(changes_b)]:
            sizes = show_both(count(len(a.parts), "task"), f"{len(b.parts):,}")
            text = f"{sizes}; the one that starts after {a.step_name} {min(other):,} {effect}"
            report.add_cause("parts", text, step=min(other))

    if _list_cut_inputs(a) != _list_cut_inputs(b):
        for folder, training in (("A", a), ("B", b)):
            if training.cut_parts and (training.rows is None or training.scalars is None):
                report.uncompared.append(f"The rows and learning rates of {folder}'s later tasks: it lacks them.")


def _list_cut_inputs(training: Training) -> list[object]:
    specs = [(part.steps, part.task.spec) for part in training.cut_parts]
    return [(steps, spec.data, spec.scalar_names, spec.scalars_root) for steps, spec in specs]


def _compare_checkpoints(report: Report, a: Training, b: Training) -> None:
    """Report the first state that differs, of those that both trainings have."""
    states_a, states_b = a.list_checkpoints(), b.list_checkpoints()
    shared = sorted(states_a.keys() & states_b.keys())
    step = next((step for step in shared if states_a[step].root != states_b[step].root), None)
    if step is None:
        return
    segments = states_a[step].segment, states_b[step].segment
    agreed = [earlier for earlier in shared if earlier < step]
    if step == a.steps.start:
        text = "the states differ after the initialization, segment 0"
    else:
        text = f"the states differ after {a.step_name} {step:,}, which ends segment {show_both(*segments)}"
        if agreed:
            text += f"; they are equal after {a.step_name} {agreed[-1]:,}" if agreed[-1] else "; they start equal"
    report.add_cause("segment", text, step=step, segments=segments)
    if any(part.task.spec.mode != tasks.EXACT for training in (a, b) for part in training.parts):
        report.remarks.append("A task ran in tolerant mode, in which equal inputs do not give equal bits.")
    elif not report.uncompared:
        report.remarks.append(
            "The inputs are equal, so at most one certificate is right. Run solvent verify --replay all on each folder."
        )


def _compare_environments(report: Report, a: Training, b: Training) -> None:
    stated_a, stated_b = (read_environment(one.verified.folder, one.parts[0].task.id) for one in (a, b))
    if stated_a is None or stated_b is None:
        return
    for package, version in stated_a.versions.items():
        if version != stated_b.versions.get(package, version):
            versions = show_both(quote(version), quote(stated_b.versions[package]))
            report.remarks.append(f"The stated version of {quote(package)} is {versions}.")

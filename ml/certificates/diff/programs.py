"""Comparing two trainings' programs, in the words of the settings that gave them."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from solvent.certificates.evidence import count, quote
from solvent.certificates.plans import find_other_step
from solvent.certificates.weights import MODEL_PREFIX
from solvent.ml.certificates.diff.report import Report, name_lacking, show_both, show_names, show_scope
from solvent.ml.certificates.diff.samples import is_packed
from solvent.ml.certificates.diff.settings import BETA1, BETA2, CLIPPING, DEFAULTS, MOMENTUM, WEIGHT_DECAY, Settings
from solvent.ml.certificates.diff.trainings import Training
from solvent.runtime.codec import replace
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.job import DataSource

SUBJECTS = {BETA1: "betas", BETA2: "betas"}


class _Step(NamedTuple):
    """A step program, and its ``number`` in its training's plan."""

    number: int
    program: CheckedProgram
    settings: Settings


def compare_programs(report: Report, a: Training, b: Training) -> None:
    """Report the settings in which the programs differ, and the programs themselves unless those explain it."""
    if a.spec.program == b.spec.program:
        return
    if None in a.programs.values() or None in b.programs.values():
        lack = name_lacking(*(None if None in one.programs.values() else one for one in (a, b)))
        report.add_cause("program", f"the programs of a step differ: {lack} a readable one")
        return
    roots_a, roots_b = a.plan.programs, b.plan.programs
    is_reshaped = _is_reshaped(a.spec.data, b.spec.data)
    pairs: dict[bytes, bytes] = {}
    if roots_a[0] not in roots_b and roots_b[0] not in roots_a:
        pairs[roots_a[0]] = roots_b[0]
        _compare_first(report, _read_step(a, roots_a[0]), _read_step(b, roots_b[0]), is_reshaped)
    if is_reshaped:
        if len(roots_a) > 1 or len(roots_b) > 1:
            report.uncompared.append("The further step programs and their order, since the batches have other shapes.")
        return
    # Each further program that only one has is compared with the next such one of the other.
    own_a = [root for root in roots_a if root not in roots_b and root not in pairs]
    own_b = [root for root in roots_b if root not in roots_a and root not in pairs.values()]
    for root_a, root_b in zip(own_a, own_b, strict=False):
        pairs[root_a] = root_b
        _compare_further(report, _read_step(a, root_a), _read_step(b, root_b))
    _compare_orders(report, a, b, pairs)


def _compare_orders(report: Report, a: Training, b: Training, pairs: Mapping[bytes, bytes]) -> None:
    """Report another number of programs, and the first step whose programs do not correspond.

    :param pairs: For programs that only A has, those in their places in B.
    """
    if len(a.programs) != len(b.programs):
        report.add_cause("programs", show_both(count(len(a.programs), "step program"), len(b.programs)))
    shared = range(max(a.steps.start, b.steps.start), min(a.steps.stop, b.steps.stop))
    renamed = replace(a.plan, programs=tuple(pairs.get(root, root) for root in a.plan.programs))
    step = find_other_step(renamed, shared, b.plan, shared.start) if shared else None
    if step is not None:
        text = f"the order of the step programs differs, first in {a.step_name} {step + 1:,}"
        report.add_cause("programs", text, step=step + 1)


def _read_step(training: Training, root: bytes) -> _Step:
    program, settings = training.programs[root], training.read_settings(root)
    assert program is not None
    assert settings is not None
    return _Step(training.plan.programs.index(root), program, settings)


def _is_reshaped(a: DataSource, b: DataSource) -> bool:
    # The length of packed rows depends on the batch size, and on which sequences meet in a step.
    is_repacked = is_packed(a) and is_packed(b) and a.fields != b.fields
    return is_repacked or a.batch_size != b.batch_size


def _compare_settings(report: Report, a: Settings, b: Settings) -> bool:
    """Report the settings that differ. Return whether they explain why two programs for one shape do."""
    earlier = len(report.causes)
    _compare_optimizers(report, a, b)
    for setting in sorted(a.values.keys() | b.values.keys()):
        _compare_values(report, setting, a.values[setting], b.values[setting])
    # `compare_schedules` reports why an update reads other step scalars.
    has_cause = len(report.causes) > earlier or a.columns != b.columns
    return has_cause and _has_same_loss(a, b, True)


def _compare_first(report: Report, a: _Step, b: _Step, is_reshaped: bool) -> None:
    is_explained = _compare_settings(report, a.settings, b.settings)
    has_same_model = _list_model(a.program) == _list_model(b.program)
    if is_reshaped:
        is_explained = has_same_model and _has_same_loss(a.settings, b.settings, False)
        if is_explained:
            report.uncompared.append("The numbers in the model and the loss, since the shape of a batch changes some.")
    if not is_explained:
        is_of_update = not is_reshaped and _has_same_loss(a.settings, b.settings, True)
        cause = "an option such as the optimizer's differs" if is_of_update else "the model or the loss differs"
        # With another shape of a batch, the first difference between the programs is only that.
        if not is_reshaped or not has_same_model:
            cause += f"; in the programs of a step, {_describe_programs(a.program, b.program)}"
        report.add_cause("program", cause)


def _compare_further(report: Report, a: _Step, b: _Step) -> None:
    """Report what two further programs add to the differences. They may be for batches of different shapes."""
    found = Report()
    is_explained = _compare_settings(found, a.settings, b.settings)
    names = f"A's step program {a.number} and B's {b.number}"
    for cause in found.causes:
        if cause not in report.causes:
            report.add_cause(cause.subject, f"{cause.text}; that is in {names}", **cause.where)
    if not is_explained and all(cause.subject != "program" for cause in report.causes):
        detail = _describe_programs(a.program, b.program)
        report.add_cause("programs", f"{names} differ, in the shape of their batches or otherwise: {detail}")


def _has_same_loss(a: Settings, b: Settings, has_numbers: bool) -> bool:
    return a.digest_loss(has_numbers) == b.digest_loss(has_numbers) != set()


def _list_model(program: CheckedProgram) -> list[object]:
    return [(name, kind) for name, _, kind in program.start_state if name.startswith(MODEL_PREFIX)]


def _compare_optimizers(report: Report, a: Settings, b: Settings) -> None:
    for folder, own, other in (("A", a, b), ("B", b, a)):
        if alone := sorted(set(own.trained) & other.frozen):
            report.add_cause("frozen weights", f"only {folder} trains {show_names(alone)}", tensors=alone)
    if a.optimizer != b.optimizer:
        report.add_cause("optimizer", show_both(*(_name_optimizer(one) for one in (a, b))))
        return
    values: dict[str, dict[str, tuple[float | None, ...]]] = defaultdict(dict)
    for name in sorted(set(a.trained) & set(b.trained)):
        options = a.by_parameter[name], b.by_parameter[name]
        for setting in options[0] | options[1]:
            values[setting][name] = tuple(one.get(setting, DEFAULTS.get(setting)) for one in options)
    is_scheduled = any(MOMENTUM in columns for one in (a, b) for columns in one.columns.values())
    for setting, pairs in sorted(values.items()):
        # The schedule has the other of the two values.
        has_decay = any("decay" in one.columns[name] for one in (a, b) for name in pairs)
        if (setting == WEIGHT_DECAY and has_decay) or (setting in (BETA1, "momentum") and is_scheduled):
            continue
        if differing := [name for name, (in_a, in_b) in pairs.items() if in_a != in_b]:
            first = pairs[differing[0]]
            alike = [name for name in differing if pairs[name] == first]
            text = show_both(*(_show_values(setting, [] if value is None else [value]) for value in first))
            text = f"{setting} is {text}" if setting in SUBJECTS else text
            report.add_cause(SUBJECTS.get(setting, setting), text + show_scope(alike, len(pairs)))


def _name_optimizer(settings: Settings) -> str:
    is_decoupled = any("decay" in columns for columns in settings.columns.values())
    if is_decoupled and settings.is_adam:
        return settings.optimizer.replace("Adam", "AdamW")
    return settings.optimizer or "another optimizer"


def _compare_values(report: Report, setting: str, a: set[float], b: set[float]) -> None:
    if a != b:
        report.add_cause(setting, show_both(_show_values(setting, a), _show_values(setting, b)))


def _show_values(setting: str, values: Iterable[float]) -> str:
    if setting == "nesterov":
        return str(any(values))
    shown = " and ".join(f"{value:.8g}" for value in sorted(values)[:3])
    if setting == CLIPPING and shown:
        return f"to norm {shown}"
    return shown or ("0" if setting in DEFAULTS else "none")


def _describe_programs(a: CheckedProgram, b: CheckedProgram) -> str:
    for kind, noun in (("state", "tensors"), ("batch", "batches"), ("scalar", "step scalars")):
        read_a, read_b = ({source for source in one.program.inputs if source.kind == kind} for one in (a, b))
        names = sorted({source.name for source in read_a ^ read_b})
        if names := [name for name in names if name.startswith(MODEL_PREFIX)] or names:  # before the optimizer's
            return f"some {noun} have other names or shapes: {show_names(names)}"
    nodes_a, nodes_b = a.program.nodes, b.program.nodes
    for number, (node_a, node_b) in enumerate(zip(nodes_a, nodes_b, strict=False)):
        if node_a.op != node_b.op:
            return f"operation {number:,} is {show_both(quote(node_a.op), quote(node_b.op))}"
        if node_a != node_b:
            return f"operation {number:,}, a {quote(node_a.op)}, has other settings or inputs"
    if len(nodes_a) != len(nodes_b):
        return "there are " + show_both(count(len(nodes_a), "operation"), f"{len(nodes_b):,}")
    return "the same operations have other inputs or outputs"

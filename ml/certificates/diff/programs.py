"""Comparing two trainings' programs, in the words of the settings that gave them."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable

from solvent.certificates.evidence import count, quote
from solvent.certificates.weights import MODEL_PREFIX
from solvent.ml.certificates.diff.report import Report, name_lacking, show_both, show_names, show_scope
from solvent.ml.certificates.diff.samples import is_packed
from solvent.ml.certificates.diff.settings import BETA1, BETA2, CLIPPING, DEFAULTS, MOMENTUM, WEIGHT_DECAY, Settings
from solvent.ml.certificates.diff.trainings import Training
from solvent.runtime.vm.check import CheckedProgram

SUBJECTS = {BETA1: "betas", BETA2: "betas"}


def compare_programs(report: Report, a: Training, b: Training) -> None:
    """Report the settings in which the programs differ, and the programs themselves unless those explain it."""
    if a.spec.program == b.spec.program:
        return
    if a.program is None or b.program is None or a.settings is None or b.settings is None:
        lack = name_lacking(a.program, b.program)
        report.add_cause("program", f"the programs of a step differ: {lack} a readable one")
        return
    earlier = len(report.causes)
    _compare_optimizers(report, a.settings, b.settings)
    for setting in sorted(a.settings.values.keys() | b.settings.values.keys()):
        _compare_values(report, setting, a.settings.values[setting], b.settings.values[setting])
    # The length of packed rows depends on the batch size, and on which sequences meet in a step.
    is_repacked = is_packed(a.spec.data) and is_packed(b.spec.data) and a.spec.data.fields != b.spec.data.fields
    is_reshaped = is_repacked or a.spec.data.batch_size != b.spec.data.batch_size
    if is_reshaped:
        is_explained = _has_same_loss(a.settings, b.settings, False) and _list_model(a.program) == _list_model(
            b.program
        )
        if is_explained:
            report.uncompared.append("The numbers in the model and the loss, since the shape of a batch changes some.")
    else:
        # `compare_schedules` reports why an update reads other step scalars.
        has_cause = len(report.causes) > earlier or a.settings.columns != b.settings.columns
        is_explained = has_cause and _has_same_loss(a.settings, b.settings, True)
    if not is_explained:
        is_of_update = not is_reshaped and _has_same_loss(a.settings, b.settings, True)
        cause = "an option such as the optimizer's differs" if is_of_update else "the model or the loss differs"
        # With another shape of a batch, the first difference between the programs is only that.
        if not is_reshaped or _list_model(a.program) != _list_model(b.program):
            cause += f"; in the programs of a step, {_describe_programs(a.program, b.program)}"
        report.add_cause("program", cause)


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

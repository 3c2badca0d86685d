"""Adding outputs to a training program for the trainer's logs, such as the gradient norm.

The program keeps every node, so no weight can change. What the reports need besides is copied from the traced step.
Other passes have renumbered that step's values, so they are found again by walking back from the outputs of both.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Mapping

from solvent.ml.training.checkpoints.metric_log import REPORT
from solvent.ml.training.updates import GRADIENT_NORM
from solvent.runtime.codec import replace
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.program import Named, Program

MAX_GAS_SHARE = 0.02
"""Reports may add less than this share to the gas of a step."""
SMALL_BYTES = 16 * 1024
"""A value up to this size is kept until the end of the step, so that its reader separates no nodes that run as one."""


def with_reports(step: CheckedProgram, traced: CheckedProgram, gas_share: float | None = None) -> Program:
    """Return a form of a training step with those reports of the ``traced`` step that are cheap enough.

    The reports of the loss are added all or none, since some are the weights of the others.

    :param gas_share: replaces `MAX_GAS_SHARE`.
    """
    matches = _match_values(traced, step)
    reports = {entry.name: entry.value for entry in traced.metrics if entry.name.startswith(REPORT)}
    of_gradients = {name: value for name, value in reports.items() if name == REPORT + GRADIENT_NORM}
    of_loss = {name: value for name, value in reports.items() if name not in of_gradients}

    chosen: dict[str, int] = {}
    for group in (of_loss, of_gradients):
        added = _list_missing_nodes(traced, (chosen | group).values(), matches)
        if sum(traced.node_gas[node] for node in added) < (gas_share or MAX_GAS_SHARE) * step.gas:
            chosen |= group
    return _insert(step, traced, chosen, matches)


def _match_values(traced: CheckedProgram, step: CheckedProgram) -> dict[int, int]:
    """Map values of the traced step to those of another form, as far back from the outputs as both have equal nodes."""
    assert traced.inputs == step.inputs
    matches = {value: value for value in range(len(traced.inputs))}
    pending = []
    for own, others in ((traced.program.state, step.program.state), (traced.metrics, step.metrics)):
        by_name = {entry.name: entry.value for entry in own}
        pending += [(by_name[entry.name], entry.value) for entry in others]
    while pending:
        value, other = pending.pop()
        if value in matches or traced.values[value] != step.values[other]:
            continue
        matches[value] = other
        index, output = traced.producer(value)
        other_index, other_output = step.producer(other)
        if other_index < 0 or output != other_output:
            continue
        node = traced.nodes[index]
        twin = step.nodes[other_index]
        if (node.op, node.attributes, len(node.inputs)) == (twin.op, twin.attributes, len(twin.inputs)):
            pending += zip(node.inputs, twin.inputs, strict=True)
    return matches


def _list_missing_nodes(traced: CheckedProgram, wanted: Collection[int], matches: Mapping[int, int]) -> list[int]:
    """Return in order the nodes of the traced step that compute the wanted values from matched ones."""
    missing: set[int] = set()
    pending = list(wanted)
    while pending:
        value = pending.pop()
        index, _ = traced.producer(value)
        if value not in matches and index not in missing:
            missing.add(index)
            pending += traced.nodes[index].inputs
    return sorted(missing)


def _insert(
    step: CheckedProgram, traced: CheckedProgram, reports: Mapping[str, int], matches: Mapping[int, int]
) -> Program:
    """Return the step with the reports. A node that reads a large value follows its last reader, to save memory."""
    last_readers = {value: index for index, node in enumerate(step.nodes) for value in node.inputs}
    end = len(step.nodes) - 1
    followers: dict[int, list[int]] = defaultdict(list)
    for index in _list_missing_nodes(traced, reports.values(), matches):
        position = end
        match traced.nodes[index].inputs:
            case (source,) if source in matches and traced.values[source].bytes > SMALL_BYTES:
                position = last_readers.get(matches[source], end)
        followers[position].append(index)

    nodes = []
    numbers = {value: value for value in range(len(step.inputs))}
    added: dict[int, int] = {}

    def locate(value: int) -> int:
        return numbers[matches[value]] if value in matches else added[value]

    for index, node in enumerate(step.nodes):
        nodes.append(replace(node, inputs=tuple(numbers[value] for value in node.inputs)))
        for value in step.outputs(index):
            numbers[value] = len(numbers) + len(added)
        for follower in followers.get(index, ()):
            copied = traced.nodes[follower]
            nodes.append(replace(copied, inputs=tuple(map(locate, copied.inputs))))
            for value in traced.outputs(follower):
                added[value] = len(numbers) + len(added)

    state = tuple(Named(entry.name, numbers[entry.value]) for entry in step.program.state)
    outputs = {entry.name: numbers[entry.value] for entry in step.metrics}
    outputs |= {name: locate(value) for name, value in reports.items()}
    metrics = tuple(Named(name, outputs[name]) for name in sorted(outputs))
    return replace(step.program, nodes=tuple(nodes), state=state, metrics=metrics)

"""Views of programs. They read the chain's index where it has one, since checking a program can take a second."""

from __future__ import annotations

from functools import lru_cache
from typing import NamedTuple

from cachetools import LRUCache

from solvent.rpc.answers.tasks import InputJson, NodeJson, PlanJson, PlannedProgramJson, ProgramFiguresJson, ProgramJson
from solvent.rpc.errors import InvalidParameter
from solvent.rpc.param_types import MAX_PAGE
from solvent.rpc.views.render import hex_of
from solvent.rpc.views.scalars import shape_of
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.state import State
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.index import ProgramView
from solvent.runtime.vm.operators import OPERATORS
from solvent.runtime.vm.plan import count_runs

MAX_OUTLINES = 16
STEPS_SHOWN = 256


class Outline(NamedTuple):
    """What a task's view shows of a program. The start is the state that it reads."""

    figures: ProgramFiguresJson
    start_tensors: int
    start_bytes: int
    is_deep: bool


_outlines: LRUCache[bytes, Outline] = LRUCache(MAX_OUTLINES)
"""By root. Clients poll a task, and rendering thousands of tensors takes time."""


def find_outline(state: State, root: bytes) -> Outline | None:
    """Return the outline of a stored program."""
    if not tasks.PROGRAMS.contains(state, root):
        return None
    if root not in _outlines:
        program = tasks.find_program(state, root)
        assert program is not None
        _outlines[root] = _build_outline(program)
    return _outlines[root]


def _build_outline(program: ProgramView) -> Outline:
    summary = program.summary
    tensors = tuple(program.state)
    figures: ProgramFiguresJson = {
        "nodes": summary.nodes,
        "inputs": summary.inputs,
        "values": summary.values,
        "state": [{"name": name, **shape_of(*kind)} for name, _, kind in tensors],
        "parameters": str(sum(kind.elements for _, _, kind in tensors)),
    }
    start_bytes = sum(kind.bytes for _, _, kind in program.start_state)
    return Outline(figures, summary.start_tensors, start_bytes, summary.is_deep)


def render_plan(state: State, spec: tasks.TaskSpec) -> PlanJson | None:
    """Render a task's plan; None if it has one program, or is pruned."""
    plan = tasks.PLANS.get(state, spec.program)
    if plan is None:
        return None
    programs: list[PlannedProgramJson] = []
    for index, root in enumerate(plan.programs):
        summary = tasks.SUMMARIES.get(state, root)
        assert summary is not None
        steps = count_runs(plan.order, index, spec.first_step, spec.steps)
        programs.append(
            {"program": hex_of(root), "nodes": summary.nodes, "operations": str(summary.gas), "steps": steps}
        )
    period = len(plan.order)
    shown = range(spec.first_step, spec.first_step + min(spec.steps, STEPS_SHOWN))
    return {"programs": programs, "order": [plan.order[step % period] for step in shown], "period": period}


def render_program(
    state: State, program_root: bytes, offset: int | None = None, limit: int | None = None
) -> ProgramJson | None:
    """Render a program's graph, or the same range of each of its lists. Raises `InvalidParameter`."""
    program = tasks.find_program(state, program_root)
    if program is None:
        return None
    if offset is not None or limit is not None:
        first = offset or 0
        return _render_range(program, slice(first, first + (MAX_PAGE if limit is None else limit)))
    if program.summary.is_deep:
        size = f"{program.summary.nodes:,} nodes and {program.summary.inputs:,} inputs"
        raise InvalidParameter("limit", f"a program of {size} is too large for one call; pass an offset and a limit")
    return _render_whole(tasks.PROGRAMS.get(state, program_root))


@lru_cache(maxsize=8)
def _render_whole(data: bytes) -> ProgramJson:
    return _render_range(check_bytes(data), slice(None))


def _render_range(program: ProgramView, rows: slice) -> ProgramJson:
    summary = program.summary
    metrics = program.metrics
    return {
        "inputs": [_render_input(program, value) for value in range(summary.inputs)[rows]],
        "nodes": [_render_node(program, number) for number in range(summary.nodes)[rows]],
        "state": [{"name": name, "value": value} for name, value, _ in program.state[rows]],
        "metrics": [{"name": named.name, "value": named.value} for named in metrics[rows]],
        "totals": {
            "inputs": summary.inputs,
            "nodes": summary.nodes,
            "state": summary.tensors,
            "metrics": len(metrics),
            "gas": str(summary.gas),
        },
    }


def _render_input(program: ProgramView, value: int) -> InputJson:
    source = program.inputs[value]
    return {"value": value, "kind": source.kind, "name": source.name, **shape_of(source.dtype, source.shape)}


def _render_node(program: ProgramView, number: int) -> NodeJson:
    node = program.nodes[number]
    application = program.application(number)
    outputs = enumerate(application.outputs, application.first_output)
    if isinstance(program, CheckedProgram):
        gas = program.node_gas[number]
    else:
        gas = sum(OPERATORS[node.op].gas(application, output) for output in range(len(application.outputs)))
    return {
        "node": number,
        "op": node.op,
        "attributes": [str(attribute) for attribute in node.attributes],
        "inputs": list(node.inputs),
        "outputs": [{"value": value, **shape_of(*kind)} for value, kind in outputs],
        "gas": str(gas),
    }

"""The merge graph of data-parallel training: a task's source tasks, and their sources in turn."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from solvent.rpc.answers.tasks import OriginJson
from solvent.rpc.views.render import hex_of
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import proofs, tasks
from solvent.runtime.pallets.proofs.lineage import find_footings
from solvent.runtime.state import State

MAX_ORIGINS = 256
"""The most tasks in one response, those with the fewest merges between first."""


def origins_of(state: State, name: bytes) -> list[OriginJson]:
    """Return the graph of the tasks that a task merged, recursively; empty if it merged none."""
    if not proofs.ORIGINS.get(state, name):
        return []
    rendered, bases, ahead = dict[bytes, OriginJson](), dict[bytes, list[bytes]](), [name]
    while ahead and len(rendered) < MAX_ORIGINS:
        task_id = ahead.pop(0)
        task = tasks.TASKS.get(state, task_id)
        if task_id in rendered or task is None:
            continue
        origins = proofs.ORIGINS.get(state, task_id) or ()
        bases[task_id] = [origin.base for origin in origins]
        ahead += bases[task_id]
        rendered[task_id] = {
            "task": hex_of(task_id),
            "name": tasks.NAMES.get(state, task_id),
            "status": task.status,
            "solver": to_ss58(task.solver) if task.solver else None,
            "steps": task.spec.steps,
            "distance": 0,
            "footing": "proven",
            "madeOf": [{"task": hex_of(origin.base), "tensors": origin.tensors} for origin in origins],
        }
    footings = find_footings(state, list(rendered))
    for task_id, distance in _distances(name, bases).items():
        rendered[task_id]["distance"], rendered[task_id]["footing"] = distance, footings[task_id]
    return list(rendered.values())


def _distances(name: bytes, bases: Mapping[bytes, Sequence[bytes]]) -> dict[bytes, int]:
    """Return how many merges lie between a task and each that it rests on. A merge may read the ends of several rounds:
    the longest way counts, so that the tasks of a round are equally far."""
    order, seen = list[bytes](), {name}

    def visit(task_id: bytes) -> None:
        for base in bases[task_id]:
            if base in bases and base not in seen:
                seen.add(base)
                visit(base)
        order.append(task_id)

    visit(name)
    distance_of = {name: 0}
    for task_id in reversed(order):  # who was made of others comes before these
        for base in bases[task_id]:
            if base in bases and base != name:
                distance_of[base] = max(distance_of.get(base, 0), distance_of[task_id] + 1)
    return distance_of

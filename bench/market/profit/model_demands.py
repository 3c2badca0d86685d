"""Demands for models in the exploit search: the honest submitter's, and the coalition's needless ones."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from solvent.bench.market.harness.chain import Act
from solvent.bench.market.profit.world import LEADER, SUBMITTER, World
from solvent.errors import BlobFailed
from solvent.ml.submitter.errors import NoResult

NEEDLESS = "needless demands"
"""The cheat in which the coalition's submitter demands every model that it can, although it is served."""


def demand_models(world: World, events: Sequence[Any], is_needless: bool) -> Iterator[Act]:
    """Yield the demands that follow a block's events: when a window opens, and after a delivery, as an appeal."""
    market = world.market
    for event in events:
        if type(event).__name__ not in ("WindowOpened", "StateDelivered"):
            continue
        task = market.task(event.task)
        call = world.rules.disputes.DemandState(event.task, world.rules.tasks.segment_count(task.spec), b"")
        demanders = []
        if market.names[task.submitter] == SUBMITTER and not _has_model(world, event.task, call.segment):
            demanders.append(SUBMITTER)
        if is_needless:
            demanders.append(LEADER)
        for who in demanders:
            if market.chain.dry_run(who, call) is None:
                yield who, call
                break


def _has_model(world: World, task_id: bytes, segment: int) -> bool:
    """Return whether the honest submitter can fetch a final state, from its solver or from a committee."""
    market = world.market
    rules = world.rules
    demand = rules.disputes.DEMANDS.get(market.state, rules.disputes.DemandKey(task_id, segment))
    items = rules.blobs.ITEMS.get(market.state, demand.placement) if demand else None
    if items and all(market.connection(SUBMITTER).is_served(item.root) for item in items):
        return True
    try:
        market.final_state(SUBMITTER, task_id)
    except (BlobFailed, NoResult):
        return False
    return True

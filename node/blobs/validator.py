"""A validator's part in data availability: it stores the data, models and demanded states that holders do not.

It needs no flag, bond or account key: the session key signs, without a fee. If a state does not arrive, the node
reports that, and enough such reports slash the solver. So it reports only after it has tried for the whole period.

If not everything fits into the blob store, what is promised comes first, then demanded states (`admit`), and then new
data (`solvent.node.blobs.promises`). The node neither signs for nor reports what waits, and the chain asks again.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

import trio

from solvent.chain.author import Signer
from solvent.node.blobs.holder import BlobHolder, HoldingNode
from solvent.node.blobs.promises import warn_of_space
from solvent.runtime.pallets import blobs, disputes, system, tasks
from solvent.runtime.pallets.blobs import Item, Seat
from solvent.runtime.state import State

STATES = 16
"""States of one solver that a validator fetches at once. A solver that stalls them delays only its own others."""


class DemandedState(NamedTuple):
    """A demanded state of ``size`` bytes that has waited for receipts since block ``since``."""

    since: int
    placement: bytes
    solver: bytes
    size: int


def admit(demands: Sequence[DemandedState], capacity: int) -> list[bytes]:
    """Return the placements to store now within ``capacity`` bytes: the oldest state, then the smallest first.

    Large, slow states thus cannot keep out a small one, and a stream of small ones cannot keep out a large one. All
    validators use this order, so that enough of them work on the same states to decide them.
    """
    fitting = sorted(demand for demand in demands if demand.size <= capacity)
    admitted, taken = list[bytes](), Counter[bytes]()
    for demand in (*fitting[:1], *sorted(fitting[1:], key=lambda demand: demand.size)):
        if demand.size <= capacity and taken[demand.solver] < STATES:
            admitted.append(demand.placement)
            taken[demand.solver] += 1
            capacity -= demand.size
    return admitted


class ValidatorHolder(BlobHolder):
    """The holder for one session key. Mutable: it remembers since when it has been trying to get each state."""

    def __init__(self, node: HoldingNode, signer: Signer, bond: int = 0) -> None:
        super().__init__(node, signer, bond)
        self._fetches = trio.CapacityLimiter(math.inf)
        self._fetching_since: dict[bytes, int] = {}
        """Placement -> the clock height since which nothing on this node has hindered its fetch."""
        self._running: dict[trio.CancelScope, Item] = {}
        self._waiting: set[bytes] = set()
        """Demanded states that were not admitted after the last block."""

    def _look(self, nursery: trio.Nursery) -> None:
        state, key = self._node.ledger.state(), self._signer.public
        since, self._fetching_since = self._fetching_since, {}
        unstored, self._unstored = self._unstored, set()
        signed, due = list[bytes](), dict[bytes, blobs.Placement]()
        for placement_id in blobs.list_validator_seats(state, [key]):
            account, placement = blobs.seat_owner(state, placement_id, key), blobs.PLACEMENTS.get(state, placement_id)
            self._answer_all(nursery, state, account, placement_id)
            if placement is not None and Seat(account, False) in placement.seats:
                due[placement_id] = placement
            elif placement is not None and Seat(account, True) in placement.seats:
                signed.append(placement_id)
        self._judged = {task_id: verdict for task_id, verdict in self._judged.items() if task_id in due}

        lasting = {placement_id for placement_id in (*signed, *due) if blobs.KEEPING.contains(state, placement_id)}
        kept = [placement_id for placement_id in signed if placement_id in lasting]
        self._promises.update(state, kept, {name: placement for name, placement in due.items() if name in lasting})
        states = self._admit_states(state, {*signed, *due} - lasting)
        admitted = {*states, *self._promises.admit(state, sum(states.values()))}
        self._reserve(state, admitted)
        self._restore(nursery, state, kept)
        for scope, item in self._running.items():
            if (item.root, item.size) not in self._reserved:
                scope.cancel()

        for placement_id in due:
            if placement_id in lasting and placement_id not in admitted:
                continue
            missing = self._list_missing(state, placement_id)
            if not missing:
                self._sign(nursery, state, placement_id)
            elif placement_id in admitted and not self._promises.is_paused(state, placement_id):
                self._fetch_all(nursery, placement_id, missing)
                items = blobs.ITEMS.get(state, placement_id) or ()
                if self._is_connected() and unstored.isdisjoint(item.root for item in items):
                    self._fetching_since[placement_id] = since.get(placement_id, system.CLOCK.get(state))
                    self._report(state, placement_id, items)

    def _admit_states(self, state: State, placement_ids: set[bytes]) -> dict[bytes, int]:
        """Return those of these placements that a demand waits for and the store has room for, with their bytes."""
        demands = _list_demanded(state, placement_ids) if placement_ids else []
        capacity = self._promises.measure_space() if demands else 0
        admitted = admit(demands, capacity)
        for demand in demands:
            if demand.size > capacity and demand.placement not in self._waiting:
                warn_of_space(self._node.blobs, f"Demanded state {demand.placement.hex()}", demand.size, capacity)
        self._waiting = {demand.placement for demand in demands}.difference(admitted)
        return {demand.placement: demand.size for demand in demands if demand.placement in admitted}

    async def _fetch(self, item: Item) -> bool:
        """Fetch a blob for as long as its placement is admitted."""
        with trio.CancelScope() as scope:
            self._running[scope] = item
            try:
                return (item.root, item.size) in self._reserved and await super()._fetch(item)
            finally:
                del self._running[scope]
        return False

    def _is_connected(self) -> bool:
        return self._node.is_development or (self._node.peer_count() > 0 and not self._node.is_syncing())

    def _report(self, state: State, placement_id: bytes, items: tuple[Item, ...]) -> None:
        """Report a state as missing, once this node has tried for all the time that its solver has."""
        has_tried = system.CLOCK.get(state) - self._fetching_since[placement_id] >= blobs.compute_time(state, items)
        if has_tried and blobs.may_report(state, self._signer.public, blobs.ReportMissing(placement_id)):
            self._send("report_missing", blobs.ReportMissing(placement_id))


def _list_demanded(state: State, placement_ids: set[bytes]) -> list[DemandedState]:
    """Return those of these placements that a demand waits for."""
    demands = []
    for key, demand in disputes.DEMANDS.items(state):
        placement_id = demand.placement
        if (
            demand.open
            and placement_id in placement_ids
            and (placement := blobs.PLACEMENTS.get(state, placement_id)) is not None
        ):
            size = sum(item.size for item in blobs.ITEMS.get(state, placement_id) or ())
            demands.append(
                DemandedState(placement.since, placement_id, tasks.require_task(state, key.task).solver, size)
            )
    return demands

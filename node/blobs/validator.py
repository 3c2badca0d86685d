"""A validator's part in availability: it holds the demanded states that holders do not.

It needs no flag, bond or account key: the session key signs, without a fee. If a state does not arrive, the node
reports that, and enough such reports slash the solver. So it reports only after it has tried for the whole period.
"""

from __future__ import annotations

import math
from collections import Counter

import trio

from solvent.chain.author import Signer
from solvent.node.blobs.holder import BlobHolder, HoldingNode
from solvent.runtime.pallets import blobs, disputes, system, tasks
from solvent.runtime.pallets.blobs import Item, Seat
from solvent.runtime.state import State

STATES = 16
"""States of one solver that a validator fetches at once. A solver that stalls them delays only its own others."""


class ValidatorHolder(BlobHolder):
    """The holder for one session key. Mutable: it remembers since when it has been trying to get each state."""

    def __init__(self, node: HoldingNode, signer: Signer, bond: int = 0) -> None:
        super().__init__(node, signer, bond)
        self._fetches = trio.CapacityLimiter(math.inf)
        self._trying: dict[bytes, int] = {}
        """Placement -> the clock height since which nothing on this node has hindered its fetch."""

    def _look(self, nursery: trio.Nursery) -> None:
        state, key = self._node.ledger.state(), self._signer.public
        trying, self._trying = self._trying, {}
        hindered, self._hindered = self._hindered, set()
        names, fetched = blobs.list_validator_seats(state, [key]), Counter[bytes]()
        solvers = _find_solvers(state) if names else {}
        for name in sorted(names, key=lambda name: _deadline(state, name)):
            account, placement = blobs.seat_owner(state, name, key), blobs.PLACEMENTS.get(state, name)
            items = blobs.ITEMS.get(state, name) or ()
            self._answer_all(state, account, name)
            if placement is None or Seat(account, False) not in placement.seats:
                continue
            missing = [item for item in items if not self._has(item)]
            if not missing:
                self._send("sign_receipt", blobs.SignReceipt(name))
            elif placement.status == blobs.PlacementStatus.PLACING:
                solver = solvers.get(name, b"")
                fetched[solver] += 1
                if fetched[solver] <= STATES:
                    self._fetch_all(nursery, name, missing)
                if self._is_connected() and hindered.isdisjoint(item.root for item in items):
                    self._trying[name] = trying.get(name, system.CLOCK.get(state))
                    self._report(state, name, items)

    def _is_connected(self) -> bool:
        return self._node.is_development or (self._node.peer_count() > 0 and not self._node.is_syncing())

    def _report(self, state: State, name: bytes, items: tuple[Item, ...]) -> None:
        """Report a state as missing, once this node has tried for all the time that its solver has."""
        has_tried = system.CLOCK.get(state) - self._trying[name] >= blobs.compute_time(state, items)
        if has_tried and blobs.may_report(state, self._signer.public, blobs.ReportMissing(name)):
            self._send("report_missing", blobs.ReportMissing(name))


def _find_solvers(state: State) -> dict[bytes, bytes]:
    """Return the solver of each placement that a demand waits for."""
    demands = ((key.task, demand.placement) for key, demand in disputes.DEMANDS.items(state) if demand.open)
    return {placement: tasks.require_task(state, task).solver for task, placement in demands}


def _deadline(state: State, name: bytes) -> int:
    placement = blobs.PLACEMENTS.get(state, name)
    return placement.deadline if placement else 0

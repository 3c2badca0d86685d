"""The fees that the exploit search's judge does not count as a loss: exactly those of an honest party's own calls.

A call's fee is paid at once or on its job's tab, and a demand or chunk challenge also pays for its answer. Whatever
else reaches the treasury, or is put on a tab by somebody else's call, is a loss. The one exception is what the manual
lets a solver pay for its verifiers' demands.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from itertools import product
from typing import Any, NamedTuple

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.chain import Sent
from solvent.bench.market.profit.world import SUBMITTER, World
from solvent.ml.workers.admission.demand_costs import compute_prepaid_fees
from solvent.runtime.pallets import blobs, disputes
from solvent.runtime.pallets.transaction_payment import prepaid_reason
from solvent.runtime.pallets.workers.bonds import tab_reason
from solvent.runtime.pallets.workers.storage import TABS, Tab

FEE_PER_DEMAND_COST = 10
"""The manual says that verifiers' demands cost a solver at most one part in this many of its fee, or else the listing
fee."""


class AccountTask(NamedTuple):
    """An account's name, and a task that it sends calls about."""

    name: str
    task: bytes


class FeeLedger:
    """Follows the fees of honest parties through one game. Mutable."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.market = world.market
        self.paid = Counter[str]()
        """Name -> the units that it has paid for its own calls."""
        self._tabs = Counter[AccountTask]()
        """The chain's count of a tab's calls after the last block."""
        self._owed = Counter[AccountTask]()
        """The part of a tab that the worker's own calls have added."""
        self._moves = Counter[AccountTask]()
        """The rest of a solver's tab after the last block."""
        self._billed = Counter[AccountTask]()
        """What its verifiers' demands have added to that, up to the manual's limit."""

    def observe(self, events: Sequence[Any], sent: Sequence[Sent]) -> None:
        """Note the calls and events of a block."""
        for extrinsic in sent:
            self.paid[extrinsic.who] += extrinsic.fee
        moves = [event for event in events if type(event).__name__ == "HeldMoved"]
        for extrinsic in sent:
            if extrinsic.ok and extrinsic.who not in self.world.members:
                self._note_call(extrinsic, moves)
        self._note_solvers_bills(sent)
        for job in self._tabs:
            self._tabs[job] = self._read_tab(job)
        for job, move in product(list(self._owed), moves):
            if move.reason == tab_reason(job.task) and move.account == account(job.name):
                self.paid[job.name] += min(move.amount, self._owed.pop(job, 0))

    def _note_solvers_bills(self, sent: Sequence[Sent]) -> None:
        """Note what the verifiers' demands of a block have put on their solvers' tabs."""
        demands = (one.call for one in sent if one.ok and isinstance(one.call, disputes.DemandState))
        demanded = {demand.task for demand in demands if demand.secret}
        for (who, task_id), tab in TABS.items(self.market.state):
            job = AccountTask(self.market.names.get(who, ""), task_id)
            added = tab.moves - self._moves[job]
            self._moves[job] = tab.moves
            if task_id in demanded and who == (task := self.market.task(task_id)).solver:
                limit = max(task.estimate.solver_fee // FEE_PER_DEMAND_COST, task.estimate.listing_fee)
                excused = max(min(added, limit - self._billed[job]), 0)
                self._billed[job] += excused
                self._owed[job] += excused

    def _note_call(self, extrinsic: Sent, moves: list[Any]) -> None:
        """Note what a successful call has paid for its answer, and has put on its tab."""
        name = extrinsic.who
        call = extrinsic.call
        if isinstance(call, disputes.DemandState | blobs.ChallengeChunk):
            self.paid[name] += self._take_prepaid(name, call, moves)
        task = getattr(call, "task", None)
        if task is None:
            return
        job = AccountTask(name, task)
        tab = self._read_tab(job)
        deferred = max(tab - self._tabs[job], 0)
        self._tabs[job] = tab
        if deferred:
            self._owed[job] += deferred

    def _take_prepaid(self, name: str, call: disputes.DemandState | blobs.ChallengeChunk, moves: list[Any]) -> int:
        """Remove a call's payment for its answer from a block's ``moves``, and return it, up to the quoted price."""
        subject = call.task if isinstance(call, disputes.DemandState) else call.placement
        for move in moves:
            if move.reason == prepaid_reason(subject) and move.account == account(name):
                moves.remove(move)
                quoted = compute_prepaid_fees(self.market.connection(SUBMITTER), call)
                return min(int(move.amount), quoted)
        return 0

    def _read_tab(self, job: AccountTask) -> int:
        tab = TABS.get(self.market.state, (account(job.name), job.task)) or Tab()
        return tab.calls

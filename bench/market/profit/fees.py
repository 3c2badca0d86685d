"""The fees that the exploit search's judge does not count as a loss: exactly those of an honest party's own calls.

A call's fee is paid at once or on its job's tab, and a demand or chunk challenge also pays for its answer. Whatever
else reaches the treasury, or is put on a tab by somebody else's call, is a loss.
"""

from __future__ import annotations

from collections import Counter, defaultdict, deque
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.chain import Sent
from solvent.bench.market.profit.findings import COSTLY_DEMANDS, SLACK, Fault
from solvent.bench.market.profit.world import SUBMITTER, World
from solvent.ml.workers.common.demand_costs import compute_prepaid_fees
from solvent.runtime.pallets import blobs, disputes, tasks
from solvent.runtime.pallets.workers.storage import TABS, Tab

TAB_REASON = b"tab:"
"""Starts the reason of the hold through which a tab is paid. The job's id follows."""
PAY_PER_DEMAND_FEE = 4
"""The manual says that the avoidable demands of a full audit cost at most one part in so many of the verifiers' pay,
or else the listing fee. The workers have their own constant, so that they do not set their own limit."""


class Job(NamedTuple):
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
        self._tabs = Counter[Job]()
        """The chain's count of a tab's calls after the last block."""
        self._owed = Counter[Job]()
        """The part of a tab that the worker's own calls have added."""
        self._demand_costs = Counter[Job]()
        self._demanded: dict[Job, set[int]] = defaultdict(set)
        """The segments whose states a verifier has demanded."""

    def observe(self, events: Sequence[Any], sent: Sequence[Sent]) -> None:
        """Note the calls and events of a block."""
        for extrinsic in sent:
            self.paid[extrinsic.who] += extrinsic.fee
        transfers = self._list_transfers(events)
        for extrinsic in sent:
            if extrinsic.ok and extrinsic.who not in self.world.members:
                self._note_call(extrinsic, transfers[extrinsic.who])
        for job in self._tabs:
            self._tabs[job] = self._read_tab(job)
        for event in events:
            if type(event).__name__ == "HeldMoved" and event.reason.startswith(TAB_REASON):
                job = Job(self.market.names[event.account], event.reason.removeprefix(TAB_REASON))
                self.paid[job.name] += min(event.amount, self._owed.pop(job, 0))

    def _list_transfers(self, events: Sequence[Any]) -> dict[str, deque[int]]:
        """Return what each account has transferred to the treasury, in order."""
        transfers: dict[str, deque[int]] = defaultdict(deque)
        for event in events:
            if type(event).__name__ == "Transferred" and event.to == self.world.rules.treasury.ACCOUNT:
                transfers[self.market.names.get(event.source, "")].append(event.amount)
        return transfers

    def _note_call(self, extrinsic: Sent, transfers: deque[int]) -> None:
        """Note what a successful call has paid for its answer, up to the quoted price, and has put on its tab."""
        name = extrinsic.who
        call = extrinsic.call
        prepaid = 0
        if isinstance(call, disputes.DemandState | blobs.ChallengeChunk) and transfers:
            quoted = compute_prepaid_fees(self.market.connection(SUBMITTER), call)
            prepaid = min(transfers.popleft(), quoted)
            self.paid[name] += prepaid
        task = getattr(call, "task", None)
        if task is None:
            return
        job = Job(name, task)
        tab = self._read_tab(job)
        deferred = max(tab - self._tabs[job], 0)
        self._tabs[job] = tab
        self._owed[job] += deferred
        if isinstance(call, disputes.DemandState) and self.world.roles.get(name) == "verifier":
            self._demand_costs[job] += extrinsic.fee + prepaid + deferred
            self._demanded[job].add(call.segment)

    def _read_tab(self, job: Job) -> int:
        tab = TABS.get(self.market.state, (account(job.name), job.task)) or Tab()
        return tab.calls

    def list_costly_demands(self) -> Iterator[Fault]:
        """Yield the full audits in which a verifier has spent more on demands than the manual says. It cannot avoid
        one demand for each share."""
        for job, cost in self._demand_costs.items():
            task = self.market.task(job.task)
            is_full_audit = tasks.options_of(self.market.state, job.task).full_audit
            if not is_full_audit or len(self._demanded[job]) <= task.spec.verifiers:
                continue
            pay = task.spec.verifiers * task.estimate.verifier_fee
            limit = max(pay // PAY_PER_DEMAND_FEE, task.estimate.listing_fee)
            if cost - limit > SLACK:
                yield Fault(COSTLY_DEMANDS, "verifier", cost)

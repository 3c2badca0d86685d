"""The tactic ``outage``: honest workers with a stake are switched off for almost their week.

They may be fined for other jobs meanwhile, so the judge excuses fines. It excuses no lost stake.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Any

from solvent.bench.market.harness.chain import NEVER
from solvent.bench.market.profit.findings import POORER, Fault
from solvent.bench.market.profit.strategies import Strategy
from solvent.bench.market.profit.world import WEEK_SINCE, World
from solvent.bench.report import Progress
from solvent.runtime.pallets import proofs, system
from solvent.runtime.pallets.tasks.duties import FOLLOW_UP, MISSED_MOVE, OPEN_WITNESS
from solvent.runtime.parameters import week_blocks

MISSED = (MISSED_MOVE, FOLLOW_UP.missed, OPEN_WITNESS.missed)
"""Why a verifier is replaced that has used up its week."""


class Outages:
    """Switches each honest worker off at most once in a game, and on again in a new process. Mutable."""

    def __init__(self, world: World, strategy: Strategy, counts: Counter[str], log: Progress) -> None:
        self.world = world
        self.market = world.market
        self.counts = counts
        self.log = log
        self._tactics = [tactic for tactic in strategy.tactics if tactic.kind == "outage"]
        self._returns: dict[str, int] = {}
        """A worker that is away -> the block after which it returns."""
        self._struck: set[str] = set()

    @property
    def next_block(self) -> int:
        """The block after which the next worker returns."""
        return min(self._returns.values(), default=NEVER)

    def observe(self, events: Sequence[Any]) -> list[Fault]:
        """Begin and end outages after a block's events, and return the stakes that they have cost."""
        for name, block in list(self._returns.items()):
            if block <= self.market.number:
                self.log(f"{self.market.number:>7} {name} returns")
                self.counts["outages that lasted until the return"] += 1
                del self._returns[name]
                self.market.set_conduct(name, offline=False)
                self.market.restart(name)
        for tactic in self._tactics if self.world.rules.version >= WEEK_SINCE else ():
            for event in events:
                if type(event).__name__ == tactic.trigger:
                    for name in self._list_staked(event.task, tactic.how):
                        self._switch_off(name, tactic.size)
        faults = [fault for event in events for fault in self._judge(event)]
        if faults:  # refuted verifiers never return, so further outages could leave the task none
            self._tactics.clear()
        return faults

    def _list_staked(self, task_id: bytes, role: str) -> list[str]:
        """Return a task's honest solver, or its honest verifiers that have given their verdicts."""
        board = proofs.AUDITS.get(self.market.state, task_id)
        if board is None:
            return []
        verifiers = [audit.verifier for audit in board.audits if audit.segments]
        accounts = [self.market.task(task_id).solver] if role == "solver" else verifiers
        names = (self.market.names.get(who, "") for who in accounts)
        return [name for name in names if name in self.world.honest[role] and name not in self.world.offline]

    def _switch_off(self, name: str, percent: int) -> None:
        blocks = week_blocks(system.parameters(self.market.state)) * percent // 100
        self.log(f"{self.market.number:>7} {name} is switched off for {blocks:,} blocks")
        self._returns[name] = self.market.number + blocks
        self.counts[f"outages of a {self.world.roles[name]}"] += 1
        self._struck.add(name)
        self.world.offline.append(name)
        self.market.set_conduct(name, offline=True)

    def _judge(self, event: Any) -> Iterator[Fault]:
        if type(event).__name__ == "Slashed" and self.market.names.get(event.account) in self._struck:
            if not self.market.is_fine(event.job, event.role, event.amount):
                yield Fault(POORER, event.role, event.amount, "a stake is lost after an outage")
            return
        name = self.market.names.get(getattr(event, "solver", None) or getattr(event, "verifier", b"") or b"", "")
        reason = getattr(event, "reason", "")
        slashed = getattr(event, "slashed", 0)
        if name in self._struck and (slashed or reason in MISSED):
            yield Fault(POORER, self.world.roles[name], slashed, f"{type(event).__name__} after an outage")

"""The tactics ``vanish``, ``renew`` and ``fill``: members come and go without notice, and fill blocks.

Filling costs the coalition nothing here, so that fees cannot hide a gain. `presence_checks` judges these games.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from random import Random
from typing import Any, NamedTuple

from solvent.bench.market.harness.chain import NEVER, Act
from solvent.bench.market.profit.strategies import Strategy, Tactic
from solvent.bench.market.profit.world import CAPACITY, World
from solvent.bench.report import Progress
from solvent.runtime.codec import Record
from solvent.runtime.pallets import workers

FIRINGS = 3
"""The most times that one tactic is played in a game."""


class Period(NamedTuple):
    """Blocks in which a member's worker is off or, without a ``name``, in which the coalition fills blocks."""

    blocks: range
    name: str = ""


class Absences:
    """Plays ``vanish`` and ``fill`` in one game. Mutable."""

    def __init__(self, world: World, strategy: Strategy, log: Progress) -> None:
        self.world = world
        self.market = world.market
        self.log = log
        self._tactics = [tactic for tactic in strategy.tactics if tactic.kind in ("vanish", "fill")]
        self._rng = Random(f"absences {strategy.seed}")
        self._fired = Counter[Tactic]()
        self._periods: list[Period] = []
        self._absent: set[str] = set()

    @property
    def next_block(self) -> int:
        """The block after which the next period begins or ends."""
        edges = (edge for period in self._periods for edge in (period.blocks.start, period.blocks.stop))
        return min((edge for edge in edges if edge > self.market.number), default=NEVER)

    def observe(self, events: Sequence[Any]) -> None:
        """Plan periods after a block's events, and begin or end those that are due."""
        kinds = {type(event).__name__ for event in events}
        for tactic in self._tactics:
            if tactic.trigger in kinds and self._fired[tactic] < FIRINGS:
                self._fired[tactic] += 1
                self._periods += self._plan(tactic)
        current = [period for period in self._periods if self.market.number in period.blocks]
        self._set_congested(any(not period.name for period in current))
        absent = {period.name for period in current if period.name}
        for name in sorted(absent ^ self._absent):
            self.log(f"{self.market.number:>7} {name} {'vanishes' if name in absent else 'returns'}")
            self.market.set_conduct(name, offline=name in absent)
        self._absent = absent

    def _plan(self, tactic: Tactic) -> Iterator[Period]:
        now = self.market.number
        if tactic.kind == "fill":
            yield Period(range(now, now + tactic.size))
            return
        terms = self.world.plain_terms()
        training_blocks = terms.segments * terms.interval * self.world.step_blocks
        for name in self.world.staff.get(tactic.how, ()):
            delay = 0 if tactic.early else self._rng.randint(0, training_blocks)
            start = now + 1 + delay  # a new worker declares its version in the block after it has registered
            yield Period(range(start, start + tactic.size), name)

    def _set_congested(self, is_congested: bool) -> None:
        if is_congested != self.market.is_congested:
            self.log(f"{self.market.number:>7} blocks {'are full' if is_congested else 'have room again'}")
        self.market.is_congested = is_congested


def list_renewals(world: World, how: str) -> Iterator[Act]:
    """Yield the calls of the tactic ``renew``. Each member sends them twice, also while its worker is off."""
    version = world.rules.version
    for role in workers.ROLES:
        renew = workers.Renew(role)
        resume = workers.SetAsk(role, world.ask, CAPACITY)
        calls: dict[str, tuple[Record, ...]] = {
            "alone": (renew,),
            "and resume": (resume, renew),
            "after a pause": (workers.SetAsk(role, world.ask, 0), resume, renew),
            "after a downgrade": (workers.Declare(role, version - 1), renew, workers.Declare(role, version), renew),
        }
        for name in world.staff.get(role, ()):
            yield from ((name, call) for call in 2 * calls[how])

"""The coalition's tactics ``mix``, ``bluff`` and ``sham``: legal play without a plan.

They aim at no gain. They lead the chain into odd states, in which the judge checks that the rules can still be executed
(`block_checks`).
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from random import Random
from typing import NamedTuple

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.chain import NEVER, Act, Sent
from solvent.bench.market.profit.calls import Generator, calls_of, generate_reactions, sender_for
from solvent.bench.market.profit.shams import SHAM_SPEED, Opportunity, list_opportunities, order_sham_task
from solvent.bench.market.profit.strategies import LARGE_BOND, Strategy, Tactic
from solvent.bench.market.profit.world import CAPACITY, LEADER, WHISTLEBLOWER, World
from solvent.runtime.codec import Record
from solvent.runtime.pallets import balances, caps, disputes, proxy, workers
from solvent.runtime.parameters import TOKEN

MAX_BLOCKS = 500
"""Executed blocks after which all members go offline, so that the game ends soon."""
UNPROMPTED = ("Commit", "DemandState", "Decline")
"""Calls that nobody waits for."""
SILENCE = 0.08
"""The chance that a member lets a deadline pass on purpose."""


class Moves(NamedTuple):
    """The members' calls in a block, before and after those of the workers."""

    first: list[Act]
    last: list[Act]


class MixedPlay:
    """Plays these tactics in one game. Mutable."""

    def __init__(self, world: World, strategy: Strategy) -> None:
        self.world = world
        self.market = world.market
        self.seed = strategy.seed
        self.rng = Random(f"mixed {strategy.seed}")
        self.tactics: dict[str, Tactic] = {tactic.kind: tactic for tactic in strategy.tactics}
        others = [account(name) for name in world.roles if name not in world.members]
        self.generator = Generator(self.rng, list(world.accounts), others)
        self.sham_tasks: list[bytes] = []
        self.next_moment = NEVER
        """The next clock height at which a member has planned a call."""
        self._bluffers = world.idle if "bluff" in self.tactics else []
        self._moments: dict[tuple[object, ...], int] = {}
        """An opportunity -> the clock height at which it is taken."""
        self._blocks = 0
        for name in (WHISTLEBLOWER, *(name for name in world.members if name in self.market.players)):
            self.market.set_conduct(name, ignores=self.sham_tasks)

    # --- before the first task

    def list_registrations(self) -> Iterator[Act]:
        """Yield the calls with which those who bluff become workers, with odd bonds and asks."""
        rng = self.rng
        minimum_bond = workers.parameters(self.market.state).minimum_bond
        has_shams = "sham" in self.tactics
        ask = 1 if has_shams else self.world.ask
        for role in workers.ROLES:
            count = len(self._bluffers) if role == workers.VERIFIER else rng.choice((1, 2) if has_shams else (0, 0, 1))
            # Solvers and verifiers begin at different ends, so that the rich are different accounts.
            names = self._bluffers[:: 1 if role == workers.VERIFIER else -1][:count]
            for index, name in enumerate(names):
                odd_bond = minimum_bond + _draw_amount(rng, self.world.setting.fee * TOKEN // 10, 100)
                bond = rng.choice((minimum_bond + 1, minimum_bond + 1, odd_bond))
                if index < self.world.setting.verifiers:  # or no task could begin
                    bond = LARGE_BOND * TOKEN // 2
                yield name, workers.Register(role, bond, ask, rng.choice((1, CAPACITY, CAPACITY, CAPACITY)))
                yield name, workers.Declare(role, self.world.rules.version)
                yield name, workers.SetTerms(role, 2**62, False, 0, SHAM_SPEED)

    def list_odd_funds(self) -> Iterator[Act]:
        """Yield the calls with which members unbond a tiny amount, add a tight proxy, and give most free tokens
        away."""
        rng = self.rng
        state = self.market.state
        setting = self.world.setting
        dispute_bond = disputes.compute_bond(state, setting.fee * TOKEN // setting.segments)
        for name in self.world.members[1:]:
            bonds = {role: self.market.bond(name, role) for role in workers.ROLES}
            for role, bond in bonds.items():
                if bond and rng.random() < 0.85:
                    yield name, workers.Unbond(role, 1)
            if rng.random() < 0.25:
                cap = int(sum(bonds.values()) * rng.choice((0.5, 1))) + _draw_amount(rng, dispute_bond // 4, 16)
                yield name, proxy.AddProxy(account(f"{name}//key"), caps.WORKER, cap)
            kept = _draw_amount(rng, dispute_bond // 4, 32)
            spare = balances.spendable(state, account(name)) - kept
            if spare > 0 and rng.random() < 0.8:
                yield name, balances.Transfer(account(LEADER), spare)

    def is_silent(self, who: str, call: Record) -> bool:
        """Return whether a member's worker never sends this call, and lets its deadline pass."""
        if "mix" not in self.tactics or hasattr(call, "role"):
            return False
        subject = (getattr(call, name, None) for name in ("task", "dispute", "number"))
        return Random(repr((self.seed, who, type(call).__name__, *subject))).random() < SILENCE / 2

    # --- block by block

    def act(self, events: Sequence[Record], sent: Sequence[Sent]) -> Moves:
        """Return the calls for the next block, after one with these events and calls."""
        moves = Moves([], [])
        self._blocks += 1
        if self._blocks == MAX_BLOCKS:
            self._go_offline()
        is_idle = not events and not sent and self.market.clock + 1 < self.next_moment
        if is_idle or self._blocks >= MAX_BLOCKS:
            return moves
        self.next_moment = NEVER
        for event in events:
            self.generator.observe(event)
        calls = [*self._bluff(), *self._mix(events, sent)]
        self.rng.shuffle(calls)
        for call in calls:
            self.rng.choice(moves).append(call)
        moves.first.extend(self._submit_sham())
        return moves

    def _go_offline(self) -> None:
        self.next_moment = NEVER
        for name in self.world.members:
            if name in self.market.players:
                self.market.set_conduct(name, offline=True)

    def _submit_sham(self) -> list[Act]:
        tactic = self.tactics.get("sham")
        if tactic is None or len(self.sham_tasks) >= tactic.size or self.rng.random() < 0.5:
            return []
        order = order_sham_task(self.world, self.rng, salt=2_000 + len(self.sham_tasks))
        self.market.publish(order)
        self.sham_tasks.append(order.task)
        return [(LEADER, call) for call in order.calls]

    def _bluff(self) -> Iterator[Act]:
        """Yield the made-up calls whose moment has come."""
        if not self._bluffers:
            return
        now = self.market.clock + 1
        for opportunity in list_opportunities(self.world, self._bluffers, self.rng):
            key = (opportunity.who, type(opportunity.call), opportunity.subject)
            if key not in self._moments:
                self._moments[key] = self._draw_moment(opportunity, now)
            if self._moments[key] <= now:
                self._moments[key] = NEVER
                yield opportunity.who, opportunity.call
            self.next_moment = min(self.next_moment, self._moments[key])

    def _draw_moment(self, opportunity: Opportunity, now: int) -> int:
        """Return when a member tries a call: never, at once, soon, or in the last block that allows it."""
        rng = self.rng
        is_unprompted = type(opportunity.call).__name__ in UNPROMPTED
        readiness = self.tactics["bluff"].size / 100 if is_unprompted else 1 - SILENCE
        if rng.random() >= readiness:
            return NEVER
        first = max(now, opportunity.earliest)
        return rng.choices((first, first + rng.randint(1, 20), opportunity.deadline - 1), (14, 5, 1))[0]

    def _mix(self, events: Sequence[Record], sent: Sequence[Sent]) -> list[Act]:
        """Return random calls that succeed in a copy of the chain."""
        tactic = self.tactics.get("mix")
        if tactic is None:
            return []
        known = calls_of(self.world.rules)
        kinds = [known[name] for name in tactic.calls if name in known]
        reactions = generate_reactions(self.world, self.generator, events, kinds, tactic.size / 100)
        candidates = [*reactions, *self._list_repetitions(tactic, sent)]
        if not candidates:
            return []
        copy = self.market.chain.fork()
        results = copy.step(candidates)
        # A call that meets a defect is sent too, so that the judge sees it.
        return [(result.who, result.call) for result in results if result.ok or result.code == "Defect"]

    def _list_repetitions(self, tactic: Tactic, sent: Sequence[Sent]) -> Iterator[Act]:
        """Yield some of the members' last calls again, with another argument."""
        for extrinsic in sent:
            if extrinsic.ok and extrinsic.who in self.world.members and self.rng.randrange(100) < tactic.size:
                yield extrinsic.who, self.generator.alter(extrinsic.call, sender_for(self.world, extrinsic.who))


def _draw_amount(rng: Random, minimum: int, spread: int) -> int:
    """Draw between ``minimum`` and ``spread`` times that, each order of magnitude equally often."""
    return int(minimum * spread ** rng.random())

"""The exploit search's coalition, which plays its tactics block by block.

It sees what anybody sees, and its members' secrets. It looks ahead in a copy of the state, which knows the published
VRF outputs and no later ones.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from functools import cache
from itertools import islice, product
from random import Random
from typing import Any

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.chain import Act, MemoryChain, Sent
from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.harness.tasks import TaskTerms
from solvent.bench.market.profit.absences import list_renewals
from solvent.bench.market.profit.calls import Generator, Sender, calls_of, sender_for
from solvent.bench.market.profit.draws import DRAWS, drawn_by
from solvent.bench.market.profit.mixed_play import MixedPlay
from solvent.bench.market.profit.strategies import CHEATS, HIDDEN_SEGMENT, LAST_SEGMENT, Duty, Strategy, Tactic
from solvent.bench.market.profit.world import LEADER, World
from solvent.ml.adversaries.cheats import Corrupt
from solvent.ml.adversaries.verifiers import VerifierStrategy
from solvent.ml.adversaries.whistleblowers import WhistleblowerStrategy
from solvent.runtime.codec import Record
from solvent.runtime.parameters import TOKEN
from solvent.runtime.registry import PALLETS

FALSE_SEGMENT = 2
CONDUCTS: dict[str, dict[str, Any]] = {
    "no training": {"trains": False},
    "one false segment": {"false_segments": frozenset({FALSE_SEGMENT})},
    LAST_SEGMENT: {},  # `Coalition._instruct`
    HIDDEN_SEGMENT: {"false_segments": frozenset({FALSE_SEGMENT}), "shares": False},  # and `Coalition._filter`
    "no states": {"trains": False, "shares": False, "delivers": False},
    "states only on demand": {"shares": False},
    "no model": {"shares_model": False, "delivers": False, "delivers_model": False},
    "needless demands": {},  # `model_demands`
    "no replay": {"replays": False, "invents_profiles": True},
    "half of the replays": {"skips": True},
    "half of the replays, leaves if sampled": {"skips": True, "leaves": True},
    "false verdicts": {"errs": True, "errs_profiling": True},
    "passes false proofs": {"acquits": True},
    "blind receipts": {"signs_blindly": True},
    "false challenges": {"whistleblower": WhistleblowerStrategy(errs=True)},
}
"""The arguments of the harness's ``set_conduct`` for each of `CHEATS`; for a verifier's, those of its
`VerifierStrategy`, so that several of them combine."""
ATTEMPTS = 4
"""How often arguments are generated for a call, until it succeeds."""
REFUSALS = 3
"""After this many members in a row have failed with a kind of call, the others do not try it."""
FIRINGS = 8
"""The most times that one burst is sent in a game."""
REPEATS_PER_BLOCK = 8
"""Repeated calls that are tried in one block of a copy, so that even heavy ones fit."""
CANDIDATES = 144
"""Sets of calls that the coalition tries before a draw. Before an election it tries a third as many."""
STEERED = 6
"""Draws of a game that it tries to steer. An election counts as three."""
CALLS_PER_BLOCK = 6
"""Calls that take as long to execute as an empty block."""
DISPUTING = 2
"""Members that give false verdicts, each of which takes a whole dispute, unless the setting has more challengers."""
NOISE = ("ExtrinsicSucceeded", "ExtrinsicFailed", "FeesDistributed", "NewSession", "Held", "Released")
"""Events that trigger nothing."""


@cache
def name_of(rules: Rules, kind: type[Record]) -> str:
    """Return the ``pallet.call`` of an argument record. Workers use the draft's records on every runtime."""
    pallets = (*rules.module("registry").PALLETS, *PALLETS)
    return next(
        f"{pallet.name}.{call.name}" for pallet in pallets for call in pallet.calls.values() if call.arguments is kind
    )


class Coalition:
    """The members of one game. Mutable."""

    def __init__(self, world: World, strategy: Strategy) -> None:
        self.world = world
        self.market = world.market
        self.tactics = strategy.tactics
        self.rng = Random(strategy.seed)
        others = [account(name) for name in world.roles if name not in world.members]
        self.generator = Generator(self.rng, list(world.accounts), others)
        self.mixed = MixedPlay(world, strategy)
        self.is_mixed = strategy.is_mixed
        self.reuses_ids = any(tactic.kind == "reuse" for tactic in self.tactics)
        self.duties: set[Duty] = set()
        """Calls that the members' workers wanted to send."""
        self.defects: set[str] = set()
        """Calls that hit a runtime bug when they were tried."""
        self.idle_tasks: list[bytes] = []
        self.looks_ahead = any(map(_looks_ahead, self.tactics))
        self.effort = 0
        """What it has executed in copies of the chain, in blocks."""
        self._fired = Counter[Tactic]()
        self._delayed: dict[tuple[str, type[Record], bytes], Record] = {}
        self._levers: dict[str, list[type[Record]]] = {}
        self._repeated: set[tuple[Tactic, str, object]] = set()
        """A tactic, and the kind and subject of an event that it has followed."""
        self._steered = 0
        self.backlog: list[Act] = []
        """Calls that did not fit into the last block, an honest submitter's too."""
        for role, names in world.staff.items():
            for index, name in enumerate(names):
                self._instruct(name, role, may_dispute=index < max(DISPUTING, world.setting.challengers))

    def _instruct(self, name: str, role: str, may_dispute: bool) -> None:
        """Give a member's worker all the cheats of its role. The judge counts on none being left out."""
        conduct: dict[str, Any] = {}
        for cheat in filter(self.does, CHEATS[role]):
            if may_dispute or cheat != "false verdicts":
                conduct |= CONDUCTS[cheat]
        if role == "solver" and self.does(LAST_SEGMENT):
            conduct["false_segments"] = {*conduct.get("false_segments", ()), self.world.setting.segments}
        if role == "solver" and self.reuses_ids:  # all later segments then hold, from other states than the true ones
            conduct["solver"] = Corrupt(step=1)
        if role == "verifier" and conduct:
            conduct = {"verifier": VerifierStrategy(**conduct)}
        self.market.set_conduct(name, filter=self._filter, **conduct)

    def does(self, cheat: str) -> bool:
        """Return whether one of the tactics is that cheat."""
        return any(tactic.kind == "cheat" and tactic.how == cheat for tactic in self.tactics)

    def observe(self, events: Iterable[Record], sent: Iterable[Sent]) -> None:
        """Note what a block did. Calls that did not fit go into the next one."""
        for event in events:
            self.generator.observe(event)
        left_out = (extrinsic for extrinsic in sent if extrinsic.code == "block_full")
        self.backlog = [
            (extrinsic.who, extrinsic.call) for extrinsic in left_out if extrinsic.who not in self.market.players
        ]

    def act(self, events: Sequence[Record], may_begin: bool) -> list[Act]:
        """Return the members' calls for the next block, after one with these events. Unless they ``may_begin``
        anything, they only send what they have held back."""
        calls = self.backlog
        self.backlog = []
        coming: Sequence[Record] = []
        is_deadline_near = self.looks_ahead and self.market.chain.next_deadline() <= self.market.clock + 2
        if is_deadline_near:
            ahead = self._look_ahead([])
            coming = ahead.events()
            for key, call in list(self._delayed.items()):
                who, _, _ = key
                if ahead.dry_run(who, call) is not None:  # it would fail then, so this is its last moment
                    calls.append((who, self._delayed.pop(key)))
        if not may_begin:
            return calls
        for tactic in self.tactics:
            occasions = coming if tactic.early else events
            if tactic.kind == "steer":
                calls += self._steer(coming)
            elif tactic.kind == "repeat":
                calls += self._repeat_after(tactic, occasions)
            elif tactic.kind in ("burst", "flood", "renew"):
                calls += self._fire_after(tactic, occasions)
        return calls

    # --- duties

    def _filter(self, who: str, call: Record) -> Record | None:
        """Return what a member sends in place of its worker's call."""
        name = name_of(self.world.rules, type(call))
        task = getattr(call, "task", b"")
        segment = getattr(call, "segment", None)
        is_forced = self.market.is_forced(who, task) if task and self.world.roles[who] == "verifier" else None
        conditions = {"always": True, "at random": Random(who.encode() + task + name.encode()).random() < 0.5}
        if is_forced is not None:
            conditions |= {"if forced": is_forced, "unless forced": not is_forced}
        self.duties.update(Duty(name, condition) for condition in conditions)
        if self.does(HIDDEN_SEGMENT) and name.startswith("disputes.place_") and segment == FALSE_SEGMENT:
            return None
        if self.mixed.is_silent(who, call):
            return None
        for tactic in self.tactics:
            if tactic.kind in ("omit", "delay", "alter") and name in tactic.calls and conditions.get(tactic.how):
                if tactic.kind == "alter":
                    return self.generator.alter(call, sender_for(self.world, who))
                if tactic.kind == "delay":
                    self._delayed.setdefault((who, type(call), task), call)
                return None
        return call

    # --- calls of its own

    def _make(self, names: Sequence[str], kinds: Sequence[type[Record]], event: Record | None = None) -> list[Act]:
        """Return a call of each kind for each member, where arguments turn up with which it succeeds in a copy."""
        senders = {who: sender_for(self.world, who, event) for who in names}
        copy = self._copy()
        with copy.block():
            for kind in kinds:
                refused = 0
                for who in names:
                    refused = 0 if self._try(copy, who, kind, senders[who]) else refused + 1
                    if refused == REFUSALS:
                        break
        self.effort += 1 + len(copy.sent) // CALLS_PER_BLOCK
        return [(sent.who, sent.call) for sent in copy.sent]

    def _try(self, copy: MemoryChain, who: str, kind: type[Record], sender: Sender) -> bool:
        for _ in range(ATTEMPTS if kind.__struct_fields__ else 1):
            sent = copy.send(who, self.generator.generate(kind, sender), unless_failing=True)
            if sent.code == "Defect":
                self.defects.add(name_of(self.world.rules, kind))
            if sent.ok:
                return True
        return False

    def _possible(self, who: str, kinds: Iterable[type[Record]]) -> list[type[Record]]:
        """Return the kinds of calls with which a member can succeed now. All are tried in one block, and undone."""
        sender = sender_for(self.world, who)
        copy = self._copy()

        def succeeds(kind: type[Record]) -> bool:
            with copy.undone():
                return self._try(copy, who, kind, sender)

        with copy.block():
            return list(filter(succeeds, kinds))

    def _fire_after(self, tactic: Tactic, events: Sequence[Record]) -> list[Act]:
        """Return the calls of a burst, flood or renewal, if one of the events triggers it and it is not used up."""
        max_firings = 1 if tactic.kind == "flood" else FIRINGS
        if self._fired[tactic] >= max_firings:
            return []
        triggers = []
        for event in events:
            name = type(event).__name__
            if name not in NOISE and tactic.trigger in ("", name):
                triggers.append(event)
        if not triggers:
            return []
        self._fired[tactic] += 1
        return self._fire(tactic, self.rng.choice(triggers))

    def _fire(self, tactic: Tactic, event: Record) -> list[Act]:
        if tactic.kind == "flood":
            return self._flood(tactic)
        if tactic.kind == "renew":
            return list(list_renewals(self.world, tactic.how))
        known = calls_of(self.world.rules)
        members = self.world.members
        senders = self.rng.sample(members, min(tactic.size, len(members)))
        return self._make(senders, [known[name] for name in tactic.calls if name in known], event)

    def _repeat_after(self, tactic: Tactic, events: Sequence[Record]) -> list[Act]:
        """Return a tactic's repeated calls after the first of these events that is new to it."""
        known = calls_of(self.world.rules)
        for event in events:
            name = type(event).__name__
            if name in NOISE or tactic.trigger not in ("", name) or not event.__struct_fields__:
                continue
            subject = event.__struct_fields__[0]
            kinds = [known[call] for call in tactic.calls if call in known]
            if not tactic.trigger:  # trying every call after every event would take too long
                kinds = [kind for kind in kinds if kind.__struct_fields__[:1] == (subject,)]
            occasion = (tactic, name, getattr(event, subject) if subject == "task" else None)
            if kinds and occasion not in self._repeated:
                self._repeated.add(occasion)
                return self._repeat(tactic, kinds, event)
        return []

    def _repeat(self, tactic: Tactic, kinds: Sequence[type[Record]], event: Record) -> list[Act]:
        """Return calls of each kind with the numbers 1, 2, 3 and so on, for as long as they succeed in a copy."""
        names = [*self.world.idle, *self.world.staff.get("whistleblower", ())]
        senders = [(name, sender_for(self.world, name, event)) for name in names]
        copy = self._copy()
        refusals = dict.fromkeys(kinds, 0)
        calls: list[Act] = []
        for first in range(1, tactic.size + 1, REPEATS_PER_BLOCK):
            if min(refusals.values()) >= REFUSALS:
                break
            end = min(first + REPEATS_PER_BLOCK, tactic.size + 1)
            with copy.block():
                for kind, number in product(kinds, range(first, end)):
                    if refusals[kind] < REFUSALS:
                        who, sender = senders[number % len(senders)]
                        call = self.generator.generate_numbered(kind, sender, number)
                        is_sent = self._send_if_it_works(copy, who, call, only_cheap=tactic.how == "cheap")
                        refusals[kind] = 0 if is_sent else refusals[kind] + 1
            calls += [(sent.who, sent.call) for sent in copy.sent]
        self.effort += 1 + (len(calls) + REFUSALS * len(kinds)) // CALLS_PER_BLOCK
        return calls

    def _send_if_it_works(self, copy: MemoryChain, who: str, call: Record, only_cheap: bool) -> bool:
        """Keep a call in a copy's open block if it succeeds and, with ``only_cheap``, takes less than a token."""
        balances = self.world.rules.balances
        before = balances.free(copy.pending, account(who))
        is_kept = False
        with copy.undone(lambda: not is_kept):
            sent = copy.send(who, call)
            cost = before - balances.free(copy.pending, account(who))
            is_kept = sent.ok and (not only_cheap or cost < TOKEN)
        if sent.code == "Defect":
            self.defects.add(name_of(self.world.rules, type(call)))
        return is_kept

    def _flood(self, tactic: Tactic) -> list[Act]:
        calls: list[Act] = []
        for _ in range(tactic.size):
            order = self.market.order(LEADER, TaskTerms(price_limit=1, salt=1_000 + len(self.idle_tasks)))
            self.idle_tasks.append(order.task)
            if tactic.how == "served":
                self.market.publish(order)
            calls += [(LEADER, call) for call in order.calls]
        return calls

    # --- look-ahead

    def _copy(self) -> MemoryChain:
        """Return a copy of the chain whose future VRF outputs and block hashes are not the real ones."""
        copy = self.market.chain.fork()
        copy.seed += 1
        return copy

    def _look_ahead(self, calls: Sequence[Act]) -> MemoryChain:
        """Return a copy of the chain after a block with these calls and an empty one."""
        copy = self._copy()
        copy.step(calls)
        copy.step([])
        self.effort += 2 + len(calls) // CALLS_PER_BLOCK
        return copy

    def _steer(self, coming: Sequence[Record]) -> list[Act]:
        """Return the calls after which the most draws and seats fall to members."""
        contests = [event for event in coming if DRAWS.get(type(event).__name__) in self.world.staff or _seated(event)]
        best: list[Act] = []
        most_wins = self._wins(coming)
        seats = len(_winners(contests))
        if most_wins >= seats or self._steered >= STEERED:
            return best
        cost = 3 if any(map(_seated, contests)) else 1
        self._steered += cost
        for calls in islice(self._candidates(contests[0], coming), CANDIDATES // cost):
            if not calls:
                continue
            wins = self._wins(self._look_ahead(calls).events())
            if wins > most_wins:
                best = calls
                most_wins = wins
            if most_wins >= seats:
                break
        return best

    def _candidates(self, contest: Record, coming: Sequence[Record]) -> Iterator[list[Act]]:
        """Yield sets of calls that might change a contest. Before a draw, some members of its role send a kind of call
        that changes the result. Before an election, those without a role send some of the calls of its pallet."""
        known = calls_of(self.world.rules)
        if _seated(contest):
            pallet = next(
                pallet for pallet in self.world.rules.registry.PALLETS if type(contest) in pallet.events.values()
            )
            kinds = [call.arguments for call in pallet.calls.values()]
            idle = [name for name in self.world.members if name not in self.world.roles]
            while True:
                yield self._make(idle, self.rng.sample(kinds, self.rng.randint(2, len(kinds))))
        role = DRAWS[type(contest).__name__]
        names = self.world.staff[role]
        if role not in self._levers:
            trials = ((kind, self._make(names, [kind])) for kind in self._possible(names[0], known.values()))
            self._levers[role] = [kind for kind, calls in trials if calls and self._changes(calls, coming)]
        offers = [self._make(names, [kind]) for kind in self._levers[role]]
        for _ in range(len(offers) << len(names)):
            yield [call for call in self.rng.choice(offers) if self.rng.random() < 1 / 3]

    def _changes(self, calls: Sequence[Act], coming: Sequence[Record]) -> bool:
        """Return whether the calls change anything about the draws that are coming."""
        before = [event for event in coming if type(event).__name__ in DRAWS]
        after = [event for event in self._look_ahead(calls).events() if type(event).__name__ in DRAWS]
        return before != after

    def _wins(self, events: Iterable[Record]) -> int:
        return sum(winner in self.world.accounts for winner in _winners(events))


def _looks_ahead(tactic: Tactic) -> bool:
    return tactic.kind in ("steer", "delay") or (tactic.early and tactic.kind != "vanish")


def _seated(event: Any) -> tuple[bytes, ...]:
    """Return whom an event elects."""
    return tuple(event.members) if type(event).__name__ == "CouncilElected" else ()


def _winners(events: Iterable[Record]) -> list[bytes]:
    winners = []
    for event in events:
        if type(event).__name__ in DRAWS:
            winners.append(drawn_by(event))
        else:
            winners += _seated(event)
    return winners

"""Calls for the exploit search, generated from the runtime's metadata with plausible arguments.

An argument takes a value that a field of the same name had in an event: the event that the call reacts to, one about
the sender, or any recent one. Otherwise its type decides. A call added to the runtime is tried without a change here.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from functools import cache
from random import Random
from types import UnionType
from typing import Annotated, Any, Literal, NamedTuple, Union, get_args, get_origin, get_type_hints

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.chain import Act
from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.profit.world import LEADER, World
from solvent.runtime.codec import Record, replace
from solvent.runtime.parameters import TOKEN

MONEY = ("amount", "bond", "deposit")
"""Names of arguments that are tokens."""
RECENT = 4
"""How many recent values of each field are remembered."""


class Sender(NamedTuple):
    """The sender of a call: its account, plausible amounts for it, and the event that it reacts to."""

    account: bytes
    sums: Sequence[int]
    event: Record | None = None


def sender_for(world: World, who: str, event: Record | None = None) -> Sender:
    """Return a member as the sender of a call after that event."""
    balances = world.rules.balances
    state = world.market.state
    free = max(balances.spendable(state, account(who)) - 10 * TOKEN, 0)
    treasury = balances.spendable(state, world.rules.treasury.ACCOUNT)
    sums = (0, 1, TOKEN, 100 * TOKEN, free // 2, free, free, world.market.wealth(who), treasury // 20, treasury)
    return Sender(account(who), sums, event)


@cache
def calls_of(rules: Rules) -> dict[str, type[Record]]:
    """Return the argument records of a runtime's calls, by ``pallet.call``."""
    pallets = rules.module("registry").PALLETS
    return {f"{pallet.name}.{call.name}": call.arguments for pallet in pallets for call in pallet.calls.values()}


@cache
def fields_of(kind: type[Record]) -> dict[str, Any]:
    """Return the names and types of a record's fields."""
    hints = get_type_hints(kind, include_extras=True)
    return {name: hints[name] for name in kind.__struct_fields__}


class Generator:
    """Generates calls for the members of a coalition. Mutable: it remembers the fields of events."""

    def __init__(self, rng: Random, members: Sequence[bytes], others: Sequence[bytes]) -> None:
        self.rng = rng
        self.members = members
        self.others = others
        self._recent: dict[str, list[Any]] = defaultdict(list)
        self._own: Mapping[bytes, dict[str, Any]] = {member: {} for member in members}

    def observe(self, event: Record) -> None:
        """Remember the fields of an event."""
        fields = {name: getattr(event, name) for name in event.__struct_fields__}
        for name, value in fields.items():
            self._recent[name] = [value, *(older for older in self._recent[name] if older != value)][:RECENT]
        if fields.get("account") in self._own:
            self._own[fields["account"]].update(fields)

    def generate(self, kind: type[Record], sender: Sender) -> Record:
        """Return a record of that kind."""
        return kind(*(self._value(name, hint, sender) for name, hint in fields_of(kind).items()))

    def generate_numbered(self, kind: type[Record], sender: Sender, number: int) -> Record:
        """Return a record about what the sender's event is about, whose other integers are ``number``."""
        call = self.generate(kind, sender)
        for index, name in enumerate(call.__struct_fields__):
            value = getattr(call, name)
            subject = getattr(sender.event, name, None)
            if index == 0 and type(subject) is type(value):
                call = replace(call, **{name: subject})
            elif type(value) is int and name not in MONEY:
                call = replace(call, **{name: number})
        return call

    def alter(self, call: Record, sender: Sender) -> Record:
        """Return the call with one argument regenerated."""
        if not call.__struct_fields__:
            return call
        name, hint = self.rng.choice(list(fields_of(type(call)).items()))
        return replace(call, **{name: self._value(name, hint, sender)})

    def _value(self, name: str, hint: Any, sender: Sender) -> Any:
        rng = self.rng
        kind = hint
        bounds = None
        if get_origin(hint) is Annotated:
            kind, bounds = get_args(hint)[:2]
        if kind is int and name in MONEY:
            return rng.choice(sender.sums)
        related = (getattr(sender.event, name, None), self._own[sender.account].get(name))
        for seen in (*related, rng.choice(self._recent[name] or [None])):
            if type(seen) is kind and rng.random() < 0.85:
                return seen
        if get_origin(kind) in (Union, UnionType):
            return self._value(name, rng.choice(get_args(kind)), sender)
        if get_origin(kind) is Literal:
            return rng.choice(get_args(kind))
        if get_origin(kind) is tuple:
            return self._sequence(name, get_args(kind), bounds, sender)
        if issubclass(kind, Record):
            return self.generate(kind, sender)
        if _is_account(hint):
            return rng.choice(self.members if rng.random() < 0.8 else self.others)
        if kind is bytes:
            return rng.randbytes(getattr(bounds, "min_length", None) or rng.choice((0, 0, 32)))
        if kind is bool:
            return rng.random() < 0.8
        if kind is int:
            return min(rng.choice((0, 0, 1, 1, 2, 3, 6, 64, 2**31)), getattr(bounds, "le", None) or 2**31)
        return name if kind is str else rng.choice(list(kind))

    def _sequence(self, name: str, items: tuple[Any, ...], bounds: Any, sender: Sender) -> tuple[Any, ...]:
        if items[-1] is not Ellipsis:
            return tuple(self._value(name, item, sender) for item in items)
        min_length = getattr(bounds, "min_length", None) or 0
        max_length = getattr(bounds, "max_length", None) or 16
        count = max(min_length, min(max_length, self.rng.choice((0, 1, 1, 2, max_length, max_length))))
        if _is_account(items[0]):
            return tuple(self.members[:count])
        return tuple(self._value(name, items[0], sender) for _ in range(max(min_length, min(count, 2))))


def generate_reactions(
    world: World, generator: Generator, events: Sequence[Record], kinds: Sequence[type[Record]], chance: float
) -> Iterator[Act]:
    """Yield members' calls after these events, mostly by a member that the event names.

    Each kind whose first argument is a field of the event has that ``chance``, and so has one random kind.
    """
    rng = generator.rng
    for event in events:
        if type(event).__name__ == "FeePaid":  # or every call would cause further ones
            continue
        fields = event.__struct_fields__
        values = [getattr(event, name) for name in fields]
        named = [name for who, name in world.accounts.items() if who in values]
        related = [kind for kind in kinds if kind.__struct_fields__ and kind.__struct_fields__[0] in fields]
        for kind in (*related, *rng.sample(kinds, min(len(kinds), 1))):
            if rng.random() >= chance:
                continue
            who = rng.choice(named if named and rng.random() < 0.8 else world.members)
            if who != LEADER or "task" in kind.__struct_fields__:  # it must keep the tokens to cancel its tasks
                yield who, generator.generate(kind, sender_for(world, who, event))


def _is_account(hint: Any) -> bool:
    return get_origin(hint) is Annotated and getattr(get_args(hint)[1], "title", "") == "account"

"""What the exploit search tries: a setting, and the tactics of a coalition in it, drawn at random or by mutation.

No tactic knows of a particular fault. Their calls come from the runtime's metadata, and their duties and triggers from
what earlier games have shown.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from random import Random
from typing import Any, NamedTuple

from solvent.runtime.errors import SolventError
from solvent.runtime.parameters import PRESETS

ROLES = ("solver", "verifier", "holder", "whistleblower")
KINDS = ("exact", "tolerant", "private", "private tolerant", "continued", "shard")
"""Tasks. Another one starts from the end of a ``continued`` one when that has settled, and from a ``shard`` before."""
SKIPPING = ("no replay", "half of the replays", "half of the replays, leaves if sampled")
"""How verifiers save replays."""
CHEATS: dict[str, tuple[str, ...]] = {
    "solver": ("no training", "one false segment", "no states", "states only on demand", "no model"),
    "verifier": (*SKIPPING, "false verdicts"),
    "holder": ("blind receipts",),
    "whistleblower": ("false challenges", "needless demands"),
}
"""What members can do off the chain, by role."""
VALUES = (0, 0, 500, 10_000)
"""Of the coalition's tasks, in tokens, on a runtime that lets a submitter state one."""
DETERRED = (0, 0, 200, 2_000)
"""What tampering with an exact task is worth, in tokens."""
FLOODS = (16, 16, 16, 16, 40, 130)
"""Tasks in a flood."""


class BadStrategy(SolventError):
    """A text does not describe a strategy."""


class Setting(NamedTuple):
    """The network, its tasks and the coalition. The defaults are the plainest values."""

    preset: str = "mainnet"
    tasks: tuple[str, ...] = ()
    """Kinds of the honest submitter's tasks."""
    own_tasks: tuple[str, ...] = ()
    """Kinds of the coalition's tasks, whose price limit is the coalition's ask."""
    verifiers: int = 1
    """Of each task."""
    roles: tuple[str, ...] = ()
    accounts: int = 1
    """Members in each role, and as many without a role."""
    percent: int = 30
    """The coalition's share of the stake in each of its roles, unless the minimum bonds add up to more."""
    undercuts: bool = False
    """Whether members ask less than all honest workers."""
    holder_bond: int = 1_000
    outage: bool = False
    """Whether one honest solver is offline throughout."""
    election: bool = False
    """Whether the game lasts until elections, referenda and treasury payments have had their time."""
    value: int = 0
    """Tokens that the coalition states as the value of each of its tasks."""
    full_audit: bool = False
    """Whether every segment of the exact tasks is replayed."""
    sample: int = 1
    """Segments on which each verifier of a full audit is checked."""
    deterred: int = 0
    """Tokens that a false segment in an exact task brings the coalition. The task's submitter states them."""


SETTINGS: dict[str, tuple[Any, ...]] = {
    "preset": ("mainnet", "mainnet", "mainnet", "canary", "testnet", "testnet", "dev"),
    "verifiers": (1, 1, 2, 3),
    "accounts": (1, 4, 8, 12),
    "percent": (2, 10, 30, 30),
    "undercuts": (False, True),
    "holder_bond": (100, 100, 100, 1_000),
    "outage": (False, False, False, True),
}


class Tactic(NamedTuple):
    """One way in which the coalition departs from honest work.

    - ``cheat``: the members of a role do ``how`` off the chain (`CHEATS`).
    - ``omit``, ``delay``, ``alter``: members drop the ``calls`` of their workers, send them at the last moment, or
      change an argument, under the condition ``how``.
    - ``burst``: ``size`` members each send the ``calls``, with generated arguments.
    - ``flood``: ``size`` tasks that nobody will train, whose data are ``served`` or ``withheld``.
    - ``steer``: before a draw or an election, members send whatever gives them the best result in a copy of the state.

    Bursts and floods follow the event ``trigger``, or come in the last block before it if they are ``early``. An empty
    trigger is any event.
    """

    kind: str
    calls: tuple[str, ...] = ()
    how: str = ""
    trigger: str = ""
    early: bool = False
    size: int = 1

    def describe(self) -> str:
        """Return the tactic in words."""
        calls, when = ", ".join(self.calls), f"{'before' if self.early else 'after'} {self.trigger or 'any event'}"
        words = {
            "cheat": self.how,
            "burst": f"{self.size} x {calls} {when}",
            "flood": f"{self.size} idle tasks with {self.how} data {when}",
            "steer": "look ahead before draws and elections",
        }
        return words.get(self.kind, f"{self.kind} {calls} {self.how}")


class Strategy(NamedTuple):
    """Everything that determines a game."""

    seed: int
    setting: Setting
    tactics: tuple[Tactic, ...] = ()

    def describe(self) -> str:
        """Return the network, the tasks and the tactics in words."""
        setting = self.setting
        tasks = [*setting.tasks, *(f"own {kind}" for kind in setting.own_tasks)]
        where = f"{setting.preset} ({', '.join(dict.fromkeys(tasks)) or 'no tasks'})"
        return f"{where}: {'; '.join(one.describe() for one in self.tactics) or 'everybody is honest'}"

    def to_json(self) -> str:
        """Return the text that `parse_strategy` reads."""
        tactics = [_changed(one) for one in self.tactics]
        document = {"seed": self.seed, "setting": _changed(self.setting), "tactics": tactics}
        return json.dumps(document, separators=(",", ":"))


def _changed(record: Setting | Tactic) -> dict[str, Any]:
    return {name: value for name, value in record._asdict().items() if value != record._field_defaults.get(name)}


def parse_strategy(text: str) -> Strategy:
    """Read what `Strategy.to_json` wrote. Raises `BadStrategy`."""

    def frozen(fields: dict[str, Any]) -> dict[str, Any]:
        return {name: tuple(value) if isinstance(value, list) else value for name, value in fields.items()}

    try:
        document = json.loads(text)
        setting = Setting(**frozen(document["setting"]))
        strategy = Strategy(int(document["seed"]), setting, tuple(Tactic(**frozen(one)) for one in document["tactics"]))
        known: list[tuple[Sequence[str], Sequence[str]]] = [
            ((setting.preset,), SETTINGS["preset"]),
            (setting.tasks + setting.own_tasks, KINDS),
            (setting.roles, ROLES),
            ([one.kind for one in strategy.tactics], tuple(TACTICS)),
            ([one.how for one in strategy.tactics if one.kind == "cheat"], sum(CHEATS.values(), ())),
        ]
        for values, allowed in known:
            if unknown := set(values) - set(allowed):
                raise ValueError(f"{min(unknown)!r} is none of {', '.join(dict.fromkeys(allowed))}")
    except (ValueError, TypeError, KeyError, AttributeError) as error:
        raise BadStrategy(f"cannot read the strategy ({error}): pass the text that a finding prints") from None
    return strategy


class Duty(NamedTuple):
    """A call that a member's worker has sent, and a condition that the member could tell at that time: ``always``,
    ``at random``, and ``if forced`` or ``unless forced`` once a verifier knows whether its error is forced."""

    call: str
    condition: str


class Trigger(NamedTuple):
    """An event that a game had, and the names of its fields."""

    event: str
    fields: tuple[str, ...]


@dataclass
class Vocabulary:
    """What tactics are made of. Mutable: every game adds the duties and events that it had."""

    calls: Mapping[str, tuple[str, ...]]
    """All calls of the runtime, as ``pallet.call``, with the names of their arguments."""
    duties: list[Duty] = field(default_factory=list)
    triggers: dict[bool, list[Trigger]] = field(default_factory=lambda: {False: [], True: []})
    """Of games without and with an election. Each is there once for each game, so common ones are drawn more often."""


TACTICS = {"cheat": 5, "omit": 1, "delay": 1, "alter": 1, "burst": 3, "flood": 5, "steer": 4}
"""Each kind's share of the search's effort, and how often it is drawn as a further tactic."""
SUBJECTS = {"cheat": (8, 1, 1, 0), "flood": (1, 0, 0, 0), "steer": (1, 0, 0, 1), "burst": (3, 1, 1, 2)}
"""How often a game with that tactic is about honest tasks, the coalition's own, both, or an election."""
CHANCES = {"cheat": 2, "steer": 3}
"""Tasks in a game whose tactic depends on draws."""
GOVERNANCE = ("council", "democracy", "payments")


def draw_baseline(dice: Random) -> Strategy:
    """Draw a game in which the coalition fills every role of a task honestly. It shows the ordinary duties."""
    return Strategy(dice.getrandbits(32), Setting(own_tasks=KINDS[:1], roles=ROLES, accounts=4, undercuts=True))


def draw_setting(dice: Random, kind: str) -> Setting:
    """Draw a setting in which a tactic of that kind has something to act on."""
    setting = Setting(**{name: dice.choice(values) for name, values in SETTINGS.items()})
    subject = dice.choices(("honest", "own", "both", "election"), SUBJECTS.get(kind, (4, 5, 1, 0)))[0]
    if kind == "steer":
        setting = setting._replace(accounts=max(setting.accounts, 8), percent=dice.choice((2, 10)))
        setting = setting._replace(preset="mainnet") if setting.preset == "dev" else setting  # dev's draws are exempt
    if subject == "election":
        return setting._replace(election=True, outage=False, roles=ROLES[:2] if dice.random() < 0.2 else ())
    roles = tuple(role for role in ROLES if dice.random() < (0.3 if kind in ("flood", "burst") else 0.7))
    if kind == "steer":
        roles = (dice.choice(ROLES[: 3 if PRESETS[setting.preset].blobs.receipts else 2]),)
    count = CHANCES.get(kind) or dice.choice((1, 1, 2))
    tasks, own = (tuple(dice.choices(KINDS, (12, 1, 1, 1, 1, 1), k=count)) for _ in range(2))
    if subject == "own":
        return setting._replace(own_tasks=own, roles=ROLES if dice.random() < 0.8 else roles, undercuts=True)
    return setting._replace(tasks=tasks, own_tasks=own if subject == "both" else (), roles=roles)


def draw_tactic(dice: Random, kind: str, setting: Setting, words: Vocabulary, others: Sequence[Tactic] = ()) -> Tactic:
    """Draw a tactic of that kind. It mostly shares the trigger of one of the ``others``."""
    if kind == "cheat":
        return Tactic(kind, how=dice.choice([cheat for cheats in CHEATS.values() for cheat in cheats]))
    if kind == "steer":
        return Tactic(kind)
    if kind in ("omit", "delay", "alter") and words.duties:
        condition = dice.choice(sorted({one.condition for one in words.duties}))
        duty = dice.choice([one for one in words.duties if one.condition == condition])
        return Tactic(kind, (duty.call,), duty.condition)
    seen = words.triggers[setting.election]
    shared = [one for one in seen if any(one.event == other.trigger for other in others)]
    trigger = dice.choice(shared if shared and dice.random() < 0.8 else seen or [Trigger("", ())])
    early = dice.random() < 0.15
    if kind == "flood":
        return Tactic(kind, (), dice.choice(("served", "withheld")), trigger.event, early, dice.choice(FLOODS))
    calls = _draw_calls(dice, trigger, setting, words)
    count = dice.choice((4, 64, 64) if setting.election else (1, 1, 4, 64))
    return Tactic("burst", calls, "", "" if dice.random() < 0.15 else trigger.event, early, count)


def _draw_calls(dice: Random, trigger: Trigger, setting: Setting, words: Vocabulary) -> tuple[str, ...]:
    """Draw most of the calls that are about what the trigger is about, or of those of some pallets."""
    related = [call for call, names in words.calls.items() if names and names[0] in trigger.fields[:1]]
    if setting.election or not related or dice.random() < 0.2:
        pallets = dice.sample(GOVERNANCE, 2) if setting.election else [dice.choice(list(words.calls)).split(".")[0]]
        related = [call for call in words.calls if call.split(".")[0] in pallets]
    return tuple(dice.sample(related, -(-len(related) * dice.choice((2, 3, 3)) // 4)))


def draw_options(dice: Random, strategy: Strategy, words: Vocabulary) -> Strategy:
    """Return the strategy with random options for its tasks, if the runtime takes options."""
    if "tasks.submit_with_options" not in words.calls:
        return strategy
    value = dice.choice(VALUES) if strategy.setting.own_tasks else 0
    setting = strategy.setting._replace(value=value, full_audit=dice.random() < 0.4, deterred=dice.choice(DETERRED))
    return strategy._replace(setting=setting)


def draw_kind(dice: Random) -> str:
    """Draw a kind of tactic."""
    return dice.choices(list(TACTICS), list(TACTICS.values()))[0]


def draw_strategy(dice: Random, kind: str, words: Vocabulary) -> Strategy:
    """Draw a strategy around a tactic of that kind. A flood only uses something up, so another tactic follows it."""
    setting = draw_setting(dice, kind)
    tactics = [draw_tactic(dice, kind, setting, words)]
    if kind == "flood" and dice.random() < 0.8:
        tactics.append(draw_tactic(dice, "burst", setting, words, tactics))
    while dice.random() < 0.2:
        tactics.append(draw_tactic(dice, "burst" if setting.election else draw_kind(dice), setting, words, tactics))
    return _staffed(dice, setting, tactics)


def _staffed(dice: Random, setting: Setting, tactics: Sequence[Tactic]) -> Strategy:
    """Return the strategy with a fresh seed. The coalition takes the roles that it cheats in, and bids for the work."""
    cheating = [role for role in ROLES if any(one.how in CHEATS[role] for one in tactics)]
    if cheating and not setting.election:
        roles = tuple(role for role in ROLES if role in (*setting.roles, *cheating))
        setting = setting._replace(roles=roles, undercuts=True, percent=max(SETTINGS["percent"]))
    return Strategy(dice.getrandbits(32), setting, tuple(dict.fromkeys(tactics)))


def mutate(dice: Random, strategy: Strategy, words: Vocabulary) -> Strategy:
    """Return the strategy with another seed, and one tactic added, replaced or varied, or another setting."""
    setting, tactics = strategy.setting, list(strategy.tactics)
    change = dice.choice(("add", "replace", "vary", "vary", "setting")) if tactics else "add"
    if change == "setting":
        name = dice.choice(list(SETTINGS))
        setting = setting._replace(**{name: dice.choice(SETTINGS[name])})
    elif change == "vary":
        old = tactics.pop(dice.randrange(len(tactics)))
        drawn = (draw_tactic(dice, old.kind, setting, words, tactics) for _ in range(100))
        tactics.append(next((one for one in drawn if one != old and set(one.calls) >= set(old.calls[:1])), old))
    else:
        if change == "replace" or len(tactics) > 2:
            tactics.pop(dice.randrange(len(tactics)))
        tactics.append(draw_tactic(dice, "burst" if setting.election else draw_kind(dice), setting, words, tactics))
    return _staffed(dice, setting, tactics)


def omit_duty(dice: Random, strategy: Strategy, duty: Duty) -> Iterator[Strategy]:
    """Yield two games that omit a duty, with the task and cheats of the strategy in which it came up: on a task of the
    coalition, which fills every role there, and on an honest task, where it is a minority."""
    kinds = (strategy.setting.tasks + strategy.setting.own_tasks)[:1] or KINDS[:1]
    cheats = (one for one in strategy.tactics if one.kind == "cheat")
    tactics = (*cheats, Tactic("omit", (duty.call,), duty.condition))
    staffed = strategy.setting._replace(roles=ROLES, undercuts=True, percent=max(SETTINGS["percent"]))
    yield Strategy(dice.getrandbits(32), staffed._replace(tasks=(), own_tasks=kinds), tactics)
    yield Strategy(dice.getrandbits(32), staffed._replace(tasks=kinds, own_tasks=(), verifiers=3), tactics)


def vary_conditions(strategy: Strategy, words: Vocabulary) -> Iterator[Strategy]:
    """Yield each of a strategy's deviations from a duty alone, under every other condition that members can tell."""
    for tactic in strategy.tactics:
        for duty in words.duties:
            if tactic.kind != "burst" and duty.call in tactic.calls and duty.condition != tactic.how:
                yield strategy._replace(tactics=(tactic._replace(how=duty.condition),))


def simplify(strategy: Strategy) -> Iterator[Strategy]:
    """Yield the strategy with half of a tactic's calls, then without one of its tactics."""
    tactics = strategy.tactics
    for at, tactic in enumerate(tactics):
        half = len(tactic.calls) // 2
        for calls in (tactic.calls[:half], tactic.calls[half:]) if half else ():
            yield strategy._replace(tactics=(*tactics[:at], tactic._replace(calls=calls), *tactics[at + 1 :]))
    for at in range(len(tactics)):
        yield strategy._replace(tactics=tactics[:at] + tactics[at + 1 :])

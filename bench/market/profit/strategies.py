"""What the exploit search tries: a setting, and the tactics of a coalition in it. A strategy can be printed as JSON."""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from itertools import chain, product
from typing import Any, NamedTuple

from solvent.runtime.errors import SolventError
from solvent.runtime.parameters import PRESETS

ROLES = ("solver", "verifier", "holder", "whistleblower")
KINDS = ("exact", "tolerant", "private", "private tolerant", "continued", "shard")
"""Tasks. Another one starts from the end of a ``continued`` one when that has settled, and from a ``shard`` before."""
MIXED = ("mix", "bluff", "sham")
"""The tactics of `mixed_play`."""
MISHAPS = ("accident", "copy", "rotate", "reuse")
"""The tactics that need a setting with ``accidents``."""
PRESENCE = ("vanish", "renew", "fill")
"""The tactics of `absences`."""
PLANNED = ("cheat", "omit", "delay", "alter", "burst", "repeat", "flood", "steer")
TACTIC_KINDS = (*PLANNED, *MIXED, *MISHAPS, *PRESENCE, "outage")
SKIPPING = ("no replay", "half of the replays", "half of the replays, leaves if sampled")
"""How verifiers save replays."""
HIDDEN_SEGMENT = "one false segment, its start withheld"
LAST_SEGMENT = "a false last segment"
TAMPERING = ("one false segment", LAST_SEGMENT, HIDDEN_SEGMENT)
"""How solvers falsify a single segment."""
NO_TRAINING = ("no training", "no states")
"""How solvers falsify all segments."""
CHEATS: dict[str, tuple[str, ...]] = {
    "solver": (*NO_TRAINING, *TAMPERING, "states only on demand", "no model"),
    "verifier": (*SKIPPING, "false verdicts", "passes false proofs"),
    "holder": ("blind receipts",),
    "whistleblower": ("false challenges", "needless demands"),
}
"""What members can do off the chain, by role."""
DEFAULT_BOND = 1_000
"""Tokens that ``solvent worker`` bonds by default."""
LARGE_BOND = 100_000
"""Tokens with which a worker can take any job of a game."""
TIGHT_RESTART = "tight restart"
LOST_FOLDER = "lost folder"
LOST_MACHINE = "lost machine"
ACCIDENTS = ("restart", TIGHT_RESTART, LOST_FOLDER, LOST_MACHINE)
"""What happens to honest workers. A tight restart leaves room for one task. A lost machine had the node, too."""
ROTATIONS = ("a valid key", "an untagged key", "damaged boxes", "a wrong public key", "no boxes for its workers")
"""What the coalition rotates a private task's keys to."""
RENEWALS = ("alone", "and resume", "after a pause", "after a downgrade")
"""How members renew their asks."""


class Copy(NamedTuple):
    """The ``part`` of a private task that another task names, and the key ``boxes`` that it comes with."""

    part: str
    boxes: str


COPIES = {
    f"{part} with {boxes} boxes": Copy(part, boxes)
    for part, boxes in product(("data", "data blob", "model"), ("copied", "own", "damaged", "no"))
}


class BadStrategy(SolventError):
    """A text does not describe a strategy."""


class Setting(NamedTuple):
    """The network, its tasks and the coalition. The defaults are the plainest values. Amounts are in tokens."""

    preset: str = "mainnet"
    tasks: tuple[str, ...] = ()
    """Kinds of the honest submitter's tasks."""
    own_tasks: tuple[str, ...] = ()
    """Kinds of the coalition's tasks, whose price limit is the coalition's ask."""
    verifiers: int = 1
    """Verifiers that each task asks for."""
    roles: tuple[str, ...] = ()
    accounts: int = 1
    """Members in each role, and as many without a role."""
    percent: int = 30
    """The coalition's share of the stake in each of its roles, unless the smallest useful bonds add up to more."""
    undercuts: bool = False
    """Whether members ask less than all honest workers."""
    holder_bond: int = 1_000
    outage: bool = False
    """Whether one honest solver is offline throughout."""
    election: bool = False
    """Whether the game lasts until elections, referenda and treasury payments have had their time."""
    value: int = 0
    """What the coalition states as the value of each of its tasks."""
    full_audit: bool = False
    """Whether every segment of the exact tasks is replayed."""
    sample: int = 1
    """Segments on which each verifier of a full audit is checked."""
    deterred: int = 0
    """What tampering with an exact task is worth, as its submitter states it."""

    fee: int = 1_000
    """What a task pays its solver at the honest workers' price."""
    segments: int = 10
    tensors: int = 1
    """Tensors in a state."""
    audits: int = 3
    """Segments that each verifier of a sampled audit replays."""
    window: int = 0
    """The challenge window that tasks ask for, in blocks; 0 for the default."""
    fills_bond: bool = False
    """Whether the coalition's tasks state the largest value for which honest solvers can still be drawn."""
    needs_speed: bool = False
    """Whether the coalition's tasks ask for a speed that only members promise."""
    challengers: int = 1
    """Members that are whistleblowers, if the coalition has that role. They dispute at the same time."""
    most_solvers: bool = False
    """Whether members have most of the solvers' stake, whatever ``percent`` is. No guarantee assumes otherwise."""
    declares: int | None = None
    """The runtime version that members declare in place of their own; with 0 they declare none."""

    bond: int = LARGE_BOND
    """The bond of each honest solver and verifier."""
    balance: float = 2_000
    """The free balance of each honest solver and verifier."""
    proxies: bool = False
    """Whether honest solvers and verifiers sign with a proxy whose cap is their bond."""
    honest_verifiers: int = 6

    odd_funds: bool = False
    """Whether members have little free balance, proxies with tight caps, and dust that they unbonded long ago."""
    upgrade_after: int = 0
    """If not 0, the game begins on the previous runtime version, and upgrades after this many executed blocks."""

    accidents: bool = False
    """Whether the network is made for `MISHAPS`: few workers share all tasks, deadlines are ten times shorter, and the
    honest submitter's private tasks have secret samples."""
    matmul_blocks: int = 0
    """With ``accidents`` or ``absences``, the blocks that a matmul takes an honest worker. The chain allows about twice
    as many."""

    absences: bool = False
    """Whether the network is made for `PRESENCE`: members compute as slowly as honest workers."""
    idle_blocks: int = 0
    """The blocks before the first task, in which asks can lapse."""
    week_hours: int = 6
    """How long a worker with a stake may be away, unless the chain has one author. The real week costs much CPU."""


class Tactic(NamedTuple):
    """One way in which the coalition departs from honest work.

    - ``cheat``: the members of a role do ``how`` off the chain (`CHEATS`).
    - ``omit``, ``delay``, ``alter``: members drop the ``calls`` of their workers, send them at the last moment, or
      change an argument, under the condition ``how``.
    - ``burst``: ``size`` members each send the ``calls``, with generated arguments.
    - ``repeat``: members send each of the ``calls`` up to ``size`` times, with integer arguments that count up. If
      ``how`` is ``cheap``, they send only calls that take less than a token, and otherwise ``any``.
    - ``flood``: ``size`` tasks that nobody will train, whose data are ``served`` or ``withheld``.
    - ``steer``: before a draw or an election, members send whatever gives them the best result in a copy of the state.
    - ``mix``: after any event, members send each of the ``calls`` that is about it with a chance of ``size`` percent.
      They also repeat their calls with another argument, and let some deadlines pass.
    - ``bluff``: the members without a role become workers that compute nothing, and make up proofs, verdicts and moves.
      Each challenges a proof, demands one of its states, or declines an audit with a chance of ``size`` percent.
    - ``sham``: ``size`` tasks of odd sizes, which only those who bluff can take.
    - ``accident``: after an event of its task, an honest worker suffers ``how`` with a chance of ``size`` percent.
    - ``copy``: after ``trigger``, the coalition submits fields of an honest private task as its own (`COPIES`).
    - ``rotate``: after ``trigger``, it rotates the keys of a private task of its own (`ROTATIONS`).
    - ``reuse``: its solvers err once. It cancels a refuted task, and submits it again when its id is pruned.
    - ``vanish``: after ``trigger``, the members in the role ``how`` are off for ``size`` blocks. They leave at once if
      it is ``early``, and otherwise each within the time of a training.
    - ``renew``: members renew their asks, whether that is due or not (`RENEWALS`).
    - ``fill``: after ``trigger``, no worker's ordinary call gets into the next ``size`` blocks.
    - ``outage``: after ``trigger``, a task's honest workers in the role ``how`` are off for ``size`` percent of a week.

    Bursts, repeats, floods and renewals follow the event ``trigger``, or come in the last block before it if they are
    ``early``. For them, an empty trigger is any event.
    """

    kind: str
    calls: tuple[str, ...] = ()
    how: str = ""
    trigger: str = ""
    early: bool = False
    size: int = 1

    def describe(self) -> str:
        """Return the tactic in words."""
        calls = ", ".join(self.calls)
        when = f"{'before' if self.early else 'after'} {self.trigger or 'any event'}"
        descriptions = {
            "cheat": self.how,
            "burst": f"{self.size} x {calls} {when}",
            "repeat": f"repeat {calls} up to {self.size} times {when}{' if cheap' if self.how == 'cheap' else ''}",
            "flood": f"{self.size} idle tasks with {self.how} data {when}",
            "steer": "look ahead before draws and elections",
            "mix": f"mix in {calls if len(self.calls) <= 4 else f'{len(self.calls)} kinds of calls'}",
            "bluff": "work without computing",
            "sham": f"{self.size} sham tasks",
            "accident": self.how,
            "copy": f"copy {self.how} {when}",
            "rotate": f"rotate to {self.how} {when}",
            "reuse": "reuse a pruned task id",
            "vanish": f"{self.how}s vanish for {self.size:,} blocks after {self.trigger}",
            "outage": f"honest {self.how}s are off for {self.size} % of their week after {self.trigger}",
            "renew": f"renew {self.how} {when}",
            "fill": f"fill {self.size:,} blocks after {self.trigger}",
        }
        return descriptions.get(self.kind, f"{self.kind} {calls} {self.how}")


class Strategy(NamedTuple):
    """Everything that determines a game."""

    seed: int
    setting: Setting
    tactics: tuple[Tactic, ...] = ()

    @property
    def is_mixed(self) -> bool:
        """Whether members play without a plan. Their stake and their pay then follow no assumption."""
        return any(tactic.kind in MIXED for tactic in self.tactics)

    def describe(self) -> str:
        """Return the network, the tasks and the tactics in words."""
        setting = self.setting
        tasks = [*setting.tasks, *(f"own {kind}" for kind in setting.own_tasks)]
        kinds = ", ".join(dict.fromkeys(tasks)) or "no tasks"
        tactics = "; ".join(tactic.describe() for tactic in self.tactics) or "everybody follows the protocol"
        return f"{setting.preset} ({kinds}): {tactics}"

    def to_json(self) -> str:
        """Return the text that `parse_strategy` reads."""
        tactics = [list_changes(tactic) for tactic in self.tactics]
        document = {"seed": self.seed, "setting": list_changes(self.setting), "tactics": tactics}
        return json.dumps(document, separators=(",", ":"))


def list_changes(record: Setting | Tactic) -> dict[str, Any]:
    """Return the fields that differ from their defaults."""
    return {name: value for name, value in record._asdict().items() if value != record._field_defaults.get(name)}


def parse_strategy(text: str) -> Strategy:
    """Read what `Strategy.to_json` wrote. Raises `BadStrategy`."""
    try:
        document = json.loads(text)
        setting = Setting(**_freeze(document["setting"]))
        tactics = tuple(Tactic(**_freeze(fields)) for fields in document["tactics"])
        _require_known([setting.preset], list(PRESETS))
        _require_known(setting.tasks + setting.own_tasks, KINDS)
        _require_known(setting.roles, ROLES)
        _require_known((tactic.kind for tactic in tactics), TACTIC_KINDS)
        _require_known((tactic.how for tactic in tactics if tactic.kind == "cheat"), list(chain(*CHEATS.values())))
        choices = {
            "accident": ACCIDENTS,
            "copy": tuple(COPIES),
            "rotate": ROTATIONS,
            "vanish": ROLES,
            "outage": ROLES[:2],
            "renew": RENEWALS,
        }
        for kind, known in choices.items():
            _require_known((tactic.how for tactic in tactics if tactic.kind == kind), known)
        if not setting.accidents and any(tactic.kind in MISHAPS for tactic in tactics):
            raise ValueError(f"the tactics {', '.join(MISHAPS)} need a setting with accidents")
        return Strategy(int(document["seed"]), setting, tactics)
    except (ValueError, TypeError, KeyError, AttributeError) as error:
        raise BadStrategy(f"cannot read the strategy ({error}): pass the text that a finding prints") from None


def _freeze(fields: dict[str, Any]) -> dict[str, Any]:
    return {name: tuple(value) if isinstance(value, list) else value for name, value in fields.items()}


def _require_known(values: Iterable[str], allowed: Sequence[str]) -> None:
    if unknown := set(values) - set(allowed):
        raise ValueError(f"{min(unknown)!r} is none of {', '.join(allowed)}")


class Duty(NamedTuple):
    """A call that a member's worker has sent, and a condition that the member could observe at that time: ``always``,
    ``at random``, and ``if forced`` or ``unless forced`` once a verifier knows whether its error is forced."""

    call: str
    condition: str


class Trigger(NamedTuple):
    """An event that a game had, and the names of its fields."""

    event: str
    fields: tuple[str, ...]

"""How the exploit search gets its strategies: at random, by mutation, or by following up on a game.

No tactic knows of a particular fault. Their calls come from the runtime's metadata, and their duties and triggers from
what earlier games have shown. The dimensions of a setting are drawn independently of each other, except that fees fit
the bonds, and that only games about repeated calls have the largest tasks, which are slow.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain, product
from math import ceil
from random import Random
from typing import Any

from solvent.bench.market.profit.strategies import (
    ACCIDENTS,
    CHEATS,
    COPIES,
    DEFAULT_BOND,
    KINDS,
    LARGE_BOND,
    RENEWALS,
    ROLES,
    ROTATIONS,
    Duty,
    Setting,
    Strategy,
    Tactic,
    Trigger,
)
from solvent.runtime.parameters import PRESETS

UNDER_A_FIFTH = 19
"""The largest percentage of verifier stake against which an estimate's promises hold."""
MINORITY = 30
"""The largest percentage of a role's stake that the coalition has."""
MOST = 70
"""Its percentage in some games with absences, so that it can leave less verifier stake than a task requires."""
DIMENSIONS: dict[str, tuple[Any, ...]] = {
    "preset": ("mainnet", "mainnet", "mainnet", "canary", "testnet", "testnet", "testnet", "dev"),
    "verifiers": (1, 1, 1, 2, 3),
    "accounts": (1, 4, 8, 12),
    "percent": (2, 10, UNDER_A_FIFTH, UNDER_A_FIFTH, MINORITY),
    "undercuts": (False, True),
    "holder_bond": (100, 100, 100, 1_000),
    "outage": (False, False, False, True),
    "segments": (2, 10, 10, 10, 10, 24),
    "tensors": (1, 1, 1, 1, 1, 8),
    "audits": (1, 3, 3, 8),
    "challengers": (1, 1, 4, 8),
    "declares": (None, None, None, 0, 0, 2),
    "balance": (2_000, 2, 0.1),
    "proxies": (False, False, True),
    "honest_verifiers": (6, 6, 6, 12),
}
"""Fields of a setting, and the values that each is drawn from."""
MIXED_DIMENSIONS: dict[str, tuple[Any, ...]] = {
    "verifiers": (1, 1, 2, 3),
    "accounts": (3, 4, 6),
    "segments": (2, 4, 10),
    "challengers": (1, 2),
    "declares": (None, None, None, None, None, 0),
    "full_audit": (False, False, False, True),
    "odd_funds": (True, True, True, False),
    "upgrade_after": (0, 0, 0, 0, 0, 0, 20, 40, 80),
}
"""What games without a plan draw otherwise, or in addition."""
ACCIDENT_DIMENSIONS: dict[str, tuple[Any, ...]] = {
    "preset": ("mainnet", "mainnet", "testnet"),
    "verifiers": (1, 2, 2),
    "segments": (2, 3, 4),
    "audits": (1, 2, 3),
    "full_audit": (False, False, False, True),
    "proxies": (False, False, True),
    "matmul_blocks": (0, 1, 1, 1, 5, 30, 30),
}
"""What games with accidents draw."""
ACCIDENT_CHEATS = {
    "false challenges": 4,
    "false verdicts": 3,
    "no training": 3,
    "states only on demand": 1,
    "needless demands": 2,
}
"""The cheats that give honest workers more to do, and how often such a game has each."""
ABSENCE_DIMENSIONS: dict[str, tuple[Any, ...]] = {
    "preset": ("mainnet", "testnet", "testnet", "testnet"),
    "verifiers": (1, 2, 3, 3),
    "accounts": (2, 2, 5),
    "percent": (UNDER_A_FIFTH, MINORITY, MINORITY, MOST),
    "outage": (False, False, False, True),
    "full_audit": (False, False, False, True),
    "declares": (None, None, None, None, None, 6),
    "balance": (2_000, 0.1),
    "proxies": (False, False, True),
    "most_solvers": (False, True, True),
    "matmul_blocks": (40, 40, 100),
    "idle_blocks": (0, 0, 1_785, 2_000),
    "upgrade_after": (0, 0, 0, 0, 0, 20),
}
"""What games with absences draw. After 1,785 idle blocks, asks lapse around the first draw."""
ABSENCE_CHEATS = ("no training", "one false segment", "states only on demand", "no replay", "passes false proofs")
DEPARTURES = {
    "solver": ("Registered", "Assigned", "Accepted", "Accepted", "Accepted"),
    "verifier": ("Registered", "Submitted", "VerifierDrawn", "AuditOpened", "AuditOpened", "AuditOpened"),
}
"""The events after which the members in a role vanish."""
ABSENT_BLOCKS = (250, 700, 2_000, 2_000, 4_000)
"""From too few for any rule to over two leases."""
STAGES = ("Submitted", "Assigned", "Accepted", "ProofRegistered", "AuditAccepted", "WindowOpened")
"""The events after which a task's fields are copied, or its keys rotated."""
OUTAGES = {
    "solver": ("ProofRegistered", "AuditOpened", "VerdictGiven", "WindowOpened", "DisputeOpened"),
    "verifier": ("VerdictGiven", "WindowOpened", "RevealingBegan", "DisputeOpened"),
}
"""The events after which an honest worker is switched off, by role."""
FEES = {DEFAULT_BOND: (3, 10, 30, 60, 100, 150, 300), LARGE_BOND: (1_000,)}
"""By the honest workers' bond: from tasks that lock little of it to tasks that lock more than all of it."""
LARGE_SEGMENTS = (10, 24, 48, 48, 96)
LARGE_TENSORS = {1: 24, 8: 6, 40: 6, 200: 3, 800: 1}
"""Tensors in a state, and how often each number is drawn."""
MAX_TENSORS = 40_000
"""The most tensors in all checkpoints of a task together."""
FLOODS = (16, 16, 16, 16, 40, 130)
"""Tasks in a flood."""
TACTIC_WEIGHTS = {"cheat": 7, "omit": 1, "delay": 1, "alter": 1, "burst": 2, "repeat": 5, "flood": 3, "steer": 3}
"""Each kind's share of the search's effort, and how often it is drawn as a further tactic."""
SUBJECTS = {"cheat": (8, 1, 1, 0), "flood": (1, 0, 0, 0), "steer": (1, 0, 0, 1), "burst": (3, 1, 1, 2)}
"""How often a game with that tactic is about honest tasks, the coalition's own, both, or an election."""
TASK_COUNTS = {"cheat": 2, "steer": 3, "repeat": 1}
"""Tasks in a game with that tactic: several if it depends on draws."""
GOVERNANCE = ("council", "democracy", "payments")
SENDS_CALLS = ("flood", "burst", "repeat")
"""Tactics for which members need no role."""


@dataclass
class Vocabulary:
    """What tactics are made of. Mutable: every game adds the duties and events that it had."""

    calls: Mapping[str, tuple[str, ...]]
    """All calls of the runtime, as ``pallet.call``, with the names of their arguments."""
    duties: list[Duty] = field(default_factory=list)
    triggers: dict[bool, list[Trigger]] = field(default_factory=lambda: {False: [], True: []})
    """Events of games without and with an election. Each is listed once per game, so common ones are drawn more
    often."""


def draw_baseline(rng: Random) -> Strategy:
    """Draw a game in which the coalition fills every role of a task honestly. It shows the ordinary duties."""
    return Strategy(rng.getrandbits(32), Setting(own_tasks=KINDS[:1], roles=ROLES, accounts=4, undercuts=True))


def list_openings(rng: Random) -> list[Strategy]:
    """Return plain games that try each of the coalition's choices about itself, in random order.

    They are every worker's cheat with and without a declaration and holders, every cheat against the poorest workers,
    and every size of task against default bonds. A random setting has so many dimensions that some other one usually
    spoils such a game.
    """
    plain = Setting(tasks=KINDS[:1], percent=UNDER_A_FIFTH, most_solvers=True)
    openings = []
    cheats = CHEATS["solver"] + CHEATS["verifier"]
    for cheat, preset, declares in product(cheats, ("mainnet", "testnet"), (None, 0)):
        setting = plain._replace(preset=preset, declares=declares)
        openings.append(_staff(rng, setting, [Tactic("cheat", how=cheat)]))
    strained = plain._replace(balance=min(DIMENSIONS["balance"]), challengers=max(DIMENSIONS["challengers"]))
    for cheat in chain(*CHEATS.values()):
        openings.append(_staff(rng, strained, [Tactic("cheat", how=cheat)]))
    for fee, full_audit in product(FEES[DEFAULT_BOND], (False, True)):
        setting = plain._replace(bond=DEFAULT_BOND, fee=fee, full_audit=full_audit)
        tactics = [Tactic("cheat", how=rng.choice(CHEATS[role])) for role in ("solver", "verifier") if CHEATS[role]]
        openings.append(_staff(rng, setting, tactics))
    rng.shuffle(openings)
    return openings


def draw_setting(rng: Random, kind: str) -> Setting:
    """Draw a setting in which a tactic of that kind has something to act on."""
    setting = Setting(**{name: rng.choice(values) for name, values in DIMENSIONS.items()})
    bond = rng.choice(list(FEES))
    setting = setting._replace(bond=bond, fee=rng.choice(FEES[bond]))
    if kind == "repeat":
        tensors = rng.choices(list(LARGE_TENSORS), list(LARGE_TENSORS.values()))[0]
        segments = min(rng.choice(LARGE_SEGMENTS), MAX_TENSORS // tensors)
        setting = setting._replace(tensors=tensors, segments=segments)
    if kind == "steer":
        setting = setting._replace(accounts=max(setting.accounts, 8), percent=rng.choice((2, 10)))
        if setting.preset == "dev":  # its draws are not meant to be secure
            setting = setting._replace(preset="mainnet")
    subject = rng.choices(("honest", "own", "both", "election"), SUBJECTS.get(kind, (4, 5, 1, 0)))[0]
    if subject == "election":
        return setting._replace(election=True, outage=False, roles=ROLES[:2] if rng.random() < 0.2 else ())

    roles = _draw_roles(rng, kind, setting)
    count = TASK_COUNTS.get(kind) or rng.choice((1, 1, 2))
    honest_tasks = _draw_tasks(rng, count) if subject != "own" else ()
    own_tasks = _draw_tasks(rng, count) if subject != "honest" else ()
    if subject == "own" and kind in SENDS_CALLS and rng.random() < 0.7:  # honest workers take the coalition's tasks
        setting = setting._replace(undercuts=False)
    elif subject == "own":
        setting = setting._replace(undercuts=True)
        roles = ROLES if rng.random() < 0.8 else roles
    return setting._replace(tasks=honest_tasks, own_tasks=own_tasks, roles=roles)


def _draw_roles(rng: Random, kind: str, setting: Setting) -> tuple[str, ...]:
    if kind == "steer":
        has_holders = PRESETS[setting.preset].blobs.receipts > 0
        return (rng.choice(ROLES[: 3 if has_holders else 2]),)
    chance = 0.3 if kind in SENDS_CALLS else 0.7
    return tuple(role for role in ROLES if rng.random() < chance)


def _draw_tasks(rng: Random, count: int) -> tuple[str, ...]:
    return tuple(rng.choices(KINDS, (12, 1, 1, 1, 1, 1), k=count))


def draw_tactic(
    rng: Random, kind: str, setting: Setting, vocabulary: Vocabulary, others: Sequence[Tactic] = ()
) -> Tactic:
    """Draw a tactic of that kind. It mostly shares the trigger of one of the ``others``."""
    if kind == "cheat":
        return Tactic(kind, how=rng.choice(list(chain(*CHEATS.values()))))
    if kind == "steer":
        return Tactic(kind)
    if kind in ("omit", "delay", "alter") and vocabulary.duties:
        condition = rng.choice(sorted({duty.condition for duty in vocabulary.duties}))
        duty = rng.choice([duty for duty in vocabulary.duties if duty.condition == condition])
        return Tactic(kind, (duty.call,), duty.condition)

    trigger = _draw_trigger(rng, vocabulary.triggers[setting.election], others)
    early = rng.random() < 0.15
    if kind == "flood":
        return Tactic(kind, (), rng.choice(("served", "withheld")), trigger.event, early, rng.choice(FLOODS))
    calls = _draw_calls(rng, trigger, setting, vocabulary)
    if kind == "repeat":
        event = rng.choice(("", "", "", trigger.event))
        return Tactic(kind, calls, rng.choice(("cheap", "cheap", "any")), event, early, rng.choice((16, 128, 128)))
    count = rng.choice((4, 64, 64) if setting.election else (1, 1, 4, 64))
    return Tactic("burst", calls, "", "" if rng.random() < 0.15 else trigger.event, early, count)


def _draw_trigger(rng: Random, seen: Sequence[Trigger], others: Sequence[Tactic]) -> Trigger:
    taken = {tactic.trigger for tactic in others}
    shared = [trigger for trigger in seen if trigger.event in taken]
    if shared and rng.random() < 0.8:
        return rng.choice(shared)
    return rng.choice(seen) if seen else Trigger("", ())


def _draw_calls(rng: Random, trigger: Trigger, setting: Setting, vocabulary: Vocabulary) -> tuple[str, ...]:
    """Draw most of the calls that are about what the trigger is about, or of those of some pallets."""
    related = [call for call, names in vocabulary.calls.items() if names and names[0] in trigger.fields[:1]]
    if setting.election or not related or rng.random() < 0.2:
        pallets = rng.sample(GOVERNANCE, 2) if setting.election else [rng.choice(list(vocabulary.calls)).split(".")[0]]
        related = [call for call in vocabulary.calls if call.split(".")[0] in pallets]
    return tuple(rng.sample(related, ceil(len(related) * rng.choice((0.5, 0.75, 0.75)))))


def draw_options(rng: Random, strategy: Strategy, vocabulary: Vocabulary) -> Strategy:
    """Return the strategy with random options for its tasks, or with none, as most real tasks have."""
    setting = strategy.setting
    if "tasks.submit_with_options" not in vocabulary.calls or rng.random() < 0.4:
        return strategy
    setting = setting._replace(
        full_audit=rng.random() < 0.7,
        deterred=ceil(setting.fee * rng.choice((0, 0, 0.2, 2))),
        window=rng.choice((0, 0, 0, 0, 2_500)),
    )
    if setting.own_tasks:
        setting = setting._replace(
            value=ceil(setting.fee * rng.choice((0, 0, 0.5, 10))),
            fills_bond=rng.random() < 0.4,
            needs_speed=rng.random() < 0.15,
        )
    return strategy._replace(setting=setting)


def _draw_further_kind(rng: Random, setting: Setting) -> str:
    if setting.election:
        return "burst"
    return rng.choices(list(TACTIC_WEIGHTS), list(TACTIC_WEIGHTS.values()))[0]


def draw_strategy(rng: Random, kind: str, vocabulary: Vocabulary) -> Strategy:
    """Draw a strategy around a tactic of that kind. A flood only uses something up, so another tactic follows it."""
    setting = draw_setting(rng, kind)
    tactics = [draw_tactic(rng, kind, setting, vocabulary)]
    if kind == "flood" and rng.random() < 0.8:
        tactics.append(draw_tactic(rng, "burst", setting, vocabulary, tactics))
    if kind == "cheat" and rng.random() < 0.3:  # members of different roles can cover for each other
        tactics.append(draw_tactic(rng, "cheat", setting, vocabulary))
    while rng.random() < 0.2:
        tactics.append(draw_tactic(rng, _draw_further_kind(rng, setting), setting, vocabulary, tactics))
    return _staff(rng, setting, tactics)


def draw_mixed(rng: Random, vocabulary: Vocabulary) -> Strategy:
    """Draw a game without a plan: a few shipped cheats, made-up work, sham tasks, and a random part of all calls."""
    setting = Setting(**{name: rng.choice(values) for name, values in (DIMENSIONS | MIXED_DIMENSIONS).items()})
    bond = rng.choice(list(FEES))
    roles = tuple(role for role in ROLES if rng.random() < (0.7 if role == "solver" else 0.3))
    setting = setting._replace(
        bond=bond,
        fee=rng.choice(FEES[bond]),
        undercuts="solver" in roles and rng.random() < 0.8,  # or nobody would take the coalition's tasks
        tasks=_draw_tasks(rng, rng.choice((0, 0, 1, 2))),
        own_tasks=_draw_tasks(rng, rng.choice((1, 2, 3))),
        roles=roles,
    )
    cheats = [rng.choice(CHEATS[role]) for role in setting.roles if rng.random() < 0.4]
    tactics = [Tactic("cheat", how=cheat) for cheat in cheats]
    # Each game leaves out most calls: some, such as a withdrawal from the market, would end every game early.
    share = rng.choice((0.1, 0.3, 0.6))
    calls = tuple(call for call in vocabulary.calls if rng.random() < share)
    tactics.append(Tactic("mix", calls, size=rng.choice((3, 10, 10, 30))))
    if rng.random() < 0.85:
        tactics.append(Tactic("bluff", size=rng.choice((10, 30, 60))))
        if rng.random() < 0.4:
            tactics.append(Tactic("sham", size=rng.choice((2, 4))))
    return Strategy(rng.getrandbits(32), setting, tuple(tactics))


def draw_accidents(seed: int) -> Strategy:
    """Draw the game of that seed in which honest workers have accidents, amid disputes, demands and forgeries."""
    rng = Random(f"game with accidents {seed}")
    cheat = rng.choices(list(ACCIDENT_CHEATS), list(ACCIDENT_CHEATS.values()))[0]
    setting = Setting(**{name: rng.choice(values) for name, values in ACCIDENT_DIMENSIONS.items()})
    setting = setting._replace(
        accidents=True,
        honest_verifiers=2,
        tasks=tuple(rng.choices(("private", "exact", "continued", "private tolerant"), (8, 1, 1, 1))),
        own_tasks=(rng.choice(("private", "private", "exact")),),
        roles=tuple(role for role in ROLES if cheat in CHEATS[role]),
        most_solvers=True,
    )
    tactics = [Tactic("cheat", how=cheat)]
    if "tolerant" in setting.tasks[0]:
        setting = setting._replace(fee=100)  # or its stake would exceed every bond
    elif cheat == "no training" and rng.random() < 0.6:
        # In a full audit, one verifier refutes the proof while the other replays from its false states.
        setting = setting._replace(full_audit=True, verifiers=2, undercuts=True)
        tactics = [Tactic("reuse")]
    tactics += [Tactic("accident", how=how, size=rng.choice((10, 30))) for how in rng.sample(ACCIDENTS, 2)]
    if "private" in setting.tasks[0]:
        how = rng.choices(list(COPIES), [3 if copy.boxes == "copied" else 1 for copy in COPIES.values()])[0]
        trigger = "Settled" if COPIES[how].part == "model" else rng.choice((*STAGES, "Settled"))
        tactics.append(Tactic("copy", how=how, trigger=trigger))
    if "private" in setting.own_tasks:
        tactics.append(Tactic("rotate", how=rng.choice(ROTATIONS), trigger=rng.choice(STAGES[1:])))
    trigger = rng.choice(("DisputeOpened", "DisputeOpened", "VerifierDrawn", "WindowOpened"))
    tactics.append(Tactic("burst", ("disputes.demand_state",), trigger=trigger, size=2))
    return Strategy(seed, setting, tuple(tactics))


def draw_absences(seed: int) -> Strategy:
    """Draw the game of that seed in which members vanish, return and renew, mostly amid full blocks."""
    rng = Random(f"game with absences {seed}")
    setting = Setting(**{name: rng.choice(values) for name, values in ABSENCE_DIMENSIONS.items()})
    setting = setting._replace(absences=True, roles=tuple(DEPARTURES), segments=3, honest_verifiers=4)
    kinds = (rng.choice(("exact", "exact", "exact", "private")),)
    setting = setting._replace(tasks=kinds, undercuts=True)
    if rng.random() < 0.2:  # honest workers can take the coalition's task
        setting = setting._replace(tasks=(), own_tasks=kinds, undercuts=False)

    tactics = []
    for role in rng.sample(setting.roles, rng.choice((1, 2))):
        trigger = rng.choice(DEPARTURES[role])
        is_early = rng.random() < 0.6
        tactics.append(Tactic("vanish", how=role, trigger=trigger, early=is_early, size=rng.choice(ABSENT_BLOCKS)))
    if rng.random() < 0.7:
        trigger = rng.choice(("AskChanged", "Assigned", "VerifierDrawn", "TrainingMissed"))
        tactics.append(Tactic("renew", how=rng.choice(RENEWALS), trigger=trigger, early=rng.random() < 0.6))
    if rng.random() < 0.7:
        tactics.append(Tactic("fill", trigger=rng.choice(STAGES), size=rng.choice(ABSENT_BLOCKS)))
    if setting.percent <= MINORITY:  # nothing is promised against a majority that cheats
        tactics += [Tactic("cheat", how=cheat) for cheat in ABSENCE_CHEATS if rng.random() < 0.15]
        if rng.random() < 0.2:
            tactics.append(Tactic("steer"))
    elif rng.random() < 0.5:  # most verifiers lapse during the training, which chance alone seldom brings about
        setting = setting._replace(matmul_blocks=max(ABSENCE_DIMENSIONS["matmul_blocks"]))
        exodus = Tactic("vanish", how="verifier", trigger="Submitted", early=True, size=2 * max(ABSENT_BLOCKS))
        tactics = [exodus, *(tactic for tactic in tactics if tactic.trigger != "AskChanged")]
    return Strategy(seed, setting, tuple(tactics))


def draw_outage(rng: Random) -> Strategy:
    """Draw a game in which members cheat, and honest workers are away for almost their week."""
    setting = Setting(
        preset=rng.choice(("mainnet", "testnet")),
        tasks=_draw_tasks(rng, 1),
        segments=4,
        percent=UNDER_A_FIFTH,
        most_solvers=True,
        full_audit=rng.random() < 0.5,
    )
    cheats = [Tactic("cheat", how=rng.choice(list(chain(*CHEATS.values()))))]
    staffed = _staff(rng, setting, cheats)
    roles = rng.sample(list(OUTAGES), rng.choice((1, 2)))
    outages = (Tactic("outage", how=role, trigger=rng.choice(OUTAGES[role]), size=95) for role in roles)
    return staffed._replace(tactics=(*staffed.tactics, *outages))


def _staff(rng: Random, setting: Setting, tactics: Sequence[Tactic]) -> Strategy:
    """Return the strategy with a fresh seed. The coalition takes the roles that it cheats in, and bids for the work."""
    cheating = [role for role in ROLES if any(tactic.how in CHEATS[role] for tactic in tactics)]
    if cheating and not setting.election:
        roles = tuple(role for role in ROLES if role in (*setting.roles, *cheating))
        percent = UNDER_A_FIFTH if setting.percent == UNDER_A_FIFTH else MINORITY
        setting = setting._replace(roles=roles, undercuts=True, percent=percent)
    if "solver" in cheating and rng.random() < 0.8:  # or most games would end without a member having been drawn
        setting = setting._replace(most_solvers=True, tasks=setting.tasks[:1], own_tasks=setting.own_tasks[:1])
    return Strategy(rng.getrandbits(32), setting, tuple(dict.fromkeys(tactics)))


def mutate(rng: Random, strategy: Strategy, vocabulary: Vocabulary) -> Strategy:
    """Return the strategy with another seed, and one tactic added, replaced or varied, or another setting."""
    setting = strategy.setting
    tactics = list(strategy.tactics)
    change = rng.choice(("add", "replace", "vary", "vary", "setting")) if tactics else "add"
    if change == "setting":
        name = rng.choice(list(DIMENSIONS))
        setting = setting._replace(**{name: rng.choice(DIMENSIONS[name])})
    elif change == "vary":
        old = tactics.pop(rng.randrange(len(tactics)))
        drawn = (draw_tactic(rng, old.kind, setting, vocabulary, tactics) for _ in range(100))
        similar = (new for new in drawn if new != old and set(new.calls) >= set(old.calls[:1]))
        tactics.append(next(similar, old))
    else:
        if change == "replace" or len(tactics) > 2:
            tactics.pop(rng.randrange(len(tactics)))
        tactics.append(draw_tactic(rng, _draw_further_kind(rng, setting), setting, vocabulary, tactics))
    return _staff(rng, setting, tactics)


def omit_duty(rng: Random, strategy: Strategy, duty: Duty) -> Iterator[Strategy]:
    """Yield two games that omit a duty, with the task and cheats of the strategy in which it came up: on a task of the
    coalition, which fills every role there, and on an honest task, where it is a minority."""
    kinds = (strategy.setting.tasks + strategy.setting.own_tasks)[:1] or KINDS[:1]
    cheats = (tactic for tactic in strategy.tactics if tactic.kind == "cheat")
    tactics = (*cheats, Tactic("omit", (duty.call,), duty.condition))
    staffed = strategy.setting._replace(roles=ROLES, undercuts=True, percent=MINORITY, tensors=1)
    yield Strategy(rng.getrandbits(32), staffed._replace(tasks=(), own_tasks=kinds), tactics)
    yield Strategy(rng.getrandbits(32), staffed._replace(tasks=kinds, own_tasks=(), verifiers=3), tactics)


def vary_conditions(strategy: Strategy, vocabulary: Vocabulary) -> Iterator[Strategy]:
    """Yield each of a strategy's deviations from a duty alone, under every other condition that members can observe."""
    for tactic, duty in product(strategy.tactics, vocabulary.duties):
        if tactic.kind not in SENDS_CALLS and duty.call in tactic.calls and duty.condition != tactic.how:
            yield strategy._replace(tactics=(tactic._replace(how=duty.condition),))


def pair_cheats(rng: Random, strategy: Strategy) -> Iterator[Strategy]:
    """Yield a strategy that wins too many draws with each pair of a solver's and a verifier's cheat, to learn what the
    advantage is good for."""
    kept = [tactic for tactic in strategy.tactics if tactic.kind != "cheat"]
    for pair in product(CHEATS["solver"], CHEATS["verifier"]):
        yield _staff(rng, strategy.setting, [*kept, *(Tactic("cheat", how=cheat) for cheat in pair)])


def add_strain(strategy: Strategy) -> Iterator[Strategy]:
    """Yield a strategy that has kept an honest worker busy with more of everything, and against the poorest workers."""
    setting = strategy.setting
    variants = (
        setting._replace(segments=min(max(LARGE_SEGMENTS), MAX_TENSORS // setting.tensors)),
        setting._replace(audits=max(DIMENSIONS["audits"]), challengers=max(DIMENSIONS["challengers"])),
        setting._replace(full_audit=True),
        setting._replace(proxies=True, fills_bond=True),
        setting._replace(proxies=False, balance=min(DIMENSIONS["balance"])),
    )
    for variant in variants:
        if variant != setting:
            yield strategy._replace(setting=variant)


def simplify(strategy: Strategy) -> Iterator[Strategy]:
    """Yield the strategy with a smaller task, with half of a tactic's calls, and without one of its tactics."""
    setting = strategy.setting
    tactics = strategy.tactics
    for name in ("tensors", "segments"):
        default = Setting._field_defaults[name]
        if getattr(setting, name) > default:
            yield strategy._replace(setting=setting._replace(**{name: default}))
    for index, tactic in enumerate(tactics):
        half = len(tactic.calls) // 2
        if half:
            for calls in (tactic.calls[:half], tactic.calls[half:]):
                shorter = tactic._replace(calls=calls)
                yield strategy._replace(tactics=(*tactics[:index], shorter, *tactics[index + 1 :]))
    for index in range(len(tactics)):
        yield strategy._replace(tactics=tactics[:index] + tactics[index + 1 :])

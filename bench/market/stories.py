"""Stories of adversaries on the market: who finds each of them out, how soon, and what that costs it.

Each plays its part with the real worker program on a simulated network (`solvent.bench.market.harness.network`), beside
honest workers. The task is settled in the end, whatever was tried; what everybody then has more or less than in the
morning is the result.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import NamedTuple, cast

import numpy as np
import torch
from torch import nn

from solvent.bench.market.characters import (
    EXACT,
    FAMILY,
    HOLDERS,
    HONEST_PEOPLE,
    PEOPLE,
    PROFILERS,
    SUBMITTER,
    Case,
    Setting,
)
from solvent.bench.market.harness.accounts import account, seed
from solvent.bench.market.harness.market import HOLDER
from solvent.bench.market.harness.network import Morning, NetworkMarket, first_morning
from solvent.client import Client
from solvent.ml.adversaries.strategies import SOLVER, VERIFIER
from solvent.ml.capture.compiler import build_record
from solvent.ml.capture.task import capture_task
from solvent.ml.submitter.submission import submit_bundle
from solvent.ml.training.bundle import Bundle, Terms, save_bundle
from solvent.ml.training.data import Dataset
from solvent.node.simulation.plan import SLOT_SECONDS
from solvent.runtime.codec import Record
from solvent.runtime.commitments import EMPTY_STATE_ROOT
from solvent.runtime.pallets import balances, disputes, jackpot, profiles, proofs, reports, tasks, treasury, workers
from solvent.runtime.pallets.disputes.storage import StateDemanded, StateWithheld
from solvent.runtime.pallets.tasks.storage import CANCELLED, EXPIRED, FAILED, SETTLED
from solvent.runtime.parameters import TOKEN
from solvent.runtime.trees import hash_tagged

SAMPLES, PIXELS, HIDDEN, CLASSES, BATCH, STEPS, INTERVAL = 160, 12, 6, 3, 80, 12, 4
"""More samples in a batch than a group has operations, so that disputes descend into registers."""
PRICE = 10**7
"""Units for a unit of gas: so much that a tiny task is worth many fees."""
POT = 1_000 * TOKEN
CLOCK, NOBODY = "the clock", "nobody"
"""Who notices that somebody is silent, and that somebody stays within a tolerance."""
TOLERANCES = {"fp32": 10_000_000, "tf32": 100_000_000, "bf16": 300_000_000}
"""The usual ones, in parts per 10^9 (docs/tolerance.md)."""
TELLINGS = 5
"""How often a story is told at most that a lot can spoil: a verifier draws what an adversary hides, as one in
`STEPS` does, or is forced to the error that it meant to feign."""


@dataclass(frozen=True)
class Outcome:
    """What became of an adversary. Amounts are units; ``gains`` are by name, and against the morning.

    ``blocks`` lie between what it did and the verdict that cost it its money, ``accused`` until somebody objected.
    """

    case: Case
    status: str
    caught_by: str
    reason: str
    accused: int
    blocks: int
    seconds: float
    slashes: Mapping[str, int]
    gains: Mapping[str, int]
    rewards: Mapping[str, int]

    @property
    def loss(self) -> int:
        """What the adversary and its friends lost together."""
        return -sum(self.gains[name] for name in FAMILY.values())


# --- the task


def small_bundle(folder: Path) -> Bundle:
    """A perceptron on made-up samples, captured from PyTorch like any other model."""
    pixels = np.random.Generator(np.random.PCG64(7)).integers(0, 256, (SAMPLES, PIXELS), dtype=np.uint8)
    data = Dataset({"pixels": pixels, "label": (pixels[:, 0] // 86).astype(np.int32)})
    model = nn.Sequential(nn.Linear(PIXELS, HIDDEN), nn.ReLU(), nn.Linear(HIDDEN, CLASSES))
    optimizer = torch.optim.SGD(model.parameters(), lr=0.1, momentum=0.9)
    captured = capture_task(model, nn.CrossEntropyLoss(), optimizer, data.layout, batch_size=BATCH, steps=STEPS)
    record = build_record(captured, data, data, BATCH, STEPS, BATCH)
    save_bundle(folder, record, data.fields, data.fields, captured.scalars.astype("<f4").tobytes())
    return Bundle.open(folder)


def submit(market: NetworkMarket, bundle: Bundle, title: str, setting: Setting) -> bytes:
    """Put a task on the market; returns its name."""
    salt = hash_tagged(b"solvent:bench", title.encode())
    terms = Terms(
        salt=salt,
        base=b"",
        start=EMPTY_STATE_ROOT,
        first_step=0,
        steps=STEPS,
        seed=int.from_bytes(salt[:7], "big"),
        order_seed=salt,
        checkpoint_interval=1 if setting.is_long else INTERVAL,
        precision=setting.precision,
        tau_max=TOLERANCES.get(setting.precision, 0),
        audits=1 if setting.is_long else STEPS // INTERVAL,
        verifiers=setting.verifiers,
        price_limit=PRICE,
        training_blocks=20,
    )
    line = market.session(SUBMITTER, "submitter").chain
    return submit_bundle(cast(Client, line), seed(SUBMITTER), bundle, bundle.spec(terms))


# --- stories


@dataclass(frozen=True)
class Stage:
    """What all stories share: the morning, the task, and what an honest day brings to whom."""

    folder: Path
    bundle: Bundle
    morning: Morning
    honest: Mapping[str, int]


def prepare(folder: Path, setting: Setting = EXACT) -> Stage:
    """Settle a first task among honest people, so that there is a model to steal and a pot to win."""
    bundle = small_bundle(folder / "bundle")
    parameters = {"blobs": {"receipts": 2}} if setting.holders else {}
    market = NetworkMarket(folder / "morning", first_morning(PEOPLE, parameters))
    for one in HOLDERS if setting.holders else ():
        market.join(one, HOLDER)
    line = market.session(SUBMITTER, "submitter")
    line.call("balances", balances.Transfer(treasury.POT, POT))
    for role in (SOLVER, VERIFIER):
        for one in HONEST_PEOPLE[role]:
            market.join(one, role)
    before = {one: market.wealth(one) for one in PEOPLE}
    name = submit(market, bundle, "the first", setting)
    market.run(lambda: is_over(market, name))
    honest = {one: market.wealth(one) - before[one] for one in PEOPLE}
    market.leave(*list(market.workers))
    return Stage(folder, bundle, market.dawn(), honest)


def play(stage: Stage, case: Case) -> Outcome:
    """Let one adversary try; again, from the same morning, where a lot has made another story of it."""
    for number in range(TELLINGS):
        outcome = tell(stage, case, case.title + " again" * number)
        if outcome is not None and not (case.hides and outcome.caught_by in HONEST_PEOPLE[VERIFIER]):
            return outcome
    raise AssertionError(f"{case.title}: a rare lot fell {TELLINGS} times in a row")


def tell(stage: Stage, case: Case, title: str) -> Outcome | None:
    """One story; None where a false alarm happened to be forced, and so was none. The honest come at once where the
    adversary does not want their place, else when it has it."""
    market = NetworkMarket(stage.folder / title.replace(" ", "-"), stage.morning)
    before = {one: market.wealth(one) for one in PEOPLE}
    for one in HOLDERS if case.setting.holders else ():
        market.join(one, HOLDER)
    family = {case.role: (case.strategy, case.silent_at), **{role: (strategy, "") for role, strategy in case.friends}}
    for role, (strategy, silent_at) in family.items():
        friend = FAMILY[SOLVER] if strategy == "accomplice" else ""
        market.join(FAMILY[role], role, strategy, silent_at, friend)
    waiting = {role: HONEST_PEOPLE[role] for role in (SOLVER, VERIFIER) if role in family}
    if VERIFIER in waiting:  # a task that wants more verifiers than the adversary does not begin without them
        waiting[VERIFIER] = waiting[VERIFIER][case.setting.verifiers - 1 :]
    for role, names in HONEST_PEOPLE.items():
        for one in names if role not in waiting else set(names) - set(waiting[role]):
            market.join(one, role)
    name = submit(market, stage.bundle, title, case.setting)
    for role, names in waiting.items():
        market.run(partial(has_place, market, name, role, case.strategy in PROFILERS))
        for one in names:
            market.join(one, role)
    market.run(lambda: is_over(market, name))
    exposed = (event for _, event in market.history() if isinstance(event, jackpot.WitnessExposed))
    if case.strategy == "false-alarm" and any(
        one.forced and one.verifier == account(FAMILY[VERIFIER]) for one in exposed
    ):
        return None
    return judge(market, case, name, {one: market.wealth(one) - before[one] for one in PEOPLE})


def has_place(market: NetworkMarket, name: bytes, role: str, profiles_it: bool) -> bool:
    """Whether the adversary was drawn, be it to profile the task or for what comes after that."""
    is_profiled = tasks.require_task(market.state, name).status == tasks.PROFILING
    return is_profiled == profiles_it and workers.LOCKS.contains(market.state, (account(FAMILY[role]), name))


def is_over(market: NetworkMarket, name: bytes) -> bool:
    """Whether a task has ended, and nothing about it is open any more."""
    state = market.state
    task = tasks.TASKS.get(state, name)
    open_things = (disputes.GAMES, disputes.COMMITMENTS, jackpot.ROUNDS, workers.LOCKS)
    is_ended = task is not None and task.status in (SETTLED, FAILED, CANCELLED, EXPIRED)
    return is_ended and not any(next(iter(kind.items(state)), None) for kind in open_things)


CLAIMS: dict[type[Record], str] = {
    profiles.TaskProfiled: "verifier",
    tasks.Assigned: "solver",
    proofs.ProofRegistered: "solver",
    proofs.VerifierDrawn: "verifier",
    proofs.VerdictGiven: "verifier",
    reports.SegmentReported: "verifier",
    disputes.CommitmentMade: "challenger",
}
"""Events in which somebody takes on something, or says something, and the field that names who."""
REWARDS = ("challenger", "whistleblower", "audit_repaid")
"""Roles of payments that come out of somebody's slash."""


def judge(market: NetworkMarket, case: Case, name: bytes, gains: dict[str, int]) -> Outcome:
    """Read from the chain's events what became of an adversary."""
    names, task = {account(one): one for one in PEOPLE}, tasks.require_task(market.state, name)
    finding = Finding(NOBODY, "within the tolerance") if case.escapes else find_verdict(market, case, names)
    return Outcome(
        case,
        task.status,
        *finding,
        slashes=sum_up((names[one.account], one.amount) for one in task.slashes),
        gains=gains,
        rewards=sum_up((names[one.account], one.amount) for one in task.payments if one.role in REWARDS),
    )


class Finding(NamedTuple):
    """How an adversary was found out, see `Outcome`."""

    caught_by: str
    reason: str
    accused: int = 0
    blocks: int = 0
    seconds: float = 0.0


def find_verdict(market: NetworkMarket, case: Case, names: Mapping[bytes, str]) -> Finding:
    """The first event in which the adversary or a friend of it loses anything, and what led there."""
    me, family = account(FAMILY[case.role]), [account(one) for one in FAMILY.values()]
    history = list(market.history())
    convicted = next((block for who in (me, *family) for block, event in history if costs(event, who)), None)
    assert convicted is not None, f"{case.title} lost nothing:\n{market.log()}"
    before = [(block, event) for block, event in history if block.number <= convicted.number]
    claims = [(block, getattr(event, CLAIMS.get(type(event), ""), b"")) for block, event in before]
    did = ([block for block, who in claims if who == me] or [block for block, who in claims if who in family])[-1]
    accusers = [
        (block, who) for block, event in before if block.number >= did.number and (who := accuser_of(event, family))
    ]
    return Finding(
        names[accusers[0][1]] if accusers else CLOCK,
        explain_all([event for _, event in history], (me, *family)),
        (accusers[0][0] if accusers else convicted).number - did.number,
        convicted.number - did.number,
        (convicted.slot - did.slot) * SLOT_SECONDS,
    )


def costs(event: Record, me: bytes) -> bool:
    """Whether ``me`` loses a stake or a bond in an event."""
    match event:
        case workers.Slashed():
            return event.account == me
        case disputes.DisputeDecided():
            return event.challenger == me and event.bond > 0
        case disputes.CommitmentEnded():
            return event.challenger == me and event.how == "forfeited"
    return False


def accuser_of(event: Record, family: Sequence[bytes]) -> bytes:
    """Who stands up against one of the ``family`` in an event: the other side of a dispute, or who demands a state."""
    match event:
        case disputes.DisputeOpened():
            parties = (event.challenger, event.defender)
            return next((one for one in parties if one not in family), b"") if set(parties) & set(family) else b""
        case StateDemanded():
            return event.demander
        case reports.SegmentReported() if not event.passed and event.verifier not in family:
            return event.verifier
    return b""


def explain_all(events: Sequence[Record], family: Sequence[bytes]) -> str:
    """Why the first of these who lost anything did. A verifier that is slashed without a reason of its own has passed
    what was then proved false."""
    for who in family:
        reasons = [reason for event in events if (reason := explain(event, who))]
        if reasons or any(costs(event, who) for event in events):
            return reasons[0] if reasons else "passed a false segment"
    raise AssertionError("nobody lost anything")


def explain(event: Record, me: bytes) -> str:
    """Why ``me`` lost, where an event says so."""
    match event:
        case disputes.DisputeDecided() if me == (event.defender if event.winner == "challenger" else event.challenger):
            return event.reason.replace("_", " ")
        case StateWithheld() if event.solver == me:
            return "state withheld"
        case reports.AccusationStood() if event.solver == me:
            return "accusation stood"
        case disputes.CommitmentEnded() if event.challenger == me and event.how == "forfeited":
            return "commitment not opened"
        case jackpot.WitnessRefuted() | proofs.VerifierReplaced() if event.verifier == me:
            return event.reason
        case tasks.AcceptanceMissed() if event.solver == me:
            return "task not accepted"
        case tasks.TrainingMissed() if event.solver == me:
            return "no proof"
    return ""


def sum_up(pairs: Iterable[tuple[str, int]]) -> dict[str, int]:
    """Sums by name."""
    sums: dict[str, int] = {}
    for name, amount in pairs:
        sums[name] = sums.get(name, 0) + amount
    return sums

"""Adversary scenarios: who detects each adversary, how soon, and what it loses.

Each adversary runs the shipped worker with its strategy, among honest workers on a simulated network
(`solvent.bench.market.harness.network`). The task always settles in the end. The result is each account's change in
wealth since the common snapshot (`NetworkSnapshot`).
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

from solvent.bench.market.adversary_cases import (
    ACCOUNT_NAMES,
    ADVERSARIES,
    EXACT,
    HOLDERS,
    HONEST_NAMES,
    PROFILERS,
    SUBMITTER,
    Case,
    Setting,
)
from solvent.bench.market.harness.accounts import account, secret_key_of
from solvent.bench.market.harness.market import HOLDER
from solvent.bench.market.harness.network import NetworkMarket, NetworkSnapshot, initial_snapshot
from solvent.client import Client
from solvent.ml.adversaries.strategies import SOLVER, VERIFIER, WHISTLEBLOWER
from solvent.ml.capture.stages.hash import build_record
from solvent.ml.capture.trace.standard_step import capture_task
from solvent.ml.submitter.engine.submission import submit_bundle
from solvent.ml.training.bundle import Bundle, Terms, save_bundle
from solvent.ml.training.datasets.data import Dataset
from solvent.node.simulation.scenario import SLOT_SECONDS
from solvent.runtime.codec import Record
from solvent.runtime.commitments import EMPTY_STATE_ROOT
from solvent.runtime.pallets import balances, disputes, jackpot, profiles, proofs, reports, tasks, treasury, workers
from solvent.runtime.pallets.disputes.storage import StateDemanded, StateWithheld
from solvent.runtime.pallets.tasks.storage import CANCELLED, EXPIRED, FAILED, SETTLED
from solvent.runtime.parameters import TOKEN
from solvent.runtime.trees import hash_tagged

SAMPLES = 160
PIXELS = 12
HIDDEN = 6
CLASSES = 3
BATCH = 80
"""More samples than a group has operations, so that disputes descend into registers."""
STEPS = 12
INTERVAL = 4
PRICE = 10**7
"""Units per unit of gas: high, so that a tiny task is worth many transaction fees."""
POT = 1_000 * TOKEN
CLOCK = "the clock"
"""The ``caught_by`` of a missed deadline."""
NOBODY = "nobody"
"""The ``caught_by`` of an error within the tolerance."""
TOLERANCES = {"fp32": 10_000_000, "tf32": 100_000_000, "bf16": 300_000_000}
"""The defaults, in parts per 10^9 (docs/design/tolerance.md)."""
MAX_ATTEMPTS = 5
"""Most attempts at a scenario that a draw can spoil: a verifier may draw the hidden segment (one in `STEPS`), or be
forced to the error that it meant to fake."""


@dataclass(frozen=True)
class ScenarioResult:
    """The result of an adversary's scenario. Amounts are units; ``gains`` are by account name, since the snapshot.

    ``blocks`` counts from the attack to the verdict, and ``accused`` from the attack to the first objection.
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
        """The joint loss of the adversary and its accomplices."""
        return -sum(self.gains[name] for name in ADVERSARIES.values())


# --- the task


def small_bundle(folder: Path) -> Bundle:
    """Return a small MLP on synthetic data, captured from PyTorch like any other model."""
    pixels = np.random.Generator(np.random.PCG64(7)).integers(0, 256, (SAMPLES, PIXELS), dtype=np.uint8)
    data = Dataset({"pixels": pixels, "label": (pixels[:, 0] // 86).astype(np.int32)})
    model = nn.Sequential(nn.Linear(PIXELS, HIDDEN), nn.ReLU(), nn.Linear(HIDDEN, CLASSES))
    optimizer = torch.optim.SGD(model.parameters(), lr=0.1, momentum=0.9)
    captured = capture_task(model, nn.CrossEntropyLoss(), optimizer, data.layout, batch_size=BATCH, steps=STEPS)
    record = build_record(captured, data, data, BATCH, STEPS, BATCH)
    save_bundle(folder, record, data.fields, data.fields, captured.scalars.astype("<f4").tobytes())
    return Bundle.open(folder)


def submit(market: NetworkMarket, bundle: Bundle, title: str, setting: Setting) -> bytes:
    """Submit a task, and return its id."""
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
    connection = market.session(SUBMITTER, "submitter").chain
    return submit_bundle(cast(Client, connection), secret_key_of(SUBMITTER), bundle, bundle.spec(terms))


# --- scenarios


@dataclass(frozen=True)
class SharedSetup:
    """What all scenarios share: the snapshot, the task, and each account's earnings from an honest task."""

    folder: Path
    bundle: Bundle
    snapshot: NetworkSnapshot
    honest: Mapping[str, int]


def prepare(folder: Path, setting: Setting = EXACT) -> SharedSetup:
    """Settle a first task among honest workers, so that there is a model to steal and a pot to win."""
    bundle = small_bundle(folder / "bundle")
    parameters = {"blobs": {"receipts": 2}} if setting.holders else {}
    market = NetworkMarket(folder / "morning", initial_snapshot(ACCOUNT_NAMES, parameters))
    if setting.holders:
        for holder in HOLDERS:
            market.join(holder, HOLDER)
    submitter = market.session(SUBMITTER, "submitter")
    submitter.call("balances", balances.Transfer(treasury.POT, POT))
    for role in (SOLVER, VERIFIER):
        for worker_name in HONEST_NAMES[role]:
            market.join(worker_name, role)
    before = {worker_name: market.wealth(worker_name) for worker_name in ACCOUNT_NAMES}
    task_id = submit(market, bundle, "the first", setting)
    market.run(lambda: is_over(market, task_id))
    honest = {worker_name: market.wealth(worker_name) - before[worker_name] for worker_name in ACCOUNT_NAMES}
    market.leave(*list(market.workers))
    return SharedSetup(folder, bundle, market.take_snapshot(), honest)


def play(setup: SharedSetup, case: Case) -> ScenarioResult:
    """Play one adversary's scenario. If a draw spoils it, repeat it from the same snapshot."""
    for number in range(MAX_ATTEMPTS):
        outcome = play_once(setup, case, case.title + " again" * number)
        if outcome is not None and not (case.hides and outcome.caught_by in HONEST_NAMES[VERIFIER]):
            return outcome
    raise AssertionError(f"{case.title}: an unlikely draw spoiled the scenario {MAX_ATTEMPTS} times in a row")


def play_once(setup: SharedSetup, case: Case, title: str) -> ScenarioResult | None:
    """Play a scenario once. Return None if a forced error made a false alarm true, or paid the adversary a jackpot.

    Honest workers of the adversary's role join only after it has been drawn; the others join at once.
    """
    market = NetworkMarket(setup.folder / title.replace(" ", "-"), setup.snapshot)
    before = {worker_name: market.wealth(worker_name) for worker_name in ACCOUNT_NAMES}
    if case.setting.holders:
        for holder in HOLDERS:
            market.join(holder, HOLDER)

    adversaries = {case.role: (case.strategy, case.silent_at)}
    for role, strategy in case.accomplices:
        adversaries[role] = (strategy, "")
    for role, (strategy, silent_at) in adversaries.items():
        accomplice_of = ADVERSARIES[SOLVER] if strategy == "accomplice" else ""
        market.join(ADVERSARIES[role], role, strategy, silent_at, accomplice_of)

    waiting = {role: HONEST_NAMES[role] for role in (SOLVER, VERIFIER) if role in adversaries}
    if VERIFIER in waiting:  # a task that wants more verifiers than the adversary does not begin without them
        waiting[VERIFIER] = waiting[VERIFIER][case.setting.verifiers - 1 :]
    for role, names in HONEST_NAMES.items():
        for worker_name in names:
            if worker_name not in waiting.get(role, ()):
                market.join(worker_name, role)
    task_id = submit(market, setup.bundle, title, case.setting)
    for role, names in waiting.items():
        market.run(partial(is_drawn, market, task_id, role, case.strategy in PROFILERS))
        for worker_name in names:
            market.join(worker_name, role)
    market.run(lambda: is_over(market, task_id))

    forced = {
        event.verifier for _, event in market.history() if isinstance(event, jackpot.WitnessExposed) and event.forced
    }
    if case.strategy == "false-alarm" and account(ADVERSARIES[VERIFIER]) in forced:
        return None
    if case.role == WHISTLEBLOWER and forced:
        return None
    gains = {worker_name: market.wealth(worker_name) - before[worker_name] for worker_name in ACCOUNT_NAMES}
    return judge(market, case, task_id, gains)


def is_drawn(market: NetworkMarket, task_id: bytes, role: str, profiles_it: bool) -> bool:
    """Return whether the adversary was drawn: as a profiler if ``profiles_it``, otherwise for a later stage."""
    is_profiled = tasks.require_task(market.state, task_id).status == tasks.PROFILING
    return is_profiled == profiles_it and workers.LOCKS.contains(market.state, (account(ADVERSARIES[role]), task_id))


def is_over(market: NetworkMarket, task_id: bytes) -> bool:
    """Return whether a task has ended, with no dispute, commitment or lock left."""
    state = market.state
    task = tasks.TASKS.get(state, task_id)
    open_items = (disputes.GAMES, disputes.COMMITMENTS, jackpot.ROUNDS, workers.LOCKS)
    is_ended = task is not None and task.status in (SETTLED, FAILED, CANCELLED, EXPIRED)
    return is_ended and not any(next(iter(kind.items(state)), None) for kind in open_items)


CLAIMS: dict[type[Record], str] = {
    profiles.TaskProfiled: "verifier",
    tasks.Assigned: "solver",
    proofs.ProofRegistered: "solver",
    proofs.VerifierDrawn: "verifier",
    proofs.VerdictGiven: "verifier",
    reports.SegmentReported: "verifier",
    disputes.CommitmentMade: "challenger",
}
"""Events in which a worker takes a job or makes a claim, and the field that names the worker."""
REWARDS = ("challenger", "whistleblower", "audit_repaid")
"""Roles of payments that come out of somebody's slash."""


def judge(market: NetworkMarket, case: Case, task_id: bytes, gains: dict[str, int]) -> ScenarioResult:
    """Read an adversary's outcome from the chain's events."""
    names = {account(worker_name): worker_name for worker_name in ACCOUNT_NAMES}
    task = tasks.require_task(market.state, task_id)
    finding = Finding(NOBODY, "within the tolerance") if case.escapes else find_verdict(market, case, names)
    slashes = sum_up((names[slash.account], slash.amount) for slash in task.slashes)
    rewards = sum_up((names[payment.account], payment.amount) for payment in task.payments if payment.role in REWARDS)
    return ScenarioResult(case, task.status, *finding, slashes=slashes, gains=gains, rewards=rewards)


class Finding(NamedTuple):
    """How an adversary was detected; see `ScenarioResult`."""

    caught_by: str
    reason: str
    accused: int = 0
    blocks: int = 0
    seconds: float = 0.0


def find_verdict(market: NetworkMarket, case: Case, names: Mapping[bytes, str]) -> Finding:
    """Find the first event in which the adversary or an accomplice loses anything, and what led to it."""
    adversary = account(ADVERSARIES[case.role])
    coalition = [account(worker_name) for worker_name in ADVERSARIES.values()]
    suspects = (adversary, *coalition)
    history = list(market.history())
    conviction = next((block for who in suspects for block, event in history if costs(event, who)), None)
    assert conviction is not None, f"{case.title} lost nothing:\n{market.log()}"

    # The attack is the adversary's last claim before that, or else the last of an accomplice.
    before = [(block, event) for block, event in history if block.number <= conviction.number]
    claims = [(block, getattr(event, CLAIMS.get(type(event), ""), b"")) for block, event in before]
    own_claims = [block for block, who in claims if who == adversary]
    coalition_claims = [block for block, who in claims if who in coalition]
    attack = (own_claims or coalition_claims)[-1]

    caught_by = CLOCK
    objection = conviction
    for block, event in before:
        accuser = accuser_of(event, coalition)
        if accuser and block.number >= attack.number:
            caught_by = names[accuser]
            objection = block
            break
    return Finding(
        caught_by=caught_by,
        reason=explain_all([event for _, event in history], suspects),
        accused=objection.number - attack.number,
        blocks=conviction.number - attack.number,
        seconds=(conviction.slot - attack.slot) * SLOT_SECONDS,
    )


def costs(event: Record, suspect: bytes) -> bool:
    """Return whether ``suspect`` loses a stake or a bond in an event."""
    match event:
        case workers.Slashed():
            return event.account == suspect
        case disputes.DisputeDecided():
            return event.challenger == suspect and event.bond > 0
        case disputes.CommitmentEnded():
            return event.challenger == suspect and event.how == "forfeited"
    return False


def accuser_of(event: Record, coalition: Sequence[bytes]) -> bytes:
    """Return who opposes the ``coalition`` in an event: by a dispute, a demand for a state or a failing report."""
    match event:
        case disputes.DisputeOpened():
            parties = (event.challenger, event.defender)
            if any(party in coalition for party in parties):
                return next((party for party in parties if party not in coalition), b"")
        case StateDemanded():
            return event.demander
        case reports.SegmentReported() if not event.passed and event.verifier not in coalition:
            return event.verifier
    return b""


def explain_all(events: Sequence[Record], coalition: Sequence[bytes]) -> str:
    """Return the reason for the first loss in the ``coalition``. A verifier that is slashed with no stated reason has
    passed a segment that was later proved false."""
    for who in coalition:
        for event in events:
            reason = explain(event, who)
            if reason:
                return reason
        if any(costs(event, who) for event in events):
            return "passed a false segment"
    raise AssertionError("nobody lost anything")


def explain(event: Record, suspect: bytes) -> str:
    """Return why ``suspect`` lost in an event, or an empty string."""
    match event:
        case disputes.DisputeDecided() if suspect == (
            event.defender if event.winner == "challenger" else event.challenger
        ):
            return event.reason.replace("_", " ")
        case StateWithheld() if event.solver == suspect:
            return "state withheld"
        case reports.AccusationStood() if event.solver == suspect:
            return "accusation stood"
        case disputes.CommitmentEnded() if event.challenger == suspect and event.how == "forfeited":
            return "commitment not opened"
        case jackpot.WitnessRefuted() | proofs.VerifierReplaced() if event.verifier == suspect:
            return event.reason
        case tasks.AcceptanceMissed() if event.solver == suspect:
            return "task not accepted"
        case tasks.TrainingMissed() if event.solver == suspect:
            return "no proof"
    return ""


def sum_up(pairs: Iterable[tuple[str, int]]) -> dict[str, int]:
    """Return the sums by name."""
    sums: dict[str, int] = {}
    for name, amount in pairs:
        sums[name] = sums.get(name, 0) + amount
    return sums

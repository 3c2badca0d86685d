"""``solvent bench homes``: a month of a market whose workers are all switched off for 16 hours a day.

The network is ``mainnet`` without holders, with the real week. Its validators stay on, and so does a whistleblower that
checks every proof at once. Each home runs the shipped solver or verifier with its default bond, and computes for one
job at a time. It is killed without notice, and starts as a new process on the same folder. Its day begins at a time of
its own, which varies by an hour.

A submitter switches off once validators have its data. It returns within a week of the settlement, half of them in the
last hour, and fetches its model from the validators.

Tasks are tiny, and their steps last for blocks (`harness.slow_jobs`). The chain's deadlines for computing are those of
a machine half as fast. Sessions are longer and the beacon is shorter than the preset's, so fewer blocks are executed.
"""

from __future__ import annotations

import heapq
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from itertools import count
from random import Random
from time import process_time
from typing import Any, cast

from solvent.bench.market.harness.client import order_as_client
from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.rules import Overrides, Rules
from solvent.bench.market.harness.tasks import TRAINING, TaskTerms, compute_gas
from solvent.bench.report import Progress, Report, Table, percentile, silent
from solvent.client import Client
from solvent.extrinsics.default_bonds import DEFAULT_BONDS
from solvent.ml.submitter.pricing.audit_sizing import divide_audit
from solvent.ml.submitter.pricing.task_terms import TRAINING_BLOCKS
from solvent.ml.submitter.tasks.placed_models import fetch_placed_model, read_kept
from solvent.ml.submitter.tasks.results import read_layout
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import blobs, system, workers
from solvent.runtime.parameters import TOKEN, week_blocks

HOUR = 1_800
DAY = 24 * HOUR
HOURS_ON = 8
HOMES, DAYS = 20, 30
QUICK_HOMES, QUICK_DAYS = 6, 1
TASKS_PER_DAY = 4
"""On average. Every fourth is long, beginning with the first."""
LAST_DAYS = 21
"""How long the run may go on after the last submission, for its tasks to end and their submitters to return."""
MATMUL_BLOCKS = 40
STEP_BLOCKS = MATMUL_BLOCKS * sum(node.op == "matmul" for node in TRAINING.nodes)
SEGMENTS = 10
LONG_STEPS, SHORT_STEPS = 12 * HOUR // STEP_BLOCKS, 20
PRICE = 200 * TOKEN // compute_gas(LONG_STEPS)
"""The ask at which a long training costs 200 SOLV."""
BALANCE = 20_000 * TOKEN
WHISTLEBLOWER = "//Whistleblower"
PARAMETERS: Overrides = {
    "consensus": {"beacon_outputs": 3, "epoch_slots": 5_000},
    "blobs": {"receipts": 0},
    "market": {"gas_per_block": 1, "training_gas_per_block": 1},
    "disputes": {"gas_per_block": 1},
}
COUNTED = ("AcceptanceMissed", "TrainingMissed", "VerifierReplaced", "StateDemanded", "DisputeOpened")


@dataclass
class Submission:
    """One task, and what has become of it. Heights are those of blocks. Mutable."""

    submitter: str
    is_long: bool
    submitted: int
    ended: int = 0
    outcome: str = "unfinished"
    has_model: bool = False


class Month:
    """The homes, their submitters, and what they have planned. Mutable; `play` it once."""

    def __init__(self, homes: int, days: int, seed: int, progress: Progress = silent) -> None:
        self.days, self.progress = days, progress
        self.homes = {f"//Home{number}": workers.ROLES[number % 2] for number in range(homes)}
        self.submissions: dict[bytes, Submission] = {}
        self.fines = Counter[str]()
        """By role."""
        self.slashes: list[str] = []
        self.counts = Counter[str]()
        self._rng = Random(seed)
        self._plans: list[tuple[int, int, Callable[[], None]]] = []
        self._order = count()
        self._uploading: list[bytes] = []
        self._unfinished = TASKS_PER_DAY * days
        submitters = [f"//Submitter{number}" for number in range(self._unfinished)]
        balances = dict.fromkeys((*self.homes, *submitters, WHISTLEBLOWER), BALANCE)
        self.market = PalletMarket(Rules.of(system.RULES_VERSION), "mainnet", balances, seed, parameters=PARAMETERS)
        self.market.price = PRICE
        self.market.join(WHISTLEBLOWER, "whistleblower")
        for name, role in self.homes.items():
            enrol = self.market.solver if role == workers.SOLVER else self.market.verifier
            enrol(name, bond=DEFAULT_BONDS[role])
            self.market.set_conduct(name, matmul_blocks=MATMUL_BLOCKS)
            self._plan_days(name)
        heights = sorted(self._rng.randrange(HOUR, days * DAY) for _ in submitters)
        for number, (name, height) in enumerate(zip(submitters, heights, strict=True)):
            self._plan(height, partial(self._submit, name, number))
        for day in range(1, days + LAST_DAYS):
            self._plan(day * DAY, self._report_progress)

    def play(self) -> None:
        """Run until every task has ended and its submitter has returned, or the time is up."""
        market = self.market
        while self._unfinished and market.number < (self.days + LAST_DAYS) * DAY:
            market.advance(self._plans[0][0])
            for event in market.events():
                self._observe(event)
            self._let_submitters_leave()
            while self._plans[0][0] <= market.number:
                heapq.heappop(self._plans)[2]()
        market.check()

    def compute_gain(self, role: str) -> int:
        """Return how much richer a role's homes are together, after fines and transaction fees."""
        return sum(self.market.wealth(name) - BALANCE for name, own in self.homes.items() if own == role)

    def _plan(self, height: int, act: Callable[[], None]) -> None:
        heapq.heappush(self._plans, (height, next(self._order), act))

    def _plan_days(self, name: str) -> None:
        """Plan a home's hours. Every home is on for the first minutes, in which it registers."""
        registered = HOUR // 6
        self._plan(registered, partial(self._switch_off, name))
        usual = self._rng.randrange(DAY)
        for day in range(-1, self.days + LAST_DAYS + 2):
            on = day * DAY + usual + self._rng.randrange(HOUR)
            if on + HOURS_ON * HOUR > registered:
                self._plan(max(on, registered), partial(self._switch_on, name))
                self._plan(on + HOURS_ON * HOUR, partial(self._switch_off, name))

    def _switch_off(self, name: str) -> None:
        self.market.players[name].stop()
        self.market.set_conduct(name, offline=True)

    def _switch_on(self, name: str) -> None:
        self.market.set_conduct(name, offline=False)
        self.market.restart(name)

    def _submit(self, name: str, number: int) -> None:
        is_long = number % TASKS_PER_DAY == 0
        steps = LONG_STEPS if is_long else SHORT_STEPS
        terms = TaskTerms(
            segments=SEGMENTS,
            interval=steps // SEGMENTS,
            audits=divide_audit(SEGMENTS, 1)[0],
            price_limit=PRICE,
            salt=number,
            training_blocks=max(TRAINING_BLOCKS, 3 * 2 * steps * STEP_BLOCKS),  # three times the least, as the client
            full_audit=True,
        )
        order, _ = order_as_client(self.market, name, terms)
        self.market.queue(order)
        self.submissions[order.task] = Submission(name, is_long, self.market.number)
        self._uploading.append(order.task)

    def _let_submitters_leave(self) -> None:
        for task_id in list(self._uploading):
            if blobs.status(self.market.state, task_id) == blobs.PLACED:
                self._uploading.remove(task_id)
                self.market.set_offline(self.submissions[task_id].submitter)

    def _observe(self, event: Any) -> None:
        kind = type(event).__name__
        if kind in COUNTED:
            self.counts[kind] += 1
        if kind == "Slashed" and event.amount:
            self._note_loss(event)
        elif kind in ("Settled", "Failed", "Expired"):
            submission = self.submissions[event.task]
            submission.ended, submission.outcome = self.market.number, kind.lower()
            week = week_blocks(system.parameters(self.market.state))
            longest = self._rng.choice((HOUR, week))
            away = week - self._rng.randrange(1, longest) if kind == "Settled" else 0
            self._plan(self.market.number + away, partial(self._fetch_model, event.task))

    def _note_loss(self, event: Any) -> None:
        if self.market.is_fine(event.job, event.role, event.amount):
            self.fines[event.role] += event.amount
        else:
            name = self.market.names[event.account]
            self.slashes.append(f"{name} lost {event.amount / TOKEN:,.0f} SOLV in block {self.market.number:,}")

    def _fetch_model(self, task_id: bytes) -> None:
        self._unfinished -= 1
        submission, task = self.submissions[task_id], self.market.task(task_id)
        client = cast(Client, self.market.connection(submission.submitter))
        kept = read_kept(client, task_id)
        if kept is None or not task.final_root:
            return
        try:
            fetch_placed_model(client, task_id, kept, task.final_root, read_layout(client, task.spec))
        except SolventError as error:
            self.progress(f"{submission.submitter} gets no model: {error}")
        else:
            submission.has_model = True

    def _report_progress(self) -> None:
        settled = sum(one.outcome == "settled" for one in self.submissions.values())
        self.progress(
            f"day {self.market.number // DAY}: {settled} of {len(self.submissions)} tasks settled, "
            f"{self.fines.total() / TOKEN:,.0f} SOLV of fines, {len(self.slashes)} slashes, "
            f"{process_time():.0f} CPU seconds"
        )


def list_faults(month: Month) -> list[str]:
    """Return what should not have happened."""
    faults = list(month.slashes)
    for one in month.submissions.values():
        if one.outcome != "settled":
            faults.append(f"the task of {one.submitter}, from block {one.submitted:,}, is {one.outcome}")
        elif not one.has_model:
            faults.append(f"{one.submitter} did not get its model")
    if sum(map(month.compute_gain, workers.ROLES)) <= 0:
        faults.append("the homes earned no more than their fines and transaction fees")
    return faults


def _summarize_tasks(submissions: list[Submission]) -> dict[str, float]:
    hours = [(one.ended - one.submitted) / HOUR for one in submissions if one.outcome == "settled"]
    return {
        "submitted": len(submissions),
        "settled": len(hours),
        "models": sum(one.has_model for one in submissions),
        "median_hours": round(percentile(hours or [0], 50), 1),
        "longest_hours": round(max(hours, default=0), 1),
    }


def run(quick: bool, progress: Progress, seed: int = 1) -> Report:
    """Simulate the month, or with ``quick`` one day's tasks on six homes."""
    homes, days = (QUICK_HOMES, QUICK_DAYS) if quick else (HOMES, DAYS)
    month = Month(homes, days, seed, progress)
    with month.market:
        month.play()
        faults = list_faults(month)
        money = {
            role: {"gain_solv": month.compute_gain(role) / TOKEN, "fines_solv": month.fines[role] / TOKEN}
            for role in workers.ROLES
        }
    lengths = {f"{steps * STEP_BLOCKS / HOUR:.3g} hours": steps == LONG_STEPS for steps in (SHORT_STEPS, LONG_STEPS)}
    trainings = {
        name: _summarize_tasks([one for one in month.submissions.values() if one.is_long == is_long])
        for name, is_long in lengths.items()
    }
    tables = (
        Table(
            f"Tasks of {days} days on {homes} homes",
            ("training", ">submitted", ">settled", ">models fetched", ">median hours", ">longest hours"),
            tuple((name, *map(str, row.values())) for name, row in trainings.items()),
        ),
        Table(
            "The homes together, in SOLV",
            ("role", ">gain after fines", ">fines"),
            tuple((role, *(f"{amount:,.1f}" for amount in row.values())) for role, row in money.items()),
        ),
    )
    events = {kind: month.counts[kind] for kind in COUNTED}
    figures = {"seed": seed, "trainings": trainings, "homes": money, "events": events, "faults": faults}
    remarks = ("Events: " + ", ".join(f"{number} {kind}" for kind, number in events.items()), *faults)
    return Report("homes", figures, tables, remarks)

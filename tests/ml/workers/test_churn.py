"""A market of home machines, which are switched off and on without notice. ``pytest -s`` prints each day's totals."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from functools import partial
from random import Random
from statistics import median

import pytest

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.pallets import PalletMarket
from solvent.runtime.pallets import proofs, tasks, workers
from tests.ml.workers.home_machines import DAY, HOUR, MINUTE, open_market, submit_with_floor

MEAN_ON = 8 * HOUR
MEAN_OFF = 16 * HOUR
STEADY_ONE_IN = 10
"""One worker in so many is never switched off."""
NEVER_RETURNS = 0.02
"""The chance that a machine which is switched off stays off."""
MATMUL_BLOCKS = (1, 2, 4, 8)
"""The speeds of the machines. A training takes them about 3 to 21 minutes."""

Schedule = list[tuple[int, Callable[[], None]]]


class Churn:
    """Plays a market, and counts what happens. Mutable."""

    def __init__(self, market: PalletMarket) -> None:
        self.market = market
        self.counts = Counter[str]()
        self.open: dict[bytes, int] = {}
        """Task -> the block of its submission."""
        self.audited: set[bytes] = set()
        self.minutes: list[float] = []

    def plan_machine(self, name: str, random: Random, end: int) -> Schedule:
        schedule: Schedule = []
        block = 0
        while block < end:
            block += 1 + int(random.expovariate(1 / MEAN_ON))
            schedule.append((block, partial(self.switch_off, name)))
            if random.random() < NEVER_RETURNS:
                break
            block += 1 + int(random.expovariate(1 / MEAN_OFF))
            schedule.append((block, partial(self.switch_on, name, was_suspended=random.random() < 0.5)))
        return [(block, act) for block, act in schedule if block < end]

    def switch_off(self, name: str) -> None:
        self.counts["switched off"] += 1
        self.market.set_conduct(name, offline=True)

    def switch_on(self, name: str, was_suspended: bool) -> None:
        self.market.set_conduct(name, offline=False)
        if not was_suspended:
            self.market.restart(name)

    def submit(self) -> None:
        self.counts["submitted"] += 1
        task_id = submit_with_floor(self.market, salt=self.counts["submitted"])
        self.open[task_id] = self.market.number
        self.observe()

    def play_until(self, block: int) -> None:
        while self.market.number < block:
            self.market.advance(block)
            self.observe()

    def observe(self) -> None:
        market = self.market
        for sent in market.chain.sent:
            if isinstance(sent.call, workers.Renew | workers.SetAsk):
                self.counts[f"{'paid' if sent.fee else 'free'} {type(sent.call).__name__}"] += 1
        events = market.events()
        for event in events:
            if isinstance(event, tasks.Pooled | proofs.VerifierReplaced) and event.reason:
                self.counts[f"{type(event).__name__}: {event.reason}"] += 1
        for task_id in list(self.open) if events else ():
            board = proofs.AUDITS.get(market.state, task_id)
            if board is not None and any(audit.status == "passed" for audit in board.audits):
                self.audited.add(task_id)
            status = market.task(task_id).status
            if status in tasks.OVER:
                self.counts[status] += 1
                self.minutes.append((market.number - self.open.pop(task_id)) / MINUTE)

    def end_day(self) -> None:
        self.market.check()
        times = f"median {median(self.minutes):.0f} min, longest {max(self.minutes):.0f} min"
        print(f"day {self.market.number / DAY:.0f}: {times}; {dict(sorted(self.counts.items()))}", flush=True)


@pytest.mark.slow
@pytest.mark.timeout(7200)
def test_every_task_of_a_month_settles_while_most_of_200_workers_come_and_go() -> None:
    end = 30 * DAY
    random = Random(1)
    solvers = [f"//Solver{number}" for number in range(100)]
    verifiers = [f"//Verifier{number}" for number in range(100)]
    steady = (solvers + verifiers)[::STEADY_ONE_IN]
    with open_market(solvers, verifiers, gas_per_block=1) as market:  # the deadlines of large audits
        churn = Churn(market)
        schedule: Schedule = [(block, churn.submit) for block in range(0, end, HOUR)]
        schedule += [(block, churn.end_day) for block in range(DAY, end, DAY)]
        for name in solvers + verifiers:
            market.set_conduct(name, matmul_blocks=random.choice(MATMUL_BLOCKS))
            if name not in steady:
                schedule += churn.plan_machine(name, random, end)

        for block, act in sorted(schedule, key=lambda entry: entry[0]):
            churn.play_until(block)
            act()
        while churn.open:
            churn.play_until(market.number + HOUR)
        churn.end_day()

        assert churn.counts["settled"] == len(churn.audited) == 30 * 24
        assert churn.counts["Pooled: fell silent"]
        for name in steady:
            assert not workers.WORKERS.get(market.state, (account(name), market.players[name].role)).slashed

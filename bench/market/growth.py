"""``solvent bench growth``: the size of the chain's state under steady work, by pallet.

Tasks are submitted one after another, each with its own program and a hundred checkpoints. Most settle, some are
cancelled, and some solvers cheat and lose a dispute. The chain prunes ended tasks after a hundredth of the default
week. The state should then stop growing, except for a small record of each settled task.

That record has the task's spec, final state root and model location, and the hash of its settlement. Its name, parent
tasks and slashed accounts also stay. Nonces of closed accounts are pruned after a week, and referenda and treasury
payments after a year.
"""

from __future__ import annotations

import shutil
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import NamedTuple

from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.rules import VERSIONS, Rules
from solvent.bench.market.harness.tasks import TRAINING, TaskTerms
from solvent.bench.report import Progress, Report, Table
from solvent.ml.adversaries.cheats import Forger, stay
from solvent.ml.training.tensors import Tensors
from solvent.ml.workers.inputs.task_inputs import TaskInputs
from solvent.ml.workers.registration import Offer
from solvent.ml.workers.service.session import Session
from solvent.ml.workers.solver import Solver
from solvent.runtime.codec import replace
from solvent.runtime.pallets import tasks
from solvent.runtime.parameters import TOKEN
from solvent.runtime.state import PREFIX_BYTES

HEIGHTS = (1_000, 10_000, 50_000)
QUICK_HEIGHTS = (1_000, 4_000, 7_000)
RETENTION = 3_000
"""Blocks from the end of a task until it is pruned: a hundredth of a week."""
PERIOD = 100
"""Blocks between two submissions: each task is over before the next."""
SEGMENTS = 100
CYCLE = 8
"""In each cycle of this many tasks, one is cancelled and another has a cheating solver."""
CANCELLED, FALSE = 3, 5
SUBMITTER, LIAR, SOLVER, VERIFIERS = "//Submitter", "//Mallory", "//Solver", ("//Verifier0", "//Verifier1")
BALANCE, PRICE = 1_000_000 * TOKEN, 10**5
"""Every account's balance, and the price of a unit of gas. Nobody runs out of balance or bond."""
MIN_SHOWN_BYTES = 1_000
"""Bytes from which a pallet gets a row in the table."""


class Size(NamedTuple):
    """Entries of the state, and the bytes of their keys and values."""

    entries: int
    bytes: int


def lie_now_and_then(session: Session, task_inputs: TaskInputs) -> Iterator[Tensors]:
    """Yield untrained checkpoints for one task of each cycle, and none for the others."""
    if task_inputs.spec.seed % CYCLE == FALSE:
        yield from stay(session, task_inputs)


class Work(PalletMarket):
    """A development chain that always has a task in progress. Mutable."""

    price = PRICE

    def __init__(self, version: int, seed: int, segments: int = SEGMENTS) -> None:
        balances = dict.fromkeys((SUBMITTER, LIAR, SOLVER, *VERIFIERS), BALANCE)
        super().__init__(Rules.of(version), "dev", balances, seed, faster=10)
        self.segments, self.ended = segments, Counter[str]()
        offer = Offer(PRICE - 1, BALANCE // 2)  # the lowest ask, so that the liar is drawn first
        self.enrol(LIAR, "solver", partial(Solver, offer=offer, strategy=Forger(lie_now_and_then)))
        self.solver(SOLVER)
        for name in VERIFIERS:
            self.verifier(name)

    def work(self) -> None:
        """Run one task with a new program, in `PERIOD` blocks."""
        number = self.ended.total() + 1
        inputs = tuple(replace(spec, name=f"lr{number}") if spec.kind == "scalar" else spec for spec in TRAINING.inputs)
        terms = TaskTerms(segments=self.segments, interval=1, audits=1, price_limit=PRICE, salt=number)
        task = self.submit(SUBMITTER, terms._replace(program=replace(TRAINING, inputs=inputs)))
        self.step(last=[(SUBMITTER, tasks.Cancel(task))] if number % CYCLE == CANCELLED else [])
        self.run(lambda: self.number == number * PERIOD, number * PERIOD - self.number)
        status = self.task(task).status
        assert status in tasks.OVER, f"task {number} is still {status}:\n{self.log()}"
        self.ended[status] += 1
        self.hosts.blobs.clear()
        for folder in self.folder.glob(f"*/{task.hex()}"):
            shutil.rmtree(folder)

    def sizes(self) -> dict[tuple[str, str], Size]:
        """Return the state's size by pallet and storage item."""
        names = {
            getattr(item, "prefix", getattr(item, "key", b"")): (pallet.name, name)
            for pallet in self.rules.module("registry").PALLETS
            for name, item in pallet.storage.items()
        }
        totals: dict[tuple[str, str], Size] = dict.fromkeys(names.values(), Size(0, 0))
        for key, value in self.chain.backend.entries.items():
            item = names[key[:PREFIX_BYTES]]
            totals[item] = Size(totals[item].entries + 1, totals[item].bytes + len(key) + len(value))
        return totals


@contextmanager
def pruning_after(version: int, blocks: int) -> Iterator[None]:
    """Make the runtime prune ended tasks after ``blocks``."""
    rules = Rules.of(version)
    names = (("pallets.tasks.storage", "RETENTION"), ("pallets.nonces", "REMEMBERED"))
    originals = [(rules.module(module), name, getattr(rules.module(module), name)) for module, name in names]
    for module, name, _ in originals:
        setattr(module, name, blocks)
    try:
        yield
    finally:
        for module, name, value in originals:
            setattr(module, name, value)


def by_pallet(sizes: dict[tuple[str, str], Size]) -> dict[str, Size]:
    """Return each pallet's size and the total, largest first."""
    totals: dict[str, Size] = defaultdict(lambda: Size(0, 0))
    for (pallet, _), size in sizes.items():
        for name in (pallet, "all"):
            totals[name] = Size(totals[name].entries + size.entries, totals[name].bytes + size.bytes)
    return dict(sorted(totals.items(), key=lambda item: -item[1].bytes))


def measure(version: int, heights: tuple[int, ...], seed: int, progress: Progress) -> dict[int, dict[str, Size]]:
    """Return the state's size at each of the heights ``heights``."""
    sizes_at = {}
    with pruning_after(version, RETENTION), Work(version, seed) as work:
        for number in range(PERIOD, heights[-1] + 1, PERIOD):
            work.work()
            if number in heights:
                sizes_at[number] = by_pallet(work.sizes())
                ended = ", ".join(f"{count} {status}" for status, count in sorted(work.ended.items()))
                progress(f"version {version}, block {number:,}: {sizes_at[number]['all'].bytes:,} bytes; {ended}")
    return sizes_at


def run(quick: bool, progress: Progress, seed: int = 1) -> Report:
    """Measure the state's growth under the newest sealed runtime and the draft."""
    heights = QUICK_HEIGHTS if quick else HEIGHTS
    figures, tables = {}, []
    for version in VERSIONS:
        sizes_at = measure(version, heights, seed, progress)
        figures[f"rules_{version}"] = {
            str(height): {name: size._asdict() for name, size in sizes.items()} for height, sizes in sizes_at.items()
        }
        rows = tuple(
            (
                name,
                *(
                    f"{sizes_at[height][name].entries:,} / {sizes_at[height][name].bytes / 1000:,.1f}"
                    for height in heights
                ),
            )
            for name, size in sizes_at[heights[-1]].items()
            if size.bytes >= MIN_SHOWN_BYTES
        )
        columns = ("pallet", *(f">block {height:,}" for height in heights))
        tables.append(Table(f"Entries / kB of the state, runtime version {version}", columns, rows))
    remarks = (
        f"A task every {PERIOD} blocks; ended tasks are pruned after {RETENTION:,} blocks, a hundredth of a week.",
    )
    return Report("growth", figures, tuple(tables), remarks)

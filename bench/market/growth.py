"""How large does the chain's state become? Steady work for years, and what every pallet keeps of it.

One task after the other is submitted, each with a program of its own and a hundred checkpoints. Most settle, some are
cancelled, and now and then a solver lies and is found out in a dispute. All times are a hundredth of a live network's,
also the week after which the chain forgets what has ended. Where the state follows the work in progress, it stops to
grow then, but for the little that remains of each settled task.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, NamedTuple

from solvent.bench.market.profit_chain import VERSIONS, Chain, account
from solvent.bench.market.profit_game import FORTUNE, prepared, rules_of
from solvent.bench.market.profit_people import duties
from solvent.bench.market.profit_scene import BOND, SOLVERS, SUBMITTER, VERIFIERS, WATCHMAN, Scene, Truth
from solvent.bench.market.profit_tasks import START, TRAINING, Start, spec_of
from solvent.bench.report import Progress, Report, Table
from solvent.runtime.codec import encode, replace
from solvent.runtime.pallets import tasks as todays_tasks
from solvent.runtime.state import PREFIX_BYTES, MemoryBackend
from solvent.runtime.vm.check import check_program

MARKS = (1_000, 10_000, 50_000, 100_000)
QUICK_MARKS = (1_000, 4_000, 7_000)
RETENTION = 3_000
"""Blocks from the end of a task until it is forgotten: a hundredth of a week."""
PERIOD = 25
"""Blocks between two submissions."""
STEPS = (1_000, 10)
"""Of a task, and between two checkpoints."""
ROUND = 8
"""Of so many tasks one is cancelled, and the solver of another one lies."""
CANCELLED, FALSE = 3, 5
ENOUGH = 20 * BOND
"""What every worker has bonded: jackpots lock more from year to year."""
OVER = ("settled", "failed", "cancelled", "expired")
LEAST_SHOWN = 1_000
"""Bytes of a pallet that has a line in the table."""
PAUSE = 20
"""Blocks for which a task is looked at when it is over."""


class Size(NamedTuple):
    """Entries of the state, and the bytes of their keys and values."""

    entries: int
    bytes: int


class Ordered(MemoryBackend):
    """Committed state that lists one map without going through all others. Mutable."""

    def __init__(self, entries: dict[bytes, bytes]) -> None:
        super().__init__()
        self._maps: dict[bytes, set[bytes]] = defaultdict(set)
        self.apply(entries)

    def keys(self, prefix: bytes, after: bytes = b"") -> Iterator[bytes]:
        return iter(sorted(key for key in self._maps[prefix[:PREFIX_BYTES]] if key > after))

    def apply(self, changes: Any) -> None:
        super().apply(changes)
        for key, value in changes.items():
            (self._maps[key[:PREFIX_BYTES]].discard if value is None else self._maps[key[:PREFIX_BYTES]].add)(key)


class Work:
    """A market on which somebody always has something trained. Mutable."""

    def __init__(self, version: int, seed: int) -> None:
        self.rules = rules_of(version)
        found = prepared(self.rules, seed, is_available=False, is_stacked=False)
        self.chain = Chain(self.rules, {}, found.head)
        self.chain.backend = Ordered(found.backend.entries)
        self.chain.state = type(self.chain.state)(self.chain.backend)
        self.submitted = 0
        self.ended: dict[str, int] = defaultdict(int)
        self.scenes: dict[bytes, Scene] = {}
        self.until: dict[bytes, int] = {}

    def step(self) -> None:
        """One block: people do what is due about all tasks in progress."""
        due = [act for scene in self.scenes.values() if scene.task.status not in OVER for act in duties(scene)]
        ctx = self.chain.begin()
        for who, args in due:
            self.chain.act(ctx, who, args)
        if ctx.number % PERIOD == 0:
            self.submit(ctx)
        self.hold_court(ctx)
        self.provide(ctx)
        self.chain.end(ctx)
        for name, scene in list(self.scenes.items()):
            scene.state = self.chain.state
            if scene.task.status in OVER and ctx.number >= self.until.setdefault(name, ctx.number + PAUSE):
                self.ended[scene.task.status] += 1
                del self.scenes[name], self.until[name]

    def submit(self, ctx: Any) -> None:
        """Have a model trained that nobody has had trained before."""
        number = self.submitted = self.submitted + 1
        scalar = f"lr{number}"
        inputs = tuple(replace(one, name=scalar) if one.kind == "scalar" else one for one in TRAINING.inputs)
        program = replace(TRAINING, inputs=inputs)
        spec = replace(
            spec_of(Start(steps=STEPS)),
            program=check_program(program).root,
            scalar_names=(scalar,),
            salt=number.to_bytes(32, "big"),
        )
        name = todays_tasks.task_id(spec)
        assert self.chain.act(ctx, SUBMITTER, self.rules.tasks.Submit(encode(spec), encode(program), encode(START), ()))
        if number % ROUND == CANCELLED:
            assert self.chain.act(ctx, SUBMITTER, self.rules.tasks.Cancel(name))
        truth = Truth(has_data=True, wrong={2} if number % ROUND == FALSE else set())
        self.scenes[name] = Scene(self.rules, ctx.state, name, truth)

    def hold_court(self, ctx: Any) -> None:
        """End every dispute as the game would: the segment is wrong. The next solver is honest."""
        outcome, disputes = self.rules.module("pallets.disputes.outcome"), self.rules.disputes
        loser = self.rules.module("dispute.moves").Party.DEFENDER
        for name in list(disputes.LINES.keys(ctx.state)):
            number = disputes.LINES.get(ctx.state, name).first
            found, game = outcome.require_open(ctx.state, number)
            outcome.resolve(ctx, number, found, outcome.silence(game, loser))
            self.scenes[name].truth.forget()

    def provide(self, ctx: Any) -> None:
        """Give who is running out of money or of bond what it takes to go on."""
        for who in (SUBMITTER, WATCHMAN, *SOLVERS, *VERIFIERS):
            if self.rules.balances.free(ctx.state, account(who)) < FORTUNE // 2:
                self.rules.balances.mint(ctx, account(who), FORTUNE)
        for role, people in (("solver", SOLVERS), ("verifier", VERIFIERS)):
            for who in people:
                left = ENOUGH - self.rules.workers.require_worker(ctx.state, account(who), role).bond
                if left > 0:
                    self.chain.act(ctx, who, self.rules.workers.BondMore(role, left))

    def sizes(self) -> dict[tuple[str, str], Size]:
        """What the chain keeps now, by pallet and storage item."""
        names = {
            getattr(item, "prefix", getattr(item, "key", b"")): (pallet.name, name)
            for pallet in self.rules.module("registry").PALLETS
            for name, item in pallet.storage.items()
        }
        found: dict[tuple[str, str], Size] = dict.fromkeys(names.values(), Size(0, 0))
        for key, value in self.chain.backend.entries.items():
            item = names[key[:PREFIX_BYTES]]
            found[item] = Size(found[item].entries + 1, found[item].bytes + len(key) + len(value))
        return found


@contextmanager
def forgetting_after(version: int, blocks: int) -> Iterator[None]:
    """Let the rules forget what has ended after so many blocks; those of version 1 keep all."""
    rules = rules_of(version)
    names = (("pallets.tasks.storage", "RETENTION"), ("pallets.nonces", "REMEMBERED")) if version > 1 else ()
    usual = [(rules.module(module), name, getattr(rules.module(module), name)) for module, name in names]
    for module, name, _ in usual:
        setattr(module, name, blocks)
    try:
        yield
    finally:
        for module, name, value in usual:
            setattr(module, name, value)


def by_pallet(sizes: dict[tuple[str, str], Size]) -> dict[str, Size]:
    """What each pallet keeps, the largest first, and all of them together."""
    found: dict[str, Size] = defaultdict(lambda: Size(0, 0))
    for (pallet, _), size in sizes.items():
        for name in (pallet, "all"):
            found[name] = Size(found[name].entries + size.entries, found[name].bytes + size.bytes)
    return dict(sorted(found.items(), key=lambda one: -one[1].bytes))


def measure(version: int, marks: tuple[int, ...], seed: int, progress: Progress) -> dict[int, dict[str, Size]]:
    """The state's size after so many blocks."""
    found = {}
    with forgetting_after(version, RETENTION):
        work = Work(version, seed)
        for number in range(1, marks[-1] + 1):
            work.step()
            if number in marks:
                found[number] = by_pallet(work.sizes())
                ended = ", ".join(f"{count} {status}" for status, count in sorted(work.ended.items()))
                progress(f"version {version}, block {number:,}: {found[number]['all'].bytes:,} bytes; {ended}")
    return found


def run(quick: bool, progress: Progress, seed: int = 1) -> Report:
    """Work for so many blocks under each runtime version."""
    marks = QUICK_MARKS if quick else MARKS
    figures, tables = {}, []
    for version in VERSIONS:
        found = measure(version, marks, seed, progress)
        figures[f"rules_{version}"] = {
            str(mark): {name: size._asdict() for name, size in sizes.items()} for mark, sizes in found.items()
        }
        rows = tuple(
            (name, *(f"{found[mark][name].entries:,} / {found[mark][name].bytes / 1000:,.1f}" for mark in marks))
            for name, size in found[marks[-1]].items()
            if size.bytes >= LEAST_SHOWN
        )
        columns = ("pallet", *(f">block {mark:,}" for mark in marks))
        tables.append(Table(f"Entries / kB of the state, version {version} of the rules", columns, rows))
    remarks = (
        f"A task every {PERIOD} blocks; what has ended is forgotten after {RETENTION:,} blocks, a hundredth of a week.",
    )
    return Report("growth", figures, tuple(tables), remarks)

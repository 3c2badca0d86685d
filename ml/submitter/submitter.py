"""`Submitter`, and what ``max_fee`` means: the released interface, as adapters of `Run`."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from solvent.arguments import require_seed
from solvent.client import Client
from solvent.errors import WaitTimedOut
from solvent.keys import seed_of
from solvent.ml.submitter.continuing import is_same_course, resumes
from solvent.ml.submitter.errors import NoResult
from solvent.ml.submitter.files import open_task
from solvent.ml.submitter.names import find_task, require_public_name
from solvent.ml.submitter.plan import Parts, Rule, Score, Single
from solvent.ml.submitter.private import KeyWatch
from solvent.ml.submitter.results import Trained, fetch_trained
from solvent.ml.submitter.run import SINGLE, Run
from solvent.ml.submitter.snapshots import Snapshot, find_tasks, follow, follow_to_end, take_snapshot
from solvent.ml.submitter.submission import cancel_task
from solvent.ml.submitter.terms import USUAL, Offer, Request, make_offer, paid_for, require_affordable
from solvent.reach import PUBLIC_ONLY, Reach
from solvent.runtime.crypto import public_key

if TYPE_CHECKING:
    from solvent.ml.submitter.files import Source
    from solvent.ml.training.bundle import Bundle
    from solvent.ml.training.tensors import Tensors


@dataclass(frozen=True)
class SubmittedTask:
    """A task on chain, by its id. To look at it, or wait for it, changes its keys if somebody has left its group."""

    name: bytes
    submitter: Submitter = field(repr=False)

    def look(self) -> Snapshot:
        """What the chain knows of it. Raises `UnknownTask`."""
        self._watch_keys().look()
        return take_snapshot(self.submitter.client, self.name)

    def follow(self, timeout: float | None = None) -> Iterator[Snapshot]:
        """A snapshot whenever something has changed, until the task is over or the seconds are up."""
        return follow(self.submitter.client, self.name, timeout, self._watch_keys())

    def wait(self, timeout: float | None = None) -> Snapshot:
        """Wait until the task is over, however it ended. Raises `WaitTimedOut`."""
        snapshot = follow_to_end(self.submitter.client, self.name, timeout, self._watch_keys())
        if not snapshot.over:
            raise WaitTimedOut(f"task 0x{self.name.hex()} is not over after {timeout:g} seconds: {snapshot}")
        return snapshot

    def result(self, timeout: float | None = None, have: Tensors | None = None) -> Trained:
        """Wait until the task has settled, and fetch what was trained, but for frozen weights that one does ``have``.
        Raises `NoResult` or `WaitTimedOut`."""
        snapshot = self.wait(timeout)
        if snapshot.task.status != "settled":
            reason = snapshot.failure and f": {snapshot.failure}"
            raise NoResult(f"task 0x{self.name.hex()} ended as {snapshot.task.status}{reason}")
        return fetch_trained(self.submitter.client, self.name, have)

    def cancel(self) -> int:
        """Take it back before a solver trains; returns the units that came back. Raises `ChainRefused`."""
        return cancel_task(self.submitter.client, self.submitter.seed, self.name)

    def _watch_keys(self) -> KeyWatch:
        return KeyWatch.of_task(self.submitter.client, self.name, self.submitter.seed)


class TrainedPart(NamedTuple):
    """A part of a training that has settled, how good the model is after it, and the units paid for all parts so
    far."""

    task: SubmittedTask
    trained: Trained
    score: Score
    paid: int


class Submitter:
    """An account that pays for trainings, and the node that it speaks to. Mutable: it keeps connections, and a folder
    for what it compiles; `close` it, or use it as a context."""

    def __init__(self, secret: str | bytes, node: Client | str = "http://127.0.0.1:9944") -> None:
        """``secret`` is the account's seed, or what `solvent.keys.seed_of` reads: a mnemonic, or //Alice. A client in
        place of an address stays open."""
        self.seed = seed_of(secret) if isinstance(secret, str) else require_seed(secret)
        self.client, self._is_mine = (Client(node), True) if isinstance(node, str) else (node, False)
        self._folder = tempfile.TemporaryDirectory(prefix="solvent-", ignore_cleanup_errors=True)

    def close(self) -> None:
        """End the connections, and forget what was compiled but not submitted."""
        if self._is_mine:
            self.client.close()
        self._folder.cleanup()

    def __enter__(self) -> Submitter:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def compile(
        self, source: Source, steps: int | None = None, batch_size: int | None = None, reach: Reach = PUBLIC_ONLY
    ) -> Bundle:
        """Make programs of a task file, in a process of its own. Whatever takes a file takes what this returns, too,
        and need not do it again. Raises `CaptureFailed`."""
        return open_task(source, Path(tempfile.mkdtemp(dir=self._folder.name)), steps, batch_size, reach=reach)

    def price(self, source: Source, request: Request = USUAL) -> Offer:
        """What a training would cost; ``estimate.escrow`` is the most, in units. Nothing is paid."""
        return make_offer(self.client, self.compile(source, reach=request.hosting.reach), request)

    def submit(
        self, source: Source, request: Request = USUAL, max_fee: int | None = None, name: str = ""
    ) -> SubmittedTask:
        """Put a task on the market, if it may cost no more than ``max_fee`` units. With a ``name`` it is called so on
        the chain, too. Raises `SubmitterError`."""
        if name:
            require_public_name(self.client, name)
        run = Run.create(self.seed, self.client, source, SINGLE, request, name)
        start_with_max_fee(run, max_fee, public=name)
        return SubmittedTask(run.submit_round()[0], self)

    def train(
        self, source: Source, rule: Rule, request: Request = USUAL, part: int | None = None, max_fee: int | None = None
    ) -> Iterator[TrainedPart]:
        """Have a model trained in parts of ``part`` steps until it is good enough, for ``max_fee`` units at most.

        Iterate over it: the next part is submitted when the loop comes back for it, so that a program that leaves the
        loop pays for no more. `Start.continues` with the latest part goes on after an interruption, and waits for that
        part if it is still in training. Raises `SubmitterError`.
        """
        run = create_in_parts(self.seed, self.client, source, Parts(part, rule), request)
        start_with_max_fee(run, max_fee)
        return (
            TrainedPart(SubmittedTask(one.task, self), run.trained(one), one.score, run.journal.paid)
            for done in run.rounds()
            for one in done.round.ranking
        )

    def task(self, name: bytes | str) -> SubmittedTask:
        """A task by its id, in bytes or hex digits, or by its name. Raises `UnknownTask`."""
        return SubmittedTask(name if isinstance(name, bytes) else find_task(name, self.client), self)

    def tasks(self, status: str | None = None) -> list[SubmittedTask]:
        """The account's tasks that the chain knows, or those of them with one status, the latest first."""
        found = find_tasks(self.client, public_key(self.seed), status)
        return [SubmittedTask(name, self) for name, _ in found]


def create_in_parts(
    seed: bytes, client: Client, source: Source, plan: Parts, request: Request, steps: int | None = None,
    batch_size: int | None = None,
) -> Run:  # fmt: skip
    """Create a run in parts. If the request continues a part of the same schedule, which need not have settled, that
    is the run's first task."""
    run = Run.create(seed, client, source, plan, request, "", steps, batch_size)
    base, given = request.start.base, run.builder.bundle
    if base is not None and request.start.continues is not None and request.start.first_step is None:
        task = last = take_snapshot(client, base).task
        if resumes(given, base, last.spec):
            earlier = {}
            while task.spec.first_step and (before := task.spec.base):
                task = take_snapshot(client, before).task
                if task.submitter != last.submitter or not is_same_course(given, task.spec):
                    break
                earlier[before] = paid_for(task)
            run.adopt(base, last.spec, earlier)
    return run


def limit_of(run: Run, max_fee: int | None) -> tuple[int, bool]:
    """Return the budget that ``max_fee`` means, and whether it covers fees. Raises `TooDear` if it is too little.

    For one task it bounds the escrow, for parts their cost if they settle, and for other plans everything.
    """
    quote, covers_fees = run.quote, not isinstance(run.plan, Single | Parts)
    uncounted = quote.deposits if isinstance(run.plan, Parts) else 0
    needed = quote.total if covers_fees else quote.tasks + quote.deposits - uncounted
    require_affordable(needed, max_fee)
    return (needed if max_fee is None else max_fee) + uncounted, covers_fees


def start_with_max_fee(run: Run, max_fee: int | None, **extras: str) -> None:
    """Start a run within ``max_fee`` units, or else within its quote. Raises `TooDear`."""
    limit, covers_fees = limit_of(run, max_fee)
    run.start(limit, covers_fees, **extras)

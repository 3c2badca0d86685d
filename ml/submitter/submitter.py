"""`Submitter`: an account that has models trained, for notebooks and scripts."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from solvent.arguments import require_seed
from solvent.client import Client
from solvent.errors import WaitTimedOut
from solvent.keys import seed_of
from solvent.ml.submitter.chosen import find_chosen
from solvent.ml.submitter.errors import NoResult, WrongRequest
from solvent.ml.submitter.files import is_url, open_task
from solvent.ml.submitter.leavers import KeyWatch
from solvent.ml.submitter.names import find_task, keep_named, publish_name, require_public_name, suggest_name
from solvent.ml.submitter.parts import Rule, Score, make_plan, price_parts
from solvent.ml.submitter.results import Trained, fetch_trained
from solvent.ml.submitter.snapshots import Snapshot, find_tasks, follow, follow_to_end, take_snapshot
from solvent.ml.submitter.submission import cancel_task, prepare, submit_bundle
from solvent.ml.submitter.terms import USUAL, Offer, Request, make_offer, require_affordable, with_limit
from solvent.ml.submitter.training import Training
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
        given = self.compile(source, reach=request.hosting.reach)
        (bundle, spec, estimate, _), locations, state = prepare(self.client, given, _hosted(source, request))
        require_affordable(estimate.escrow, max_fee)
        chosen = find_chosen(self.client, request.readers, public_key(self.seed))
        task = submit_bundle(self.client, self.seed, bundle, spec, locations, state, chosen)
        keep_named(self.client, given, task, name or suggest_name(source))
        if name:
            publish_name(self.client, self.seed, task, name)
        return SubmittedTask(task, self)

    def train(
        self, source: Source, rule: Rule, request: Request = USUAL, part: int | None = None, max_fee: int | None = None
    ) -> Iterator[TrainedPart]:
        """Have a model trained in parts of ``part`` steps until it is good enough, for ``max_fee`` units at most.

        Iterate over it: the next part is submitted when the loop comes back for it, so that a program that leaves the
        loop pays for no more. `Start.continues` with the latest part goes on after an interruption, and waits for that
        part if it is still in training. Raises `SubmitterError`.
        """
        if part is not None and part < 1:
            raise WrongRequest(f"`part` is {part}; it is 1 or more")
        given, request = self.compile(source, reach=request.hosting.reach), with_limit(self.client, request)
        plan = make_plan(self.client, given, request.start, part)
        rule.require_measurable(given)
        fees = price_parts(self.client, given, plan, request)
        require_affordable(sum(fees), max_fee)
        return self._train(Training(self.client, self.seed, given, plan, fees, _hosted(source, request)), rule)

    def _train(self, training: Training, rule: Rule) -> Iterator[TrainedPart]:
        while True:
            if training.latest is not None:
                name = training.latest
                part = training.settle(name, SubmittedTask(name, self).wait())
                score = rule.measure(training.given, part.trained.state)
                yield TrainedPart(SubmittedTask(name, self), part.trained, score, training.paid)
                part.require_finite()
                if rule.is_met(score):
                    return
            if not training.ahead:
                return
            training.submit_next()

    def task(self, name: bytes | str) -> SubmittedTask:
        """A task by its id, in bytes or hex digits, or by its name. Raises `UnknownTask`."""
        return SubmittedTask(name if isinstance(name, bytes) else find_task(name, self.client), self)

    def tasks(self, status: str | None = None) -> list[SubmittedTask]:
        """The account's tasks that the chain knows, or those of them with one status, the latest first."""
        found = find_tasks(self.client, public_key(self.seed), status)
        return [SubmittedTask(name, self) for name, _ in found]


def _hosted(source: Source, request: Request) -> Request:
    """The request with the place that the task was read from, if that is a URL."""
    if not is_url(source):
        return request
    return replace(request, hosting=replace(request.hosting, folder=str(source)))

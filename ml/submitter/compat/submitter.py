"""`Submitter`: the interface of release 0.2.0, as an adapter of `Run`."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from solvent.client import Client
from solvent.downloads.url_policy import PUBLIC_ONLY, Reach
from solvent.errors import WaitTimedOut
from solvent.extrinsics.arguments import require_seed
from solvent.keys import account_of, seed_of
from solvent.ml import training
from solvent.ml.submitter.accounting.task_names import find_task, require_public_name
from solvent.ml.submitter.engine.builder import Compile
from solvent.ml.submitter.engine.secure_model import secure_model
from solvent.ml.submitter.engine.submission import cancel_task
from solvent.ml.submitter.errors import NoResult
from solvent.ml.submitter.inputs.shuffled_loaders import match_base, plan_recompile
from solvent.ml.submitter.launch.continued_parts import create_in_parts
from solvent.ml.submitter.launch.max_fee import (
    start_with_max_fee,
)
from solvent.ml.submitter.matching.worker_snapshot import take_worker_snapshot
from solvent.ml.submitter.plan import Parts, Rule, Score
from solvent.ml.submitter.pricing.offer import Offer, make_offer
from solvent.ml.submitter.request import DEFAULT_REQUEST, Request
from solvent.ml.submitter.run import DEFAULT_URL, SINGLE, Run
from solvent.ml.submitter.tasks.key_rotation import KeyWatch
from solvent.ml.submitter.tasks.results import Trained, fetch_trained
from solvent.ml.submitter.tasks.snapshots import Snapshot, find_tasks, follow, take_snapshot
from solvent.ml.submitter.tasks.task_files import as_compiled, kept_bundle, open_task
from solvent.runtime.pallets.tasks.storage import SETTLED

if TYPE_CHECKING:
    from solvent.ml.submitter.inputs.shuffled_loaders import Recompile
    from solvent.ml.submitter.tasks.task_files import Source
    from solvent.ml.training.bundle import Bundle
    from solvent.ml.training.tensors import Tensors


@dataclass(frozen=True)
class SubmittedTask:
    """A task on chain; ``name`` is its id.

    If a worker has left the group of a private task's readers, polling that task replaces the task's encryption keys.
    """

    name: bytes
    submitter: Submitter = field(repr=False)

    def look(self) -> Snapshot:
        """Return the task's current state. Raises `UnknownTask`."""
        self._watch_keys().rotate_exposed()
        return take_snapshot(self.submitter.client, self.name)

    def follow(self, timeout: float | None = None) -> Iterator[Snapshot]:
        """Yield a snapshot on each change, until the task ends or ``timeout`` seconds have passed.

        For the account's own task, it also downloads the model before settlement, and demands it on chain if the solver
        does not deliver it.
        """
        return self._follow(timeout)

    def _follow(self, timeout: float | None, have: Tensors | None = None) -> Iterator[Snapshot]:
        client = self.submitter.client
        key_watch = self._watch_keys()
        secure = secure_model(client, self.name, self.submitter.seed, have)
        return follow(client, self.name, timeout, key_watch, secure)

    def wait(self, timeout: float | None = None) -> Snapshot:
        """`follow` the task until it ends, with any status. Raises `WaitTimedOut` after ``timeout`` seconds."""
        return self._wait(timeout)

    def _wait(self, timeout: float | None, have: Tensors | None = None) -> Snapshot:
        snapshot = take_snapshot(self.submitter.client, self.name)
        for later in self._follow(timeout, have):
            snapshot = later
        if not snapshot.over:
            raise WaitTimedOut(f"task 0x{self.name.hex()} has not ended after {timeout:g} seconds: {snapshot}")
        return snapshot

    def result(self, timeout: float | None = None, have: Tensors | None = None) -> Trained:
        """Wait until the task settles, and download its result, except frozen weights that are in ``have``.

        Raises `NoResult` if it ends otherwise, or `WaitTimedOut` after ``timeout`` seconds.
        """
        snapshot = self._wait(timeout, have)
        if snapshot.task.status != SETTLED:
            reason = f": {snapshot.failure}" if snapshot.failure else ""
            raise NoResult(f"task 0x{self.name.hex()} ended as {snapshot.task.status}{reason}")
        return fetch_trained(self.submitter.client, self.name, kept_bundle(self.name), have)

    def cancel(self) -> int:
        """Cancel the task before training starts, and return the refund in nano-SOLV. Raises `ChainRefused`."""
        return cancel_task(self.submitter.client, self.submitter.seed, self.name)

    def _watch_keys(self) -> KeyWatch:
        return KeyWatch.of_task(self.submitter.client, self.name, self.submitter.seed)


class TrainedPart(NamedTuple):
    """A settled part of a training, its model and score, and the nano-SOLV paid for all parts so far."""

    task: SubmittedTask
    trained: Trained
    score: Score
    paid: int


class Submitter:
    """An account that pays for tasks, and its connection to a node. Call `close`, or use it as a context manager.

    :param secret: the account's 32-byte seed, a mnemonic, or a URI such as ``//Alice``.
    :param node: the node's URL, or a `Client`, which `close` leaves open.
    """

    def __init__(self, secret: str | bytes, node: Client | str = DEFAULT_URL) -> None:
        self.seed = seed_of(secret) if isinstance(secret, str) else require_seed(secret)
        self.client = Client(node) if isinstance(node, str) else node
        self._owns_client = isinstance(node, str)
        self._folder = tempfile.TemporaryDirectory(prefix="solvent-", ignore_cleanup_errors=True)
        self._recompile: dict[Path, Recompile] = {}
        """How to compile the task files again, by the folders of the bundles that `compile` made of them."""

    def close(self) -> None:
        """Close the connection, and delete what was compiled but not submitted."""
        if self._owns_client:
            self.client.close()
        self._folder.cleanup()

    def __enter__(self) -> Submitter:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def compile(
        self, source: Source, steps: int | None = None, batch_size: int | None = None, reach: Reach = PUBLIC_ONLY
    ) -> Bundle:
        """Compile a task file in a subprocess. Other methods accept the result as ``source``.

        ``steps`` and ``batch_size`` override the file's, and ``reach`` is the policy for a ``source`` that is a URL.
        Raises `CaptureFailed`, or `AlreadyCompiled` if a compiled task is given overrides.
        """
        bundle = open_task(source, self._make_folder(), steps, batch_size, reach=reach)
        recompile = plan_recompile(source, steps, batch_size)
        if recompile is not None:
            self._recompile[bundle.folder] = recompile
        return bundle

    def _make_folder(self) -> Path:
        return Path(tempfile.mkdtemp(dir=self._folder.name))

    def _match_base(self, bundle: Bundle, request: Request) -> Bundle:
        """Return a bundle in the form that resumes the task which ``request`` continues."""
        recompile = self._recompile.get(bundle.folder)
        return match_base(self.client, request.start, bundle, recompile, self._make_folder())

    def _as_continued(self, source: Source, request: Request) -> Source | Compile:
        """Match a result of `compile` with the continued task. A run does that itself for every other source."""
        if not isinstance(source, training.bundle.Bundle) or source.folder not in self._recompile:
            return source
        return as_compiled(self._match_base(source, request))

    def price(self, source: Source, request: Request = DEFAULT_REQUEST) -> Offer:
        """Price a task without paying; ``estimate.escrow`` is the maximum, in nano-SOLV. Raises as `submit`."""
        bundle = self.compile(source, reach=request.hosting.reach)
        worker_snapshot = take_worker_snapshot(self.client, account_of(self.seed))
        return make_offer(self.client, self._match_base(bundle, request), request, worker_snapshot)

    def submit(
        self, source: Source, request: Request = DEFAULT_REQUEST, max_fee: int | None = None, name: str = ""
    ) -> SubmittedTask:
        """Submit one task, and return once it is on chain.

        :param source: a task file, a compiled folder or its URL, or the result of `compile`.
        :param request: the task's terms, such as audits, mode and readers.
        :param max_fee: the maximum escrow, in nano-SOLV. Transaction fees come on top.
        :param name: a public name on chain.
        :raises InvalidRequest: if the arguments conflict or are out of range.
        :raises CaptureFailed: if the task file does not compile.
        :raises BudgetExceeded: if the escrow exceeds ``max_fee``.
        :raises TaskTooLarge: if the programs do not fit in a block.
        :raises IncompatibleStart: if the task to continue has not settled, or does not match.
        :raises ChainRefused: if the chain rejects a call.
        :raises ClientError: such as `InsufficientBalance` or `NodeUnreachable`.
        """
        if name:
            require_public_name(self.client, name)
        run = Run.create(self.seed, self.client, self._as_continued(source, request), SINGLE, request, name)
        start_with_max_fee(run, max_fee, public=name)
        task_ids = run.submit_round()
        return SubmittedTask(task_ids[0], self)

    def train(
        self,
        source: Source,
        rule: Rule,
        request: Request = DEFAULT_REQUEST,
        part: int | None = None,
        max_fee: int | None = None,
    ) -> Iterator[TrainedPart]:
        """Train in parts of ``part`` steps until ``rule`` is met, for at most ``max_fee`` nano-SOLV; yield each part.

        A part is submitted only when the loop asks for it, so leaving the loop stops payments. To resume, give the
        latest part as `Start.continues`. Raises as `submit`, and `NotMeasurable` or `PartFailed`.
        """
        run = create_in_parts(self.seed, self.client, self._as_continued(source, request), Parts(part, rule), request)
        start_with_max_fee(run, max_fee)
        return self._yield_parts(run)  # a generator of its own, so that a refusal is raised before the loop

    def _yield_parts(self, run: Run) -> Iterator[TrainedPart]:
        for event in run.rounds():
            for finished in event.round.ranking:
                task = SubmittedTask(finished.task, self)
                yield TrainedPart(task, run.trained(finished), finished.score, run.journal.paid)

    def task(self, name: bytes | str) -> SubmittedTask:
        """Return a task by its id (bytes or hex) or its name. Raises `UnknownTask`."""
        task_id = name if isinstance(name, bytes) else find_task(name, self.client)
        return SubmittedTask(task_id, self)

    def tasks(self, status: str | None = None) -> list[SubmittedTask]:
        """List this account's tasks on chain, newest first, optionally only those with a ``status``."""
        own_tasks = find_tasks(self.client, account_of(self.seed), status)
        return [SubmittedTask(task_id, self) for task_id, _ in own_tasks]

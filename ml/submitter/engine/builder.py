"""`Builder` turns a plan's jobs into tasks: their bundles, terms and prices, and their final states."""

from __future__ import annotations

import itertools
from bisect import bisect_right
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property, singledispatch
from pathlib import Path
from typing import TYPE_CHECKING

from solvent.client import Client
from solvent.ml.backend.inputs.start_state import Start, with_init
from solvent.ml.submitter.accounting.budget import estimate_fees
from solvent.ml.submitter.engine.quote import Price, Quote
from solvent.ml.submitter.engine.submission import Submission, prepare
from solvent.ml.submitter.errors import InvalidRequest, NoResult
from solvent.ml.submitter.inputs.schedule_parts import Part, choose_part, choose_steps
from solvent.ml.submitter.inputs.start_state import choose_start
from solvent.ml.submitter.matching.worker_snapshot import WorkerSnapshot, read_worker_snapshot, take_worker_snapshot
from solvent.ml.submitter.plan import (
    ONLY_JOB,
    UNSCORED,
    CheckpointStops,
    Finished,
    Job,
    Plan,
    Round,
    Schedules,
    Score,
    Single,
)
from solvent.ml.submitter.pricing.offer import Offer, make_offer, offer_for
from solvent.ml.submitter.pricing.task_terms import spec_of
from solvent.ml.submitter.request import Request
from solvent.ml.submitter.tasks.results import Base, End, fetch_end, find_end
from solvent.runtime.codec import Record
from solvent.runtime.commitments import EMPTY_STATE_ROOT

if TYPE_CHECKING:
    from solvent.ml.submitter.outputs.checkpoints import TaskCheckpoints
    from solvent.ml.training.bundle import Bundle

Compile = Callable[[Path, int, Sequence[str]], "Bundle"]
"""Given a folder, a number of shards and overrides, compiles the task into that folder, or opens it if it is there."""


@dataclass
class Builder:
    """Builds tasks that each continue one other. Mutable: it keeps the states that the next round starts from.

    In its methods, ``done`` is the run's finished rounds, and ``number`` a round's number, from 0.
    """

    plan: Plan
    client: Client
    folder: Path
    request: Request
    bundles: Mapping[str, Bundle]
    """The compiled bundles, by variant."""
    is_proxy: bool = field(default=False, kw_only=True)
    """Whether a proxy key signs the run's calls, which makes each more expensive."""

    def __post_init__(self) -> None:
        self._ends: dict[bytes, Base] = {}
        """The final states that are in memory, by root."""
        self._first_offers: dict[Job, Offer] = {}
        """The offers of jobs that continue no task of this run. `prepare` submits the very offer that was quoted."""
        self._later_offers: dict[tuple[str, int, int], Offer] = {}
        """The offers of all other jobs, by variant, number of steps and place in the order. They are only priced."""

    @property
    def bundle(self) -> Bundle:
        """The bundle of the first variant."""
        return next(iter(self.bundles.values()))

    @cached_property
    def schedules(self) -> Schedules:
        """The steps that the run trains, by variant."""
        start = self.request.start
        schedules = {}
        for variant, bundle in self.bundles.items():
            if start.base is None:  # `choose_part` would read the weights, which may be pruned once they are uploaded
                schedules[variant] = range(*choose_steps(bundle.record.steps, start))
                continue
            part = choose_part(self.client, bundle, start)
            schedules[variant] = range(part.first_step, part.first_step + part.steps)
        return schedules

    def name(self, job: Job, number: int) -> str:
        """Return the suffix that a job's task adds to the run's name."""
        if isinstance(self.plan, Single | CheckpointStops):
            return ""
        if job.key == ONLY_JOB:
            return f".{number + 1}"
        return f".{number + 1}.{job.key}"

    def title(self, number: int, done: Round) -> str:
        """Return the title under which a finished round is displayed."""
        best = done.ranking[0]
        updates = bisect_right(self.bundles[best.job.variant].update_ends, best.step)
        if best.job.key == ONLY_JOB or not best.score.is_measured:
            return f"step {updates:,}"
        return f"step {updates:,}, best with {best.job.key},"

    # --- Pricing

    @cached_property
    def worker_snapshot(self) -> WorkerSnapshot:
        """The workers for whom the run was priced."""
        return read_worker_snapshot(self.folder) or take_worker_snapshot(self.client)

    def reprice(self, worker_snapshot: WorkerSnapshot) -> None:
        """Price the tasks that are still to come for other workers."""
        self.worker_snapshot = worker_snapshot
        self._first_offers.clear()
        self._later_offers.clear()

    def quote(self, done: Sequence[Round] = (), plan: Plan | None = None) -> Quote:
        """Price a dry run of the plan, in which no model is good enough and the most expensive tasks score best."""
        plan = plan or self.plan
        dry_run = list(done)
        priced_rounds = []
        while jobs := plan.next(self.schedules, dry_run):
            prices = [Price(job, *self.price(job, dry_run)) for job in jobs]
            priced_rounds.append(prices)
            dry_run.append(_build_placeholder_round(prices))
        return Quote(priced_rounds)

    def price(self, job: Job, done: Sequence[Round]) -> tuple[Offer, int]:
        """Return a job's offer, whose predecessor need not exist yet, and the most that submitting it takes in fees."""
        predecessor = _find_predecessor(job, done)
        if predecessor is None:
            offer = self._price_first_task(job)
        else:
            offer = self._price_later_task(job, first_step=predecessor.step)
        init = offer.bundle.record.init
        fees = estimate_fees(
            self.client, self.request, offer.spec, offer.bundle, init, options=offer.options, is_proxy=self.is_proxy
        )
        return offer, fees

    def _price_first_task(self, job: Job) -> Offer:
        if job not in self._first_offers:
            request = self._build_request(job, predecessor=None)
            self._first_offers[job] = make_offer(self.client, self.bundles[job.variant], request, self.worker_snapshot)
        return self._first_offers[job]

    @cached_property
    def _continuing_bundles(self) -> dict[str, Bundle]:
        """The bundles without their init programs. Each hashes its samples once, however many parts are priced."""
        return {variant: with_init(bundle, b"") for variant, bundle in self.bundles.items()}

    def _price_later_task(self, job: Job, first_step: int) -> Offer:
        steps = job.until - first_step
        key = (job.variant, steps, first_step % len(self.bundles[job.variant].programs.order))
        if key not in self._later_offers:
            # The price does not depend on which task is continued, so placeholders stand for its id and final state.
            part = Part(bytes(32), EMPTY_STATE_ROOT, first_step, steps, None)
            bundle = self._continuing_bundles[job.variant]
            spec = spec_of(self.client, bundle, self.request, part)
            self._later_offers[key] = offer_for(self.client, bundle, spec, self.request, self.worker_snapshot)
        return self._later_offers[key]

    # --- Submitting

    def prepare(self, job: Job, done: Sequence[Round], seed: int) -> tuple[Bundle, Submission, int]:
        """Return a job's bundle, its submission, and the seed of its weights and dropout."""
        bundle = self.bundles[job.variant]
        predecessor = _find_predecessor(job, done)
        start_state = None
        quoted_offer = None
        if predecessor is None:
            # An offer is used once: a task that replaces this one needs a new salt, and so another id.
            quoted_offer = self._first_offers.pop(job, None)
        else:
            start_state = self.read_end(predecessor).view_end()
        request = self._build_request(job, predecessor)
        submission = prepare(self.client, bundle, request, start_state, quoted_offer, self.worker_snapshot)
        return bundle, submission, seed

    def list_batched_lineage(self, task: bytes, job: Job, done: Sequence[Round], bundle: Bundle) -> Sequence[Record]:
        """Return the calls of `complete` that go in one batch with the task's payment, so that no crash loses them."""
        return ()

    def complete(self, task: bytes, job: Job, done: Sequence[Round], bundle: Bundle) -> Sequence[Record]:
        """Return the calls that complete a paid task's submission, without those that the chain has already.

        They are calls of the ``proofs`` pallet, and record which tasks' final states were merged into its start. A
        task that continues only one other needs none, since its spec names that base.
        """
        return ()

    def _build_request(self, job: Job, predecessor: Finished | None) -> Request:
        if predecessor is None:
            return replace(self.request, start=replace(self.request.start, until=job.until))
        start = Start(continues=predecessor.task, first_step=predecessor.step, until=job.until)
        hosting = replace(self.request.hosting, start_urls=())  # these URLs serve the start of the first task
        return replace(self.request, start=start, hosting=hosting)

    # --- Final states

    def fetch(self, task: bytes, end: End) -> Base:
        """Return the state in which a task ended, downloading it unless it is here. Raises `SolventError`."""
        if end.root not in self._ends:
            self._ends[end.root] = self._download(task, end)
        return self._ends[end.root]._replace(task=task)  # two tasks may end in the same state

    def _download(self, task: bytes, end: End) -> Base:
        # A trainer only copies this state, after the challenge window. Other plans promise writable arrays.
        state, tensor_roots = fetch_end(self.client, task, end, may_map=isinstance(self.plan, CheckpointStops))
        return Base(task, state, tensor_roots)

    def read_end(self, finished: Finished) -> Base:
        """Return the state in which a task of an earlier round ended. Raises `SolventError`."""
        if finished.root in self._ends:
            return self._ends[finished.root]._replace(task=finished.task)
        end = find_end(self.client, finished.task)
        if end is None:
            raise NoResult(f"the chain no longer records the location of the model of task 0x{finished.task.hex()}")
        return self.fetch(finished.task, end)

    def open_checkpoints(self, final: Base) -> TaskCheckpoints:
        """Return the checkpoints of the run's first task, given its final state."""
        from solvent.ml.submitter.outputs.checkpoints import TaskCheckpoints  # it imports NumPy, which is slow

        bundle = choose_start(self.client, self.bundle, self.request.start)
        return TaskCheckpoints(self.client, final.task, bundle, final.end)

    def score(self, arrived: Mapping[str, Finished], threads: int) -> Round:
        """Score the models of a round. The round's own score is that of the best."""
        if not self.plan.is_scored:
            return Round(dict(arrived), UNSCORED)
        scored = {}
        for key, finished in arrived.items():
            state = self.read_end(finished).end
            score = self.plan.rule.measure(self.bundles[finished.job.variant], state, threads)
            scored[key] = replace(finished, score=score)
        best = Round(scored).ranking[0]
        return Round(scored, best.score)

    def release(self, done: Sequence[Round]) -> None:
        """Drop the states that the next round cannot start from."""
        last_roots = {finished.root for finished in done[-1].tasks.values()}
        self._ends = {root: base for root, base in self._ends.items() if root in last_roots}


@singledispatch
def make_builder(
    plan: Plan, client: Client, folder: Path, request: Request, compile_for: Compile, *, is_proxy: bool = False
) -> Builder:
    """Compile what a plan needs into a run's folder. Raises `InvalidRequest` if two variants are the same training."""
    bundles = {}
    for index, (variant, overrides) in enumerate(plan.variants.items()):
        bundles[variant] = compile_for(folder / f"model-{index}", 1, overrides)

    for bundle in bundles.values():
        if plan.is_scored and not bundle.is_whole:
            raise InvalidRequest(f"the run's models could not be scored, since {bundle.describe_missing_secret()}")
    for first, second in itertools.combinations(bundles, 2):
        if _is_same_training(bundles[first], bundles[second]):
            raise InvalidRequest(
                f"{first} and {second} are the same training: the file does not use that setting, or an option "
                "overrides it. For example, LEARNING_RATES overrides lr: compute it from a constant, and set that"
            )
    return Builder(plan, client, folder, request, bundles, is_proxy=is_proxy)


def _is_same_training(first: Bundle, second: Bundle) -> bool:
    return first.record == second.record and first.scalars == second.scalars and first.start_root == second.start_root


def _find_predecessor(job: Job, done: Sequence[Round]) -> Finished | None:
    """Return the task of this run that a job continues: the one with its key in the last finished round."""
    if not done:
        return None
    return done[-1].tasks.get(job.key)


def _build_placeholder_round(prices: Sequence[Price]) -> Round:
    """Return how a round ends in the dry run for a quote."""
    finished = {}
    for price in prices:
        # A negative accuracy meets no stopping rule. It rises with the price, so a plan that keeps its best tasks
        # continues with the most expensive ones.
        score = Score(accuracy=-1 / price.escrow_and_fees, loss=None)
        finished[price.job.key] = Finished(price.job, task=b"", step=price.job.until, score=score)
    return Round(finished)

"""`Builder` turns a plan's jobs into tasks: their bundles, terms and prices, and their final states."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property, singledispatch
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from solvent.client import Client
from solvent.ml.submitter.engine.budget import estimate_fees
from solvent.ml.submitter.engine.submission import Submission, prepare
from solvent.ml.submitter.errors import InvalidRequest, NoResult
from solvent.ml.submitter.inputs.start_state import Part, Start, choose_part, with_init
from solvent.ml.submitter.outputs.results import Base, End, fetch_end, find_end
from solvent.ml.submitter.plan import UNSCORED, Finished, Job, Plan, Round, Schedules, Score, Single
from solvent.ml.submitter.pricing.costs import maximum_cost
from solvent.ml.submitter.pricing.detection_guarantee import Promise
from solvent.ml.submitter.pricing.offer import Offer, make_offer, offer_for
from solvent.ml.submitter.pricing.task_terms import spec_of
from solvent.ml.submitter.pricing.worker_snapshot import Census, read_census, take_census
from solvent.ml.submitter.request import Request
from solvent.runtime.codec import Record
from solvent.runtime.commitments import EMPTY_STATE_ROOT

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle

Compile = Callable[[Path, int, Sequence[str]], "Bundle"]
"""Compiles the task into a folder, for one of so many shards and with overrides; or opens it if it is there."""


class Price(NamedTuple):
    """What a job's task may cost: its offer, and the most that submitting it takes in ``fees``."""

    job: Job
    offer: Offer
    fees: int


@dataclass(frozen=True)
class Quote:
    """The prices of a run's tasks, round by round, if it does not stop early. Amounts are in nano-SOLV."""

    rounds: list[list[Price]]

    @property
    def tasks(self) -> int:
        """The most that the tasks cost if they settle."""
        return sum(maximum_cost(one.offer.estimate) for prices in self.rounds for one in prices)

    @property
    def deposits(self) -> int:
        """The listing fees that are held at one time. They come back when a task settles."""
        held = [(prices[0].job.is_interim, sum(x.offer.estimate.listing_fee for x in prices)) for prices in self.rounds]
        return sum(fee for is_open, fee in held if is_open) + max([0, *(fee for is_open, fee in held if not is_open)])

    @property
    def fees(self) -> int:
        """The most for transaction fees and holders."""
        return sum(one.fees for prices in self.rounds for one in prices)

    @property
    def total(self) -> int:
        """The budget that the run needs."""
        return self.tasks + self.deposits + self.fees

    @property
    def promises(self) -> list[Promise]:
        """What each task guarantees."""
        return [price.offer.promise for prices in self.rounds for price in prices]


@dataclass
class Builder:
    """Builds tasks that each continue one other. Mutable: it keeps the states that the next round starts from."""

    plan: Plan
    client: Client
    folder: Path
    request: Request
    bundles: Mapping[str, Bundle]
    """The compiled bundles, by variant."""

    def __post_init__(self) -> None:
        self._ends: dict[bytes, Base] = {}
        self._offers: dict[Job | tuple[str, int], Offer] = {}

    @property
    def bundle(self) -> Bundle:
        """The bundle of the first variant."""
        return next(iter(self.bundles.values()))

    @cached_property
    def schedules(self) -> Schedules:
        parts = {name: choose_part(self.client, one, self.request.start) for name, one in self.bundles.items()}
        return {name: range(part.first_step, part.first_step + part.steps) for name, part in parts.items()}

    @cached_property
    def census(self) -> Census:
        """The workers for whom the run was priced."""
        return read_census(self.folder) or take_census(self.client, may_split=False)

    def reprice(self, census: Census) -> None:
        """Price the tasks that are still to come for other workers."""
        self.census = census
        self._offers.clear()

    def name(self, job: Job, number: int) -> str:
        """Return the suffix that a job's task adds to the run's name."""
        return "" if isinstance(self.plan, Single) else f".{number + 1}{job.key and '.' + job.key}"

    def title(self, number: int, done: Round) -> str:
        """Return a round's title for display."""
        best = done.ranking[0]
        return f"step {best.step:,}" + (f", best with {best.job.key}," if best.job.key else "")

    def _request(self, job: Job, before: Finished | None) -> Request:
        if before is None:
            return replace(self.request, start=replace(self.request.start, until=job.until))
        start = Start(continues=before.task, first_step=before.step, until=job.until)
        return replace(self.request, start=start, hosting=replace(self.request.hosting, start_urls=()))

    def prepare(self, job: Job, done: Sequence[Round], seed: int) -> tuple[Bundle, Submission, int]:
        """Return a job's bundle, its submission, and the seed of its weights and dropout."""
        bundle, before = self.bundles[job.variant], done[-1].tasks.get(job.key) if done else None
        state = self.read_end(before).end if before else None
        quoted = None if before else self._offers.pop(job, None)
        return bundle, prepare(self.client, bundle, self._request(job, before), state, quoted, self.census), seed

    def complete(self, task: bytes, job: Job, done: Sequence[Round], bundle: Bundle) -> Sequence[Record]:
        """Return the calls of the ``proofs`` pallet that a task on chain still needs."""
        return ()

    def price(self, job: Job, done: Sequence[Round]) -> tuple[Offer, int]:
        """Return a job's offer, whose predecessor need not exist yet, and the most that submitting it takes in fees."""
        if not done or job.key not in done[-1].tasks:
            if job not in self._offers:
                request = self._request(job, None)
                self._offers[job] = make_offer(self.client, self.bundles[job.variant], request, self.census)
            offer = self._offers[job]
        else:
            bare, first = with_init(self.bundles[job.variant], b""), done[-1].tasks[job.key].step
            if (kind := (job.variant, job.until - first)) not in self._offers:
                part = Part(bytes(32), EMPTY_STATE_ROOT, first, job.until - first, None)
                spec = spec_of(self.client, bare, self.request, part)
                self._offers[kind] = offer_for(self.client, bare, spec, self.request, self.census)
            offer = self._offers[kind]
        init = offer.bundle.record.init
        return offer, estimate_fees(self.client, self.request, offer.bundle, init, options=offer.options)

    def quote(self, done: Sequence[Round] = (), plan: Plan | None = None) -> Quote:
        """Price a dry run of the plan, in which no model is good enough and the most expensive tasks score best."""
        done, rounds = list(done), []
        while jobs := (plan or self.plan).next(self.schedules, done):
            rounds.append([Price(job, *self.price(job, done)) for job in jobs])
            scores = {one.job: Score(-1 / (one.offer.estimate.escrow + one.fees), None) for one in rounds[-1]}
            done.append(Round({job.key: Finished(job, b"", job.until, score=scores[job]) for job in jobs}))
        return Quote(rounds)

    def fetch(self, task: bytes, end: End) -> Base:
        """Return the state in which a task ended, downloading it unless it is here. Raises `SolventError`."""
        if end.root not in self._ends:
            self._ends[end.root] = self._download(task, end)
        return self._ends[end.root]._replace(task=task)

    def _download(self, task: bytes, end: End) -> Base:
        return Base(task, *fetch_end(self.client, task, end))

    def read_end(self, finished: Finished) -> Base:
        """Return the state in which a task of an earlier round ended. Raises `SolventError`."""
        end = End(b"", finished.root, True) if finished.root in self._ends else find_end(self.client, finished.task)
        if end is None:
            raise NoResult(f"the chain no longer records the location of the model of task 0x{finished.task.hex()}")
        return self.fetch(finished.task, end)

    def score(self, arrived: Mapping[str, Finished], threads: int) -> Round:
        """Score the models of a round."""
        if not self.plan.is_scored:
            return Round(dict(arrived), UNSCORED)
        measure, scored = self.plan.rule.measure, dict[str, Finished]()
        for key, one in arrived.items():
            scored[key] = replace(one, score=measure(self.bundles[one.job.variant], self.read_end(one).end, threads))
        return Round(scored, Round(scored).ranking[0].score)

    def release(self, done: Sequence[Round]) -> None:
        """Drop the states that the next round cannot start from."""
        self._ends = {one.root: self._ends[one.root] for one in done[-1].tasks.values() if one.root in self._ends}


@singledispatch
def make_builder(plan: Plan, client: Client, folder: Path, request: Request, compile_for: Compile) -> Builder:
    """Compile what a plan needs into a run's folder. Raises `InvalidRequest` if two variants are the same training."""
    overrides = plan.variants.items()
    bundles = {name: compile_for(folder / f"model-{n}", 1, values) for n, (name, values) in enumerate(overrides)}
    if plan.is_scored and not all(bundle.is_whole for bundle in bundles.values()):
        raise InvalidRequest("scoring needs the layers that stayed local: give the compiled folder, not its URL")
    for (ours, one), (theirs, other) in itertools.combinations(bundles.items(), 2):
        if one.record == other.record and (one.scalars, one.start_root) == (other.scalars, other.start_root):
            raise InvalidRequest(
                f"{ours} and {theirs} are the same training: the file does not use that setting, or an option "
                "overrides it. For example, LEARNING_RATES overrides lr: compute it from a constant, and set that"
            )
    return Builder(plan, client, folder, request, bundles)

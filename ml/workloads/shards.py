"""The plan `Shards`: data-parallel training in rounds, each of which starts from a merge of the one before.

A round starts from the proofs of the last one, before they settle. The chain knows nothing of rounds, only which tasks
each task was made of.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path

from solvent.client import Client
from solvent.ml.backend.inputs.kept_bundles import kept_bundle
from solvent.ml.backend.inputs.start_state import FRESH
from solvent.ml.submitter.accounting.budget import estimate_fees
from solvent.ml.submitter.engine.builder import Builder, Compile, make_builder
from solvent.ml.submitter.engine.submission import Submission, prepare
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.matching.worker_snapshot import WorkerSnapshot
from solvent.ml.submitter.plan import NEVER, Finished, Job, Plan, Round, Rule, Schedules
from solvent.ml.submitter.pricing.offer import Offer, make_offer
from solvent.ml.submitter.request import Request
from solvent.ml.submitter.tasks.results import Base, End, fetch_end
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.checkpoints.partial_checkpoints import note_roots
from solvent.ml.training.hashing import note_root
from solvent.ml.training.proof import INTERIM
from solvent.ml.training.tensors import ArtifactError, Tensors
from solvent.ml.workloads.merging import merge_program, trace_ends
from solvent.ml.workloads.round_schedule import (
    MEAN,
    MOMENTUM,
    Merging,
    RoundSchedule,
    layout_of_state,
    make_scheme,
    schedule_rounds,
)
from solvent.ml.workloads.storage import EndStateFolder, delete_samples
from solvent.runtime import codec
from solvent.runtime.pallets import proofs, tasks
from solvent.runtime.weights import CALLS

MERGED = "merged"
"""The key of the last merge. A shard's is its number, from 1."""


@dataclass(frozen=True)
class Shards(Plan):
    """Train data-parallel on ``count`` solvers, and stop once the rule ``until`` is met.

    Each solver trains on its own share of the samples, a shard, and the models are merged after each round. By default,
    ``rounds`` and ``merging`` (``"mean"`` or ``"momentum"``) are chosen to suit the optimizer. Raises `InvalidRequest`.
    """

    count: int = 4
    rounds: int | None = None
    merging: Merging | None = None
    until: Rule = NEVER
    quorum: int | None = None
    """How many shards must finish in each round; by default three quarters, rounded up."""

    def __post_init__(self) -> None:
        if self.count < 2:
            raise InvalidRequest(f"{self.count} shards: use at least 2")

    @property
    def rule(self) -> Rule:
        return self.until

    def count_required(self, jobs: int) -> int:
        return min(jobs, self.quorum or self.count - self.count // 4)

    def next(self, schedules: Schedules, done: Sequence[Round]) -> Sequence[Job]:
        steps, number = len(schedules[""]), len(done)
        scheme = make_scheme(steps, self.count, self.rounds, self.merging or MEAN)
        if done and MERGED in done[-1].tasks:
            return []
        if number not in scheme.numbers or (done and self.until.is_met(done[-1].score)):
            return [Job(1, MERGED)]
        until = scheme.steps_of(number, steps)[1]
        return [Job(until, str(shard + 1), is_interim=True) for shard in scheme.shards_of(number)]


def _shard_of(job: Job) -> int:
    return 0 if job.key == MERGED else int(job.key) - 1


@dataclass
class ShardBuilder(Builder):
    """Builds tasks that start from a merge, and keeps the merged states on disk: nodes prune them in time."""

    course: RoundSchedule

    @cached_property
    def schedules(self) -> Schedules:
        return {"": range(self.bundle.record.steps)}

    @cached_property
    def _kept(self) -> EndStateFolder:
        brought = Tensors()
        with suppress(ArtifactError):  # pruned from the cache after the run; nodes may still have them
            brought = self.course.brought
        return EndStateFolder(self.folder / "ends", self.course.frozen, brought)

    @cached_property
    def _blank(self) -> Base:
        """A placeholder for any task's final state, for pricing."""
        state = note_roots(self.bundle.blank_state())
        return Base(bytes(32), state, dict.fromkeys(state, bytes(32)))

    @cached_property
    def _prices(self) -> dict[tuple[object, ...], tuple[Offer, int]]:
        return {}

    def reprice(self, worker_snapshot: WorkerSnapshot) -> None:
        super().reprice(worker_snapshot)
        self._prices.clear()

    def name(self, job: Job, number: int) -> str:
        if job.key == MERGED or self.course.scheme.is_start(number):
            return f".{MERGED if job.key == MERGED else 'start'}"
        return f".{self.course.scheme.count(number)}.{job.key}"

    def title(self, number: int, done: Round) -> str:
        return "the last merge" if MERGED in done.tasks else self.course.scheme.title(number)

    def _merged(self, job: Job, done: Sequence[Round], is_blank: bool = False) -> list[dict[int, Base]]:
        """Return the ends that a job's merge reads, by round and shard."""
        read = done[-1:] if job.key == MERGED else [done[number] for number in self.course.scheme.read_by(len(done))]
        return [
            {
                _shard_of(finished.job): self._blank if is_blank else self.read_end(finished)
                for finished in past.tasks.values()
            }
            for past in read
        ]

    def _build(self, job: Job, number: int, merged: Sequence[Mapping[int, Base]]) -> tuple[Bundle, Request]:
        ends = [{shard: base.end for shard, base in bases.items()} for bases in merged]
        if job.key == MERGED:  # it has one empty step
            return self.course.final_bundle(ends[0]), replace(self.request, audits=None, checkpoint_interval=None)
        return self.course.bundle(number, _shard_of(job), *ends), self.request

    def prepare(self, job: Job, done: Sequence[Round], seed: int) -> tuple[Bundle, Submission, int]:
        bundle, request = self._build(job, len(done), self._merged(job, done))
        offer, locations, state = prepare(self.client, bundle, request, worker_snapshot=self.worker_snapshot)
        if job.is_interim:
            offer = offer._replace(spec=codec.replace(offer.spec, salt=INTERIM + offer.spec.salt[len(INTERIM) :]))
        return bundle, Submission(offer, locations, state), self.course.scheme.seed(seed, len(done), _shard_of(job))

    def complete(self, task: bytes, job: Job, done: Sequence[Round], bundle: Bundle) -> Sequence[codec.Record]:
        if not done:
            return ()
        if job.key != MERGED:  # its one row of zeros is no selection of the samples
            delete_samples(bundle, kept_bundle(task) or bundle)
        if self.client.read(tasks.TASKS, task).status in tasks.OVER:
            return ()
        calls = trace_ends(task, layout_of_state(bundle), *self.course.order(self._merged(job, done), _shard_of(job)))
        return calls[len(self.client.read(proofs.ORIGINS, task) or ()) :]

    def price(self, job: Job, done: Sequence[Round]) -> tuple[Offer, int]:
        """Return a job's offer and its fees. Jobs of one length that merge as many ends share them."""
        merged = self._merged(job, done, is_blank=True)
        kind = (job.key == MERGED or self.course.length_of(len(done)), *map(len, merged))
        if kind not in self._prices:
            bundle, request = self._build(job, len(done), merged)
            init, traces = self.bundle.record.init, list[tuple[int, int]]()
            if merged:
                bases, mix = self.course.order(merged, 0)
                init = codec.encode(merge_program(self.course.layout, mix))
                for call in trace_ends(bytes(32), self.course.layout, bases, mix):
                    weight = CALLS["proofs.trace_start"] + CALLS["proofs.trace_start.tensor"] * len(call.tensors)
                    traces.append((len(codec.encode(call)), weight))
            shards = 1 if self.course.scheme.is_start(len(done)) else self.course.scheme.shards
            offer = make_offer(self.client, bundle, request, self.worker_snapshot)
            fees = estimate_fees(
                self.client,
                request,
                offer.spec,
                self.bundle,
                init,
                shards,
                traces,
                offer.options,
                is_proxy=self.is_proxy,
            )
            self._prices[kind] = offer, fees
        return self._prices[kind]

    def _download(self, task: bytes, end: End) -> Base:
        if (base := self._kept.read(task, end.root.hex())) is None:
            state, roots = fetch_end(self.client, task, end, self._kept.common)
            base = Base(task, {name: note_root(array, roots[name]) for name, array in state.items()}, roots)
            self._kept.keep(base, end.root.hex())
        return base

    def read_end(self, finished: Finished) -> Base:
        if finished.root not in self._ends and (kept := self._kept.read(finished.task, finished.root.hex())):
            self._ends[finished.root] = kept
        return super().read_end(finished)

    def score(self, arrived: Mapping[str, Finished], threads: int) -> Round:
        ends = {_shard_of(finished.job): self.read_end(finished).end for finished in arrived.values()}
        state = ends[0] if MERGED in arrived else self.course.merged(ends)
        return Round(dict(arrived), self.plan.rule.measure(self.bundle, state, threads))

    def release(self, done: Sequence[Round]) -> None:
        super().release(done)
        self._kept.leave([finished.root.hex() for past in done[-2:] for finished in past.tasks.values()])


@make_builder.register
def _make_builder(
    plan: Shards, client: Client, folder: Path, request: Request, compile_for: Compile, *, is_proxy: bool = False
) -> Builder:
    if request.start != FRESH:
        raise InvalidRequest(
            "shards start from the file's weights; `continues` can only resume an earlier run in shards"
        )
    course = schedule_rounds(
        lambda to, count: compile_for(to, count, ()), folder, plan.count, plan.rounds, plan.merging
    )
    plan = replace(plan, rounds=course.scheme.rounds, merging=MOMENTUM if course.scheme.momentum else MEAN)
    return ShardBuilder(plan, client, folder, request, {"": course.whole}, course, is_proxy=is_proxy)

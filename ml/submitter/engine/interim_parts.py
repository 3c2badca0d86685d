"""The plan `InterimStops`: a recorded training in parts, each of which starts before the one before it has settled."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path

from solvent.client import Client
from solvent.formats.step_programs import cut_steps
from solvent.ml.backend.inputs.start_state import FRESH
from solvent.ml.submitter.accounting.budget import estimate_fees, measure_submission
from solvent.ml.submitter.engine.builder import Builder, Compile, make_builder
from solvent.ml.submitter.engine.submission import Submission, prepare
from solvent.ml.submitter.inputs.cut_parts import cut_part, trace_part
from solvent.ml.submitter.matching.worker_snapshot import WorkerSnapshot
from solvent.ml.submitter.plan import ONLY_JOB, ONLY_VARIANT, Finished, Job, Round, Schedules, Stops
from solvent.ml.submitter.pricing.block_space import ENVELOPE_BYTES, Load
from solvent.ml.submitter.pricing.offer import Offer, make_offer, widen_if_needed
from solvent.ml.submitter.request import Request
from solvent.ml.submitter.retry import log
from solvent.ml.training.bundle import Bundle
from solvent.runtime import codec
from solvent.runtime.pallets import proofs, system, tasks
from solvent.runtime.pallets.proofs.lineage import ITEM_CHARACTERS
from solvent.runtime.pallets.tasks.spec import MAXIMUM_BASE_URL
from solvent.runtime.pallets.utility import GROWTH, MAXIMUM_CALLS
from solvent.runtime.weights import CALLS, PER_ITEM, compute_extrinsic_weight

UNTRACED = (
    "Task 0x{task} ended before its lineage was recorded. Certificates will show its start as uploaded weights, and "
    "not the parts before it, so `solvent verify --task` cannot confirm them. For a certificate of the whole training, "
    "train again under another `name`."
)


@dataclass(frozen=True)
class InterimStops(Stops):
    """Train in tasks that end at these ``steps``, without waiting for them to settle. Only for recorded batches."""

    def next(self, schedules: Schedules, done: Sequence[Round]) -> Sequence[Job]:
        return [replace(job, is_interim=True) for job in super().next(schedules, done)]


@dataclass
class InterimBuilder(Builder):
    """Builds the first part as any other task, and cuts each later one out of the training."""

    @cached_property
    def _prices(self) -> dict[tuple[int, bytes], tuple[Offer, int]]:
        """The offers and fees of later parts, by their number of steps and the programs that these run."""
        return {}

    @cached_property
    def _priced_parts(self) -> dict[int, Bundle]:
        """One part for each number of steps. A price does not depend on the samples, so they are cut only once."""
        return {}

    @property
    def _part_request(self) -> Request:
        return replace(self.request, start=FRESH)

    def reprice(self, worker_snapshot: WorkerSnapshot) -> None:
        super().reprice(worker_snapshot)
        self._prices.clear()

    def price(self, job: Job, done: Sequence[Round]) -> tuple[Offer, int]:
        if not done:
            return super().price(job, done)
        steps = _list_steps(job, done)
        whole = widen_if_needed(self.bundle, self.request)
        if len(steps) not in self._priced_parts:
            folder = self.folder / f"priced-{len(steps)}"
            self._priced_parts[len(steps)] = cut_part(whole, folder, steps, predecessor=None)
        cut = self._priced_parts[len(steps)]
        part = replace(cut, record=codec.replace(cut.record, train=cut_steps(whole.record.train, steps)))
        key = len(steps), part.program_root
        if key not in self._prices:
            offer = make_offer(self.client, part, self._part_request, self.worker_snapshot)
            self._prices[key] = offer, self._estimate_fees(offer)
        return self._prices[key]

    def _estimate_fees(self, offer: Offer) -> int:
        part = offer.bundle
        lineage = _measure_lineage(trace_part(bytes(32), bytes(32), part.start_layout, part.start_roots))
        options = _bound_options(offer)
        return estimate_fees(
            self.client,
            self.request,
            offer.spec,
            part,
            part.record.init,
            other_calls=lineage,
            options=options,
            is_proxy=self.is_proxy,
        )

    def prepare(self, job: Job, done: Sequence[Round], seed: int) -> tuple[Bundle, Submission, int]:
        if not done:
            return super().prepare(job, done, seed)
        predecessor = self.read_end(done[-1].tasks[ONLY_JOB])
        whole = self.bundle.matching(predecessor.end)
        part = cut_part(whole, self.folder / f"part-{len(done) + 1}", _list_steps(job, done), predecessor)
        submission = prepare(self.client, part, self._part_request, worker_snapshot=self.worker_snapshot)
        # Each part counts its steps from 0. With the same seed, it would repeat the first one's dropout.
        return part, submission, (seed + len(done)) % 2**64

    def list_batched_lineage(
        self, task: bytes, job: Job, done: Sequence[Round], bundle: Bundle
    ) -> Sequence[codec.Record]:
        # The chain takes a lineage only while its task is open, and a killed submitter may return later than that.
        if not done:
            return ()
        calls = _trace(task, done, bundle)
        return calls if self._fits_in_batch(calls, self.price(job, done)[0]) else ()

    def _fits_in_batch(self, lineage: Sequence[proofs.TraceStart], offer: Offer) -> bool:
        """Return whether a block takes a part's submission together with its lineage."""
        record = offer.bundle.record
        tensors = len(offer.bundle.start_layout)
        submission = measure_submission(
            self.client, self.request, offer.spec, record.train, record.init, tensors, _bound_options(offer)
        )
        sizes = [submission, *_measure_lineage(lineage)]
        length = sum(length + ENVELOPE_BYTES for length, _ in sizes)
        weight = compute_extrinsic_weight(length, sum(weight for _, weight in sizes))
        excess = Load(weight, length).excess(self.client.read(system.PARAMETERS).block)
        return len(lineage) < MAXIMUM_CALLS and not excess

    def complete(self, task: bytes, job: Job, done: Sequence[Round], bundle: Bundle) -> Sequence[codec.Record]:
        if not done:
            return ()
        calls = _trace(task, done, bundle)
        missing_calls = calls[len(self.client.read(proofs.ORIGINS, task) or ()) :]
        if missing_calls and self.client.read(tasks.TASKS, task).status in tasks.OVER:
            log(UNTRACED.format(task=task.hex()))
            return ()
        return missing_calls

    def score(self, arrived: Mapping[str, Finished], threads: int) -> Round:
        # A cut part counts its steps from 0, but the journal counts those of the whole schedule.
        in_schedule = {key: replace(finished, step=finished.job.until) for key, finished in arrived.items()}
        return super().score(in_schedule, threads)


def _list_steps(job: Job, done: Sequence[Round]) -> range:
    return range(done[-1].tasks[ONLY_JOB].step, job.until)


def _trace(task: bytes, done: Sequence[Round], part: Bundle) -> list[proofs.TraceStart]:
    return trace_part(task, done[-1].tasks[ONLY_JOB].task, part.start_layout, part.start_roots)


def _bound_options(offer: Offer) -> tasks.Options:
    """Return a part's options at their longest. Whether it refers to the base model is decided only with its start."""
    if offer.bundle.repository:
        return codec.replace(offer.options, base_url="x" * MAXIMUM_BASE_URL)
    return offer.options


def _measure_lineage(calls: Sequence[proofs.TraceStart]) -> list[tuple[int, int]]:
    """Return the bytes and weight of each call of a lineage, and of the batch around them and their task."""
    batch_weight = CALLS["utility.batch_all"] + CALLS["utility.batch_all.call"] * (len(calls) + 1) + GROWTH
    return [*((len(codec.encode(call)), _weigh_trace(call)) for call in calls), (0, batch_weight)]


def _weigh_trace(call: proofs.TraceStart) -> int:
    weight = CALLS["proofs.trace_start"]
    for tensor in call.tensors:
        items = len(tensor.shape) + (len(tensor.name) + len(tensor.dtype)) // ITEM_CHARACTERS
        weight += CALLS["proofs.trace_start.tensor"] + PER_ITEM * items
    return weight


@make_builder.register
def _make_builder(
    plan: InterimStops, client: Client, folder: Path, request: Request, compile_for: Compile, *, is_proxy: bool = False
) -> Builder:
    bundles = {ONLY_VARIANT: compile_for(folder / "model-0", 1, ())}
    return InterimBuilder(plan, client, folder, request, bundles, is_proxy=is_proxy)

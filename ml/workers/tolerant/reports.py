"""Reports on segments of tolerant tasks: making one, and finding the first false claim in another verifier's.

Both need the same measurement: the exact replay, the perturbed replays with the noise that the chain drew for that
verifier, and their comparison. It depends only on the chain and the checkpoints, so two honest workers always agree. It
takes several replays, so it is cached on disk.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing
from functools import partial

from solvent.ml.dispute.fast_tracer import ExecutorTracer
from solvent.ml.exact.step_executor import StepExecutor
from solvent.ml.tolerant.measuring import Measurement, Meter
from solvent.ml.training.replay import State, StepRunner, replay
from solvent.ml.workers.audit.replaying import Replayer, find_difference
from solvent.ml.workers.audit.result_cache import proof_note
from solvent.ml.workers.audit.side_by_side import Replay, SideBySide
from solvent.ml.workers.inputs.task_inputs import NO_INPUTS
from solvent.ml.workers.proved_task import ProvedTask
from solvent.ml.workers.service.session import CallFailed
from solvent.ml.workers.tolerant.magnitude_checks import MagnitudeChecker
from solvent.runtime.codec import Hash, Record, decode, encode
from solvent.runtime.pallets import proofs, reports
from solvent.runtime.pallets.disputes import Dispute
from solvent.runtime.pallets.proofs import Audit, Board, Proof
from solvent.runtime.pallets.proofs.storage import PASSED
from solvent.runtime.pallets.reports import Report
from solvent.runtime.pallets.tasks import TaskSpec, segment_job, state_root_of
from solvent.runtime.vm.job import Job
from solvent.runtime.vm.plan import StepPrograms
from solvent.runtime.vm.tolerance import PARTS, figures_root, judge_figures


class Noted(Record):
    """A measurement that is cached on disk."""

    tensors: tuple[tuple[Hash, ...], ...]
    inner: tuple[Hash, ...]
    figures: bytes


class Reporter:
    """Measures segments for an auditor. Mutable: it keeps the meters of its tasks, which can be rebuilt."""

    def __init__(self, replayer: Replayer, magnitude_checker: MagnitudeChecker) -> None:
        self.replayer = replayer
        self.magnitude_checker = magnitude_checker
        self._meters: dict[bytes, Meter] = {}
        self._executors: dict[tuple[bytes, bytes], StepExecutor] = {}
        """By task and program. All disputes of a task share them, however many claims there are."""

    def forget(self, task_ids: set[bytes]) -> None:
        """Drop the cached data of all tasks except these."""
        for task_id in set(self._meters) - task_ids:
            self._meters.pop(task_id, None)
        for key in [key for key in list(self._executors) if key[0] not in task_ids]:
            del self._executors[key]

    def build_report(self, proved: ProvedTask, audit: Audit, segment: int, secret: bytes) -> reports.Submit:
        """Build this audit's report on a segment. Raises `StateMissing`."""
        measurement = self.measure(proved, audit, segment)
        start, claimed, replayed, *noisy = measurement.tensors
        return reports.Submit(proved.id, secret, segment, start, claimed, replayed, tuple(noisy), measurement.figures)

    def find_false_claim(self, proved: ProvedTask, audit: Audit, segment: int, report: Report) -> int | None:
        """Return the first claim of a report that differs from this worker's own finding. Raises `StateMissing`."""
        measurement = self.measure(proved, audit, segment)
        replays = [self._root_of(proved.id, proved.spec, roots) for roots in measurement.tensors[2:]]
        figures = figures_root(measurement.figures, len(report.noisy))
        return find_difference((*replays, figures), (report.replayed, *report.noisy, report.figures))

    def _root_of(self, task_id: bytes, spec: TaskSpec, tensors: Sequence[bytes]) -> bytes:
        return state_root_of(self.meter(task_id, spec).exact.steps.first, tensors)

    def find_false_report(self, proved: ProvedTask, board: Board) -> tuple[bytes, int, int] | None:
        """Return verifier, segment and claim of the first false claim in the passing reports. Raises `StateMissing`."""
        for audit in board.audits:
            if audit.status != PASSED:
                continue
            for segment in audit.reported:
                key = reports.ReportKey(proved.id, board.attempt, audit.verifier, segment)
                report: Report | None = self.replayer.session.chain.read(reports.REPORTS, key)
                if report is None:
                    continue
                claim_index = self.find_false_claim(proved, audit, segment, report)
                if claim_index is not None:
                    return audit.verifier, segment, claim_index
        return None

    def measure(self, proved: ProvedTask, audit: Audit, segment: int) -> Measurement:
        """Measure a segment with the noise of a verifier's audit, once. Raises `StateMissing`."""
        result_cache = self.replayer.result_cache
        note = _note_of(proved.proof, audit, segment)
        if result_cache.read(proved.id, note) is None:
            measure_segment = self._prepare_measurement(proved, audit, segment, is_spare=False)
            measure_segment()
        noted: Noted = decode(result_cache.require(proved.id, note), Noted)
        return Measurement(noted.tensors, noted.inner, noted.figures)

    def measure_side_by_side(self, proved: ProvedTask, audit: Audit, segments: Sequence[int]) -> None:
        """Fill idle slots with further segments while the first is measured. Raises `StateMissing` for that one."""
        read = self.replayer.result_cache.read
        uncached = [segment for segment in segments if read(proved.id, _note_of(proved.proof, audit, segment)) is None]
        task_inputs = self.replayer.inputs_of(proved.id, proved.spec)
        prepare = partial(self._prepare_measurement, proved, audit)
        with closing(SideBySide(self.replayer.session, task_inputs, uncached, prepare)) as replays:
            replays.wait_for(segments[0])
            replays.join()  # each report is a job of its own, and the next ones would have to begin again

    def _prepare_measurement(self, proved: ProvedTask, audit: Audit, segment: int, is_spare: bool) -> Replay:
        """Fetch both states of a segment, check its magnitude, and return its measurement. Raises `StateMissing`."""
        own_meter = self.meter(proved.id, proved.spec)
        job = segment_job(proved.spec, proved.proof.checkpoints, segment)
        start = self.replayer.state_before(proved, segment)
        claimed = self.replayer.state_before(proved, segment + 1)
        self.replayer.keep_state(proved, segment, start)
        self.replayer.keep_state(proved, segment + 1, claimed)
        noises = reports.noises(audit.beacon, audit.verifier, segment, len(own_meter.states) - 3)
        self.magnitude_checker.check(proved, segment, start, claimed)

        def measure_segment() -> bool:
            meter = own_meter
            if is_spare:
                runner = self.replayer.build_runner(proved.id, proved.spec, segment)
                meter = Meter(runner, proved.spec.precision, len(noises))
            measurement = self.replayer.run(
                proved.id, meter.measure, job, start, claimed, noises, proofs.inner_steps(job.steps)
            )
            noted = Noted(measurement.tensors, measurement.inner, measurement.figures)
            self.replayer.result_cache.write(proved.id, _note_of(proved.proof, audit, segment), encode(noted))
            exact_end = self._root_of(proved.id, proved.spec, measurement.tensors[2])
            self.replayer.note_roots(proved.id, proved.proof, segment, (*measurement.inner, exact_end))
            judgement = judge_figures(measurement.figures, len(start), len(noises), proved.spec.tau_max)
            self.replayer.session.log.event(
                "segment_measured",
                task=proved.id.hex(),
                segment=segment,
                distance=judgement.distance / PARTS,
                threshold=judgement.threshold / PARTS,
                passed=judgement.passed,
            )
            return judgement.passed

        return measure_segment

    def tracer(self, proved: ProvedTask, dispute: Dispute, job: Job) -> ExecutorTracer:
        """Return the tracer for a dispute about claim ``part`` of a report."""
        meter = self.meter(proved.id, proved.spec)
        start = self.replayer.state_before(proved, dispute.segment)
        if dispute.part == 0:
            return ExecutorTracer(meter.exact, job, start)
        if job.program == meter.perturbed.root:
            return ExecutorTracer(self.runner(proved.id, proved.spec, job), job, start)
        states = meter.name_states(self._ends(proved, dispute, start))
        return ExecutorTracer(self.runner(proved.id, proved.spec, job), job, states)

    def _ends(self, proved: ProvedTask, dispute: Dispute, start: State) -> list[State]:
        """Return the states that the verifier's comparison reads, replayed again."""
        meter = self.meter(proved.id, proved.spec)
        segment = dispute.segment
        board: Board | None = self.replayer.session.chain.read(proofs.AUDITS, proved.id)
        audit_index = proofs.find_audit(board, dispute.defender) if board else None
        if board is None or audit_index is None:
            raise CallFailed(f"the disputed report and its audit are no longer on chain, in task {proved.id.hex()}")
        job = segment_job(proved.spec, proved.proof.checkpoints, segment)
        claimed = self.replayer.state_before(proved, segment + 1)
        noises = reports.noises(board.audits[audit_index].beacon, dispute.defender, segment, len(meter.states) - 3)
        replayed = self.replayer.run(proved.id, replay, meter.exact, job, start)
        noisy = (self.replayer.run(proved.id, meter.replay_noisily, job, start, noise) for noise in noises)
        return [start, claimed, replayed, *noisy]

    def runner(self, task_id: bytes, spec: TaskSpec, job: Job) -> StepRunner:
        """Return the runner for a dispute about a perturbed replay, or about the comparison."""
        key = (task_id, job.program)
        runner = runner_of(self.meter(task_id, spec), job, self._executors.get(key))
        self._executors[key] = runner.executor
        return runner

    def meter(self, task_id: bytes, spec: TaskSpec) -> Meter:
        """Return the meter that measures a task's segments."""
        if task_id not in self._meters:
            exact = self.replayer.runner(task_id, spec, 1)
            replays = self.replayer.inputs_of(task_id, spec).replays
            self._meters[task_id] = Meter(exact, spec.precision, replays)
        return self._meters[task_id]


def runner_of(meter: Meter, job: Job, executor: StepExecutor | None = None) -> StepRunner:
    """Return the runner of a perturbed replay, or of the comparison."""
    if job.program == meter.perturbed.root:
        checked = meter.perturbed
        inputs = meter.exact.inputs
    else:
        checked = meter.comparison
        inputs = NO_INPUTS  # a comparison reads nothing but states
    executor = executor or StepExecutor(StepPrograms((checked,)), backend=meter.exact.executor.backend, recompute=False)
    return StepRunner(checked, job, inputs, executor=executor)


def _note_of(proof: Proof, audit: Audit, segment: int) -> str:
    return proof_note("measured", proof, segment, audit.verifier, audit.beacon)

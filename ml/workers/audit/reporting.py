"""Reports on segments of tolerant tasks: making one, and finding the first false claim in another verifier's.

Both need the same measurement: the exact replay, the perturbed replays with the noise that the chain drew for that
verifier, and their comparison. It depends only on the chain and the checkpoints, so two honest workers always agree. It
takes several replays, so it is cached on disk.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from solvent.ml.dispute.fast_tracer import ExecutorTracer
from solvent.ml.exact.executor import Executor
from solvent.ml.tolerant.measuring import Measurement, Meter
from solvent.ml.training.replay import Inputs, State, StepRunner, replay
from solvent.ml.workers.audit.replaying import Replayer
from solvent.ml.workers.audit.surveying import Surveyor
from solvent.ml.workers.common.session import CallFailed
from solvent.runtime.codec import Hash, Record, decode, encode
from solvent.runtime.pallets import proofs, reports
from solvent.runtime.pallets.disputes import Dispute
from solvent.runtime.pallets.proofs import Audit, Board, Proof
from solvent.runtime.pallets.proofs.storage import PASSED
from solvent.runtime.pallets.reports import Report
from solvent.runtime.pallets.tasks import TaskSpec, segment_job, state_root_of
from solvent.runtime.vm.job import Job
from solvent.runtime.vm.tolerance import PARTS, figures_root, judge_figures

NO_INPUTS = Inputs({}, np.zeros((0, 0), "<f4"))
"""A comparison reads nothing but states."""


class Noted(Record):
    """A measurement that is cached on disk."""

    tensors: tuple[tuple[Hash, ...], ...]
    inner: tuple[Hash, ...]
    figures: bytes


class Reporter:
    """Measures segments for an auditor. Mutable: it keeps the meters of its tasks, which can be rebuilt."""

    def __init__(self, replayer: Replayer, surveyor: Surveyor) -> None:
        self.replayer = replayer
        self.surveyor = surveyor
        self._meters: dict[bytes, Meter] = {}

    def forget(self, names: set[bytes]) -> None:
        """Drop the cached data of all tasks except these."""
        self._meters = {name: meter for name, meter in self._meters.items() if name in names}

    def build_report(
        self, name: bytes, spec: TaskSpec, proof: Proof, audit: Audit, segment: int, secret: bytes
    ) -> reports.Submit:
        """Build this audit's report on a segment. Raises `StateMissing`."""
        found = self.measure(name, spec, proof, audit, segment)
        start, claimed, replayed, *noisy = found.tensors
        return reports.Submit(name, secret, segment, start, claimed, replayed, tuple(noisy), found.figures)

    def find_false_claim(
        self, name: bytes, spec: TaskSpec, proof: Proof, audit: Audit, segment: int, report: Report
    ) -> int | None:
        """Return the first claim of a report that differs from this worker's own finding. Raises `StateMissing`."""
        found = self.measure(name, spec, proof, audit, segment)
        replays = [self._root_of(name, spec, roots) for roots in found.tensors[2:]]
        claimed = (report.replayed, *report.noisy)
        for part, (mine, theirs) in enumerate(zip(replays, claimed, strict=True)):
            if mine != theirs:
                return part
        is_right = report.figures == figures_root(found.figures, len(report.noisy))
        return None if is_right else len(claimed)

    def _root_of(self, name: bytes, spec: TaskSpec, tensors: Sequence[bytes]) -> bytes:
        return state_root_of(self.meter(name, spec).exact.checked, tensors)

    def find_false_report(
        self, name: bytes, spec: TaskSpec, board: Board, proof: Proof
    ) -> tuple[bytes, int, int] | None:
        """Return verifier, segment and claim of the first false claim in the passing reports. Raises `StateMissing`."""
        for audit in board.audits:
            for segment in audit.reported if audit.status == PASSED else ():
                key = reports.ReportKey(name, board.attempt, audit.verifier, segment)
                report: Report | None = self.replayer.session.chain.read(reports.REPORTS, key)
                part = self.find_false_claim(name, spec, proof, audit, segment, report) if report else None
                if part is not None:
                    return audit.verifier, segment, part
        return None

    def measure(self, name: bytes, spec: TaskSpec, proof: Proof, audit: Audit, segment: int) -> Measurement:
        """Measure a segment with the noise of a verifier's audit, once. Raises `StateMissing`."""
        notebook, note = self.replayer.notebook, f"measured-{proof.attempt}-{segment}-{audit.verifier.hex()}"
        data = notebook.read(name, note)
        if data is None:
            meter, job = self.meter(name, spec), segment_job(spec, proof.checkpoints, segment)
            start, claimed = (
                self.replayer.state_before(name, spec, proof, number) for number in (segment, segment + 1)
            )
            for number, state in ((segment, start), (segment + 1, claimed)):
                self.replayer.keep_state(name, spec, proof, number, state)
            noises = reports.noises(audit.beacon, audit.verifier, segment, len(meter.states) - 3)
            self.surveyor.check(name, spec, proof, segment, start, claimed)
            found = self.replayer.run(name, meter.measure, job, start, claimed, noises, proofs.inner_steps(job.steps))
            data = encode(Noted(found.tensors, found.inner, found.figures))
            notebook.write(name, note, data)
            self.replayer.note_roots(name, proof, segment, (*found.inner, self._root_of(name, spec, found.tensors[2])))
            judged = judge_figures(found.figures, len(start), len(noises), spec.tau_max)
            self.replayer.session.journal.event(
                "segment_measured",
                task=name.hex(),
                segment=segment,
                distance=judged.distance / PARTS,
                threshold=judged.threshold / PARTS,
                passed=judged.passed,
            )
        noted: Noted = decode(data, Noted)
        return Measurement(noted.tensors, noted.inner, noted.figures)

    def tracer(self, name: bytes, spec: TaskSpec, proof: Proof, dispute: Dispute, job: Job) -> ExecutorTracer:
        """Return the tracer for a dispute about claim ``part`` of a report."""
        meter = self.meter(name, spec)
        start = self.replayer.state_before(name, spec, proof, dispute.segment)
        if dispute.part == 0:
            return ExecutorTracer(meter.exact, job, start)
        if job.program == meter.perturbed.root:
            return ExecutorTracer(runner_of(meter, job), job, start)
        states = meter.name_states(self._ends(name, spec, proof, dispute, start))
        return ExecutorTracer(runner_of(meter, job), job, states)

    def _ends(self, name: bytes, spec: TaskSpec, proof: Proof, dispute: Dispute, start: State) -> list[State]:
        """Return the states that the verifier's comparison reads, replayed again."""
        meter, segment = self.meter(name, spec), dispute.segment
        board: Board | None = self.replayer.session.chain.read(proofs.AUDITS, name)
        place = proofs.find_audit(board, dispute.defender) if board else None
        if board is None or place is None:
            raise CallFailed(f"the disputed report and its audit are no longer on chain, in task {name.hex()}")
        job = segment_job(spec, proof.checkpoints, segment)
        claimed = self.replayer.state_before(name, spec, proof, segment + 1)
        noises = reports.noises(board.audits[place].beacon, dispute.defender, segment, len(meter.states) - 3)
        replayed = self.replayer.run(name, replay, meter.exact, job, start)
        noisy = (self.replayer.run(name, meter.replay_noisily, job, start, noise) for noise in noises)
        return [start, claimed, replayed, *noisy]

    def meter(self, name: bytes, spec: TaskSpec) -> Meter:
        """Return the meter that measures a task's segments."""
        if name not in self._meters:
            exact, replays = self.replayer.runner(name, spec, 1), self.replayer.materials_of(name, spec).replays
            self._meters[name] = Meter(exact, spec.precision, replays)
        return self._meters[name]


def runner_of(meter: Meter, job: Job) -> StepRunner:
    """Return the runner of a perturbed replay, or of the comparison."""
    is_replay = job.program == meter.perturbed.root
    checked = meter.perturbed if is_replay else meter.comparison
    inputs = meter.exact.inputs if is_replay else NO_INPUTS
    executor = Executor(checked, backend=meter.exact.executor.backend, recompute=False)
    return StepRunner(checked, job, inputs, executor=executor)

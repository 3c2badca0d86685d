"""Noise calibration of tolerant tasks: measuring a profile before training, and finding false claims in one.

The chain determines the result: the task specifies the initial model, and the beacon that opened the profile seeds the
noise of the first segment's replays. So two honest workers always measure the same.
"""

from __future__ import annotations

from solvent.ml.dispute.fast_tracer import ExecutorTracer
from solvent.ml.tolerant.measuring import Measurement
from solvent.ml.training.replay import replay
from solvent.ml.training.tensors import Tensors
from solvent.ml.workers.audit.replaying import Replayer, find_difference
from solvent.ml.workers.tolerant.reports import Noted, Reporter
from solvent.runtime.codec import decode, encode
from solvent.runtime.pallets import profiles
from solvent.runtime.pallets.disputes import Dispute
from solvent.runtime.pallets.profiles import Finding, Profile, ProfileKey
from solvent.runtime.pallets.tasks import TaskSpec, first_segment, segment_job, state_root_of
from solvent.runtime.trees import PADDING
from solvent.runtime.vm.job import Job
from solvent.runtime.vm.noise import judge_noise
from solvent.runtime.vm.tolerance import PARTS, figures_root


class Profiler:
    """Measures tasks for an auditor."""

    def __init__(self, replayer: Replayer, reporter: Reporter) -> None:
        self.replayer = replayer
        self.reporter = reporter

    def build_profile(self, task_id: bytes, spec: TaskSpec, profile: Profile) -> profiles.Submit:
        """Build this worker's noise profile of a task."""
        measurement = self.measure(task_id, spec, ProfileKey(task_id, self.replayer.session.account), profile)
        start, first, replayed, *others = measurement.tensors
        return profiles.Submit(task_id, start, replayed, (first, *others), measurement.figures)

    def measure(self, task_id: bytes, spec: TaskSpec, key: ProfileKey, profile: Profile) -> Measurement:
        """Measure a task with the noise of a verifier's profile, once."""
        result_cache = self.replayer.result_cache
        note = f"profiled-{key.verifier.hex()}-{profile.beacon.hex()}"
        data = result_cache.read(task_id, note)
        if data is None:
            meter = self.reporter.meter(task_id, spec)
            job = _job(spec)
            start = self._start(task_id, spec)
            first, *others = profiles.noises(profile.beacon, key.verifier, len(meter.states) - 3)
            claimed = self.replayer.run(task_id, meter.replay_noisily, job, start, first)
            measurement = self.replayer.run(task_id, meter.measure, job, start, claimed, others)
            data = encode(Noted(measurement.tensors, measurement.inner, measurement.figures))
            result_cache.write(task_id, note, data)
            worst = judge_noise(measurement.figures, len(start), len(others), spec.tau_max)
            fields = {"distance": worst.distance / PARTS, "threshold": worst.threshold / PARTS}
            self.replayer.session.log.event("task_measured", task=task_id.hex(), **fields)
        noted: Noted = decode(data, Noted)
        return Measurement(noted.tensors, noted.inner, noted.figures)

    def find_false_claim(
        self, task_id: bytes, spec: TaskSpec, key: ProfileKey, profile: Profile, finding: Finding
    ) -> int | None:
        """Return the first claim of a profile that differs from this worker's own finding."""
        measurement = self.measure(task_id, spec, key, profile)
        program = self.reporter.meter(task_id, spec).exact.steps.first
        start, first, replayed, *others = (state_root_of(program, roots) for roots in measurement.tensors)
        own_roots = (start, replayed, first, *others, figures_root(measurement.figures, len(others)))
        claimed_roots = (finding.start, finding.replayed, *finding.noisy, finding.figures)
        # Without an init program, the start state is no claim of the verifier's.
        first_claim = first_segment(spec)
        return find_difference(own_roots[first_claim:], claimed_roots[first_claim:])

    def _start(self, task_id: bytes, spec: TaskSpec) -> Tensors:
        """Return the state that training starts from."""
        start = self.replayer.inputs_of(task_id, spec).start()
        if not spec.init_program:
            return start
        return self.replayer.run(
            task_id, replay, self.replayer.runner(task_id, spec, 0), segment_job(spec, (), 0), start
        )

    def tracer(self, task_id: bytes, spec: TaskSpec, dispute: Dispute, job: Job) -> ExecutorTracer:
        """Return the tracer for a dispute about a claim of a profile."""
        if dispute.segment == 0:
            initializer = self.replayer.runner(task_id, spec, 0)
            return ExecutorTracer(initializer, job, self.replayer.inputs_of(task_id, spec).start())
        meter = self.reporter.meter(task_id, spec)
        start = self._start(task_id, spec)
        if job.program == meter.exact.steps.first.root:
            return ExecutorTracer(meter.exact, job, start)
        runner = self.reporter.runner(task_id, spec, job)
        if job.program == meter.perturbed.root:
            return ExecutorTracer(runner, job, start)
        return ExecutorTracer(runner, job, self._compared(task_id, spec, dispute, start))

    def _compared(self, task_id: bytes, spec: TaskSpec, dispute: Dispute, start: Tensors) -> Tensors:
        """Return the states that a verifier's comparison reads, replayed again."""
        meter = self.reporter.meter(task_id, spec)
        job = _job(spec)
        profile: Profile = self.replayer.session.chain.read(profiles.PROFILES, ProfileKey(task_id, dispute.defender))
        noises = profiles.noises(profile.beacon, dispute.defender, len(meter.states) - 3)
        first, *others = (self.replayer.run(task_id, meter.replay_noisily, job, start, noise) for noise in noises)
        replayed = self.replayer.run(task_id, replay, meter.exact, job, start)
        return meter.name_states((start, first, replayed, *others))


def _job(spec: TaskSpec) -> Job:
    """Return the first segment; its start state is what the replay begins with."""
    return segment_job(spec, (PADDING[0],), profiles.SEGMENT)

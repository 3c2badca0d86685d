"""Noise calibration of tolerant tasks: measuring a profile before training, and finding false claims in one.

The chain determines the result: the task specifies the initial model, and the beacon that opened the profile seeds the
noise of the first segment's replays. So two honest workers always measure the same.
"""

from __future__ import annotations

from solvent.ml.dispute.fast_tracer import ExecutorTracer
from solvent.ml.tolerant.measuring import Measurement
from solvent.ml.training.replay import replay
from solvent.ml.training.tensors import Tensors
from solvent.ml.workers.audit.replaying import Replayer
from solvent.ml.workers.audit.reporting import Noted, Reporter, runner_of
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

    def build_profile(self, name: bytes, spec: TaskSpec, profile: Profile) -> profiles.Submit:
        """Build this worker's noise profile of a task."""
        found = self.measure(name, spec, ProfileKey(name, self.replayer.session.account), profile)
        start, first, replayed, *others = found.tensors
        return profiles.Submit(name, start, replayed, (first, *others), found.figures)

    def measure(self, name: bytes, spec: TaskSpec, key: ProfileKey, profile: Profile) -> Measurement:
        """Measure a task with the noise of a verifier's profile, once."""
        notebook, note = self.replayer.notebook, f"profiled-{key.verifier.hex()}"
        data = notebook.read(name, note)
        if data is None:
            meter, job, start = self.reporter.meter(name, spec), _job(spec), self._start(name, spec)
            first, *others = profiles.noises(profile.beacon, key.verifier, len(meter.states) - 3)
            claimed = self.replayer.run(name, meter.replay_noisily, job, start, first)
            found = self.replayer.run(name, meter.measure, job, start, claimed, others)
            data = encode(Noted(found.tensors, found.inner, found.figures))
            notebook.write(name, note, data)
            worst = judge_noise(found.figures, len(start), len(others), spec.tau_max)
            figures = {"distance": worst.distance / PARTS, "threshold": worst.threshold / PARTS}
            self.replayer.session.journal.event("task_measured", task=name.hex(), **figures)
        noted: Noted = decode(data, Noted)
        return Measurement(noted.tensors, noted.inner, noted.figures)

    def find_false_claim(
        self, name: bytes, spec: TaskSpec, key: ProfileKey, profile: Profile, finding: Finding
    ) -> int | None:
        """Return the first claim of a profile that differs from this worker's own finding."""
        found = self.measure(name, spec, key, profile)
        program = self.reporter.meter(name, spec).exact.checked
        start, first, replayed, *others = (state_root_of(program, roots) for roots in found.tensors)
        mine = (start, replayed, first, *others, figures_root(found.figures, len(others)))
        theirs = (finding.start, finding.replayed, *finding.noisy, finding.figures)
        pairs = list(zip(mine, theirs, strict=True))[first_segment(spec) :]
        return next((part for part, (one, other) in enumerate(pairs) if one != other), None)

    def _start(self, name: bytes, spec: TaskSpec) -> Tensors:
        """Return the state that training starts from."""
        start = self.replayer.materials_of(name, spec).start()
        if not spec.init_program:
            return start
        return self.replayer.run(name, replay, self.replayer.runner(name, spec, 0), segment_job(spec, (), 0), start)

    def tracer(self, name: bytes, spec: TaskSpec, dispute: Dispute, job: Job) -> ExecutorTracer:
        """Return the tracer for a dispute about a claim of a profile."""
        if dispute.segment == 0:
            return ExecutorTracer(
                self.replayer.runner(name, spec, 0), job, self.replayer.materials_of(name, spec).start()
            )
        meter, start = self.reporter.meter(name, spec), self._start(name, spec)
        if job.program == meter.exact.checked.root:
            return ExecutorTracer(meter.exact, job, start)
        if job.program == meter.perturbed.root:
            return ExecutorTracer(runner_of(meter, job), job, start)
        return ExecutorTracer(runner_of(meter, job), job, self._compared(name, spec, dispute, start))

    def _compared(self, name: bytes, spec: TaskSpec, dispute: Dispute, start: Tensors) -> Tensors:
        """Return the states that a verifier's comparison reads, replayed again."""
        meter, job = self.reporter.meter(name, spec), _job(spec)
        profile: Profile = self.replayer.session.chain.read(profiles.PROFILES, ProfileKey(name, dispute.defender))
        noises = profiles.noises(profile.beacon, dispute.defender, len(meter.states) - 3)
        first, *others = (self.replayer.run(name, meter.replay_noisily, job, start, noise) for noise in noises)
        return meter.name_states((start, first, self.replayer.run(name, replay, meter.exact, job, start), *others))


def _job(spec: TaskSpec) -> Job:
    """Return the first segment; its start state is what the replay begins with."""
    return segment_job(spec, (PADDING[0],), profiles.SEGMENT)

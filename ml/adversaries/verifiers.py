"""Dishonest verifiers: the ways in which one can deviate, and the subclass of `Verifier` that does."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial

from solvent.ml.adversaries.strategies import HONEST, SILENT, become
from solvent.ml.dispute.fast_tracer import FaultyRunner
from solvent.ml.training.hashing import list_roots
from solvent.ml.training.replay import StepRunner
from solvent.ml.workers.audit.witnesses import Witness, secret_of
from solvent.ml.workers.auditor import Auditor
from solvent.ml.workers.inputs.task_inputs import TaskInputs
from solvent.ml.workers.proved_task import ProvedTask
from solvent.ml.workers.tolerant.noise_profiles import Profiler
from solvent.ml.workers.tolerant.reports import Reporter
from solvent.ml.workers.verifier import Verifier
from solvent.runtime.pallets import profiles, proofs, reports, tasks
from solvent.runtime.pallets.profiles import Profile
from solvent.runtime.pallets.proofs import Audit, Board
from solvent.runtime.pallets.proofs.storage import CALLED, PASSED, SEALED
from solvent.runtime.pallets.tasks import Task, TaskSpec
from solvent.runtime.trees import hash_tagged


@dataclass(frozen=True)
class VerifierStrategy:
    """How a verifier deviates; by default it does not."""

    replays: bool = True
    """If false, it makes up the results of its replays."""
    errs: bool = False
    """Its replays have a fault in the first training step."""
    acquits: bool = False
    """It passes whatever it found."""
    alarms: bool = False
    """It posts the false witness even without a forced error."""
    copies: bool = False
    """It waits for another verifier's reports on the same segments, and copies their noisy replays."""
    invents_profiles: bool = False
    """It makes up a tolerant task's profile, so that the task seems fit."""
    errs_profiling: bool = False
    """Its profiles have a fault in the first training step, so that tolerant tasks seem unfit."""
    friend: bytes = b""
    """If set, it deviates only on this solver's proofs."""
    skips: bool = False
    """It replays only the segments with even numbers, and makes up the results of the others."""
    leaves: bool = False
    """It opens no witness that covers a segment which it has skipped."""

    def towards(self, solver: bytes) -> VerifierStrategy:
        """Return the strategy that applies to this solver's proof."""
        return self if self.friend in (b"", solver) else VerifierStrategy()

    def take_over(self, worker: Verifier) -> None:
        """Make a new verifier follow this strategy."""
        become(worker, DeviantVerifier)
        if self.errs:
            worker.auditor = Auditor(worker.session, erring_runner)
        if self.errs_profiling:
            worker.profiling = Auditor(worker.session, partial(erring_runner, bit=30))
        if self.invents_profiles:
            become(worker.profiling.profiler, InventingProfiler)


class DeviantVerifier(Verifier):
    """A verifier that follows a `VerifierStrategy`.

    Without a replay it has no states to show in a dispute. Every move would be illegal, so it makes none.
    """

    strategy: VerifierStrategy

    def _profile(self, task_id: bytes, stage: str) -> bool:
        return not (self.strategy.invents_profiles and stage == profiles.REPORTED) and super()._profile(task_id, stage)

    def _defend(self, proved: ProvedTask) -> bool:
        strategy = self.strategy.towards(proved.task.solver)
        return strategy.replays and not strategy.skips and super()._defend(proved)

    def _restore(self, proved: ProvedTask, audit: Audit) -> bool:
        return False  # it would do the work that it has skipped

    def _give_verdict(self, proved: ProvedTask, audit: Audit) -> bool:
        waits = self.strategy.copies and self._find_audit_to_copy(proved.id) is None
        return not waits and super()._give_verdict(proved, audit)

    def _passes_all(self, task: Task) -> bool:
        strategy = self.strategy.towards(task.solver)
        return strategy.acquits or not strategy.replays

    def _find_failure(self, proved: ProvedTask, segments: Sequence[int]) -> tuple[int, ...]:
        replayed = [segment for segment in segments if not self._skips(proved.task, segment)]
        return () if self._passes_all(proved.task) else super()._find_failure(proved, replayed)

    def _skips(self, task: Task, segment: int) -> bool:
        strategy = self.strategy.towards(task.solver)
        return not strategy.replays or (strategy.skips and segment % 2 == 1)

    def _build_report(
        self, proved: ProvedTask, audit: Audit, unreported: Sequence[int], secret: bytes
    ) -> reports.Submit:
        if self._passes_all(proved.task):
            return make_up_report(self.auditor.reporter, proved, unreported[0], secret)
        copied = self._find_audit_to_copy(proved.id) if self.strategy.towards(proved.task.solver).copies else None
        return super()._build_report(proved, copied or audit, unreported, secret)

    def _find_audit_to_copy(self, task_id: bytes) -> Audit | None:
        """Find an audit whose reports are all on chain, and can be copied."""
        board: Board | None = self.session.chain.read(proofs.AUDITS, task_id)
        audits = board.audits if board else ()
        done = (SEALED, CALLED, PASSED)
        return next(
            (other for other in audits if other.status in done and other.verifier != self.session.account), None
        )

    def _roots(self, proved: ProvedTask, segments: Sequence[int]) -> Sequence[bytes]:
        roots = list[bytes]()
        for segment in segments:
            if self._skips(proved.task, segment):
                labels = (f"made up {leaf}".encode() for leaf in proofs.witnessed_steps(proved.spec, (segment,)))
                roots += (secret_of(self.session, proved.id, proved.task.attempt, label) for label in labels)
            else:
                roots += super()._roots(proved, (segment,))
        return roots

    def _open_witness(self, proved: ProvedTask, audit: Audit) -> bool:
        is_caught = self.strategy.leaves and any(
            self._skips(proved.task, segment) for segment in self.auditor.list_checked(proved, audit)
        )
        return not is_caught and super()._open_witness(proved, audit)

    def _choose_witness(self, witness: Witness, audit: Audit) -> bytes:
        return witness.false if self.strategy.alarms else super()._choose_witness(witness, audit)


class InventingProfiler(Profiler):
    """Reports every tolerant task as fit without profiling it."""

    def build_profile(self, task_id: bytes, spec: TaskSpec, profile: Profile) -> profiles.Submit:
        """Make up a profile in which all replays ended in the same state."""
        task_inputs = self.replayer.inputs_of(task_id, spec)
        tensors, replays = len(task_inputs.program.state), task_inputs.replays
        made_up = (hash_tagged(b"solvent:secret", self.replayer.session.secret_key + task_id),) * tensors
        figures = bytes(4 * (tensors + 1) * (2 + replays))
        return profiles.Submit(task_id, made_up, made_up, (made_up,) * (replays + 1), figures)


def make_up_report(reporter: Reporter, proved: ProvedTask, segment: int, secret: bytes) -> reports.Submit:
    """Make up a report that agrees with the solver, without a replay. Raises `StateMissing`."""
    states = (reporter.replayer.state_before(proved, number) for number in (segment, segment + 1))
    start, claimed = map(list_roots, states)
    replays = len(reporter.meter(proved.id, proved.spec).states) - 3
    figures = bytes(4 * (len(start) + 1) * (2 + replays))
    return reports.Submit(proved.id, secret, segment, start, claimed, claimed, (claimed,) * replays, figures)


def erring_runner(task_inputs: TaskInputs, segment: int, bit: int = 26) -> StepRunner:
    """Return a runner that flips one bit in the first training step.

    Use an exponent's ``bit`` (23 to 30) where a tolerance would accept an error in the mantissa.
    """
    if segment == 0:
        return task_inputs.initializer
    flip = 1 << (21 if task_inputs.spec.mode == tasks.EXACT else bit)
    return FaultyRunner(task_inputs.trainer, task_inputs.spec.first_step, flip=flip)


def verifier_strategy(name: str = HONEST, friend: bytes = b"") -> VerifierStrategy | None:
    """Return the verifier strategy ``name`` of `strategies.SENTENCES`, or None if it is honest."""
    return {
        HONEST: None,
        SILENT: VerifierStrategy(),
        "rubber-stamp": VerifierStrategy(replays=False),
        "accomplice": VerifierStrategy(replays=False, friend=friend),
        "copy": VerifierStrategy(copies=True),
        "accuse": VerifierStrategy(errs=True),
        "acquit": VerifierStrategy(acquits=True),
        "false-witness": VerifierStrategy(errs=True, acquits=True),
        "false-alarm": VerifierStrategy(alarms=True),
        "false-fit": VerifierStrategy(invents_profiles=True),
        "false-unfit": VerifierStrategy(errs_profiling=True),
    }[name]

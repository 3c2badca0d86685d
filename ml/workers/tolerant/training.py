"""Training a tolerant task with PyTorch kernels, for as long as they stay within the tolerance.

If a segment's whole state, or any tensor, ends beyond the tolerance, the solver loses its stake. Sensitivity to
rounding changes during training, and a task may be built to make such solvers fail. So the solver checks segments as a
verifier would: the first, later ones chosen unpredictably, and any that follows an unusually close one. If one comes
too close to the tolerance, everything since the last good segment is retrained with the exact kernels.

That leaves a small risk for each audited segment, which a submitter could multiply by asking for many audits or a large
stake. If the expected loss is too large a part of the fee, the whole task is trained exactly (`explain_risk`).
"""

from __future__ import annotations

import dataclasses
import secrets

import numpy as np

from solvent.ml.exact.devices import DeviceMissing
from solvent.ml.tolerant.measuring import Meter
from solvent.ml.training.proof import checkpoint_steps
from solvent.ml.training.replay import Runner, State
from solvent.ml.training.tensors import Tensors
from solvent.ml.workers.auditor import Auditor
from solvent.ml.workers.resources.compute import Allocation
from solvent.ml.workers.solving.training import Trainer
from solvent.ml.workers.telemetry.event_log import EventLog
from solvent.runtime.codec import replace
from solvent.runtime.errors import SolventError
from solvent.runtime.market_parameters import PARTS, MarketParameters
from solvent.runtime.pallets import system
from solvent.runtime.pallets.proofs.search import MAXIMUM_BOARD
from solvent.runtime.pallets.tasks import TOLERANT, Task, TaskSpec, segment_count
from solvent.runtime.pallets.tasks.pricing import count_audited
from solvent.runtime.vm.tolerance import judge_figures

MARGIN = 2
"""In a short segment, the solver allows itself a verifier's threshold divided by this."""
SHORT = 10
"""The steps of a short segment. Noise grows with length, so longer ones are allowed less (`solvent bench noise`)."""
NEAR = 4
"""After a distance above the threshold divided by this, the next segment is checked too: noise grows gradually."""
ONE_IN = 16
"""On average, one segment in this many is checked at random."""
FALSE_POSITIVES = 1e-3
"""The assumed share of honest segments that fail an audit: roughly the average of `solvent bench noise` at `SHORT`
steps and default tolerances. At 30 steps, single models reach 2 % in fp32 and 16 % in tf32, so `explain_risk`
underestimates longer segments."""
MAXIMUM_RISK = 0.15
"""The largest expected loss, as a part of the fee."""
TRAINED_EXACTLY = "exactly"
"""The cache entry which records that PyTorch's kernels are too inexact for a tolerant task."""


def may_train_tolerantly(auditor: Auditor, task_id: bytes, task: Task) -> bool:
    """Return whether a task allows PyTorch's kernels, and they have not proved too inexact for it."""
    return task.spec.mode == TOLERANT and auditor.result_cache.read(task_id, TRAINED_EXACTLY) is None


def train_tolerantly(auditor: Auditor, trainer: Trainer, task: Task) -> bool:
    """Train with PyTorch's kernels if that is safe, and return whether the training is complete."""
    session = auditor.session
    task_inputs = trainer.task_inputs
    task_id = task_inputs.task
    spec = task_inputs.spec
    reason = explain_risk(task, session.chain.read(system.PARAMETERS).market)
    if reason:
        session.log.warn("training_exactly", task=task_id.hex(), reason=reason)
        return trainer.train()
    meter = auditor.reporter.meter(task_id, spec)
    try:
        torch_runner = task_inputs.allocation.wrap(task_inputs.tolerant_runner, checkpoint_steps(spec))
        checking_runner = SelfCheckingRunner(torch_runner, meter, spec, session.log, task_inputs.allocation)
        return dataclasses.replace(trainer, runner=checking_runner).train()
    except DeviceMissing as error:
        session.log.warn("training_exactly", task=task_id.hex(), reason=str(error))
        return trainer.train()
    except TooCoarse as error:
        session.log.warn("training_exactly", task=task_id.hex(), step=error.step, reason=str(error))
        task_inputs.store.forget_after(error.step)
        auditor.result_cache.write(task_id, TRAINED_EXACTLY, b"")
        return False  # the next turn resumes from that step


def chance_of_failing(task: Task, market: MarketParameters, audits: int) -> float:
    """Return the chance that at least one of the ``audits`` fails an honest segment."""
    audited = min(audits * count_audited(task.spec, market), segment_count(task.spec) - 1)
    return 1 - (1 - FALSE_POSITIVES) ** audited


def expected_loss(task: Task, market: MarketParameters) -> float:
    """Return the fraction of its fee that an honest solver expects to lose with PyTorch's kernels, in the worst case.

    Its stake is at risk in one audit more than the task has verifiers (`solvent.runtime.pallets.reports.outcome`).
    """
    fee = task.estimate.gas * task.price
    chance = chance_of_failing(task, market, task.spec.verifiers + 1)
    return chance * (fee + task.estimate.solver_lock) / fee


def explain_risk(task: Task, market: MarketParameters) -> str:
    """Return why a tolerant task is too risky for ordinary kernels, or an empty string if it is not. Besides the
    `expected_loss`, the submitter's own verifiers may leave until a failing segment is drawn, which costs the fee."""
    loss = max(expected_loss(task, market), chance_of_failing(task, market, MAXIMUM_BOARD))
    if loss <= MAXIMUM_RISK:
        return ""
    return f"false positives of its audits would cost {loss:.0%} of the fee on average; the limit is {MAXIMUM_RISK:.0%}"


class TooCoarse(SolventError):
    """PyTorch's kernels come too close to the tolerance. Training up to ``step`` is not in doubt."""

    def __init__(self, step: int) -> None:
        super().__init__(f"ordinary kernels come too near to the tolerance after step {step}")
        self.step = step


class SelfCheckingRunner:
    """Trains with PyTorch's kernels, and checks some of its own segments. Mutable. `advance` raises `TooCoarse`."""

    def __init__(
        self, runner: Runner, meter: Meter, spec: TaskSpec, log: EventLog, allocation: Allocation | None = None
    ) -> None:
        self._allocation = allocation or Allocation()
        self.runner = runner
        self.meter = meter
        self.spec = spec
        self.log = log
        self._ends = frozenset(checkpoint_steps(spec))
        self._start: Tensors | None = None
        """The start state of the current segment, if that will be checked."""
        self._first = -1
        """The first step of the current segment; -1 before it has begun."""
        self._last_trusted = -1
        """The step up to which nothing is in doubt; -1 before the first step."""

    def load(self, state: State) -> None:
        """Load the state of a checkpoint. The segment after it is always checked."""
        self.runner.load(state)
        self._start = dict(state)
        self._first = -1
        self._last_trusted = -1

    def advance(self, number: int) -> dict[str, np.ndarray]:
        """Run a step. If that ends a segment which was chosen for a check, check it."""
        if self._first < 0:
            self._first = number
        if self._last_trusted < 0:
            self._last_trusted = number
        metrics = self.runner.advance(number)
        if number + 1 in self._ends:
            is_near = self._start is not None and self._judge(self._start, self._first, number + 1)
            checks_next = is_near or secrets.randbelow(ONE_IN) == 0
            self._start = self.state() if checks_next else None
            self._first = -1
        return metrics

    def state(self, room: Tensors | None = None) -> Tensors:
        """Return a copy of the resident state."""
        return self.runner.state(room)

    def _judge(self, start: Tensors, first: int, end: int) -> bool:
        """Measure the segment that ends at step ``end`` with local noise. Return whether it is near the tolerance."""
        replays = len(self.meter.states) - 3  # besides the start, the claimed end and the exact end
        job = replace(self.meter.exact.job, first_step=first, steps=end - first)
        noises = [secrets.randbits(64) for _ in range(replays)]
        measurement = self._allocation.run(self.meter.measure, job, start, self.state(), noises)
        judgement = judge_figures(measurement.figures, len(start), replays, self.spec.tau_max)
        distance = judgement.distance / PARTS
        threshold = judgement.threshold / PARTS
        allowed = threshold / MARGIN * min(1, SHORT / job.steps)
        self.log.event("compared_with_exact", step=end, distance=distance, most=allowed)
        if distance > allowed:
            raise TooCoarse(self._last_trusted)
        self._last_trusted = end
        return distance > threshold / NEAR

"""A local check of whether a task is fit for tolerant mode.

One segment is trained with PyTorch's kernels and measured as verifiers would, before the task has a solver.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from solvent.ml.exact.devices import open_backend
from solvent.ml.exact.executor import Executor
from solvent.ml.tolerant.measuring import Meter
from solvent.ml.tolerant.runner import TorchRunner
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.local import local_job, programs
from solvent.ml.training.replay import Inputs, StepRunner, replay
from solvent.runtime.codec import replace
from solvent.runtime.errors import SolventError
from solvent.runtime.vm.noise import choose_columns, judge_noise
from solvent.runtime.vm.tolerance import Judgement, judge_figures

NOISES = (1, 2, 3)
"""Seeds of the noisy replays; on a chain nobody can choose them."""


class TooLate(SolventError):
    """The training ends before the segment begins."""


class SegmentVerdict(NamedTuple):
    """The chain's verdict on a segment: on this machine's error, and on the task's rounding noise.

    The noise of the first segment decides whether the task may be trained at all (`solvent.runtime.vm.noise`).
    """

    claimed: Judgement
    noise: Judgement


def judge_segment(
    bundle: Bundle, tolerances: Mapping[str, int], first: int, steps: int, threads: int, device: str
) -> dict[str, SegmentVerdict]:
    """Judge the ``steps`` after the ``first`` ones as the chain would, at each precision in ``tolerances``.

    Tolerances are in parts per 10^9. The earlier steps are trained exactly. Raises `TooLate`, `DeviceMissing`, or
    `ProgramError` for a program without a matmul to round.
    """
    train, init = programs(bundle)
    whole, job_inputs = local_job(bundle, train, seed=0)
    if first >= whole.steps:
        raise TooLate(f"the training has only {whole.steps} steps, so no segment starts after step {first}")
    inputs, backend = Inputs(job_inputs.arrays, job_inputs.table), open_backend(device, threads)
    exact = StepRunner(train, whole, inputs, executor=Executor(train, backend=backend))
    start = Executor(init, backend=backend).run_step(bundle.start, whole, 0, {}, job_inputs.scalars(0)).state
    if first:
        start = replay(exact, replace(whole, steps=first), start)
    job = replace(whole, first_step=first, steps=min(steps, whole.steps - first))
    tensors, columns = len(train.state), 2 + len(NOISES)

    def judge(precision: str, tau_max: int) -> SegmentVerdict:
        claimed = replay(TorchRunner(train, job, inputs, precision, device), job, start)
        figures = Meter(exact, precision, len(NOISES)).measure(job, start, claimed, NOISES).figures
        audited, profiled = (choose_columns(figures, columns, chosen) for chosen in ((0, 1, 2, 3), (0, 2, 3, 4)))
        return SegmentVerdict(judge_figures(audited, tensors, 2, tau_max), judge_noise(profiled, tensors, 2, tau_max))

    return {precision: judge(precision, tau_max) for precision, tau_max in tolerances.items()}

"""A verifier's measurement of a tolerant segment: the exact replay, the noisy replays, and their comparison.

Exact kernels compute all of it, so any two verifiers report the same bytes, and anybody can dispute them. The chain
judges the results (`solvent.runtime.vm.tolerance.judge_figures`).
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass

from solvent.ml.exact.executor import Executor
from solvent.ml.training.hashing import list_roots, tensor_content
from solvent.ml.training.replay import State, StepRunner, replay, replay_roots
from solvent.ml.training.tensors import Tensors
from solvent.runtime.codec import replace
from solvent.runtime.vm.check import check_program
from solvent.runtime.vm.job import Job
from solvent.runtime.vm.tolerance import FIGURES, compared_states, distance_program, perturb_program


@dataclass(frozen=True)
class Measurement:
    """The measurement of one segment.

    ``tensors`` holds the tensor roots, by name, of each of `compared_states`. ``inner`` holds the exact replay's state
    roots after the requested steps.
    """

    tensors: tuple[tuple[bytes, ...], ...]
    inner: tuple[bytes, ...]
    figures: bytes


class Meter:
    """Measures segments of one task. Mutable: its executors hold buffers, and ``exact`` the last replay's state.

    ``exact`` runs the task's training steps, ``precision`` is what the task allows, ``replays`` how many noisy ones a
    report needs.
    """

    def __init__(self, exact: StepRunner, precision: str, replays: int) -> None:
        training, backend = exact.steps.first, exact.executor.backend
        self.exact = exact
        self.states = compared_states(replays)
        self.perturbed = check_program(perturb_program(training, precision))
        self.comparison = check_program(distance_program(training.state, replays))
        self._noisy = Executor(self.perturbed, backend=backend, recompute=False)
        self._comparing = Executor(self.comparison, backend=backend, recompute=False)

    def measure(
        self, job: Job, start: State, claimed: State, noises: Sequence[int], inner: Collection[int] = ()
    ) -> Measurement:
        """Replay a segment's job and compare. ``noises`` are the noisy replays' seeds, ``inner`` some of its steps."""
        _, roots = replay_roots(self.exact, job, start, inner)
        noisy = [self.replay_noisily(job, start, noise) for noise in noises]
        ends = (start, claimed, self.exact.state(), *noisy)
        return Measurement(tuple(map(list_roots, ends)), tuple(roots), self.compare(ends))

    def replay_noisily(self, job: Job, start: State, noise: int) -> Tensors:
        """Return the final state of the perturbed job."""
        runner = StepRunner(self.perturbed, replace(job, noise=noise), self.exact.inputs, executor=self._noisy)
        return replay(runner, job, start)

    def compare(self, ends: Sequence[State]) -> bytes:
        """Compute the comparison metrics of the states in `compared_states`."""
        result = self._comparing.run_step(self.name_states(ends), self.exact.job, 0, {}, ())
        return tensor_content(result.state[FIGURES])

    def name_states(self, ends: Sequence[State]) -> Tensors:
        """Name these states' tensors as the comparison program reads them."""
        pairs = zip(self.states, ends, strict=True)
        return {f"{of}/{name}": array for of, end in pairs for name, array in end.items()}

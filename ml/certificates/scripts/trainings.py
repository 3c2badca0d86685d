"""Matching a script's calls of `solvent.train` with the trainings in a folder's lineage, the oldest first.

The call that matches the last training gets the folder's weights. A folder has no others, so the result of any earlier
call is computed on this machine: the script continues with what it would have got.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any
from weakref import WeakSet

from torch import nn

from solvent.certificates import Verified
from solvent.certificates.evidence import show_hash
from solvent.certificates.records import Certified, SettledTask
from solvent.certificates.standings import has_training
from solvent.connection.interception import TrainArguments
from solvent.formats.half_precision import find_halves
from solvent.ml.backend.objects.digests import digest_weights
from solvent.ml.certificates.differences import SCRIPT, Comparison, find_environment
from solvent.ml.certificates.folder_tensors import map_model
from solvent.ml.certificates.inputs import compare_training, object_to_seed, read_base
from solvent.ml.certificates.parts import cut_inputs_of, keeps_seeds, list_parts, list_steps
from solvent.ml.certificates.program_comparison import depends_on_seed
from solvent.ml.certificates.program_limits import compile_limited, infer_call_limit
from solvent.ml.certificates.reader_inputs import Options
from solvent.ml.certificates.scripts.call import ScriptCall, get_model
from solvent.ml.certificates.start_comparison import as_submitted, drew_by_default, has_reinitialized
from solvent.ml.local.run import LocalRun
from solvent.ml.progress import stage
from solvent.ml.submitter.inputs.equivalence import uses_randomness
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.hashing import compute_state_root
from solvent.ml.training.local import OPERATIONS_PER_SECOND, read_inputs
from solvent.ml.training.proof import state_layout
from solvent.ml.training.replay import StepRunner, replay
from solvent.ml.training.tensors import Tensors
from solvent.ml.training.updates import derive_order_seed
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets.tasks.programs import check_bytes, check_steps
from solvent.runtime.pallets.tasks.spec import segment_count, segment_job
from solvent.runtime.vm.gas import step_time
from solvent.runtime.vm.plan import count_runs

UNASKED_OPERATIONS = 60 * OPERATIONS_PER_SECOND
"""The most work for a script's earlier calls without ``--replay all``: about a minute on one core."""
OTHER_SEED = "but the submitter chose the task's seed"
REDRAWN = "with fresh weights drawn from the seed"


class CannotContinue(SolventError):
    """A script cannot get the result of a call. That says nothing against the folder."""


@dataclass(frozen=True)
class Attempt:
    """The comparison of a script's call ``number``, from 1, with a training.

    ``parts`` and ``calls`` also count the trainings that it continues, which earlier calls have matched.
    """

    number: int
    call: ScriptCall
    comparison: Comparison
    parts: Sequence[SettledTask]
    calls: int = 1


@dataclass(frozen=True)
class _Result:
    """The certified state that a call has left in the script's objects, with their digests."""

    attempt: Attempt
    state: Tensors
    weights: str
    optimizer: str


def list_trainings(certified: Certified) -> list[list[SettledTask]]:
    """Return the parts of each training that led to a model, the oldest first. Each begins a schedule."""
    tasks = list_parts(certified)
    while base := tasks[0].spec.base:
        tasks = list_parts(replace(certified, lineage={base: certified.lineage[base], **certified.lineage})) + tasks
    trainings = [[tasks[0]]]
    for task in tasks[1:]:
        lineage = {task.id: task, **certified.lineage}
        is_continued = len(list_parts(replace(certified, lineage=lineage))) > 1
        if is_continued and (task.origins or task.spec.first_step):
            trainings[-1].append(task)
        else:
            trainings.append([task])
    return trainings


def _count_operations(bundle: Bundle) -> int:
    steps = bundle.programs
    return sum(
        step_time(program) * count_runs(steps.order, index, 0, bundle.record.steps)
        for index, program in enumerate(steps.programs)
    )


def _has_seed(call: ScriptCall, bundle: Bundle, parts: Sequence[SettledTask]) -> bool:
    """Return whether a training draws what a call's own would. Otherwise it may be the best of many seeds."""
    if not depends_on_seed(bundle):
        return True
    if not keeps_seeds(parts, has_dropout=any(map(uses_randomness, bundle.programs.programs))):
        return False
    spec = parts[0].spec
    has_order = spec.data.order_seed == derive_order_seed(spec.scalar_names, spec.seed, spec.start)
    return call.is_seeded and has_order and spec.seed == call.derive_seed(bundle)


class TrainingMatcher:
    """Answers a script's calls of `solvent.train`. Mutable.

    :ivar final: The call that stands for the folder's last training, once there was one.
    :ivar closest: The best of the calls that did not agree with a training.
    :ivar first: The bundle that agrees with the oldest of several trainings.
    :ivar loaded: The `digest_weights` of the model that got the folder's weights.
    :ivar bundles: What each call compiled to.
    """

    def __init__(self, verified: Verified, options: Options, scratch: Path, trains_once: bool) -> None:
        self.final: Attempt | None = None
        self.closest: Attempt | None = None
        self.first: Bundle | None = None
        self.loaded = ""
        self.bundles: list[Bundle] = []
        self._verified = verified
        self._options = options
        self._scratch = scratch
        self._trains_once = trains_once
        self._trainings = list_trainings(verified.certified) if has_training(verified.certified) else []
        self._result: _Result | None = None
        self._trained = WeakSet[nn.Module]()
        self._operations = 0
        self._drew_by_default = drew_by_default(verified)

    def answer(self, arguments: TrainArguments) -> Any:
        """Return what `solvent.train` does. Raises `SolventError`."""
        model = get_model(arguments)
        earlier = self._result if self._result and self._result.weights == digest_weights(model) else None
        is_trained = earlier is not None or model in self._trained
        if self._trains_once or not self._trainings:
            parts = list_parts(self._verified.certified)
        else:
            parts = self._trainings[earlier.attempt.calls if earlier else 0]
        record_call = partial(ScriptCall, arguments, is_trained, follows_stream=not self._drew_by_default)
        call = compile_limited(infer_call_limit(self._verified, parts[0]), record_call)
        self._trained.add(model)
        folder = self._scratch / f"call-{len(self.bundles) + 1}"
        if self.final or not self._trainings:
            self.bundles.append(call.compile(folder, False, self._drew_by_default))
            return self._train_uncertified(call, self.bundles[-1])

        if parts[0].origins:
            raise CannotContinue("the folder's training ran in shards, so pass its task file")
        inherits = bool(parts[0].spec.base)
        redraws = has_reinitialized(self._verified, parts[0].spec, call.explicit)
        self.bundles.append(
            as_submitted(self._verified.certified, parts[0].spec, call.compile(folder, inherits, redraws))
        )
        attempt = self._compare(call, parts, earlier)
        comparison = attempt.comparison
        if not inherits and call.draws_unasked(self.bundles[-1]):
            comparison.remarks.append(REDRAWN)
        if comparison.agrees and not _has_seed(call, comparison.bundle, parts):
            comparison.remarks.append(OTHER_SEED)
            if call.is_seeded:
                object_to_seed(comparison)
            if self._may_be_in_ensemble(attempt):
                self.closest = attempt
                return self._train_uncertified(call, self.bundles[-1])
        updates = bisect_right(comparison.bundle.update_ends, list_steps(parts)[-1].stop)
        if self._trains_once or (comparison.agrees and parts is self._trainings[-1]):
            self.final = attempt
            if call.load_weights(map_model(self._verified)):
                self.loaded = digest_weights(model)
        elif comparison.agrees:
            self.first = self.first or comparison.bundle
            state = self._replay(comparison, parts)
            call.load_state(comparison.bundle, state, updates)
            self._result = _Result(attempt, state, digest_weights(model), call.digest_optimizer())
        else:
            self.closest = max(self.closest or attempt, attempt, key=lambda one: (one.calls, one.comparison.closeness))
            if inherits or redraws != self._drew_by_default:
                return self._train_uncertified(call, call.compile(folder / "own", False, self._drew_by_default))
            return self._train_uncertified(call, self.bundles[-1])
        return call.finish(updates)

    def _may_be_in_ensemble(self, attempt: Attempt) -> bool:
        """Return whether a later call may have the folder's seed too, and this machine may train up to there."""
        is_derived = attempt.call.is_seeded and find_environment(self._verified) is not None
        is_one_of_several = not self._trains_once and len(self._trainings) == 1
        return is_derived and is_one_of_several and self._can_afford(attempt.comparison.bundle)

    def _compare(self, call: ScriptCall, parts: Sequence[SettledTask], earlier: _Result | None) -> Attempt:
        spec = parts[0].spec
        bundle = self.bundles[-1]
        certified = self._verified.certified
        if program := certified.programs.get(certified.get_plan(spec).programs[0]):
            bundle = bundle.with_halves(find_halves(state_layout(check_bytes(program))))
        comparison = Comparison(bundle.with_program(spec.program), SCRIPT)
        may_stop = call.arguments.loop is not None and call.arguments.loop.has_early_stopping()
        if earlier is None:
            base_state = read_base(comparison, spec, self._options.base_file)
            compare_training(comparison, self._verified, parts, base_state, may_stop)
            return Attempt(len(self.bundles), call, comparison, parts)

        before = earlier.attempt
        comparison.remarks += before.comparison.remarks
        comparison.findings.warnings += before.comparison.findings.warnings
        comparison.findings.caveats += before.comparison.findings.caveats
        comparison.findings.objections += before.comparison.findings.objections
        compare_training(comparison, self._verified, parts, earlier.state, may_stop)
        continues_optimizer = call.advances and call.digest_optimizer() == earlier.optimizer
        has_same_optimizer = not call.carried if spec.init_program else continues_optimizer
        if not has_same_optimizer:
            comparison.doubt(f"Task {show_hash(parts[0].id)} started with another optimizer state than the script's.")
        return Attempt(len(self.bundles), call, comparison, [*before.parts, *parts], before.calls + 1)

    def _can_afford(self, bundle: Bundle) -> bool:
        return self._options.replay == "all" or self._operations + _count_operations(bundle) <= UNASKED_OPERATIONS

    def _spend(self, bundle: Bundle) -> None:
        if not self._can_afford(bundle):
            raise CannotContinue(
                f"the folder lacks the result of its call {len(self.bundles)} of solvent.train. With --replay all, "
                "this machine computes it"
            )
        self._operations += _count_operations(bundle)

    @stage("training for an earlier call")
    def _replay(self, comparison: Comparison, parts: Sequence[SettledTask]) -> Tensors:
        """Return the final state of a training that agrees with a call."""
        self._spend(comparison.bundle)
        certified = self._verified.certified
        state = comparison.start
        assert state is not None
        assert comparison.samples is not None
        whole = replace(read_inputs(comparison.bundle), fields=comparison.samples)
        for part, steps in zip(parts, list_steps(parts), strict=True):
            inputs = cut_inputs_of(part.spec, parts[0].spec, whole, steps) if part.origins else whole
            train = certified.pack_steps(part.spec)
            for segment in part.segments:
                job = segment_job(part.spec, [b""] * segment_count(part.spec), segment)
                programs = train if segment else certified.programs.get(job.program)
                if programs is None or inputs is None:
                    raise CannotContinue(f"the certificate lacks the programs of task {show_hash(part.id)}")
                state = replay(StepRunner(check_steps(programs), job, inputs, self._options.threads), job, state)
        if compute_state_root(state) != parts[-1].task.final_root:
            raise CannotContinue(f"an exact replay does not give the result of task {show_hash(parts[-1].id)}")
        return state

    @stage("training for another call")
    def _train_uncertified(self, call: ScriptCall, bundle: Bundle) -> Any:
        """Answer a call that is not in the folder's lineage, such as a teacher's or another one of a sweep."""
        self._spend(bundle)
        run = LocalRun(bundle, call.derive_seed(bundle), threads=self._options.threads, resumes=False)
        state = run.finish().state
        call.load_state(bundle, state, len(bundle.update_ends))
        return call.finish(len(bundle.update_ends))

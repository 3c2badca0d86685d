"""Training a certified model again with the certificate's programs, and comparing state roots.

A folder has the roots of the checkpoints, but not their states. So a replay runs forward from the first state.
Each task starts from what this machine computed for those before it, and the last must end in the folder's weights.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from graphlib import TopologicalSorter

from solvent.certificates import Verified
from solvent.certificates.claims import COMPUTATION, WEIGHTS, Standing
from solvent.certificates.evidence import count, require, show_hash
from solvent.certificates.findings import describe_trust_in_workers
from solvent.certificates.records import Certified, SettledTask, list_bases
from solvent.certificates.standings import check_computation
from solvent.ml.certificates.parts import cut_inputs_of, is_cut, list_parts
from solvent.ml.certificates.replay_ends import validate_trained
from solvent.ml.certificates.replay_inputs import InputFinder
from solvent.ml.certificates.segments import CannotReplay, StepListener, TaskReplay, require_replayable, run_segments
from solvent.ml.exact.backend import Backend
from solvent.ml.training.hashing import compute_state_root
from solvent.ml.training.replay import Inputs
from solvent.ml.training.tensors import Tensors


@dataclass(frozen=True)
class Retraining:
    """The plan of a training's replay.

    :ivar bases: For each task from the first state on, the tasks whose results it waits for.
    :ivar replays: The segments to run, in training order.
    """

    bases: Mapping[bytes, Sequence[bytes]]
    replays: Sequence[TaskReplay]

    @property
    def segments(self) -> int:
        """How many segments it runs."""
        return sum(len(replay.segments) for replay in self.replays)

    @property
    def is_whole(self) -> bool:
        """Whether it runs to the end of the certified task."""
        return len(self.replays) == len(self.bases) and all(replay.reaches_end for replay in self.replays)

    @property
    def first_tasks(self) -> list[SettledTask]:
        """The tasks that must be given their start."""
        return [replay.task for replay in self.replays if not self.bases[replay.task.id]]

    @property
    def kept_states(self) -> int:
        """About how many final states are in memory at once: those that a merge reads, and their successors."""
        return max(2 * max(map(len, self.bases.values())) - 1, 0)


def plan_training(
    certified: Certified, limit: int | None, given_start: bytes | None, finder: InputFinder
) -> Retraining:
    """Plan the first ``limit`` segments of a model's lineage, or all.

    :param given_start: The root of a state that the reader has. The tasks that led to it are left out.
    :raises InvalidCertificate: A published input is not the certified one.
    :raises CannotReplay: An input is missing, or a task is tolerant.
    """
    bases = _trace_bases(certified, given_start)
    cuts = _locate_cuts(certified)
    replays = []
    remaining = limit
    for task in _sort_tasks(certified, bases):
        if remaining == 0:
            break
        segments = task.segments[:remaining]
        try:
            require_replayable(certified, task, segments)
            replays.append(TaskReplay(certified, task, segments, _find_loader(task, cuts.get(task.id), finder)))
        except CannotReplay as error:
            raise CannotReplay(f"{error}{_suggest_base(certified, task)}") from None
        if remaining is not None:
            remaining -= len(segments)
    return Retraining(bases, replays)


def _trace_bases(certified: Certified, given_start: bytes | None) -> dict[bytes, list[bytes]]:
    bases: dict[bytes, list[bytes]] = {}
    pending = [certified.last.id]
    while pending:
        task = certified.lineage[pending.pop()]
        if task.id not in bases:
            taken = [] if task.spec.start == given_start else list_bases(task.spec, task.origins)
            bases[task.id] = list(dict(taken))
            pending += bases[task.id]
    return bases


def _sort_tasks(certified: Certified, bases: Mapping[bytes, Sequence[bytes]]) -> Iterator[SettledTask]:
    """Yield tasks in training order, and shards round by round."""
    return (certified.lineage[task_id] for task_id in TopologicalSorter(bases).static_order())


def _locate_cuts(certified: Certified) -> dict[bytes, tuple[SettledTask, range]]:
    """Return, for each part that was cut, the task that has the whole recording, and its steps in that."""
    cuts: dict[bytes, tuple[SettledTask, range]] = {}
    in_order = _sort_tasks(certified, _trace_bases(certified, None))
    # Sorted by program, so that each is decoded once.
    by_program = sorted(certified.lineage.values(), key=lambda task: certified.get_plan(task.spec).programs[0])
    cut_ids = {task.id for task in by_program if is_cut(certified, task)}
    for task in in_order:
        if task.id in cut_ids:
            before = certified.lineage[task.origins[0].base]
            whole, done = cuts.get(before.id, (before, range(before.spec.first_step + before.spec.steps)))
            cuts[task.id] = whole, range(done.stop, done.stop + task.spec.steps)
    return cuts


def _find_loader(task: SettledTask, cut: tuple[SettledTask, range] | None, finder: InputFinder) -> Callable[[], Inputs]:
    """Return a function that gives a task's inputs. Those of a cut part are a copy, so it is made only when needed."""
    try:
        inputs = finder.find(task)
    except CannotReplay:
        if cut is None:
            raise
        whole, steps = cut
        return partial(_cut_out, task, whole, finder.find(whole), steps)
    return lambda: inputs


def _cut_out(part: SettledTask, whole: SettledTask, recording: Inputs, steps: range) -> Inputs:
    inputs = cut_inputs_of(part.spec, whole.spec, recording, steps)
    if inputs is None:
        raise CannotReplay(f"task {show_hash(part.id)} trained on other batches than those before it")
    return inputs


def _suggest_base(certified: Certified, task: SettledTask) -> str:
    """Say how to leave out a task, if it belongs to an earlier training."""
    parts = list_parts(certified)
    if task in parts or not parts[0].spec.base:
        return ""
    return f". To leave out that earlier training, pass the state with root {show_hash(parts[0].spec.start)} as --base"


def retrain(
    verified: Verified, training: Retraining, starts: Mapping[bytes, Tensors], backend: Backend, on_step: StepListener
) -> Tensors:
    """Run a plan from the ``starts`` of its first tasks, and return the last state.

    :raises InvalidCertificate: A segment is false, a task did not start from the results of those before it, or the
        whole training does not end in the folder's weights.
    :raises CannotReplay: As in `run_segments`, or a merge also read other tensors.
    """
    last_use = {base: replay.task.id for replay in training.replays for base in training.bases[replay.task.id]}
    ends: dict[bytes, Tensors] = {}
    end_roots: dict[bytes, bytes] = {}
    for replay in training.replays:
        task_id = replay.task.id
        start = starts[task_id] if task_id in starts else _collect_start(replay, ends, end_roots)
        ends = {base: end for base, end in ends.items() if last_use.get(base, task_id) != task_id}
        ends[task_id] = run_segments(replay, start, backend, on_step)
        if task_id in last_use:
            end_roots[task_id] = compute_state_root(ends[task_id])
    end = ends[training.replays[-1].task.id]
    if training.is_whole:
        validate_trained(verified, end)
    return end


def _collect_start(replay: TaskReplay, ends: Mapping[bytes, Tensors], end_roots: Mapping[bytes, bytes]) -> Tensors:
    """Return the replayed results that a task reads. Raises as `retrain`."""
    task = replay.task
    bases = list_bases(task.spec, task.origins)
    for base, taken in bases:
        require(
            end_roots[base] == taken,
            f"the replay of task {show_hash(base)} ends in another state than task {show_hash(task.id)} took from it",
        )
    for base, _ in bases:
        if end_roots[base] == task.spec.start:
            return ends[base]
    return _collect_merged(replay, ends)


def _collect_merged(replay: TaskReplay, ends: Mapping[bytes, Tensors]) -> Tensors:
    """Return the start of a merge, which calls each tensor by a number, a slash, and its name in its origin."""
    task = replay.task
    names = [name for name, _, _ in replay.get_programs(0).first.start_state]
    bases = (origin.base for origin in task.origins for _ in range(origin.tensors))
    state = {name: ends[base].get(name.partition("/")[2]) for name, base in zip(names, bases, strict=False)}
    known = {name: tensor for name, tensor in state.items() if tensor is not None}
    if len(known) < len(names):
        raise CannotReplay(f"task {show_hash(task.id)} did not start from only the results of the tasks before it")
    require(
        compute_state_root(known) == task.spec.start,
        f"task {show_hash(task.id)} merged other weights than the replay of the tasks before it gives",
    )
    return known


def report_training(verified: Verified, training: Retraining) -> None:
    """Add a replay that has matched to the findings."""
    lineage = verified.certified.lineage
    matched = training.segments
    total = sum(len(lineage[task_id].segments) for task_id in training.bases)
    earlier = len(lineage) - len(training.bases)
    uncertified = len(verified.weights.uncertified)
    if training.is_whole:
        scope = f"all {count(total, 'segment')}"
    else:
        scope = f"the first {matched:,} of {count(total, 'segment')}"
    findings = verified.findings
    if findings.has_doubts:
        outcome = f"{scope} reached the certified states. That leaves open what is not confirmed."
    elif training.is_whole:
        outcome = f"{scope} gave these weights bit for bit."
    else:
        outcome = f"{scope} gave the certified checkpoints bit for bit."
    has_stand_in = any(task.spec.base or task.origins for task in training.first_tasks)
    if training.is_whole and not has_stand_in and not uncertified:
        if findings.trusts_chain and not findings.has_doubts:
            outcome += " So nothing is assumed about the workers of those segments."
        record_computed(verified, "your replay ends in them", f"you replayed {scope}, bit for bit")
    else:
        before = check_computation(verified.certified)
        replayed = scope + (" after the base that you gave" if has_stand_in else "")
        if training.is_whole and uncertified:
            replayed += f", but they do not give {uncertified:,} of the folder's tensors"
        findings.record(COMPUTATION, before.standing, f"{before.how}; you replayed {replayed}")
    if earlier:
        outcome += f" It started from the given base, and left out {count(earlier, 'earlier task')}."
    findings.established.append(f"A replay of {outcome}")


def record_computed(verified: Verified, of_weights: str, of_computation: str) -> None:
    """Record, with the texts of two rows, that this machine has computed a whole training and got the folder's bits."""
    findings = verified.findings
    if not findings.trusts_chain:
        findings.record_replay(WEIGHTS)
        findings.record(WEIGHTS, Standing.CHECKED, of_weights)
    findings.drop_assumptions(describe_trust_in_workers(verified.certified))
    findings.record(COMPUTATION, Standing.CHECKED, of_computation)

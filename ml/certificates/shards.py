"""Checking a data-parallel training against its task file, by building every round's tasks again."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path

from solvent.certificates.records import Certified, SettledTask
from solvent.ml.backend.inputs.start_state import with_init
from solvent.ml.certificates.formats import is_same_init
from solvent.ml.certificates.program_costs import SMALL_STEPS
from solvent.ml.certificates.scalar_draws import read_scalars, with_scalars
from solvent.ml.submitter.errors import CaptureFailed, InvalidRequest
from solvent.ml.submitter.tasks.task_files import capture
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.tensors import Layout
from solvent.ml.training.updates import choose_order
from solvent.ml.workloads.merging import Mix, merge_program, read_by_merge
from solvent.ml.workloads.round_schedule import MEAN, MOMENTUM, RoundSchedule, layout_of_state, schedule_rounds
from solvent.runtime.codec import encode
from solvent.runtime.commitments import tensor_root


def measure_shards(certified: Certified) -> tuple[int, int, int]:
    """Return the number of shards of a training that has some, and the steps and the batch size of each."""
    rounds = _list_rounds(certified)
    steps = sum(tasks[0].spec.steps for tasks in rounds[:-1])
    return max(map(len, rounds)), steps, rounds[-2][0].spec.data.batch_size


def rebuild_bundles(
    certified: Certified, file: Path, bundle: Bundle, most_steps: int = SMALL_STEPS
) -> dict[bytes, Bundle]:
    """Return the bundle of every shard and merge by task, in training order, if the task file gives all their programs,
    samples and learning rates. Otherwise return none. ``bundle`` is what `open_source` made of the file.

    The plan is inferred from the lineage. That fails for a training that stopped early, so failure proves nothing.

    :param most_steps: The file is compiled for no more steps than these, or than its own.
    """
    rounds = _list_rounds(certified)
    if max(map(len, rounds)) < 2:
        return {}
    shards, steps, shard_batch = measure_shards(certified)
    batch_size = shard_batch * shards
    is_alone = len(rounds[0]) == 1
    round_count = len(rounds) - 2 if is_alone else len(rounds) - 1
    # A file that returns a trainer refuses to be given its sizes.
    resized = [("resized", (steps, batch_size))] if steps <= max(most_steps, bundle.record.steps) else []
    for name, sizes in (*resized, ("as-written", (None, None))):
        compile_shard = partial(_compile_shard, file, sizes, bundle, rounds[0][0].spec.program)
        folder = bundle.folder / "shards" / name
        with suppress(InvalidRequest, CaptureFailed):
            course = schedule_rounds(compile_shard, folder, shards, round_count, MOMENTUM if is_alone else MEAN)
            return _match_rounds(certified, course, rounds)
    return {}


def _compile_shard(
    file: Path, sizes: tuple[int | None, int | None], whole: Bundle, program: bytes, folder: Path, shards: int
) -> Bundle:
    shard = capture(file, folder, *sizes, shards=shards).with_halves(whole.halves).with_program(program)
    return with_init(shard, with_scalars(shard.record.init, read_scalars(whole.record.init)))


def _list_rounds(certified: Certified) -> list[list[SettledTask]]:
    """Group the lineage by its longest path from a task without origins. The last merge is a round of its own."""
    rounds, left = list[list[SettledTask]](), dict(certified.lineage)
    while ready := [task for task in left.values() if not any(origin.base in left for origin in task.origins)]:
        rounds.append([left.pop(task.id) for task in ready])
    return rounds


def _match_rounds(certified: Certified, course: RoundSchedule, rounds: list[list[SettledTask]]) -> dict[bytes, Bundle]:
    """Return the bundle of every task; none if a task is not the one that the schedule has in its place."""
    if any(task.spec.base for task in certified.lineage.values()):  # a shard starts from the file, or from a merge
        return {}
    shard_of: list[dict[bytes, int]] = []  # for each round, by task
    bundles: dict[bytes, Bundle] = {}
    for number, tasks in enumerate(rounds[:-1]):
        built = [course.bundle(number, shard) for shard in course.scheme.shards_of(number)]
        shards = {_summarize(bundle): shard for shard, bundle in enumerate(built)}
        shard_of.append({})
        for task in tasks:
            shard = shards.get(_summarize_task(task))
            if shard is None or not _has_allowed_order(task):
                return {}
            shard_of[number][task.id] = shard
            bundles[task.id] = built[shard]
            ends = [_select_origins(task, shard_of[earlier]) for earlier in course.scheme.read_by(number)]
            if ends:
                has_start = _is_merge(certified, task, course.layout, *course.order(ends, shard))
            else:
                has_start = is_same_init(certified, task.spec, course.whole.record.init)
            if not has_start:
                return {}

    last = rounds[-1][0]
    last_ends = _select_origins(last, shard_of[-1])
    final = course.final_bundle(dict.fromkeys(last_ends, course.whole.blank_state()))
    is_merge = _is_merge(certified, last, layout_of_state(final), *course.order([last_ends], 0))
    if not is_merge or _summarize(final) != _summarize_task(last):
        return {}
    return bundles | {last.id: final}


def _has_allowed_order(task: SettledTask) -> bool:
    """The submitter chooses the seed of a shuffle, but recorded batches have only one order."""
    order_seed = task.spec.data.order_seed
    return choose_order(task.spec.scalar_names, order_seed) == order_seed


def _select_origins(task: SettledTask, shard_of: Mapping[bytes, int]) -> dict[int, bytes]:
    """Return the ids of a task's origins in one round, by shard."""
    return {shard_of[origin.base]: origin.base for origin in task.origins if origin.base in shard_of}


def _is_merge(certified: Certified, task: SettledTask, layout: Layout, bases: list[bytes], mix: Mix) -> bool:
    """Return whether a task starts with this merge, and gives each of the ``bases`` its own place in it.

    The program alone does not show that: with two origins swapped, momentum would point backwards.
    """
    tensor_counts = Counter(shard for _, shard, _ in read_by_merge(layout, mix))  # in the order of the origins
    expected = [(bases[shard], count) for shard, count in tensor_counts.items()]
    if [(origin.base, origin.tensors) for origin in task.origins] != expected:
        return False
    return is_same_init(certified, task.spec, encode(merge_program(layout, mix)))


def _summarize(bundle: Bundle) -> tuple[object, ...]:
    record = bundle.record
    data = (record.data_root, record.fields, record.samples, record.batch_size)
    return bundle.program_root, data, tensor_root(bundle.scalars), record.scalar_names, record.steps


def _summarize_task(task: SettledTask) -> tuple[object, ...]:
    spec = task.spec
    data = (spec.data.root, spec.data.fields, spec.data.sample_count, spec.data.batch_size)
    return spec.program, data, spec.scalars_root, spec.scalar_names, spec.steps

"""Checking a data-parallel training against its task file, by building every round's tasks again."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from pathlib import Path

from solvent.certificates.records import Certified, SettledTask, hash_program
from solvent.ml.certificates.formats import is_same_init
from solvent.ml.certificates.scalar_draws import read_scalars, with_scalars
from solvent.ml.submitter.errors import CaptureFailed, InvalidRequest
from solvent.ml.submitter.inputs.start_state import with_init
from solvent.ml.submitter.inputs.task_files import capture
from solvent.ml.training.bundle import Bundle
from solvent.ml.workloads.merging import merge_program
from solvent.ml.workloads.round_schedule import MEAN, MOMENTUM, RoundSchedule, plan_rounds
from solvent.runtime.codec import encode
from solvent.runtime.commitments import tensor_root


def rebuild_shards(certified: Certified, file: Path, bundle: Bundle) -> dict[bytes, Bundle]:
    """Return the bundle of every shard and merge by task, in training order, if the task file gives all their programs,
    samples and learning rates. Otherwise return none. ``bundle`` is what `open_source` made of the file.

    The plan is inferred from the lineage. That fails for a training that stopped early, so failure proves nothing.
    """
    rounds = _list_rounds(certified)
    shards, is_alone = max(map(len, rounds)), len(rounds[0]) == 1
    if shards < 2:
        return {}
    steps = sum(tasks[0].spec.steps for tasks in rounds[:-1])
    batch_size = rounds[-2][0].spec.data.batch_size * shards
    round_count = len(rounds) - 2 if is_alone else len(rounds) - 1
    # A file that returns a trainer refuses to be given its sizes.
    for name, sizes in (("resized", (steps, batch_size)), ("as-written", (None, None))):
        compile_shard = partial(_compile_shard, file, sizes, bundle)
        folder = bundle.folder / "shards" / name
        with suppress(InvalidRequest, CaptureFailed):
            course = plan_rounds(compile_shard, folder, shards, round_count, MOMENTUM if is_alone else MEAN)
            return _match_rounds(certified, course, rounds)
    return {}


def _compile_shard(
    file: Path, sizes: tuple[int | None, int | None], whole: Bundle, folder: Path, shards: int
) -> Bundle:
    shard = capture(file, folder, *sizes, shards=shards).with_halves(whole.halves)
    return with_init(shard, with_scalars(shard.record.init, read_scalars(whole.record.init)))


def _list_rounds(certified: Certified) -> list[list[SettledTask]]:
    """Group the lineage by its longest path from a task without origins. The last merge is a round of its own."""
    rounds, left = list[list[SettledTask]](), dict(certified.lineage)
    while ready := [task for task in left.values() if not any(origin.base in left for origin in task.origins)]:
        rounds.append([left.pop(task.id) for task in ready])
    return rounds


def _match_rounds(certified: Certified, course: RoundSchedule, rounds: list[list[SettledTask]]) -> dict[bytes, Bundle]:
    places, bundles = dict[bytes, tuple[int, int]](), dict[bytes, Bundle]()
    for number, tasks in enumerate(rounds[:-1]):
        built = [course.bundle(number, shard) for shard in course.scheme.shards_of(number)]
        shards = {_summarize(bundle): shard for shard, bundle in enumerate(built)}
        for task in tasks:
            if (shard := shards.get(_summarize_task(task))) is None:
                return {}
            places[task.id], bundles[task.id] = (number, shard), built[shard]
            merged = [places[origin.base] for origin in task.origins]
            ends = [{part: part for past, part in merged if past == read} for read in course.scheme.read_by(number)]
            init = (
                encode(merge_program(course.layout, course.order(ends, shard)[1])) if ends else course.whole.record.init
            )
            if not is_same_init(certified, task.spec, init):
                return {}
    last, blank = rounds[-1][0], course.whole.blank_state()
    final = course.final_bundle({places[origin.base][1]: blank for origin in last.origins})
    is_same = _summarize(final) == _summarize_task(last) and is_same_init(certified, last.spec, final.record.init)
    return bundles | {last.id: final} if is_same else {}


def _summarize(bundle: Bundle) -> tuple[object, ...]:
    record = bundle.record
    return hash_program(record.train), record.data_root, tensor_root(bundle.scalars), record.scalar_names, record.steps


def _summarize_task(task: SettledTask) -> tuple[object, ...]:
    spec = task.spec
    return spec.program, spec.data.root, spec.scalars_root, spec.scalar_names, spec.steps

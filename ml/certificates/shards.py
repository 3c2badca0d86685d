"""Checking a data-parallel training against its task file, by building every round's tasks again."""

from __future__ import annotations

from pathlib import Path

from solvent.certificates.records import Certified, SettledTask, hash_program
from solvent.ml.submitter.errors import CaptureFailed, WrongRequest
from solvent.ml.submitter.files import capture
from solvent.ml.training.bundle import Bundle
from solvent.ml.workloads.course import MEAN, MOMENTUM, Course, plan_course
from solvent.ml.workloads.merging import merge_program
from solvent.runtime.codec import encode
from solvent.runtime.commitments import tensor_root


def is_made_from(certified: Certified, file: Path, scratch: Path) -> bool:
    """Return whether a task file gives the programs, samples and learning rates of all shards, and their merges.

    The plan is inferred from the lineage. That fails for a training that stopped early, so False proves nothing.
    """
    rounds = _list_rounds(certified)
    shards, is_alone = max(map(len, rounds)), len(rounds[0]) == 1
    if shards < 2:
        return False
    steps, batch = sum(tasks[0].spec.steps for tasks in rounds[:-1]), rounds[-2][0].spec.data.batch_size * shards
    try:
        course = plan_course(
            lambda folder, count: capture(file, folder, steps, batch, shards=count),
            scratch, shards, len(rounds) - 1 - is_alone, MOMENTUM if is_alone else MEAN,
        )  # fmt: skip
        return _match_rounds(course, rounds)
    except (WrongRequest, CaptureFailed):
        return False


def _list_rounds(certified: Certified) -> list[list[SettledTask]]:
    """Group the lineage by its longest path from a task without origins. The last merge is a round of its own."""
    rounds, left = list[list[SettledTask]](), dict(certified.lineage)
    while ready := [one for one in left.values() if not any(origin.base in left for origin in one.origins)]:
        rounds.append([left.pop(one.id) for one in ready])
    return rounds


def _match_rounds(course: Course, rounds: list[list[SettledTask]]) -> bool:
    places: dict[bytes, tuple[int, int]] = {}
    for number, tasks in enumerate(rounds[:-1]):
        shards = {_summarize(course.bundle(number, shard)): shard for shard in course.scheme.shards_of(number)}
        for one in tasks:
            if (shard := shards.get(_summarize_task(one))) is None:
                return False
            places[one.id] = number, shard
            merged = [places[origin.base] for origin in one.origins]
            ends = [{part: part for past, part in merged if past == read} for read in course.scheme.read_by(number)]
            init = (
                encode(merge_program(course.layout, course.order(ends, shard)[1])) if ends else course.whole.record.init
            )
            if hash_program(init) != one.spec.init_program:
                return False
    last, blank = rounds[-1][0], course.whole.blank_state()
    final = course.final_bundle({places[origin.base][1]: blank for origin in last.origins})
    return (_summarize(final), hash_program(final.record.init)) == (_summarize_task(last), last.spec.init_program)


def _summarize(bundle: Bundle) -> tuple[object, ...]:
    record = bundle.record
    return hash_program(record.train), record.data_root, tensor_root(bundle.scalars), record.scalar_names, record.steps


def _summarize_task(one: SettledTask) -> tuple[object, ...]:
    spec = one.spec
    return spec.program, spec.data.root, spec.scalars_root, spec.scalar_names, spec.steps

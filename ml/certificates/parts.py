"""The parts of a certified training: tasks that continue one schedule, or that were cut out of it."""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache
from itertools import pairwise

from solvent.certificates.records import Certified, SettledTask
from solvent.certificates.standings import continues_training, resumes_origin
from solvent.ml.training.cut_inputs import cut_inputs
from solvent.ml.training.datasets.data import data_root_of
from solvent.ml.training.job import compute_scalars_root
from solvent.ml.training.proof import build_copy_program
from solvent.ml.training.replay import Inputs
from solvent.ml.training.updates import RECORDED_ORDER
from solvent.runtime import codec
from solvent.runtime.pallets.tasks import TaskSpec
from solvent.runtime.vm.check import decode_program, hash_program


def list_first_tasks(certified: Certified) -> list[SettledTask]:
    """Return the tasks of a lineage that start from no other one."""
    return [task for task in certified.lineage.values() if not task.spec.base and not task.origins]


def list_parts(certified: Certified) -> list[SettledTask]:
    """Return the certified task and those before it that ran the same programs and schedule, in training order.

    Of a part that `is_cut`, that holds only for the programs and their order. `cut_inputs_of` compares its samples
    and scalars.
    """
    parts = [certified.last]
    while is_cut(certified, parts[0]):
        parts.insert(0, certified.lineage[parts[0].origins[0].base])
    while continues_training(certified, parts[0]):
        parts.insert(0, certified.lineage[parts[0].spec.base])
    return parts


def is_cut(certified: Certified, task: SettledTask) -> bool:
    """Return whether a task copies the whole final state of another, and trains on with the next steps' programs."""
    spec = task.spec
    train = certified.programs.get(certified.get_plan(spec).programs[0])
    if train is None or spec.base or not resumes_origin(certified, task):
        return False
    if len({origin.base for origin in task.origins}) > 1:
        return False
    return spec.init_program == _hash_copy_program(train)


@lru_cache(maxsize=1)  # the parts of one training are asked about in a row
def _hash_copy_program(train: bytes) -> bytes:
    """A training program reads the state that it leaves, so its inputs give the layout without a costly check."""
    inputs = decode_program(train).inputs
    layout = {source.name: (source.dtype, source.shape) for source in inputs if source.kind == "state"}
    return hash_program(codec.encode(build_copy_program(layout)))


def list_steps(parts: Sequence[SettledTask]) -> list[range]:
    """Return the steps of the first part's schedule that each part ran. One that was cut follows the one before."""
    ranges: list[range] = []
    for part in parts:
        first_step = ranges[-1].stop if part.origins and ranges else part.spec.first_step
        ranges.append(range(first_step, first_step + part.spec.steps))
    return ranges


def keeps_seeds(parts: Sequence[SettledTask], has_dropout: bool) -> bool:
    """Return whether the seeds of all parts follow from the first one's, so that their submitter chose no others.

    A part that resumes the schedule keeps both seeds. One that was cut has the recorded order and the next seed.
    """
    for number, (before, part) in enumerate(pairwise(parts), 1):
        seed = (parts[0].spec.seed + number) % 2**64 if part.origins else before.spec.seed
        if part.spec.data.order_seed != before.spec.data.order_seed or (has_dropout and part.spec.seed != seed):
            return False
    return True


def cut_inputs_of(part: TaskSpec, first: TaskSpec, whole: Inputs, steps: range) -> Inputs | None:
    """Return a cut part's samples and scalars, if they are these ``steps`` of the ``whole`` ones of the first part."""
    batch_size = first.data.batch_size
    is_recording = first.data.order_seed == RECORDED_ORDER and first.data.sample_count == first.scalar_rows * batch_size
    if not is_recording or steps.stop > first.scalar_rows:
        return None
    inputs = cut_inputs(whole, batch_size, steps)
    root = data_root_of(inputs.fields, first.data.fields)
    data = codec.replace(first.data, root=root, sample_count=len(steps) * batch_size)
    expected = (data, first.scalar_names, compute_scalars_root(inputs.scalars), len(steps))
    return inputs if (part.data, part.scalar_names, part.scalars_root, part.scalar_rows) == expected else None

"""Recognising the `solvent.train` calls that release 0.5.0, or an earlier one, has paid for.

Today such a script may compile to other samples or another program, and so would pay again, or it may be refused. So
on a machine with tasks of those releases, a call is first compiled as they did (`solvent.ml.capture.release_0_5`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import numpy as np

from solvent.ml.capture.config import TrainingConfig
from solvent.ml.capture.release_0_5 import compiling_as_0_5
from solvent.ml.samples.loaders import find_loader
from solvent.ml.submitter.accounting.task_names import Note
from solvent.ml.submitter.train_call.call import TrainingCall
from solvent.ml.submitter.train_call.optimizer_state import without_state
from solvent.ml.submitter.train_call.reuse.search import RequestedTraining
from solvent.ml.submitter.train_call.reuse.stored_tasks import (
    decode_spec,
    read_chain_notes,
    read_fingerprint,
    read_live_task,
)
from solvent.ml.submitter.train_call.user_objects import QuietObjects, UserObjects, warn_of_difference
from solvent.runtime.errors import SolventError
from solvent.terminal import print_line

Identify = Callable[[UserObjects], RequestedTraining]
"""Compiles a call's objects, and takes their fingerprint."""

MAY_DIFFER = (
    "Release 0.5.0 or an earlier one submitted this training, and its result may differ from PyTorch's. {faults} "
    "Under another `name`, this release checks it as a new training, and may refuse it."
)
REARRANGED = "It packed, padded or filled the batches in a way that can change the loss."
READ_ONCE = "It read each sample once and alone, although some are random, or depend on their batch."
REFUSED = "Today it would be refused: {}."
UNCHECKED = "Checking it again failed with {!r}."


@contextmanager
def continuing_earlier_release(faults: Sequence[str]) -> Iterator[None]:
    """Compile as 0.5.0 did in this block, and report the ``faults`` of the run that the block continues."""
    message = MAY_DIFFER.format(faults=" ".join(faults))
    if faults:
        print_line(message)  # further parts of the run may be paid for next
    with compiling_as_0_5():
        yield
    if faults:
        warn_of_difference(message)


def rearrange(objects: UserObjects) -> UserObjects:
    """Return the same training, with its recorded batches arranged again if it has any."""
    if objects.config.rearrange is None:
        return objects
    with without_state(objects.trainer.optimizer):  # if the call may not have any, describing it has refused that
        return UserObjects(objects.config.rearrange())


def is_recorded_only_today(earlier: TrainingConfig) -> bool:
    """Return whether an earlier release took data for fixed samples that are not.

    This reads the data, which may advance a generator of its own. So it must follow that release's reading.
    """
    if earlier.arrangement is not None or earlier.given is None:
        return False
    return find_loader(earlier.given.data, earlier.batch_size, earlier.batch_size) is not None


def is_arranged_alike(earlier: TrainingConfig, today: TrainingConfig) -> bool:
    """Return whether two arrangements of a recording have the same samples, with the same weights."""
    if earlier.arrangement is None or today.arrangement is None:
        return True
    has_same_weights = np.array_equal(earlier.arrangement.steps.weights, today.arrangement.steps.weights)
    return has_same_weights and earlier.train.root == today.train.root


def read_earlier_notes(call: TrainingCall) -> dict[bytes, Note]:
    """Return the notes of the tasks that an earlier release's `solvent.train` sent, under the call's name if any."""
    notes = {}
    for task_id, note in read_chain_notes(call.payer.client).items():
        names = (None, note.name, note.name.removesuffix(".1"), f"0x{task_id.hex()}")  # "mnist.1" is a first part
        is_from_train_call = note.training and note.spec
        if is_from_train_call and call.own_name in names and not read_fingerprint(task_id).is_compiled_as_today:
            notes[task_id] = note
    return notes


def find_paid(
    call: TrainingCall, objects: UserObjects, notes: dict[bytes, Note], identify: Identify
) -> RequestedTraining | None:
    """Return the training of the ``objects`` if it is one of the tasks with these ``notes``, and that is alive."""
    candidates = {
        task_id
        for task_id, note in notes.items()
        if _may_have_trained(task_id, note, objects.config) and read_live_task(call.payer.client, task_id)
    }
    if not candidates:
        return None
    try:
        requested = identify(QuietObjects(objects.config))
    except SolventError:  # then the earlier release could not train it either
        return None
    earlier = requested.earlier_task
    return requested if earlier is not None and earlier.task_id in candidates else None


def _may_have_trained(task_id: bytes, note: Note, config: TrainingConfig) -> bool:
    """Return whether a task has as many samples as a training, which spares compiling most calls twice."""
    if read_fingerprint(task_id).is_shuffled:  # 0.2.0 read loaders differently
        return True
    return decode_spec(note).data.sample_count == len(config.train)


def find_further_faults(call: TrainingCall, earlier: UserObjects, may_compare: bool) -> list[str]:
    """Return what today's probes and comparison find wrong with a training, as sentences."""
    try:
        if is_recorded_only_today(earlier.config):
            return [READ_ONCE]
        today = rearrange(earlier)
        if not is_arranged_alike(earlier.config, today.config):
            return [REARRANGED]
        if may_compare:
            with TemporaryDirectory(dir=call.folder) as folder, without_state(today.trainer.optimizer):
                today.compile(Path(folder))
    except SolventError as refusal:
        return [REFUSED.format(refusal)]
    except Exception as failure:  # this check only advises, so nothing in it may withhold a paid result
        return [UNCHECKED.format(failure)]
    return []

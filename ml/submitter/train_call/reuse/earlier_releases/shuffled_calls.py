"""Recognising the `solvent.train` calls of release 0.2.0, which shuffled a loader's samples and did not record them.

Today the same script compiles to other data, and so would pay again. If this machine has such a task, or the call
continues one, the loader is read once more as that release did. `shuffled_loaders` does the same for task files.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from solvent.client import Client
from solvent.ml.samples.recording import seeded
from solvent.ml.samples.released_loaders import count_released
from solvent.ml.submitter.accounting.task_names import read_notes
from solvent.ml.submitter.inputs.shuffled_loaders import find_released_base, resumes_released
from solvent.ml.submitter.train_call.call import TrainingCall
from solvent.ml.submitter.train_call.compilation import compile_training
from solvent.ml.submitter.train_call.reuse.search import RequestedTraining, identify_training
from solvent.ml.submitter.train_call.reuse.stored_tasks import (
    decode_spec,
    read_fingerprint,
    read_live_task,
    read_named_notes,
)
from solvent.ml.submitter.train_call.user_objects import QuietObjects, UserObjects
from solvent.ml.training.updates import RECORDED_ORDER
from solvent.terminal import print_line

SHUFFLED = (
    "Release 0.2.0 submitted this training, and shuffled the loader's samples. Another `name` trains on the loader's "
    "own batches."
)


def find_shuffled_training(
    call: TrainingCall, objects: UserObjects, arguments: Sequence[Any], settings: Mapping[str, Any]
) -> RequestedTraining | None:
    """Return the call's training as 0.2.0 read it, if that release paid for it or for the task that it continues.

    :param objects: today's reading of the ``arguments`` (model, loss, optimizer, data) and ``settings``.
    """
    config = objects.config
    recorded_loader: Any = config.given.data if config.given and config.arrangement else None
    sample_count = count_released(recorded_loader)
    if call.advances or not sample_count:
        return None
    start = call.payer.request.start
    paid_tasks = list_released(call.payer.client, sample_count, call.own_name)
    base = find_released_base(call.payer.client, start)
    if not paid_tasks and base is None:
        return None

    try:
        shuffled = _identify_shuffled(call, arguments, settings)
    except Exception:  # whatever the user's code raises: then 0.2.0 could not train this either
        return None
    if paid_tasks and shuffled.earlier_task is not None and shuffled.earlier_task.task_id in paid_tasks:
        if base is None:  # otherwise another name would be shuffled too
            print_line(SHUFFLED)
        return shuffled

    bundle = shuffled.identity.bundle
    if base is None or bundle.record.data_root != base.data.root:
        return None
    # Release 0.4.0 started such a schedule again, on the recorded batches. What it paid for is not paid again.
    if _has_restarted(start.base):
        recorded = _identify(replace(call, folder=call.folder / "recorded"), objects)
        if recorded.is_paid:
            return None
    return shuffled if resumes_released(bundle, start, base) else None


def _identify_shuffled(call: TrainingCall, arguments: Sequence[Any], settings: Mapping[str, Any]) -> RequestedTraining:
    with seeded(call.seed.value):
        objects = QuietObjects.of(*arguments, is_released=True, **settings)
    requested = _identify(call, objects)
    # This fingerprint will be stored with the task. The mark keeps the task in `list_released`.
    fingerprint = replace(requested.identity.fingerprint, is_shuffled=True)
    return replace(requested, identity=replace(requested.identity, fingerprint=fingerprint))


def _identify(call: TrainingCall, objects: UserObjects) -> RequestedTraining:
    compiled = compile_training(call, objects)
    return identify_training(call, objects, compiled, default_name=type(call.model).__name__)


def list_released(client: Client, samples: int, name: str | None) -> set[bytes]:
    """Return the tasks of ``samples`` samples that 0.2.0's `solvent.train` paid for, optionally by ``name``."""
    task_ids = set()
    for task_id, note in read_named_notes(client, name).items():
        is_from_train_call = note.training and note.spec
        if not is_from_train_call or not read_fingerprint(task_id).is_shuffled:
            continue
        task = read_live_task(client, task_id)
        if task is not None and task.spec.data.sample_count == samples:
            task_ids.add(task_id)
    return task_ids


def _has_restarted(base: bytes | None) -> bool:
    """Return whether a call on this machine has started from the task ``base`` on recorded batches."""
    specs = (decode_spec(note) for _, note in read_notes() if note.spec)
    return any(spec.base == base and spec.data.order_seed == RECORDED_ORDER for spec in specs)

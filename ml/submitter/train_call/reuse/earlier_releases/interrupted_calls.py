"""Resending the task of a `solvent.train` call that was interrupted before tasks named their tokenizer's files."""

from __future__ import annotations

from solvent.formats.model_format import read_format, with_format
from solvent.ml.submitter.inputs.start_state import with_init
from solvent.ml.submitter.tasks.task_files import kept_bundle
from solvent.ml.submitter.train_call.reuse.search import RequestedTraining
from solvent.ml.submitter.train_call.reuse.stored_tasks import decode_spec
from solvent.ml.training.bundle import Bundle
from solvent.runtime.pallets import tasks


def keep_first_format(requested: RequestedTraining) -> Bundle:
    """Return the training's bundle, with the model format of such an interrupted call if there was one.

    That call's task may still arrive. With today's format the task would have another id, and both would be paid.
    For the same reason the bundle keeps the program of any earlier task, which may be another of its forms.
    """
    bundle = requested.identity.bundle
    earlier = requested.earlier_task
    if earlier is None:
        return bundle
    bundle = bundle.with_program(decode_spec(earlier.note).program)
    if requested.client.read(tasks.TASKS, earlier.task_id) is not None:
        return bundle
    sent = kept_bundle(earlier.task_id)
    if sent is None or sent.model_format.companions or sent.model_format == bundle.model_format:
        return bundle
    return with_init(bundle, with_format(bundle.record.init, read_format(sent.record.init)))

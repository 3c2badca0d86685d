"""Recognising the seeded `solvent.train` calls whose batches a release up to 0.6.0 recorded under another seed.

Those releases preferred the seed of any earlier run of a model with the same shapes. Under its own seed, such a script
would have other batches, and pay again.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from solvent.keys import account_of
from solvent.ml.submitter.train_call.call import TrainingCall
from solvent.ml.submitter.train_call.model_origin import RecordingSeed, list_recorded_runs
from solvent.ml.submitter.train_call.reuse.fingerprint import NO_FINGERPRINT, UNKNOWN, digest_start
from solvent.ml.submitter.train_call.reuse.stored_tasks import read_fingerprint, read_live_task


def find_borrowed_seed(call: TrainingCall, initial: Any) -> RecordingSeed | None:
    """Return the other seed under which such a release may have paid for this call. ``initial`` is its keyword."""
    was_seed_used = call.payer.request.seed is not None or bool(call.own_seed)  # a trainer's 0 counted as no seed
    if call.script_seed is None or was_seed_used:
        return None
    account = account_of(call.payer.secret_key)
    for journal in list_recorded_runs(call.seed.key, call.own_name):
        first_tasks = [entry.task for entry in journal.get_round(0).values()]
        if journal.account == account and any(_may_be_call(task_id, call, initial) for task_id in first_tasks):
            value = int(journal.extras["seed"])
            return None if value == call.seed.value else replace(call.seed, value=value)
    return None


def _may_be_call(task_id: bytes, call: TrainingCall, initial: Any) -> bool:
    """Return whether such a release paid for a task that may have the call's start. Most calls read their data once."""
    theirs = read_fingerprint(task_id)
    if theirs is NO_FINGERPRINT or theirs.has_derived_seed or read_live_task(call.payer.client, task_id) is None:
        return False
    if call.is_trainer or call.own_name is not None or task_id in call.origin.tasks:
        return True
    if not theirs.is_compiled_as_today:  # its digest of the weights may be of another kind
        return True
    return theirs.weights in (UNKNOWN, digest_start(call.origin.weights, initial))

"""Telling the user that a call of `solvent.train` gets an earlier call's model, and how the two calls differ."""

from __future__ import annotations

import time
from dataclasses import replace

from solvent.ml.submitter.tasks.task_files import tasks_folder
from solvent.ml.submitter.train_call.reuse.decision import EarlierTask, decide
from solvent.ml.submitter.train_call.reuse.fingerprint import FIRST_CALL, NO_FINGERPRINT, Fingerprint
from solvent.ml.submitter.train_call.reuse.search import RequestedTraining
from solvent.ml.submitter.train_call.reuse.stored_tasks import is_first_part, read_fingerprint, write_fingerprint
from solvent.ml.submitter.train_call.user_objects import warn_of_difference
from solvent.ml.training import compiler_version
from solvent.terminal import print_line

OTHER_WEIGHTS = "It started from other initial weights; another `name` trains again from the current ones."
UNSEEDED = (
    "This script sets no seed, so it gets the earlier call's model, and no new one. To train another, call "
    "torch.manual_seed with a new seed below 2**32 before you build the model, or pass a new `name`."
)
OTHER_START = (
    "This call gets the model of {name!r}, which started from other initial weights. A new `name` trains from the "
    "current ones. For the same weights in every run, set the seed right before you build the model."
)
OTHER_SEED = (
    "This call has the seed {ours}, but gets the model of {name!r}, as a call with the seed {theirs} did. A new `name` "
    "trains with this seed."
)
SAME_SEED = "This call gets that task's model. For another one, as in an ensemble, set another seed first."
AS_COMPILED = "It keeps the program and the batches that it was submitted with, which may differ from today's."
OTHER_OPTIMIZER = (
    "This call gets the model of {name!r}, because its id was given, but that task has another optimizer, learning "
    "rate or weight decay. If the id was wrong, give the right one, or a new `name` to train again."
)
RANDOM_SEED = "It was trained with a random seed. A new `name` trains with the script's seed."


def reuse_task(requested: RequestedTraining, earlier: EarlierTask, status: str) -> None:
    """Report that a paid task is this training, and store today's fingerprint with it.

    :raises InvalidRequest: if its result was loaded before, and the model now has weights unrelated to it.
    """
    ours = requested.identity.fingerprint
    # An interrupted call's task may have arrived only after the search.
    requested.raise_question(decide(ours, requested.is_named, [earlier._replace(is_alive=True)]))
    name = earlier.note.name
    has_parts = ours.is_loop and is_first_part(earlier.note)
    subject = "its first part " if has_parts else ""
    print_line(f"{name!r} was submitted before, and {subject}is {status}: task 0x{earlier.task_id.hex()}.")
    print_line("What it has paid for is not paid again. The cost at the end includes that of the earlier calls.")

    if earlier.rests_on_confirmation:
        print_line(AS_COMPILED)

    theirs = _update_fingerprint(requested, earlier)
    if theirs.version != ours.version:
        warn_of_difference(OTHER_OPTIMIZER.format(name=name))
    if requested.has_adopted_seed:  # of which the call warns
        if not earlier.begins_alike:
            print_line(OTHER_WEIGHTS)
    elif ours.seed is None:
        if not earlier.begins_alike:
            print_line(OTHER_WEIGHTS)
        if requested.request.seed is None and earlier.task_id not in requested.held_results:
            print_line(UNSEEDED)
    elif not earlier.has_same_start:
        warn_of_difference(OTHER_START.format(name=name))
    elif theirs.seed not in (None, ours.seed):
        warn_of_difference(OTHER_SEED.format(name=name, ours=ours.seed, theirs=theirs.seed))
    elif not theirs.has_derived_seed:
        print_line(RANDOM_SEED)
    elif earlier.note.model and not ours.is_loop and ours.origin == FIRST_CALL:
        # PyTorch would train a second copy of loaded weights with other random numbers.
        print_line(SAME_SEED)


def _update_fingerprint(requested: RequestedTraining, earlier: EarlierTask) -> Fingerprint:
    """Store and return a task's fingerprint with today's digests, by which the next call needs to run no programs."""
    ours = requested.identity.fingerprint
    stored = read_fingerprint(earlier.task_id)
    if stored is NO_FINGERPRINT:
        stored = replace(stored, fresh=ours.fresh, stream=ours.stream)

    # What the task started from stays. Only a seeded call can supply what a migrated fingerprint lacks.
    has_initial_weights = earlier.has_same_start and earlier.task_id not in requested.held_results
    is_incomplete = not stored.has_derived_seed and stored.seed is None
    start = ours if is_incomplete and has_initial_weights and ours.seed is not None else stored
    is_confirmed = stored.is_confirmed or earlier.rests_on_confirmation
    # The user may have given a wrong id. The task's true script must then still be asked, and may confirm it.
    is_doubtful = is_confirmed and requested.identity.has_other_optimizer(earlier.task_id)
    updated = replace(
        ours,
        version=compiler_version.UNKNOWN if is_doubtful else ours.version,
        is_confirmed=is_confirmed,
        confirmed_at=time.time() if earlier.is_confirmed else stored.confirmed_at,
        weights=start.weights,
        may_hash_bytes=start.may_hash_bytes,
        fresh=start.fresh,
        draws=start.draws,
        seed=start.seed,
        stream=start.stream,
        has_derived_seed=stored.has_derived_seed,
    )
    write_fingerprint(tasks_folder() / earlier.task_id.hex(), updated)
    return updated

"""Telling the user that a call of `solvent.train` gets an earlier call's model, and how the two calls differ."""

from __future__ import annotations

import time
from dataclasses import replace

from solvent.ml.backend.inputs.kept_bundles import kept_bundle, tasks_folder
from solvent.ml.backend.objects.seeds import FIRST_CALL
from solvent.ml.backend.objects.user_objects import warn_of_difference
from solvent.ml.submitter.train_call.reuse.decision import EarlierTask
from solvent.ml.submitter.train_call.reuse.fingerprint import NO_FINGERPRINT, Fingerprint
from solvent.ml.submitter.train_call.reuse.search import RequestedTraining
from solvent.ml.submitter.train_call.reuse.stored_tasks import (
    decode_spec,
    forget_question,
    is_first_part,
    read_fingerprint,
    write_fingerprint,
)
from solvent.ml.training.weights.start_weights import find_drawn
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.text.terminal import print_line

OTHER_WEIGHTS = "It started from other initial weights; another `name` trains again from the current ones."
UNSEEDED = (
    "This script sets no seed, so it gets the earlier call's model, and no new one. To train another, call "
    "torch.manual_seed with a new seed below 2**32 before you build the model, or pass a new `name`."
)
OTHER_START = (
    "This call gets the model of {name!r}, which started from other initial weights. A new `name` trains from the "
    "current ones. If they differ only by chance, set the seed right before you build the model."
)
SAME_SEED = "This call gets that task's model. For another one, as in an ensemble, set another seed first."
AS_COMPILED = "It keeps the program and the batches that it was submitted with, which may differ from today's."
DRAWN_START = "It drew its fresh weights from its seed, as with reinitialize=True. A new `name` trains the model's own."
RANDOM_SEED = "It was trained with a random seed. A new `name` trains with the script's seed."


def reuse_task(requested: RequestedTraining, earlier: EarlierTask, status: str) -> None:
    """Report that a paid task is this training, and store today's fingerprint with it.

    :raises InvalidRequest: if the call has to ask instead.
    """
    ours = requested.identity.fingerprint
    # An interrupted call's task may have arrived only after the search.
    requested.raise_question(requested.decide([earlier._replace(is_alive=True)]))
    name = earlier.note.name
    has_parts = ours.is_loop and is_first_part(earlier.note)
    subject = "its first part " if has_parts else ""
    print_line(f"{name!r} was submitted before, and {subject}is {status}: task 0x{earlier.task_id.hex()}.")
    print_line("What it has paid for is not paid again. The cost at the end includes that of the earlier calls.")

    if earlier.rests_on_confirmation:
        print_line(AS_COMPILED)

    theirs = _update_fingerprint(requested, earlier)
    forget_question(earlier.task_id, ours)
    if theirs.reinitializes is None and not ours.reinitializes and _has_other_draws(requested, earlier):
        print_line(DRAWN_START)
    if requested.has_adopted_seed:  # of which the call warns
        if not earlier.has_same_start:
            print_line(OTHER_WEIGHTS)
    elif ours.seed is None:
        if not earlier.has_same_start:
            print_line(OTHER_WEIGHTS)
        if requested.request.seed is None and earlier.task_id not in requested.held_results:
            print_line(UNSEEDED)
    elif not earlier.has_same_start:
        warn_of_difference(OTHER_START.format(name=name))
    elif not theirs.has_derived_seed:
        print_line(RANDOM_SEED)
    elif earlier.note.model and not ours.is_loop and ours.origin == FIRST_CALL:
        # PyTorch would train a second copy of loaded weights with other random numbers.
        print_line(SAME_SEED)


def _has_other_draws(requested: RequestedTraining, earlier: EarlierTask) -> bool:
    """Return whether a task drew weights from its seed that this call keeps."""
    bundle = kept_bundle(earlier.task_id)
    if bundle is None or decode_spec(earlier.note).base:
        return False
    drawn = set(find_drawn(check_bytes(bundle.record.init)))
    return not drawn.issubset(find_drawn(check_bytes(requested.identity.bundle.record.init)))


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
    updated = replace(
        ours,
        is_confirmed=stored.is_confirmed or earlier.rests_on_confirmation,
        confirmed_at=time.time() if earlier.is_confirmed else stored.confirmed_at,
        weights=start.weights,
        may_hash_bytes=start.may_hash_bytes,
        fresh=start.fresh,
        draws=start.draws,
        seed=start.seed,
        stream=start.stream,
        has_derived_seed=stored.has_derived_seed,
        reinitializes=stored.reinitializes,
    )
    write_fingerprint(tasks_folder() / earlier.task_id.hex(), updated)
    return updated

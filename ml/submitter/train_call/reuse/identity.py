"""Comparing one earlier task with the training that a call of `solvent.train` asks for.

Digests tell where they can. If another release of Solvent or PyTorch compiled the task and they cannot, both programs
are run.
"""

from __future__ import annotations

from dataclasses import dataclass

from solvent.ml.backend.inputs.kept_bundles import kept_bundle
from solvent.ml.submitter.accounting.task_names import Note
from solvent.ml.submitter.inputs.equivalence import (
    Verdict,
    compare_programs,
    have_same_optimizer,
    have_same_shapes,
    starts_alike,
)
from solvent.ml.submitter.plan import Single, Stops
from solvent.ml.submitter.request import Request
from solvent.ml.submitter.run import SINGLE
from solvent.ml.submitter.train_call.reuse.fingerprint import (
    NO_FINGERPRINT,
    UNKNOWN,
    Fingerprint,
    digest_compiled,
)
from solvent.ml.submitter.train_call.reuse.stored_tasks import decode_spec, read_fingerprint
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.weights.start_weights import describe_weights, find_untouched
from solvent.runtime.pallets.tasks import TaskSpec
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.vm.plan import is_plan


@dataclass(frozen=True)
class TrainingIdentity:
    """What identifies a training: the public key that pays, the request as the user gave it, and what was compiled."""

    account: bytes
    request: Request
    bundle: Bundle
    fingerprint: Fingerprint
    plan: Single | Stops = SINGLE
    """Where the caller reads the weights. It is the same training whether or not a task ends at each of these steps."""

    def compare(self, task_id: bytes, note: Note) -> Verdict:
        """Decide from digests whether an earlier task is this training, ignoring its seed and initial weights."""
        if not note.spec:
            return Verdict.DIFFERENT
        spec = decode_spec(note)
        ours = self.fingerprint
        theirs = read_fingerprint(task_id)
        has_same_length = spec.scalar_rows == self.bundle.record.steps or theirs.is_confirmed
        if not has_same_length or not self._has_same_part(spec):
            return Verdict.DIFFERENT
        if ours.origin != theirs.origin or ours.stops != theirs.stops:
            return Verdict.DIFFERENT
        if theirs.reinitializes not in (None, ours.reinitializes):
            return Verdict.DIFFERENT
        if ours.compiled in (note.training, theirs.compiled):
            return Verdict.SAME

        # The programs differ. Either the user has changed something, or the compiler has changed.
        if theirs is NO_FINGERPRINT:
            return Verdict.UNKNOWN
        if ours.settings != theirs.settings:
            return Verdict.DIFFERENT
        are_both_observed = bool(ours.operations and theirs.operations)
        if are_both_observed and ours.operations == theirs.operations:
            return Verdict.SAME
        if ours.compiler == theirs.compiler:
            return Verdict.DIFFERENT
        if are_both_observed and ours.tracer == theirs.tracer:
            return Verdict.DIFFERENT
        return Verdict.UNKNOWN

    def may_be_misread(self, task_id: bytes, note: Note) -> bool:
        """Return whether another `compiler_version` or runtime may have made a task of this very call.

        Samples, programs, steps, stops and terms then prove nothing. Only the start and the model's shapes do. A
        confirmed task stays in doubt, since the user may have given its id to another script than its own.
        """
        ours = self.fingerprint
        theirs = read_fingerprint(task_id)
        # After the network's upgrade, the same release stores the same batches in other shapes.
        is_upgraded = theirs.is_before_plans and is_plan(self.bundle.record.train)
        if theirs.version == ours.version and not theirs.is_confirmed and not is_upgraded:
            return False
        if not note.spec or not self._has_same_part(decode_spec(note)) or theirs.start_weights != ours.start_weights:
            return False
        earlier_bundle = kept_bundle(task_id)
        return earlier_bundle is None or have_same_shapes(earlier_bundle, self.bundle)

    def has_other_optimizer(self, task_id: bytes) -> bool:
        """Return whether a task is known to have another optimizer, learning rate or weight decay."""
        earlier_bundle = kept_bundle(task_id)
        return earlier_bundle is not None and not have_same_optimizer(earlier_bundle, self.bundle)

    def _has_same_part(self, spec: TaskSpec) -> bool:
        """Return whether a task trains the requested part of its schedule, from the requested base if any."""
        start = self.request.start
        if self.fingerprint.is_loop:  # where its first part ends depends on the release, the compiler and the budget
            return spec.first_step == 0
        if spec.first_step + spec.steps != (start.until or spec.scalar_rows):
            return False
        if start.before is None:
            return True

        wants_full_state = start.continues is not None
        takes_full_state = not spec.init_program
        if start.before != spec.base or wants_full_state != takes_full_state:
            return False
        return start.first_step is None or start.first_step == spec.first_step

    def replay(self, task_id: bytes, note: Note) -> Verdict:
        """Compare an earlier task's program with this one by running both, for when `compare` cannot decide."""
        if read_fingerprint(task_id).is_confirmed:  # its program is not this training's, even if nothing has changed
            return Verdict.UNKNOWN
        spec = decode_spec(note)
        record = self.bundle.record
        earlier_bundle = kept_bundle(task_id)
        if spec.data.root != record.data_root or spec.data.batch_size != record.batch_size:
            return Verdict.DIFFERENT
        if earlier_bundle is None:
            return Verdict.UNKNOWN
        if digest_compiled(self.account, self.request, earlier_bundle) != note.training:
            return Verdict.DIFFERENT  # another account, or other terms
        verdict = compare_programs(earlier_bundle, self.bundle, spec)
        if verdict is Verdict.SAME and spec.base:  # the task began with another state than the replay
            return Verdict.UNKNOWN
        return verdict

    def draws_as(self, task_id: bytes, note: Note) -> bool:
        """Return whether the model also has the random weights of a task that it `begins_as`, or those are unknown."""
        theirs = read_fingerprint(task_id)
        if theirs.weights in (UNKNOWN, self.fingerprint.weights):
            return True
        # The base's state replaces all weights. In a seeded script, the draws still decide the task's seed.
        if self.request.start.continues is not None and self.fingerprint.seed is None:
            return True
        earlier_bundle = kept_bundle(task_id)
        if earlier_bundle is None:
            return False
        if self.fingerprint.reinitializes and self.request.seed is not None:  # that seed alone decides the draws
            return True
        if theirs.draws != self.fingerprint.draws:
            return False
        return bool(theirs.draws) or starts_alike(earlier_bundle, self.bundle, decode_spec(note))

    def begins_as(self, task_id: bytes, note: Note, base: bytes) -> bool:
        """Return whether the model has the initial or final weights of an earlier task of this training.

        :param base: the task whose state the call would start from; empty if there is none.
        """
        theirs = read_fingerprint(task_id)
        earlier_bundle = kept_bundle(task_id)
        spec = decode_spec(note)
        if base == task_id:  # the model holds that task's result
            return True
        if theirs.weights == self.fingerprint.weights:
            return True
        if base != spec.base:
            return False
        if earlier_bundle is None:
            return True

        # Tensors that are initialized at random both times differ after the restart of an unseeded script.
        random_before = set(describe_weights(check_bytes(earlier_bundle.record.init)).drawn)
        random_before |= _list_fresh(theirs, earlier_bundle)
        random_in_both = random_before & _list_fresh(self.fingerprint, self.bundle)
        return starts_alike(earlier_bundle, self.bundle, spec, random_in_both)


def _list_fresh(fingerprint: Fingerprint, bundle: Bundle) -> set[str]:
    """Return a model's weights that its constructor drew. Computed buffers are fresh too, but not random."""
    trained = bundle.fresh_tensors - find_untouched(bundle.programs.first)
    return {*fingerprint.fresh.split(), *(name.removeprefix("model.") for name in trained)}

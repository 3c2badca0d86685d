"""`decide`: whether a call of `solvent.train` is paid for. It reads neither the disk nor the chain."""

from __future__ import annotations

from collections.abc import Sequence
from enum import Enum
from typing import Literal, NamedTuple

from solvent.ml.backend.objects.seeds import FIRST_CALL
from solvent.ml.submitter.accounting.task_names import Note
from solvent.ml.submitter.inputs.equivalence import Verdict
from solvent.ml.submitter.train_call.reuse.fingerprint import NO_FINGERPRINT, UNKNOWN, Fingerprint
from solvent.ml.submitter.train_call.reuse.seeds import NOTHING_DRAWN


class Rule(Enum):
    """A row of the manual's table of repeated calls: what a call gets, and on which condition."""

    REPEATED = "reuse", "repeats a training from the same initial weights"
    CONFIRMED = "reuse", "repeats a training, and has its task's id as `name`"
    RESTARTED = "reuse", "repeats an interrupted training, and only fresh weights differ"
    REDRAWN = (
        "reuse",
        "repeats a training from other fresh weights, and the release that paid for it did not keep those",
    )
    OTHER_START = "ask", "repeats a training from other initial weights in any other case"
    SECOND_MODEL = "ask", "has no seed and no `name`, and repeats a training that was delivered to the same process"
    SECOND_EPOCH = "ask", "repeats the training whose result your model already holds"
    RESUBMITTED = "new", "repeats a training whose task has failed, expired, been cancelled or never arrived"
    OTHER_COMPILER = (
        "try both",
        "cannot be compared with an earlier training, because another release of Solvent or PyTorch compiled that one",
    )
    UNDECIDED = "ask", "still cannot be compared after both programs were tried"
    OTHER_VERSION = (
        "ask",
        "differs from a training with its name and its model's shapes, which a release with other defaults or another "
        "compiler paid for",
    )
    NAME_TAKEN = "ask", "has a `name` that is taken by a training with another model, data, seed or settings"
    UNPAID = (
        "new",
        "is any other: it has a new `name`, another seed, or is the next model of a seeded ensemble",
    )

    def __init__(self, action: Literal["reuse", "new", "ask", "try both"], condition: str) -> None:
        self.action = action
        self.condition = condition


class EarlierTask(NamedTuple):
    """The task of an earlier call, and what is known of how it relates to this call."""

    task_id: bytes
    note: Note
    begins_alike: bool = False
    """Whether the model has its initial or its final weights, apart from those that are random in both."""
    has_same_start: bool = False
    """Whether those are the same too, as far as they are known. Both are found out only if it `is_same_training`."""
    fingerprint: Fingerprint = NO_FINGERPRINT
    verdict: Verdict = Verdict.UNKNOWN
    """Whether it has the call's programs, data and terms."""
    was_replayed: bool = False
    is_alive: bool = False
    """Whether it is on chain, and has a result or may still get one."""
    may_be_misread: bool = False
    """Whether it is alive, and may be what another `compiler_version` made of this very call, whatever the verdict."""
    is_confirmed: bool = False
    """Whether the call has its id as ``name``, or that of an earlier call of its loop."""
    was_loaded_by_this_process: bool = False
    was_delivered: bool = False
    """Whether the user has got its run's outcome, or is waiting for that. Otherwise the run was interrupted."""
    is_held: bool = False
    """Whether the model has its final weights, and not its initial ones."""

    @property
    def rests_on_confirmation(self) -> bool:
        """Whether only the user's word says that it is the call's training."""
        return self.is_confirmed and self.verdict is not Verdict.SAME


class Decision(NamedTuple):
    """The rule that applies to a call, and the ``tasks`` that it is about: several only for a replay or a question."""

    rule: Rule
    tasks: Sequence[EarlierTask] = ()


def decide(
    ours: Fingerprint, is_named: bool, candidates: Sequence[EarlierTask], has_fixed_seed: bool = False
) -> Decision:
    """Decide on a call with the fingerprint ``ours``. If it ``is_named``, the ``candidates`` have that name.

    :param has_fixed_seed: whether the call's request has a seed.
    """
    same = [task for task in candidates if is_same_training(ours, task)]
    matches = [task for task in same if is_named or task.is_confirmed or not _is_other_model(ours, task)]
    with_our_seed = [task for task in candidates if not _has_other_seed(ours, task)]
    undecided = [task for task in with_our_seed if task.is_alive and task.verdict is Verdict.UNKNOWN]

    unreplayed = [task for task in undecided if not task.was_replayed]
    if unreplayed and not any(task.is_alive for task in matches):
        return Decision(Rule.OTHER_COMPILER, unreplayed)
    if matches:
        best = max(matches, key=lambda task: _rank(ours, task))
        return Decision(_choose_for_match(ours, best, is_named or has_fixed_seed), [best])

    # A new task must neither risk a second payment nor take another training's name.
    misread = [task for task in with_our_seed if task.may_be_misread]
    if misread:
        return Decision(Rule.OTHER_VERSION, misread)
    doubtful = [task for task in undecided if task not in same]
    if doubtful:
        return Decision(Rule.UNDECIDED, doubtful)
    for task in with_our_seed:
        if is_named and task.verdict is Verdict.DIFFERENT:
            return Decision(Rule.NAME_TAKEN, [task])
    for task in candidates:
        if is_named and task.is_alive and _has_other_seed(ours, task):
            return Decision(Rule.NAME_TAKEN, [task])
    return Decision(Rule.UNPAID)


def is_same_training(ours: Fingerprint, task: EarlierTask) -> bool:
    """Return whether a task is the call's training, whatever weights it started from."""
    if _has_other_seed(ours, task):
        return False
    if task.may_be_misread and task.is_confirmed:
        return True
    if task.verdict is Verdict.UNKNOWN:
        return task.was_replayed and task.is_confirmed
    return task.verdict is Verdict.SAME


def _has_other_seed(ours: Fingerprint, task: EarlierTask) -> bool:
    """Return whether the script is seeded, and that of a task is known not to have had this seed."""
    theirs = task.fingerprint
    return ours.seed is not None and theirs.has_derived_seed and theirs.seed != ours.seed and not task.is_confirmed


def _is_other_model(ours: Fingerprint, task: EarlierTask) -> bool:
    """Return whether a task trained another model of a seeded ensemble, and not this one before a restart.

    A restart has other weights if the script builds its model before it sets the seed, or with another generator.
    """
    theirs = task.fingerprint
    if task.has_same_start or ours.seed is None or theirs.weights == UNKNOWN:
        return False
    if ours.is_loop:  # a ``Trainer`` sets its seed only after the script has drawn a new head
        return False
    if ours.draws:
        return True
    if ours.stream == NOTHING_DRAWN:
        return False
    if not theirs.has_derived_seed:  # its position in the stream is unknown, so only an interrupted call is resumed
        return bool(task.note.model)
    # The models of an ensemble have one position too, if the script builds them all before it trains any.
    return theirs.stream != ours.stream or task.was_loaded_by_this_process


def _rank(ours: Fingerprint, task: EarlierTask) -> tuple[float, ...]:
    """Prefer a task that began with the model's weights, then one that is alive, then one with the same draws.

    Then prefer an interrupted one. Of equal ones, take the one that was sent or confirmed last: so a confirmation
    corrects an earlier one.
    """
    chosen_at = max(task.note.written, task.fingerprint.confirmed_at)
    has_same_seed = task.fingerprint.seed == ours.seed
    return task.begins_alike, task.is_alive, task.has_same_start, not task.was_delivered, has_same_seed, chosen_at


def _choose_for_match(ours: Fingerprint, task: EarlierTask, is_specific: bool) -> Rule:
    """Decide on a task of the call's training. ``is_specific`` says that a name or the request's seed asks for one."""
    if not task.is_alive:
        return Rule.RESUBMITTED
    if task.is_confirmed:
        return Rule.CONFIRMED
    if task.is_held:
        return Rule.SECOND_EPOCH
    theirs = task.fingerprint
    # A task with a random seed stands for the first seed that has found it.
    has_same_seed = ours.seed is None or theirs.seed in (None, ours.seed)
    if task.has_same_start and has_same_seed:
        wants_any_draw = ours.seed is None and not is_specific and ours.origin == FIRST_CALL
        is_second = wants_any_draw and task.was_delivered and task.was_loaded_by_this_process
        return Rule.SECOND_MODEL if is_second else Rule.REPEATED
    if not task.begins_alike:  # nothing tells a script's own random weights from another checkpoint
        return Rule.OTHER_START
    if not task.was_delivered:
        return Rule.RESTARTED
    # That release took a script with other fresh weights for the same one, unless its seed told them apart.
    is_same_script = has_same_seed and (ours.seed is None or not ours.draws)
    if theirs.reinitializes is None and is_same_script and not task.was_loaded_by_this_process:
        return Rule.REDRAWN
    return Rule.OTHER_START

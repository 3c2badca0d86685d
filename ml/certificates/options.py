"""The options of `solvent verify` that go beyond the certificate: first the reader's task, then a replay."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from solvent.certificates import Verified
from solvent.certificates.claims import TRAINING, WEIGHTS, Standing, examining
from solvent.certificates.evidence import NotChecked
from solvent.certificates.findings import Findings
from solvent.certificates.standings import has_training, is_fine_tuned
from solvent.ml.certificates.other_compilers import name_other_compilers
from solvent.ml.certificates.parts import list_first_tasks
from solvent.ml.certificates.reader_inputs import Options, TaskOutcome
from solvent.ml.certificates.replaying import Loss, replay_folder
from solvent.ml.certificates.segments import CannotReplay, Work
from solvent.ml.certificates.start_tensors import TensorFinder


def answer_options(
    verified: Verified,
    options: Options,
    on_plan: Callable[[Work], object] | None = None,
    on_loss: Callable[[Loss], object] | None = None,
) -> dict[str, float]:
    """Run the checks that the options ask for, and add to the findings. Return what was measured.

    :param on_plan: Called with the work of a replay, before it starts.
    :param on_loss: Called with the loss of each training step that is replayed.
    :raises InvalidCertificate: A claim is false.
    """
    outcome = TaskOutcome()
    known_doubts = len(verified.findings.doubts)
    with TemporaryDirectory(prefix="solvent-verify-") as scratch, examining(TRAINING):
        if options.source or options.spot_check:
            failure = Findings()
            with failure.doubting_errors():
                from solvent.ml.certificates.task_checks import check_task

                outcome = check_task(verified, options, Path(scratch))
            if not outcome.has_changed_folder:
                with suppress(NotChecked):  # an environment that was not downloaded
                    name_other_compilers(verified, verified.findings.doubts[known_doubts:])
            for doubt in failure.doubts:
                verified.findings.doubt(_name_unchecked(verified, options), doubt.reason)
        if outcome.has_changed_folder:
            return {}
        measured = dict(outcome.measured)
        if options.replay:
            if replayed := replay_folder(verified, options, outcome, on_plan, on_loss=on_loss):
                measured["replayed"] = replayed
        elif options.base and not (outcome.training and is_fine_tuned(verified.certified)):
            _confirm_base(verified, TensorFinder(verified, options, outcome))
    return measured


def _name_unchecked(verified: Verified, options: Options) -> str:
    """Return the claim that is in doubt if the checks with the reader's task could not finish.

    ``--task`` is the check of a training. A doubt about the weights would hide that a replay ends in them.
    """
    if options.source is None or not has_training(verified.certified):
        return WEIGHTS
    is_confirmed = verified.findings.get_claim(TRAINING).standing is Standing.CHECKED
    return WEIGHTS if is_confirmed else TRAINING


def _confirm_base(verified: Verified, finder: TensorFinder) -> None:
    """Compare a ``--base`` that neither a replay nor a task file reads."""
    if finder.is_base_a_start():
        return
    first = list_first_tasks(verified.certified)[0]
    try:
        start = finder.find(finder.list_start(first))
    except CannotReplay as error:
        verified.findings.doubt(WEIGHTS, f"Cannot compare --base: {error}.")
        return
    if not start:
        verified.findings.doubt(WEIGHTS, "Cannot compare --base: the certified task started from no uploaded weights.")
    finder.doubt_unrelated_base()

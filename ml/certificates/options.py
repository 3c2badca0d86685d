"""The options of `solvent verify` that go beyond the certificate: first the reader's task, then a replay."""

from __future__ import annotations

from pathlib import Path
from tempfile import TemporaryDirectory

from solvent.certificates import Verified
from solvent.certificates.claims import COMPUTATION, TRAINING, WEIGHTS, examining
from solvent.certificates.standings import has_training, is_fine_tuned
from solvent.ml.certificates.reader_inputs import Options, TaskOutcome
from solvent.ml.certificates.retraining import CannotReplay, retrain, retrain_shards
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.hashing import compute_state_root
from solvent.ml.training.tensors import ArtifactError
from solvent.ml.training.weights.weight_cache import read_shared


def answer_options(verified: Verified, options: Options) -> dict[str, float]:
    """Run the checks that the options ask for, and add to the findings. Return what was measured.

    :raises InvalidCertificate: A claim is false.
    """
    outcome = TaskOutcome()
    with TemporaryDirectory(prefix="solvent-verify-") as scratch, examining(TRAINING):
        if options.source or options.spot_check:
            from solvent.ml.certificates.task_checks import check_task

            outcome = check_task(verified, options, Path(scratch))
        measured = dict(outcome.measured)
        if options.base and not options.replay and not (outcome.training and is_fine_tuned(verified.certified)):
            _confirm_base(verified, options.base)
        is_recomputed = outcome.has_score and not has_training(verified.certified)
        if options.replay and (options.data or not is_recomputed):
            measured |= _replay(verified, outcome.training, dict(outcome.shards), options)
    return measured


def _confirm_base(verified: Verified, base: Path) -> None:
    """Compare a ``--base`` that neither a replay nor a task file reads."""
    try:
        root = compute_state_root(read_shared(base))
    except ArtifactError as error:
        verified.findings.doubt(WEIGHTS, f"Cannot read --base: {str(error).rstrip('.')}.")
        return
    if root not in {task.spec.start for task in verified.certified.lineage.values()}:
        verified.findings.doubt(WEIGHTS, "--base is not a state that the certified training started from.")


def _replay(verified: Verified, bundle: Bundle | None, shards: dict[bytes, Bundle], options: Options) -> dict[str, int]:
    limit = int(options.replay) if options.replay and options.replay != "all" else None
    try:
        if shards:
            return {"replayed": retrain_shards(verified, limit, shards, options.threads)}
        return {"replayed": retrain(verified, limit, bundle, options.data, options.base, options.threads)}
    except CannotReplay as error:
        subject = COMPUTATION if has_training(verified.certified) else TRAINING
        verified.findings.doubt(subject, f"Cannot replay: {error}.")
        return {}

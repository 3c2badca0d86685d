"""Rough metrics of a folder's model on the test set of a compiled training."""

from __future__ import annotations

from solvent.certificates import Verified
from solvent.ml.backend.trained_state import SCORED
from solvent.ml.certificates.folder_tensors import map_model, map_published
from solvent.ml.certificates.start_comparison import lacks_halves
from solvent.ml.progress import stage
from solvent.ml.submitter.inputs.equivalence import initialise
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.hashing import hash_tensors
from solvent.ml.training.tensors import Tensors, layout_of


def score_model(verified: Verified, bundle: Bundle, threads: int) -> dict[str, float]:
    """Compute the model's ``accuracy`` on the task file's test set, or else its ``loss``, as a further finding.

    Without a test set there is no score, and no warning about that.
    """
    findings, state = verified.findings, bundle.blank_state()
    model = map_model(verified) | map_published(verified) | _restore_omitted(verified, bundle)
    if layout_of(model) != layout_of({tensor.state: state[tensor.state] for tensor in bundle.record.model_tensors}):
        findings.warnings.append("Cannot score the model: the task file's tensors are not exactly the certified ones.")
        return {}
    # These are rough figures of programs that nothing confirms, so they raise no claim.
    with stage("scoring the model"):
        if (accuracy := bundle.accuracy(state | model, threads)) is not None:
            findings.established.append(
                f"In the compiled task's own forward program, the best logit matches {accuracy:.1%} of its test "
                "targets, taken without any shift."
            )
            return {"accuracy": accuracy}
        if (loss := bundle.held_out_loss(state | model, threads, SCORED)) is not None:
            findings.established.append(
                f"On up to {SCORED} full batches of the test set, in training mode, the training's loss is {loss:.4f}."
            )
            return {"loss": loss}
    return {}


def _restore_omitted(verified: Verified, bundle: Bundle) -> Tensors:
    """Return the tensors that a folder omits, such as an adapter's base, if the task file gives them their roots."""
    omitted = verified.weights.omitted
    first = initialise(bundle, verified.certified.last.spec) if omitted and not lacks_halves(bundle) else {}
    roots = hash_tensors({name: first[name] for name in omitted.keys() & first.keys()})
    return {name: first[name] for name, root in roots.items() if root == omitted[name].root}

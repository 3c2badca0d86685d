"""What a certified score establishes and assumes, in sentences for `solvent verify`."""

from __future__ import annotations

from dataclasses import replace

from solvent.certificates.evidence import quote, show_hash
from solvent.certificates.findings import Findings, count, warn_of_pools
from solvent.certificates.metrics import show_metrics
from solvent.certificates.scores import UNNAMED, Score


def describe_score(score: Score) -> Findings:
    """Describe what the chain's records show about a score, and what they do not."""
    task = score.task
    spec = task.spec
    findings = Findings(assumed=[assume_program(score), assume_workers(score)])
    findings.established.append(
        f"In {name_score(score)}, program {show_hash(spec.program)} gave {show_metrics(score.metrics)}, with these "
        f"weights (root {show_hash(score.weights_root)}) on {count(score.rows, 'row')} with the root "
        f"{show_hash(spec.data.root)}."
    )
    if task.checkpoints is None:
        findings.unconfirmed.append(
            f"The certificate lacks the checkpoints of {name_score(score)}, so it does not show that the weights "
            "stayed the same, or that the tables began empty. Write it again from an archive node."
        )
    if score.version == 1 and score.depends_on_version:
        findings.warnings.append(
            f"The rmse and r2 of {name_score(score)} follow the formulas of release 0.5.0. Those of scikit-learn give "
            f"{show_metrics(replace(score, version=2).metrics)}."
        )
    unreplayed = len(task.segments) - len(task.replayed)
    if unreplayed:
        findings.warnings.append(
            f"No verifier is known to have replayed {unreplayed:,} of the {count(len(task.segments), 'segment')} of "
            f"{name_score(score)}. The solver alone vouches for their rows."
        )
    if task.is_private:
        findings.warnings.append(f"The submitter chose the workers of {name_score(score)}, which was private.")
    if task.task.submitter in {task.task.solver, *(replay.verifier for replay in task.replays or ())}:
        findings.warnings.append(f"The submitter's own account computed or audited {name_score(score)}.")
    if task.is_audited and task.drawn is None:
        findings.warnings.append(f"The pool of verifiers is unknown for {name_score(score)}.")
    findings.warnings += warn_of_pools([task])
    return findings


def name_score(score: Score) -> str:
    """Name an evaluation in a sentence."""
    return f"evaluation {show_hash(score.task.id[:8])}"


def assume_program(score: Score) -> str:
    """Return the assumption that only a check with the data removes."""
    named = "" if score.dataset == UNNAMED else f", which the publisher calls {quote(score.dataset)}"
    return (
        f"The program of {name_score(score)} scores this model honestly, on the data that you mean{named}. Its "
        "submitter wrote it, and one that copies the labels passes every audit. --task, or --spot-check with the data, "
        "checks that."
    )


def assume_workers(score: Score) -> str:
    """Return the assumption about the workers of an evaluation."""
    return f"The verifiers of {name_score(score)} replayed what they passed, and did not collude with its solver."

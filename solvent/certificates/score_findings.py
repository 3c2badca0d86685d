"""How a certified score stands on its statement alone, and what that establishes and assumes."""

from __future__ import annotations

from dataclasses import replace

from solvent.certificates.claims import Check, Standing
from solvent.certificates.evidence import count, quote, show_hash
from solvent.certificates.findings import Findings, object_to_chain, object_to_pools, warn_of_pools
from solvent.certificates.folder import OR_LINKED
from solvent.certificates.metrics import show_metrics
from solvent.certificates.objections import UNAUDITED
from solvent.certificates.scores import TEXTS_DATASET, UNNAMED, Score, name_texts
from solvent.certificates.standings import explain_unvouched, list_vouched
from solvent.runtime.crypto import to_ss58

HELD_OUT = (
    "The model was not fitted to the scored rows, and no worse score was kept back. --task counts the scored rows "
    "among its training data."
)


def describe_score(score: Score, publisher: bytes | None = None, is_anchored: bool = True) -> Findings:
    """Describe what a score's statement shows, and what it does not.

    :param publisher: The account that submitted the task of the folder's weights.
    :param is_anchored: Whether the reader has named the folder's chain. If not, only a replay confirms the score.
    """
    task = score.task
    is_witnessed = is_anchored and not task.is_local
    findings = Findings(assumed=[assume_program(score), *([assume_workers(score)] if is_witnessed else []), HELD_OUT])
    findings.checks.append(_check_statement(score, publisher if is_witnessed else None))
    if score.drafts:
        findings.assumed.append(
            f"The texts of {name_score(score)} answer the benchmark's prompts, and end at its stops or at those of "
            "the model's generation_config. SolventLM.from_folder checks that, and the program."
        )
    elif score.is_of_harness and score.dataset == TEXTS_DATASET:
        findings.doubt(
            score.path,
            f"The texts of {name_score(score)}, {quote(name_texts(score.path))}, are missing{OR_LINKED}. Download that "
            "file too.",
        )
    if not task.checkpoints:
        findings.doubt(
            score.path,
            f"The certificate lacks the checkpoints of {name_score(score)}, so it does not show that the weights "
            "stayed the same, or that the tables began empty. Write it again from an archive node.",
        )
    if score.version == 1 and score.depends_on_version:
        findings.warnings.append(
            f"The rmse and r2 of {name_score(score)} follow the formulas of release 0.5.0. Those of scikit-learn give "
            f"{show_metrics(replace(score, version=2).metrics)}."
        )
    if is_witnessed:
        findings.extend(_describe_settlement(score))
    else:
        cause = "ran without a chain" if task.is_local else "is from a chain that you did not name"
        findings.unreplayed[score.path] = f"The score of {name_score(score)} {cause}, so only a replay can confirm it."
    return findings


def _describe_settlement(score: Score) -> Findings:
    task = score.task
    spec = task.spec
    findings = Findings()
    findings.established.append(
        f"Account {to_ss58(task.on_chain.submitter)} submitted {name_score(score)}. It settled with "
        f"{show_metrics(score.shown_metrics)}, for program {show_hash(spec.program)}, these weights (root "
        f"{show_hash(score.weights_root)}) and {count(score.rows, 'row')} with the root {show_hash(spec.data.root)}."
    )
    findings.objections += object_to_chain(score.certified.require_chain(), score.path)
    findings.objections += object_to_pools([task], score.path)
    if not is_vouched(score):
        reason = f"No workers vouch for all of {name_score(score)}: {explain_unvouched(task)}."
        findings.object_to(score.path, UNAUDITED, "no independent verifier audited all of a score", reason)
    elif task.on_chain.submitter == task.on_chain.solver:
        findings.warnings.append(f"The submitter's own account computed {name_score(score)}.")
    if task.is_audited and task.drawn is None:
        findings.warnings.append(f"The pool of verifiers is unknown for {name_score(score)}.")
    findings.warnings += warn_of_pools([task])
    return findings


def _check_statement(score: Score, publisher: bytes | None) -> Check:
    """However it was audited, a score starts as its submitter's word: that account wrote the program."""
    if score.drafts:
        statement = f"its program certified {len(score.certified_texts):,} of {count(score.rows, 'generated text')}"
        how = "SolventLM.from_folder checks program, prompts and stops, and gives their score"
    elif score.is_of_harness:
        statement = f"the answers to {count(score.rows, 'request')} of lm-eval"
        how = "SolventLM.from_folder gives their score"
    else:
        name, value = next(iter(score.shown_metrics.items()))
        statement = f"{name} {value:.4g} on {count(score.rows, 'row')}"
        statement += "" if score.dataset == UNNAMED else f" called {quote(score.dataset)}"
        how = "you did not recompute it"
    if publisher is not None and publisher != (submitter := score.task.on_chain.submitter):
        statement += f", from another account, {to_ss58(submitter)}"
    return Check(score.path, Standing.PUBLISHER, how, statement)


def is_vouched(score: Score) -> bool:
    """Return whether verifiers that its submitter did not name have replayed every segment of a score."""
    return list_vouched(score.task) >= set(score.task.segments)


def name_score(score: Score) -> str:
    """Name an evaluation in a sentence."""
    return f"evaluation {show_hash(score.task.id[:8])}"


def advise_skipping(findings: Findings, score: Score) -> str:
    """Return a sentence to append to a doubt. A score without a trusted chain still needs its replay."""
    if findings.needs_replay(score.path):
        return f" To only replay it, pass --allow {score.path} and --replay all."
    return f" To leave it unchecked, pass --allow {score.path}."


def assume_program(score: Score) -> str:
    """Return the assumption that only a check with the data removes."""
    named = "" if score.dataset == UNNAMED else f", which the publisher calls {quote(score.dataset)}"
    check = "SolventLM.from_folder" if score.is_of_harness else "--task, or --spot-check with the data,"
    return (
        f"The program of {name_score(score)} scores this model honestly, on the data that you mean{named}. Its "
        f"submitter wrote it, and one that copies the labels passes every audit. {check} checks that."
    )


def assume_workers(score: Score) -> str:
    """Return the assumption about the workers of an evaluation."""
    return (
        f"The verifiers of {name_score(score)} replayed what they passed, and did not collude with its solver or its "
        "submitter, who could repeat it until its own verifier was drawn."
    )

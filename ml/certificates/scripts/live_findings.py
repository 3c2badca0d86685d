"""Adding to a folder's findings what a script's live training has shown.

| claim | is checked by comparing the folder's | with this machine's |
|---|---|---|
| training | roots of programs, first weights, batches and scalars | task, which the script's run has given |
| weights, computation | final root, into which its files are proven | state after the last update |
| tokens | completions | draws, which the script's own program repeats with the folder's seed |
"""

from __future__ import annotations

from solvent.certificates import Verified
from solvent.certificates.claims import COMPUTATION, TOKENS, TRAINING, Standing
from solvent.certificates.evidence import count
from solvent.certificates.findings import review_omitted
from solvent.certificates.objections import OTHER_TRAINING
from solvent.ml.certificates.differences import (
    SCRIPT,
    Comparison,
    Contradiction,
    Excuses,
    describe_other_libraries,
    settle,
)
from solvent.ml.certificates.formats import is_same_init
from solvent.ml.certificates.inputs import compare_training, object_to_seed, record_training
from solvent.ml.certificates.other_compilers import describe_other_compiler
from solvent.ml.certificates.parts import list_steps
from solvent.ml.certificates.program_comparison import depends_on_seed
from solvent.ml.certificates.retraining import record_computed
from solvent.ml.certificates.scripts.reader_run import Ending, Mismatch, ReaderRun
from solvent.ml.certificates.scripts.trainings import OTHER_SEED
from solvent.ml.certificates.start_comparison import as_submitted
from solvent.ml.training.bundle import Bundle
from solvent.runtime.pallets.tasks import EXACT

IN_PYTORCH = "The script's loop runs in PyTorch, whose results differ between machines"
WITHOUT_BATCHES = "The folder lacks its batches, and rewards may round otherwise on another CPU"
OTHER_RESULT = (
    "The script gives the folder's programs and inputs, but your run of it ends in other weights. --replay all shows "
    "whether the folder's result is false."
)
CHOSEN_PROMPTS = "The publisher did not pick the prompts or the seed for the completions that they give."


def describe_own_excuse(run: ReaderRun) -> str:
    """Return why no difference of this kind of training refutes a folder; empty if one may."""
    if not run.samples_tokens:
        return IN_PYTORCH
    return "" if run.stored.has_batches else WITHOUT_BATCHES


def record_mismatch(verified: Verified, run: ReaderRun, mismatch: Mismatch, excuses: Excuses) -> None:
    """Record why a script did not reach the folder's end. Raises `InvalidCertificate` if nothing excuses that."""
    findings = verified.findings
    libraries = describe_other_libraries(verified)
    if mismatch.contradicts:
        compiler = describe_other_compiler(verified.folder, run.stored.parts)
        contradiction = Contradiction(mismatch.subject, mismatch.cause, lambda _: None)
        settle(findings, [contradiction], excuses._replace(compiler=compiler, libraries=libraries))
    else:
        reason = ". ".join(filter(None, (f"Cannot confirm the {mismatch.subject}: {mismatch.cause}", libraries)))
        findings.doubt(mismatch.subject, f"{reason}.", f"your file does not confirm its {mismatch.subject}")


def compare_ending(verified: Verified, run: ReaderRun, ending: Ending, is_first: bool) -> Comparison:
    """Compare the task that a script has given with the folder's.

    :param is_first: Whether the script had no live training before. One may have run with the folder's seed.
    """
    spec = run.stored.spec
    comparison = Comparison(as_submitted(verified.certified, spec, ending.bundle), SCRIPT)
    compare_training(comparison, verified, run.stored.parts, None, may_stop=False)
    findings = comparison.findings
    if run.rounded:  # those roots are of the folder's own values
        findings.established = [sentence for sentence in findings.established if "certified root" not in sentence]
        comparison.remarks += [f"{kind} up to rounding" for kind in sorted(run.rounded)]
    if (depends_on_seed(comparison.bundle) or not is_first) and run.own_seed != spec.seed:
        comparison.remarks.append(OTHER_SEED)
        if run.own_seed is not None:
            object_to_seed(comparison)
    if ending.planned is not None:
        updates = count(len(comparison.bundle.update_ends), "update")
        own = f"ends with the weights of update {ending.planned:,}" if ending.planned else "goes on"
        comparison.remarks.append("but the folder ends earlier")
        summary = "its training did not run the script's steps to their end"
        findings.object_to(TRAINING, OTHER_TRAINING, summary, f"The folder has {updates}, and the script {own}.")
    return comparison


def record_ending(verified: Verified, run: ReaderRun, comparison: Comparison, excuses: Excuses, giver: str) -> None:
    """Record a `compare_ending`, and what follows from this machine's having run every step."""
    assert run.ending is not None
    findings = verified.findings
    parts = run.stored.parts
    review_omitted(findings, verified.certified.with_steps(comparison.bundle.record.train), verified.weights)
    record_training(verified, comparison, parts, excuses, giver)
    is_whole = sum(map(len, list_steps(parts))) == list_steps(parts)[-1].stop == run.stored.steps
    is_exact = all(part.spec.mode == EXACT for part in parts)
    has_task = comparison.has_program and _has_inputs(verified, run, comparison.bundle)
    if not (is_whole and is_exact and has_task) or verified.weights.uncertified:
        return
    if run.ending.root != verified.certified.last.task.final_root:
        findings.doubt(COMPUTATION, OTHER_RESULT)
        return
    record_computed(verified, "your run of the script ends in them", "your run of the script repeated it, bit for bit")
    findings.established.append("With the certified programs and inputs, your run of the script gave these weights.")
    if run.samples_tokens and findings.get_claim(TRAINING).standing is Standing.CHECKED:
        findings.record(TOKENS, Standing.CHECKED, "your script drew them again, and its rewards gave the advantages")
        findings.established.append("The script's model samples every token of the certified completions.")
        findings.assumed.append(CHOSEN_PROMPTS)


def _has_inputs(verified: Verified, run: ReaderRun, bundle: Bundle) -> bool:
    """Return whether a run had the folder's first state and batches bit for bit."""
    spec = run.stored.spec
    has_roots = (bundle.start_root, bundle.record.data_root) == (spec.start, spec.data.root)
    return has_roots and is_same_init(verified.certified, spec, bundle.record.init)

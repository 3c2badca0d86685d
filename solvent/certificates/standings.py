"""How the claims about a model stand on its certificate alone, before the reader checks anything with own inputs."""

from __future__ import annotations

from collections.abc import Iterator

from solvent.certificates.claims import COMPUTATION, CONFIGURATION, TRAINING, WEIGHTS, Check, Standing
from solvent.certificates.evidence import count
from solvent.certificates.records import Certified, SettledTask
from solvent.certificates.steps import UpdateEnds, show_steps
from solvent.certificates.tokens import STATED_TOKENS
from solvent.certificates.weights import Weights
from solvent.formats.evaluation_format import is_evaluation
from solvent.formats.four_bit import find_codes
from solvent.formats.model_format import ADAPTER_FILE, PLAIN
from solvent.runtime.commitments import EMPTY_STATE_ROOT
from solvent.runtime.pallets import tasks

RETRIES = "A dishonest publisher could run its own workers, and repeat a task until its own verifier is drawn."
CHAINLESS = "it ran without a chain"


def has_training(certified: Certified) -> bool:
    """Return whether a certificate is of a training, and not only of an evaluation."""
    return not is_evaluation(certified.last.spec.scalar_names)


def continues_training(certified: Certified, task: SettledTask) -> bool:
    """Return whether a task starts from its base's whole state, with the same program, samples and step scalars."""

    def describe(spec: tasks.TaskSpec) -> tuple[object, ...]:
        # The roots do not cover the names by which the program reads these, nor how many samples it may draw.
        data = (spec.data.root, spec.data.fields, spec.data.sample_count)
        return spec.program, data, spec.scalars_root, spec.scalar_names

    spec = task.spec
    return bool(spec.base) and not spec.init_program and describe(certified.lineage[spec.base].spec) == describe(spec)


def resumes_origin(certified: Certified, task: SettledTask) -> bool:
    """Return whether a task uploads the final state of its first origin, and runs the programs that come next."""
    return task.id in certified.resumptions


def is_fine_tuned(certified: Certified) -> bool:
    """Return whether a model's last training started from the result of another one."""
    task = certified.last
    while task.spec.base or task.origins:
        if task.spec.base and not continues_training(certified, task):
            return True
        task = certified.lineage[task.spec.base or task.origins[0].base]
    return False


def check_certificate(certified: Certified, weights: Weights, ends: UpdateEnds) -> Iterator[Check]:
    """Yield the first check of each claim that a model's certificate makes."""
    yield _check_weights(weights, certified)
    if weights.model_format != PLAIN:
        yield _check_configuration(weights)
    if has_training(certified):
        yield _check_training(certified, ends)
        yield check_computation(certified)
        if weights.counter is not None:
            yield STATED_TOKENS
    else:
        yield Check(TRAINING, Standing.PUBLISHER, "none is certified; the weights were only evaluated")


def list_vouched(task: SettledTask) -> set[int]:
    """Return the segments that a verifier replayed who is not known to be the submitter's choice."""
    if task.is_private or task.is_local:
        return set()
    parties = {task.on_chain.submitter, task.on_chain.solver}
    return {segment for replay in task.replays or () if replay.verifier not in parties for segment in replay.segments}


def explain_unvouched(task: SettledTask) -> str:
    """Say why `list_vouched` lacks segments of a task."""
    if task.is_local:
        return CHAINLESS
    if task.is_private:
        return "its submitter chose the workers of this private task"
    if task.replays is None:
        return "no audit is on record"
    if task.replayed - list_vouched(task):
        return "its submitter or solver audited it"
    return f"verifiers replayed only {len(task.replayed):,} of {count(len(task.segments), 'segment')}"


def _check_weights(weights: Weights, certified: Certified) -> Check:
    statement = count(len(weights.certified) + len(weights.uncertified), "tensor")
    if weights.model_format.weights_file == ADAPTER_FILE:
        base = "4-bit base" if find_codes(weights.omitted) else "base"
        statement = f"an adapter of {statement}, without its {base}"
    if weights.uncertified:
        lack = "no task gave" if certified.is_local else "no task settled with"
        return Check(WEIGHTS, Standing.PUBLISHER, f"{lack} {len(weights.uncertified):,}", statement)
    if certified.is_local and not has_training(certified):
        return Check(WEIGHTS, Standing.PUBLISHER, "they are only an input of the scores", statement)
    if certified.is_local:
        return Check(WEIGHTS, Standing.PUBLISHER, "only a replay can show that a task ends in them", statement)
    return Check(WEIGHTS, Standing.CHAIN, "a task settled with them", statement)


def _check_configuration(weights: Weights) -> Check:
    model_format = weights.model_format
    if not model_format.has_configuration:
        statement = "only the tensors' names"
    elif model_format.preprocessing_files:
        statement = "with a tokenizer or processor"
    else:
        statement = "without a tokenizer"
    return Check(CONFIGURATION, Standing.PUBLISHER, "not compared with the model's code", statement)


def _check_training(certified: Certified, ends: UpdateEnds) -> Check:
    lineage = list(certified.lineage.values())
    statement = show_steps((task.spec for task in lineage), ends)
    if len(lineage) > 1:
        statement += f" in {len(lineage):,} tasks"
    if any(not task.spec.base and not task.origins and task.spec.start != EMPTY_STATE_ROOT for task in lineage):
        statement += " from uploaded weights"
    return Check(TRAINING, Standing.PUBLISHER, "script and data not compared", statement)


def check_computation(certified: Certified) -> Check:
    """Return what the recorded audits show about the computation of a task and its ancestors."""
    if certified.is_local:
        return Check(COMPUTATION, Standing.PUBLISHER, CHAINLESS)
    lineage = list(certified.lineage.values())
    # Unknown audits count as none. Otherwise a publisher would gain by leaving out that it audited itself.
    unvouched = [task for task in lineage if not list_vouched(task)]
    if unvouched:
        which = f"in {len(unvouched):,} of {len(lineage):,} tasks, such as one where " if len(lineage) > 1 else ""
        return Check(COMPUTATION, Standing.PUBLISHER, which + explain_unvouched(unvouched[0]))
    replayed = sum(len(list_vouched(task)) for task in lineage)
    total = sum(len(task.segments) for task in lineage)
    how = f"verifiers replayed {replayed:,} of {count(total, 'segment')}"
    if any(task.spec.mode == tasks.TOLERANT for task in lineage):
        how += ", within a tolerance"
    return Check(COMPUTATION, Standing.WORKERS, how)

"""Compiling a certified score's program again from the reader's model and rows, and running it."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from tempfile import TemporaryDirectory

import numpy as np

from solvent.certificates import InvalidCertificate, Verified
from solvent.certificates.claims import TEST_ROWS, Standing, are_files_confirmed, examining
from solvent.certificates.evidence import count, require
from solvent.certificates.metrics import compute_metrics, show_metrics
from solvent.certificates.score_findings import assume_program, assume_workers, is_vouched, name_score
from solvent.certificates.scores import Score
from solvent.certificates.weights import read_model_leaves
from solvent.formats.evaluation_format import CLASSIFICATION, MIN_STEPS
from solvent.formats.half_precision import find_halves
from solvent.ml.capture.evaluation.compiler import choose_interval, compile_evaluation
from solvent.ml.capture.evaluation.config import EvaluationConfig
from solvent.ml.capture.evaluation.task_files import EvaluationFile
from solvent.ml.certificates.other_compilers import describe_other_compiler
from solvent.ml.certificates.overlap import report_overlap
from solvent.ml.certificates.recomputing import compute_tables, restore_omitted
from solvent.ml.certificates.rounding import Distance, measure_distance
from solvent.ml.certificates.spot_checks import describe_foreign
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.program_limit import ProgramLimit, limiting_programs
from solvent.ml.training.saved_models.input_files import read_samples
from solvent.runtime.errors import SolventError


@dataclass(frozen=True)
class Compiled:
    """The reader's evaluation, compiled for a folder's weights."""

    config: EvaluationConfig
    bundle: Bundle

    def is_program_of(self, score: Score) -> bool:
        """Return whether a score's task ran this program."""
        return self.bundle.program_root == score.task.spec.program


@contextmanager
def compiling(verified: Verified, config: EvaluationConfig, score: Score | None = None) -> Iterator[Compiled]:
    """Compile an evaluation for this block, with the batch size, segments and lengths of a ``score``.

    :raises SolventError: if it cannot be compiled.
    """
    if score is None:
        interval = choose_interval(config)
        limit = ProgramLimit.NONE
    else:
        interval = score.task.spec.checkpoint_interval
        limit = ProgramLimit.NONE if score.task.spec.program in score.certified.plans else ProgramLimit.REQUESTED
        config = replace(config, batch_size=min(score.task.spec.data.batch_size, max(1, score.rows // MIN_STEPS)))
    leaves = read_model_leaves(verified.folder / verified.weights.model_format.weights_file, verified.certified)
    halves = find_halves({name: (leaf.dtype, leaf.shape) for name, leaf in leaves.items()})
    with TemporaryDirectory(prefix="solvent-verify-") as scratch:
        with limiting_programs(limit):
            is_certified = score is not None
            bundle = compile_evaluation(config, Path(scratch), interval, compare=False, trusts_lengths=is_certified)
        yield Compiled(config, bundle.with_halves(halves))


def has_data(score: Score, config: EvaluationConfig) -> bool:
    """Return whether a score is of these rows. Their root does not cover the fields' names, which the program reads."""
    source = score.task.spec.data
    data = config.rows.data
    return (source.sample_count, source.fields) == (len(data), data.layout) and source.root == data.root


def with_published_rows(verified: Verified, score: Score, config: EvaluationConfig) -> EvaluationConfig:
    """Return an evaluation with the folder's rows of a score, if its own differ only in rounding; else as it is."""
    own = config.rows.data
    if has_data(score, config) or (score.rows, score.task.spec.data.fields) != (len(own), own.layout):
        return config
    published = read_samples(verified.folder, score.task.spec)
    if published is None:
        return config
    if max(measure_distance(name, rows, published[name]) for name, rows in own.fields.items()) > Distance.ROUNDING:
        return config
    data = replace(own, fields={name: published[name] for name in own.fields})
    return replace(config, rows=replace(config.rows, data=data))


def record_same_program(verified: Verified, score: Score) -> None:
    """Record that the reader's model and rows compile to a score's program. It then rests on the workers alone."""
    findings = verified.findings
    findings.established.append(f"Your data has the root of {name_score(score)}, and compiles to its program.")
    findings.drop_assumptions([assume_program(score)])
    if is_vouched(score):
        findings.record(score.path, Standing.WORKERS, "it has your rows and program, but you did not recompute all")


def require_program(verified: Verified, score: Score, config: EvaluationConfig) -> None:
    """Confirm a score's program without running it. Raises `InvalidCertificate` if nothing excuses another one."""
    with compiling(verified, config, score) as compiled:
        is_same = compiled.is_program_of(score)
    if not is_same:
        cause = (
            f"{name_score(score)} ran another program than this model and data compile to. If only the versions of "
            "Solvent, PyTorch or Transformers differ, a spot check confirms it"
        )
        compiler = describe_other_compiler(verified.folder, [score.task])
        with examining(score.path):
            require(compiler, cause)
        verified.findings.doubt(score.path, f"Cannot confirm the score: {cause}. {compiler}.")
    elif foreign := restore_omitted(verified, config.model)[1]:
        verified.findings.doubt(score.path, describe_foreign(score, foreign))
    else:
        record_same_program(verified, score)


def recompute(verified: Verified, score: Score, compiled: Compiled, threads: int) -> None:
    """Run a score's program on all its rows, and add to the findings. Raises `InvalidCertificate` if a bit differs."""
    tables = compute_tables(verified, compiled.config, compiled.bundle, threads)
    if tables != score.tables:
        who = "the publisher" if score.task.is_local else "the workers"
        own = replace(score, results=b"".join(tables.values()))
        with examining(score.path):
            raise InvalidCertificate(
                f"{who} of {name_score(score)} posted false results for "
                f"{count(_count_differing(score, tables), 'row')}: you computed {show_metrics(own.shown_metrics)}"
            )
    findings = verified.findings
    findings.record(score.path, Standing.CHECKED, "you recomputed it in float32, bit for bit")
    findings.record_replay(score.path)
    findings.established.append(f"On this machine, the program of {name_score(score)} gives its results bit for bit.")
    findings.drop_assumptions([assume_workers(score)])


def _count_differing(score: Score, tables: Mapping[str, bytes]) -> int:
    def read(table: bytes) -> np.ndarray:
        return np.frombuffer(table, "<u4").reshape(score.rows, -1)

    differs = np.hstack([read(tables[column]) != read(table) for column, table in score.tables.items()])
    return int(differs.any(axis=1).sum())


def measure(verified: Verified, file: EvaluationFile, data: Path | None, threads: int) -> dict[str, float]:
    """Measure a folder's weights on a file's test rows or on ``data``, as an evaluation would. Add to the findings.

    :returns: The accuracy, or else the loss; nothing if they cannot be computed.
    """
    findings = verified.findings
    try:
        config = file.describe(None, data)
        with compiling(verified, config) as compiled:
            tables = compute_tables(verified, config, compiled.bundle, threads)
    except SolventError as error:
        cause = str(error).partition("\n")[0].rstrip(".:")
        reason = f"Cannot measure the model on your test rows: {cause}."
        if data is None:
            findings.warnings.append(reason)
        else:  # the reader asked for just this
            findings.doubt(TEST_ROWS, reason)
        return {}
    columns = {name: np.frombuffer(table, "<f4").tolist() for name, table in tables.items()}
    metrics = compute_metrics(config.scorer, columns, len(config.rows))
    name, value = next(iter(metrics.items()))
    rows = count(len(config.rows), "test row")
    figure = f"{name} {value:.4g} on your {rows}"
    if are_files_confirmed(verified.claims):
        findings.record(TEST_ROWS, Standing.CHECKED, f"you measured {figure}")
    else:
        findings.record(TEST_ROWS, Standing.PUBLISHER, f"your model has {figure}, but the folder may load as another")
    findings.established.append(f"In the task file's model, the certified weights have {name} {value:.6g} on {rows}.")
    if config.doubt:
        findings.warnings.append(f"On your test rows, {config.doubt}.")
    report_overlap(findings, config, [file])
    if config.scorer == CLASSIFICATION:
        return {"accuracy": metrics["accuracy"]}
    loss = metrics.get("loss", metrics.get("mse", math.nan))
    return {"loss": loss} if math.isfinite(loss) else {}

"""Counting the test rows that were also training rows."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from hashlib import blake2b

import numpy as np

from solvent.certificates.evidence import count
from solvent.certificates.findings import Findings
from solvent.certificates.objections import OVERLAP
from solvent.certificates.score_findings import name_score
from solvent.certificates.scores import Score
from solvent.ml.capture.evaluation.binding import MASK, CannotEvaluate
from solvent.ml.capture.evaluation.config import EvaluationConfig
from solvent.ml.capture.evaluation.rows import Rows
from solvent.ml.capture.evaluation.task_files import EvaluationFile
from solvent.runtime.errors import SolventError

NEGLIGIBLE_SHARE = 0.01
"""Many standard datasets have a few duplicates between their splits."""


def report_overlap(
    findings: Findings, config: EvaluationConfig, trainings: Sequence[EvaluationFile | None], score: Score | None = None
) -> None:
    """Add to the findings how many rows of an evaluation the reader's file trains on.

    :param trainings: Each of its trainings. None stands for one whose rows are unknown.
    :param score: The folder's score of these rows. Without one, the folder claims nothing about them.
    """
    owner = name_score(score) if score else "your test set"
    files = [file for file in trainings if file is not None and file.trains]
    if not files:
        return
    is_complete = len(files) == len(trainings)
    try:
        rows = [file.read_training_rows(seed=0) for file in files]
        overlap = count_overlap(config, *rows)
        is_random = any(
            _digest_training(config, first) != _digest_training(config, file.read_training_rows(seed=1))
            for file, first in zip(files, rows, strict=True)
        )
    except SolventError as error:
        cause = str(error).partition("\n")[0].rstrip(".:")
        findings.warnings.append(f"Cannot tell whether the rows of {owner} were also training rows: {cause}.")
        return
    if is_random:
        found = f" At least {overlap:,} were, and so are not held out." if overlap else ""
        sentence = (
            f"Cannot tell whether the rows of {owner} were also training rows: those differ each time they are read, "
            f"as with a random augmentation.{found}"
        )
    else:
        sentence = (
            f"Of the {count(len(config.rows), 'row')} of {owner}, {overlap:,} are also among your file's training "
            "rows, and so are not held out."
        )
    is_large = overlap >= NEGLIGIBLE_SHARE * len(config.rows)
    if score and (is_large or (is_complete and not is_random)):
        findings.known_overlaps.add(score.path)
    if score and is_large:
        findings.object_to(score.path, OVERLAP, "a score was measured on training rows", sentence)
    elif is_random or overlap:
        findings.warnings.append(sentence)
    elif is_complete:
        findings.established.append(
            f"No row of {owner} has the inputs of a training row of your file, value for value. One that was "
            "preprocessed in another way would not be recognized."
        )


def count_overlap(config: EvaluationConfig, *trainings: Rows) -> int:
    """Return how many test rows have the inputs of a training row, whatever their targets. Raises `CannotEvaluate`."""
    trained = {digest for training in trainings for digest in _digest_training(config, training)}
    return sum(digest in trained for digest in _digest_rows(config.rows, list(_name_inputs(config).values())))


def _name_inputs(config: EvaluationConfig) -> dict[str, str]:
    """Return the model's name for each field of the rows that it reads."""
    return {own: name for own, name in config.field_names.items() if name and name != config.target}


def _digest_training(config: EvaluationConfig, training: Rows) -> set[bytes]:
    own_fields = list(config.field_names)
    training_fields = list(training.data.fields)
    inputs = _name_inputs(config)
    if inputs.keys() <= set(training_fields):
        names = list(inputs)
    elif len(own_fields) == len(training_fields):  # a file of arrays may have other names
        names = [training_fields[own_fields.index(own)] for own in inputs]
    else:
        raise CannotEvaluate(f"the training rows have the fields {', '.join(training_fields)}")
    return set(_digest_rows(training, names))


def _digest_rows(rows: Rows, names: Sequence[str]) -> Iterator[bytes]:
    """Yield a digest of these fields for each row, without padding, and whichever type their numbers have."""
    for row in range(len(rows)):
        batch = rows.take_unpadded(row)
        mask = batch.get(MASK)
        digest = blake2b(digest_size=16)
        for name in names:
            values = batch[name]
            if mask is not None and values.shape == mask.shape:
                values = values[mask != 0]
            digest.update(values.astype(np.float64).tobytes() + values.size.to_bytes(8))
        yield digest.digest()

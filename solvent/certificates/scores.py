"""Certified scores: the evaluations in a model's folder, each a statement and a file of per-row results.

The statement has no list of tensors. The reader joins the *folder's* weights with the results into a state, and that
must hash to the root in which the evaluation settled. So a score cannot be moved to other weights. Every checkpoint is
rebuilt in the same way, which shows that the weights never changed, and that no segment wrote another's rows.
"""

from __future__ import annotations

import json
import math
import os
import re
import struct
import sys
from array import array
from base64 import b64encode
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from functools import cached_property
from hashlib import sha256
from pathlib import Path
from typing import Any, NamedTuple

from solvent.certificates.evidence import AnyEvidence, NotChecked, require, show_hash
from solvent.certificates.folder import read_file
from solvent.certificates.metrics import compute_metrics
from solvent.certificates.records import Certified, SettledTask
from solvent.certificates.statement import (
    MAX_BYTES,
    STATEMENT_KEYS,
    STATEMENT_TYPE,
    build_claims,
    split_statement,
    validate_claims,
)
from solvent.certificates.texts import Text, prove_texts
from solvent.certificates.validation import ProgramBudget, verify_tasks
from solvent.certificates.weights import Leaf
from solvent.formats.evaluation_format import (
    COLUMNS,
    DONE,
    MAX_CELLS,
    MAX_SEGMENTS,
    ORDER_SEED,
    REGRESSION,
    TABLE_PREFIX,
    TOKENS,
    TRACE,
    count_steps,
    is_evaluation,
)
from solvent.runtime.codec import encode
from solvent.runtime.commitments import CHUNK_BYTES, chunk_leaves, state_leaf, state_tree, tensor_root
from solvent.runtime.hashing import HASH_BYTES
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks.spec import segment_count
from solvent.runtime.trees import root_of_joined
from solvent.runtime.vm.shuffle import sample_index

FOLDER = "evaluations"
LOCAL_PREFIX = "local-"
"""How the name of a score without a chain begins."""
STATEMENT_PATH = re.compile(rf"{FOLDER}/(?:{LOCAL_PREFIX})?[0-9a-f]{{16}}\.json")
PREDICATE_TYPE = "urn:solvent:evaluation-certificate:v1"
PREDICATE_TYPES = {1: PREDICATE_TYPE, 2: "urn:solvent:evaluation-certificate:v2"}
"""The types of statements, by the version of `compute_metrics` that gives their metrics."""
SKIP_PREDICATE_TYPE = "urn:solvent:evaluation-certificate:v3"
"""The metrics of v2, with evidence that skips validator sets."""
DEEP_PREDICATE_TYPE = "urn:solvent:evaluation-certificate:v4"
"""That of v3, with a deep program."""
LOCAL_PREDICATE_TYPE = "urn:solvent:local-evaluation:v1"
"""The metrics of v2, of an evaluation that ran without a chain."""
MAX_EVALUATIONS = 64
CELL_BYTES = 4
MAX_RESULTS_BYTES = 3 * CELL_BYTES * MAX_CELLS
DATASET_NAME = re.compile(r"\w[\w ./-]{0,95}", re.ASCII)
UNNAMED = "unnamed"
HARNESS_DATASET = "lm-eval requests"
TEXTS_DATASET = "lm-eval generated texts"


@dataclass(frozen=True)
class Score:
    """A settled evaluation of a folder's weights.

    :ivar certified: The chain, the evaluation's task, and the tasks that it took the weights from.
    :ivar scorer: ``classification``, ``regression`` or ``tokens``.
    :ivar results: Every row's results, such as its label, loss and prediction, as little-endian float32. They are
        stored column by column.
    :ivar weights_root: The root of a state that has only the model's tensors.
    :ivar dataset: What the folder's publisher calls the data. Nothing proves it.
    :ivar version: The version of the score's JSON file. It determines the formulas of the metrics.
    :ivar drafts: The texts that the model generated for a benchmark, if the folder has any. The evaluation checked
        whether the model picks the same tokens with Solvent's exact kernels as it did in PyTorch. Texts that failed the
        check are included.
    """

    certified: Certified
    scorer: str
    results: bytes
    weights_root: bytes
    dataset: str
    version: int = 2
    drafts: tuple[Text, ...] = ()

    @property
    def task(self) -> SettledTask:
        """The evaluation's task."""
        return self.certified.last

    @property
    def rows(self) -> int:
        """The number of evaluated rows."""
        return self.task.spec.data.sample_count

    @property
    def path(self) -> str:
        """The path of its statement in the folder."""
        return name_statement(self.task.id, self.task.is_local)

    @property
    def tables(self) -> dict[str, bytes]:
        """The bytes of each column, in the order in which the task read the rows."""
        names = COLUMNS[self.scorer]
        size = len(self.results) // len(names)
        return {name: self.results[index * size : (index + 1) * size] for index, name in enumerate(names)}

    @cached_property
    def metrics(self) -> dict[str, float]:
        """The metrics of the results."""
        columns = {name: array("f", table) for name, table in self.tables.items()}
        if sys.byteorder == "big":
            for column in columns.values():
                column.byteswap()
        return compute_metrics(self.scorer, columns, self.rows, self.version)

    @cached_property
    def certified_texts(self) -> frozenset[Text]:
        """The drafts in whose answer the task's program found every token to be the model's best."""
        if not self.drafts:
            return frozenset()
        tables = self.tables
        correct = struct.unpack(f"<{self.rows}f", tables["correct"])
        scored = struct.unpack(f"<{self.rows}f", tables["tokens"])
        as_read = (self.drafts[sample_index(self.task.spec.data, row)] for row in range(self.rows))
        return frozenset(text for row, text in enumerate(as_read) if correct[row] == scored[row] == len(text.answer))

    @property
    def is_of_harness(self) -> bool:
        """Whether its publisher says that its rows are the requests of lm-evaluation-harness."""
        return self.scorer == TOKENS and self.dataset in (HARNESS_DATASET, TEXTS_DATASET)

    @property
    def shown_metrics(self) -> dict[str, float]:
        """The metrics for people, without any that they would take for a benchmark's own."""
        if self.drafts:
            return {"certified_texts": float(len(self.certified_texts))}
        if self.is_of_harness:  # its perplexity and accuracy are over the tokens of right and wrong choices alike
            return {"log_likelihood": self.metrics["log_likelihood"]}
        if self.scorer == TOKENS:
            return {name.replace("accuracy", "token_accuracy"): value for name, value in self.metrics.items()}
        return self.metrics

    @property
    def depends_on_version(self) -> bool:
        """Whether the formulas of the other version give other metrics."""
        if self.scorer != REGRESSION:
            return False
        other = replace(self, version=2 if self.version == 1 else 1)
        return repr(other.metrics) != repr(self.metrics)  # as text, NaN equals NaN


class ScoreStatement(NamedTuple):
    """An evaluation's parsed statement, not verified yet."""

    path: str
    document: dict[str, Any]
    evidence: AnyEvidence


def count_texts(scores: Iterable[Score]) -> int:
    """Return how many different texts these scores certify."""
    return len({text for score in scores for text in score.certified_texts})


def name_statement(task_id: bytes, is_local: bool = False) -> str:
    """Return the path of an evaluation's statement. Hex digits are no name that a loader searches for."""
    return f"{FOLDER}/{LOCAL_PREFIX if is_local else ''}{task_id[:8].hex()}.json"


def name_results(statement_path: str) -> str:
    """Return the path of the results that belong to a statement."""
    return statement_path.removesuffix(".json") + ".bin"


def name_texts(statement_path: str) -> str:
    """Return the path of the generated texts that belong to a statement."""
    return statement_path.removesuffix(".json") + ".jsonl"


def list_statements(paths: Iterable[str]) -> list[str]:
    """Return the statements among a folder's paths, sorted. Raises `InvalidCertificate` for too many."""
    statements = sorted(filter(STATEMENT_PATH.fullmatch, paths))
    require(len(statements) <= MAX_EVALUATIONS, f"the folder has more than {MAX_EVALUATIONS} evaluations")
    return statements


def encode_score(score: Score, evidence: AnyEvidence) -> bytes:
    """Return the text of a score's statement. Raises `InvalidCertificate` if it exceeds the limits of its readers."""
    document = _build_document(score)
    document["predicate"]["evidence"] = b64encode(encode(evidence)).decode()
    text = json.dumps(document, indent=1).encode() + b"\n"
    split_statement(text, score.task.is_local)
    return text


def render_score(score: Score) -> dict[str, Any]:
    """Return a score as JSON. A metric that is not finite is null."""
    spec = score.task.spec
    return {
        "task": show_hash(score.task.id),
        "program": show_hash(spec.program),
        "weights": show_hash(score.weights_root),
        "data": show_hash(spec.data.root),
        "rows": score.rows,
        "scorer": score.scorer,
        "metrics": {name: value if math.isfinite(value) else None for name, value in score.metrics.items()},
    }


def _build_document(score: Score) -> dict[str, Any]:
    predicate = {"score": render_score(score), "stated": {"dataset": score.dataset}, **build_claims(score.certified)}
    return {
        "_type": STATEMENT_TYPE,
        "subject": _build_subject(score.path, score.results),
        "predicateType": _choose_type(score),
        "predicate": predicate,
    }


def _choose_type(score: Score) -> str:
    if score.certified.chain is None:
        return LOCAL_PREDICATE_TYPE
    if score.certified.has_deep_program:
        return DEEP_PREDICATE_TYPE
    return SKIP_PREDICATE_TYPE if score.certified.chain.has_skips else PREDICATE_TYPES[score.version]


def _build_subject(statement_path: str, results: bytes) -> list[dict[str, Any]]:
    return [{"name": name_results(statement_path), "digest": {"sha256": sha256(results).hexdigest()}}]


def read_statement(folder: Path, path: str) -> ScoreStatement:
    """Parse the statement at a path of a stranger's folder. Raises `InvalidCertificate`."""
    is_local = path.startswith(f"{FOLDER}/{LOCAL_PREFIX}")
    document, evidence = split_statement(read_file(folder, path, MAX_BYTES), is_local)
    known_types = (*PREDICATE_TYPES.values(), SKIP_PREDICATE_TYPE, DEEP_PREDICATE_TYPE, LOCAL_PREDICATE_TYPE)
    is_known = document.keys() == STATEMENT_KEYS and document["predicateType"] in known_types
    if not is_known:
        raise NotChecked(f"it is not of type {PREDICATE_TYPE} to v4; a later release of Solvent may read it")
    require(path == name_statement(evidence.task, is_local), "it is not named after its task")
    return ScoreStatement(path, document, evidence)


def verify_score(
    folder: Path, statement: ScoreStatement, model: Mapping[str, Leaf], budget: ProgramBudget | None = None
) -> Score:
    """Verify a statement against a folder's results and its ``model``'s leaves. Raises `InvalidCertificate`.

    The caller must trust the evidence's chain.
    """
    document = statement.document
    results = read_file(folder, name_results(statement.path), MAX_RESULTS_BYTES)
    is_unchanged = document["subject"] == _build_subject(statement.path, results)
    require(is_unchanged, f"{name_results(statement.path)} was changed: its SHA-256 digest differs")
    match document["predicate"]:
        case {"score": {"scorer": str(scorer)}, "stated": {"dataset": str(dataset)}}:
            pass
        case _:
            scorer = dataset = ""
    require(scorer in COLUMNS and DATASET_NAME.fullmatch(dataset), "it names no valid scorer or dataset")
    score = prove_score(verify_tasks(statement.evidence, budget), scorer, results, model, dataset)
    if document["predicateType"] == PREDICATE_TYPE:
        score = replace(score, version=1)
    validate_claims(document, _build_document(score), "statement", score.task.is_local)
    return with_texts(folder, score)


def with_texts(folder: Path, score: Score) -> Score:
    """Add a folder's texts to their score, if it has any. Raises `InvalidCertificate` unless they are its rows."""
    path = name_texts(score.path)
    if not os.path.lexists(folder / path):
        return score
    require(score.scorer == TOKENS, f"its task scored no tokens, so {path} is not certified")
    return replace(score, drafts=prove_texts(read_file(folder, path), score.task.spec.data, path))


def prove_score(certified: Certified, scorer: str, results: bytes, model: Mapping[str, Leaf], dataset: str) -> Score:
    """Prove results and a model's leaves into a task's final root and checkpoints. Raises `InvalidCertificate`."""
    task = certified.last
    spec = task.spec
    rows = spec.data.sample_count
    require(bool(model), "the folder has no tensor that an evaluation can have read")
    require(is_evaluation(spec.scalar_names) and spec.mode == tasks.EXACT, "its task is not an exact evaluation")
    is_one_pass = rows > 0 and spec.first_step == 0 and spec.steps == count_steps(rows, spec.data.batch_size)
    require(is_one_pass and spec.data.order_seed == ORDER_SEED, "its task is not one pass over its data, in order")
    require(segment_count(spec) <= MAX_SEGMENTS + 1, f"its task has more than {MAX_SEGMENTS} segments")
    width, surplus = divmod(len(results), CELL_BYTES * rows * len(COLUMNS[scorer]))
    has_shape = not surplus and (width == 1 or (width > 1 and scorer == REGRESSION))
    require(has_shape and rows * width <= MAX_CELLS, "its results do not have the shape of its task's tables")

    score = Score(certified, scorer, results, compute_weights_root(model), dataset)
    states = _States(model, score.tables, rows, width)
    require(
        states.compute_root(rows) == task.task.final_root,
        f"task {show_hash(task.id)} evaluated other weights than the folder's, or gave other results",
    )
    for number, root in enumerate(task.checkpoints or ()):
        done = min(number * spec.checkpoint_interval * spec.data.batch_size, rows)
        require(states.compute_root(done) == root, f"checkpoint {number} of its task has other weights or results")
    return score


def compute_weights_root(model: Mapping[str, Leaf]) -> bytes:
    """Return the root of a state that has only a model's tensors."""
    return state_tree((name, *model[name]) for name in sorted(model)).root


class _States:
    """The states of an evaluation between its segments. Whatever they share is hashed once."""

    def __init__(self, model: Mapping[str, Leaf], tables: Mapping[str, bytes], rows: int, width: int) -> None:
        self._shape = (rows, width)
        self._tables = tables
        self._filled = {name: chunk_leaves(table) for name, table in tables.items()}
        self._empty = chunk_leaves(bytes(CELL_BYTES * rows * width))
        self._constant = {name: state_leaf(name, *leaf) for name, leaf in model.items()}
        self._constant[TRACE] = state_leaf(TRACE, "f32", (), tensor_root(bytes(CELL_BYTES)))

    def compute_root(self, done: int) -> bytes:
        """Return the root of the state in which the first ``done`` rows have their results."""
        leaves = self._constant | {DONE: state_leaf(DONE, "i32", (), tensor_root(struct.pack("<i", done)))}
        for column in self._tables:
            name = TABLE_PREFIX + column
            leaves[name] = state_leaf(name, "f32", self._shape, self._hash_table(column, done))
        return root_of_joined(b"".join(leaves[name] for name in sorted(leaves)))

    def _hash_table(self, column: str, done: int) -> bytes:
        full_chunks, filled_bytes = divmod(CELL_BYTES * done * self._shape[1], CHUNK_BYTES)
        chunk = self._tables[column][full_chunks * CHUNK_BYTES : (full_chunks + 1) * CHUNK_BYTES]
        before = self._filled[column][: full_chunks * HASH_BYTES]
        boundary = chunk_leaves(chunk[:filled_bytes].ljust(len(chunk), b"\0")) if chunk else b""
        after = self._empty[(full_chunks + 1) * HASH_BYTES :]
        return root_of_joined(before + boundary + after)

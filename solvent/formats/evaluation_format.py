"""The state of an evaluation: an ordinary task that has no optimizer, and writes each row's results into tables.

Besides the model's tensors, which no step changes, the state has `DONE`, `TRACE`, and one float32 table of shape
(rows, width) for each column of its scorer. Step ``s`` fills the places from ``s * batch_size`` on, so the tables are
in the order in which the task reads its rows. The last batch wraps around, and its surplus is dropped.
"""

from __future__ import annotations

from collections.abc import Sequence

from solvent.runtime.trees import hash_tagged

DONE = "eval.done"
"""The number of rows that have their results."""
TRACE = "eval.trace"
"""A running checksum of values that no table stores. Without it, the states inside a segment would follow from the
published tables, and a verifier could compute its witness without a replay."""
KEEP = "eval.keep"
"""The step scalar that is 0 where a segment ends, which resets `TRACE`. So every checkpoint follows from the tables."""
TABLE_PREFIX = "result."
ORDER_SEED = hash_tagged(b"solvent:order", b"recorded")
"""The order of every evaluation's rows, which is that of recordings. A program that skips padding fits only its own
batches, so its submitter must not choose others."""

CLASSIFICATION = "classification"
REGRESSION = "regression"
TOKENS = "tokens"
COLUMNS = {
    CLASSIFICATION: ("label", "loss", "predicted"),
    REGRESSION: ("predicted", "target"),
    TOKENS: ("correct", "log_likelihood", "tokens"),
}
"""The columns of each scorer, sorted. Only those of a regression can be wider than one number."""

MIN_STEPS = 2
"""A segment of one step has no inner state to witness."""
MAX_SEGMENTS = 128
MAX_CELLS = 1_000_000
"""The most numbers in one table. Every step rewrites the tables, and a reader rehashes them for every checkpoint."""


def is_evaluation(scalar_names: Sequence[str]) -> bool:
    """Return whether a task with these step scalars declares itself an evaluation."""
    return KEEP in scalar_names


def count_steps(rows: int, batch_size: int) -> int:
    """Return the number of steps that evaluate every row."""
    return max(-(-rows // batch_size), MIN_STEPS)

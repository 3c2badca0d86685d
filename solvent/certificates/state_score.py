"""The score in an evaluation's final state file, proven into the task's settled root.

A node runs this module as a child process for `tasks_score`, so that no file of a solver or table of a submitter can
stall it or exhaust its memory. The arguments are the file, the root in hex and the number of rows. It prints the score
as JSON, or ``null`` if the file does not hold one.
"""

from __future__ import annotations

import json
import math
import struct
import sys
from pathlib import Path
from typing import Any

from solvent.certificates.evidence import require
from solvent.certificates.metrics import compute_metrics
from solvent.certificates.parsing import parse_object
from solvent.certificates.weights import LENGTH_BYTES, METADATA, Leaf
from solvent.formats.evaluation_format import COLUMNS, DONE, MAX_CELLS, REGRESSION, TABLE_PREFIX
from solvent.formats.state_files import LISTING, MAX_LISTING_BYTES, Listing
from solvent.runtime.codec import decode
from solvent.runtime.commitments import element_count, state_tree, tensor_root
from solvent.runtime.errors import SolventError
from solvent.text.terminal import print_line

MALFORMED = (SolventError, LookupError, TypeError, ValueError, AttributeError, OverflowError, struct.error)
"""What reading a file raises if a field is missing, or has another type or size than it should."""


def score_state(content: bytes, final_root: bytes, rows: int) -> dict[str, Any] | None:
    """Return the ``scorer`` and ``metrics`` of a full or partial state file. A metric that is not finite is None.

    The result is None unless the file hashes to ``final_root``, and has a scorer's tables for all ``rows``.
    """
    try:
        leaves, tensors = _read_state(memoryview(content))
        root = state_tree((name, *leaves[name]) for name in sorted(leaves)).root
        require(root == final_root, "the file has another state")
        scorer = _find_scorer(leaves, rows)
        names = {column: TABLE_PREFIX + column for column in COLUMNS[scorer]}
        columns = {column: _read_floats(leaves[name], tensors[name]) for column, name in names.items()}
        metrics = compute_metrics(scorer, columns, rows)
    except MALFORMED:
        return None
    finite = {name: value if math.isfinite(value) else None for name, value in metrics.items()}
    return {"scorer": scorer, "metrics": finite}


def _read_state(content: memoryview) -> tuple[dict[str, Leaf], dict[str, memoryview]]:
    """Return the leaves of all tensors, and the bytes of those that the file has."""
    start = LENGTH_BYTES + int.from_bytes(content[:LENGTH_BYTES], "little")
    header = parse_object(bytes(content[LENGTH_BYTES:start]), "the header")
    header.pop(METADATA, None)
    tensors = {}
    for name, entry in header.items():
        begin, end = entry["data_offsets"]
        tensors[name] = content[start + begin : start + end]
    require(sum(map(len, tensors.values())) <= len(content), "overlapping tensors would be hashed many times")

    leaves = {}
    if LISTING in tensors:
        listing: Listing = decode(bytes(tensors.pop(LISTING)), Listing, MAX_LISTING_BYTES)
        leaves = {omitted.name: Leaf(omitted.dtype, omitted.shape, omitted.root) for omitted in listing.tensors}
    for name, data in tensors.items():
        leaves[name] = Leaf(header[name]["dtype"].lower(), tuple(header[name]["shape"]), tensor_root(data))
    return leaves, tensors


def _find_scorer(leaves: dict[str, Leaf], rows: int) -> str:
    """Return the scorer whose tables a state has. They must be complete, and of the size that a certificate allows."""
    tables = {name.removeprefix(TABLE_PREFIX): leaf for name, leaf in leaves.items() if name.startswith(TABLE_PREFIX)}
    scorer = {columns: scorer for scorer, columns in COLUMNS.items()}[tuple(sorted(tables))]
    width = tables["target"].shape[1] if scorer == REGRESSION else 1
    require(0 < rows * width <= MAX_CELLS, "the tables are empty or too large")
    require({(leaf.dtype, leaf.shape) for leaf in tables.values()} == {("f32", (rows, width))}, "wrong shapes")
    require(leaves[DONE] == Leaf("i32", (), tensor_root(struct.pack("<i", rows))), "some rows have no results")
    return scorer


def _read_floats(table: Leaf, data: memoryview) -> tuple[float, ...]:
    """Raises ``struct.error`` if the bytes do not have the table's size."""
    return struct.unpack(f"<{element_count(table.shape)}f", data)


def main() -> None:
    """Score the file that the command line names."""
    path, final_root, rows = sys.argv[1:]
    score = score_state(Path(path).read_bytes(), bytes.fromhex(final_root), int(rows))
    print_line(json.dumps(score), is_prose=False)


if __name__ == "__main__":
    main()

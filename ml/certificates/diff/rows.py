"""Comparing the rows of two trainings."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterator

import numpy as np

from solvent.certificates.evidence import count, quote
from solvent.ml.certificates.diff.arrays import PIECE_VALUES, mark_differing, measure_gap
from solvent.ml.certificates.diff.report import Report, name_lacking, show_both
from solvent.ml.certificates.diff.samples import Sample, list_order
from solvent.ml.certificates.diff.trainings import Training
from solvent.ml.training.datasets.repeated_rows import RepeatedRows
from solvent.ml.training.updates import RECORDED_ORDER
from solvent.runtime.vm.job import DataSource, Field

ROUNDED_ROWS = (
    "Some rows differ only as by rounding. PyTorch may give other bits on another CPU, also in torch.randn: save the "
    "rows to a file, and load that in both runs."
)
DRAWN_ROWS = "A folder has only the rows that its batches had. Within an epoch, another shuffle picks other rows."
RECORDED_ROWS = (
    "Rows are numbered in the order of the recorded batches, not of your dataset. A sample counts again in each epoch."
)


def compare_rows(report: Report, a: Training, b: Training) -> None:
    """Report other fields, another number of rows, and which rows have other values or another order."""
    data_a, data_b = a.spec.data, b.spec.data
    has_same_layout = (data_a.fields, data_a.sample_count) == (data_b.fields, data_b.sample_count)
    if has_same_layout and data_a.root == data_b.root:
        return
    earlier_causes = len(report.causes)
    is_recorded = data_a.order_seed == data_b.order_seed == RECORDED_ORDER
    if a.samples is None or b.samples is None:
        _compare_layouts(report, data_a, data_b)
        lack = f"{name_lacking(a.rows, b.rows)} them"
        if has_same_layout:
            text = f"they have other values, or another order; {lack} (include_data), so no field or row can be named"
            report.add_cause("rows", text)
        else:
            report.uncompared.append(f"The values of the rows: {lack}.")
        return
    digests_a, digests_b = ([sample.digest for sample in samples] for samples in (a.samples, b.samples))
    is_moved = _has_moved(digests_a, digests_b)
    # How the same samples are padded and packed follows from their batches.
    has_same_samples = is_recorded and {*digests_a} == {*digests_b} and (is_moved or digests_a == digests_b)
    if not has_same_samples:
        _compare_layouts(report, data_a, data_b)
    if is_moved:
        _compare_moved(report, a.samples, b.samples, is_recorded)
    elif not has_same_samples:
        _compare_values(report, a, b)
    if len(report.causes) > earlier_causes and is_recorded:
        report.remarks.append(RECORDED_ROWS)


def _compare_layouts(report: Report, a: DataSource, b: DataSource) -> None:
    fields_a, fields_b = ({field.name: field for field in data.fields} for data in (a, b))
    for name in fields_a | fields_b:
        if fields_a.get(name) != fields_b.get(name):
            types = show_both(_show_type(fields_a.get(name)), _show_type(fields_b.get(name)))
            report.add_cause("rows", f"field {quote(name)} is {types}", field=name)
    if a.sample_count != b.sample_count:
        report.add_cause("rows", show_both(count(a.sample_count, "row"), f"{b.sample_count:,}"))


def _show_type(field: Field | None) -> str:
    return "absent" if field is None else f"{field.dtype}{list(field.shape)}"


def _has_moved(a: list[bytes], b: list[bytes]) -> bool:
    """Return whether a sample that both have is in another place."""
    return (Counter(a) & Counter(b)).total() > sum(map(bytes.__eq__, a, b))


def _compare_moved(report: Report, a: list[Sample], b: list[Sample], is_recorded: bool) -> None:
    """Report the samples that only one has, and whether the others are in the same order."""
    counts_a, counts_b = (Counter(sample.digest for sample in samples) for samples in (a, b))
    shared = counts_a & counts_b
    # A recording repeats samples, in each epoch and to fill a batch. So only those count that the other never has.
    allowed = Counter(dict.fromkeys(shared, len(a) + len(b))) if is_recorded else shared
    kept = []
    for folder, own, other in (("A", a, "B"), ("B", b, "A")):
        common, alone = _divide(own, allowed)
        kept.append(common)
        if alone:
            amount = count(len({sample.digest for sample in alone}) if is_recorded else len(alone), "row")
            text = f"{folder} has {amount} that {other} lacks; the first is its row {alone[0].row:,}"
            report.add_cause("rows", text, row=alone[0].row)
            report.remarks += [DRAWN_ROWS] * is_recorded
    moved = next((one for one, other in zip(*kept, strict=False) if one.digest != other.digest), None)
    if moved is not None:
        is_same = sum(map(len, kept)) == len(a) + len(b)
        rows = "the same rows" if is_same else f"the {count(len(shared), 'row')} that both have"
        repeats = "; some occur more often in one folder" if is_same and counts_a != counts_b else ""
        report.add_cause("order", f"{rows} are in another order, from A's row {moved.row:,} on{repeats}", row=moved.row)


def _divide(samples: list[Sample], allowed: Counter[bytes]) -> tuple[list[Sample], list[Sample]]:
    """Return the first occurrences of each digest, as many as are ``allowed``, and the other samples."""
    left = allowed.copy()
    common: list[Sample] = []
    alone: list[Sample] = []
    for sample in samples:
        left[sample.digest] -= 1
        (alone if left[sample.digest] < 0 else common).append(sample)
    return common, alone


def _compare_values(report: Report, a: Training, b: Training) -> None:
    """Report the first row that differs in each field that both have."""
    assert a.rows is not None
    assert b.rows is not None
    shared = min(a.spec.data.sample_count, b.spec.data.sample_count)
    orders = list_order(a.spec.data)[:shared], list_order(b.spec.data)[:shared]
    for field in a.spec.data.fields:
        if field in b.spec.data.fields:
            _compare_field(report, field.name, (a.rows[field.name], b.rows[field.name]), orders)


def _locate_rows(column: np.ndarray | RepeatedRows, order: np.ndarray) -> tuple[np.ndarray, np.ndarray]:
    """Return a field's stored rows, and which of them each sample in ``order`` is."""
    if isinstance(column, RepeatedRows):
        return column.rows, column.index[order].astype(np.int64)
    return column, order


def _compare_field(
    report: Report, name: str, arrays: tuple[np.ndarray, np.ndarray], orders: tuple[np.ndarray, np.ndarray]
) -> None:
    row_values = math.prod(arrays[0].shape[1:])
    piece_rows = max(PIECE_VALUES // max(row_values, 1), 1)
    (rows_a, stored_a), (rows_b, stored_b) = map(_locate_rows, arrays, orders)
    # Each pair of stored rows is compared once, however many epochs repeat it.
    _, firsts, pair_of_row = np.unique(stored_a * len(rows_b) + stored_b, return_index=True, return_inverse=True)

    def split() -> Iterator[tuple[np.ndarray, np.ndarray]]:
        for start in range(0, len(firsts), piece_rows):
            piece = firsts[start : start + piece_rows]
            yield rows_a[stored_a[piece]], rows_b[stored_b[piece]]

    marks = [mark_differing(a, b).reshape(len(a), row_values).any(1) for a, b in split()]
    differing = np.flatnonzero(np.concatenate(marks)[pair_of_row] if marks else [])
    if not len(differing):
        return
    first = int(differing[0])
    text = f"field {quote(name)} differs in {len(differing):,} of {count(len(orders[0]), 'row')}"
    gap = measure_gap(split())
    if gap is not None:
        text += f", {gap}"
        if gap.is_rounding:
            report.remarks.append(ROUNDED_ROWS)
    report.add_cause("rows", f"{text}; the first is row {first:,}", field=name, row=first)

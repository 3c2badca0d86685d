"""A recording as steps of packed rows, if trials show that these train as its batches do."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import chain

import numpy as np

from solvent.ml.capture.batches.arrangement import PACKING, Arrangement, Fields, Step, Trial, store, take_rows
from solvent.ml.capture.batches.packing import (
    LABELS,
    PackedRow,
    Packing,
    Span,
    build_pair_trial,
    choose_packing,
    choose_pair,
    list_spans,
    shorten,
)
from solvent.ml.capture.batches.probe import Probe
from solvent.ml.capture.batches.short_batches import LARGE_MODEL
from solvent.ml.capture.batches.trials import build_trials, is_affordable, run_trial
from solvent.ml.capture.user_step.objective import IGNORED
from solvent.ml.samples.recording import Recording, Update
from solvent.runtime.vm.plan import MAX_ORDER

CHANGES = frozenset({PACKING})


def pack(
    recording: Recording, probe: Probe, held_out: Sequence[Fields], int8: bool, max_lengths: int
) -> Arrangement | None:
    """Pack the sequences of each update into rows of up to ``max_lengths`` lengths; None if that changes the training.

    The longest row also holds any ``held_out`` sequence.
    """
    probe = replace(probe, passed=[])  # the caller's must not keep the trial of a packing that fails later
    chosen = choose_packing(recording.updates, probe, int8, max_lengths)
    if chosen is None:
        return None
    packing = _make_room(chosen, recording, held_out)
    rows_by_update = [packing.list_rows(update) for update in recording.updates]
    rows = list(chain.from_iterable(rows_by_update))
    has_several = len(chosen.lengths) > 1
    if has_several and len(rows) > MAX_ORDER:  # fewer lengths make fewer steps, and one needs no order
        return pack(recording, probe, held_out, int8, len(chosen.lengths) - 1)

    steps: list[list[Step]] = [[(row.weight, row.join) for row in update] for update in rows_by_update]
    of_updates = build_trials(probe, steps, dict.fromkeys(range(len(steps)), CHANGES), needs_each_kind=False)
    tried = {row.length for number in of_updates for row in rows_by_update[number]}
    of_rows = _build_row_trials(probe, [row for row in rows if row.length not in tried])
    trials = (*of_updates.values(), *of_rows)
    if not trials:  # the model is so large that none is affordable, but one must have sequences of real lengths
        trials = (build_pair_trial(choose_pair(recording.updates), chosen.is_sum),)
    if not of_updates and probe.parameter_count < LARGE_MODEL:
        fullest = max(range(len(steps)), key=lambda number: sum(len(row.spans) for row in rows_by_update[number]))
        shortened = _build_short_trial(packing, recording.updates[fullest])
        trials += (shortened,) if is_affordable(probe, shortened) else ()
    agrees = all(run_trial(probe, trial).agrees for trial in trials)
    # A task of one program must not depend on how many it might have had: a certificate does not say that.
    if has_several and (not agrees or len({row.length for row in rows}) == 1):
        return pack(recording, probe, held_out, int8, max_lengths=1)
    if not agrees:
        return None

    longest = max(row.length for row in rows)
    tokens = sum(span.length for row in rows for span in row.spans)
    return replace(
        store(recording, steps),
        is_packed=True,
        as_samples=lambda fields: _spread_over_rows(fields, longest),
        padding=1 - tokens / sum(row.length for row in rows),
        trials=(*trials, *probe.passed),
    )


def _make_room(packing: Packing, recording: Recording, held_out: Sequence[Fields]) -> Packing:
    """Return a packing in which some step's row is as long as any held-out sequence."""
    needed = _measure_longest(held_out)
    if not needed:
        return packing
    longest = _measure_longest([batch.fields for batch in recording.batches])
    if needed <= longest:
        return packing
    shorter = [length for length in packing.lengths if length < longest]  # so the longest sequence needs the last
    return replace(packing, lengths=(*shorter, max(packing.lengths[-1], needed)))


def _measure_longest(batches: Sequence[Fields]) -> int:
    return max((span.length for fields in batches for span in list_spans(fields)), default=0)


def _spread_over_rows(fields: Fields, length: int) -> Fields:
    """Give each sequence of a batch its own row."""
    rows = [PackedRow(fields, [span], length).join() for span in list_spans(fields)]
    # The empty row gives the fields their shapes even if the batch has no labelled sequence.
    empty = PackedRow(fields, [], length).join()
    return {name: np.concatenate([array[:0], *(row[name] for row in rows)]) for name, array in empty.items()}


def _build_short_trial(packing: Packing, update: Update) -> Trial:
    """Return a trial of an update with a few tokens of each sequence. It shows whether its rows are weighted right."""
    batches = tuple(replace(batch, fields=shorten(batch.fields)) for batch in update.batches)
    length = max(batch.fields[LABELS].shape[1] for batch in batches)
    rows = replace(packing, lengths=(length,)).list_rows(replace(update, batches=batches))
    recorded = [(batch.weight, batch.fields) for batch in batches]
    return Trial(CHANGES, recorded, [(row.weight, row.join()) for row in rows])


def _build_row_trials(probe: Probe, rows: Sequence[PackedRow]) -> Iterator[Trial]:
    """Yield a trial of one row for each length, where that is affordable: a model may treat some lengths differently.

    Only the row's last sequence keeps its labels, so the other side is one recorded row, and neither needs a weight.
    All the other sequences come before it, and would change it.
    """
    for length in sorted({row.length for row in rows if row.spans}):
        row = min((row for row in rows if row.length == length and row.spans), key=_rank)
        *earlier, last = row.spans
        packed = row.join()
        packed[LABELS][:, : sum(span.length for span in earlier)] = IGNORED
        trial = Trial(CHANGES, [(1.0, _isolate(last))], [(1.0, packed)])
        if is_affordable(probe, trial):
            yield trial


def _rank(row: PackedRow) -> tuple[bool, int]:
    """Prefer a row of several sequences, whose last comes from a narrow batch."""
    return len(row.spans) == 1, row.spans[-1].fields[LABELS].shape[1]


def _isolate(span: Span) -> Fields:
    """Return the row that has a sequence, as it was recorded but without any other's labels."""
    batch = take_rows(span.fields, [span.row])
    labels = np.full_like(batch[LABELS], IGNORED)
    labels[0, span.start : span.start + span.length] = span.read(LABELS)
    return batch | {LABELS: labels}

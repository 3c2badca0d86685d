"""Choosing how a recording's batches are padded and filled, and listing the steps that result."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TypeVar

from solvent.ml.capture.batches.arrangement import (
    FILLING,
    PADDING,
    Change,
    Fields,
    Step,
    Trial,
    count_elements,
    count_rows,
)
from solvent.ml.capture.batches.padding import Padding, choose_padding, observe_padding
from solvent.ml.capture.batches.partial_batches import Filling, choose_filling
from solvent.ml.capture.batches.probe import Probe
from solvent.ml.capture.graph.builder import Shape
from solvent.ml.samples.recording import Recording

Form = TypeVar("Form")


@dataclass(frozen=True)
class PaddingPlan:
    """How fields are padded to their ``shapes``, and how short batches are filled to ``batch_size`` rows."""

    shapes: Mapping[str, Shape]
    batch_size: int
    padding: Padding
    is_padding_checked: bool
    """Whether a probe has confirmed the padding. If not, it is only what the batches suggest."""
    fillings: Mapping[tuple[bool, bool], Filling | None]
    """The filling for each `_kind` of short batch. Without one, a batch keeps its rows."""
    doubted: frozenset[Change]
    """The changes that are right at the present weights, but not at all others."""

    def without(self, change: Change) -> PaddingPlan:
        """Return the plan in which batches keep their lengths, or their rows."""
        doubted = self.doubted - {change}
        if change == PADDING:
            return replace(self, shapes={}, padding=Padding({}, {}), doubted=doubted)
        return replace(self, fillings={}, doubted=doubted)

    def makes_changes_of(self, trial: Trial) -> bool:
        """Return whether a trial is of changes that this plan has not done `without`."""
        lacks_padding = PADDING in trial.changes and not self.shapes
        return not lacks_padding and not (FILLING in trial.changes and not self.fillings)

    def find_filling(self, fields: Fields) -> Filling | None:
        """Return how a batch is filled; None if it keeps its rows."""
        rows = count_rows(fields)
        return None if rows == self.batch_size else self.fillings.get(_kind(rows, self.batch_size))

    def count_shapes(self, batches: Sequence[Fields]) -> tuple[int, int]:
        """Return how many shapes the steps of these batches have, and how many if their rows are not counted."""
        shapes = set()
        for fields in batches:
            rows = self.batch_size if self.find_filling(fields) else count_rows(fields)
            lengths = frozenset((name, self.shapes.get(name, array.shape[1:])) for name, array in fields.items())
            shapes.add((rows, lengths))
        return len(shapes), len({lengths for _, lengths in shapes})


@dataclass
class ChangedUpdates:
    """The updates whose batches `list_steps` has changed, each as often as it has such a batch. Mutable."""

    padded: list[int] = field(default_factory=list)
    filled: list[int] = field(default_factory=list)

    def list_by_update(self) -> dict[int, frozenset[Change]]:
        """Return the changes of each update that has any."""
        changes: dict[int, frozenset[Change]] = {}
        for change, numbers in ((PADDING, self.padded), (FILLING, self.filled)):
            for number in numbers:
                changes[number] = changes.get(number, frozenset()) | {change}
        return changes


def plan_padding(
    batches: Sequence[Fields], shapes: Mapping[str, Shape], probe: Probe | None, may_weigh: bool
) -> PaddingPlan:
    """Choose the padding and the fillings that keep the loss and its gradients, as far as the ``probe`` finds any."""
    size = max(map(count_rows, batches))
    doubted = set[Change]()
    checked_padding = None
    if probe and shapes:
        checked_padding, is_doubted = _choose_form(partial(choose_padding, batches, shapes), probe)
        if is_doubted:
            doubted.add(PADDING)
    padding = checked_padding or observe_padding(batches, shapes)

    fillings: dict[tuple[bool, bool], Filling | None] = {}
    if probe:
        fillings, is_doubted = _choose_fillings(batches, size, probe, may_weigh)
        if is_doubted:
            doubted.add(FILLING)
    return PaddingPlan(shapes, size, padding, bool(checked_padding), fillings, frozenset(doubted))


def _choose_form(choose: Callable[[Probe], Form | None], probe: Probe) -> tuple[Form | None, bool]:
    """Return a form that is right at every point, or else at the present weights, and whether it is the latter."""
    form = choose(probe)
    if form is not None or not probe.generic_weights:
        return form, False
    form = choose(probe.at_present_weights())
    return form, form is not None


def _choose_fillings(
    batches: Sequence[Fields], size: int, probe: Probe, may_weigh: bool
) -> tuple[dict[tuple[bool, bool], Filling | None], bool]:
    """Choose a filling for each `_kind` of short batch, and return whether one is right only at the present weights.

    The batch that is probed is the smallest of those with the most rows, since a single row shows little.
    """
    ranked = sorted(batches, key=lambda fields: (-count_rows(fields), count_elements(fields)))
    full = ranked[0]
    short = {_kind(count_rows(fields), size): fields for fields in reversed(ranked) if count_rows(fields) < size}
    fillings = {}
    has_doubted = False
    for kind, fields in short.items():
        fillings[kind], is_doubted = _choose_form(partial(choose_filling, fields, full, may_weigh=may_weigh), probe)
        has_doubted |= is_doubted
    return fillings, has_doubted


def _kind(rows: int, size: int) -> tuple[bool, bool]:
    """Return what decides how a batch can be filled: whether repeating it does, and whether it may be pairs."""
    return size % rows == 0, rows % 2 == 0


def list_steps(recording: Recording, plan: PaddingPlan) -> tuple[list[list[Step]], ChangedUpdates]:
    """Return the steps of each update, and which updates are changed."""
    padding = plan.padding
    updates: list[list[Step]] = []
    changes = ChangedUpdates()
    for number, update in enumerate(recording.updates):
        update_steps: list[Step] = []
        for batch in update.batches:
            fields = batch.fields
            steps: list[Step] = [(1.0, partial(dict, fields))]
            if filling := plan.find_filling(fields):
                steps = filling.apply(fields, plan.batch_size)
                changes.filled.append(number)
            update_steps += [(batch.weight * weight, partial(_padded, padding, make)) for weight, make in steps]
            if any(fields[name].shape[1:] != shape for name, shape in padding.shapes.items()):
                changes.padded.append(number)
        updates.append(update_steps)
    return updates, changes


def _padded(padding: Padding, make: Callable[[], Fields]) -> Fields:
    return padding.apply(make())

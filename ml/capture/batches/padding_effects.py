"""Which updates differ from PyTorch's because their batches are padded or filled, and the notes that say so."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import ExitStack

from torch import Tensor, nn
from torch.nn.modules.batchnorm import _BatchNorm

from solvent.ml.capture.batches.arrangement import (
    DROP_LAST,
    FILLING,
    PADDING,
    Change,
    Fields,
    Trial,
    count_rows,
    describe_changes,
    show_gap,
)
from solvent.ml.capture.batches.packing import TOKENS
from solvent.ml.capture.batches.padding import Padding
from solvent.ml.capture.batches.padding_plan import ChangedUpdates, PaddingPlan
from solvent.ml.capture.batches.probe import Probe
from solvent.ml.capture.batches.trials import Finding, run_trial
from solvent.ml.samples.recording import Recording
from solvent.ml.training.program_limit import ProgramLimit

PADDED = (
    "{names} padded to the longest of all batches, which {effect}: make the model ignore padding, as with an attention "
    "mask, or pad all batches to one length."
)
REPEATED = (
    "{count:,} of {total:,} batches have fewer than {size:,} rows, which are repeated: the gradients are the same, but "
    f"batch norm's running variance differs; {DROP_LAST} leaves them out."
)
FILLED = (
    "{count:,} of {total:,} batches have fewer than {size:,} rows, and the rows that fill them may change the loss "
    f"at other weights or in some batches; {DROP_LAST} leaves them out."
)
BUFFERED = (
    "{count:,} of {total:,} batches have fewer than {size:,} rows, and filling them may change the buffer {name}, "
    f"which the model writes to; {DROP_LAST} leaves them out."
)
KEPT_SHAPES = "The batches cannot keep their {count:,} shapes, because {reason}."
FEWER_LENGTHS = "The pad_to_multiple_of of a tokenizer or a collator makes them fewer."
DIFFERS = "This training {verb} from PyTorch's in {count:,} of {total:,} updates, because of {causes}."
GAP = "In trials at your weights or perturbed ones, that changes an update's gradient by up to {}."
FEW_VALUES = 16
"""Repeating the n values of a channel lowers their unbiased variance by up to 1/n. Fewer than these are refused."""


class PaddingEffects:
    """What a `PaddingPlan` does to a training. Mutable: `add_findings` completes it."""

    def __init__(
        self, recording: Recording, plan: PaddingPlan, changes: ChangedUpdates, probe: Probe | None, limit: ProgramLimit
    ) -> None:
        self._recording = recording
        self._limit = limit
        self._plan = plan
        self._changes = changes
        self._probe = probe
        self._is_padding_right = plan.is_padding_checked and not plan.padding.changes_buffers
        # The updates that each change is taken to make wrong.
        self._wrong = {
            PADDING: set[int]() if self._is_padding_right else set(changes.padded),
            FILLING: set[int](),
        }
        # The changes that were right where they were chosen, but may be wrong in any update that has them.
        self._doubted = set(plan.doubted)
        self._filling_note = ""
        self._is_filling_refused = False
        self._gap = 0.0

    def add_findings(self, probe: Probe, trials: Mapping[int, Trial], findings: Mapping[int, Finding]) -> None:
        """Take in the results of the ``trials``, by the number of their update."""
        self._gap = max((finding.gap for finding in findings.values()), default=0.0)
        # A single change shows its fault first, and then explains that of an update with two.
        for number in sorted(findings, key=lambda number: len(trials[number].changes)):
            if not findings[number].agrees:
                self._explain_failure(probe, number, trials[number])
        if self._changes.filled:
            self._judge_filling(probe)

    def _explain_failure(self, probe: Probe, number: int, trial: Trial) -> None:
        is_explained = any(change in self._doubted or number in self._wrong[change] for change in trial.changes)
        has_trusted_filling = number in self._changes.filled and FILLING not in self._doubted
        if not is_explained:
            self._doubted |= trial.changes
        elif has_trusted_filling and not _is_filling_right(probe, trial, self._plan.padding):
            self._doubted.add(FILLING)

    def _judge_filling(self, probe: Probe) -> None:
        """Even rows that change no gradient may change the model's buffers."""
        filled = self._changes.filled
        if FILLING in self._doubted:
            self._filling_note = self._describe_short(FILLED, filled)
            self._is_filling_refused = True
        elif _list_running_norms(probe.model):
            self._filling_note = self._describe_short(REPEATED, filled)
            self._wrong[FILLING].update(filled)
            batches = (batch.fields for number in filled for batch in self._recording.updates[number].batches)
            self._is_filling_refused = _normalizes_few_values(probe, min(batches, key=count_rows))
        elif probe.written_buffers:
            self._filling_note = self._describe_short(BUFFERED, filled, name=min(probe.written_buffers))
            self._doubted.add(FILLING)

    @property
    def inexact(self) -> frozenset[int]:
        """The updates that differ from PyTorch's, or may."""
        return frozenset(self._find_inexact(PADDING) | self._find_inexact(FILLING))

    def list_inexact_changes(self) -> list[Change]:
        """Return the changes that make an update `inexact`."""
        return [change for change in (FILLING, PADDING) if self._find_inexact(change)]

    def _find_inexact(self, change: Change) -> set[int]:
        if change not in self._doubted:
            return self._wrong[change]
        changed = self._changes.padded if change == PADDING else self._changes.filled
        return self._wrong[change].union(changed)

    def describe_difference(self) -> str:
        """Say how many updates are `inexact`, why, and by how much."""
        if not self.inexact:
            return ""
        causes, _ = describe_changes(self.list_inexact_changes())
        is_shown = bool(self._wrong[FILLING] or (self._wrong[PADDING] and self._probe))
        verb = "differs" if is_shown and not self._doubted else "may differ"
        total = len(self._recording.updates)
        difference = DIFFERS.format(verb=verb, count=len(self.inexact), total=total, causes=causes)
        return f"{difference} {GAP.format(show_gap(self._gap))}" if self._gap else difference

    def list_notes(self) -> tuple[str, ...]:
        """Return a note for each cause of a difference, which says what would remove it."""
        return tuple(filter(None, [self.describe_padding(), self._filling_note]))

    def list_refusals(self) -> tuple[str, ...]:
        """Return those of `list_notes` whose cause changes gradients or outputs, or could not be checked."""
        padding = self.describe_padding() if self._changes.padded else ""
        filling = self._filling_note if self._is_filling_refused else ""
        return tuple(filter(None, [padding, filling]))

    def describe_padding(self) -> str:
        """Return the note on padding; empty if it changes nothing."""
        plan = self._plan
        if not plan.shapes or (self._is_padding_right and PADDING not in self._doubted):
            return ""
        if plan.padding.changes_buffers:
            effect = "changes the model's buffers"
        elif plan.is_padding_checked:
            effect = "may change the loss at other weights or in some batches"
        elif self._probe:
            effect = "changes the loss"
        else:
            effect = "may change the loss"
        verb = "are" if len(plan.shapes) > 1 else "is"
        sentences = [PADDED.format(names=f"{', '.join(plan.shapes)} {verb}", effect=effect)]
        if obstacle := self._describe_limit(PADDING):
            is_advisable = self._limit is ProgramLimit.NONE and any(name.endswith(TOKENS) for name in plan.shapes)
            sentences += [obstacle, FEWER_LENGTHS] if is_advisable else [obstacle]
        return " ".join(sentences)

    def _describe_limit(self, change: Change) -> str:
        """Say why the task cannot do without a change; empty if the limit on its programs is not the reason."""
        counts = self._plan.without(change).count_shapes([batch.fields for batch in self._recording.batches])
        return "" if self._limit.allows(*counts) else KEPT_SHAPES.format(count=counts[0], reason=self._limit.reason)

    def _describe_short(self, template: str, short: Sequence[int], **details: str) -> str:
        total = len(self._recording.batches)
        note = template.format(count=len(short), total=total, size=self._plan.batch_size, **details)
        return f"{note} {self._describe_limit(FILLING)}".strip()


def _is_filling_right(probe: Probe, trial: Trial, padding: Padding) -> bool:
    """Repeat a trial with both sides padded: wrong padding would explain any gap, and hide a second cause."""
    padded = [(weight, padding.apply(fields)) for weight, fields in trial.recorded]
    return run_trial(probe, Trial(frozenset({FILLING}), padded, trial.stored)).agrees


def _normalizes_few_values(probe: Probe, fields: Fields) -> bool:
    """Return whether a batch norm gets under `FEW_VALUES` of a channel from a batch. Each pixel of an image is one."""
    counts: list[int] = []

    def count(norm: _BatchNorm, _: object, output: Tensor) -> None:
        counts.append(output.numel() // norm.num_features)

    with ExitStack() as stack:
        for norm in _list_running_norms(probe.model):
            stack.enter_context(norm.register_forward_hook(count))
        probe.at_present_weights().measure(fields)
    return min(counts, default=FEW_VALUES) < FEW_VALUES


def _list_running_norms(model: nn.Module) -> list[_BatchNorm]:
    norms = (layer for layer in model.modules() if isinstance(layer, _BatchNorm))
    return [norm for norm in norms if norm.training and norm.track_running_stats]

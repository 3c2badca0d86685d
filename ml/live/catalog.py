"""`Catalog`: the programs that a live training has compiled, and which of them a batch needs."""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

import torch
from torch import Tensor

from solvent.ml.backend.objects.optimizer_state import read_optimizer_state
from solvent.ml.capture.optim.initial_state import ParameterState
from solvent.ml.capture.optim.updates import MOMENTUM
from solvent.ml.live.compiling import Compiled, Variant, compile_first, compile_further
from solvent.ml.live.journal import Journal
from solvent.ml.live.scalars import CYCLED, describe_options, read_momenta
from solvent.ml.live.terms import LiveBatch, LiveSetup, StepRefused
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.updates import ENDS

FIRST_FOLDER = "first"
"""In a journal's folder, the bundle of its first program. It has the first weights and the model's files."""


class Catalog:
    """Compiles each program once. Mutable.

    Once a step has accumulated, changed the momentum or skipped a parameter, all later programs allow for that. So
    they follow from the journal, and a resumed training has those of an uninterrupted one.
    """

    def __init__(self, setup: LiveSetup, journal: Journal) -> None:
        self._setup = setup
        self._journal = journal
        self._compiled: dict[Hashable, Compiled] = {}
        self._first_buffers = {name: buffer.detach().clone() for name, buffer in setup.model.named_buffers()}
        self.first = Bundle.open(journal.folder / FIRST_FOLDER) if journal.facts else None
        self._skippable = frozenset(name for program in journal.programs for name in program.skippable)
        self._accumulates = False
        self._has_scheduled_momentum = False
        for program in journal.programs:
            self.note_used(program.scalar_names)

    def note_used(self, scalar_names: tuple[str, ...]) -> None:
        """Note that a step has run a program with these step scalars."""
        self._accumulates |= ENDS in scalar_names
        self._has_scheduled_momentum |= MOMENTUM in scalar_names

    def find(self, batch: LiveBatch, count: int, updates: int) -> Compiled:
        """Return the program for a batch in an update of ``count``, after so many ``updates``."""
        optimizer = self._setup.optimizer
        accumulates = self._accumulates or count > 1 or batch.weight != 1
        momenta = read_momenta(optimizer)
        has_changed = momenta != self._journal.facts.get("momenta", momenta)
        is_scheduled = self._has_scheduled_momentum or has_changed or CYCLED in optimizer.param_groups[0]
        kinds = tuple([(name, array.shape, array.dtype) for name, array in batch.fields.items()])
        key = (batch.key, kinds, batch.clip_norm, accumulates, is_scheduled, describe_options(optimizer))
        if (compiled := self._compiled.get(key)) is None:
            variant = Variant(accumulates, is_scheduled, self._skippable, {})
            with batch.compiling():
                if self.first is None:
                    compiled = self._compile(batch, variant)
                else:
                    compiled = self._compile_further(batch, variant, updates)
            self._compiled[key] = compiled
        return compiled

    def _compile(self, batch: LiveBatch, variant: Variant) -> Compiled:
        setup = self._setup
        carried = read_optimizer_state(setup.model, setup.optimizer)
        with _using_buffers(setup.model, self._first_buffers):
            folder = self._journal.folder / FIRST_FOLDER
            compiled, first = compile_first(setup, batch, replace(variant, carried=carried), folder)
        self.first = first
        self._first_buffers = {}
        self._journal.facts |= {
            "momenta": read_momenta(setup.optimizer),
            "earlier": {name: [state.updates, state.eta] for name, state in carried.items()},
            "trained": sorted(compiled.trained),
            "always_updated": sorted(compiled.always_updated),
            "conditional": sorted(compiled.conditional),
        }
        return compiled

    def _compile_further(self, batch: LiveBatch, variant: Variant, updates: int) -> Compiled:
        """Compile again if the program updates other parameters than the first, which must then count their updates."""
        assert self.first is not None
        facts = self._journal.facts
        always_updated = frozenset(facts["always_updated"])
        conditional = frozenset(facts["conditional"])
        skippable = variant.skippable
        while True:
            carried = _carry(facts["earlier"], skippable & always_updated, updates)
            own = replace(variant, skippable=skippable, carried=carried)
            compiled = compile_further(self._setup, batch, own, self.first.halves)
            if changed := sorted(compiled.trained.symmetric_difference(facts["trained"])):
                when = "now" if changed[0] in compiled.trained else "no longer"
                raise StepRefused(
                    f"{changed[0]} is {when} trained, but all steps of a task train the same parameters: certify each "
                    "phase in a folder of its own"
                )
            others = (compiled.always_updated ^ always_updated) | (compiled.conditional ^ conditional)
            if others <= skippable:
                break
            skippable |= others
        if skippable != self._skippable:
            self._skippable = skippable
            self._compiled.clear()
        return compiled


def _carry(earlier: Mapping[str, Any], counting: frozenset[str], updates: int) -> dict[str, ParameterState]:
    """Return each parameter's ``earlier`` updates. Those that begin ``counting`` have had this task's too."""
    carried = {name: ParameterState(count, eta=eta) for name, (count, eta) in earlier.items()}
    for name in counting:
        state = carried.get(name, ParameterState())
        carried[name] = state._replace(updates=state.updates + updates)
    return carried


@contextmanager
def _using_buffers(model: torch.nn.Module, values: Mapping[str, Tensor]) -> Iterator[None]:
    """Give a model's buffers other values in this block. A forward pass may have moved them before the first step."""
    present = [(buffer, buffer.data, values[name]) for name, buffer in model.named_buffers() if name in values]
    try:
        for buffer, _, value in present:
            buffer.data = value
        yield
    finally:
        for buffer, own, _ in present:
            buffer.data = own

"""The tiny task in parts, of which one continues the other."""

from __future__ import annotations

import dataclasses

from solvent.ml.capture.init.warm_start import inherit
from solvent.ml.training.hashing import compute_state_root
from solvent.ml.training.tensors import Tensors, layout_of
from solvent.runtime.codec import replace
from solvent.runtime.vm.check import check_program
from tests.scenarios.market import Market
from tests.scenarios.tiny import INTERVAL, STEPS, TinyTask, tiny_task

FIRST = 2 * INTERVAL
"""Steps that the first part does of the twelve."""


def first_part(salt: int = 0) -> TinyTask:
    """The beginning of the tiny task's schedule."""
    tiny = tiny_task(salt, audits=2)
    return dataclasses.replace(tiny, spec=replace(tiny.spec, steps=FIRST))


def last_part(market: Market, base: bytes, salt: int = 0, **changes: object) -> TinyTask:
    """The rest of it."""
    tiny = tiny_task(salt, audits=1)
    start = market.task(base).final_root
    part = {"init_program": b"", "base": base, "start": start, "first_step": FIRST, "steps": STEPS - FIRST}
    return dataclasses.replace(tiny, spec=replace(tiny.spec, **part, **changes))


def with_uploaded_layer(layer: Tensors) -> TinyTask:
    """The tiny task with a layer of its submitter's own; the other is drawn."""
    tiny = tiny_task()
    init = check_program(inherit(tiny.init_program, layout_of(layer), set(layer)))
    named = {"init_program": init.root, "start": compute_state_root(layer)}
    return dataclasses.replace(tiny, spec=replace(tiny.spec, **named), init_program=init)

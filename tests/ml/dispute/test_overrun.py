"""Which tasks fit the clocks of runtime version 7."""

from __future__ import annotations

import pytest

from solvent.ml.dispute.overrun import compute_overrun
from solvent.runtime.pallets.disputes.clocks import OVERHEAD_MARGIN
from solvent.runtime.vm.program import Node
from tests.ml.dispute.odd_programs import STATE, Shape, dot

NEGATION = Node("neg", (), (STATE,))
LIVE_SPEED = 5e8
LIVE_SECONDS = 2700


@pytest.mark.parametrize(
    ("shape", "speed", "cause"),
    [
        (Shape((dot(1 << 32),)), LIVE_SPEED, "split that sum"),
        (Shape((dot(1 << 24),)), 16e9, "split that sum"),
        (Shape(steps=10**7), LIVE_SPEED, "more checkpoints"),
        (Shape(steps=1000, samples=1, batch=1000), LIVE_SPEED, "more checkpoints"),
        (Shape((dot(1, 1 << 24),), steps=1000), LIVE_SPEED, "more checkpoints"),
    ],
    ids=["longest sum", "sum at a high speed", "tiny steps", "tiny epochs", "tiny matrices"],
)
def test_work_that_the_chain_does_not_count_exceeds_the_clock(shape: Shape, speed: float, cause: str) -> None:
    overrun = compute_overrun(shape.describe(), speed, LIVE_SPEED / OVERHEAD_MARGIN)
    assert overrun.seconds > LIVE_SECONDS
    assert cause in overrun.cause


@pytest.mark.parametrize("speed", [LIVE_SPEED, 16e9, 1e12])
@pytest.mark.parametrize(
    "shape",
    [
        Shape(steps=100_000, samples=60_000, batch=64),
        Shape(steps=10_000, samples=50_000_000, batch=1024),
        Shape((Node("log_softmax", (), (STATE,)),), width=262_144, steps=1000, samples=1000),
        Shape((dot(128 * 224 * 224),)),
        Shape((NEGATION,) * 4000, width=1 << 23, steps=100, samples=1000, recompute=True),
    ],
    ids=["many steps", "many samples", "vocabulary", "gradient of a convolution", "125 GiB of values"],
)
def test_ordinary_sizes_fit_the_clock(shape: Shape, speed: float) -> None:
    assert compute_overrun(shape.describe(), speed, LIVE_SPEED / OVERHEAD_MARGIN).seconds < LIVE_SECONDS

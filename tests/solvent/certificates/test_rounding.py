"""What counts as the same input up to rounding."""

from __future__ import annotations

import numpy as np
import pytest

from solvent.ml.certificates.rounding import Distance, measure_distance

DRAW = np.random.default_rng(0).standard_normal(4096).astype("f4")


@pytest.mark.parametrize(
    ("share", "distance"), [(0, Distance.EQUAL), (5e-7, Distance.ROUNDING), (3e-6, Distance.NEAR), (0.2, Distance.FAR)]
)
def test_a_draw_may_differ_by_a_share_of_its_largest_value(share: float, distance: Distance) -> None:
    assert measure_distance("weight", DRAW, DRAW + np.float32(share) * np.abs(DRAW).max()) is distance


@pytest.mark.parametrize(
    ("name", "own", "published"),
    [
        ("rotary.inv_freq", [1] * 20 + [1e-6], [1] * 20 + [2e-6]),
        ("table", [1e9, 1] * 8, [1e9, 2] * 8),
        ("mask", [-1e9, 0], [-1e9, 1]),
        ("mask", [-np.inf, 1], [-np.inf, 2]),
        ("weight", [1, 2], [1, np.nan]),
        ("lora_B", [0, 0], [0, 1e-30]),
    ],
)
def test_large_values_excuse_no_change_of_small_ones(name: str, own: list[float], published: list[float]) -> None:
    assert measure_distance(name, np.array(own, "f4"), np.array(published, "f4")) > Distance.ROUNDING


def test_integers_do_not_round() -> None:
    assert measure_distance("ids", np.array([10**9], "i4"), np.array([10**9 + 1], "i4")) is Distance.FAR
    assert measure_distance("pixels", np.array([200], "u1"), np.array([201], "u1")) is Distance.NEAR

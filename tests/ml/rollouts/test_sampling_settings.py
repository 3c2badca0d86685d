"""The settings that a sampler takes."""

from __future__ import annotations

from dataclasses import replace

import pytest

from solvent.ml.rollouts.settings import CannotSample, Sampling

SAMPLING = Sampling(prompt_width=4, max_length=4, end_tokens=(2,), pad_token=0)


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("temperature", 0),
        ("temperature", float("nan")),
        ("top_k", -1),
        ("top_p", 0),
        ("top_p", 1.5),
        ("min_p", 2),
        ("max_length", 0),
        ("prompt_width", 0),
    ],
)
def test_a_setting_out_of_range_is_refused(name: str, value: float) -> None:
    with pytest.raises(CannotSample, match=f"{name} is {value}, but must be"):
        replace(SAMPLING, **{name: value})

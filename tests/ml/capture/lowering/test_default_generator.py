"""Draws that name their generator, as those of diffusers' ``randn_tensor`` do even if they have none."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Any

import pytest
import torch
from torch import Tensor

from solvent.ml.capture.graph.builder import UnsupportedOperator
from tests.ml.capture.trace.augmented_model import compile_with

pytestmark = pytest.mark.extended


def add_draws(x: Tensor, **options: Any) -> Tensor:
    draws = [
        torch.rand(4, **options),
        torch.rand_like(x, **options),
        torch.randn(4, **options),
        torch.randn_like(x, **options),
        torch.randint(3, (4,), **options),
        torch.randint(2, 5, (4,), **options),
        torch.randint_like(x, 3, **options),
        torch.randint_like(x, 2, 5, **options),
        torch.randperm(4, **options),
    ]
    return sum(draws, x)


def test_no_generator_gives_the_program_of_the_default_one(tmp_path: Path) -> None:
    named = compile_with(partial(add_draws, generator=None), tmp_path / "named", compare=True)
    assert named.compared_steps == 5
    assert named.record.train == compile_with(add_draws, tmp_path / "plain").record.train


def test_a_generator_of_the_users_is_refused(tmp_path: Path) -> None:
    generator = torch.Generator()
    with pytest.raises(UnsupportedOperator, match="remove the generator= argument"):
        compile_with(lambda x: x + torch.randn(4, generator=generator), tmp_path)

"""A trainer's loss may warn of NaN, if that changes nothing."""

from __future__ import annotations

import logging
from typing import Any

import pytest
import torch
from transformers import Trainer

from solvent.ml.capture.graph.builder import UnsupportedOperator
from tests.finetuning import tiny
from tests.finetuning.transformers_trainers import assert_trains_alike, build_trainer

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings", "elsewhere")]


@pytest.mark.thorough
def test_a_loss_that_warns_of_nan_trains_and_does_not_warn(
    capsys: pytest.CaptureFixture[str], caplog: pytest.LogCaptureFixture
) -> None:
    class Watching(Trainer):
        def compute_loss(self, model: Any, inputs: Any, *_: Any, **__: Any) -> Any:
            loss = model(**inputs).loss
            if torch.isnan(loss):
                print(f"bad loss {loss.item():.3f} in step {self.state.global_step}")
            if not torch.isfinite(loss):
                logging.getLogger(__name__).warning("bad loss")
            return loss

    assert_trains_alike(lambda: build_trainer(Watching, num_train_epochs=1))
    assert "bad loss" not in capsys.readouterr().out + caplog.text


def test_a_loss_whose_later_steps_depend_on_a_spike_is_refused() -> None:
    class Damping(Trainer):
        scale = 1.0

        def compute_loss(self, model: Any, inputs: Any, *_: Any, **__: Any) -> Any:
            loss = model(**inputs).loss * self.scale
            if loss.item() > 100:
                self.scale /= 2
            return loss

    with pytest.raises(UnsupportedOperator, match=r"test_checked_losses\.py:\d+: .* and no variable"):
        tiny.train_locally(build_trainer(Damping))


@pytest.mark.thorough
def test_branches_that_the_tracer_need_not_try_may_set_variables() -> None:
    class Counting(Trainer):
        positives = 0
        began_badly = False

        def compute_loss(self, model: Any, inputs: Any, *_: Any, **__: Any) -> Any:
            loss = model(**inputs).loss
            if (inputs["labels"] == 1).any():
                self.positives += 1
            if self.state.global_step == 0 and loss > 100:
                self.began_badly = True
            return loss

    assert_trains_alike(lambda: build_trainer(Counting, num_train_epochs=1, gradient_accumulation_steps=1))

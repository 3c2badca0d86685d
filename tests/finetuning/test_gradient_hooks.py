"""A parameter's gradient hook gives the library's own weights, or is refused before anything is paid."""

from __future__ import annotations

import math
from collections.abc import Callable
from functools import partial
from typing import Any

import numpy as np
import pytest
import torch
from torch import Tensor, nn
from transformers import Trainer, TrainerCallback

from solvent.ml.capture.frontends.trainers import find_loop
from solvent.ml.capture.frontends.trainers.errors import UnsupportedTrainer
from solvent.ml.capture.frontends.trainers.guards.loss_guard import LossGuard
from tests.finetuning import tiny
from tests.finetuning.changing import train_guarded, train_in_library
from tests.finetuning.guarded_trainers import Mean, build_lightning, build_transformers

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings", "elsewhere")]
Hook = Callable[[Tensor], Any]


def check_step(hook: Hook) -> None:
    model = nn.Linear(3, 1)
    guard = LossGuard(model, lambda: [model])
    model.weight.register_hook(hook)
    guard.validate(lambda fields: model(fields["x"]).sum(), (("x", np.dtype("f4"), (2, 3)),), {}, {}, update=1)


def clip_by_norm(gradient: Tensor) -> Tensor:
    norm = math.sqrt(gradient.square().sum().item())
    return gradient / norm if norm > 1 else gradient


def clip_by_count(gradient: Tensor) -> None:
    count = int((gradient.abs() > 1).sum())
    if count:
        gradient.data.clamp_(-1, 1)


def scale_by_minimum(limit: float, gradient: Tensor) -> Tensor:
    factor = min(1.0, limit / float(gradient.norm()))
    if factor < 1:
        gradient = gradient * factor
    return gradient


class ZeroOutliers:
    def __call__(self, gradient: Tensor) -> None:
        if np.abs(gradient.numpy()).max() <= 1 or not len((gradient.abs() > 1).nonzero()):
            return
        gradient[0] = 0


@pytest.mark.parametrize(
    "hook",
    [
        clip_by_norm,
        lambda gradient: clip_by_norm(gradient),  # whose own source shows nothing
        clip_by_count,
        partial(scale_by_minimum, 1.0),
        ZeroOutliers(),
    ],
)
def test_a_hook_that_changes_only_some_gradients_is_refused(hook: Hook) -> None:
    with pytest.raises(UnsupportedTrainer, match=r"gradient hooks? of weight"):
        check_step(hook)


def test_a_hook_may_log_under_a_condition_and_return_its_gradient() -> None:
    norms: dict[int, float] = {}

    def log(gradient: Tensor) -> Tensor:
        if len(norms) < 5:
            norms[len(norms)] = float(gradient.abs().mul_(2).norm())
        return gradient

    check_step(log)
    assert math.isnan(norms[0])


class MaskingTrainer(Trainer):
    def create_optimizer(self, *args: Any, **kwargs: Any) -> Any:
        if self.optimizer is None:
            self.model.slope.register_hook(torch.zeros_like)
        return super().create_optimizer(*args, **kwargs)


def test_a_resumed_trainer_does_not_lose_the_hook_of_create_optimizer() -> None:
    train_in_library(build_transformers(MaskingTrainer, save_steps=3))
    with pytest.raises(UnsupportedTrainer, match="create_optimizer gives slope a gradient hook"):
        find_loop(build_transformers(MaskingTrainer)).load_checkpoint("out/checkpoint-3")


def test_a_module_does_not_lose_the_hook_of_configure_optimizers() -> None:
    def configure_optimizers(self: Any) -> Any:
        self.value.register_hook(print)
        return Mean.configure_optimizers(self)

    with pytest.raises(UnsupportedTrainer, match="configure_optimizers gives value a gradient hook"):
        find_loop(*build_lightning({"configure_optimizers": configure_optimizers})).record()


# -- Hooks from before the call, which release 0.4.0 has traced --------------------------------------------------------


class Mask:
    def __init__(self) -> None:
        self.values = torch.tensor([0.5])

    def __call__(self, gradient: Tensor) -> Tensor:
        return gradient * self.values


def build_hooked(*hooks: Hook, **options: Any) -> Any:
    trainer = build_transformers(optim="sgd", max_grad_norm=0, **options)
    for hook in hooks:
        trainer.model.slope.register_hook(hook)
    return trainer


@pytest.mark.parametrize("hook", [Mask(), lambda gradient: gradient.clamp(-1, 1)])
def test_a_hook_from_before_the_call_is_trained_with(hook: Hook) -> None:
    hooks = (lambda gradient: print(float(gradient.norm())), hook)
    expected = build_hooked(*hooks)
    unhooked = build_hooked()
    train_in_library(expected)
    train_in_library(unhooked)
    trainer = build_hooked(*hooks)
    tiny.train_locally(trainer)
    torch.testing.assert_close(trainer.model.slope, expected.model.slope)
    assert not torch.allclose(trainer.model.slope, unhooked.model.slope)


def test_such_a_hook_is_refused_if_gradients_are_accumulated() -> None:
    with pytest.raises(UnsupportedTrainer, match="slope has a hook that changes its gradient, but the task accum"):
        find_loop(build_hooked(Mask(), gradient_accumulation_steps=3)).record()


def test_such_a_hook_may_not_read_trained_weights() -> None:
    trainer = build_hooked(lambda gradient: gradient + 1e-6 * trainer.model.slope.data)
    with pytest.raises(UnsupportedTrainer, match="gradient hooks of slope change a gradient"):
        find_loop(trainer).record()


@pytest.mark.parametrize("is_removed", [False, True])
def test_a_callback_may_not_change_or_remove_such_a_hook(is_removed: bool) -> None:
    class Change(TrainerCallback):
        def on_epoch_end(self, *_: Any, **__: Any) -> None:
            if is_removed:
                handle.remove()
            else:
                mask.values = torch.ones(1)

    mask = Mask()
    trainer = build_hooked(callbacks=[Change()])
    handle = trainer.model.slope.register_hook(mask)
    paid: list[int] = []
    with pytest.raises(UnsupportedTrainer, match="changes during training"):
        train_guarded((trainer,), paid)
    assert paid == [3]

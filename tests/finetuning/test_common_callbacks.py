"""Differential test of callbacks as people write them: each gives the library's own results, or a named refusal."""

from __future__ import annotations

import copy
import json
import math
import time
from pathlib import Path
from typing import Any

import pytest
import torch
import transformers
from torch import nn
from torch.nn.utils import prune
from torch.optim.swa_utils import AveragedModel, get_ema_multi_avg_fn

from solvent.ml.capture.frontends.trainers.loop import UnsupportedTrainer
from tests.finetuning.callback_trainers import (
    UPDATES_PER_EPOCH,
    Hook,
    Run,
    build,
)
from tests.finetuning.changing import train_guarded, train_in_library

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("library_warnings", "elsewhere")]


# -- What people write ------------------------------------------------------------------------------------------------


def from_second_epoch(hook: Hook) -> Hook:
    return lambda run: hook(run) if run.step >= UPDATES_PER_EPOCH else None


def start_average(run: Run) -> None:
    run.results = {name: tensor.detach().clone() for name, tensor in run.model.named_parameters()}


def update_average(run: Run) -> None:
    with torch.no_grad():
        for name, tensor in run.model.named_parameters():
            run.results[name].lerp_(tensor, 0.1)


def load_average(run: Run) -> None:
    run.model.load_state_dict(run.results, strict=False)


def update_averaged_model(run: Run) -> None:
    run.average = run.average or AveragedModel(run.model.classifier, multi_avg_fn=get_ema_multi_avg_fn(0.9))
    run.average.update_parameters(run.model.classifier)
    run.results = run.average.state_dict()


def keep_best(run: Run) -> None:
    if run.validation_loss < min(run.log, default=math.inf):
        run.results = copy.deepcopy(run.model.state_dict())
    run.log.append(run.validation_loss)


def freeze_by_epoch(run: Run) -> None:
    run.model.classifier.requires_grad_(run.step < UPDATES_PER_EPOCH)


def unfreeze_by_epoch(run: Run) -> None:
    run.model.classifier.requires_grad_(run.step >= UPDATES_PER_EPOCH)


def show_more_tokens(run: Run) -> None:
    run.data.visible = 3 + run.step // UPDATES_PER_EPOCH


def remove_smoothing(run: Run) -> None:
    if run.is_lightning:
        run.model.criterion.label_smoothing = 0.0
    else:
        run.trainer.label_smoother.epsilon = 0.0


def raise_dropout(run: Run) -> None:
    for layer in run.model.modules():
        if isinstance(layer, nn.Dropout):
            layer.p = 0.3


def halve_rate(run: Run) -> None:
    for group in run.optimizer.param_groups:
        group["lr"] *= 0.5


def halve_rate_if_high(run: Run) -> None:
    if run.validation_loss > 0.1:
        halve_rate(run)


def halve_rate_if_low(run: Run) -> None:
    if run.training_loss < 0.99:
        halve_rate(run)


def add_gradient_noise(run: Run) -> None:
    for parameter in run.model.parameters():
        if parameter.grad is not None:
            parameter.grad += 0.01 * torch.randn_like(parameter)


def add_noise_hooks(run: Run) -> None:
    run.model.classifier.weight.register_hook(lambda gradient: gradient + 0.01 * torch.randn_like(gradient))


def clamp_weights(run: Run) -> None:
    run.model.classifier.weight.data.clamp_(-0.05, 0.05)


def prune_weights(run: Run) -> None:
    prune.l1_unstructured(run.model.classifier, "weight", amount=0.3)


def log_gradient_norms(run: Run) -> None:
    for name, parameter in run.model.named_parameters():
        parameter.register_hook(lambda gradient, name=name: run.log.append((name, gradient.norm().item())))


def log_activations(run: Run) -> None:
    run.model.classifier.register_forward_hook(lambda _, __, output: run.log.append(output.detach().std().item()))


def log_weight_norm(run: Run) -> None:
    run.results[run.step] = sum(parameter.norm() ** 2 for parameter in run.model.parameters()).sqrt().item()


def log_progress(run: Run) -> None:
    run.results[run.step] = (run.optimizer.param_groups[0]["lr"], run.training_loss)
    print(f"step {run.step}: loss {run.training_loss:.3f}, {time.perf_counter() - run.log[0]:.1f} s")
    with Path("progress.jsonl").open("a") as file:
        print(json.dumps(run.results[run.step]), file=file)


def write_tensorboard(run: Run) -> None:
    with pytest.importorskip("torch.utils.tensorboard").SummaryWriter("board") as writer:
        writer.add_scalar("loss", run.training_loss, run.step)
        for name, parameter in run.model.named_parameters():
            writer.add_histogram(name, parameter, run.step)


def predict_sample(run: Run) -> None:
    batch = {name: value[None] for name, value in run.data[0].items()}
    run.model.eval()
    with torch.no_grad():
        run.results[run.step] = run.model(batch) if run.is_lightning else run.model(**batch).logits
    run.model.train()


def log_metrics(run: Run) -> None:
    run.results[run.step] = run.training_loss
    if run.is_lightning:  # Transformers evaluates after this event
        run.results[run.step] += run.validation_loss


def stop_if_low(run: Run) -> None:
    if run.step > UPDATES_PER_EPOCH and run.validation_loss < 10:
        run.stop()


def stop_if_diverged(run: Run) -> None:
    if not math.isfinite(run.training_loss) or run.training_loss > 100:
        run.stop()


TRAINING: dict[str, dict[str, Hook]] = {
    "average of each epoch": {"start": start_average, "epoch end": update_average, "end": load_average},
    "AveragedModel of each epoch": {"epoch end": update_averaged_model},
    "best weights in memory": {"evaluation": keep_best, "end": load_average},
    "gradient norms from hooks": {"start": log_gradient_norms},
    "activations from a hook": {"start": log_activations},
    "average of each step": {"start": start_average, "step end": update_average, "end": load_average},
    "AveragedModel of each step": {"step end": update_averaged_model},
    "weight norm of each step": {"step end": log_weight_norm},
    "sample of each step": {"step end": predict_sample},
    "weight norm of each epoch": {"epoch end": log_weight_norm},
    "weight norm at the start of each epoch": {"epoch start": log_weight_norm},
    "progress": {"start": lambda run: run.log.append(time.perf_counter()), "step end": log_progress},
    "metrics of each epoch": {"epoch end": log_metrics},
    "TensorBoard": {"epoch end": write_tensorboard},
    "sample of each epoch": {"epoch end": predict_sample},
    "early stopping": {"evaluation": stop_if_low},
    "stop on divergence": {"step end": stop_if_diverged},
}
FIXED_TENSOR = r"changes, freezes or unfreezes classifier\.weight"
REFUSED: dict[str, tuple[dict[str, Hook], str]] = {
    "freezing": ({"epoch start": freeze_by_epoch}, FIXED_TENSOR),
    "unfreezing": ({"epoch start": unfreeze_by_epoch}, FIXED_TENSOR),
    "label smoothing": ({"epoch end": remove_smoothing}, "depends on epsilon|label_smoothing of CrossEntropyLoss"),
    "dropout": ({"epoch start": from_second_epoch(raise_dropout)}, "p of Dropout"),
    "gradient noise": ({"gradients": add_gradient_noise}, "gradients"),
    "gradient noise from a hook": ({"start": add_noise_hooks}, r"gradient hooks of classifier\.weight"),
    "clamp in each step": ({"step end": clamp_weights}, r"classifier\.weight"),
    "clamp in each epoch": ({"epoch end": clamp_weights}, FIXED_TENSOR),
    "pruning": ({"epoch end": prune_weights}, r"classifier\.weight"),
    "rate by the training loss": ({"epoch end": halve_rate_if_low}, "changes the learning rate"),
    "rate by the validation": ({"evaluation": halve_rate_if_high}, "changes the learning rate"),
}
"""With a pattern of the refusal."""
RECORDED_IN_MODULE: dict[str, tuple[dict[str, Hook], str]] = {
    "curriculum": ({"epoch start": show_more_tokens}, "changes the dataset"),
    "rate by epoch": ({"epoch end": halve_rate}, "changes the learning rate"),
}
"""What the dry run records if a ``LightningModule`` does it, and what is refused if a callback does."""
OF_CALLBACKS = ("transformers", "lightning callback")
KINDS = (*OF_CALLBACKS, "lightning module")


def assert_is_trained_alike(kind: str, hooks: dict[str, Hook]) -> None:
    expected, objects = build(kind, hooks)
    train_in_library(*objects)
    run, objects = build(kind, hooks)
    train_guarded(objects, [])
    torch.testing.assert_close(run.model.state_dict(), expected.model.state_dict(), atol=1e-5, rtol=0)
    torch.testing.assert_close(run.results, expected.results, atol=1e-4, rtol=0)


def find_paid_updates(kind: str, hooks: dict[str, Hook], refusal: str) -> int:
    paid: list[int] = []
    with pytest.raises(UnsupportedTrainer, match=refusal):
        train_guarded(build(kind, hooks)[1], paid)
    return max(paid, default=0)


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("name", TRAINING)
def test_hooks_that_leave_the_updates_alone_get_the_librarys_results(name: str, kind: str) -> None:
    assert_is_trained_alike(kind, TRAINING[name])


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("name", REFUSED)
def test_hooks_that_change_the_training_are_refused_by_name(name: str, kind: str) -> None:
    needs_real_metrics = name.startswith("rate by")
    is_in_dry_run = kind == "lightning module" and not needs_real_metrics
    assert find_paid_updates(kind, *REFUSED[name]) <= (0 if is_in_dry_run else UPDATES_PER_EPOCH)


def test_a_step_hook_that_plainly_clamps_a_weight_is_refused_before_anything_is_paid() -> None:
    class Clamp(transformers.TrainerCallback):
        def on_step_end(self, *_: Any, model: Any, **__: Any) -> None:
            model.classifier.weight.data.clamp_(-0.05, 0.05)

    run, objects = build("transformers", {})
    run.trainer.add_callback(Clamp)
    paid: list[int] = []
    with pytest.raises(UnsupportedTrainer, match=r"Clamp\.on_step_end uses \.weight"):
        train_guarded(objects, paid)
    assert not paid


@pytest.mark.parametrize("name", RECORDED_IN_MODULE)
def test_a_module_may_change_its_data_or_its_rate_by_epoch(name: str) -> None:
    assert_is_trained_alike("lightning module", RECORDED_IN_MODULE[name][0])


@pytest.mark.parametrize("kind", OF_CALLBACKS)
@pytest.mark.parametrize("name", RECORDED_IN_MODULE)
def test_a_callback_that_changes_the_data_or_the_rate_is_refused_before_the_next_part(name: str, kind: str) -> None:
    assert find_paid_updates(kind, *RECORDED_IN_MODULE[name]) == UPDATES_PER_EPOCH

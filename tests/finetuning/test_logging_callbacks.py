"""Callbacks, hooks and wrappers of the loop's methods: those that only log train, and the others are named."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import lightning
import pytest
import torch
from lightning.pytorch import callbacks as stock
from lightning.pytorch.loggers import TensorBoardLogger
from torch import Tensor
from transformers import PrinterCallback, ProgressCallback, Trainer, TrainerCallback

from tests.finetuning import tiny
from tests.finetuning.callback_trainers import make_callback
from tests.finetuning.changing import train_in_library, wrap
from tests.finetuning.comparisons import assert_trains_as_lightning
from tests.finetuning.guarded_trainers import (
    assert_is_refused,
    build_lightning,
    build_transformers,
    replay_without_network,
)

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings", "elsewhere")]
Change = Callable[[Any], Any]


def build_changed(library: str, change: Change, is_at_start: bool = True, batches: int = 1) -> tuple[Any, ...]:
    """Return a training of two parts, with a callback that makes a ``change`` of the trainer or the module."""
    if library == "transformers":
        event = "on_train_begin" if is_at_start else "on_epoch_end"
        callback = make_callback(TrainerCallback, **{event: lambda *_, **__: change(trainer) and None})
        trainer = build_transformers(callbacks=[callback], gradient_accumulation_steps=batches, eval_strategy="epoch")
        return (trainer,)

    def configure_optimizers(self: Any) -> Any:
        optimizer = torch.optim.SGD(self.parameters(), lr=0.1)
        return [optimizer], [{"scheduler": torch.optim.lr_scheduler.ExponentialLR(optimizer, 0.9), "interval": "step"}]

    event = "on_train_start" if is_at_start else "on_train_epoch_end"
    hooks = {"on_train_epoch_end": lambda *_: None, event: lambda _, __, module: change(module)}
    return build_lightning(
        {"configure_optimizers": configure_optimizers},
        callbacks=[make_callback(lightning.Callback, **hooks)],
        max_epochs=2,
        accumulate_grad_batches=batches,
        enable_checkpointing=False,
    )


def get_weights(objects: tuple[Any, ...]) -> Any:
    return (objects[0].model if len(objects) == 1 else objects[1]).state_dict()


def get_itself(owner: Any) -> Any:
    return owner


OF_THE_LOSS = [("transformers", "training_step"), ("transformers", "compute_loss"), ("lightning", "training_step")]
OPTIMIZERS = [
    ("transformers", lambda trainer: trainer.optimizer),
    ("transformers", lambda trainer: trainer.optimizer.optimizer),
    ("lightning", lambda module: module.optimizers()),
    ("lightning", lambda module: module.trainer.optimizers[0]),
]
SCHEDULERS = [
    ("transformers", lambda trainer: trainer.lr_scheduler),
    ("lightning", lambda module: module.lr_schedulers()),
]


# -- Wrappers that log ------------------------------------------------------------------------------------------------


@pytest.mark.thorough(except_cases=["transformers-get_itself-compute_loss-1", "lightning-get_itself-training_step-2"])
@pytest.mark.parametrize("batches", [1, 2])
@pytest.mark.parametrize(
    ("library", "find_owner", "name"),
    [(library, get_itself, name) for library, name in OF_THE_LOSS]
    + [("lightning", get_itself, name) for name in ("optimizer_step", "backward")]
    + [(library, find_owner, "step") for library, find_owner in OPTIMIZERS],
)
def test_a_wrapper_logs_what_it_does_in_the_library(
    library: str, find_owner: Change, name: str, batches: int, capsys: pytest.CaptureFixture[str]
) -> None:
    def train_logging(train: Callable[..., Any]) -> tuple[Any, list[float], int]:
        def log(call: Callable[[], Any], *_: Any) -> Any:
            result = call()
            print("called")
            losses.append(result.item() if isinstance(result, Tensor) and batches == 1 else 0.0)
            return result

        losses: list[float] = []
        objects = build_changed(library, lambda owner: wrap(find_owner(owner), name, log), batches=batches)
        train(*objects)
        return get_weights(objects), losses, capsys.readouterr().out.count("called")

    weights, losses, lines = train_logging(train_in_library)
    assert lines >= 4
    torch.testing.assert_close(train_logging(tiny.train_locally), (weights, losses, lines), atol=1e-5, rtol=1e-4)


def test_a_wrapper_may_call_the_method_of_the_class() -> None:
    def replace_step(trainer: Any) -> None:
        trainer.training_step = lambda *args: Trainer.training_step(trainer, *args)

    paid: list[int] = []
    replay_without_network(*build_changed("transformers", replace_step), paid=paid)
    assert paid == [3, 6]


# -- Wrappers that change the update ----------------------------------------------------------------------------------


def assert_is_refused_between_parts(library: str, change: Change, message: str) -> None:
    objects = build_changed(library, change, is_at_start=False)
    assert_is_refused(objects, message, [3 if library == "transformers" else 4])


@pytest.mark.parametrize(("library", "name"), OF_THE_LOSS)
def test_a_wrapper_of_the_inputs_is_named_before_the_next_part_is_paid(library: str, name: str) -> None:
    def shift(call: Callable[[], Any], *args: Any) -> Any:
        batch = args[0] if library == "lightning" else args[1]["x"]
        batch.add_(1)
        return call()

    message = rf"replaces \w+\.{name}, which changes the inputs of the loss"
    assert_is_refused_between_parts(library, lambda owner: wrap(owner, name, shift), message)


@pytest.mark.parametrize(("library", "name"), OF_THE_LOSS)
def test_a_wrapper_of_the_loss_is_named_before_the_next_part_is_paid(library: str, name: str) -> None:
    def square(call: Callable[[], Any], *_: Any) -> Any:
        loss = call()
        return loss + loss**2 if isinstance(loss, Tensor) else loss

    assert_is_refused_between_parts(library, lambda owner: wrap(owner, name, square), rf"replaces \w+\.{name}, which")


@pytest.mark.parametrize(("library", "find_optimizer"), OPTIMIZERS)
@pytest.mark.parametrize(
    ("before_step", "message"),
    [
        (lambda optimizer: optimizer.param_groups[0].update(lr=0.5), "which changes the optimizer's step"),
        (lambda optimizer: optimizer.zero_grad(), "which changes the optimizer's step"),
        (lambda optimizer: optimizer.param_groups[0]["params"][0].grad, "uses the gradient of"),
        (lambda optimizer: optimizer.param_groups[0]["params"][0].data.mul_(0.9), "uses (slope|value) in update"),
    ],
)
def test_a_wrapper_of_the_optimizer_is_named_before_the_next_part_is_paid(
    library: str, find_optimizer: Change, before_step: Change, message: str
) -> None:
    def replace_step(owner: Any) -> None:
        def step(call: Callable[[], Any], *_: Any) -> Any:
            before_step(optimizer)
            return call()

        optimizer = find_optimizer(owner)
        wrap(optimizer, "step", step)

    assert_is_refused_between_parts(library, replace_step, rf"(?=.*replaces \w+\.step)(?=.*{message})")


@pytest.mark.parametrize(("library", "find_scheduler"), SCHEDULERS)
def test_a_skipped_scheduler_step_is_named_before_the_next_part_is_paid(library: str, find_scheduler: Any) -> None:
    message = r"replaces \w+LR\.step, which changes the learning rate schedule"
    assert_is_refused_between_parts(library, lambda owner: wrap(find_scheduler(owner), "step", print), message)


@pytest.mark.parametrize(("library", "name"), OF_THE_LOSS[1:])
def test_a_wrapper_that_changes_one_later_loss_is_named_in_that_update(library: str, name: str) -> None:
    def double_second(call: Callable[[], Any], *_: Any) -> Any:
        calls.append(None)
        return 2 * call() if len(calls) == 2 else call()

    calls: list[None] = []
    objects = build_changed(library, lambda owner: wrap(owner, name, double_second))
    message = rf"the factor of the loss: in update 2 .* replaces \w+\.{name}"
    assert_is_refused(objects, message, [3 if library == "transformers" else 4])


@pytest.mark.parametrize(("library", "name"), OF_THE_LOSS)
@pytest.mark.parametrize("read", [Tensor.detach, lambda loss: float(loss.detach())])
def test_a_wrapper_decides_nothing_by_the_loss_of_an_accumulated_batch(library: str, name: str, read: Any) -> None:
    def drop_outlier(call: Callable[[], Any], *_: Any) -> Any:
        loss = call()
        value = read(loss)
        return 0 * loss if value > 5 else loss

    objects = build_changed(library, lambda owner: wrap(owner, name, drop_outlier), batches=2)
    assert_is_refused(objects, "depends on a value or metric of the training step", [])


# -- Hooks that log ---------------------------------------------------------------------------------------------------


def warn_of_large_loss(_: Any, __: Any, output: Any) -> None:
    if output["loss"] > 100:
        print("the loss is large")


def raise_for_nan(_: Any, __: Any, output: Any) -> None:
    if output["loss"].isnan():
        raise FloatingPointError


def log_gradient(_: Any, __: Any, output: Any) -> None:
    if output["loss"].requires_grad:
        output["loss"].register_hook(print)
        output["loss"].grad_fn.register_hook(print)


@pytest.mark.parametrize(
    "add_hook",
    [
        lambda model: model.register_forward_hook(warn_of_large_loss),
        lambda model: model.register_forward_hook(raise_for_nan),
        lambda model: model.register_forward_hook(log_gradient),
        lambda model: model.slope.register_hook(lambda gradient: print(gradient.norm().item())),
    ],
)
def test_a_callback_may_add_a_hook_that_logs(add_hook: Change) -> None:
    expected = build_transformers(eval_strategy="epoch")
    expected.train()
    objects = build_changed("transformers", lambda trainer: add_hook(trainer.model))
    tiny.train_locally(*objects)
    torch.testing.assert_close(get_weights(objects), expected.model.state_dict())


@pytest.mark.parametrize("register", ["register_full_backward_hook", "register_full_backward_pre_hook"])
def test_a_callback_may_give_a_librarys_layers_backward_hooks_that_log(register: str) -> None:
    def add_hooks(*_: Any, model: Any, **__: Any) -> None:
        for layer in model.modules():
            if isinstance(layer, torch.nn.Linear | torch.nn.LayerNorm):
                getattr(layer, register)(lambda *arguments: norms.append(arguments[-1][0].norm().item()))

    norms: list[float] = []
    rows = [{"input_ids": torch.arange(4, 8), "labels": 1}] * 8
    arguments = build_transformers(max_steps=2).args
    callbacks = [make_callback(TrainerCallback, on_train_begin=add_hooks)]
    paid: list[int] = []
    replay_without_network(Trainer(tiny.build_bert(), arguments, train_dataset=rows, callbacks=callbacks), paid=paid)
    assert paid == [2]


# -- The libraries' own callbacks -------------------------------------------------------------------------------------


def test_the_reporting_callbacks_of_transformers_train() -> None:
    expected = build_transformers()
    expected.train()
    trainer = build_transformers(callbacks=[PrinterCallback, ProgressCallback], report_to="tensorboard")
    tiny.train_locally(trainer)
    torch.testing.assert_close(trainer.model.slope, expected.model.slope)
    assert list(Path().rglob("events.out.tfevents.*"))


@pytest.mark.thorough(except_cases=["<lambda>0"])
@pytest.mark.parametrize(
    "make_callbacks",
    [
        lambda: [stock.TQDMProgressBar(), stock.ModelSummary(max_depth=-1), stock.Timer()],
        lambda: [stock.RichProgressBar(), stock.RichModelSummary(), stock.DeviceStatsMonitor(cpu_stats=True)],
        lambda: [stock.LearningRateMonitor("step", log_momentum=True, log_weight_decay=True)],
        lambda: [stock.LambdaCallback(on_train_batch_end=lambda *_: print("done"))],
        lambda: [stock.OnExceptionCheckpoint("crashes")],
        lambda: [stock.ThroughputMonitor(batch_size_fn=len)],
    ],
)
def test_the_reporting_callbacks_of_lightning_train(make_callbacks: Callable[[], list[Any]]) -> None:
    options = {"enable_progress_bar": True, "enable_model_summary": True, "log_every_n_steps": 1}
    assert_trains_as_lightning(
        lambda: build_lightning({}, callbacks=make_callbacks(), logger=TensorBoardLogger("logs"), **options)
    )

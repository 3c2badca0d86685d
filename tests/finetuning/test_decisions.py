"""Callbacks of every step, and decisions by values or random numbers that the replay does not have."""

from __future__ import annotations

import math
import random
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import lightning
import numpy as np
import pytest
import torch
from lightning.pytorch.callbacks import EarlyStopping, ModelCheckpoint
from lightning.pytorch.utilities import grad_norm
from torch import Tensor
from torch.utils.data import DataLoader
from transformers import Trainer, TrainerCallback

from solvent.ml.capture.frontends.trainers import find_loop
from solvent.ml.capture.frontends.trainers.loop import UnsupportedTrainer
from solvent.ml.capture.frontends.trainers.task_files import from_loop
from tests.finetuning import tiny
from tests.finetuning.callback_trainers import make_callback
from tests.finetuning.changing import train_in_library
from tests.finetuning.guarded_trainers import (
    TARGETS,
    Mean,
    Noisy,
    build_lightning,
    build_transformers,
    collecting,
    logging_metrics,
    replay_without_network,
)

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings", "elsewhere")]


# -- Callbacks of every step ------------------------------------------------------------------------------------------


def test_transformers_calls_every_event_as_it_does_locally() -> None:
    def list_events(train: Callable[..., Any]) -> list[tuple[Any, ...]]:
        events: list[tuple[Any, ...]] = []

        def make_hook(name: str) -> Callable[..., None]:
            return lambda _, __, state, *___, **____: events.append((name, state.global_step, state.epoch))

        hooks = {name: make_hook(name) for name in dir(TrainerCallback) if name.startswith("on_")}
        callbacks = [make_callback(TrainerCallback, **hooks)]
        train(build_transformers(callbacks=callbacks, gradient_accumulation_steps=2, eval_strategy="epoch"))
        return events

    expected = list_events(train_in_library)
    assert ("on_substep_end", 0, 0) in expected
    assert list_events(tiny.train_locally) == expected


def test_lightning_calls_every_event_as_it_does_locally() -> None:
    def list_events(train: Callable[..., Any]) -> list[tuple[Any, ...]]:
        events: list[tuple[Any, ...]] = []

        def make_hook(name: str) -> Callable[..., None]:
            return lambda _, trainer, *__: events.append((name, trainer.global_step, trainer.current_epoch))

        hooks = {name: make_hook(name) for name in dir(lightning.Callback) if name.startswith("on_")}
        callbacks = [make_callback(lightning.Callback, **hooks)]
        train(*build_lightning({}, callbacks=callbacks, accumulate_grad_batches=2, enable_checkpointing=False))
        return events

    expected = list_events(train_in_library)
    assert ("on_after_backward", 0, 0) in expected
    assert list_events(tiny.train_locally) == expected


@pytest.mark.parametrize(
    ("event", "read", "named"),
    [
        ("on_pre_optimizer_step", lambda model: torch.nn.utils.clip_grad_norm_(model.slope, math.inf), "the gradients"),
        ("on_optimizer_step", lambda model: grad_norm(model, 2), "the gradient of slope"),
    ],
)
def test_a_callback_of_a_step_may_not_read_gradients(event: str, read: Any, named: str) -> None:
    callback = make_callback(TrainerCallback, **{event: lambda *_, model, **__: print(read(model))})
    with pytest.raises(UnsupportedTrainer, match=f"uses {named}"):
        replay_without_network(build_transformers(callbacks=[callback]), paid=[])


@pytest.mark.parametrize(
    ("hook", "message"),
    [
        (lambda *_, model, **__: [parameter.grad for parameter in model.parameters()], r"uses \.grad"),
        (lambda *_, model, **__: [one.data.clamp_(0, 1) for one in model.parameters()], "uses .parameters with clamp_"),
        (lambda _, __, state, *___, model, **____: model.update_and_allocate(state.global_step), "calls AdaLoRA's"),
    ],
)
def test_a_callback_of_a_step_that_names_gradients_or_a_write_is_refused_before_anything_is_paid(
    hook: Callable[..., Any], message: str
) -> None:
    of_trainer = make_callback(TrainerCallback, on_step_end=hook)
    of_lightning = make_callback(lightning.Callback, on_train_batch_end=hook)
    for objects in ([build_transformers(callbacks=[of_trainer])], build_lightning({}, callbacks=[of_lightning])):
        with pytest.raises(UnsupportedTrainer, match=rf"^Own\.on_\w+_end {message}"):
            find_loop(*objects).record()


def test_a_change_that_lasts_for_one_step_of_a_librarys_own_loss_is_refused() -> None:
    class LessDropout(TrainerCallback):
        def on_step_begin(self, _: Any, state: Any, *__: Any, model: Any, **___: Any) -> None:
            model.dropout.p = 0.05 if state.global_step == 2 else 0.1

    arguments = build_transformers(max_steps=6).args
    rows = [{"input_ids": torch.arange(4, 8), "labels": 1}] * 8
    trainer = Trainer(tiny.build_bert(), arguments, train_dataset=rows, callbacks=[LessDropout])
    with pytest.raises(UnsupportedTrainer, match=r"in update 3.* p of Dropout"):
        replay_without_network(trainer, paid=[])


def test_a_task_file_refuses_callbacks_of_steps_since_nothing_would_guard_them() -> None:
    of_trainer = make_callback(TrainerCallback, on_step_end=lambda *_, **__: None)
    of_lightning = make_callback(lightning.Callback, on_train_batch_end=lambda *_: None)
    for objects in ([build_transformers(callbacks=[of_trainer])], build_lightning({}, callbacks=[of_lightning])):
        with pytest.raises(UnsupportedTrainer, match="Own cannot run in a task file"):
            from_loop(find_loop(*objects), {}, print)


# -- Changes between parts that only a later step reads ---------------------------------------------------------------


def test_a_change_that_lightning_reads_in_a_later_batch_is_refused_before_its_part_is_paid() -> None:
    def training_step(self: Any, batch: Tensor, index: int) -> Tensor:
        return Mean.training_step(self, batch, index) * (self.late_factor if index == 2 else 1.0)

    callback = make_callback(lightning.Callback, on_train_epoch_end=lambda *_: setattr(objects[1], "late_factor", 2.0))
    objects = build_lightning({"training_step": training_step, "late_factor": 1.0}, callbacks=[callback])
    paid: list[int] = []
    with pytest.raises(UnsupportedTrainer, match=r"late_factor.* update 7"):
        replay_without_network(*objects, paid=paid)
    assert paid == [4]


def test_a_change_that_transformers_reads_in_a_later_step_is_refused_before_its_part_is_paid() -> None:
    class Delayed(Trainer):
        start = math.inf

        def compute_loss(self, model: Any, inputs: Any, **_: Any) -> Tensor:
            return model(**inputs)["loss"] * (2.0 if self.state.global_step >= self.start else 1.0)

    callback = make_callback(TrainerCallback, on_epoch_end=lambda *_, **__: setattr(trainer, "start", 4))
    trainer = build_transformers(Delayed, callbacks=[callback])
    paid: list[int] = []
    with pytest.raises(UnsupportedTrainer, match="seen in update 5"):
        replay_without_network(trainer, paid=paid)
    assert paid == [3]


# -- Plain NaN --------------------------------------------------------------------------------------------------------


def by_float(norms: list[float]) -> bool:
    return float(norms[-1]) > 0.1


def by_variable(norms: list[float]) -> bool:
    scaled = 2 * float(norms[-1]) + 1
    return scaled > 0.1


def by_mean(norms: list[float]) -> bool:
    return np.mean(np.array(norms, np.float32)) > 0.1


def by_sum(norms: list[float]) -> bool:
    plain = {"norms": [float(norm) for norm in norms]}
    return sum(plain["norms"][-2:]) / 2 > 0.1


@pytest.mark.parametrize("decide", [by_float, by_variable, by_mean, by_sum])
def test_a_comparison_of_a_plain_nan_is_refused(decide: Callable[[list[float]], bool]) -> None:
    class Stopping(TrainerCallback):
        def on_log(self, *_: Any, logs: dict[str, float], **__: Any) -> None:
            if "loss" in logs:
                norms.append(logs["grad_norm"])

        def on_epoch_end(self, _: Any, __: Any, control: Any, **___: Any) -> None:
            control.should_training_stop = decide(norms)

    norms: list[float] = []
    paid: list[int] = []
    with pytest.raises(UnsupportedTrainer, match=r"^Stopping\.on_epoch_end \(.*test_decisions\.py:\d+\) depends on"):
        replay_without_network(build_transformers(callbacks=[Stopping]), paid=paid)
    assert paid == [3]


def compare_item(logs: dict[str, Any]) -> bool:
    return bool(logs["grad_norm"] > 0 or logs["grad_norm"] <= 0)


@pytest.mark.parametrize("compare", [compare_item, lambda logs: by_mean([logs["grad_norm"]])], ids=["item", "plain"])
def test_a_hook_that_cannot_stop_gets_false_from_a_comparison_and_one_warning(compare: Callable[..., bool]) -> None:
    class Watching(TrainerCallback):
        def on_log(self, *_: Any, logs: dict[str, float], **__: Any) -> None:
            if "loss" in logs:
                results.append(compare(logs))

        def on_epoch_end(self, _: Any, state: Any, control: Any, **___: Any) -> None:
            control.should_training_stop = state.global_step > 100

    results: list[bool] = []
    with pytest.warns(UserWarning, match="always false") as caught:
        replay_without_network(build_transformers(callbacks=[Watching]), paid=[])
    assert results == [False] * 3
    (message,) = (str(warning.message) for warning in caught if "always false" in str(warning.message))
    assert message.startswith(f"Watching.on_log ({__file__}:")


def test_a_hook_that_can_stop_is_refused_even_if_it_catches_errors() -> None:
    class Stopping(TrainerCallback):
        def on_log(self, _: Any, __: Any, control: Any, logs: dict[str, float], **___: Any) -> None:
            with suppress(Exception):
                if compare_item(logs):
                    control.should_epoch_stop = True

    with pytest.raises(UnsupportedTrainer, match=r"^Stopping\.on_log \(.*\) depends on"):
        replay_without_network(build_transformers(callbacks=[Stopping]), paid=[])


@pytest.mark.parametrize("is_of_module", [False, True])
def test_a_hook_of_lightning_may_compare_a_training_metric(is_of_module: bool) -> None:
    def compare(*_: Any) -> None:
        if objects[1].trainer is objects[0]:  # and not the dry run's
            results.append(bool(objects[0].callback_metrics["root"] > 0))

    results: list[bool] = []
    hooks = {"on_train_batch_end": compare}
    methods = {"training_step": logging_metrics} | (hooks if is_of_module else {})
    objects = build_lightning(methods, callbacks=[] if is_of_module else [make_callback(lightning.Callback, **hooks)])
    with pytest.warns(UserWarning, match=r"^(Own|Module)\.on_train_batch_end .* always false"):
        replay_without_network(*objects, paid=[])
    assert results == [False] * 12


def stop_if_small(self: Any) -> None:
    self.trainer.should_stop = self.last_loss.tolist() < 0.3


def stop_if_diverged(self: Any) -> None:
    if math.isnan(float(self.last_loss)):
        self.trainer.should_stop = True


@pytest.mark.parametrize("hook", [stop_if_small, stop_if_diverged])
def test_the_dry_run_refuses_a_modules_decision_by_a_plain_nan(hook: Callable[[Any], None]) -> None:
    objects = build_lightning({"training_step": collecting, "on_train_epoch_end": hook})
    with pytest.raises(UnsupportedTrainer, match=r"^Module\.on_train_epoch_end \(.*\) depends on"):
        find_loop(*objects).record()


@pytest.mark.parametrize("monitoring", [EarlyStopping, ModelCheckpoint])
def test_a_plain_nan_that_a_callback_logs_may_not_be_monitored(monitoring: type) -> None:
    class Logging(lightning.Callback):
        def on_train_batch_end(self, trainer: Any, module: Any, outputs: Any, *_: Any) -> None:
            module.log("copy", outputs["loss"], on_epoch=True, prog_bar=True)
            module.log("plain", float(trainer.callback_metrics["root"]), on_epoch=True, prog_bar=True)

    def replay(*callbacks: Any) -> None:
        options = {"accumulate_grad_batches": 2, "enable_progress_bar": True, "logger": True, "log_every_n_steps": 1}
        objects = build_lightning({"training_step": logging_metrics}, callbacks=list(callbacks), **options)
        replay_without_network(*objects, paid=[])

    replay(Logging())
    with pytest.raises(UnsupportedTrainer, match="depends on a value or metric"):
        replay(Logging(), monitoring(monitor="plain"))


def test_a_plain_nan_may_be_logged_and_any_other_nan_may_be_compared() -> None:
    class Printing(TrainerCallback):
        def on_log(self, _: Any, state: Any, *__: Any, logs: dict[str, float], **___: Any) -> None:
            norms.append(float(logs.get("grad_norm", 0.0)))
            diverged = math.nan
            if len(norms) > 1 and state.global_step < 6 and not diverged > 0:
                lines.append(f"{np.mean(norms):.1f} {max(norms)} {math.isnan(norms[-1])}")

    norms: list[float] = []
    lines: list[str] = []
    replay_without_network(build_transformers(callbacks=[Printing]), paid=[])
    assert lines == ["nan nan True"]


# -- The loss of one batch --------------------------------------------------------------------------------------------


@pytest.mark.thorough(except_cases=["<lambda>0"])
@pytest.mark.parametrize(
    "read",
    [
        lambda _, outputs: outputs["loss"],
        lambda trainer, _: trainer.callback_metrics["error_step"].item(),
        lambda trainer, _: dict(trainer.callback_metrics.items())["error"],
    ],
)
def test_under_accumulation_the_loss_of_a_batch_prints_but_decides_nothing(read: Callable[..., Any]) -> None:
    class Printing(lightning.Callback):
        def on_train_batch_end(self, trainer: Any, _: Any, outputs: Any, *__: Any) -> None:
            printed.append(float(f"{read(trainer, outputs):.3f}"))

    class Stopping(lightning.Callback):
        def on_train_batch_end(self, trainer: Any, _: Any, outputs: Any, *__: Any) -> None:
            trainer.should_stop = float(read(trainer, outputs)) > 100

    def replay(callback: Any, batches: int) -> None:
        options = {"callbacks": [callback], "accumulate_grad_batches": batches, "enable_progress_bar": True}
        replay_without_network(*build_lightning({"training_step": logging_metrics}, **options), paid=[])

    printed: list[float] = []
    replay(Printing(), batches=2)
    assert len(printed) == 12
    assert all(map(math.isfinite, printed))
    replay(Stopping(), batches=1)
    with pytest.raises(UnsupportedTrainer, match=r"^Stopping\.on_train_batch_end .*depends on"):
        replay(Stopping(), batches=2)


def test_the_dry_run_refuses_a_modules_decision_by_the_loss_of_an_accumulated_batch() -> None:
    def stop(self: Any, outputs: dict[str, Tensor], *_: Any) -> None:
        self.trainer.should_stop = bool(outputs["loss"] > 100)

    with pytest.raises(UnsupportedTrainer, match=r"^Module\.on_train_batch_end \(.*\) depends on"):
        find_loop(*build_lightning({"on_train_batch_end": stop}, accumulate_grad_batches=2)).record()


def test_a_trainers_own_step_may_print_the_loss_of_an_accumulated_batch_but_not_decide_by_it() -> None:
    class Printing(Trainer):
        def training_step(self, *args: Any) -> Tensor:
            loss = super().training_step(*args)
            print(f"{loss.item():.3f}")
            assert not torch.isnan(loss)
            return 3 * loss / 2

    class Stopping(Trainer):
        def training_step(self, *args: Any) -> Tensor:
            loss = super().training_step(*args)
            self.control.should_training_stop = bool(loss > 100)
            return loss

    expected = build_transformers(Printing, gradient_accumulation_steps=3)
    expected.train()
    trainer = build_transformers(Printing, gradient_accumulation_steps=3)
    tiny.train_locally(trainer)
    assert trainer.state.log_history[0]["loss"] == pytest.approx(expected.state.log_history[0]["loss"], rel=1e-4)
    with pytest.raises(UnsupportedTrainer, match=r"Stopping\.training_step depends on"):
        find_loop(build_transformers(Stopping, gradient_accumulation_steps=3)).record()


# -- Seeds ------------------------------------------------------------------------------------------------------------


def seed_apart(*_: Any, **__: Any) -> None:
    torch.rand(1)
    with torch.random.fork_rng():
        torch.manual_seed(7)


def test_a_callback_that_seeds_the_shuffling_is_refused_before_the_next_part_is_paid() -> None:
    def replay(hook: Callable[..., Any], shuffle: bool) -> None:
        paid.clear()
        callback = make_callback(lightning.Callback, on_train_epoch_end=hook)
        trainer, module, _ = build_lightning({}, callbacks=[callback])
        rows = torch.arange(len(TARGETS), dtype=torch.float32)[:, None]
        replay_without_network(trainer, module, DataLoader(rows, 4, shuffle=shuffle), paid=paid)

    paid: list[int] = []
    replay(lambda *_: torch.manual_seed(7), shuffle=False)
    replay(seed_apart, shuffle=True)
    with pytest.raises(UnsupportedTrainer, match=r"^Own\.on_train_epoch_end seeds a global random generator"):
        replay(lambda *_: torch.manual_seed(7), shuffle=True)
    assert paid == [2]


@pytest.mark.parametrize("module", [random, np.random])
def test_a_callback_that_seeds_the_collator_is_refused(module: Any) -> None:
    callback = make_callback(TrainerCallback, on_epoch_end=lambda *_, **__: module.seed(7))
    paid: list[int] = []
    with pytest.raises(UnsupportedTrainer, match=r"^Own\.on_epoch_end seeds a global random generator"):
        replay_without_network(build_transformers(collator=Noisy(module.random), callbacks=[callback]), paid=paid)
    assert paid == [3]

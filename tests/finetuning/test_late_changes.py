"""Changes of a schedule's function, of the loop's methods and of autograd's hooks, which no batch shows at once."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack, nullcontext
from typing import Any

import lightning
import pytest
import torch
from torch import nn
from torch.autograd.graph import get_gradient_edge
from torch.optim.lr_scheduler import ChainedScheduler, LambdaLR, MultiplicativeLR
from transformers import TrainerCallback

from solvent.ml.capture.frontends.trainers.loop import UnsupportedTrainer
from tests.finetuning.test_decisions import make_callback
from tests.finetuning.test_guard import build_lightning, build_transformers, replay_without_network

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings", "elsewhere")]


def after_each_epoch(change: Callable[[Any], Any]) -> list[Any]:
    """Return Lightning's callbacks for a ``change`` of the module."""
    return [make_callback(lightning.Callback, on_train_epoch_end=lambda _, __, module: change(module))]


def assert_is_refused(objects: Any, message: str, paid_until: list[int]) -> None:
    paid: list[int] = []
    with pytest.raises(UnsupportedTrainer, match=message):
        replay_without_network(*objects, paid=paid)
    assert paid == paid_until


# -- The functions of a schedule --------------------------------------------------------------------------------------


def build_with_milestone(kind: Callable[..., Any], milestone: int) -> Any:
    """Twelve updates. After the fourth, a callback sets the position at which the rate falls."""

    def configure_optimizers(self: Any) -> Any:
        optimizer = torch.optim.SGD(self.parameters(), lr=0.1)
        scheduler = kind(optimizer, lambda position: 0.5 if position == self.milestone else 1.0)
        return [optimizer], [{"scheduler": scheduler, "interval": "step"}]

    callbacks = after_each_epoch(lambda module: setattr(module, "milestone", milestone))
    return build_lightning({"configure_optimizers": configure_optimizers, "milestone": 100}, callbacks=callbacks)


def chain_lambda(optimizer: Any, function: Callable[[int], float]) -> Any:
    return ChainedScheduler([LambdaLR(optimizer, function)])


@pytest.mark.parametrize(("kind", "milestone"), [(LambdaLR, 5), (MultiplicativeLR, 11), (chain_lambda, 6)])
def test_a_variable_of_lightnings_schedule_is_refused_before_the_next_part_is_paid(kind: Any, milestone: int) -> None:
    objects = build_with_milestone(kind, milestone)
    assert_is_refused(objects, r"Own\.on_train_epoch_end changes what the function of \w+LR returns", [4])


@pytest.mark.parametrize("milestone", [2, 12])
def test_a_schedule_may_change_for_positions_that_no_later_update_has(milestone: int) -> None:
    paid: list[int] = []
    replay_without_network(*build_with_milestone(LambdaLR, milestone), paid=paid)
    assert paid == [4, 8, 12]


def test_a_new_function_of_a_trainers_own_schedule_is_refused_before_the_next_part_is_paid() -> None:
    def replace_function(*_: Any, lr_scheduler: Any, **__: Any) -> None:
        lr_scheduler.lr_lambdas[0] = lambda _: 1.0

    trainer = build_transformers(callbacks=[make_callback(TrainerCallback, on_epoch_end=replace_function)])
    assert_is_refused([trainer], r"Own\.on_epoch_end changes what the function of LambdaLR returns", [3])


# -- The methods of the loop ------------------------------------------------------------------------------------------


def double_result(owner: Any, name: str) -> None:
    method = getattr(owner, name)
    setattr(owner, name, lambda *args, **kwargs: 2 * method(*args, **kwargs))


def skip_loss(trainer: Any, name: str) -> None:
    setattr(trainer, name, lambda *_, **__: torch.zeros((), requires_grad=True))


@pytest.mark.parametrize("name", ["compute_loss", "training_step"])
@pytest.mark.parametrize("change", [double_result, skip_loss])
def test_a_replaced_method_of_a_trainer_is_named_before_the_next_part_is_paid(change: Any, name: str) -> None:
    callback = make_callback(TrainerCallback, on_epoch_end=lambda *_, **__: change(trainer, name))
    trainer = build_transformers(callbacks=[callback])
    assert_is_refused([trainer], f"replaces Trainer.{name}", [3])


def test_a_replaced_method_of_a_module_is_named_before_its_part_is_paid() -> None:
    def wrap_step(module: Any) -> None:
        step = module.training_step
        module.training_step = lambda batch, batch_idx: 2 * step(batch, batch_idx)

    def skip_updates(module: Any) -> None:
        module.optimizer_step = lambda _, __, ___, closure: closure()

    assert_is_refused(build_lightning({"on_train_epoch_end": wrap_step}), "replaces Module.training_step", [])
    objects = build_lightning({}, callbacks=after_each_epoch(skip_updates))
    assert_is_refused(objects, "replaces Module.optimizer_step", [4])


# -- Hooks of autograd and of layers ----------------------------------------------------------------------------------


@pytest.mark.parametrize("register", ["register_prehook", "register_hook"])
def test_a_hook_on_the_autograd_node_of_a_parameter_is_refused_before_the_next_part_is_paid(register: str) -> None:
    def add_hook(module: Any) -> None:
        nodes.append(get_gradient_edge(module.value).node)  # which lives only while something refers to it
        getattr(nodes[-1], register)(lambda *_: None)

    nodes: list[Any] = []
    assert_is_refused(build_lightning({}, callbacks=after_each_epoch(add_hook)), "value has a gradient hook", [4])


@pytest.mark.parametrize("batches", [1, 2])
def test_a_hook_on_the_loss_may_log_its_gradient_but_not_change_it(batches: int) -> None:
    def build(hook: Callable[[Any], Any]) -> Any:
        def add_hook(_: Any, __: Any, ___: Any, loss: Any) -> None:
            if loss.requires_grad:
                loss.register_hook(hook)

        callback = make_callback(lightning.Callback, on_before_backward=add_hook)
        return build_lightning({}, callbacks=[callback], accumulate_grad_batches=batches, max_epochs=1)

    gradients: list[Any] = []
    replay_without_network(*build(gradients.append), paid=[])
    assert gradients == [1.0] * 4
    assert_is_refused(build(torch.neg), "changes the factor of the loss", [4 // batches])


def replace_layer(module: Any) -> Any:
    module.activation = nn.Tanh()
    return nullcontext()


def double_output(_: nn.Module, __: Any, output: Any) -> Any:
    return 2 * output


@pytest.mark.parametrize(
    ("change", "named"),
    [
        (lambda module: module.activation.register_forward_hook(double_output), "the forward hooks of ReLU"),
        (lambda module: module.activation.register_full_backward_pre_hook(print), "the backward pre hooks of ReLU"),
        (lambda _: nn.modules.module.register_module_forward_hook(double_output), "PyTorch's global forward hooks"),
        (replace_layer, "activation of Module"),
    ],
)
def test_a_refusal_names_a_new_hook_or_layer(change: Callable[[Any], Any], named: str) -> None:
    def training_step(self: Any, batch: Any, _: int) -> Any:
        return self.activation(self.value - batch).square().mean()

    with ExitStack() as hooks:
        callbacks = after_each_epoch(lambda module: hooks.enter_context(change(module)))
        trainer, module, loader = build_lightning({"training_step": training_step}, callbacks=callbacks)
        module.activation = nn.ReLU()
        assert_is_refused((trainer, module, loader), named, [4])


# -- The end of an epoch ----------------------------------------------------------------------------------------------


def test_the_refusal_of_another_batch_mentions_an_epoch_that_ends_early() -> None:
    def end_epoch(_: Any, __: Any, state: Any, control: Any, **___: Any) -> None:
        control.should_epoch_stop = state.global_step == 2

    trainer = build_transformers(callbacks=[make_callback(TrainerCallback, on_step_end=end_epoch)])
    assert_is_refused([trainer], "in update 3 .* ends an epoch early", [6])

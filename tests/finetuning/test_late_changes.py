"""Changes of a schedule's function, the loop's methods, hooks, length or large data, which no batch shows at once."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack, nullcontext
from operator import setitem
from typing import Any

import lightning
import numpy as np
import pytest
import torch
from torch import nn
from torch.autograd.graph import get_gradient_edge
from torch.optim.lr_scheduler import ChainedScheduler, LambdaLR, MultiplicativeLR
from torch.utils.data import DataLoader, Dataset
from transformers import BatchEncoding, Trainer, TrainerCallback, TrainingArguments

from solvent.ml.capture.frontends.trainers import variables
from solvent.ml.capture.frontends.trainers.guards import large_data
from tests.finetuning import tiny
from tests.finetuning.callback_trainers import make_callback
from tests.finetuning.guarded_trainers import (
    Mean,
    assert_is_refused,
    build_lightning,
    build_transformers,
    collecting,
    replay_without_network,
)

pytestmark = [pytest.mark.extended, pytest.mark.thorough, pytest.mark.usefixtures("library_warnings", "elsewhere")]


def after_each_epoch(change: Callable[[Any], Any]) -> list[Any]:
    """Return Lightning's callbacks for a ``change`` of the module."""
    return [make_callback(lightning.Callback, on_train_epoch_end=lambda _, __, module: change(module))]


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


@pytest.mark.parametrize("batches", [1, 2])
@pytest.mark.parametrize(
    ("add_hook", "message"),
    [
        (lambda node: node.register_prehook(lambda outputs: (-outputs[0],)), "the factor of the loss"),
        (lambda node: node.next_functions[0][0].register_prehook(lambda outputs: (-outputs[0],)), "the factor of"),
        (lambda node: node.next_functions[0][0].register_hook(lambda inputs, _: inputs), "an autograd node below"),
    ],
)
def test_a_hook_on_the_autograd_node_of_one_loss_is_refused(add_hook: Any, message: str, batches: int) -> None:
    def begin_backward(_: Any, trainer: Any, __: Any, loss: Any) -> None:
        if trainer.global_step == 1:
            add_hook(loss.grad_fn)

    callback = make_callback(lightning.Callback, on_before_backward=begin_backward)
    objects = build_lightning({}, callbacks=[callback], accumulate_grad_batches=batches, max_epochs=1)
    assert_is_refused(objects, message, [4 // batches])


@pytest.mark.parametrize("find_node", [lambda loss, _: loss.grad_fn, lambda _, value: get_gradient_edge(value).node])
def test_a_hook_that_one_step_gives_an_autograd_node_is_refused_by_the_dry_run(find_node: Any) -> None:
    def training_step(self: Any, batch: Any, index: int) -> Any:
        loss = Mean.training_step(self, batch, index)
        if self.global_step == 6:
            find_node(loss, self.value).register_prehook(lambda outputs: (-outputs[0],))
        return loss

    assert_is_refused(build_lightning({"training_step": training_step}), "in update 7|value has a gradient hook", [])


@pytest.mark.parametrize("is_on_node", [False, True])
def test_a_hook_of_a_parameter_that_lasts_for_one_backward_pass_is_refused(is_on_node: bool) -> None:
    def begin_backward(_: Any, trainer: Any, module: Any, __: Any) -> None:
        if trainer.global_step == 1:
            register = node.register_prehook if is_on_node else module.value.register_hook
            hooks.enter_context(register(print))

    hooks = ExitStack()
    callback = make_callback(
        lightning.Callback, on_before_backward=begin_backward, on_after_backward=lambda *_: hooks.close()
    )
    objects = build_lightning({}, callbacks=[callback], max_epochs=1)
    node = get_gradient_edge(objects[1].value).node
    assert_is_refused(objects, "value has a gradient hook", [4])


def test_a_hook_on_a_tensor_that_the_step_has_kept_is_refused() -> None:
    def begin_backward(_: Any, __: Any, module: Any, ___: Any) -> None:
        if module.last_loss.requires_grad and module.last_loss.grad_fn is not None:
            module.last_loss.grad_fn.register_prehook(lambda outputs: (-outputs[0],))

    callback = make_callback(lightning.Callback, on_before_backward=begin_backward)
    objects = build_lightning({"training_step": collecting}, callbacks=[callback], max_epochs=1)
    assert_is_refused(objects, "begin_backward uses the autograd graph of a tensor that the step has kept", [4])


def limit_output(_: nn.Module, __: Any, output: Any) -> Any:
    return {"loss": output["loss"] / 2} if output["loss"] > 0.5 else output


def divide_by_size(_: nn.Module, __: Any, output: Any) -> Any:
    return {"loss": output["loss"] * (1 / int(output["loss"]))} if output["loss"] > 1 else output  # int() is 0 here


def count_large_losses(layer: Any, _: Any, output: Any) -> None:
    if output["loss"] > 0.5:
        layer.large_losses = 1


@pytest.mark.parametrize("hook", [limit_output, divide_by_size, count_large_losses])
def test_a_branch_that_a_callback_adds_before_training_is_refused(hook: Any) -> None:
    def add_hook(*_: Any, model: Any, **__: Any) -> None:
        model.register_forward_hook(hook)

    trainer = build_transformers(callbacks=[make_callback(TrainerCallback, on_train_begin=add_hook)])
    assert_is_refused([trainer], r"test_late_changes\.py:\d+ branches on a tensor", [])


def test_a_hook_that_a_callback_gives_a_librarys_model_is_checked_in_every_update() -> None:
    def scale_once(_: nn.Module, __: Any, output: Any) -> Any:
        return 2 * output if trainer.state.global_step == 2 else None

    def add_hook(*_: Any, model: Any, **__: Any) -> None:
        model.classifier.register_forward_hook(scale_once)

    rows = [{"input_ids": torch.arange(4, 8), "labels": 1}] * 8
    arguments = TrainingArguments("out", max_steps=6, use_cpu=True, disable_tqdm=True)
    callbacks = [make_callback(TrainerCallback, on_train_begin=add_hook)]
    trainer = Trainer(tiny.build_bert(), arguments, train_dataset=rows, callbacks=callbacks)
    assert_is_refused([trainer], "seen in update 3", [6])


def replace_layer(module: Any) -> Any:
    module.activation = nn.Tanh()
    return nullcontext()


def negate(_: nn.Module, gradients: Any) -> Any:
    return (-gradients[0],)


def double_output(_: nn.Module, __: Any, output: Any) -> Any:
    return 2 * output


@pytest.mark.parametrize(
    ("change", "named"),
    [
        (lambda module: module.activation.register_forward_hook(double_output), "the forward hooks of ReLU"),
        (lambda module: module.activation.register_full_backward_pre_hook(negate), "the backward pre hooks of ReLU"),
        (lambda _: nn.modules.module.register_module_forward_hook(double_output), "PyTorch's global forward hooks"),
        (lambda module: module.value.register_hook(torch.neg), "the gradient hooks of value"),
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


# -- The length of training -------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("options", "change", "message"),
    [
        ({}, lambda loop: setattr(loop, "max_epochs", 4), "max_epochs from 3 to 4"),
        ({}, lambda loop: setattr(loop.epoch_loop, "max_steps", 10), "max_steps from inf to 10"),
        ({"max_steps": 10}, lambda loop: setattr(loop.epoch_loop, "max_steps", 11), "max_steps from 10 to 11"),
        ({}, lambda loop: setattr(loop, "max_batches", 3), "the number of batches from 4 to 3"),
    ],
)
def test_another_length_is_refused_before_the_next_part_is_paid(options: Any, change: Any, message: str) -> None:
    callbacks = after_each_epoch(lambda module: change(module.trainer.fit_loop))
    assert_is_refused(build_lightning({}, callbacks=callbacks, **options), message, [4])


@pytest.mark.parametrize(
    ("change", "paid_until"),
    [
        (lambda loop: setattr(loop, "max_epochs", 2), [4, 8]),
        (lambda loop: setattr(loop.epoch_loop, "max_steps", 8), [4, 8]),
        (lambda loop: setattr(loop.epoch_loop, "max_steps", 100), [4, 8, 12]),
    ],
)
def test_a_new_limit_may_end_training_where_a_part_ends(change: Any, paid_until: list[int]) -> None:
    paid: list[int] = []
    callbacks = after_each_epoch(lambda module: change(module.trainer.fit_loop))
    replay_without_network(*build_lightning({}, callbacks=callbacks), paid=paid)
    assert paid == paid_until


def test_a_trainers_steps_may_be_raised_only_if_its_epochs_end_it_anyway() -> None:
    def build(**options: Any) -> Any:
        def set_steps(_: Any, __: Any, state: Any, *___: Any, **____: Any) -> None:
            state.max_steps = 7

        return build_transformers(callbacks=[make_callback(TrainerCallback, on_epoch_end=set_steps)], **options)

    paid: list[int] = []
    replay_without_network(build(), paid=paid)
    assert paid == [3, 6]
    assert_is_refused([build(max_steps=5)], r"state\.max_steps from 5 to 7", [3])


# -- Large data -------------------------------------------------------------------------------------------------------


class Table(Dataset[Any]):
    """Its rows are the sums of three kinds of columns, each too large for a snapshot."""

    def __init__(self) -> None:
        self.rows = [{"ids": [0, 1]} for _ in range(1200)]
        self.encodings = BatchEncoding({"ids": [[0, 1] for _ in range(1200)]})
        self.tensor = torch.zeros(1200)
        self.visits = [0] * 1200
        self.columns = [torch.zeros(rows, 2)[:, 0] for rows in range(3)] * 400
        self.scores = np.zeros(1200)

    def __len__(self) -> int:
        return len(self.rows)

    def __getitem__(self, row: int) -> Any:
        return self.rows[row]["ids"][1] + self.encodings["ids"][row][1] + self.tensor[row]


def build_with_table(change: Callable[[Table], Any], monkeypatch: pytest.MonkeyPatch) -> Any:
    for module in (variables, large_data):
        monkeypatch.setattr(module, "MAX_COPIED_BYTES", 100)
    table = Table()
    trainer, model, _ = build_lightning({}, callbacks=after_each_epoch(lambda _: change(table)), max_epochs=2)
    return trainer, model, DataLoader(table, 400)


@pytest.mark.parametrize(
    "change",
    [
        lambda table: setitem(table.rows, 1100, {"ids": [0, 2]}),
        lambda table: setitem(table.rows[1100]["ids"], 1, 2),
        lambda table: setitem(table.encodings["ids"][1100], 1, 2),
        lambda table: setitem(table.tensor.numpy(), 1100, 2),
        lambda table: table.rows.pop(),
    ],
)
def test_one_row_of_large_data_is_refused_before_the_next_part_is_paid(change: Any, monkeypatch: Any) -> None:
    assert_is_refused(build_with_table(change, monkeypatch), r"Own\.on_train_epoch_end changes the dataset", [3])


def test_large_data_that_the_training_does_not_read_may_change(monkeypatch: pytest.MonkeyPatch) -> None:
    def keep_statistics(table: Table) -> None:
        table.visits[7] += 1
        table.scores[7] += 0.5
        table.rows[7]["note"] = [1]

    paid: list[int] = []
    objects = build_with_table(keep_statistics, monkeypatch)
    replay_without_network(*objects, paid=paid)
    table = objects[2].dataset
    assert paid == [3, 6]
    assert (sum(table.visits), table.scores.sum(), table.rows[7]) == (2, 1.0, {"ids": [0, 1], "note": [1]})


# -- The end of an epoch ----------------------------------------------------------------------------------------------


def test_the_refusal_of_another_batch_mentions_an_epoch_that_ends_early() -> None:
    def end_epoch(_: Any, __: Any, state: Any, control: Any, **___: Any) -> None:
        control.should_epoch_stop = state.global_step == 2

    trainer = build_transformers(callbacks=[make_callback(TrainerCallback, on_step_end=end_epoch)])
    assert_is_refused([trainer], "in update 3 .* ends an epoch early", [6])

"""A tiny training for Transformers and Lightning, whose callbacks and hooks can change anything that they reach."""

from __future__ import annotations

import functools
import math
import random
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from operator import setitem
from pathlib import Path
from typing import Any

import lightning
import numpy as np
import pandas as pd
import torch
from torch import Tensor, nn
from torch.autograd.graph import get_gradient_edge
from torch.utils.data import DataLoader, Dataset
from transformers import Trainer, TrainerCallback, TrainingArguments

from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.frontends.trainers import find_loop
from solvent.ml.capture.host.python_state import LONGEST
from solvent.ml.training.local import StepRange, run_locally

ROWS = 12
BATCH_SIZE = 4
EPOCHS = 3
UPDATES_PER_EPOCH = ROWS // BATCH_SIZE
GLOBALS = {"factor": 1.0, "unread": 0}


class ScaleGradient(torch.autograd.Function):
    """The identity, with a factor that only the backward pass reads."""

    @staticmethod
    def forward(context: Any, values: Tensor, factor: float) -> Tensor:
        context.factor = factor
        return values.clone()

    @staticmethod
    def backward(context: Any, gradient: Tensor) -> tuple[Tensor, None]:
        return gradient * context.factor, None


class Gate(nn.Module):
    def __init__(self) -> None:
        super().__init__()
        self.strength = 1.0
        self.gradient_factor = 1.0
        self.is_detached = False
        self.unread = 0

    def forward(self, values: Tensor) -> Tensor:
        values = ScaleGradient.apply(values.detach() if self.is_detached else values, self.gradient_factor)
        return values * self.strength * (1.0 if self.training else 0.5)


class Net(nn.Module):
    def __init__(self) -> None:
        super().__init__()
        self.first = nn.Linear(3, 4)
        self.gate = Gate()
        self.last = nn.Linear(4, 1)
        for parameter in self.parameters():
            parameter.data = torch.cos(torch.arange(parameter.numel()) ** 2.0).view_as(parameter) / 2
        self.last.bias.data.zero_()

    def forward(self, x: Tensor) -> Tensor:
        return self.last(self.gate(self.first(x).tanh())).squeeze(1)


class Points(Dataset[dict[str, Tensor]]):
    def __init__(self) -> None:
        self.x = torch.sin(torch.arange(3.0 * ROWS) ** 2).view(ROWS, 3)
        self.shift = 0.0
        self.length = ROWS
        self.table = [{"offset": 0.0} for _ in range(LONGEST + 1)]
        self.frame = pd.DataFrame({"offset": np.zeros(ROWS), "unread": 0.0})
        self.unread = 0

    def __len__(self) -> int:
        return self.length

    def __getitem__(self, row: int) -> dict[str, Tensor]:
        offset = self.table[row]["offset"] + float(self.frame.at[row, "offset"])
        return {"x": self.x[row], "labels": self.x[row].sum() + self.shift + offset}


class Collator:
    def __init__(self) -> None:
        self.scale = 1.0
        self.unread = 0

    def __call__(self, rows: list[dict[str, Tensor]]) -> dict[str, Tensor]:
        return {name: self.scale * torch.stack([row[name] for row in rows]) for name in ("x", "labels")}


class Script:
    """The objects of one run of the training. ``owner`` is the trainer or the module that computes the loss."""

    def __init__(self) -> None:
        GLOBALS.update(factor=1.0, unread=0)
        self.net = Net()
        self.points = Points()
        self.collator = Collator()
        self.optimizer = torch.optim.SGD(self.net.parameters(), lr=0.05, momentum=0.5)
        self.scheduler = torch.optim.lr_scheduler.ExponentialLR(self.optimizer, 0.95)
        self.owner: Any = None
        self.set_clip_norm: Callable[[float], None] = lambda _: None
        self.stop: Callable[[], None] = lambda: None
        self.add_steps: Callable[[int], None] = lambda _: None
        self.loss_method = "training_step"
        self.hook_arguments: tuple[Any, ...] = ()
        self.node_hook: Any = None
        self.kept_errors: Any = None
        self.kept_node: Any = None
        self.log: list[Any] = []
        self.row_weights = torch.ones(BATCH_SIZE)
        self.offsets = np.zeros(BATCH_SIZE, np.float32)
        self.logged_factor = 1.0
        self.steps = 0
        self.bias_array = self.net.last.bias.detach().numpy()
        exponent = 2

        def compute_error(errors: Tensor) -> Tensor:
            return errors**exponent

        def set_exponent(value: int) -> None:
            nonlocal exponent
            exponent = value

        self.compute_error = compute_error
        self.set_exponent = set_exponent

    def compute_loss(self, batch: dict[str, Tensor]) -> Tensor:
        self.steps += 1
        errors = self.net(batch["x"]) - batch["labels"] + torch.from_numpy(self.offsets)
        (errors * self.logged_factor).mean().item()
        if self.node_hook and errors.grad_fn:
            errors.grad_fn.register_prehook(self.node_hook)
        if self.net.training:
            self.kept_errors = errors
            self.kept_node = errors.grad_fn
        anchor = self.owner.anchor * self.net.last.bias.square().sum()  # zero at the first weights
        return GLOBALS["factor"] * (self.compute_error(errors) * self.row_weights).mean() + anchor


def replace_parameter(script: Script) -> None:
    script.net.last.bias = nn.Parameter(torch.ones(1))


def replace_data(script: Script) -> None:
    script.net.last.bias.data = torch.ones(1)


def replace_layer(script: Script) -> None:
    script.net.gate = nn.Identity()


def freeze_mode(script: Script) -> None:
    gate = script.net.gate.eval()
    gate.train = lambda _=True: gate  # or the loop would undo it


def reset_moments(script: Script) -> None:
    for state in script.optimizer.state.values():
        state["momentum_buffer"].zero_()


def draw_random_numbers(_: Script) -> None:
    torch.rand(3)
    np.random.rand()
    random.random()


def wrap(owner: Any, name: str, wrapper: Callable[..., Any]) -> None:
    """Replace a method by a ``wrapper``, which gets a function that calls it, and its arguments."""
    method = getattr(owner, name)

    @functools.wraps(method)
    def call(*args: Any, **kwargs: Any) -> Any:
        return wrapper(functools.partial(method, *args, **kwargs), *args)

    setattr(owner, name, call)


def log_calls(script: Script, owner: Any, name: str) -> None:
    def log(call: Callable[[], Any], *_: Any) -> Any:
        start = time.perf_counter()
        result = call()
        script.log.append((time.perf_counter() - start, result.item() if isinstance(result, Tensor) else None))
        return result

    wrap(owner, name, log)


def square_loss(call: Callable[[], Any], *_: Any) -> Any:
    loss = call()
    return loss**2 if isinstance(loss, Tensor) else loss


def add_to_loss(call: Callable[[], Any], *_: Any) -> Any:
    loss = call()
    return loss + loss.abs().sqrt() if isinstance(loss, Tensor) else loss


def halve_inputs(call: Callable[[], Any], *args: Any) -> Any:
    batch = next(argument for argument in args if isinstance(argument, dict))
    batch["x"] = batch["x"] / 2
    return call()


def step_with_half_the_rate(script: Script) -> None:
    def step(call: Callable[[], Any], *_: Any) -> Any:
        script.optimizer.param_groups[0]["lr"] /= 2
        result = call()
        script.optimizer.param_groups[0]["lr"] *= 2
        return result

    wrap(script.optimizer, "step", step)


def step_and_shrink(script: Script) -> None:
    def step(call: Callable[[], Any], *_: Any) -> Any:
        result = call()
        script.net.last.weight.data.mul_(0.9)
        return result

    wrap(script.optimizer, "step", step)


def negate(gradients: tuple[Tensor, ...]) -> tuple[Tensor, ...]:
    return (-gradients[0],)


def list_nodes(node: Any) -> Iterator[Any]:
    yield node
    for child, _ in node.next_functions:
        if child is not None:
            yield from list_nodes(child)


def hook_searched_nodes(script: Script, is_wanted: Callable[[Any], bool]) -> None:
    def search(loss: Tensor) -> None:
        for node in set(filter(is_wanted, list_nodes(loss.grad_fn))):
            node.register_prehook(negate)

    visit_losses(script, search)


def hook_losses(script: Script, hook: Callable[..., Any]) -> None:
    visit_losses(script, lambda loss: loss.grad_fn.register_prehook(hook))


def visit_losses(script: Script, visit: Callable[[Any], Any]) -> None:
    """Pass a function the loss that the running event has, or else every later loss, before its backward pass."""

    def add_hook(loss: Any) -> Any:
        if isinstance(loss, Tensor) and loss.grad_fn:
            visit(loss)
        return loss

    if script.hook_arguments and isinstance(script.hook_arguments[-1], Tensor):
        add_hook(script.hook_arguments[-1])
    else:
        wrap(script.owner, script.loss_method, lambda call, *_: add_hook(call()))


def hook_accumulator_once(script: Script) -> None:
    def negate_once(gradients: tuple[Tensor, ...]) -> tuple[Tensor, ...]:
        handle.remove()
        return negate(gradients)

    node = get_gradient_edge(script.net.last.weight).node
    handle = node.register_prehook(negate_once)
    script.log.append(node)  # which lives only while something refers to it


def round_saved_tensors(call: Callable[[], Any], *_: Any) -> Any:
    with torch.autograd.graph.saved_tensors_hooks(lambda saved: saved.detach().round(), lambda saved: saved):
        return call()


def shrink_or_pass(script: Script) -> None:
    with suppress(Exception):
        script.net.last.weight.data.mul_(0.9)


def shrink_after_error(script: Script) -> None:
    try:
        GLOBALS["missing"]
    except KeyError:
        script.net.last.weight.data.mul_(0.9)


def halve_if_large(values: Tensor) -> Tensor | None:
    norm = float(values.detach().norm())
    return values / 2 if norm > 0.01 else None


def halve_last_gradient(script: Script, *_: Any) -> None:
    if script.net.last.weight.grad is not None:
        script.net.last.weight.grad.mul_(0.5)


def add_logging_hooks(script: Script) -> None:
    script.net.last.register_full_backward_hook(lambda _, __, outputs: script.log.append(outputs[0].norm().item()))
    script.net.last.register_full_backward_pre_hook(lambda _, outputs: script.log.append(outputs[0].norm().item()))


Change = Callable[[Script], Any]
READ: dict[str, Change] = {
    "attribute of the owner": lambda script: setattr(script.owner, "anchor", 2.0),
    "class attribute": lambda script: setattr(type(script.owner), "anchor", 2.0),
    "attribute of a layer": lambda script: setattr(script.net.gate, "strength", 0.3),
    "factor of the backward pass": lambda script: setattr(script.net.gate, "gradient_factor", -1.0),
    "detach": lambda script: setattr(script.net.gate, "is_detached", True),
    "mode of a layer": freeze_mode,
    "layer": replace_layer,
    "closure": lambda script: script.set_exponent(4),
    "global": lambda _: GLOBALS.update(factor=0.2),
    "tensor": lambda script: script.row_weights[:2].fill_(0.1),
    "array": lambda script: script.offsets.fill(0.7),
    "value from a counter of steps": lambda script: GLOBALS.update(factor=1 / (1 + script.steps)),
    "forward hook": lambda script: script.net.first.register_forward_hook(lambda _, __, output: output / 2),
    "gradient hook": lambda script: script.net.last.weight.register_hook(torch.neg),
    "requires_grad": lambda script: script.net.first.requires_grad_(False),
    "weight through data": lambda script: script.net.last.weight.data.mul_(0.9),
    "weight through numpy": lambda script: script.net.last.bias.detach().numpy().fill(1),
    "weight through an old array": lambda script: script.bias_array.fill(1),
    "data of a parameter": replace_data,
    "parameter": replace_parameter,
    "learning rate": lambda script: script.optimizer.param_groups[0].update(lr=0.01),
    "weight decay": lambda script: script.optimizer.param_groups[0].update(weight_decay=0.5),
    "momentum": lambda script: script.optimizer.param_groups[0].update(momentum=0.1),
    "moments": reset_moments,
    "optimizer state": lambda script: script.optimizer.state.clear(),
    "schedule": lambda script: setattr(script.scheduler, "gamma", 0.5),
    "clipping": lambda script: script.set_clip_norm(0.01),
    "collator": lambda script: setattr(script.collator, "scale", 0.5),
    "dataset": lambda script: setattr(script.points, "shift", 1.0),
    "one row": lambda script: script.points.x[5].fill_(2.0),
    "seed": lambda _: torch.manual_seed(1),
    "stop": lambda script: script.stop(),
    "wrapper of the loss": lambda script: wrap(script.owner, script.loss_method, square_loss),
    "wrapper that adds to the loss": lambda script: wrap(script.owner, script.loss_method, add_to_loss),
    "wrapper of the inputs": lambda script: wrap(script.owner, "training_step", halve_inputs),
    "wrapper of the optimizer's rate": step_with_half_the_rate,
    "wrapper of the weights": step_and_shrink,
    "wrapper of the schedule": lambda script: wrap(script.scheduler, "step", lambda *_: None),
    "length of the dataset": lambda script: setattr(script.points, "length", ROWS - BATCH_SIZE),
    "length of training, shorter": lambda script: script.add_steps(-1),
    "length of training, longer": lambda script: script.add_steps(UPDATES_PER_EPOCH),
    "row of large data": lambda script: setitem(script.points.table[5], "offset", 2.0),
    "node hook of the loss": lambda script: hook_losses(script, negate),
    "node hook within the step": lambda script: setattr(script, "node_hook", negate),
    "node hook of a parameter": hook_accumulator_once,
    "search for an operator's node": lambda script: hook_searched_nodes(script, lambda node: "Tanh" in node.name()),
    "search for a parameter's node": lambda script: hook_searched_nodes(
        script, lambda node: getattr(node, "variable", None) is script.net.last.weight
    ),
    "hook of a kept node": lambda script: visit_losses(script, lambda _: script.kept_node.register_prehook(negate)),
    "hook of a kept tensor": lambda script: visit_losses(script, lambda _: script.kept_errors.register_hook(torch.neg)),
    "hooks of saved tensors": lambda script: wrap(script.owner, script.loss_method, round_saved_tensors),
    "gradient hook that decides": lambda script: script.net.last.weight.register_hook(halve_if_large),
    "forward hook that decides": lambda script: script.net.first.register_forward_hook(
        lambda _, __, output: halve_if_large(output)
    ),
    "hook of another gradient": lambda script: script.net.first.bias.register_hook(
        functools.partial(halve_last_gradient, script)
    ),
    "weight, ignoring errors": shrink_or_pass,
    "weight, in an except block": shrink_after_error,
    "row of a DataFrame": lambda script: setitem(script.points.frame.loc, (5, "offset"), 2.0),
}
"""Changes of something that the training reads."""
UNREAD: dict[str, Change] = {
    "unread attribute of the owner": lambda script: setattr(script.owner, "unread", script.steps),
    "unread attribute of a layer": lambda script: setattr(script.net.gate, "unread", script.steps),
    "unread attribute of the collator": lambda script: setattr(script.collator, "unread", script.steps + 1),
    "unread attribute of the dataset": lambda script: setattr(script.points, "unread", script.steps + 1),
    "unread global": lambda script: GLOBALS.update(unread=script.steps),
    "factor of a metric": lambda script: setattr(script, "logged_factor", script.steps + 2.0),
    "equal value": lambda script: setattr(script, "row_weights", torch.ones(BATCH_SIZE)),
    "hook that changes nothing": lambda script: script.net.first.register_forward_hook(lambda *_: None),
    "random numbers": draw_random_numbers,
    "wrapper that logs the loss": lambda script: log_calls(script, script.owner, script.loss_method),
    "wrapper that logs the step": lambda script: log_calls(script, script.owner, "training_step"),
    "wrapper that logs the optimizer": lambda script: log_calls(script, script.optimizer, "step"),
    "wrapper that logs the schedule": lambda script: log_calls(script, script.scheduler, "step"),
    "unread row of large data": lambda script: setitem(script.points.table[-1], "offset", script.steps + 1.0),
    "node hook that logs": lambda script: hook_losses(script, script.log.append),
    "backward hooks that log": add_logging_hooks,
    "gradient hook that logs": lambda script: script.net.last.weight.register_hook(
        lambda gradient: script.log.append(float(gradient.norm()))
    ),
    "unread column of a DataFrame": lambda script: setitem(script.points.frame, "unread", script.steps + 1.0),
}
EVENTS = {
    "transformers": (
        "on_train_begin",
        "on_epoch_begin",
        "on_step_begin",
        "on_substep_end",
        "on_pre_optimizer_step",
        "on_optimizer_step",
        "on_step_end",
        "on_log",
        "on_epoch_end",
        "on_evaluate",
        "on_save",
        "on_train_end",
    ),
    "lightning callback": (
        "on_fit_start",
        "on_train_start",
        "on_train_epoch_start",
        "on_train_batch_start",
        "on_before_backward",
        "on_before_optimizer_step",
        "on_train_batch_end",
        "on_train_epoch_end",
        "on_validation_end",
        "on_train_end",
    ),
    "lightning module": (
        "on_train_start",
        "on_train_epoch_start",
        "on_train_batch_start",
        "on_before_zero_grad",
        "on_train_batch_end",
        "on_validation_epoch_end",
        "on_train_epoch_end",
    ),
}
ONCE = ("on_train_begin", "on_fit_start", "on_train_start", "on_train_end")
"""The events that belong to no epoch."""


@dataclass(frozen=True)
class Case:
    """At each ``event`` of one ``epoch``, a callback or hook of this ``kind`` makes a ``change``."""

    kind: str
    event: str
    epoch: int
    change: str

    def __str__(self) -> str:
        return f"{self.kind}, {self.event}, epoch {self.epoch}: {self.change}"

    def build(self) -> tuple[Script, tuple[Any, ...]]:
        """Return a new script, and the arguments of `solvent.train` for it."""
        script = Script()

        def hook(epoch: int) -> None:
            if epoch == self.epoch or self.event in ONCE:
                (READ | UNREAD)[self.change](script)

        build = build_transformers if self.kind == "transformers" else build_lightning
        return script, build(script, self, hook)


def build_transformers(script: Script, case: Case, hook: Callable[[int], None]) -> tuple[Any, ...]:
    class Owner(Trainer):
        anchor = 0.0

        def compute_loss(self, model: Any, inputs: Any, return_outputs: bool = False, **_: Any) -> Any:
            loss = script.compute_loss(inputs)
            return (loss, {}) if return_outputs else loss

        def _save_checkpoint(self, *_: Any) -> None:
            """Files are not under test."""

    def handle(_: Any, __: Any, state: Any, *___: Any, **____: Any) -> None:
        is_after_update = case.event in ("on_step_end", "on_log", "on_epoch_end", "on_evaluate", "on_save")
        hook(math.ceil(state.epoch) - 1 if is_after_update else math.floor(state.epoch))

    arguments = TrainingArguments(
        "out",
        per_device_train_batch_size=BATCH_SIZE,
        per_device_eval_batch_size=BATCH_SIZE,
        gradient_accumulation_steps=UPDATES_PER_EPOCH if case.event == "on_substep_end" else 1,
        num_train_epochs=EPOCHS,
        eval_strategy="epoch",
        save_strategy="epoch",
        logging_steps=2,
        label_names=["labels"],
        remove_unused_columns=False,
        use_cpu=True,
        disable_tqdm=True,
    )
    callback = type("Changing", (TrainerCallback,), {case.event: handle})
    optimizers = (script.optimizer, script.scheduler)
    trainer = Owner(script.net, arguments, script.collator, script.points, script.points, optimizers=optimizers)
    trainer.add_callback(callback)
    script.owner = trainer
    script.set_clip_norm = lambda norm: setattr(arguments, "max_grad_norm", norm)
    script.loss_method = "compute_loss"
    script.add_steps = lambda steps: setattr(trainer.state, "max_steps", trainer.state.max_steps + steps)
    script.stop = lambda: setattr(trainer.control, "should_training_stop", True)
    return (trainer,)


def build_lightning(script: Script, case: Case, hook: Callable[[int], None]) -> tuple[Any, ...]:
    class Owner(lightning.LightningModule):
        anchor = 0.0

        def __init__(self) -> None:
            super().__init__()
            self.net = script.net

        def training_step(self, batch: Any, _: int) -> Tensor:
            return script.compute_loss(batch)

        def validation_step(self, batch: Any, _: int) -> None:
            self.log("val_loss", (self.net(batch["x"]) - batch["labels"]).square().mean())

        def configure_optimizers(self) -> Any:
            return [script.optimizer], [{"scheduler": script.scheduler, "interval": "step"}]

    def handle(*arguments: Any) -> None:
        script.hook_arguments = arguments
        hook(script.owner.current_epoch)
        script.hook_arguments = ()

    def add_steps(steps: int) -> None:
        fit_loop = script.owner.trainer.fit_loop
        fit_loop.max_epochs = EPOCHS + 1
        fit_loop.epoch_loop.max_steps = EPOCHS * UPDATES_PER_EPOCH + steps

    callbacks = []
    if case.kind == "lightning module":
        setattr(Owner, case.event, handle)
    else:
        callbacks.append(type("Changing", (lightning.Callback,), {case.event: handle})())
    trainer = lightning.Trainer(
        max_epochs=EPOCHS,
        callbacks=callbacks,
        gradient_clip_val=1.0,
        num_sanity_val_steps=0,
        logger=False,
        enable_checkpointing=False,
        enable_progress_bar=False,
        enable_model_summary=False,
    )
    script.owner = Owner()
    script.set_clip_norm = lambda norm: setattr(script.owner.trainer, "gradient_clip_val", norm)
    script.add_steps = add_steps
    script.stop = lambda: setattr(script.owner.trainer, "should_stop", True)
    generator = torch.Generator().manual_seed(0)
    loader = DataLoader(script.points, BATCH_SIZE, shuffle=True, collate_fn=script.collator, generator=generator)
    return trainer, script.owner, loader, DataLoader(script.points, BATCH_SIZE, collate_fn=script.collator)


def train_in_library(trainer: Any, *others: Any) -> None:
    if others:
        trainer.fit(*others)
    else:
        trainer.train()


def train_guarded(objects: tuple[Any, ...], paid: list[int]) -> None:
    """Train by the task's program in this process, and add the last update of each part to ``paid``.

    The comparison with PyTorch is left out, so that only the guard can refuse.
    """
    loop = find_loop(*objects)
    config = replace(loop.record(), compare=False)
    with tempfile.TemporaryDirectory() as folder:
        bundle = compile_task(config, Path(folder))

        losses: dict[int, Any] = {}

        def load_update(update: int, _: str = "") -> None:
            course = StepRange(0, [0, *bundle.update_ends][update], bundle.start)
            _, state = run_locally(bundle, 0, 1, losses.__setitem__, course=course)
            for name, parameter in loop.model.named_parameters():
                parameter.data.copy_(torch.tensor(state[f"model.{name}"]))
                if f"momentum.{name}" in state:
                    loop.optimizer.state[parameter] = {"momentum_buffer": torch.tensor(state[f"momentum.{name}"])}

        def advance(until: int) -> list[float]:
            first = paid[-1] if paid else 0
            paid.append(until)
            load_update(until)
            return [float(losses[end - 1]["loss"]) for end in bundle.update_ends[first:until]]

        loop.replay(advance, load_update=load_update)

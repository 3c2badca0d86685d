"""A recipe as its user's script: a plain loop, a Lightning module or a ``Trainer``. Nothing here imports Solvent."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from statistics import NormalDist
from typing import Any
from unittest import mock

import lightning
import torch
from torch import Tensor, nn, optim
from torch.optim import lr_scheduler
from transformers import Trainer, TrainingArguments

from tests.finetuning.trainings.models import FeatureModel, Network, build_model
from tests.finetuning.trainings.recipes import HELD_CONSTANT, Recipe
from tests.finetuning.trainings.samples import BATCH_SIZE, BATCHES, build_loader, build_samples, collate

State = dict[str, Tensor]

OPTIMIZERS = {
    "sgd": partial(optim.SGD, lr=0.2),
    "nesterov": partial(optim.SGD, lr=0.03, momentum=0.9, nesterov=True, weight_decay=0.01),
    "dampened": partial(optim.SGD, lr=0.05, momentum=0.9, dampening=0.5),
    "adamw": partial(optim.AdamW, lr=0.02),
    "amsgrad": partial(optim.Adam, lr=0.02, amsgrad=True, weight_decay=0.01),
    "adamax": partial(optim.Adamax, lr=0.03),
    "nadam": partial(optim.NAdam, lr=0.02),
    "radam": partial(optim.RAdam, lr=0.1),
    "rmsprop": partial(optim.RMSprop, lr=0.004, momentum=0.5, centered=True),
    "adagrad": partial(optim.Adagrad, lr=0.1, lr_decay=0.02),
    "adadelta": partial(optim.Adadelta, lr=3.0),
    "adafactor": partial(optim.Adafactor, lr=0.05),
    "asgd": partial(optim.ASGD, lr=0.2, lambd=0.01, t0=4),
}


class Script:
    """The objects of a training, whose weights have a relative ``noise``. Mutable: training changes them."""

    def __init__(self, recipe: Recipe, noise: float = 0.0) -> None:
        self.recipe = recipe
        self.model = build_model(recipe, noise)
        self.optimizer = _build_optimizer(recipe, self.model)
        self.scheduler = _build_scheduler(recipe, self.optimizer)

    def train_alone(self) -> None:
        """Train in the library."""
        with _holding_draws(self.recipe):
            if self.recipe.loop == "trainer":
                self._build_trainer().train()
            elif self.recipe.loop == "lightning":
                self._build_lightning_trainer().fit(_Module(self), build_loader(self.recipe))
            else:
                self._run_plain_loop()

    def train_with(self, train: Callable[..., Any]) -> None:
        """Train by calling ``train`` as `solvent.train` is called."""
        recipe = self.recipe
        if recipe.loop == "trainer":
            train(self._build_trainer())
        elif recipe.loop == "lightning":
            train(self._build_lightning_trainer(), _Module(self), build_loader(recipe))
        else:
            loss = self.model.loss if isinstance(self.model, FeatureModel) else None
            options = {"epochs": recipe.epochs, "scheduler": self.scheduler, "advance": recipe.calls > 1}
            if recipe.clip_norm:
                options["clip_norm"] = recipe.clip_norm
            if self.scheduler and recipe.says_interval:
                options["schedule_interval"] = recipe.interval
            loader = build_loader(recipe)
            for _ in range(recipe.calls):
                train(self.model, loss, self.optimizer, loader, **options)

    def read_state(self) -> State:
        """Return copies of the weights and buffers, and of the optimizer's state if the call hands it back."""
        state = dict(self.model.state_dict())
        if self.recipe.loop != "plain" or self.recipe.calls > 1:
            for name, parameter in self.model.named_parameters():
                for key, value in self.optimizer.state.get(parameter, {}).items():
                    if value is not None:
                        state[f"{key} of {name}"] = torch.as_tensor(value)
        return {name: tensor.detach().double().clone() for name, tensor in state.items()}

    def _run_plain_loop(self) -> None:
        recipe = self.recipe
        loader = build_loader(recipe)
        for _ in range(recipe.calls * recipe.epochs):
            for batch in loader:
                self.optimizer.zero_grad()
                _compute_batch_loss(self.model, batch).backward()
                if recipe.clip_norm:
                    nn.utils.clip_grad_norm_(self.model.parameters(), recipe.clip_norm)
                self.optimizer.step()
                if self.scheduler and recipe.interval == "step":
                    self.scheduler.step()
            if self.scheduler and recipe.interval == "epoch":
                self.scheduler.step()

    def _build_lightning_trainer(self) -> Any:
        return lightning.Trainer(
            max_epochs=self.recipe.epochs,
            accumulate_grad_batches=self.recipe.accumulation,
            gradient_clip_val=self.recipe.clip_norm,
            accelerator="cpu",
            logger=False,
            enable_checkpointing=False,
            enable_progress_bar=False,
            enable_model_summary=False,
        )

    def _build_trainer(self) -> Any:
        """Return a ``Trainer`` that writes into the working directory. Without a scheduler, it makes its own."""
        arguments = TrainingArguments(
            "trainer",
            num_train_epochs=self.recipe.epochs,
            per_device_train_batch_size=BATCH_SIZE,
            gradient_accumulation_steps=self.recipe.accumulation,
            max_grad_norm=self.recipe.clip_norm or 0.0,
            seed=self.recipe.seed,
            use_cpu=True,
            save_strategy="no",
            report_to="none",
            disable_tqdm=True,
        )
        optimizers = (self.optimizer, self.scheduler)
        return Trainer(self.model, arguments, collate, build_samples(self.recipe), optimizers=optimizers)


class _Module(lightning.LightningModule):
    def __init__(self, script: Script) -> None:
        super().__init__()
        self.network = script.model
        self.optimizing: dict[str, Any] = {"optimizer": script.optimizer}
        if script.scheduler:
            self.optimizing["lr_scheduler"] = {"scheduler": script.scheduler, "interval": script.recipe.interval}

    def training_step(self, batch: Any, _: int) -> Tensor:
        return _compute_batch_loss(self.network, batch)

    def configure_optimizers(self) -> Any:
        return self.optimizing


def _compute_batch_loss(model: Network, batch: Any) -> Tensor:
    if isinstance(model, FeatureModel):
        inputs, labels = batch
        return model.loss(model(inputs), labels)
    return model(**batch)["loss"]


def _build_optimizer(recipe: Recipe, model: Network) -> optim.Optimizer:
    build = OPTIMIZERS[recipe.optimizer]
    trained = {name: parameter for name, parameter in model.named_parameters() if parameter.requires_grad}
    heads = [parameter for name, parameter in trained.items() if name.startswith("heads")]
    others = [parameter for name, parameter in trained.items() if not name.startswith("heads")]
    if recipe.has_groups and others:
        return build([{"params": others}, {"params": heads, "lr": build.keywords["lr"] / 2, "weight_decay": 0.05}])
    return build(list(trained.values()))


def _build_scheduler(recipe: Recipe, optimizer: optim.Optimizer) -> lr_scheduler.LRScheduler | None:
    total = recipe.calls * recipe.epochs
    if recipe.interval == "step" and recipe.rows != "whole":
        total *= math.ceil(BATCHES / recipe.accumulation)
    match recipe.schedule:
        case "warm_up":
            return lr_scheduler.LambdaLR(optimizer, lambda step: min(1.0, 3 * step / total))
        case "cosine":
            return lr_scheduler.CosineAnnealingLR(optimizer, total)
        case "steps":
            return lr_scheduler.StepLR(optimizer, math.ceil(total / 3), 0.5)
        case "exponential":
            return lr_scheduler.ExponentialLR(optimizer, 0.3 ** (1 / total))
        case "one_cycle":
            peaks = [group["lr"] for group in optimizer.param_groups]
            has_momentum = bool(optimizer.defaults.get("momentum") or optimizer.defaults.get("betas"))
            return lr_scheduler.OneCycleLR(optimizer, peaks, total + 2, pct_start=0.4, cycle_momentum=has_momentum)
    return None


@contextmanager
def _holding_draws(recipe: Recipe) -> Iterator[None]:
    """Make each random function of the models return the recipe's quantile of its distribution."""
    quantile = recipe.quantile

    def dropout(x: Tensor, p: float, training: bool, inplace: bool) -> Tensor:
        return x * (quantile < 1 - p) / (1 - p) if training else x

    constant_functions = {
        "torch.rand": lambda shape: torch.full(shape, quantile),
        "torch.randn_like": lambda x: torch.full_like(x, NormalDist().inv_cdf(quantile)),
        "torch.nn.functional.dropout": dropout,
    }
    with ExitStack() as stack:
        if recipe.randomness in HELD_CONSTANT:
            for name, function in constant_functions.items():
                stack.enter_context(mock.patch(name, function))
        yield

"""One classifier under Transformers and Lightning, with callbacks built from functions."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import lightning
import torch
import transformers
from torch import Tensor, nn
from torch.utils.data import DataLoader, Dataset

from tests.finetuning import tiny

ROWS = 12
BATCH_SIZE = 4
EPOCHS = 3
UPDATES_PER_EPOCH = ROWS // BATCH_SIZE


class Tokens(Dataset[dict[str, Tensor]]):
    def __init__(self) -> None:
        self.ids = torch.randint(6, 60, (ROWS, 6), generator=torch.Generator().manual_seed(0))
        self.visible = 3

    def __len__(self) -> int:
        return ROWS

    def __getitem__(self, row: int) -> dict[str, Tensor]:
        return {"input_ids": self.ids[row] * (torch.arange(6) < self.visible), "labels": self.ids[row, 0] % 2}


class Classifier(lightning.LightningModule):
    def __init__(self) -> None:
        super().__init__()
        self.encoder = nn.Sequential(nn.Embedding(60, 4), nn.Flatten(), nn.Dropout(0.0), nn.Tanh())
        self.classifier = nn.Linear(24, 2)
        self.criterion = nn.CrossEntropyLoss(label_smoothing=0.1)

    def forward(self, batch: dict[str, Tensor]) -> Tensor:
        return self.criterion(self.classifier(self.encoder(batch["input_ids"])), batch["labels"])

    def training_step(self, batch: Any, _: int) -> Tensor:
        loss = self(batch)
        self.log("train_loss", loss, on_epoch=True)
        return loss

    def validation_step(self, batch: Any, _: int) -> None:
        self.log("val_loss", self(batch))

    def configure_optimizers(self) -> Any:
        return torch.optim.SGD(self.parameters(), lr=0.1)


class Run:
    """What a hook reaches, under the same names in both libraries. ``results`` are compared like the weights."""

    model: Any
    transformers_trainer: Any

    def __init__(self) -> None:
        self.data = Tokens()
        self.results: dict[Any, Any] = {}
        self.log: list[Any] = []
        self.average: Any = None

    @property
    def is_lightning(self) -> bool:
        return isinstance(self.model, Classifier)

    @property
    def trainer(self) -> Any:
        return self.model.trainer if self.is_lightning else self.transformers_trainer

    @property
    def optimizer(self) -> Any:
        return self.trainer.optimizers[0] if self.is_lightning else self.trainer.optimizer

    @property
    def step(self) -> int:
        return self.trainer.global_step if self.is_lightning else self.trainer.state.global_step

    @property
    def validation_loss(self) -> float:
        if self.is_lightning:
            return float(self.trainer.callback_metrics["val_loss"])
        return self.trainer.state.log_history[-1]["eval_loss"]

    @property
    def training_loss(self) -> float:
        if self.is_lightning:
            return float(self.trainer.callback_metrics["train_loss"])
        return next((logs["loss"] for logs in self.trainer.state.log_history[::-1] if "loss" in logs), 0.0)

    def stop(self) -> None:
        if self.is_lightning:
            self.trainer.should_stop = True
        else:
            self.trainer.control.should_training_stop = True


Hook = Callable[[Run], Any]
EVENTS = {
    "start": ("on_train_begin", "on_train_start"),
    "epoch start": ("on_epoch_begin", "on_train_epoch_start"),
    "gradients": ("on_pre_optimizer_step", "on_before_optimizer_step"),
    "step end": ("on_step_end", "on_train_batch_end"),
    "evaluation": ("on_evaluate", "on_validation_end"),
    "epoch end": ("on_epoch_end", "on_train_epoch_end"),
    "end": ("on_train_end", "on_train_end"),
}
"""The name of each event in Transformers and in Lightning."""


def build(kind: str, hooks: dict[str, Hook]) -> tuple[Run, tuple[Any, ...]]:
    run = Run()

    def as_method(hook: Hook) -> Callable[..., None]:
        return lambda *_, **__: hook(run)

    methods = {EVENTS[event][kind != "transformers"]: as_method(hook) for event, hook in hooks.items()}
    torch.manual_seed(0)
    if kind == "transformers":
        return run, build_transformers(run, [type("Own", (transformers.TrainerCallback,), methods)])
    if kind == "lightning module":
        return run, build_lightning(run, type("Own", (Classifier,), methods)(), [])
    return run, build_lightning(run, Classifier(), [type("Own", (lightning.Callback,), methods)()])


def build_transformers(run: Run, callbacks: list[Any]) -> tuple[Any, ...]:
    run.model = tiny.build_bert(hidden_dropout_prob=0.0, attention_probs_dropout_prob=0.0)
    arguments = transformers.TrainingArguments(
        "out",
        per_device_train_batch_size=BATCH_SIZE,
        num_train_epochs=EPOCHS,
        optim="sgd",
        learning_rate=0.1,
        label_smoothing_factor=0.1,
        eval_strategy="epoch",
        save_strategy="no",
        logging_steps=2,
        use_cpu=True,
        disable_tqdm=True,
    )
    run.transformers_trainer = transformers.Trainer(run.model, arguments, None, run.data, Tokens(), callbacks=callbacks)
    return (run.trainer,)


def build_lightning(run: Run, module: Any, callbacks: list[Any]) -> tuple[Any, ...]:
    run.model = tiny.as_pretrained(module)
    trainer = lightning.Trainer(
        max_epochs=EPOCHS,
        callbacks=callbacks,
        num_sanity_val_steps=0,
        logger=lightning.pytorch.loggers.CSVLogger("logs"),
        log_every_n_steps=1,
        enable_checkpointing=False,
        enable_progress_bar=False,
        enable_model_summary=False,
    )
    return trainer, module, DataLoader(run.data, BATCH_SIZE), DataLoader(Tokens(), BATCH_SIZE)


def make_callback(base: type, **hooks: Callable[..., Any]) -> Any:
    return type("Own", (base,), hooks)()

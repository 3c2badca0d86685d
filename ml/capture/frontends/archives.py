"""The front end for model archives: ``torch.export`` (.pt2) and ONNX (.onnx).

An archive holds only a forward pass. `Settings` specifies the loss, the optimizer and the data.

The training starts from the archive's weights. With ``reinitialize``, each tensor that trains is drawn from the task's
seed instead, like the archive's: uniform over its range, or normal with its standard deviation.

::

    SolventError
    └── ArchiveError    the file is not a trainable archive, or a setting does not fit it
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from types import MethodType
from typing import Any

import torch
from torch import Tensor, nn, optim

from solvent.ml.capture.config import DEFAULT_BATCH_SIZE, DEFAULT_STEPS, Supervised, TrainingConfig
from solvent.ml.capture.frontends.archive_errors import ArchiveError, first_line
from solvent.ml.capture.init.distributions import Draw, Normal, Uniform
from solvent.ml.capture.user_step.objective import scale_bytes
from solvent.ml.progress import stage
from solvent.ml.samples.doubts import list_row_numbers
from solvent.ml.samples.paths import load_path
from solvent.ml.samples.table_header import noting_ambiguous_headers
from solvent.ml.training.datasets.data import Dataset

SUFFIXES = (".pt2", ".onnx")
LOSSES: dict[str, Callable[[], nn.Module]] = {
    "cross-entropy": nn.CrossEntropyLoss,
    "mse": nn.MSELoss,
    "l1": nn.L1Loss,
    "huber": nn.HuberLoss,
    "binary-cross-entropy": nn.BCEWithLogitsLoss,
}
TRAINING_FLAG = {
    "aten.dropout.default": 2,
    "aten.dropout_.default": 2,
    "aten.feature_dropout.default": 2,
    "aten.feature_dropout_.default": 2,
    "aten.alpha_dropout.default": 2,
    "aten.alpha_dropout_.default": 2,
    "aten.feature_alpha_dropout.default": 2,
    "aten.feature_alpha_dropout_.default": 2,
    "aten.batch_norm.default": 5,
    "aten.instance_norm.default": 5,
    "aten.lstm.input": 6,
    "aten.gru.input": 6,
    "aten.rnn_tanh.input": 6,
    "aten.rnn_relu.input": 6,
}
"""Exported operators that differ between training and evaluation, and the argument that selects the mode."""
DROPOUT_RATE = {"aten.scaled_dot_product_attention.default": 4}
"""Exported operators that have no argument for the mode, and their dropout rate, which is 0 in evaluation."""


@dataclass(frozen=True, slots=True)
class Settings:
    """The training settings that an archive does not hold."""

    loss: str = "cross-entropy"
    optimizer: str = "adamw"
    learning_rate: float = 1e-3
    momentum: float = 0.0
    weight_decay: float = 0.0
    data: str | None = None
    """A path, or "mnist"."""
    reinitialize: bool = False


@dataclass(frozen=True, slots=True)
class Archive:
    """A model and the shape of its one input. The first size is None if the batch dimension is dynamic."""

    model: nn.Module
    shape: tuple[int | None, ...]


def from_archive(
    path: Path, settings: Settings, steps: int | None = None, batch_size: int | None = None
) -> TrainingConfig:
    """Describe the training of an archive's model. Raises `ArchiveError`, or the errors of data readers."""
    with stage(f"reading {path.name}"):
        archive = open_archive(path)
        initial = infer_draws(archive.model) if settings.reinitialize else None
    model = archive.model.train()  # in eval(), the user would get advice about a loop that an archive does not have
    exported_batch_size = archive.shape[0]
    sample_shape = [size for size in archive.shape[1:] if size is not None]
    if exported_batch_size is not None and batch_size not in (None, exported_batch_size):
        raise ArchiveError(
            f"{path} was exported with batch size {exported_batch_size}, not {batch_size}; omit the batch size, or "
            "export the model with a dynamic first dimension"
        )

    def prepare(batch: Tensor) -> Tensor:
        converted = batch.long() if batch.dtype == torch.int32 else scale_bytes(batch)
        return converted.reshape(len(batch), *sample_shape)

    if settings.data is None:
        raise ArchiveError(f"{path} has no samples: give their path with --data, or --data mnist")
    with stage("loading the data"), noting_ambiguous_headers() as headers:
        train, test = load_samples(settings.data)
    return TrainingConfig(
        trainer=Supervised(model, LOSSES[settings.loss](), build_optimizer(model, settings)),
        train=train,
        test=test,
        steps=steps or DEFAULT_STEPS,
        batch_size=exported_batch_size or batch_size or DEFAULT_BATCH_SIZE,
        evaluation_batch=exported_batch_size,
        refusals=[*headers, *list_row_numbers(train)],
        preprocess=prepare,
        initial=initial,
    )


def open_archive(path: Path) -> Archive:
    """Read an archive. Raises `ArchiveError`."""
    if path.suffix == ".onnx":
        from solvent.ml.capture.frontends.onnx_import import read_onnx

        return Archive(*read_onnx(path))
    try:
        program = torch.export.load(path)
    except Exception as error:  # whatever a damaged archive raises in torch
        raise ArchiveError(f"{path} is not a torch.export archive: {first_line(error)}") from None
    nodes = {node.name: node for node in program.graph.nodes}
    inputs = [nodes[name].meta["val"] for name in program.graph_signature.user_inputs if name in nodes]
    if len(inputs) != 1 or not isinstance(inputs[0], Tensor):
        raise ArchiveError(f"{path} has {len(inputs)} inputs; export a model that takes exactly one tensor")
    sizes = [int(size) if isinstance(size, int) else None for size in inputs[0].shape]
    if None in sizes[1:]:
        raise ArchiveError(
            f"{path} has dynamic shapes {tuple(inputs[0].shape)}; only the batch dimension may be dynamic"
        )
    model = program.module()
    for name, mode in (("train", True), ("eval", False)):
        setattr(model, name, MethodType(lambda module, flag=mode: switch_mode(module, flag), model))
    return Archive(switch_mode(model, False), tuple(sizes))


def switch_mode(module: Any, training: bool) -> Any:
    """Switch an exported module to training or evaluation mode, which PyTorch does not support."""
    for layer in module.modules():
        layer.training = training
    for node in module.graph.nodes:
        rate_position = DROPOUT_RATE.get(str(node.target))
        if rate_position is not None and rate_position < len(node.args):  # an export may omit a rate of 0
            exported_rate = node.meta.setdefault("exported_dropout_rate", node.args[rate_position])
            node.update_arg(rate_position, exported_rate if training else 0.0)
        position = TRAINING_FLAG.get(str(node.target))
        if position is None:
            continue
        # A norm without a running mean uses its input's statistics in both modes.
        if "_norm" not in str(node.target) or node.args[3] is not None:
            node.args = (*node.args[:position], training, *node.args[position + 1 :])
    module.recompile()
    return module


def build_optimizer(model: nn.Module, settings: Settings) -> optim.Optimizer:
    """Build the optimizer that the settings specify."""
    rate = settings.learning_rate
    decay = settings.weight_decay
    if settings.optimizer == "sgd":
        return optim.SGD(model.parameters(), lr=rate, momentum=settings.momentum, weight_decay=decay)
    kind = optim.Adam if settings.optimizer == "adam" else optim.AdamW
    return kind(model.parameters(), lr=rate, weight_decay=decay)


def load_samples(source: str) -> tuple[Dataset, Dataset]:
    """Load (train, test) from "mnist" or a path: a table, an .npz file, or a folder of images or IDX files."""
    return load_path(source, Path())


def infer_draws(model: nn.Module) -> Mapping[str, Draw]:
    """Infer the distribution of every trained, non-constant parameter from its values.

    The kurtosis is 1.8 for uniform values and 3 for normal ones.
    """
    draws: dict[str, Draw] = {}
    for name, parameter in model.named_parameters():
        numbers = parameter.detach().double().reshape(-1)
        count = len(numbers)
        mean = float(numbers.mean())
        deviation = float(numbers.std(correction=0))
        if not parameter.requires_grad or bool((numbers == numbers[0]).all()):
            continue
        kurtosis = float(((numbers - mean) / deviation).pow(4).mean())
        if kurtosis < 2.4 or count < 100:  # a few values cannot tell the two apart
            draws[name] = _infer_uniform(numbers, mean, deviation)
        else:
            draws[name] = Normal(mean, deviation)
    return draws


def _infer_uniform(numbers: Tensor, mean: float, deviation: float) -> Uniform:
    """Infer a uniform distribution. It is centred on 0, unless both the range and the mean rule that out."""
    count = len(numbers)
    low, high = (float(end) for end in numbers.aminmax())
    largest = max(-low, high)
    chance_if_centred = ((high - low) / (2 * largest)) ** (count - 1)
    standard_error = deviation / count**0.5
    if chance_if_centred < 1e-5 and abs(mean) > 5 * standard_error:
        return Uniform(low, high)
    limit = largest * (count + 1) / count
    return Uniform(-limit, limit)

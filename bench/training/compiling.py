"""Compile-time benchmark: compiling a task, compared with ``torch.export`` of the same model in the same run.

``torch.export`` traces the forward pass, here down to simple operators (without ``run_decompositions`` it would leave a
recurrent layer whole). A task also has the backward pass, the optimizer's update and the evaluation, lowered to the
chain's operators. The comparison with PyTorch's own training is timed separately: it runs once per compiled task.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace
from importlib import import_module
from importlib.util import find_spec
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn

from solvent.bench.process_usage import Stopwatch
from solvent.bench.report import Progress, Report, Table, silent
from solvent.bench.training.architectures import ARCHITECTURES, Architecture
from solvent.bench.training.models import random_samples
from solvent.ml.capture.trace.standard_step import capture_task
from solvent.ml.capture.user_step.eager import Training
from solvent.ml.capture.user_step.objective import find_objective
from solvent.ml.capture.validate.comparison import compare_training
from solvent.ml.training.datasets.data import Dataset

QUICK = 2
"""Models of a quick run."""


class Recurrent(nn.Module):
    """An unrolled LSTM over the rows of an image."""

    def __init__(self) -> None:
        super().__init__()
        self.lstm, self.output = nn.LSTM(28, 32, batch_first=True), nn.Linear(32, 10)

    def forward(self, x: Tensor) -> Tensor:
        scores: Tensor = self.output(self.lstm(x.view(-1, 28, 28))[0][:, -1])
        return scores


RECURRENT = Architecture(
    "LSTM, 28 steps",
    Recurrent,
    lambda: random_samples(256, 784, 10),
    nn.functional.cross_entropy,
    lambda model: torch.optim.Adam(model.parameters()),
    16,
    1,
)


class Translator(nn.Module):
    """A T5 of six and six narrow layers, which reads a padded text and writes it again."""

    def __init__(self) -> None:
        super().__init__()
        library = import_module("transformers")
        sizes = library.T5Config(vocab_size=96, d_model=64, d_kv=8, d_ff=128, use_cache=False)
        self.inner = library.T5ForConditionalGeneration(sizes)

    def forward(self, tokens: Tensor) -> Tensor:
        scores: Tensor = self.inner(tokens, attention_mask=tokens > 0, decoder_input_ids=tokens).logits
        return scores.transpose(1, 2)


def _public() -> Iterator[Architecture]:
    """Return the public models whose libraries are installed."""
    generator = np.random.default_rng(0)
    tokens = generator.integers(0, 96, (64, 16), dtype=np.int32)
    images = {"image": generator.random((64, 3, 32, 32), np.float32), "label": tokens[:, 0].copy()}
    if find_spec("torchvision"):
        build = import_module("torchvision").models.mobilenet_v2
        yield replace(RECURRENT, name="MobileNetV2", build=build, data=lambda: Dataset(images), batch=8)
    if find_spec("transformers"):
        texts = Dataset({"tokens": tokens, "next": tokens})
        yield replace(RECURRENT, name="T5 6+6x64", build=Translator, data=lambda: texts, batch=4)


def measure(architecture: Architecture) -> dict[str, float]:
    """Return the CPU seconds of each side, and the nodes of a step."""
    model, data = architecture.build(), architecture.data()
    optimizer, loss = architecture.optimizer(model), architecture.loss
    objective = find_objective(model, loss, list(data.fields), None, {})
    first = next(iter(data.fields.values()))[: architecture.batch]
    inputs = torch.as_tensor(first)
    example = inputs.float() / 255 if inputs.dtype == torch.uint8 else inputs
    exporting, _ = _timed(lambda: torch.export.export(model, (example,)).run_decompositions())
    compiling, captured = _timed(
        lambda: capture_task(model, loss, optimizer, data.layout, batch_size=architecture.batch, steps=10)
    )
    training = Training(model, objective, optimizer, None)
    comparing, _ = _timed(lambda: compare_training(captured, training, data))
    nodes = len(captured.train.nodes)
    return {"nodes": nodes, "export_s": exporting, "compile_s": compiling, "compare_s": comparing}


def _timed(work: Callable[[], Any]) -> tuple[float, Any]:
    stopwatch = Stopwatch()
    result = work()
    return stopwatch.read().cpu, result


def run(quick: bool = False, progress: Progress = silent) -> Report:
    """Compile each model once, after one that warms PyTorch up."""
    torch.set_num_threads(1)
    chosen = (RECURRENT, *ARCHITECTURES)[:QUICK] if quick else (RECURRENT, *ARCHITECTURES, *_public())
    progress("warming up")
    measure(ARCHITECTURES[0])
    figures = {}
    for architecture in chosen:
        progress(architecture.name)
        figures[architecture.name] = measure(architecture)
    rows = tuple(
        (
            name,
            f"{result['nodes']:,.0f}",
            f"{result['export_s']:.2f}",
            f"{result['compile_s']:.2f}",
            f"{result['compile_s'] / result['export_s']:.1f}",
            f"{result['compare_s']:.2f}",
        )
        for name, result in figures.items()
    )
    columns = ("model", ">nodes", ">torch.export", ">compile", ">ratio", ">comparison, once")
    return Report("compiling", figures, (Table("CPU seconds", columns, rows),))

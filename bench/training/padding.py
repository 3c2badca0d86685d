"""``solvent bench padding``: the gas of fine-tuning on chats, compared with batches that are each padded by themselves.

No program can have the latter's varying shapes. Their gas is that of a program for each shape, which is quadratic in
the length, so three programs give it. Gas is linear in the layers, so the batches are arranged for the whole model, and
compiled for one layer and for two. The model is on the meta device. It needs ``transformers`` and ``peft``.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import cache
from importlib import import_module
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import numpy as np
import torch

from solvent.bench.report import Progress, Report, Table
from solvent.bench.training.llama import CONFIGURATIONS, FIELDS
from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.config import Supervised
from solvent.ml.capture.frontends.recordings import from_recording
from solvent.ml.samples.recording import Recorder
from solvent.runtime.pallets.tasks.programs import check_bytes

UPDATES, EFFECTIVE_BATCH, MEDIAN, SPREAD = 100, 8, 250, 0.8
"""Lengths are log-normal, with this median and this deviation of their logarithm."""
CASES = ((1024, 8), (2048, 8), (4096, 8), (1024, 2), (2048, 2), (1024, 1), (2048, 1))
"""The length at which chats are cut, and the rows of a micro-batch."""
FITTED = (64, 512, 2048)


def collate(lengths: Sequence[int]) -> dict[str, torch.Tensor]:
    """Return a batch of chats, padded to its longest. The second half of each has labels."""
    positions, ends = torch.arange(max(lengths)), torch.tensor(lengths)[:, None]
    mask = (positions < ends).long()
    return {
        "input_ids": mask,
        "attention_mask": mask,
        "labels": mask.where((positions >= ends // 2) & (mask > 0), -100),
    }


@cache
def build(name: str, layers: int | None = None) -> tuple[Any, torch.optim.Optimizer]:
    """Return a model with LoRA, optionally with fewer layers, and its optimizer."""
    peft, transformers = import_module("peft"), import_module("transformers")
    config = transformers.LlamaConfig(**dict(zip(FIELDS, CONFIGURATIONS[name], strict=True)))
    config.max_position_embeddings, config.num_hidden_layers = 8192, layers or config.num_hidden_layers
    with torch.device("meta"):
        adapters = peft.LoraConfig(task_type="CAUSAL_LM", r=8, target_modules="all-linear")
        model = peft.get_peft_model(transformers.LlamaForCausalLM(config), adapters)
    return model, torch.optim.AdamW([parameter for parameter in model.parameters() if parameter.requires_grad])


def compile_gas(name: str, lengths: np.ndarray) -> tuple[int, float]:
    """Return the gas and the share of padding of chats whose ``lengths`` are by update, micro-batch and row."""
    with Recorder(len(lengths)) as recorder:
        for update in lengths.tolist():
            batches = [collate(rows) for rows in update]
            labels = sum((batch["labels"] != -100).sum() for batch in batches)
            for batch in batches:
                recorder.add(batch | {"num_items_in_batch": labels})
            recorder.end_update()
        recording = recorder.finish()
    (model, optimizer), gas = build(name), []
    config = from_recording(recording, model, lambda model, batch: model(**batch).loss, optimizer, clip_norm=1.0)
    assert isinstance(config.trainer, Supervised)
    for short, optimizer in (build(name, 1), build(name, 2)):
        with TemporaryDirectory() as folder:
            bundle = compile_task(
                replace(config, trainer=Supervised(short, config.trainer.loss, optimizer)), Path(folder)
            )
            gas.append(check_bytes(bundle.record.train).gas * bundle.record.steps)
            padding = bundle.padding
    return gas[0] + (model.config.num_hidden_layers - 1) * (gas[1] - gas[0]), padding


def run(quick: bool, progress: Progress) -> Report:
    """Compile each case, and compare its gas with that of dynamic padding."""
    name, figures, rows = "tiny" if quick else "135M", dict[str, Any](), []
    progress("compiling batches without padding")
    gas = [compile_gas(name, np.full((1, 1, EFFECTIVE_BATCH), length))[0] / EFFECTIVE_BATCH for length in FITTED]
    gas_of_row = np.polynomial.Polynomial.fit(FITTED, gas, 2)
    drawn = np.random.default_rng(0).lognormal(np.log(MEDIAN), SPREAD, UPDATES * EFFECTIVE_BATCH).astype(int)
    for cut, size in CASES[:1] if quick else CASES:
        progress(f"compiling chats of up to {cut:,} tokens in batches of {size}")
        lengths = drawn.clip(8, cut).reshape(UPDATES, -1, size)
        dynamic = size * gas_of_row(lengths.max(axis=2)).sum()
        packed, padding = compile_gas(name, lengths)
        ratios = {"padded": lengths.size * gas_of_row(lengths.max()) / dynamic, "packed": packed / dynamic}
        figures[f"{cut}x{size}"] = {"longest": int(lengths.max()), "padding": padding} | ratios
        shown = (f"{ratio:.2f}" for ratio in ratios.values())
        rows.append((f"{lengths.max():,}", f"{size} x {EFFECTIVE_BATCH // size}", *shown, f"{padding:.0%}"))
    columns = (">longest chat", ">rows x micro-batches", ">padded to the longest", ">Solvent", ">its padding")
    title = f"Gas relative to dynamic padding: Llama {name} with LoRA, chats with a median of {MEDIAN} tokens"
    return Report("padding", figures, (Table(title, columns, tuple(rows)),))

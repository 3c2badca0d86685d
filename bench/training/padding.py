"""``solvent bench padding``: the cost of fine-tuning on chats, packed into rows of one length or of several.

The gas is compared with that of batches that are each padded by themselves. No task can have so many shapes. A batch's
gas is quadratic in its length, so three programs give that of all. Gas is linear in the layers, so the batches are
arranged for the whole model, and compiled for one layer and for two. The model is on the meta device.

The CPU time is that of a smaller model with weights, on one thread. It needs ``transformers`` and ``peft``.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import replace
from functools import cache
from importlib import import_module
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple

import numpy as np
import torch

from solvent.bench.report import Progress, Report, Table
from solvent.bench.training.llama import CONFIGURATIONS, FIELDS
from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.config import Supervised, TrainingConfig
from solvent.ml.capture.frontends.recordings import from_recording
from solvent.ml.samples.recording import Recorder
from solvent.ml.training.local import StepRange, run_locally
from solvent.ml.training.program_limit import ProgramLimit, limiting_programs
from solvent.runtime.vm.gas import gas_units

UPDATES, EFFECTIVE_BATCH, MEDIAN, SPREAD = 100, 8, 250, 0.8
"""Log-normal lengths have this median, and this deviation of their logarithm."""
CASES = (
    *(("log-normal", cut, 8) for cut in (1024, 2048, 4096)),
    *(("log-normal", cut, size) for size in (2, 1) for cut in (1024, 2048)),
    ("uniform", 2048, 8),
    ("two clusters", 2048, 8),
)
"""The distribution of the lengths, the length at which chats are cut, and the rows of a micro-batch."""
FITTED = (64, 512, 2048)
LIMITS = {"one": ProgramLimit.PRIVATE, "several": ProgramLimit.NONE}
"""How to get rows of one length, and of several."""
TIMED_CASE, TIMED_UPDATES, SHRINKING = CASES[1], 10, 30
"""The first updates of this case are timed, on a model with so many times fewer layers and tokens in its vocabulary."""


class Cost(NamedTuple):
    """A training's scalar ``operations``, its share of ``padding``, its ``programs``, and its samples' bytes."""

    operations: int
    padding: float
    programs: int
    data_bytes: int


def draw_lengths(distribution: str, cut: int, size: int) -> np.ndarray:
    """Return the lengths of chats by update, micro-batch and row."""
    generator = np.random.default_rng(0)
    count = UPDATES * EFFECTIVE_BATCH
    if distribution == "log-normal":
        drawn = generator.lognormal(np.log(MEDIAN), SPREAD, count)
    elif distribution == "uniform":
        drawn = generator.uniform(0, cut, count)
    else:  # short questions, and one long document in ten
        drawn = np.where(generator.random(count) < 0.1, 1600, 100) * generator.normal(1, 0.2, count)
    return drawn.astype(int).clip(8, cut).reshape(UPDATES, -1, size)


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
def build(name: str, device: str = "meta", **sizes: int) -> tuple[Any, torch.optim.Optimizer]:
    """Return a model with LoRA, optionally with other ``sizes`` in its configuration, and its optimizer."""
    peft, transformers = import_module("peft"), import_module("transformers")
    settings = dict(zip(FIELDS, CONFIGURATIONS[name], strict=True)) | sizes
    config = transformers.LlamaConfig(**settings, max_position_embeddings=8192)
    torch.manual_seed(0)
    with torch.device(device):
        adapters = peft.LoraConfig(task_type="CAUSAL_LM", r=8, target_modules="all-linear")
        model = peft.get_peft_model(transformers.LlamaForCausalLM(config), adapters)
    return model, torch.optim.AdamW([parameter for parameter in model.parameters() if parameter.requires_grad])


def configure(model: Any, optimizer: torch.optim.Optimizer, lengths: np.ndarray) -> TrainingConfig:
    """Return the training on chats whose ``lengths`` are by update, micro-batch and row."""
    with Recorder(len(lengths)) as recorder:
        for update in lengths.tolist():
            batches = [collate(rows) for rows in update]
            labels = sum((batch["labels"] != -100).sum() for batch in batches)
            for batch in batches:
                recorder.add(batch | {"num_items_in_batch": labels})
            recorder.end_update()
        recording = recorder.finish()
    return from_recording(
        recording, model, lambda model, batch: model(**batch).loss, optimizer, clip_norm=1.0, compare=False
    )


def compile_cost(name: str, lengths: np.ndarray, limit: ProgramLimit = ProgramLimit.NONE) -> Cost:
    """Return the cost of training the whole model on chats of these ``lengths``."""
    model, optimizer = build(name)
    operations = []
    with limiting_programs(limit):
        config = configure(model, optimizer, lengths)
        assert isinstance(config.trainer, Supervised)
        for layers in (1, 2):
            short, optimizer = build(name, num_hidden_layers=layers)
            trainer = Supervised(short, config.trainer.loss, optimizer)
            with TemporaryDirectory() as folder:
                bundle = compile_task(replace(config, trainer=trainer), Path(folder))
                operations.append(bundle.operations)
                padding = bundle.padding
                programs = len(bundle.programs.programs)
    total = operations[0] + (model.config.num_hidden_layers - 1) * (operations[1] - operations[0])
    return Cost(total, padding, programs, sum(array.nbytes for array in config.train.fields.values()))


def compare_gas(name: str, cases: Sequence[tuple[str, int, int]], progress: Progress) -> tuple[dict[str, Any], Table]:
    """Compile each case, and compare its gas with that of dynamic padding."""
    progress("compiling batches without padding")
    batches = [compile_cost(name, np.full((1, 1, EFFECTIVE_BATCH), length)) for length in FITTED]
    gas_of_row = np.polynomial.Polynomial.fit(FITTED, [batch.operations / EFFECTIVE_BATCH for batch in batches], 2)
    figures = {}
    rows = []
    for distribution, cut, size in cases:
        progress(f"compiling chats of up to {cut:,} tokens ({distribution}) in batches of {size}")
        lengths = draw_lengths(distribution, cut, size)
        dynamic = size * gas_of_row(lengths.max(axis=2)).sum()
        one, several = (compile_cost(name, lengths, limit) for limit in LIMITS.values())
        ratios = {
            "padded": lengths.size * gas_of_row(lengths.max()) / dynamic,
            "one_length": one.operations / dynamic,
            "packed": several.operations / dynamic,
            "several_over_one": several.operations / one.operations,
        }
        key = f"{cut}x{size}" if distribution == "log-normal" else distribution
        figures[key] = ratios | {
            "longest": int(lengths.max()),
            "padding": several.padding,
            "lengths": several.programs,
            "data_growth": several.data_bytes / one.data_bytes,
        }
        case = (distribution, f"{lengths.max():,}", f"{size} x {EFFECTIVE_BATCH // size}")
        shown = (f"{ratio:.2f}" for ratio in ratios.values())
        rows.append((*case, *shown, str(several.programs), f"{several.padding:.0%}"))
    of_case = ("chats", ">longest", ">rows x micro-batches")
    columns = (*of_case, ">padded to the longest", ">one length", ">several", ">several / one", ">lengths", ">padding")
    return figures, Table(f"Gas relative to dynamic padding: Llama {name} with LoRA", columns, tuple(rows))


def time_training(name: str, updates: int, limit: ProgramLimit) -> dict[str, float]:
    """Compile `TIMED_CASE` for the smaller model, and measure the CPU time and the gas of its first ``updates``."""
    whole = build(name)[0].config
    sizes = {key: max(1, getattr(whole, key) // SHRINKING) for key in ("vocab_size", "num_hidden_layers")}
    with limiting_programs(limit), TemporaryDirectory() as folder:
        bundle = compile_task(configure(*build(name, "cpu", **sizes), draw_lengths(*TIMED_CASE)), Path(folder))
        steps = bundle.update_ends[updates - 1]
        began = time.process_time()
        run_locally(bundle, 0, 1, lambda step, metrics: None, course=StepRange(0, steps, bundle.start))
        return {
            "cpu_seconds": time.process_time() - began,
            "gas": gas_units(bundle.programs.count_operations(0, steps)),
            "lengths": len(bundle.programs.programs),
        }


def compare_time(name: str, updates: int, progress: Progress) -> tuple[dict[str, Any], Table]:
    """Train with one length and with several, and compare their CPU time."""
    figures = {}
    for kind, limit in LIMITS.items():
        progress(f"timing {updates} updates (lengths: {kind})")
        figures[kind] = time_training(name, updates, limit)
    one = figures["one"]
    rows = []
    for own in figures.values():
        ratios = (f"{own[key] / one[key]:.2f}" for key in ("cpu_seconds", "gas"))
        rows.append((str(own["lengths"]), f"{own['cpu_seconds']:.1f}", *ratios))
    title = f"The first {updates} updates of 1/{SHRINKING} of that model, without compiling"
    return figures, Table(title, (">lengths", ">CPU seconds", ">relative time", ">relative gas"), tuple(rows))


def run(quick: bool, progress: Progress) -> Report:
    """Compare the gas of all cases, and the CPU time of one."""
    name = "tiny" if quick else "135M"
    figures, gas = compare_gas(name, CASES[:1] if quick else CASES, progress)
    timed, times = compare_time(name, 1 if quick else TIMED_UPDATES, progress)
    return Report("padding", figures | {"timed": timed}, (gas, times))

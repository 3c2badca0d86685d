"""``solvent bench evaluation``: the CPU time of `solvent.evaluate` in each role, against ``trainer.evaluate()``.

A small encoder with a new head classifies short texts, on one thread and a development chain. Each time leaves out the
start of its process. The trainer pads each batch to its own longest row, and counts with the faster of two batch
sizes.

A small language model then answers word problems through `SolventLM`, against lm-eval's ``HFLM`` in float32.
"""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stdout
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any
from unittest import mock

import numpy as np
import torch

from solvent.bench.process_usage import list_children, seconds_of
from solvent.bench.report import Progress, Report, Table
from solvent.bench.training import generation
from solvent.bench.training.roles import ONE_THREAD, SUBMITTER, Case, require_libraries
from solvent.cli.node.workers import WORKERS
from solvent.ml.api.evaluate import evaluate

MODEL = "sentence-transformers/all-MiniLM-L6-v2"
ROWS = 2000
QUICK_ROWS = 64
# Lengths in tokens are log-normal, with this median and this deviation of their logarithm, and cut at the longest.
MEDIAN = 22
SPREAD = 0.45
LONGEST = 64
BATCH_SIZES = (8, 32)
PROBLEMS = 8
QUICK_PROBLEMS = 2
BUDGET = 1000


def run(quick: bool, progress: Progress, model: str = MODEL) -> Report:
    """Evaluate a hub's ``model`` as a classifier, and then certify the texts of a language model."""
    require_libraries("transformers", "accelerate")
    torch.set_num_threads(1)
    figures, table = measure_classification(QUICK_ROWS if quick else ROWS, progress, model)
    if not (find_spec("lm_eval") and find_spec("peft")):
        progress("Generation is not measured: it needs the extra lm-eval")
        return Report("evaluation", figures, (table,))
    figures["generation"], generation_table = measure_generation(QUICK_PROBLEMS if quick else PROBLEMS, progress)
    return Report("evaluation", figures, (table, generation_table))


def measure_classification(row_count: int, progress: Progress, model: str) -> tuple[dict[str, Any], Table]:
    """Evaluate a hub's ``model`` with its trainer, and then on the network."""
    with TemporaryDirectory(prefix="solvent-evaluation-") as folder, redirect_stdout(sys.stderr):
        trainer = _build_trainer(model, row_count, Path(folder))
        pytorch_seconds = {}
        for size in BATCH_SIZES:
            progress(f"trainer.evaluate() in batches of {size}")
            trainer.args.per_device_eval_batch_size = size
            began = time.process_time()
            pytorch_loss = trainer.evaluate()["eval_loss"]
            pytorch_seconds[str(size)] = time.process_time() - began
        progress("solvent.evaluate(trainer)")
        with _timing_roles(Case(Path(folder), progress, **ONE_THREAD)) as seconds:
            loss = evaluate(trainer, budget=BUDGET).metrics["loss"]

    figures = {
        "model": model,
        "rows": row_count,
        "pytorch_cpu_seconds": pytorch_seconds,
        "cpu_seconds": seconds,
        "loss": loss,
        "pytorch_loss": pytorch_loss,
    }
    title = f"{row_count:,} rows of up to {LONGEST} tokens: loss {loss:.6f}, and {pytorch_loss:.6f} in PyTorch"
    return figures, _build_table(title, "PyTorch", pytorch_seconds, seconds)


def measure_generation(count: int, progress: Progress) -> tuple[dict[str, Any], Table]:
    """Answer so many problems in one batch with ``HFLM``, and then with `SolventLM`."""
    hflm = import_module("lm_eval.models.huggingface").HFLM
    import_module("lm_eval.evaluator")  # or HFLM would be charged for this import
    from solvent.ml.harness import SolventLM  # it needs lm-eval

    with TemporaryDirectory(prefix="solvent-evaluation-") as folder, redirect_stdout(sys.stderr):
        path = generation.save_model(Path(folder, "model"))
        progress("HFLM")
        model = hflm(path, device="cpu", dtype="float32", batch_size=count)
        began = time.process_time()
        expected = generation.answer_problems(model, count)
        hflm_seconds = {str(count): time.process_time() - began}
        progress("SolventLM")
        model = SolventLM(path, budget=BUDGET, batch_size=count)
        with _timing_roles(Case(Path(folder), progress, **ONE_THREAD)) as seconds:
            answers = generation.answer_problems(model, count)

    differing = [index for index in range(count) if answers.texts[index] != expected.texts[index]]
    figures = {
        "model": generation.MODEL,
        "texts": count,
        "differing_texts": differing,
        "hflm_cpu_seconds": hflm_seconds,
        "cpu_seconds": seconds,
        "exact_match": answers.exact_match,
        "hflm_exact_match": expected.exact_match,
    }
    title = (
        f"{count:,} generated texts, of which {len(differing):,} differ from HFLM's: exact match "
        f"{answers.exact_match:.4f}, and {expected.exact_match:.4f} with HFLM"
    )
    return figures, _build_table(title, "HFLM", hflm_seconds, seconds)


def _build_table(title: str, library: str, by_batch_size: dict[str, float], by_role: dict[str, float]) -> Table:
    """Compare each role's seconds with those of a library at its faster batch size."""
    baseline = min(by_batch_size.values())
    times = {f"{library}, batches of {size}": taken for size, taken in by_batch_size.items()} | by_role
    rows = tuple((role, f"{taken:,.1f}", f"{taken / baseline:.2f}") for role, taken in times.items())
    return Table(title, ("role", ">CPU seconds", f">x {library}"), rows)


def _build_trainer(name: str, row_count: int, folder: Path) -> Any:
    """Return a trainer of random texts. Its model comes from a local copy, so that no worker waits for the hub."""
    transformers = import_module("transformers")
    torch.manual_seed(0)
    loader = transformers.AutoModelForSequenceClassification
    loader.from_pretrained(name, num_labels=2).save_pretrained(folder / "model")
    model = loader.from_pretrained(folder / "model")
    chance = np.random.default_rng(0)
    lengths = chance.lognormal(np.log(MEDIAN), SPREAD, row_count).astype(int).clip(4, LONGEST)
    rows = [
        {
            "input_ids": chance.integers(1, model.config.vocab_size, length).tolist(),
            "attention_mask": [1] * length,
            "label": int(chance.integers(2)),
        }
        for length in lengths
    ]
    arguments = transformers.TrainingArguments(folder / "out", use_cpu=True, report_to=[], disable_tqdm=True)
    tokenizer = transformers.AutoTokenizer.from_pretrained(name)
    return transformers.Trainer(model, arguments, eval_dataset=rows, processing_class=tokenizer)


@contextmanager
def _timing_roles(case: Case) -> Iterator[dict[str, float]]:
    """Run a chain for this block. Afterwards, the yielded dictionary has the CPU seconds of submitter and workers."""
    seconds: dict[str, float] = {}
    environment = case.environment | {"SOLVENT_URL": case.url}
    with case.developing("--threads", "1"), mock.patch.dict(os.environ, environment):
        commands = {pid: words for node in list_children(os.getpid()) for pid, words in list_children(node).items()}
        workers = {role: pid for role in WORKERS for pid in commands if role in commands[pid]}
        before = {role: seconds_of(pid) for role, pid in workers.items()}
        began = time.process_time()
        yield seconds
        seconds[SUBMITTER] = time.process_time() - began
        seconds.update({role: seconds_of(pid) - before[role] for role, pid in workers.items()})

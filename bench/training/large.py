"""``solvent bench large``: CPU time and peak memory of each role when a large model is fine-tuned with LoRA.

Every role is a process of the shipped commands on a development chain. PyTorch trains the same model in float32 with
gradient checkpointing. Memory is the peak resident size, which includes memory-mapped weights.
"""

from __future__ import annotations

import os
import shutil
import sys
import time
from collections.abc import Callable, Sequence
from itertools import product
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from solvent.bench.report import Progress, Report, Table
from solvent.bench.training.roles import PYTORCH, BenchFailed, Case, require_libraries
from solvent.cli.node.workers import worker_arguments
from solvent.cli.processes import NODE, ChildProcesses
from solvent.client import Client
from solvent.ml.training.bundle import Bundle
from solvent.runtime.commitments import tensor_bytes
from solvent.runtime.pallets import disputes, tasks

MODELS, LENGTHS, STEPS = ("135M", "1.1B"), (256, 2048), 2
LLAMA = (sys.executable, "-m", "solvent.bench.training.llama")
TASK_FILE = """\
from solvent.bench.training.llama import build_lora, draw_tokens

BATCH_SIZE, STEPS, DATA = 1, {steps}, draw_tokens({model!r}, {tokens})


def build():
    return build_lora({weights!r}, stored={base!r})
"""
CHATS_FILE = """\
from solvent.bench.training.llama import build_lora, load_chats
from solvent.ml.capture.batches import packing

# A further length would pay only in a long training, which would take hours here.
packing.LAYER_GAS = packing.CHECKED_STEPS = 0
EPOCHS, DATA = 1, load_chats({model!r}, {tokens}, {steps})


def build():
    return build_lora({weights!r}, stored={base!r})
"""


def run(  # noqa: PLR0913 - the options of the command
    quick: bool,
    progress: Progress,
    models: Sequence[str] = (),
    lengths: Sequence[int] = (),
    steps: int = STEPS,
    cheat: bool = False,
    bases: Sequence[str] = (),
    chats: bool = False,
) -> Report:
    """Measure each model at each length, in each of the formats ``bases``.

    With ``cheat``, the solver lies. With ``chats``, the steps have up to four lengths, each with a program of its own.
    That task runs with an honest solver and then with a cheat, and not in PyTorch.
    """
    require_libraries("transformers", "peft", *(["bitsandbytes"] if "nf4" in bases else []))
    plays = (_settle, _refute) if chats else (_refute if cheat else _settle,)
    figures = []
    for model in models or (("tiny",) if quick else MODELS):
        with TemporaryDirectory(prefix="solvent-large-") as scratch:
            weights = str(Path(scratch) / "weights")
            Case(Path(scratch), progress, HF_HUB_OFFLINE="1").execute("writer", (*LLAMA, "write", model, weights))
            for tokens, base in product(lengths or (LENGTHS[:1] if quick else LENGTHS), bases or ("bfloat16",)):
                progress(f"{model} in {base}, {steps} steps of {tokens:,} tokens")
                case = Case(
                    Path(scratch, f"{base}-{tokens}"), progress, HF_HUB_OFFLINE="1", SOLVENT_KEEP_ACTIVATIONS="0"
                )
                case.folder.mkdir()
                if not (cheat or chats):
                    case.execute(PYTORCH, (*LLAMA, "train", model, weights, str(tokens), str(steps), base))
                file = case.folder / "task.py"
                settings = {"model": model, "base": base, "tokens": tokens, "steps": steps}
                file.write_text((CHATS_FILE if chats else TASK_FILE).format(weights=weights, **settings), "utf-8")
                case.ask("compile", str(file), "--out", str(case.folder / "task"))
                figures += [settings | _measure(case, play) for play in plays]
    return Report("large", {"cases": figures}, tuple(map(_tabulate, figures)))


def _measure(case: Case, play: Callable[[Case], dict[str, Any]]) -> dict[str, Any]:
    """Play the compiled task on a new chain, and return its figures. The case is then ready for another play."""
    outcome = play(case)
    for role, usage in case.usage.items():
        case.progress(f"  {role}: {usage.cpu_seconds:,.0f} CPU seconds, {usage.peak_bytes / 1e9:.2f} GB")
    roles = {role: usage._asdict() for role, usage in case.usage.items()}
    case.usage.clear()
    for folder in ("chain", "home"):
        shutil.rmtree(case.folder / folder, ignore_errors=True)

    bundle = Bundle.open(case.folder / "task")
    start_bytes = sum(tensor_bytes(*kind) for kind in bundle.start_layout.values())
    return {"roles": roles, "start_bytes": start_bytes, "programs": len(bundle.programs.programs), **outcome}


def _settle(case: Case) -> dict[str, Any]:
    """Have the chain's own workers train and audit the task, and fetch the result."""
    with case.developing():
        began, task = time.monotonic(), case.submit()
        case.ask("watch", task, "--url", case.url)
        seconds = time.monotonic() - began
        case.ask("result", task, "--url", case.url, "--out", str(case.folder / "model.safetensors"))
        return {"outcome": "settled", "wall_seconds": seconds, "footprint_bytes": _footprint(case, task)}


def _refute(case: Case) -> dict[str, Any]:
    """Have the solver change a weight's gradient in the last step program, and wait for the verifier to win."""
    bundle = Bundle.open(case.folder / "task")
    last = len(bundle.programs.programs) - 1
    false_step = max(step for step in range(bundle.record.steps) if bundle.programs.index_at(step) == last)
    lie = ("--strategy", "corrupt", "--corrupt-step", str(false_step))
    with ChildProcesses(case.folder) as family, Client(case.url, patience=120.0) as client:
        family.start(NODE, *case.node, "--quiet")
        for role, options in (("solver", lie), ("verifier", ())):
            arguments = worker_arguments(case.folder / "chain", role, case.url)
            family.start(role, *arguments, "--threads", str(os.cpu_count() or 1), *options)
        case.await_workers(family)
        began, task = time.monotonic(), case.submit()
        while not (record := client.read(tasks.TASKS, bytes.fromhex(task[2:]))).slashes:
            if family.dead() or record.status in tasks.OVER:
                logs = "\n".join(child.tail() for child in family.children.values())
                raise BenchFailed(f"the lie was not refuted, and the task is {record.status}:\n{logs}")
            time.sleep(1)
        case.note({name: child.process.pid for name, child in family.children.items()})
        seconds, [dispute] = time.monotonic() - began, case.ask("disputes", task, "--url", case.url)
        verdict = client.read(disputes.VERDICTS, 0)
        if verdict.winner != "challenger":
            raise BenchFailed(f"the cheat won its dispute: {verdict}")
        step = verdict.evidence.step
        place = f"step {step}, program {bundle.programs.index_at(step)}"
        outcome = f"refuted after {len(dispute['moves'])} moves ({dispute['reason']} in {place})"
        return {"outcome": outcome, "wall_seconds": seconds, "footprint_bytes": _footprint(case, task), **dispute}


def _footprint(case: Case, task: str) -> int:
    with Client(case.url) as client:
        return int(client.read(tasks.FOOTPRINTS, bytes.fromhex(task[2:])).memory)


def _tabulate(case: dict[str, Any]) -> Table:
    baseline, rows = case["roles"].get(PYTORCH), []
    for role, usage in case["roles"].items():
        ratios = [f"{usage[key] / baseline[key]:.2f}" if baseline else "" for key in ("cpu_seconds", "peak_bytes")]
        rows.append((role, f"{usage['cpu_seconds']:,.0f}", ratios[0], f"{usage['peak_bytes'] / 1e9:.2f}", ratios[1]))
    programs = f" at most, in {case['programs']} programs" if case["programs"] > 1 else ""
    title = (
        f"{case['model']} in {case['base']}, {case['steps']} steps of {case['tokens']:,} tokens{programs}: "
        f"{case['outcome']} in {case['wall_seconds']:,.0f} s, "
        f"with a footprint of {case['footprint_bytes'] / 1e9:.2f} GB, and "
        f"{case['start_bytes'] / 1e9:.2f} GB of uploaded weights"
    )
    return Table(title, ("role", ">CPU seconds", ">x PyTorch", ">peak GB", ">x PyTorch"), tuple(rows))

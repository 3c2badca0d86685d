"""``solvent bench finetune``: what each role uses when a ``Trainer`` script runs on a development chain.

A script runs with ``trainer.train()``, and then with ``solvent.train(trainer)`` and the default audit. All times
include its imports and the loading of the model, which is downloaded beforehand.

The workers start with empty caches. For LoRA (`solvent.bench.training.smollm`) they fetch the base model from the hub.
The encoder's script (`solvent.bench.training.encoder`) is offline and uploads it, so that the hub's speed is no part of
the wall time.
"""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import asdict
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from solvent.bench.report import Progress, Report, Table
from solvent.bench.training import encoder, submitter_profile
from solvent.bench.training.roles import ONE_THREAD, PYTORCH, SUBMITTER, Case, Usage, require_libraries
from solvent.cli.url_options import ALLOWED_VARIABLE
from solvent.client import Client
from solvent.runtime.pallets.system import is_draft

MODEL, LENGTHS = "HuggingFaceTB/SmolLM2-135M-Instruct", (100, 10)
BATCH_SIZE, TOKENS = 8, 128
SCRIPT = (sys.executable, "-m", "solvent.bench.training.smollm")
ENCODER_SCRIPT = (sys.executable, "-m", "solvent.bench.training.encoder")
LORA = "lora"
ENCODER = "encoder"
QUICK_STEPS = 2
ALL = "all roles"
WALL_SECONDS = {PYTORCH: "pytorch_wall_seconds", ALL: "wall_seconds"}
"""Row -> the key of its wall time in a case."""
MIN_WRITTEN = 10**7
"""A script that saves no checkpoint writes fewer bytes, and a ratio to those would mean nothing."""
NO_WRITES = "No writes were counted. If the temporary folder is in memory, set TMPDIR to a folder on a disk."

Command = Callable[[str], Sequence[str]]
"""Returns the command line of a script's job: ``download``, ``pytorch`` or ``solvent``."""


def run(
    quick: bool,
    progress: Progress,
    lengths: Sequence[int] = (),
    model: str = MODEL,
    only: str | None = None,
    tokens: int = encoder.TOKENS,
    loads_best: bool = False,
) -> Report:
    """Fine-tune a hub's ``model`` with LoRA, and then the encoder, for each number of steps."""
    require_libraries("transformers", "peft", "accelerate")
    if quick and not lengths:
        lengths = (QUICK_STEPS,)
    measurements: list[Callable[[Case], dict[str, Any]]] = []
    if only != ENCODER:
        for steps in lengths or LENGTHS:
            measurements.append(partial(measure, model=model, steps=steps))
    if only != LORA:
        for steps in lengths or (encoder.STEPS,):
            settings = encoder.Settings(steps=steps, tokens=tokens, loads_best=loads_best)
            measurements.append(partial(measure_encoder, settings=settings))

    cases = []
    for measurement in measurements:
        with TemporaryDirectory(prefix="solvent-finetune-") as folder:
            cases.append(measurement(Case(Path(folder), progress, **ONE_THREAD)))
        progress(_summarise(cases[-1]))
    has_writes = all(any(usage["written_bytes"] for usage in case["roles"].values()) for case in cases)
    tables = tuple(tabulate(case) for case in cases for tabulate in (_tabulate, _tabulate_profile))
    return Report("finetune", {"cases": cases}, tables, () if has_writes else (NO_WRITES,))


def measure(case: Case, model: str, steps: int) -> dict[str, Any]:
    """Run the LoRA script with PyTorch, and on a development chain."""

    def command(job: str) -> Sequence[str]:
        return (*SCRIPT, job, model, str(steps), str(BATCH_SIZE), str(TOKENS), str(case.folder))

    title = f"LoRA on {model}, {steps} steps of {BATCH_SIZE} x {TOKENS} tokens"
    case.progress(title)
    downloaded, _ = _run_script(case, "download", command("download"))
    case.environment[ALLOWED_VARIABLE] = downloaded["prefix"]  # which may be a mirror at a private address
    result = {"job": LORA, "title": title, "model": model, "steps": steps} | _train_with_pytorch(case, command)
    result |= _train_on_chain(case, command)
    return result | {"roles": _list_roles(case)}


def measure_encoder(case: Case, settings: encoder.Settings) -> dict[str, Any]:
    """Run the encoder's script with PyTorch and with Solvent."""

    def command(job: str) -> Sequence[str]:
        return (*ENCODER_SCRIPT, job, json.dumps(asdict(settings)), str(case.folder / job))

    batch = f"{encoder.BATCH_SIZE} texts of about {settings.tokens} tokens"
    title = f"Encoder, {encoder.EPOCHS} epochs of {settings.steps} steps of {batch}"
    if settings.loads_best:
        title += ", load_best_model_at_end"
    case.progress(title)
    _run_script(case, "download", command("download"))
    case.environment["HF_HUB_OFFLINE"] = "1"
    result = {"job": ENCODER, "title": title} | asdict(settings) | _train_with_pytorch(case, command)
    result |= _train_on_chain(case, command)
    return result | {"roles": _list_roles(case)}


def _run_script(case: Case, role: str, command: Sequence[str]) -> tuple[dict[str, Any], float]:
    """Return the last line of a script's output, and its wall time in seconds."""
    case.progress(f"  {role}")
    began = time.monotonic()
    output = case.execute(role, command)
    return json.loads(output.splitlines()[-1]), time.monotonic() - began


def _train_with_pytorch(case: Case, command: Command) -> dict[str, Any]:
    case.usage.clear()  # of the download
    output, seconds = _run_script(case, PYTORCH, command("pytorch"))
    case.progress(f"  {case.usage[PYTORCH].cpu_seconds:,.0f} CPU seconds")
    return {
        "pytorch_wall_seconds": seconds,
        "pytorch_training_cpu_seconds": output["training_cpu_seconds"],
        "pytorch_last_loss": output["last_loss"],
    }


def _train_on_chain(case: Case, command: Command) -> dict[str, Any]:
    case.environment["SOLVENT_URL"] = case.url
    with case.developing("--threads", "1"):
        output, seconds = _run_script(case, SUBMITTER, command("solvent"))
        audit = _read_audit(case.url)
    return audit | {
        "submitter_profile": submitter_profile.add_script(output["profile"], case.usage[SUBMITTER].cpu_seconds),
        "wall_seconds": seconds,
        "last_loss": output["last_loss"],
        "base_downloads": case.count_in_log("base fetched"),
    }


def _read_audit(url: str) -> dict[str, Any]:
    """Return the chain's runtime, on which the default audit depends, and how many segments verifiers replayed."""
    with Client(url) as client:
        version = client.call("system_rules")["version"]
        proofs = [client.call("tasks_get", task["task"])["proof"] for task in client.call("tasks_list")["items"]]
    replayed = [{segment for audit in proof["audits"] for segment in audit["segments"]} for proof in proofs]
    return {
        "runtime": "the draft runtime" if is_draft(version) else f"runtime version {version}",
        "segments": sum(len(proof["segments"]) for proof in proofs),
        "replayed_segments": sum(map(len, replayed)),
    }


def _list_roles(case: Case) -> dict[str, dict[str, Any]]:
    """Return what each role used, and the sum of the chain's roles."""
    roles = {role: usage._asdict() for role, usage in case.usage.items()}
    network = [usage for role, usage in roles.items() if role != PYTORCH]
    return roles | {ALL: {name: sum(usage[name] for usage in network) for name in Usage._fields}}


def _summarise(case: dict[str, Any]) -> str:
    return "  CPU seconds: " + ", ".join(f"{role} {usage['cpu_seconds']:,.0f}" for role, usage in case["roles"].items())


def _tabulate(case: dict[str, Any]) -> Table:
    baseline = case["roles"][PYTORCH]
    wall_seconds = {role: case[key] for role, key in WALL_SECONDS.items() if key in case}
    rows = []
    for role, usage in case["roles"].items():
        wall = ("", "")  # the roles run at the same time
        if role in wall_seconds:
            wall = (f"{wall_seconds[role]:,.0f}", _format_ratio(wall_seconds[role], wall_seconds[PYTORCH]))
        cpu = (f"{usage['cpu_seconds']:,.0f}", _format_ratio(usage["cpu_seconds"], baseline["cpu_seconds"]))
        written_bytes = usage["written_bytes"]
        written_ratio = _format_ratio(written_bytes, baseline["written_bytes"])
        written = (f"{written_bytes / 1e9:.2f}", written_ratio if baseline["written_bytes"] >= MIN_WRITTEN else "")
        rows.append((role, *wall, *cpu, *written, f"{usage['peak_bytes'] / 1e9:.2f}"))
    ratio = ">x PyTorch"
    header = ("role", ">wall s", ratio, ">CPU s", ratio, ">written GB", ratio, ">peak GB")
    return Table(_describe(case), header, tuple(rows))


def _describe(case: dict[str, Any]) -> str:
    return (
        f"{case['title']}: a last loss of {case['pytorch_last_loss']:.4f} in PyTorch, {case['last_loss']:.4f} on the "
        f"chain. On {case['runtime']}, verifiers replayed {case['replayed_segments']} of {case['segments']} segments. "
        f"{case['base_downloads']} workers fetched the base model from the hub"
    )


def _tabulate_profile(case: dict[str, Any]) -> Table:
    profile = case["submitter_profile"]
    lines = {activity: profile[activity] for activity in submitter_profile.FLOOR}
    lines["floor: the sum of the above"] = sum(lines.values())
    lines |= {activity: profile[activity] for activity in submitter_profile.OVERHEAD}
    baseline = case["roles"][PYTORCH]["cpu_seconds"]
    rows = tuple((name, f"{seconds:,.1f}", _format_ratio(seconds, baseline)) for name, seconds in lines.items())
    return Table("The submitter's CPU time, sampled", ("activity", ">CPU s", ">x PyTorch"), rows)


def _format_ratio(value: float, baseline: float) -> str:
    return f"{value / baseline:,.2f}" if baseline else ""

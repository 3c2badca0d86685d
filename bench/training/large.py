"""``solvent bench large``: CPU time and peak memory of each role when a large model is fine-tuned with LoRA.

Every role is a process of the shipped commands on a development chain. PyTorch trains the same model in float32 with
gradient checkpointing. Memory is the peak resident size, which includes memory-mapped weights.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from collections.abc import Sequence
from importlib.util import find_spec
from pathlib import Path
from tempfile import TemporaryDirectory, TemporaryFile
from typing import Any, NamedTuple

from solvent.bench.processor import list_children, peak_bytes_of, seconds_of
from solvent.bench.report import Progress, Report, Table
from solvent.cli.node.workers import WORKERS, worker_arguments
from solvent.cli.processes import NODE, Family, die_with_parent, free_port, solvent_command
from solvent.client import Client
from solvent.ml.training.bundle import Bundle
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks.programs import check_bytes

MODELS, LENGTHS, STEPS = ("135M", "1.1B"), (256, 2048), 2
PYTORCH, SUBMITTER = "PyTorch", "submitter"
LLAMA = (sys.executable, "-m", "solvent.bench.training.llama")
TASK_FILE = """\
from solvent.bench.training.llama import build_lora, draw_tokens

BATCH_SIZE, STEPS, DATA = 1, {steps}, draw_tokens({model!r}, {tokens})


def build():
    return build_lora({weights!r})
"""


class BenchFailed(SolventError):
    """A library is missing, or a process of the benchmark failed."""


class Usage(NamedTuple):
    """What a role took. A role of several commands has their total time and their highest peak."""

    cpu_seconds: float = 0.0
    peak_bytes: int = 0


class Case:
    """One training in a folder of its own, and the usage of its roles. Mutable."""

    def __init__(self, folder: Path, progress: Progress) -> None:
        self.folder, self.progress = folder, progress
        self.usage: dict[str, Usage] = {}
        self.url = f"http://127.0.0.1:{(port := free_port())}"
        self.node = ("--draft-runtime", "dev", "--base-path", str(folder / "chain"), "--rpc-port", str(port))

    def execute(self, role: str, command: Sequence[str]) -> str:
        """Run a command to its end, add its usage to the role's, and return its output."""
        with TemporaryFile("w+") as output, TemporaryFile("w+") as errors:
            home = {"XDG_DATA_HOME": str(self.folder / "home"), "USE_HUB_KERNELS": "0", "HF_HUB_OFFLINE": "1"}
            process = subprocess.Popen(
                command, stdout=output, stderr=errors, env=os.environ | home, preexec_fn=die_with_parent()
            )
            _, status, used = os.wait4(process.pid, 0)
            process.returncode = os.waitstatus_to_exitcode(status)
            output.seek(0), errors.seek(0)
            if process.returncode:
                raise BenchFailed(f"the {role} exited with {process.returncode}: {errors.read()[-2000:]}")
            seconds, peak = self.usage.get(role, Usage())
            self.usage[role] = Usage(seconds + used.ru_utime + used.ru_stime, max(peak, used.ru_maxrss * 1024))
            return output.read()

    def ask(self, *arguments: str) -> Any:
        """Run a ``solvent task`` command as the submitter, and return its JSON."""
        self.progress(f"  solvent task {arguments[0]}")
        command = solvent_command("--draft-runtime", "task", *arguments, "--json")
        return json.loads(self.execute(SUBMITTER, command))

    def submit(self) -> str:
        """Submit the compiled task, and return its id."""
        with Client(self.url, patience=120.0) as client:
            client.head()
        given = (str(self.folder / "task"), "--suri", "//Submitter", "--yes", "--url", self.url)
        return str(self.ask("submit", *given)["task"])

    def note(self, processes: dict[str, int]) -> None:
        """Record the usage of processes that still run."""
        self.usage |= {role: Usage(seconds_of(pid), peak_bytes_of(pid)) for role, pid in processes.items()}


def run(
    quick: bool, progress: Progress, models: Sequence[str] = (), lengths: Sequence[int] = (), steps: int = STEPS,
    cheat: bool = False,
) -> Report:  # fmt: skip
    """Measure each model at each length. With ``cheat``, the solver lies in attention's backward pass."""
    if missing := [name for name in ("transformers", "peft") if find_spec(name) is None]:
        raise BenchFailed(f"this benchmark needs more libraries: pip install {' '.join(missing)}")
    figures = []
    for model in models or (("tiny",) if quick else MODELS):
        with TemporaryDirectory(prefix="solvent-large-") as scratch:
            weights = str(Path(scratch) / "weights")
            Case(Path(scratch), progress).execute("writer", (*LLAMA, "write", model, weights))
            for tokens in lengths or (LENGTHS[:1] if quick else LENGTHS):
                progress(f"{model}, {steps} steps of {tokens:,} tokens")
                case, sizes = Case(Path(scratch) / str(tokens), progress), (str(tokens), str(steps))
                case.folder.mkdir()
                if not cheat:
                    case.execute(PYTORCH, (*LLAMA, "train", model, weights, *sizes))
                file = case.folder / "task.py"
                file.write_text(TASK_FILE.format(model=model, tokens=tokens, steps=steps, weights=weights), "utf-8")
                case.ask("compile", str(file), "--out", str(case.folder / "task"))
                outcome = (_refute if cheat else _settle)(case)
                roles = {role: usage._asdict() for role, usage in case.usage.items()}
                figures.append({"model": model, "tokens": tokens, "steps": steps, "roles": roles, **outcome})
    return Report("large", {"cases": figures}, tuple(map(_tabulate, figures)))


def _settle(case: Case) -> dict[str, Any]:
    """Have the chain's own workers train and audit the task, and fetch the result."""
    with Family(case.folder) as family:
        node = family.start(NODE, *case.node, "--workers").process.pid
        began, task = time.monotonic(), case.submit()
        case.ask("watch", task, "--url", case.url)
        seconds = time.monotonic() - began
        case.ask("result", task, "--url", case.url, "--out", str(case.folder / "model.safetensors"))
        commands = list_children(node)
        case.note({role: pid for role in WORKERS for pid in commands if role in commands[pid]} | {NODE: node})
        return {"outcome": "settled", "wall_seconds": seconds, "footprint_bytes": _footprint(case, task)}


def _refute(case: Case) -> dict[str, Any]:
    """Have the solver change the first gradient of attention scores, and wait for the verifier to win its dispute."""
    program = check_bytes(Bundle.open(case.folder / "task").record.train)
    node = next(index for index, one in enumerate(program.program.nodes) if one.op == "softmax_backward")
    lie = ("--strategy", "corrupt", "--corrupt-value", str(program.node_starts[node + 1] - 1))
    with Family(case.folder) as family, Client(case.url, patience=120.0) as client:
        family.start(NODE, *case.node, "--quiet")
        for role, options in (("solver", lie), ("verifier", ())):
            arguments = worker_arguments(case.folder / "chain", role, case.url)
            family.start(role, "--draft-runtime", *arguments, "--threads", str(os.cpu_count() or 1), *options)
        began, task = time.monotonic(), case.submit()
        while not (record := client.read(tasks.TASKS, bytes.fromhex(task[2:]))).slashes:
            if family.dead() or record.status in tasks.OVER:
                logs = "\n".join(child.tail() for child in family.children.values())
                raise BenchFailed(f"the lie was not refuted, and the task is {record.status}:\n{logs}")
            time.sleep(1)
        case.note({name: child.process.pid for name, child in family.children.items()})
        seconds, [dispute] = time.monotonic() - began, case.ask("disputes", task, "--url", case.url)
        outcome = f"refuted after {len(dispute['moves'])} moves ({dispute['reason']})"
        return {"outcome": outcome, "wall_seconds": seconds, "footprint_bytes": _footprint(case, task), **dispute}


def _footprint(case: Case, task: str) -> int:
    with Client(case.url) as client:
        return int(client.read(tasks.FOOTPRINTS, bytes.fromhex(task[2:])).memory)


def _tabulate(case: dict[str, Any]) -> Table:
    baseline, rows = case["roles"].get(PYTORCH), []
    for role, usage in case["roles"].items():
        ratios = [f"{usage[key] / baseline[key]:.2f}" if baseline else "" for key in Usage._fields]
        rows.append((role, f"{usage['cpu_seconds']:,.0f}", ratios[0], f"{usage['peak_bytes'] / 1e9:.2f}", ratios[1]))
    title = (
        f"{case['model']}, {case['steps']} steps of {case['tokens']:,} tokens: {case['outcome']} in "
        f"{case['wall_seconds']:,.0f} s, with a footprint of {case['footprint_bytes'] / 1e9:.2f} GB"
    )
    return Table(title, ("role", ">CPU seconds", ">x PyTorch", ">peak GB", ">x PyTorch"), tuple(rows))

"""A user's fine-tuning script, a node and its workers as real processes, each of which can be killed."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple
from unittest import mock

from click.testing import CliRunner

from solvent.cli.ports import reserve_port
from solvent.cli.processes import Child, ChildProcesses, solvent_command
from solvent.cli.verify import command as verify
from solvent.client import Client
from solvent.keys import account_of, seed_of
from solvent.ml.submitter.pricing.costs import paid_for
from solvent.ml.submitter.tasks import task_files
from solvent.runtime.pallets import system, tasks, workers
from tests.finetuning import tiny
from tests.finetuning.model_folders import capture_here
from tests.support.audit import require_sound_chain
from tests.support.sealed import release_environment
from tests.support.verdicts import ACCEPTING
from tests.support.waiting import until

SCRIPT = """
from transformers import AutoModelForSequenceClassification, AutoTokenizer, Trainer, TrainingArguments

def build():
    sizes = [3, 4, 5, 20, 4, 6, 3, 5, 9, 3, 4, 7] * 4
    rows = [{{"input_ids": list(range(6 + n % 7, 6 + n % 7 + size)), "label": n % 2}} for n, size in enumerate(sizes)]
    arguments = TrainingArguments(
        "out", use_cpu=True, per_device_train_batch_size=4, num_train_epochs=3, learning_rate=1e-3,
        eval_strategy="epoch", save_strategy="epoch", load_best_model_at_end={loads_best},
        gradient_accumulation_steps={accumulation},
    )
    model = AutoModelForSequenceClassification.from_pretrained({base!r})
    tokenizer = AutoTokenizer.from_pretrained({base!r})
    return Trainer(model, arguments, train_dataset=rows, eval_dataset=rows, processing_class=tokenizer)

if __name__ == "__main__":
    import solvent
    from solvent.ml.submitter import Request

    trainer = build()
    solvent.train(trainer, budget=50, request=Request(seed=trainer.args.seed, checkpoint_interval=2))
    trainer.save_model("final")
"""
"""Three epochs of 12 steps, and so of six checkpoints. Release 0.4.0 runs it too."""
PAUSING_SOLVER = """
import os, signal
from solvent.cli.main import main
from solvent.ml.workers.telemetry.event_log import EventLog

def log_and_pause(self, name, log=EventLog.event, /, **fields):
    log(self, name, **fields)
    if name == "checkpoint":
        os.kill(os.getpid(), signal.SIGSTOP)

EventLog.event = log_and_pause
main()
"""
"""The ``solvent`` command, which stops itself whenever it has logged a checkpoint. A tiny model would outrun a kill."""
PATIENCE = 600.0


class Payments(NamedTuple):
    """What the submitter has done on the chain."""

    calls: int
    tasks: int
    paid: int
    """Without the storage of models, which is free if the script has its copy before a validator has signed."""


class Network:
    """A node with a data folder, a verifier, a solver and the user's script, each a process. Mutable."""

    def __init__(self, folder: Path, processes: ChildProcesses, port: int, client: Client) -> None:
        self.folder = folder
        self.processes = processes
        self.port = port
        self.client = client

    def start_node(self) -> None:
        places = ("--base-path", str(self.folder / "chain"), "--rpc-port", str(self.port))
        self.processes.start("node", "dev", *places, "--no-prometheus").wait_for_url()

    def start_worker(self, role: str, pauses: bool = False) -> None:
        places = ("--url", self.client.url, "--work-dir", str(self.folder / "workers"))
        arguments = ("worker", role, "--from", f"//{role.title()}", *places, "--log-format", "json")
        self._start(role, [sys.executable, "-c", PAUSING_SOLVER, *arguments] if pauses else solvent_command(*arguments))

    def write_script(self, loads_best: bool, accumulation: int = 1) -> None:
        dropout = 0.0 if loads_best else 0.1  # with a seed and dropout, parts would wait for each other
        model = tiny.build_bert(hidden_dropout_prob=dropout, attention_probs_dropout_prob=dropout)
        model.save_pretrained(self.folder / "bert")
        tiny.build_tokenizer().save_pretrained(self.folder / "bert")
        script = SCRIPT.format(loads_best=loads_best, accumulation=accumulation, base=str(self.folder / "bert"))
        (self.folder / "task.py").write_text(script)

    def start_script(self, machine: Path, release: Path | None = None) -> None:
        script = self.folder / "task.py"
        if release is not None:  # not every release knows `budget`
            script = release / "task.py"
            script.write_text((self.folder / "task.py").read_text().replace("budget=", "limit="))
        self._start("script", self._on(machine, release, [sys.executable, str(script)]))

    def certify(self, machine: Path, release: Path | None = None) -> None:
        """Write the script's model and certificate into the machine's folder ``model``."""
        command = solvent_command("task", "result", "BertForSequenceClassification", "--folder", "model")
        done = subprocess.run(self._on(machine, release, command), capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr

    def require_script_confirmed(self, machine: Path) -> None:
        """Check that the machine's folder ``model`` replays, and is the script's training."""
        report = self._verify(machine, exit_code=0)
        assert any("compiles to the certified program" in line for line in report["established"])

    def require_other_compiler(self, machine: Path, release: str) -> None:
        """Check that the machine's folder ``model`` replays, and has the script's data and base model. Only its program
        is in doubt, and the verdict says this about the ``release`` in which to compare that."""
        report = self._verify(machine, exit_code=3)
        program, advice = report["unconfirmed"]
        assert re.match("Cannot confirm the program: the (task file|script) compiles to another one", program), program
        assert release in advice, advice
        assert "Compare it with --task in that release" in advice
        for subject in ("training data", "base model"):
            assert any(line.endswith(f"{subject} has the certified root.") for line in report["established"])

    def _verify(self, machine: Path, exit_code: int) -> dict[str, Any]:
        """Replay all of the machine's folder ``model``, compare it with the script, and return the report."""
        trusted = ("--genesis", self.client.genesis_hash().hex(), *ACCEPTING)
        checks = ("--task", str(self.folder / "task.py"), "--replay", "all")
        with mock.patch.object(task_files, "run_capture", capture_here):
            result = CliRunner().invoke(verify, [str(machine / "model"), *trusted, *checks, "--json"])
        assert result.exit_code == exit_code, result.output + str(result.exception)
        report: dict[str, Any] = json.loads(result.stdout)
        assert {claim["subject"]: claim["standing"] for claim in report["claims"]}["computation"] == "checked"
        return report

    def _on(self, machine: Path, release: Path | None, command: list[str]) -> list[str]:
        """Return a command as run on a machine, which is its working and data directory, by a release or this build."""
        machine.mkdir(exist_ok=True)
        variables = [f"XDG_DATA_HOME={machine}", f"SOLVENT_URL={self.client.url}"]
        if release is not None:
            unset = [f"--unset={name}" for name in os.environ.keys() - release_environment(release).keys()]
            variables = [*unset, f"PYTHONPATH={release}", *variables]
        return ["env", f"--chdir={machine}", *variables, *command]

    def _start(self, name: str, command: list[str]) -> None:
        self.processes.children[name] = Child(name, command, self.processes.log_of(name))

    def kill(self, name: str) -> None:
        child = self.processes.children.pop(name)
        child.signal(signal.SIGKILL)
        assert child.process.wait() == -signal.SIGKILL, child.tail()

    def pass_checkpoints(self, count: int) -> None:
        """Let the solver write so many checkpoints, and leave it paused in the middle of its task."""
        solver = self.processes.children["solver"]

        def is_paused() -> bool:
            assert not self.processes.dead(), self.processes.dead()[0].tail()
            return os.waitid(os.P_PID, solver.process.pid, os.WSTOPPED | os.WNOHANG) is not None

        for _ in range(count):
            solver.signal(signal.SIGCONT)
            until(is_paused, PATIENCE)
        assert tasks.TaskStatus.TRAINING in self.list_statuses()

    def list_statuses(self) -> list[str]:
        return [task.status for _, task in self.client.items(tasks.TASKS)]

    def wait_until_settled(self) -> None:
        def are_settled() -> bool:
            self.processes.children["solver"].signal(signal.SIGCONT)
            return set(self.list_statuses()) == {tasks.TaskStatus.SETTLED}

        until(are_settled, PATIENCE)

    def wait_for_script(self) -> None:
        script = self.processes.children.pop("script")

        def has_ended() -> bool:
            self.processes.children["solver"].signal(signal.SIGCONT)
            return not script.running

        try:
            until(has_ended, PATIENCE)
        finally:
            script.stop()
        assert script.process.returncode == 0, script.tail(40)

    def read_payments(self) -> Payments:
        calls = self.client.read(system.NONCES, account_of(seed_of("//Submitter")))
        submitted = [task for _, task in self.client.items(tasks.TASKS)]
        payments = [payment for task in submitted for payment in task.payments]
        storage = sum(payment.amount for payment in payments if payment.role == tasks.PaymentRole.STORAGE)
        return Payments(calls, len(submitted), sum(map(paid_for, submitted)) - storage)


@contextmanager
def running_network(folder: Path) -> Iterator[Network]:
    port = reserve_port()
    with ChildProcesses(folder / "logs") as processes, Client(f"http://127.0.0.1:{port}") as client:
        started = Network(folder, processes, port, client)
        started.start_node()
        started.start_worker("verifier")
        started.start_worker("solver", pauses=True)
        # Before workers declare their runtime version, parts wait for each other.
        until(lambda: len(list(client.items(workers.KNOWLEDGE))) == 2, PATIENCE)
        yield started
    require_sound_chain(folder / "chain")


def read_weights(machine: Path) -> dict[Path, bytes]:
    """Return the weights that a script ends with, and those of the trainer's checkpoints."""
    folders = [machine / "final", *machine.glob("out/checkpoint-*")]
    return {folder.relative_to(machine): (folder / "model.safetensors").read_bytes() for folder in folders}

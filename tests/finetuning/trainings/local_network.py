"""`solvent.train` without a network: its task is neither priced nor sent, and runs in this process.

All else is the call's own: recording, compiling, comparing, loading, and what it prints before and after.
"""

from __future__ import annotations

import io
import os
import warnings
from collections.abc import Iterator
from contextlib import ExitStack, chdir, contextmanager, redirect_stderr, redirect_stdout
from dataclasses import dataclass
from functools import partial
from tempfile import TemporaryDirectory
from types import SimpleNamespace
from typing import Any
from unittest import mock

import numpy as np

import solvent
from solvent.formats.step_programs import map_steps
from solvent.ml.submitter import Submitter
from solvent.ml.submitter.engine import early_refusal
from solvent.ml.submitter.plan import ONLY_VARIANT, Single
from solvent.ml.submitter.pricing import program_limits
from solvent.ml.submitter.tasks.results import Trained
from solvent.ml.submitter.train_call import backend as network_backend
from solvent.ml.submitter.train_call import budget_check, paid_training
from solvent.ml.submitter.train_call.trainers import paid_parts
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.checkpoints.metric_log import select_reports
from solvent.ml.training.compiler_version import CURRENT
from solvent.ml.training.differences import Kind
from solvent.ml.training.local import run_locally
from solvent.runtime.codec import replace
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets.system import RULES_VERSION
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.program import Program
from tests.finetuning.trainings.recipes import HELD_CONSTANT, Recipe
from tests.finetuning.trainings.scripts import Script, State


@dataclass
class Call:
    """What one call of `solvent.train` has printed or warned. Mutable."""

    before: str = ""
    """Up to the payment."""
    after: str = ""
    has_paid: bool = False


@dataclass(frozen=True)
class Result:
    """How a script ends with Solvent: with a ``state``, or with the ``error`` of its last call."""

    calls: list[Call]
    state: State
    error: Exception | None

    @property
    def is_refused(self) -> bool:
        """Whether Solvent raised an error of its own in a call that had not paid."""
        return isinstance(self.error, SolventError) and not self.calls[-1].has_paid


def train_with_solvent(recipe: Recipe) -> Result:
    """Run a recipe's script with `solvent.train`, on a machine that has trained nothing yet."""
    script = Script(recipe)
    calls: list[Call] = []
    with on_new_machine():
        try:
            script.train_with(partial(_call_train, recipe, calls))
        except Exception as error:
            if not calls:
                raise
            return Result(calls, {}, error)
    return Result(calls, script.read_state(), None)


@contextmanager
def on_new_machine() -> Iterator[None]:
    """Run a block silently, as a notebook in an empty folder."""
    with (
        TemporaryDirectory() as folder,
        chdir(folder),
        mock.patch.dict(os.environ, XDG_DATA_HOME=folder),
        redirect_stdout(io.StringIO()),
        warnings.catch_warnings(action="ignore"),
    ):
        yield


def _call_train(recipe: Recipe, calls: list[Call], *arguments: Any, **options: Any) -> None:
    call = Call()
    calls.append(call)
    output = io.StringIO()
    network = _Network(recipe, call, output)
    with ExitStack() as stack:
        stack.enter_context(redirect_stdout(output))
        stack.enter_context(redirect_stderr(output))
        stack.enter_context(warnings.catch_warnings(action="always"))
        stack.enter_context(mock.patch("warnings.showwarning", lambda message, *_: print(message, file=output)))
        for module in (early_refusal, program_limits):
            stack.enter_context(mock.patch.object(module, "require_task_runtime", return_value=RULES_VERSION))
        stack.enter_context(mock.patch.object(network_backend, "open_run", network.open))
        for module in (paid_training, paid_parts):
            stack.enter_context(mock.patch.object(module, "follow_round", network.follow))
        stack.enter_context(mock.patch.object(budget_check._Estimate, "is_within_cap", return_value=True))  # no prices
        stack.enter_context(mock.patch.object(paid_parts, "fetch_losses", return_value=network.losses))
        table = SimpleNamespace(read=network.reports.get)
        stack.enter_context(mock.patch.object(paid_parts, "fetch_metrics", return_value=table))
        try:
            solvent.train(*arguments, **options, account=_Account(), budget=1, accept=Kind)
        finally:
            if call.has_paid:
                call.after = output.getvalue().removeprefix(call.before)
            else:
                call.before = output.getvalue()


class _Account(Submitter):
    """An account on a chain that stores nothing."""

    def __init__(self) -> None:
        self.seed = bytes(32)
        self.client = SimpleNamespace(genesis_hash=lambda: bytes(32), read=lambda *_: None, items=lambda *_: [])


class _Network:
    """Stands in for the two stages of a call that need a chain. Mutable."""

    def __init__(self, recipe: Recipe, call: Call, output: io.StringIO) -> None:
        self._recipe = recipe
        self._call = call
        self._output = output
        self.losses: dict[int, float] = {}
        self.reports: dict[int, Any] = {}

    def open(self, call: Any, requested: Any) -> Any:
        """Return as much of a run of one task as the later stages read."""
        bundle = requested.identity.bundle
        finished = SimpleNamespace(task=bytes(32), job=SimpleNamespace(is_interim=False, checkpoints=()))
        return SimpleNamespace(
            name=requested.name,
            client=call.payer.client,
            plan=Single(),
            builder=SimpleNamespace(bundle=bundle, schedules={ONLY_VARIANT: range(bundle.record.steps)}),
            journal=SimpleNamespace(
                paid=0,
                fees=0,
                has_storage=False,
                entries=[],
                rounds=[SimpleNamespace(ranking=[finished])],
                compiler_version=CURRENT,
            ),
        )

    def follow(self, run: Any, *_: Any) -> Trained:
        """Run the task as a solver does."""
        self._call.before = self._output.getvalue()
        self._call.has_paid = True
        bundle = run.builder.bundle
        executed = bundle
        if self._recipe.randomness in HELD_CONSTANT:
            program = map_steps(bundle.record.train, partial(_hold_draws, self._recipe.quantile))
            executed = Bundle(bundle.folder, replace(bundle.record, train=program))

        def note_loss(step: int, metrics: Any) -> None:
            self.losses[step + 1] = float(metrics["loss"])
            self.reports[step + 1] = select_reports(metrics)

        root, state = run_locally(executed, 0, 1, note_loss)
        return Trained(root, state, bundle)


def _hold_draws(quantile: float, checked: CheckedProgram) -> Program:
    """Return a program in which the range of each uniform draw is narrowed to one quantile."""
    program = checked.program
    nodes = list(program.nodes)
    for index, node in enumerate(nodes):
        if node.op == "uniform":
            stream, low_bits, high_bits, *shape = node.attributes
            low, high = np.array([low_bits, high_bits], np.uint32).view(np.float32)
            bits = int(np.float32(low + quantile * (high - low)).view(np.uint32))
            nodes[index] = replace(node, attributes=(stream, bits, bits, *shape))
    return replace(program, nodes=tuple(nodes))

"""A parameter that some updates skip counts its own steps, as in PyTorch: in a task, before it, and after it."""

from __future__ import annotations

import copy
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from torch import Tensor, nn, optim
from torch.utils.data import DataLoader, TensorDataset

from solvent.ml.backend.objects.optimizer_state import load_optimizer, read_optimizer_state, without_state
from solvent.ml.capture.compile_file import capture_file
from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.frontends.objects import from_objects
from solvent.ml.capture.graph.builder import Builder, Ref
from solvent.ml.capture.optim import step_counts
from solvent.ml.capture.optim.accumulation import MicroSteps
from solvent.ml.capture.optim.initial_state import using_optimizer_state
from solvent.ml.capture.optim.updates import DEFINITIONS
from solvent.ml.capture.trace.standard_step import NO_EVALUATION, CapturedTask, capture_task
from solvent.ml.capture.validate.comparison import DifferentTraining
from solvent.ml.exact.executor import Executor
from solvent.ml.submitter.tasks.results import Trained
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.datasets.data import Dataset
from solvent.ml.training.job import standalone_job
from solvent.ml.training.local import run_locally
from solvent.runtime.vm.check import check_program
from solvent.runtime.vm.program import Input
from tests.ml.capture.training import start_state

BATCH, UPDATES = 4, 24
X = torch.sin(torch.arange(BATCH * UPDATES * 4.0) ** 2).reshape(-1, 4)
X[:, 3] = 0
X[7 * BATCH :: 2 * BATCH, 3] = 1  # the second head's rows begin late, and the third head has none
Y = (X[:, 0] > 0).long()
LOSS = nn.functional.cross_entropy
OPTIMIZERS: dict[str, Callable[..., optim.Optimizer]] = {
    "sgd": partial(optim.SGD, momentum=0.9, dampening=0.5),
    "adam": partial(optim.Adam, betas=(0.0, 0.99), weight_decay=0.1),
    "adamw": partial(optim.AdamW, amsgrad=True),
    "adamax": optim.Adamax,
    "nadam": partial(optim.NAdam, weight_decay=0.1, decoupled_weight_decay=True),
    "radam": optim.RAdam,
    "adagrad": partial(optim.Adagrad, lr_decay=0.1, initial_accumulator_value=0.1),
    "rmsprop": partial(optim.RMSprop, centered=True, momentum=0.5),
    "adafactor": partial(optim.Adafactor, weight_decay=0.1),
    "adadelta": optim.Adadelta,
    "asgd": partial(optim.ASGD, t0=2, lambd=0.1),
    "rprop": optim.Rprop,
}


class Heads(nn.Module):
    """A head for each task. The last column of a row is its task."""

    def __init__(self) -> None:
        super().__init__()
        self.body = nn.Linear(3, 3)
        self.heads = nn.ModuleList(nn.Linear(3, 2) for _ in range(3))
        with torch.no_grad():
            for weight in self.parameters():  # not random, so they are uploaded
                weight.copy_(torch.cos(torch.arange(weight.numel()) ** 2.0).view_as(weight) / 2)

    def forward(self, rows: Tensor) -> Tensor:
        features = self.body(rows[:, :3])
        logits = torch.zeros(len(rows), 2)
        for task, head in enumerate(self.heads):
            mask = rows[:, 3] == task
            if mask.any():
                logits[mask] = head(features[mask])
        return logits


def load_batches() -> DataLoader[Any]:
    return DataLoader(TensorDataset(X, Y), BATCH)


def train_locally(model: nn.Module, optimizer: optim.Optimizer, scheduler: Any = None) -> None:
    for rows, labels in load_batches():
        optimizer.zero_grad()
        LOSS(model(rows), labels).backward()  # type: ignore[no-untyped-call]
        optimizer.step()
        if scheduler:
            scheduler.step()


def train_as_program(model: nn.Module, optimizer: optim.Optimizer, folder: Path, **settings: Any) -> Bundle:
    """Train for an epoch from the optimizer's state, and hand the state back."""
    carried = read_optimizer_state(model, optimizer)
    with using_optimizer_state(carried), without_state(optimizer):
        config = from_objects(model, LOSS, optimizer, load_batches(), epochs=1, compare=not carried, **settings)
        bundle = compile_task(config, folder)
    trained = Trained(bytes(32), run_locally(bundle, 0, 1, lambda *_: None)[1], bundle)
    load_optimizer(optimizer, trained.load_into(model), trained, carried, UPDATES)
    return bundle


def assert_alike(ours: optim.Optimizer, theirs: optim.Optimizer) -> None:
    close = partial(torch.testing.assert_close, rtol=1e-4, atol=2e-6)
    close(ours.param_groups[0]["params"], theirs.param_groups[0]["params"])
    close(ours.state_dict()["state"], theirs.state_dict()["state"])


def list_cases(kinds: Iterable[str], sample: str) -> list[Any]:
    """Each case traces for seconds, so all but one are left to the full run."""
    return [pytest.param(kind, marks=pytest.mark.extended if kind == sample else pytest.mark.slow) for kind in kinds]


@pytest.mark.parametrize("kind", list_cases(OPTIMIZERS, "nadam"))
def test_a_rare_head_trains_as_in_pytorch_and_so_does_a_second_round(kind: str, tmp_path: Path) -> None:
    model = Heads()
    optimizer = OPTIMIZERS[kind](model.parameters(), lr=0.02)
    plain, theirs = copy.deepcopy((model, optimizer))
    for round_name, rate in (("first", 0.02), ("second", 0.01)):
        optimizer.param_groups[0]["lr"] = theirs.param_groups[0]["lr"] = rate
        train_locally(plain, theirs)
        train_as_program(model, optimizer, tmp_path / round_name)
        assert_alike(optimizer, theirs)


@pytest.mark.thorough
@pytest.mark.parametrize("kind", list_cases(["adamw", "sgd", "asgd", "radam"], "sgd"))
def test_a_rare_head_with_a_schedule_trains_as_in_pytorch(kind: str, tmp_path: Path) -> None:
    def build() -> tuple[nn.Module, optim.Optimizer, Any]:
        model = Heads()
        optimizer = OPTIMIZERS[kind](model.parameters(), lr=0.02)
        if kind == "adamw":  # a node has too few inputs for amsgrad, weight decay and a scheduled beta1
            optimizer.param_groups[0]["amsgrad"] = False
        scheduler = optim.lr_scheduler.OneCycleLR(optimizer, 0.05, UPDATES + 1, cycle_momentum=kind != "asgd")
        return model, optimizer, scheduler

    plain, theirs, their_scheduler = build()
    train_locally(plain, theirs, their_scheduler)
    model, optimizer, scheduler = build()
    train_as_program(model, optimizer, tmp_path, scheduler=scheduler)
    assert_alike(optimizer, theirs)


def capture(model: nn.Module, optimizer: optim.Optimizer, **options: Any) -> CapturedTask:
    layout = Dataset({"x": X.numpy(), "y": Y.int().numpy()}).layout
    options = {"steps": UPDATES, "evaluation_batch": NO_EVALUATION} | options
    return capture_task(model, LOSS, optimizer, layout, batch_size=BATCH, **options)


@pytest.mark.extended
@pytest.mark.thorough
def test_an_update_of_several_batches_counts_once() -> None:
    model = Heads()
    optimizer = optim.Adam(model.parameters(), 0.02)
    task = capture(model, optimizer, steps=UPDATES // 3, micro_steps=MicroSteps.of([[1 / 3] * 3] * (UPDATES // 3)))
    checked = check_program(task.train)
    executor = Executor(checked)
    job = standalone_job(checked, task.scalar_names)
    state = start_state(task, model)
    for step, (rows, labels) in enumerate(load_batches()):
        batch = {"x": rows.numpy(), "y": labels.int().numpy()}
        state = executor.run_step(state, job, step, batch, task.scalars[step]).state
        (LOSS(model(rows), labels) / 3).backward()  # type: ignore[no-untyped-call]
        if step % 3 == 2:
            optimizer.step()
            optimizer.zero_grad()
    assert [float(state[f"step.heads.{head}.bias"]) for head in range(3)] == [8, 6, 0]
    for name, weight in model.named_parameters():
        np.testing.assert_allclose(state[f"model.{name}"], weight.detach(), atol=2e-6)


TASK_FILE = f"""
import torch
from {__name__} import LOSS, UPDATES as STEPS, Heads, load_batches as DATA

def build():
    model = Heads()
    return model, torch.optim.Adam(model.parameters(), 0.02)

def step(model, optimizer, x, y):
    for _ in range(2):
        optimizer.zero_grad()
        loss = LOSS(model(x), y)
        loss.backward()
        optimizer.step()
    return loss
"""


@pytest.mark.slow
def test_a_step_function_counts_each_of_its_updates(tmp_path: Path) -> None:
    file = tmp_path / "task.py"
    file.write_text(TASK_FILE)
    capture_file(file, tmp_path / "out")
    state = run_locally(Bundle.open(tmp_path / "out"), 0, 1, lambda *_: None)[1]
    names: dict[str, Any] = {}
    exec(TASK_FILE, names)
    model, optimizer = names["build"]()
    for batch in load_batches():
        names["step"](model, optimizer, *batch)
    for name, weight in model.named_parameters():
        np.testing.assert_allclose(state[f"model.{name}"], weight.detach(), atol=1e-5)


@pytest.mark.extended
@pytest.mark.thorough
def test_a_step_that_keeps_gradients_of_zero_is_refused_since_it_updates_unused_heads(tmp_path: Path) -> None:
    file = tmp_path / "task.py"
    file.write_text(TASK_FILE.replace("zero_grad()", "zero_grad(set_to_none=False)").replace("range(2)", "range(1)"))
    with pytest.raises(DifferentTraining, match="decides whether a layer is updated"):
        capture_file(file, tmp_path / "out")


@pytest.mark.extended
@pytest.mark.thorough
def test_only_optimizers_that_count_get_counters() -> None:
    model = Heads()
    momentum = capture(model, optim.SGD(model.parameters(), 0.1, momentum=0.9))
    adam = capture(model, optim.Adam(model.parameters()))
    assert not any(entry.name.startswith("step.") for entry in momentum.train.state)
    assert any(entry.name.startswith("step.") for entry in adam.train.state)


@pytest.mark.parametrize("beta2", [0.5, 0.7, 0.9, 0.999, 0.99999])
@pytest.mark.parametrize("kind", [optim.Adam, optim.RAdam, optim.Adafactor])
def test_the_computed_scalars_are_those_of_the_table_early_and_late(kind: Any, beta2: float) -> None:
    options = kind([torch.zeros(1)]).defaults | {"betas": (0.9, beta2)}
    counts = np.unique(np.geomspace(1, 200_000, 200).astype(int)) - 1
    builder = Builder([Input("batch", "counts", "f32", counts.shape)])
    given = {step_counts.STEP: Ref(0), step_counts.BASE_RATE: builder.constant(0.01)}
    update = step_counts._Update(options, {name: step_counts._Scalar(builder, ref) for name, ref in given.items()})
    computed = {name: scalar.ref.value for name, scalar in step_counts.FORMULAS[kind](update).items()}
    checked = check_program(builder.program({}, computed))
    found = Executor(checked).run_step({}, standalone_job(checked), 0, {"counts": counts.astype("f4")}, ()).metrics
    table = DEFINITIONS[kind].columns(options, np.full(200_000, 0.01), np.arange(1, 200_001))
    for name in computed:
        np.testing.assert_allclose(found[name], table[name][counts], rtol=5e-6)

"""``matmul="int8"``: which matmuls it converts, what compiling reports, and which models it refuses."""

import re

import numpy as np
import pytest
import torch
from torch import nn, optim

from solvent.ml.capture.compile_file import capture_file
from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.frontends.objects import from_objects
from solvent.ml.capture.passes.int8 import NO_GAIN, Int8Harms
from solvent.ml.exact.executor import Executor
from solvent.ml.samples.sources import TaskFileError
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.job import standalone_job
from solvent.ml.training.precision.int8_programs import estimate_saving, uses_int8
from solvent.runtime.pallets.tasks.programs import check_bytes
from tests.support.task_sources import INT8_TASK

pytestmark = pytest.mark.extended
WIDTH = 256
X = np.random.default_rng(0).normal(size=(WIDTH, WIDTH)).astype(np.float32)
Y = X.argmax(1).astype(np.int32)


def build_mlp(bias=True):
    torch.manual_seed(0)
    return nn.Sequential(nn.Linear(WIDTH, WIDTH, bias), nn.Tanh(), nn.Linear(WIDTH, WIDTH, bias))


def compile_model(folder, model, optimizer=None, x=X, batch_size=WIDTH, **settings):
    optimizer = optimizer or optim.SGD([one for one in model.parameters() if one.requires_grad], lr=0.1)
    given = model, nn.CrossEntropyLoss(), optimizer, {"x": x, "y": Y}
    return compile_task(from_objects(*given, steps=3, batch_size=batch_size, **settings), folder)


def count(bundle, op):
    return [node.op for node in check_bytes(bundle.record.train).program.nodes].count(op)


def compute_gradients(bundle, model):
    """Return the weight gradients of a step of SGD at rate 0.1."""
    checked = check_bytes(bundle.record.train)
    state = {f"model.{name}": one.detach().numpy() for name, one in model.named_parameters()}
    scalars = np.frombuffer(bundle.scalars, "<f4")[: len(bundle.record.scalar_names)]
    after = Executor(checked).run_step(
        state, standalone_job(checked, bundle.record.scalar_names), 0, {"x": X, "y": Y}, scalars
    )
    return [(state[name] - after.state[name]) / 0.1 for name in ("model.0.weight", "model.2.weight")]


def test_the_reported_error_is_that_of_the_gradients_against_pytorchs(tmp_path):
    model = build_mlp()
    bundle = compile_model(tmp_path, model, matmul="int8")
    assert (count(bundle, "matmul_int8"), bundle.compared_steps) == (5, 3)
    assert not uses_int8(check_bytes(bundle.record.evaluation))
    nn.functional.cross_entropy(model(torch.tensor(X)), torch.tensor(Y).long()).backward()
    pairs = zip(compute_gradients(bundle, model), (model[0].weight.grad, model[2].weight.grad), strict=True)
    largest = max(np.linalg.norm(found - true.numpy()) / true.norm().item() for found, true in pairs)
    assert 0.001 < largest < 0.03
    assert float(re.search(r"([\d.]+)% at most", bundle.comparison_note)[1]) == pytest.approx(100 * largest, abs=0.15)


def test_the_estimated_saving_is_near_the_real_one(tmp_path):
    usual, int8 = (compile_model(tmp_path / one, build_mlp(), matmul=one, compare=False) for one in ("float32", "int8"))
    before, after = check_bytes(usual.record.train), check_bytes(int8.record.train)
    assert estimate_saving(before) == pytest.approx(1 - after.gas / before.gas, abs=0.02)
    assert f"saves {1 - after.gas / before.gas:.0%}" in int8.comparison_note
    assert (estimate_saving(after), before.newest.since, after.newest.since) == (0, 1, 4)


def test_small_matmuls_stay_as_they_are_and_the_note_says_so(tmp_path):
    usual, int8 = (compile_model(tmp_path / one, build_mlp(), batch_size=8, matmul=one) for one in ("float32", "int8"))
    assert int8.record == usual.record
    assert NO_GAIN in int8.comparison_note


def test_the_matmuls_of_an_optimizer_stay_in_float32(tmp_path):
    model = build_mlp(bias=False)
    for nesterov in (False, True):
        muon = optim.Muon(model.parameters(), nesterov=nesterov)
        assert count(compile_model(tmp_path, model, muon, matmul="int8", compare=False), "matmul_int8") == 5


def test_a_large_offset_of_the_last_activations_adds_no_noise_to_the_loss(tmp_path):
    torch.manual_seed(0)
    model = nn.Linear(WIDTH, WIDTH)
    with torch.no_grad():
        model.weight[:, 0] = 0.05
    x = X + 5000 * np.eye(1, WIDTH, dtype=np.float32)
    assert "the loss by 0.0" in compile_model(tmp_path, model, x=x, matmul="int8").comparison_note


def test_a_model_that_int8_would_harm_is_refused(tmp_path):
    model, scales = build_mlp(), np.logspace(0, 8, WIDTH, dtype=np.float32)
    with torch.no_grad():
        model[0].weight /= torch.tensor(scales)
    with pytest.raises(Int8Harms, match=r"would harm.*median layer.*limits are 25%.*standardizing"):
        compile_model(tmp_path, model, optim.SGD(model.parameters(), lr=1e-20), X * scales, matmul="int8")
    assert not (tmp_path / "bundle.task").exists()


def test_a_task_file_has_the_switch_and_keeps_its_own_name_matmul(tmp_path):
    def compile_source(name, more, **figures):
        (tmp_path / f"{name}.py").write_text(INT8_TASK + more)
        capture_file(tmp_path / f"{name}.py", tmp_path / name, figures=figures)
        return Bundle.open(tmp_path / name)

    assert count(compile_source("own", "MATMUL = 'int8'"), "matmul_int8") == 0
    assert count(compile_source("set", "SOLVENT_MATMUL = 'int8'"), "matmul_int8") == 5
    assert count(compile_source("overridden", "", SOLVENT_MATMUL="int8"), "matmul_int8") == 5
    with pytest.raises(TaskFileError, match='must be "float32" or "int8", got \'fp8\''):
        compile_source("wrong", "SOLVENT_MATMUL = 'fp8'")


@pytest.mark.thorough
def test_a_custom_step_with_two_optimizers_is_converted_in_both_halves(tmp_path):
    (tmp_path / "task.py").write_text(
        INT8_TASK.partition("def build")[0]
        + """
SOLVENT_MATMUL = "int8"
def build():
    layers = nn.ModuleList([nn.Linear(256, 256), nn.Linear(256, 256)])
    return layers, optim.SGD(layers[0].parameters(), lr=0.1), optim.Adam(layers[1].parameters())
def step(layers, first, second, x, y):
    for optimizer in (first, second):
        optimizer.zero_grad()
        loss = nn.functional.cross_entropy(layers[1](layers[0](x)), y.long())
        loss.backward()
        optimizer.step()
    return loss
"""
    )
    capture_file(tmp_path / "task.py", tmp_path / "out")
    bundle = Bundle.open(tmp_path / "out")
    assert count(bundle, "matmul_int8") == 7
    assert "median layer" in bundle.comparison_note

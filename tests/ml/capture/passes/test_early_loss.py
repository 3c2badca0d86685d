"""A step drops its activations wherever its loss was traced, and trains to the same bits."""

import pytest
import torch
from torch import nn
from torch.nn import functional

from solvent.ml.capture.compile_file import capture_file
from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.frontends.recordings import from_recording
from solvent.ml.capture.passes.early_loss import with_early_loss
from solvent.ml.capture.stages import passes
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.hashing import compute_state_root
from solvent.ml.training.local import run_locally
from solvent.ml.training.updates import ACCUMULATED
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.vm.schedule import compute_schedule
from tests.ml.capture.batches.recorded import given, record
from tests.ml.capture.passes.padded_encoder import LENGTHS, Encoder, build_batch, compute_loss

ROWS = 512
WIDTH = 16
CUSTOM_STEP = """
import torch
from torch import nn

STEPS = 2
BATCH_SIZE = 512
DATA = {{"x": torch.randn(512, 16, generator=torch.Generator().manual_seed(0))}}

def build():
    model = nn.Sequential(*(layer for _ in range(9) for layer in (nn.Linear(16, 16), nn.Tanh())))
    return model, torch.optim.SGD(model.parameters(), lr=0.1)

def step(model, optimizer, x):
    errors = model(x) ** 2
    loss = errors.mean()
    optimizer.zero_grad()
    loss.backward()
    optimizer.step()
    return {reported}
"""


def compile_weighted(folder, weights, **settings):
    """Compile two updates of a deep network, each of batches with these weights."""
    torch.manual_seed(0)
    model = given(nn.Sequential(*(layer for _ in range(9) for layer in (nn.Linear(WIDTH, WIDTH), nn.Tanh()))))
    updates = [[({"x": torch.randn(ROWS, WIDTH)}, weight) for weight in weights] for _ in range(2)]
    optimizer = torch.optim.Adam(model.parameters())

    def loss(model, batch):
        return functional.mse_loss(model(batch["x"]), batch["x"])

    return compile_task(from_recording(record(updates), model, loss, optimizer, **settings), folder)


def measure_buffers(bundle):
    """Return the bytes of a step that drops its activations however few they are."""
    return compute_schedule(check_bytes(bundle.record.train), kept_bytes=0).size


def train(bundle):
    losses = []
    _, state = run_locally(bundle, 7, 1, lambda _, metrics: losses.append(metrics["loss"].tobytes()))
    return compute_state_root(state), losses


@pytest.mark.extended
@pytest.mark.parametrize("weights", [(0.5, 0.5), (0.5,)], ids=["accumulated", "weighted"])
def test_a_step_needs_the_buffers_of_a_plain_one_and_its_accumulators(tmp_path, weights):
    plain = compile_weighted(tmp_path / "plain", (1,), compare=False)
    bundle = compile_weighted(tmp_path / "weighted", weights)
    program = check_bytes(bundle.record.train)
    accumulators = sum(kind.bytes for name, _, kind in program.state if name.startswith(ACCUMULATED))
    allowed = 1.05 * measure_buffers(plain) + accumulators
    assert measure_buffers(bundle) <= allowed < measure_buffers(bundle.as_traced)
    assert bundle.compared_steps
    assert program.gas == check_bytes(bundle.as_traced.record.train).gas
    assert train(bundle) == train(bundle.as_traced)
    assert with_early_loss(program.program) == program.program
    assert plain.forms == [plain]


@pytest.mark.extended
@pytest.mark.thorough
@pytest.mark.parametrize("reported", ["2 * loss.detach()", "errors.detach().sqrt().mean()"], ids=["scalar", "tensors"])
def test_a_custom_step_may_compute_its_result_after_the_update(tmp_path, reported):
    bundles = []
    for name, result in (("plain", "loss"), ("late", reported)):
        file = tmp_path / f"{name}.py"
        file.write_text(CUSTOM_STEP.format(reported=result))
        capture_file(file, tmp_path / name)
        bundles.append(Bundle.open(tmp_path / name))
    plain, late = bundles
    assert measure_buffers(late) <= 1.05 * measure_buffers(plain) < measure_buffers(late.as_traced)
    assert train(late) == train(late.as_traced)


def stop_at_traced_order(monkeypatch):
    monkeypatch.setattr(passes, "PASSES", passes.PASSES[: passes.PASSES.index(passes.keep_traced_forms) + 1])


@pytest.mark.extended
def test_an_int8_program_is_found_in_its_traced_order(tmp_path, monkeypatch):
    monkeypatch.setattr("solvent.ml.training.precision.int8_programs.MAX_GAS_SHARE", 100)  # the layers are narrow
    bundle = compile_weighted(tmp_path / "today", (0.5, 0.5), matmul="int8", compare=False)
    stop_at_traced_order(monkeypatch)
    earlier = compile_weighted(tmp_path / "earlier", (0.5, 0.5), matmul="int8", compare=False)
    assert bundle.record != earlier.record == bundle.with_program(check_bytes(earlier.record.train).root).record
    assert train(bundle) == train(earlier)


@pytest.mark.extended
@pytest.mark.thorough
def test_an_encoder_has_both_orders_with_and_without_padding(tmp_path, monkeypatch):
    model = given(Encoder(dropout=0.1))
    updates = [[(build_batch(lengths), 1 / 3) for lengths in LENGTHS]] * 2
    config = from_recording(record(updates), model, compute_loss, torch.optim.SGD(model.parameters(), lr=0.1))
    bundle = compile_task(config, tmp_path / "today")
    stop_at_traced_order(monkeypatch)
    earlier = compile_task(config, tmp_path / "earlier")
    assert len({form.record.train for form in bundle.forms}) == 4
    found = bundle.with_program(check_bytes(earlier.record.train).root)
    assert found.record == earlier.record
    assert found.unpadding_note == bundle.unpadding_note != ""
    assert bundle.as_traced.record == earlier.as_traced.record == found.padded.record != bundle.padded.record
    assert bundle.padded.unpadded == bundle
    assert train(bundle) == train(earlier)

"""Frozen half-precision weights: captured without a float32 copy, and trained to the bits of their float32 model."""

from __future__ import annotations

import copy
import pickle
from pathlib import Path

import numpy as np
import pytest
import torch
from safetensors.torch import load_file, save_file
from torch import Tensor, nn, optim

from solvent.ml.capture.batches import short_batches
from solvent.ml.capture.compile_file import capture_file
from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.config import TrainingConfig
from solvent.ml.capture.frontends.objects import from_objects
from solvent.ml.capture.init.lazy_weights import LazyStorage, LazyWeight, find_stored
from solvent.ml.capture.user_step.float32_models import as_float32
from solvent.ml.capture.user_step.wrappers import FoundWrappers
from solvent.ml.capture.validate.comparison import DifferentTraining
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.datasets.data import DataMalformed, Dataset
from solvent.ml.training.local import outline, run_locally
from solvent.ml.training.precision.half_programs import NEARBY
from solvent.ml.training.tensor_files import write_model
from solvent.ml.training.tensors import ArtifactError
from solvent.runtime.pallets.tasks.programs import check_bytes

WORDS, WIDTH, LENGTH = 40, 24, 64
TOKENS = torch.arange(12 * LENGTH).view(12, LENGTH) ** 2 % 37
FROZEN = ("embedding.weight", "positions.weight", "norm.weight", "norm.bias", "base.weight")


class Adapted(nn.Module):
    """A frozen language model with tied embeddings, and a low-rank adapter."""

    def __init__(self, positions: int = LENGTH) -> None:
        super().__init__()
        self.embedding, self.positions = nn.Embedding(WORDS, WIDTH), nn.Embedding(positions, WIDTH)
        self.norm, self.base = nn.LayerNorm(WIDTH), nn.Linear(WIDTH, WIDTH, bias=False)
        self.requires_grad_(False)
        self.down, self.up = nn.Linear(WIDTH, 2, bias=False), nn.Linear(2, WIDTH, bias=False)

    def forward(self, tokens: Tensor, labels: Tensor) -> Tensor:
        x = self.embedding(tokens) + self.positions(torch.arange(tokens.shape[1]))
        x = self.base(self.norm(x + self.up(self.down(x)))).tanh()
        return nn.functional.cross_entropy((x @ self.embedding.weight.T).flatten(0, 1), labels.flatten())


def pretrained(dtype: torch.dtype, positions: int = LENGTH) -> Adapted:
    model = Adapted(positions)
    for place, (name, weight) in enumerate(model.named_parameters()):
        if not name.startswith("norm"):
            weight.data = torch.sin(torch.arange(weight.numel()) ** 1.5 + place).view(weight.shape) / 4
    return model.to(dtype)


def configure(model: nn.Module, tokens: Tensor = TOKENS, **settings: object) -> TrainingConfig:
    data = {"tokens": tokens, "labels": tokens.roll(-1, 1)}
    optimizer = optim.Adam(model.parameters(), lr=0.01)
    return from_objects(model, None, optimizer, data, steps=4, batch_size=4, validation=data, **settings)


def train(bundle: Bundle) -> tuple[bytes, dict[str, np.ndarray]]:
    return run_locally(bundle, 1, 1, lambda *_: None)


@pytest.mark.extended
@pytest.mark.parametrize(("dtype", "suffix"), [(torch.bfloat16, "bf16"), (torch.float16, "f16")])
def test_a_half_precision_model_trains_to_the_bits_of_its_float32_copy(
    dtype: torch.dtype, suffix: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    model = pretrained(dtype)
    before = {name: (weight, weight.data_ptr()) for name, weight in model.named_parameters()}
    wide = compile_task(configure(copy.deepcopy(model).float(), compare=False), tmp_path / "wide")
    monkeypatch.setattr(LazyStorage, "make_writable", lambda _: pytest.fail("a frozen weight was copied as float32"))
    half = compile_task(configure(model), tmp_path / "half")
    assert half.compared_steps == 4
    assert all(before[name] == (one, one.data_ptr()) and one.dtype == dtype for name, one in model.named_parameters())
    assert half.halves == {f"model.{name}": suffix for name in FROZEN}

    restored = half.with_halves({})
    assert (restored.record, restored.start_root) == (wide.record, wide.start_root)
    assert restored.with_halves(half.halves).record == half.record
    (root, wanted), (_, found) = train(wide), train(half)
    assert train(restored)[0] == root
    assert {x: y.tobytes() for x, y in half.export(found).items()} == {
        x: y.tobytes() for x, y in wide.export(wanted).items()
    }
    assert half.held_out_loss(found) == half.held_out_loss(wanted) == wide.held_out_loss(found)

    write_model(tmp_path / "model.safetensors", half.export_stored(found))
    saved = load_file(tmp_path / "model.safetensors")
    assert all(saved[name].dtype == dtype and torch.equal(saved[name], before[name][0]) for name in FROZEN)


@pytest.mark.extended
def test_a_weight_is_widened_shortly_before_each_reader_and_a_lookup_widens_no_table(tmp_path: Path) -> None:
    checked = check_bytes(compile_task(configure(pretrained(torch.bfloat16), compare=False), tmp_path).record.train)
    nodes, inputs = checked.program.nodes, checked.program.inputs
    widened = {checked.node_starts[at]: at for at, node in enumerate(nodes) if node.op == "widen_bf16"}
    names = [inputs[nodes[at].inputs[0]].name for at in widened.values()]
    assert names.count("model.base.weight:bf16") == 2
    assert "model.positions.weight:bf16" not in names
    assert [node.op for node in nodes].count("take_rows_bf16") == 2
    readers = [(at, widened[value]) for at, node in enumerate(nodes) for value in node.inputs if value in widened]
    assert max(reader - widening for reader, widening in readers) <= 2 * NEARBY


FILE = """
import torch
from safetensors.torch import load_file
from tests.ml.capture.test_half_weights import TOKENS, Adapted
DATA, BATCH_SIZE, STEPS, COMPARE = {{"tokens": TOKENS, "labels": TOKENS.roll(-1, 1)}}, 4, 4, {compare}
def build():
    {build}
    return model, torch.optim.Adam(model.parameters(), lr=0.01)
"""
ON_META = "with torch.device('meta'): model = Adapted().bfloat16()\n    "
LOADERS = {
    "copied": "model = Adapted().bfloat16(); model.load_state_dict(load_file(PATH))",
    "pickled": "model = Adapted().to(torch.bfloat16); model.load_state_dict(torch.load(PATH + '.pt'))",
    "assigned": ON_META + "model.load_state_dict(load_file(PATH), assign=True)",
    "cast as by transformers": ON_META
    + "model.load_state_dict({x: y.to('cpu', torch.float32) for x, y in load_file(PATH).items()}, assign=True)"
    + "; model = model.to(torch.bfloat16)",
}


def compile_file(folder: Path, build: str, compare: bool = False) -> Bundle:
    path = str(folder / "weights")
    save_file(weights := pretrained(torch.bfloat16).state_dict(), path)
    torch.save(weights, f"{path}.pt")
    (folder / "task.py").write_text(FILE.format(build=build.replace("PATH", repr(path)), compare=compare))
    capture_file(folder / "task.py", folder / "out")
    return Bundle.open(folder / "out")


@pytest.mark.extended
@pytest.mark.parametrize("loader", LOADERS)
def test_a_task_file_keeps_the_checkpoint_that_it_loads(loader: str, tmp_path: Path) -> None:
    loaded = compile_file(tmp_path, LOADERS[loader])
    live = compile_task(configure(pretrained(torch.bfloat16), compare=False), tmp_path / "live")
    assert (loaded.record.train, loaded.start_root) == (live.record.train, live.start_root)


@pytest.mark.extended
def test_a_float32_model_stays_float32_whatever_its_checkpoint_is(tmp_path: Path) -> None:
    assert not compile_file(tmp_path, "model = Adapted(); model.load_state_dict(load_file(PATH))").halves


@pytest.mark.extended
def test_a_model_on_the_meta_device_has_the_program_of_the_real_one_and_cannot_be_trained(tmp_path: Path) -> None:
    unknown = compile_file(tmp_path, ON_META, compare=True)
    live = compile_task(configure(pretrained(torch.bfloat16), compare=False), tmp_path / "live")
    assert (unknown.record.train, unknown.start_layout) == (live.record.train, live.start_layout)
    assert (unknown.compared_steps, outline(unknown).timed) == (0, False)
    with pytest.raises(ArtifactError, match="meta device"):
        train(unknown)


@pytest.fixture
def large(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the small model count as a large one."""
    monkeypatch.setattr(short_batches, "MAX_ACTIVATION_BYTES", 50_000)
    monkeypatch.setattr(short_batches, "LARGE_MODEL", 1)
    monkeypatch.setattr(short_batches, "TRIAL_TOKENS", LENGTH)


@pytest.mark.extended
@pytest.mark.usefixtures("large")
def test_a_large_step_is_compared_on_a_shorter_batch_which_the_note_names(tmp_path: Path) -> None:
    bundle = compile_task(configure(pretrained(torch.bfloat16)), tmp_path)
    assert bundle.compared_steps == 4
    assert "2 samples of 16 tokens; the task trains on 4 samples of 64 tokens" in bundle.comparison_note
    assert {one.shape for one in check_bytes(bundle.record.train).program.inputs if one.kind == "batch"} == {(4, 64)}


@pytest.mark.extended
@pytest.mark.usefixtures("large")
def test_a_shorter_batch_hides_neither_too_long_rows_nor_a_late_bad_token(tmp_path: Path) -> None:
    with pytest.raises(DifferentTraining, match="IndexError"):
        compile_task(configure(pretrained(torch.bfloat16, positions=48)), tmp_path)
    tokens = TOKENS.clone()
    tokens[7, 60] = WORDS
    with pytest.raises(DataMalformed, match=r"tokens\[7, 60\]"):
        compile_task(configure(pretrained(torch.bfloat16), tokens), tmp_path)


def test_rows_are_cut_where_they_have_labels() -> None:
    tokens = np.arange(20, dtype=np.int32).reshape(2, 10)
    labels = np.where((tokens % 10 > 4) & (tokens % 10 < 8), tokens, -100).astype(np.int32)
    short = short_batches.cut_rows(Dataset({"tokens": tokens, "labels": labels}), 3)
    assert short.fields["labels"].tolist() == [[5, 6, 7], [15, 16, 17]]


def test_a_lazy_weight_is_copied_only_when_it_is_written_and_its_views_follow() -> None:
    stored = torch.arange(24.0).bfloat16()[12:].view(3, 4)
    weight, wide = nn.Parameter(LazyWeight.of(stored), requires_grad=False), stored.float()
    column, before = weight.T[1], weight.clone()
    assert (weight.dtype, column.tolist()) == (torch.float32, [13, 17, 21])
    assert torch.equal(weight @ wide.T, wide @ wide.T)
    assert find_stored(copy.deepcopy(weight)) is not None
    assert torch.equal(pickle.loads(pickle.dumps(weight)), wide)
    weight.data[0].add_(0.001)
    assert (find_stored(weight), column[0]) == (None, wide[0, 1] + 0.001)
    assert torch.equal(stored.float(), wide)
    weight.copy_(before)
    assert weight.stored.data_ptr() == stored.data_ptr()
    weight.data = torch.ones(2)
    assert weight.numpy().tolist() == [1, 1]


def test_a_tensor_on_the_meta_device_may_be_larger_than_this_machines_memory() -> None:
    model = nn.Linear(1 << 17, 1 << 17, device="meta")
    with as_float32(model, FoundWrappers()) as has_weights:
        assert (has_weights, model.weight.shape, model.weight.is_meta) == (False, (1 << 17, 1 << 17), False)

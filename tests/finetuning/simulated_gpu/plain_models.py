"""`solvent.train` with a model, loss, optimizer and data on the GPU. `test_simulated_gpu.py` runs this."""

from __future__ import annotations

import io
from contextlib import nullcontext
from typing import Any

import pytest
import torch
from torch import Tensor, nn
from torch.nn import functional
from torch.utils.data import DataLoader, TensorDataset
from torchmetrics.classification import MulticlassAccuracy

import solvent
from solvent.ml.capture.user_step.devices import on_cpu
from solvent.runtime.errors import SolventError
from tests.finetuning.simulated_gpu.device import GPU
from tests.finetuning.simulated_gpu.placement import read_state, require_on_gpu
from tests.support.notebook import Notebook

pytestmark = pytest.mark.usefixtures("library_warnings", "elsewhere")


class Classifier(nn.Module):
    """Names its device in each of the usual ways."""

    def __init__(self, device: Any) -> None:
        super().__init__()
        self.layers = nn.Sequential(nn.Linear(6, 8, bias=False), nn.BatchNorm1d(8), nn.ReLU(), nn.Linear(8, 2))
        self.device = device
        self.scale = torch.linspace(1, 2, 6).to(device)
        self.to(device)

    def forward(self, x: Tensor) -> Tensor:
        shift = torch.arange(6, device=self.device) + torch.tensor([1.0], device=str(self.device))
        return self.layers(x.to(self.device) * self.scale + shift + torch.ones(6).to(self.scale))


class Noisy(TensorDataset):
    def __getitem__(self, row: int) -> tuple[Tensor, Tensor]:
        x, y = super().__getitem__(row)
        return x + torch.randn_like(x), y


def build(device: Any) -> tuple[Any, ...]:
    torch.manual_seed(0)
    data = torch.rand(36, 6).to(device), (torch.arange(36) % 2).to(device)
    model = Classifier(device)
    class_weights = torch.tensor([1.0, 2.0]).to(device)
    pruning_mask = (torch.arange(8) % 2).float().to(device)
    model.layers[3].weight.register_hook(lambda gradient: gradient * pruning_mask)

    def loss(logits: Tensor, labels: Tensor) -> Tensor:
        return functional.cross_entropy(logits, labels, weight=class_weights)

    return model, loss, torch.optim.Adam(model.parameters(), 0.01), data


def take_step(model: nn.Module, loss: Any, optimizer: torch.optim.Optimizer, data: Any) -> None:
    """Raises if any tensor is left on another device."""
    loss(model(data[0]), data[1]).backward()
    optimizer.step()


@pytest.mark.parametrize("kind", ["tensors", "shuffled", "recorded"])
def test_a_training_is_the_same_task_as_on_the_cpu(notebook: Notebook, kind: str) -> None:
    states = []
    for device in (GPU, "cpu"):
        model, loss, optimizer, data = build(device)
        source = data if kind == "tensors" else DataLoader(TensorDataset(*data), 8, shuffle=kind == "shuffled")
        accuracy = MulticlassAccuracy(2).to(device)
        metrics = {"balanced": accuracy, "weighted": loss}
        solvent.train(model, loss, optimizer, source, steps=5, validation=data, metrics=metrics, **notebook.terms)
        states.append(read_state(model))
        take_step(model, loss, optimizer, data)
        accuracy(model(data[0]), data[1])
    assert states[0] == states[1] != read_state(build("cpu")[0])
    assert len(notebook.tasks) == 1


@pytest.mark.parametrize("is_default_device", [False, True])
def test_calls_alternate_with_local_steps(notebook: Notebook, is_default_device: bool) -> None:
    with GPU if is_default_device else nullcontext():
        model, loss, optimizer, data = build(GPU)
        for folder in ("first", "second"):
            take_step(model, loss, optimizer, data)
            solvent.train(model, loss, optimizer, data, steps=3, advance=True, certify=folder, **notebook.terms)
            require_on_gpu(model, optimizer)
    assert {int(state["step"]) for state in optimizer.state.values()} == {8}


def test_a_capturable_optimizer_stays_so(notebook: Notebook) -> None:
    model, loss, _, data = build(GPU)
    optimizer = torch.optim.Adam(model.parameters(), capturable=True)
    solvent.train(model, loss, optimizer, data, steps=3, advance=True, **notebook.terms)
    assert optimizer.param_groups[0]["capturable"]
    assert {state["step"].device for state in optimizer.state.values()} == {GPU}


def test_data_that_is_augmented_on_the_gpu_is_paid_once(notebook: Notebook) -> None:
    for draws in (1, 2):
        model, loss, optimizer, data = build(GPU)
        torch.rand(draws, device=GPU)
        solvent.train(model, loss, optimizer, DataLoader(Noisy(*data), 6), steps=3, **notebook.terms)
    assert len(notebook.tasks) == 1


def test_a_refusal_leaves_everything_as_it_was(notebook: Notebook) -> None:
    model, loss, optimizer, data = build(GPU)
    take_step(model, loss, optimizer, data)
    before = read_state(model)

    def unsupported(logits: Tensor, labels: Tensor) -> Tensor:
        return loss(logits, labels) + torch.linalg.svdvals(logits).sum()

    with pytest.raises(SolventError, match="Cholesky is the only"):
        solvent.train(model, unsupported, optimizer, data, steps=3, advance=True, **notebook.terms)
    require_on_gpu(model, optimizer)
    assert read_state(model) == before
    take_step(model, loss, optimizer, data)


def test_weights_that_share_memory_are_refused_as_on_the_cpu(notebook: Notebook) -> None:
    model = nn.Sequential(nn.Linear(6, 6), nn.Linear(6, 6)).to(GPU)
    model[1].weight.data = model[0].weight.data.T
    optimizer = torch.optim.SGD(model.parameters(), 0.1)
    with pytest.raises(SolventError, match="shares its memory"):
        solvent.train(model, nn.CrossEntropyLoss(), optimizer, build(GPU)[-1], steps=3, **notebook.terms)


def test_tensors_get_their_own_memory_back_with_what_was_written() -> None:
    layer = nn.Linear(2, 2).to(GPU)
    view = layer.weight.detach()[1]
    with torch.inference_mode():
        constant = torch.ones(2, device=GPU)
    saved = io.BytesIO()
    torch.save(torch.ones(2, device=GPU), saved)
    saved.seek(0)
    with on_cpu(layer):
        layer.weight.data.copy_(constant.cuda() + torch.load(saved).to(0))
        layer.bias.data = torch.zeros(3, device="cuda:1")
        assert layer.weight.is_cpu
    require_on_gpu(layer)
    assert constant.device == GPU
    assert (view.tolist(), layer.bias.tolist()) == ([2, 2], [0, 0, 0])
    assert view.data_ptr() == layer.weight[1].data_ptr()

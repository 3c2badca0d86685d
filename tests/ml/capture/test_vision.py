"""Image models, captured whole, train as PyTorch trains them."""

from __future__ import annotations

import numpy as np
import pytest
import torch
from torch import Tensor, nn

from tests.ml.capture.image_models import CLASSES, Residual, images
from tests.ml.capture.training import train_both


def follow(model: nn.Module, steps: int = 4) -> None:
    """Train both ways with SGD and compare everything, buffers too."""
    optimizer = torch.optim.SGD(model.parameters(), lr=0.05, momentum=0.9)
    train_both(model, optimizer, nn.CrossEntropyLoss(), images(), steps=steps).assert_close(2e-3, 2e-5)


@pytest.mark.extended
def test_a_lenet_trains_as_in_pytorch() -> None:
    torch.manual_seed(4)
    body = nn.Conv2d(3, 6, 3, padding=1), nn.ReLU(), nn.MaxPool2d(2), nn.Conv2d(6, 8, 3), nn.Tanh(), nn.AvgPool2d(2)
    follow(nn.Sequential(*body, nn.Flatten(), nn.Linear(8, CLASSES)))


@pytest.mark.extended
def test_a_resnet_trains_as_in_pytorch() -> None:
    torch.manual_seed(4)
    first = nn.Conv2d(3, 4, 3, 1, 1), nn.BatchNorm2d(4), nn.ReLU()
    blocks = Residual(4, 6, 2), Residual(6, 6, 1), nn.AdaptiveAvgPool2d(1)
    follow(nn.Sequential(*first, *blocks, nn.Flatten(), nn.Linear(6, CLASSES)))


class VisionTransformer(nn.Module):
    """Patches, positions, two encoder layers, and the mean of all places (Dosovitskiy et al. 2021)."""

    def __init__(self) -> None:
        super().__init__()
        self.patches = nn.Conv2d(3, 12, 2, stride=2)
        self.place = nn.Parameter(torch.zeros(1, 16, 12))
        layer = [
            nn.TransformerEncoderLayer(12, 3, 24, 0.0, "gelu", batch_first=True, norm_first=True) for _ in range(2)
        ]
        self.layers = nn.Sequential(*layer)
        self.output = nn.Linear(12, CLASSES)

    def forward(self, x: Tensor) -> Tensor:
        return self.output(self.layers(self.patches(x).flatten(2).transpose(1, 2) + self.place).mean(dim=1))


@pytest.mark.extended
def test_a_vision_transformer_trains_as_in_pytorch() -> None:
    torch.manual_seed(7)
    follow(VisionTransformer(), steps=3)


def test_dropout_drops_the_given_fraction_and_scales_the_rest() -> None:
    model = nn.Sequential(nn.Flatten(), nn.Dropout(0.25), nn.Linear(192, CLASSES))
    optimizer = torch.optim.SGD(model.parameters(), lr=0.0)
    trained = train_both(model, optimizer, nn.CrossEntropyLoss(), images(), steps=30)
    assert len(set(trained.ours)) == 30, "every step draws anew"
    assert abs(np.mean(trained.ours) - np.mean(trained.theirs)) < 0.1
    assert [source.kind for source in trained.task.train.inputs].count("key") == 1
    assert "key" not in [source.kind for source in trained.task.evaluation.inputs]

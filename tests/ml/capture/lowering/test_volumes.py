"""3D pooling and image resampling, compared with PyTorch in float64 as in
`test_coverage`."""

from __future__ import annotations

import pytest
import torch
from torch import Tensor, nn
from torch.nn import functional

from tests.ml.capture.double import Double
from tests.ml.capture.lowering.layer_cases import BOUND, STEPS, Apply, Build, images, on_images

VOLUMES: dict[str, nn.Module] = {
    "max pool": nn.MaxPool3d(2),
    "max pool with stride and padding": nn.MaxPool3d((3, 2, 3), stride=(1, 2, 2), padding=(1, 0, 1)),
    "max pool of zeros": nn.Sequential(nn.ReLU(), nn.MaxPool3d((2, 3, 3), stride=1)),
    "max pool in ceil mode": nn.MaxPool3d(2, ceil_mode=True),
    "average pool": nn.AvgPool3d(2),
    "average pool with stride and padding": nn.AvgPool3d((3, 2, 3), (1, 2, 2), (1, 0, 1), count_include_pad=False),
    "average pool in ceil mode": nn.AvgPool3d(2, ceil_mode=True),
    "average pool with a divisor": nn.AvgPool3d(2, divisor_override=5),
    "adaptive average pool": nn.AdaptiveAvgPool3d((2, 3, 4)),
    "adaptive average pool to one": nn.AdaptiveAvgPool3d(1),
    "adaptive max pool": nn.AdaptiveMaxPool3d((2, 4, 1)),
    "uneven adaptive max pool": nn.AdaptiveMaxPool3d((3, 3, 3)),
}


class Chosen(nn.Module):
    """The numbers of the largest elements, too."""

    def forward(self, x: Tensor) -> Tensor:
        values, places = functional.max_pool3d(x, 2, return_indices=True)
        return values + x.flatten(2).gather(2, places.flatten(2)).view_as(values) + places.to(x.dtype) * 0.01


class Moved(nn.Module):
    """A spatial transformer (Jaderberg et al. 2015): pictures turned as a network wants it."""

    def __init__(self, is_flat: bool = True, **options: object) -> None:
        super().__init__()
        self.rank, self.options = 2 if is_flat else 3, options
        self.turn = nn.Linear(SIDE * SIDE * 4, self.rank * (self.rank + 1))

    def forward(self, x: Tensor) -> Tensor:
        x = x if self.rank == 2 else x.unflatten(1, (2, 2))
        aligned = bool(self.options.get("align_corners", False))
        shape = (-1, self.rank, self.rank + 1)
        turns = torch.eye(self.rank, self.rank + 1, dtype=x.dtype) * 1.1 + self.turn(x.flatten(1)).view(shape) * 0.1
        grid = functional.affine_grid(turns, x.shape, align_corners=aligned)  # type: ignore[arg-type]
        return functional.grid_sample(x, grid, **{"align_corners": False, **self.options})  # type: ignore[arg-type]


def spots(x: Tensor) -> Tensor:
    """12 places, some of them beyond the edges."""
    grid = torch.linspace(-1.3, 1.2, 24, dtype=x.dtype).view(1, 3, 4, 2).expand(len(x), -1, -1, -1)
    return functional.grid_sample(x, grid, align_corners=False)


SIDE = 8


def moved(is_flat: bool = True, **options: object) -> Build:
    return lambda: on_images(nn.Conv2d(3, 4, 2), Moved(is_flat, **options))


CASES: dict[str, Build] = {
    **{
        name: lambda layer=layer: on_images(nn.Conv2d(3, 8, 4), nn.Unflatten(1, (2, 4)), layer)
        for name, layer in VOLUMES.items()
    },
    "transposed convolutions": lambda: on_images(
        nn.Conv2d(3, 8, 4),
        nn.Unflatten(1, (2, 4)),
        nn.ConvTranspose3d(2, 4, 3, (1, 2, 2), (1, 0, 1), (0, 1, 0), groups=2, dilation=(1, 1, 2)),
    ),
    "places of the largest": lambda: on_images(nn.Conv2d(3, 8, 4), nn.Unflatten(1, (2, 4)), Chosen()),
    "grid_sample": moved(),
    "grid_sample with aligned corners": moved(align_corners=True),
    "grid_sample with edges": moved(padding_mode="border"),
    "grid_sample with mirrors": moved(padding_mode="reflection"),
    "grid_sample with aligned mirrors": moved(padding_mode="reflection", align_corners=True),
    "nearest grid_sample": moved(mode="nearest"),
    "bicubic grid_sample": moved(mode="bicubic"),
    "bicubic grid_sample with mirrors": moved(mode="bicubic", padding_mode="reflection"),
    "grid_sample of volumes": moved(False),
    "grid_sample of volumes with edges": moved(False, padding_mode="border", align_corners=True),
    "a fixed grid": lambda: on_images(nn.Conv2d(3, 4, 2), Apply(spots)),
}


@pytest.mark.extended(except_cases=["max pool", "average pool in ceil mode", "grid_sample with aligned corners"])
@pytest.mark.thorough(
    except_cases=[
        "max pool",
        "average pool in ceil mode",
        "grid_sample with aligned corners",
        "transposed convolutions",
        "grid_sample of volumes",
    ]
)
@pytest.mark.parametrize("name", CASES)
def test_volumes_and_grids_train_as_in_double_precision(name: str) -> None:
    torch.manual_seed(4)
    error, where = Double(CASES[name](), nn.CrossEntropyLoss(), images()).train(STEPS).worst
    assert error < BOUND, (where, error)

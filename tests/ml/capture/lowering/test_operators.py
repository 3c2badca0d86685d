"""Operators that public models call, trained exactly and compared with PyTorch in float64, as in `test_coverage`."""

from __future__ import annotations

import pytest
import torch
from torch import Tensor, nn
from torch.nn import functional

from tests.ml.capture.double import Double
from tests.ml.capture.lowering.layer_cases import BOUND, STEPS, WIDTH, Apply, Build, between, images, on_images, vectors


def waves(x: Tensor) -> Tensor:
    """A filter in the frequencies, as in GFNet (Rao et al. 2021)."""
    found = torch.fft.rfft2(x.unflatten(1, (3, 4)), norm="ortho")
    return torch.fft.irfft2(found * (1.5 + 0.5j), s=(3, 4), norm="ortho").flatten(1) + x


def turned(x: Tensor) -> Tensor:
    """Rotary positions by complex numbers, as in Llama 4."""
    angle = torch.polar(torch.ones(WIDTH // 2, dtype=x.dtype), torch.arange(WIDTH // 2).to(x.dtype))
    pairs = torch.view_as_complex(x.unflatten(1, (-1, 2)).contiguous()) * angle
    return torch.view_as_real(pairs).flatten(1) + pairs.abs().repeat(1, 2)


def extremes(x: Tensor) -> Tensor:
    """Integers that f32 does not hold."""
    places = torch.arange(WIDTH) * 178_956_971 - 1_073_741_824
    wide = places.expand(x.shape) + x.argmax(1, keepdim=True)
    near = torch.minimum(wide.amax(1) - wide.max(), wide.amin(1) - wide.min()).clamp(-3, 9)
    return x * (wide.argmax(1, keepdim=True) - wide.argmin(1, keepdim=True)) * 0.1 + near.unsqueeze(1)


def put(x: Tensor) -> Tensor:
    """Also to one place twice, to a mask, and to a part of the rows."""
    y, places = x.clone(), torch.arange(WIDTH) // 2 * 2
    y[:, places[:5]] = x[:, :5].sin()
    y[places[:3]] = x[3:6] * 0.5
    y[x > 1] = 1.5
    y = y.index_copy(1, torch.tensor([7, 9]), x[:, :2])
    return y.scatter(1, (places[:3] + 1).expand(5, 3), x[:5, 2:5]) + x


def whole(x: Tensor) -> Tensor:
    """-7 / 2, which is -4 or -3, and halves, which are rounded to even ones."""
    places = torch.arange(WIDTH) - 7
    parts = [torch.div(places, 2, rounding_mode=mode).to(x.dtype) for mode in ("floor", "trunc")]
    return (
        x * (parts[0] - parts[1])
        + torch.round(places.to(x.dtype) / 2) * 0.1
        + torch.div(x.detach(), 0.3, rounding_mode="floor")
    )


def conditions(x: Tensor) -> Tensor:
    large, places = x > 1, torch.arange(WIDTH) % 3
    kept = large.any(1, keepdim=True) & ~(x > -2).all(0) | torch.logical_and(places, places - 1) ^ large.any()
    return torch.where(kept, x, x * 0.5) + large.all()


def solved(x: Tensor) -> Tensor:
    """From both sides, with ones on the diagonal and without."""
    matrix = x[:, :8] * 0.2 + 2 * torch.eye(8, dtype=x.dtype)
    below = torch.linalg.solve_triangular(matrix.tril(), x, upper=False)
    above = torch.linalg.solve_triangular(matrix.triu(), x.t() * 0.3, upper=True, left=False).t()
    return below + above + torch.linalg.solve_triangular(matrix * 0.2, x, upper=False, unitriangular=True) * 0.3


def defined(x: Tensor) -> Tensor:
    """What PyTorch says in simpler operators, where no rule is of our own."""
    found = functional.glu(x.repeat(1, 2)) + functional.softshrink(x) * functional.hardshrink(x, 0.3)
    return found + functional.threshold(x, 0.2, 0.1) + x.std(1, keepdim=True) + torch.logit(x.sigmoid(), 1e-3) * 0.1


def diagonals(x: Tensor) -> Tensor:
    square, y = x[:, :8], x.clone()
    y.diagonal(2).mul_(0.5)
    return y + torch.diag_embed(x[0, :11], 1)[:8] + square.diagonal(-1).sum() + square.trace() * 0.1


def placed(x: Tensor) -> Tensor:
    bounds = torch.tensor([-1.0, 0.0, 0.5, 2.0], dtype=x.dtype)
    return x * (torch.bucketize(x, bounds) + torch.searchsorted(bounds, bounds[:3], right=True).sum()).to(x.dtype) * 0.1


def apart(x: Tensor) -> Tensor:
    """x[i, :, j] has the indices' dimension first."""
    cube, places = x.unflatten(1, (3, 4)), torch.arange(8)
    return x + cube[places, :, places % 4].repeat(1, 4)


LAYERS: dict[str, Build] = {
    "the real part of a Fourier transform": lambda: between(Apply(lambda x: torch.fft.fft(x).real * 0.2)),
    "Fourier transforms of two dimensions": lambda: between(Apply(lambda x: torch.fft.fftn(x, dim=(0, 1)).imag * 0.1)),
    "a filter of frequencies": lambda: between(Apply(waves)),
    "complex numbers": lambda: between(Apply(turned)),
    "extremes of integers": lambda: between(Apply(extremes)),
    "the smallest": lambda: between(Apply(lambda x: x - x.min(1, keepdim=True)[0] * x.min() * 0.1)),
    "a count in whole fractions": lambda: between(
        Apply(lambda x: x * torch.arange(WIDTH, 0, -1.0, dtype=torch.int64).to(x.dtype) * 0.1)
    ),
    "assignments by index": lambda: between(Apply(put)),
    "divisions and roundings": lambda: between(Apply(whole)),
    "padding with a number": lambda: between(Apply(lambda x: functional.pad(x, (2, 1), value=0.5)[:, :WIDTH] * x)),
    "sorting": lambda: between(Apply(lambda x: x.sort(1, True)[0] * 0.5 + x.gather(1, x.sort(0)[1]) + x.sort(0)[0])),
    "windows": lambda: between(Apply(lambda x: x.unfold(1, 5, 2).sin().sum(1).repeat(1, 3)[:, :WIDTH] + x)),
    "cumulative products": lambda: between(Apply(lambda x: (x * 0.1 + 1.1).cumprod(1) * 0.5)),
    "conditions on several": lambda: between(Apply(conditions)),
    "triangular systems": lambda: between(Apply(solved)),
    "rolling": lambda: between(Apply(lambda x: x.roll(5) * 0.5 + x.roll((-1, 3), (0, 1)).sin())),
    "PyTorch's own definitions": lambda: between(Apply(defined)),
    "diagonals": lambda: between(Apply(diagonals)),
    "norms of any order and products": lambda: between(
        Apply(lambda x: x / x.norm(3, 1, keepdim=True) * (x * 0.1 + 1).prod(1, keepdim=True) + (x[:3] * 0.1 + 1).prod())
    ),
    "distances of all pairs": lambda: between(
        Apply(lambda x: (torch.cdist(x, x.flip(1)) + torch.cdist(x, x * 2, 1)) @ x)
    ),
    "places in an order": lambda: between(Apply(placed)),
    "indices on dimensions apart": lambda: between(Apply(apart)),
    "hyperbolic functions": lambda: between(
        Apply(lambda x: (x * 0.3).sinh() + (x * 0.3).cosh() + (x / 9).tan() + x.erfc())
    ),
    "powers of tensors": lambda: between(
        Apply(lambda x: (x.abs() + 0.1) ** x.tanh() + torch.pow(torch.tensor(0.5), torch.arange(WIDTH).to(x.dtype)))
    ),
}
IMAGES: dict[str, Build] = {
    "unfold and fold": lambda: on_images(
        nn.Conv2d(3, 4, 2), nn.Unfold(3, 1, 1, 2), Apply(lambda x: x.sin()), nn.Fold(8, 3, 1, 1, 2)
    ),
    **{
        f"{name} resizing": lambda options=options: on_images(
            nn.Conv2d(3, 4, 2), Apply(lambda x: functional.interpolate(x, **options))
        )
        for name, options in {
            "nearest": {"size": (11, 5)},
            "nearest, by a factor,": {"scale_factor": 1.6},
            "bicubic": {"size": (11, 5), "mode": "bicubic"},
            "bicubic, with aligned corners,": {"size": (13, 7), "mode": "bicubic", "align_corners": True},
            "smooth bicubic": {"size": (5, 11), "mode": "bicubic", "antialias": True},
            "smooth bilinear": {"size": (3, 5), "mode": "bilinear", "antialias": True},
        }.items()
    },
    "padding by mirrors and edges": lambda: on_images(
        nn.Conv2d(3, 4, 2), nn.ReflectionPad2d(2), nn.ReplicationPad2d((1, 2, 0, 1)), nn.CircularPad2d(1)
    ),
    "resizing of one dimension": lambda: on_images(
        nn.Conv2d(3, 4, 6),
        nn.Flatten(2),
        nn.Upsample(11, mode="linear"),
        nn.Upsample(13),
        nn.Upsample(9, mode="nearest-exact"),
    ),
    "resizing of three dimensions": lambda: on_images(
        nn.Conv2d(3, 2, 4),
        nn.Unflatten(1, (1, 2)),
        nn.Upsample(scale_factor=1.5, mode="trilinear"),
        nn.Upsample((2, 5, 9)),
    ),
    "pixel shuffle": lambda: on_images(nn.Conv2d(3, 8, 2), nn.PixelShuffle(2), nn.PixelUnshuffle(4)),
    "unfold of apart elements": lambda: on_images(nn.Conv2d(3, 4, 2), nn.Unfold((2, 3), (2, 1), 0, (1, 3))),
}


@pytest.mark.extended(except_cases=["the real part of a Fourier transform"])
@pytest.mark.thorough(
    except_cases=[
        "the real part of a Fourier transform",
        "complex numbers",
        "assignments by index",
        "sorting",
        "bicubic resizing",
        "unfold and fold",
    ]
)
@pytest.mark.parametrize("name", [*LAYERS, *IMAGES])
def test_operators_of_public_models_train_as_in_double_precision(name: str) -> None:
    torch.manual_seed(4)
    model, data = (LAYERS[name](), vectors()) if name in LAYERS else (IMAGES[name](), images())
    error, where = Double(model, nn.CrossEntropyLoss(), data).train(STEPS).worst
    assert error < BOUND, (where, error)

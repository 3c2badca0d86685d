"""Functions that look at numbers, or have no operator of their own here, compared with PyTorch in float64 as in
`test_coverage`."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest
import torch
from torch import Tensor, nn
from torch.distributions import Categorical, Normal, kl_divergence
from torch.nn import functional

from solvent.ml.capture.compile_file import capture_file
from solvent.ml.capture.decompose.decompositions import MAX_HALVINGS, matrix_exponential
from solvent.ml.training.bundle import Bundle
from tests.ml.capture.double import Double
from tests.ml.capture.lowering.layer_cases import (
    BOUND,
    LETTERS,
    STEPS,
    WIDTH,
    Apply,
    Loss,
    OnTokens,
    between,
    sentences,
    vectors,
)


class Product(nn.Module):
    """A bilinear layer on halves of its input."""

    def __init__(self) -> None:
        super().__init__()
        self.layer = nn.Bilinear(WIDTH // 2, WIDTH // 2, WIDTH)

    def forward(self, x: Tensor) -> Tensor:
        found: Tensor = self.layer(*x.chunk(2, 1))
        return found


def arcs(x: Tensor) -> Tensor:
    small = x.tanh() * 0.9
    parts = [torch.atan(x * 3), torch.asin(small), torch.acos(small), torch.atan2(x, x.flip(1) + 0.1)]
    parts += [torch.asinh(x * 3), torch.acosh(x.abs() + 1.1), torch.atanh(small), torch.hypot(x, small)]
    return torch.stack(parts).sum(0) + torch.copysign(x, x.flip(1).detach())


def middles(x: Tensor) -> Tensor:
    return x * x.median(1, keepdim=True)[0] + x.kthvalue(3, 0)[0] + x.median() + x.quantile(0.3, 1, keepdim=True)


def measures(x: Tensor) -> Tensor:
    """What a variational autoencoder and a policy ask of distributions."""
    found = Normal(x, x.abs() + 0.3)
    apart = kl_divergence(found, Normal(0.0, 1.0)).mean(1, keepdim=True)
    return x + apart * Categorical(logits=x).entropy().unsqueeze(1) + found.log_prob(x.detach() * 0.5) * 0.1


def pairs(x: Tensor) -> Tensor:
    """Products of all pairs of features, as recommender systems have them (Naumov et al. 2019)."""
    features = x.unflatten(1, (4, 3))
    row, column = torch.tril_indices(4, 4, -1)
    found = (features @ features.mT)[:, row, column]
    return torch.cat([found, x[:, 6:]], 1) + functional.pdist(x).mean()


def gammas(x: Tensor) -> Tensor:
    """The gamma function and its derivatives, near 1 and far out."""
    return torch.lgamma(x.abs() * 3 + 0.4) + torch.lgamma(x.square() * 40 + 0.6) * 0.01 + torch.digamma(x.exp() + 0.4)


def stft_round_trip(x: Tensor) -> Tensor:
    """A spectrum that is changed, and heard again."""
    window = torch.hann_window(8, dtype=x.dtype)
    found = torch.stft(x.repeat(1, 3), 8, 2, window=window, return_complex=True)
    return x + torch.istft(found * found.abs().tanh(), 8, 2, window=window, length=WIDTH)


def one_by_one(x: Tensor) -> Tensor:
    """Pools of single samples."""
    planes = x.view(-1, 3, 4)
    return (
        x
        + torch.stack([functional.max_pool1d(one, 2).mean() + functional.avg_pool1d(one, 3).amax() for one in planes])[
            :, None
        ]
    )


FUNCTIONS: dict[str, Callable[[Tensor], Tensor]] = {
    "pairs of features": pairs,
    "inverse functions": arcs,
    "medians and quantiles": middles,
    "distributions": measures,
    "gamma functions": gammas,
    "an inverse short-time Fourier transform": stft_round_trip,
    "pools without a batch": one_by_one,
    "an exponential of matrices": lambda x: (
        x @ torch.matrix_exp(x[:8].T @ x[:8] * 0.1 - torch.eye(WIDTH, dtype=x.dtype)) * 0.1
    ),
}


def speech(**options: object) -> Loss:
    """Labels [N, 2] of logits [N, T, C]; the last steps of some samples do not count."""

    def loss(logits: Tensor, target: Tensor) -> Tensor:
        log_probabilities, lengths = logits.log_softmax(2).transpose(0, 1), 5 + target[:, 0] % 2
        labels = (
            target[:, :2].clamp(1, LETTERS - 2)
            if options.get("reduction") != "sum"
            else target[:, :2].clamp(1, LETTERS - 2).flatten()
        )
        return functional.ctc_loss(log_probabilities, labels, lengths, torch.full_like(lengths, 2), **options)  # type: ignore[arg-type]

    return loss


def picked_speech(logits: Tensor, target: Tensor) -> Tensor:
    """Those labels that a mask selects, one sample's after another's, as `transformers` has them."""
    labels, is_label = target.clamp(1, LETTERS - 2), target % 3 != 0
    log_probabilities, lengths = logits.log_softmax(2).transpose(0, 1), torch.full((len(target),), logits.shape[1])
    return functional.ctc_loss(
        log_probabilities, labels.masked_select(is_label), lengths, is_label.sum(1), zero_infinity=True
    )


LOSSES: dict[str, Loss] = {
    "Gaussian likelihood": lambda x, y: functional.gaussian_nll_loss(x[:, 0], y.to(x.dtype), x[:, 1].exp()),
    "margins of several classes": lambda x, y: functional.multi_margin_loss(x, y, p=2, margin=0.7),
}


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["distributions", "inverse functions", "a bilinear layer"])
@pytest.mark.parametrize("name", [*FUNCTIONS, *LOSSES, "a bilinear layer"])
def test_functions_train_as_in_double_precision(name: str) -> None:
    torch.manual_seed(4)
    middle = Apply(FUNCTIONS[name]) if name in FUNCTIONS else Product() if name == "a bilinear layer" else nn.Tanh()
    error, where = Double(between(middle), LOSSES.get(name, nn.CrossEntropyLoss()), vectors()).train(STEPS).worst
    assert error < BOUND, (where, error)


@pytest.mark.extended
@pytest.mark.parametrize(
    "function",
    [lambda x: functional.softplus(x - 20).log() / 20, lambda x: (x - 20).sinh() * 1e-9 + (x + 20).sinh() * 1e-9],
    ids=["softplus", "sinh"],
)
def test_functions_keep_their_digits_far_from_zero(function: Callable[[Tensor], Tensor]) -> None:
    torch.manual_seed(4)
    error, where = Double(between(Apply(function)), nn.CrossEntropyLoss(), vectors()).train(1).worst
    assert error < BOUND, (where, error)


def test_a_matrix_exponential_follows_the_norm_of_each_matrix_in_a_batch() -> None:
    sizes = torch.tensor([0, 0.01, 1, 16, 64, 1000]).view(-1, 1, 1)
    rotation, decay = torch.tensor([[0.0, -1], [1, 0]]), torch.tensor([[-1.0, 1], [0.5, -0.5]])
    matrices = torch.cat([sizes * rotation, sizes * decay])
    error = matrix_exponential(matrices) - torch.matrix_exp(matrices.double())
    assert (error.abs() <= 4e-7 * sizes.repeat(2, 1, 1).clamp(min=1)).all()
    assert matrix_exponential(2.0 ** (MAX_HALVINGS + 1) * rotation).isnan().all()


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["options0"])
@pytest.mark.parametrize("options", [{}, {"reduction": "sum"}, {"zero_infinity": True, "blank": LETTERS - 1}])
def test_a_speech_model_trains_as_in_double_precision(options: dict[str, object]) -> None:
    torch.manual_seed(4)
    error, where = Double(OnTokens(nn.Tanh()), speech(**options), sentences()).train(STEPS).worst
    assert error < BOUND, (where, error)


@pytest.mark.extended
@pytest.mark.thorough
def test_speech_may_have_labels_that_a_mask_selects() -> None:
    torch.manual_seed(4)
    error, where = Double(OnTokens(nn.Tanh()), picked_speech, sentences()).train(STEPS).worst
    assert error < BOUND, (where, error)


DRAWS = """
import numpy as np
import torch
from torch import nn, optim
from torch.distributions import Beta, Categorical, Gamma, Normal

BATCH_SIZE, STEPS = 8, 20

def DATA():
    rng = np.random.default_rng(0)
    return {{"x": rng.random((64, 12), dtype=np.float32), "label": rng.integers(0, 4, 64, dtype=np.int32)}}, None

class Net(nn.Module):
    def __init__(self):
        super().__init__()
        self.body, self.head = nn.Linear(12, 12), nn.Linear(12, 4)

    def forward(self, x):
        x = self.body(x)
        return self.head(x * ({draw} if self.training else 1.0))

def build():
    model = Net()
    return model, nn.CrossEntropyLoss(), optim.SGD(model.parameters(), 0.1)
"""


@pytest.mark.extended(except_cases=["Normal(x, x.abs() + 0.1).rsample()"])
@pytest.mark.thorough(
    except_cases=["Normal(x, x.abs() + 0.1).rsample()", "Categorical(logits=x).sample().unsqueeze(1)"]
)
@pytest.mark.parametrize(
    "draw",
    [
        "torch.bernoulli(x.detach().sigmoid())",
        "torch.multinomial(x.detach().softmax(1), 5, replacement=True).float().mean(1, keepdim=True)",
        "Categorical(logits=x).sample().unsqueeze(1)",
        "Normal(x, x.abs() + 0.1).sample()",
        "Normal(x, x.abs() + 0.1).rsample()",
        "torch.normal(x.detach(), 0.5)",
        "Beta(0.4, 0.4).sample((8, 1))",
        "Gamma(x.exp(), 2.0).sample()",
    ],
)
def test_sampling_from_computed_distributions_passes_the_comparison_with_pytorch(draw: str, tmp_path: Path) -> None:
    file = tmp_path / "mine.py"
    file.write_text(DRAWS.format(draw=draw))
    capture_file(file, tmp_path / "out")
    assert Bundle.open(tmp_path / "out").compared_steps == 5

"""Weights that are one random draw are redrawn; all others start as the submitter's `build` leaves them."""

from __future__ import annotations

import copy
import io
import pickle
from collections.abc import Callable, Mapping

import numpy as np
import pytest
import torch
from torch import Tensor, nn
from torch.nn.utils.parametrizations import spectral_norm, weight_norm

from solvent.ml.capture.init.distributions import Draw
from solvent.ml.capture.init.initializers import UnsupportedInitialiser, choose_init
from solvent.ml.capture.init.provenance import noting_origins
from solvent.ml.capture.initial import Normal, Uniform
from solvent.ml.capture.trace.standard_step import CapturedTask, capture_task
from solvent.ml.exact.executor import Executor
from solvent.ml.training.job import standalone_job
from solvent.ml.training.weights.start_weights import describe_weights
from solvent.runtime.vm.check import check_program
from solvent.runtime.vm.job import Field

Build = Callable[[], nn.Module]


def tensors_of(model: nn.Module) -> dict[str, Tensor]:
    return {**dict(model.named_parameters()), **dict(model.named_buffers())}


def built(build: Build) -> nn.Module:
    """A model that is built as that of a task file is."""
    with noting_origins():
        return build()


def uploaded(model: nn.Module, given: Mapping[str, Draw] | None = None) -> set[str]:
    return set(choose_init(model, tensors_of(model), given or {}, tensors_of(model)).brought)


def changed(change: Callable[[Tensor], object], layer: nn.Module | None = None) -> Build:
    """A layer of which somebody changes the weight after it was drawn."""

    def build() -> nn.Module:
        made = layer or nn.Linear(40, 30)
        with torch.no_grad():
            change(made.weight)
        return made

    return build


DRAWN: dict[str, Build] = {
    "PyTorch's defaults": lambda: nn.Sequential(nn.Conv2d(3, 20, 5), nn.Linear(40, 30), nn.GRU(20, 20)),
    "a transposed convolution": lambda: nn.ConvTranspose2d(20, 3, 5),
    "Kaiming's draw": changed(nn.init.kaiming_normal_),
    "a normal draw that is cut where no number is": changed(lambda weight: nn.init.trunc_normal_(weight, std=0.02)),
    "a draw that is scaled": changed(lambda weight: weight.normal_().mul_(0.02)),
    "a draw over a quotient": changed(lambda weight: weight.set_(torch.randn(30, 40) / 6)),
    "a padding row": lambda: nn.Embedding(50, 30, padding_idx=3),
    "constants beside it": lambda: nn.Sequential(nn.Linear(40, 30), nn.BatchNorm1d(30), nn.LayerNorm(30)),
}
OWN: dict[str, Build] = {
    "an orthogonal matrix": changed(nn.init.orthogonal_),
    "a truncated draw": changed(lambda weight: nn.init.trunc_normal_(weight, std=1.0, a=-1.0, b=1.0)),
    "a checkpoint": changed(lambda weight: weight.copy_(torch.rand(30, 40))),
    "numbers from NumPy": changed(lambda weight: weight.set_(torch.from_numpy(np.linspace(-9, 9, 1200, dtype="<f4")))),
    "a pretrained row": changed(lambda weight: weight[7].copy_(torch.ones(40))),
    "a zeroed column": changed(lambda weight: weight[:, 7].zero_()),
    "a zero, and then a factor": changed(lambda weight: (weight[3, 7].zero_(), weight.mul_(0.5))),
    "gates that are drawn one by one": changed(
        lambda weight: [nn.init.xavier_uniform_(one) for one in weight.chunk(3)]
    ),
    "a step of training": changed(lambda weight: torch._foreach_add_([weight], [torch.rand(30, 40) / 100])),
    "a write through NumPy": changed(lambda weight: weight.detach().numpy().__imul__(0.9999)),
    "a table of positions": changed(lambda weight: weight.copy_(torch.linspace(0, 9, 1200).sin().view(30, 40))),
}


@pytest.mark.parametrize("name", DRAWN)
def test_one_draw_of_a_whole_tensor_is_redrawn(name: str) -> None:
    assert uploaded(built(DRAWN[name])) == set()


@pytest.mark.parametrize("name", OWN)
def test_any_other_last_write_is_kept(name: str) -> None:
    assert uploaded(built(OWN[name])) == {"weight"}


@pytest.mark.parametrize("notes", [built, lambda build: build()], ids=["seen", "built before"])
def test_a_zero_that_was_drawn_is_no_write(notes: Callable[[Build], nn.Module]) -> None:
    torch.manual_seed(1965)
    model = notes(lambda: nn.Linear(40, 30))
    assert (model.weight == 0).any()
    assert uploaded(model) == set()


def test_a_draw_is_kept_if_other_weights_were_derived_from_it() -> None:
    kept = uploaded(built(lambda: nn.Sequential(spectral_norm(nn.Linear(40, 30)), nn.Linear(30, 30))))
    assert kept == {f"0.parametrizations.weight.{one}" for one in ("original", "0._u", "0._v")}
    kept = uploaded(built(lambda: weight_norm(nn.Linear(40, 30))))
    assert kept == {f"parametrizations.weight.original{one}" for one in (0, 1)}

    def follow() -> nn.Module:
        pair = nn.ModuleList([nn.Linear(40, 30), nn.Linear(40, 30)])
        pair[1].load_state_dict(pair[0].state_dict())
        return pair

    assert uploaded(built(follow)) == {"0.weight", "1.weight", "0.bias", "1.bias"}


def start(model: nn.Module, **options: object) -> tuple[CapturedTask, dict[str, np.ndarray]]:
    """The captured task, and the state that its initialisation leaves."""
    optimizer = torch.optim.SGD(model.parameters(), lr=0.1)
    fields = (Field("x", "f32", (40,)), Field("y", "f32", (30,)))
    task = capture_task(model, nn.MSELoss(), optimizer, fields, batch_size=4, steps=1, **options)  # type: ignore[arg-type]
    init = check_program(task.init)
    return task, Executor(init).run_step(task.brought, standalone_job(init), 0, {}, ()).state


class Twins(nn.Module):
    """A model and its copy, as in self-supervised learning."""

    def __init__(self) -> None:
        super().__init__()
        self.one = nn.Linear(40, 30)
        self.other = copy.deepcopy(self.one)

    def forward(self, x: Tensor) -> Tensor:
        return self.one(x) - 0.5 * self.other(x)


@pytest.mark.parametrize("notes", [built, lambda build: build()], ids=["seen", "built before"])
def test_copies_of_a_draw_start_equal(notes: Callable[[Build], nn.Module]) -> None:
    model = notes(Twins)
    _, state = start(model)
    for name, tensor in model.one.named_parameters():
        assert np.array_equal(state[f"model.one.{name}"], state[f"model.other.{name}"])
        assert not np.array_equal(state[f"model.one.{name}"], tensor.detach().numpy())


def layers() -> nn.Module:
    """All kinds whose draws are known, in more numbers than are searched at a time."""
    tables = [nn.Embedding(51, 7), nn.Embedding(5000, 130, padding_idx=0), nn.Embedding(50, 3, padding_idx=2)]
    return nn.ModuleList(
        [*tables, nn.Conv2d(3, 20, 5), nn.GRU(20, 20), nn.MultiheadAttention(32, 2), nn.Linear(300, 1)]
    )


def test_an_existing_model_is_redrawn_if_pytorch_drew_exactly_its_values() -> None:
    torch.manual_seed(0)
    model = layers()
    torch.randn(1001)  # the notebook goes on
    state = torch.get_rng_state()
    assert uploaded(model) == set()
    assert torch.equal(state, torch.get_rng_state())
    torch.manual_seed(1)
    assert {"0.weight", "3.weight"} <= uploaded(model), "nothing proves it any more"


def test_an_unchanged_layer_is_kept_with_the_layers_trained_on_top_of_it() -> None:
    model = nn.Sequential(nn.Linear(40, 30), nn.Linear(30, 30))
    model[1].weight.data *= 0.9999
    assert uploaded(model) == set(tensors_of(model))


class Odd(nn.Module):
    """Everything that a state can hold."""

    def __init__(self) -> None:
        super().__init__()
        self.linear = nn.Linear(40, 30)
        numbers = torch.arange(1200).view(40, 30) ** 2 % 251
        self.register_buffer("large", numbers * 1000)
        self.register_buffer("mask", numbers % 3 == 0)
        self.register_buffer("bytes", numbers.to(torch.uint8))

    def forward(self, x: Tensor) -> Tensor:
        return self.linear(x) + x @ (self.mask * (self.large.float() / 1e6 + self.bytes.float()))


def test_integers_masks_and_bytes_are_uploaded_as_the_state_has_them() -> None:
    model = built(Odd)
    task, state = start(model)
    assert {name: array.dtype.str for name, array in task.brought.items()} == {
        "model.bytes": "|u1",
        "model.large": "<i4",
        "model.mask": "<i4",
    }
    for name, buffer in model.named_buffers():
        assert np.array_equal(state[f"model.{name}"], buffer.numpy())
    weights = describe_weights(check_program(task.init))
    assert weights == (3, 1200 * 9, ("linear.bias", "linear.weight"))
    model.large += 2**32
    with pytest.raises(UnsupportedInitialiser, match=r"large .* 32 bits"):
        start(model)
    with pytest.raises(UnsupportedInitialiser, match=r"is torch\.float16, .* return model\.float\(\)"):
        start(nn.Linear(40, 30).half())


def test_tied_weights_are_one_tensor() -> None:
    class Tied(nn.Module):
        def __init__(self) -> None:
            super().__init__()
            self.down, self.up = nn.Linear(40, 40), nn.Linear(40, 40)
            nn.init.orthogonal_(self.down.weight)
            self.up.weight, self.last = self.down.weight, nn.Linear(40, 30)

        def forward(self, x: Tensor) -> Tensor:
            return self.last(self.up(self.down(x)))

    task, _ = start(built(Tied))
    assert list(task.brought) == ["model.down.weight"]


def test_an_explicit_initializer_takes_precedence() -> None:
    model = built(OWN["an orthogonal matrix"])
    for draw in (Uniform(0.5, 1.0), Normal(9.0, 0.1)):
        task, state = start(model, initial={"weight": draw})
        assert not task.brought
        assert draw.fits(torch.from_numpy(state["model.weight"]))


def test_a_few_numbers_are_written_into_the_program() -> None:
    """So that networks under the first rules take them, too."""
    model = built(changed(nn.init.orthogonal_, nn.Linear(40, 6)))
    assert uploaded(model) == set()
    assert "weight" in choose_init(model, tensors_of(model), {}, tensors_of(model)).made


def test_weights_that_look_like_a_draw_stay_if_they_were_trained_or_loaded() -> None:
    table, layer, saved = nn.Embedding(50, 30), nn.Linear(40, 30), io.BytesIO()
    assert uploaded(table) == set()
    table(torch.arange(50)).sum().backward()
    torch.optim.SGD(table.parameters(), lr=0.01).step()
    layer.load_state_dict(nn.Linear(40, 30).state_dict())
    torch.save(table, saved)
    loaded = built(lambda: torch.load(io.BytesIO(saved.getvalue()), weights_only=False))
    for model in (table, layer, loaded, nn.Embedding.from_pretrained(torch.randn(50, 30))):
        assert "weight" in uploaded(model)


def trained(layer: nn.Module) -> nn.Module:
    """A little, and without PyTorch's counting it."""
    layer.weight.data[-2, -1] *= 0.999
    return layer


def given(layer: nn.Module, weight: Tensor) -> nn.Module:
    layer.weight.data = weight.data
    return layer


@pytest.mark.parametrize("make", [nn.Embedding, nn.Linear])
def test_no_way_of_loading_or_training_is_taken_for_a_draw(make: Callable[[int, int], nn.Module]) -> None:
    torch.manual_seed(0)
    assert uploaded(make(50, 30)) == set()
    for model in (
        pickle.loads(pickle.dumps(make(50, 30))),
        trained(make(50, 30)),
        copy.deepcopy(trained(make(50, 30))),
        trained(make(50, 30)).double().float(),
        given(make(50, 30), trained(make(50, 30)).weight),
    ):
        assert "weight" in uploaded(model)

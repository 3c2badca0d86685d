"""A step leaves out the rows that nothing reads, and trains as before."""

from random import Random

import numpy as np
import pytest
import torch
from torch import nn
from torch.nn import functional

from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.frontends.recordings import from_recording
from solvent.ml.capture.passes.bands import Band, find_band, find_cut
from solvent.ml.capture.stages import passes
from solvent.ml.exact.views import View
from solvent.ml.training.local import run_locally
from solvent.runtime.pallets.tasks.programs import check_bytes
from tests.ml.capture.batches.recorded import assert_same_training, given, record, train_in_pytorch
from tests.ml.capture.passes.padded_encoder import LENGTHS, Encoder, build_batch, compute_loss

WIDTH = 16
READERS = {
    "first": lambda x: x[:, 0],
    "last": lambda x: x[:, -1],
    "middle": lambda x: x[:, 3:6].flatten(1),
    "two neighbours": lambda x: x[:, 1] * x[:, 2],
    "first sample": lambda x: x[0],
    "first and mean": lambda x: x[:, 0] + x.mean(1),
    "all but one": lambda x: x[:, :-1],
    "every third": lambda x: x[:, ::3],
    "reversed": lambda x: x.flip(1)[:, 0],
    "columns": lambda x: x[..., :2],
}


class Block(nn.Module):
    """A layer of a transformer, of whose output a ``reader`` takes a part."""

    def __init__(self, reader="first", dropout=0.0, is_causal=False, norm=nn.LayerNorm, key_heads=2):
        super().__init__()
        self.reader, self.dropout, self.is_causal = reader, dropout, is_causal
        self.projections = nn.ModuleList(nn.Linear(WIDTH, 8 * heads) for heads in (2, key_heads, key_heads))
        self.norms = nn.ModuleList(norm(WIDTH) for _ in range(2))
        self.layers = nn.Sequential(nn.Linear(WIDTH, 64), nn.GELU(), nn.Dropout(dropout), nn.Linear(64, WIDTH))

    def forward(self, x):
        heads = (layer(x).unflatten(2, (-1, 8)).transpose(1, 2) for layer in self.projections)
        dropout = self.dropout * self.training
        mixed = functional.scaled_dot_product_attention(*heads, None, dropout, self.is_causal, enable_gqa=True)
        x = self.norms[0](x + mixed.transpose(1, 2).flatten(2))
        x = self.norms[1](x + self.layers(x).relu())
        return READERS[self.reader](x).sin().mean()


def configure(model, batches, **settings):
    updates = [[(batch, 1)] for batch in batches]
    optimizer = torch.optim.SGD(given(model).parameters(), lr=0.1, momentum=0.5)
    return from_recording(record(updates), model, compute_loss, optimizer, **settings), updates


def draw_batches(rows=4, length=12):
    return [{"x": torch.randn(rows, length, WIDTH)} for _ in range(3)]


def compile_both(config, folder, monkeypatch):
    """Return the bundles with the pass and without it."""
    shorter = compile_task(config, folder / "shorter")
    monkeypatch.setattr(passes, "without_unread_rows", lambda program: program)
    return shorter, compile_task(config, folder / "whole")


def train(bundle):
    losses = []
    _, state = run_locally(bundle, 7, 1, lambda _, metrics: losses.append(metrics["loss"].copy()))
    return {"losses": np.array(losses), **state}


def measure_share(bundle, whole):
    return check_bytes(bundle.record.train).gas / check_bytes(whole.record.train).gas


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["dropout", "causal"])
@pytest.mark.parametrize(
    ("options", "rows", "max_share"),
    [
        pytest.param({}, 4, 0.35, id="first"),
        pytest.param({}, 1, 0.45, id="one sample"),
        pytest.param({"dropout": 0.3}, 4, 0.5, id="dropout"),
        pytest.param({"reader": "last", "is_causal": True}, 4, 0.5, id="causal"),
        pytest.param({"reader": "middle", "norm": nn.RMSNorm}, 4, 0.5, id="middle"),
        pytest.param({"key_heads": 1}, 4, 0.35, id="shared keys"),
        pytest.param({"reader": "first sample"}, 4, 0.7, id="first sample"),
        *(
            pytest.param({"reader": reader}, 4, 1, id=reader)
            for reader in ("two neighbours", "every third", "reversed")
        ),
    ],
)
def test_the_weights_keep_their_bits(tmp_path, monkeypatch, options, rows, max_share):
    config, _ = configure(Block(**options), draw_batches(rows), compare=False)
    shorter, whole = compile_both(config, tmp_path, monkeypatch)
    assert measure_share(shorter, whole) <= max_share
    wanted = train(whole)
    for name, tensor in train(shorter).items():
        assert tensor.tobytes() == wanted[name].tobytes(), name


@pytest.mark.extended
def test_beyond_one_block_of_rows_the_gradients_round_differently_and_are_pytorchs(tmp_path, monkeypatch):
    model = Block()
    config, updates = configure(model, draw_batches(rows=8, length=80))
    wanted = train_in_pytorch(model, compute_loss, config.trainer.optimizer, updates)
    assert_same_training(config, tmp_path, wanted)
    shorter, whole = compile_both(configure(model, draw_batches(8, 80), compare=False)[0], tmp_path, monkeypatch)
    assert measure_share(shorter, whole) < 0.2
    state, whole_state = train(shorter), train(whole)
    assert state["losses"][0] == whole_state["losses"][0]
    for name, tensor in state.items():
        np.testing.assert_allclose(tensor, whole_state[name], atol=1e-7, rtol=1e-6, err_msg=name)


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["first and mean"])
@pytest.mark.parametrize("reader", ["first and mean", "all but one", "columns"])
def test_a_step_that_reads_most_rows_keeps_its_program(tmp_path, monkeypatch, reader):
    shorter, whole = compile_both(configure(Block(reader), draw_batches(), compare=False)[0], tmp_path, monkeypatch)
    assert shorter.record.train == whole.record.train


class Padding(nn.Module):
    def __init__(self):
        super().__init__()
        self.layer = nn.Linear(WIDTH, 64, bias=False)

    def forward(self, x):
        return self.layer(functional.pad(x[:, :1], (0, 0, 0, 11)) * x).sum()


@pytest.mark.extended
def test_zeros_that_the_loss_reads_are_still_multiplied_since_infinity_makes_them_nan(tmp_path, monkeypatch):
    shorter, whole = compile_both(configure(Padding(), draw_batches(), compare=False)[0], tmp_path, monkeypatch)
    assert shorter.record.train == whole.record.train


@pytest.mark.extended
@pytest.mark.thorough
def test_the_other_layers_still_skip_their_padding(tmp_path, monkeypatch):
    config, _ = configure(Encoder(dropout=0.3), map(build_batch, LENGTHS))
    shorter, whole = compile_both(config, tmp_path, monkeypatch)
    assert measure_share(shorter, shorter.padded) < 0.9
    assert measure_share(shorter, whole) < 0.7
    wanted = train(whole.padded)
    for name, tensor in train(shorter).items():
        np.testing.assert_allclose(tensor, wanted[name], atol=1e-6, err_msg=name)


def list_elements(view):
    indices = np.indices(view.shape).reshape(len(view.shape), -1)
    return (view.offset + np.array(view.strides) @ indices).reshape(view.shape)


def contains(band, elements):
    return (elements % band.period >= band.start) & (elements % band.period < band.start + band.width)


def draw_view(chance, shape):
    view = View.whole(shape)
    for axis, size in enumerate(shape):
        if chance.random() < 0.4:
            start, step = chance.randrange(size), chance.choice([1, 1, 2])
            view = view.slice(axis, start, chance.randint(1, (size - start - 1) // step + 1), step)
        if chance.random() < 0.1:
            view = view.flip([axis])
    return view.permute(chance.sample(range(len(shape)), len(shape)))


def test_bands_and_cuts_agree_with_the_elements_that_views_read():
    chance = Random(0)
    packed_views = cuts = 0
    for _ in range(1500):
        shape = chance.choice([(2, 6, 4), (12, 4), (4, 3, 2, 2), (48,)])
        view = draw_view(chance, shape)
        elements = list_elements(view)
        if own := find_band(view, 48):
            assert contains(own, elements).all()
            assert own.pack(view) is not None

        period = chance.choice([4, 8, 12, 24, 48])
        unit = chance.choice([1, 2, 4] if period > 4 else [1, 2])
        start = chance.randrange(period // unit)
        band = Band(period, start * unit, chance.randint(1, period // unit - max(start, 1)) * unit)
        if packed := band.pack(view):
            packed_views += 1
            assert (np.flatnonzero(contains(band, np.arange(48)))[list_elements(packed)] == elements).all()
        for axis in range(len(shape)):
            if cut := find_cut(view, axis, band):
                cuts += 1
                assert list_elements(cut.select(view, axis)).ravel().tolist() == [*elements[contains(band, elements)]]
    assert min(packed_views, cuts) > 30

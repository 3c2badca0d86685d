"""A loader that is not a plain shuffle trains on exactly the batches that it yields, or the difference is named."""

import copy

import numpy as np
import pytest
import torch
from safetensors.numpy import load
from torch import nn
from torch.nn.utils.rnn import pad_sequence
from torch.utils.data import DataLoader, Dataset, IterableDataset, TensorDataset, WeightedRandomSampler

from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.frontends.objects import from_objects
from solvent.ml.capture.frontends.task_file import from_settings
from solvent.ml.samples.recording import seeded
from solvent.ml.samples.sources import TaskFileError
from solvent.ml.training.datasets.data import DataMalformed
from solvent.ml.training.program_limit import ProgramLimit, limiting_programs
from tests.ml.capture.batches.recorded import assert_same_training, given, train_in_pytorch, train_in_solvent

X = torch.randn(23, 3, generator=torch.Generator().manual_seed(0))
Y = X.argmax(1)
TEXTS = [(torch.arange(1, 3 + row * 7 % 5), row % 3) for row in range(11)]


class Noisy(Dataset):
    def __len__(self):
        return len(X)

    def __getitem__(self, row):
        return X[row] + torch.randn(3) + np.random.rand(), Y[row]


class Stream(IterableDataset):
    def __iter__(self):
        return zip(X, Y, strict=True)


class Bag(nn.Module):
    """Reads words that are padded with 9. Unless it ``masks``, padding counts."""

    def __init__(self, masks=True):
        super().__init__()
        self.words, self.masks = nn.Embedding(10, 3), masks

    def forward(self, words):
        return (self.words(words) * (words != 9)[..., None]).sum(1) if self.masks else self.words(words).mean(1)


def pad_words(samples):
    words, labels = zip(*samples, strict=True)
    return pad_sequence(words, batch_first=True, padding_value=9), torch.tensor(labels)


def mix(samples):
    inputs, labels = torch.utils.data.default_collate(samples)
    return inputs - inputs.mean(0), labels


def configure(model, loss, data, **settings):
    model = given(model)
    return from_objects(
        model, loss, torch.optim.SGD(model.parameters(), lr=0.1, momentum=0.5), data, seed=5, **settings
    )


def by_hand(config, loss, loader, epochs):
    with seeded(5):
        updates = [[(dict(zip("xy", batch, strict=True)), 1)] for _ in range(epochs) for batch in loader]
    trainer = config.trainer
    return train_in_pytorch(
        trainer.model, lambda model, one: loss(model(one["x"]), one["y"]), trainer.optimizer, updates
    )


PAIRS = TensorDataset(X, Y)


@pytest.mark.extended
@pytest.mark.parametrize(
    "loader",
    [
        DataLoader(PAIRS, 8),
        DataLoader(PAIRS, 8, sampler=WeightedRandomSampler(Y + 1.0, 20)),
        DataLoader(PAIRS, batch_sampler=[[3], [1, 2, 5], [0, 9]]),
        DataLoader(PAIRS, 8, shuffle=True, collate_fn=mix),
        DataLoader(Noisy(), 8, shuffle=True),
        DataLoader(Stream(), 8),
    ],
    ids=["in order", "weighted", "batch sampler", "mixing", "augmented", "stream"],
)
def test_a_loader_trains_as_in_pytorch(tmp_path, loader):
    loss = nn.CrossEntropyLoss(torch.tensor([1.0, 2.0, 4.0]))
    config = configure(nn.Linear(3, 3), loss, loader, epochs=2, compare=False)
    bundle = assert_same_training(config, tmp_path, by_hand(config, loss, loader, 2))
    assert bundle.record.steps == config.steps, "ignored labels fill a short batch"
    assert "kB of data" in bundle.comparison_note


@pytest.mark.extended
@pytest.mark.parametrize("reduction", ["mean", "sum"])
def test_a_short_batch_of_a_separable_loss_is_exact(tmp_path, reduction):
    loader, loss = DataLoader(TensorDataset(X / 3, X[:, :1]), 8), nn.MSELoss(reduction=reduction)
    config = configure(nn.Sequential(nn.Linear(3, 1)), loss, loader, epochs=2)
    bundle = assert_same_training(config, tmp_path, by_hand(config, loss, loader, 2))
    assert bundle.update_ends == [1, 2, 5, 6, 7, 10], "7 rows are 4, 2 and 1"
    assert bundle.compared_steps


def test_a_short_batch_that_no_rows_can_fill_keeps_its_shape():
    model = nn.Sequential(nn.Linear(3, 3), nn.BatchNorm1d(3))
    before = copy.deepcopy(model[1].state_dict())
    arranged = configure(model, nn.CrossEntropyLoss(), DataLoader(PAIRS, 8), epochs=1).arrangement
    assert [arranged.shapes[index].rows for index in arranged.shape_of_step] == [8, 8, 7]
    assert (arranged.inexact, arranged.notes, arranged.trials) == (set(), (), ())
    assert np.array_equal(arranged.batch(2)["input"], X[[*range(16, 23), 16]])
    assert torch.equal(model[1].running_mean, before["running_mean"])


@pytest.mark.extended
def test_batches_are_padded_as_their_collate_function_does(tmp_path):
    loader, loss = DataLoader(TEXTS, 3, shuffle=True, collate_fn=pad_words), nn.CrossEntropyLoss()
    held_out = DataLoader([(torch.arange(1, 9), 0), *TEXTS], 5, collate_fn=pad_words)
    config = configure(Bag(), loss, loader, epochs=2, validation=held_out)
    bundle = assert_same_training(config, tmp_path, by_hand(config, loss, loader, 2))
    assert not config.arrangement.notes
    assert config.test.fields["input"][-1].tolist() == [1, 2, 9, 9, 9, 9, 9, 9]
    assert bundle.record.test_samples == 12
    assert 0.3 < bundle.padding < 0.5


@limiting_programs(ProgramLimit.TOLERANT)
def test_padding_that_changes_the_loss_is_named():
    arranged = configure(
        Bag(masks=False), nn.CrossEntropyLoss(), DataLoader(TEXTS, 2, collate_fn=pad_words), steps=5
    ).arrangement
    assert arranged.notes[0].startswith("input is padded to the longest of all batches, which changes the loss")
    assert arranged.batch(0)["input"][0].tolist() == [1, 2, 9, 9, 9, 9]


def test_the_side_that_leaves_a_buffer_alone_is_padded():
    class Watching(Bag):
        def forward(self, words):
            self.first.add_(words[:, 0].sum())
            return super().forward(words.masked_fill(words == 0, 9))

    model = Watching()
    model.register_buffer("first", torch.zeros(()))
    starts_alike = [(torch.tensor([start, start, *range(3, 5 + row)]), 0) for row in range(3) for start in (1, 2)]
    loader = DataLoader(starts_alike, 2, collate_fn=pad_words)
    arranged = configure(model, nn.CrossEntropyLoss(), loader, epochs=1).arrangement
    assert arranged.batch(0)["input"][0].tolist() == [1, 1, 3, 4, 0, 0]


def test_a_recording_follows_from_its_seed_and_leaves_random_numbers_alone():
    model, own = nn.Linear(3, 3), torch.Generator().manual_seed(1)
    optimizer, states = torch.optim.SGD(model.parameters()), (torch.get_rng_state(), own.get_state())
    roots = [
        from_objects(model, nn.CrossEntropyLoss(), optimizer, data, steps=2, batch_size=4, seed=seed).train.root
        for data in (Noisy(), DataLoader(Noisy(), shuffle=True, generator=own))
        for seed in (1, 1, 2)
    ]
    assert [roots.index(root) for root in roots] == [0, 0, 2, 3, 3, 5]
    assert all(map(torch.equal, states, (torch.get_rng_state(), own.get_state())))


@pytest.mark.parametrize("collate", [None, lambda samples: [*torch.utils.data.default_collate(samples)]])
def test_a_plain_shuffle_is_not_recorded(collate):
    config = configure(nn.Linear(3, 3), nn.CrossEntropyLoss(), DataLoader(PAIRS, 8, shuffle=True, collate_fn=collate))
    assert config.arrangement is None
    assert np.array_equal(config.train.fields["input"], X)


@pytest.mark.parametrize("data", [DataLoader(PAIRS, 4), DataLoader(Stream(), 4)])
@pytest.mark.parametrize(("length", "steps"), [({"epochs": 0.5}, 3), ({"epochs": 1.5}, 9), ({"steps": 7}, 7)])
def test_the_length_of_a_recording(data, length, steps):
    assert configure(nn.Linear(3, 3), nn.CrossEntropyLoss(), data, **length).steps == steps


@pytest.mark.parametrize(
    ("loader", "words"),
    [
        (DataLoader(PAIRS, 32, drop_last=True), "yields no batch"),
        (DataLoader(TEXTS, 2), r"input has the shapes \(2,\) and \(4,\) in one batch"),
        (DataLoader(TEXTS, 2, collate_fn=lambda rows: (pad_words(rows)[0].T, pad_words(rows)[1])), "batch_first=True"),
        (DataLoader(PAIRS, 8, sampler=iter(range(16))), "ends for good after 2 batches"),
        (DataLoader(PAIRS, collate_fn=len), "got int"),
    ],
)
def test_batches_that_cannot_be_recorded_are_refused(loader, words):
    with pytest.raises(DataMalformed, match=words):
        configure(nn.Linear(3, 3), nn.CrossEntropyLoss(), loader, steps=5)


@pytest.mark.extended
def test_a_custom_step_reads_a_loader_in_order(tmp_path):
    model, loader = given(nn.Linear(3, 3)), DataLoader(PAIRS, 4, drop_last=True)
    optimizer = torch.optim.SGD(model.parameters(), lr=0.5)

    def step(model, optimizer, x, y):
        optimizer.zero_grad()
        (loss := nn.functional.cross_entropy(model(x), y)).backward()
        optimizer.step()
        return loss

    names = {"DATA": loader, "EPOCHS": 1, "build": lambda: (model, optimizer), "step": step}
    _, _, losses = train_in_solvent(from_settings(names, tmp_path), tmp_path)
    np.testing.assert_allclose(losses, [step(model, optimizer, *batch).item() for batch in loader], rtol=1e-5)
    with pytest.raises(TaskFileError, match="the loader's sampler makes batches of 3"):
        from_settings(names | {"DATA": DataLoader(PAIRS, batch_sampler=[[0, 1, 2]]), "BATCH_SIZE": 2}, tmp_path)


@pytest.mark.extended
def test_shards_say_that_they_do_not_keep_the_order(tmp_path):
    config = configure(nn.Linear(3, 3), nn.MSELoss(), DataLoader(TensorDataset(X, -X), 8), steps=4, compare=False)
    bundle = compile_task(config, tmp_path, shards=2)
    assert "its order is not kept" in bundle.comparison_note
    stored, _ = load(bundle.data).values()
    assert sorted(abs(stored).tolist()) == sorted(abs(torch.cat([X, X[:8]])).tolist())  # no row fills the short batch
    assert bundle.record.scalar_names == ("lr",)


@pytest.mark.extended
@pytest.mark.thorough
def test_shards_get_each_padded_text_once(tmp_path):
    loader = DataLoader(TEXTS, len(TEXTS) - 1, collate_fn=pad_words)
    config = configure(Bag(masks=True), nn.CrossEntropyLoss(), loader, steps=2, compare=False)
    assert len(config.train) > len(TEXTS)
    assert compile_task(config, tmp_path, shards=2).record.samples == len(TEXTS)


@pytest.mark.extended
def test_shards_say_that_padding_changes_the_loss(tmp_path):
    loader = DataLoader(TEXTS, 2, collate_fn=pad_words, drop_last=True)
    config = configure(Bag(masks=False), nn.CrossEntropyLoss(), loader, steps=4, compare=False)
    note = compile_task(config, tmp_path, shards=2).comparison_note
    assert "which changes the loss" in note

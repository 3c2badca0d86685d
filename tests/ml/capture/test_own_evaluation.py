"""An evaluation is refused, or warns, where the user's own would give the model other inputs or get other outputs."""

import pytest
import torch
from torch import nn
from torch.nn.utils.rnn import pad_sequence
from torch.utils.data import (
    DataLoader,
    IterableDataset,
    RandomSampler,
    SubsetRandomSampler,
    TensorDataset,
    default_collate,
)

from solvent.ml.capture.evaluation.config import CannotEvaluate, describe_evaluation
from solvent.ml.capture.user_step.objective import ObjectiveError
from tests.support.evaluations import evaluate_locally

FEATURES = torch.arange(80.0).reshape(20, 4).sin()
LABELS = torch.arange(20) % 2
TOKENS = [torch.arange(2, 4 + row % 5) for row in range(20)]
PADDED = pad_sequence(TOKENS, batch_first=True)
ROWS = list(zip(TOKENS, LABELS, strict=True))
BY_LENGTH = sorted(ROWS, key=lambda row: len(row[0]))
"""Four rows of each length."""


@pytest.fixture(autouse=True)
def _seed():
    torch.manual_seed(0)


class Bag(nn.Module):
    def __init__(self, bias=(0, 0)):
        super().__init__()
        self.embedding = nn.Embedding(10, len(bias), padding_idx=0)
        self.bias = torch.tensor(bias)

    def forward(self, tokens):
        return self.embedding(tokens).sum(1) + self.bias


class Stream(IterableDataset):
    def __init__(self, rows):
        self.rows = rows

    def __iter__(self):
        return iter(self.rows)


class RandomSubset:
    def __init__(self, generator=None):
        self.generator = generator

    def __iter__(self):
        return iter(torch.randperm(20, generator=self.generator)[:12].tolist())


class Scaling(DataLoader):
    def __iter__(self):
        return ((2 * features, labels) for features, labels in super().__iter__())


class Relabelling(DataLoader):
    def __iter__(self):
        return ((features, 1 - labels) for features, labels in super().__iter__())


def center(rows):
    features, labels = default_collate(rows)
    return features - features.mean(0), labels


def load_padded(value, rows=ROWS, batch_size=8, *, sorts=False, kind=DataLoader, **options):
    def collate(rows):
        tokens, labels = zip(*sorted(rows, key=lambda row: -len(row[0]) * sorts), strict=True)
        targets = pad_sequence(labels, True, -100) if labels[0].ndim else torch.stack(labels)
        return pad_sequence(tokens, True, value), targets

    return kind(rows, batch_size, collate_fn=collate, **options)


def test_a_loader_whose_batches_are_not_its_rows_is_warned_of():
    rows = TensorDataset(FEATURES, LABELS)
    for loader in (Scaling(rows, 8), Relabelling(rows, 8), DataLoader(rows, 8, shuffle=True, collate_fn=center)):
        assert "the loader's own batches" in describe_evaluation(nn.Linear(4, 2), loader).doubt


@pytest.mark.parametrize("bias", [(0, 0), (0, 0, -1e4), (0, 0, -1e9, -1e9, -1e9)])
@pytest.mark.parametrize(
    "options",
    [
        {},
        {"sorts": True},
        {"rows": BY_LENGTH, "batch_size": 3},
        {"rows": Stream(BY_LENGTH), "batch_size": 3},
        {"rows": BY_LENGTH, "batch_size": 4, "shuffle": True},
        {"batch_size": 1, "batch_sampler": [[0, 5], [1, 4, 7]]},
    ],
)
def test_padding_is_warned_of_just_if_the_model_reads_it(options, bias):
    assert "the loader's own batches" in describe_evaluation(Bag(bias), load_padded(1, **options)).doubt
    assert not describe_evaluation(Bag(bias), load_padded(0, **options)).doubt


@pytest.mark.parametrize(
    "options",
    [{"batch_size": 1}, {"rows": BY_LENGTH, "batch_size": 4}, {"batch_size": 1, "batch_sampler": [[0, 5], [1, 6]]}],
)
def test_a_loader_that_never_pads_is_not_warned_of(options):
    assert not describe_evaluation(Bag(), load_padded(1, **options)).doubt


@pytest.mark.parametrize("targets", [151.3 + FEATURES[:, :1].double(), FEATURES[:, :1].log(), FEATURES[:, :2]])
def test_numeric_targets_are_warned_of_just_if_the_loader_changes_them(targets):
    model = nn.Linear(4, targets.shape[1])
    rows = TensorDataset(FEATURES, targets)
    assert not describe_evaluation(model, DataLoader(rows, 8)).doubt
    assert "the loader's own batches" in describe_evaluation(model, Relabelling(rows, 8)).doubt


@pytest.mark.parametrize("sorts", [False, True])
def test_padded_targets_are_warned_of_just_if_the_loader_changes_them(sorts):
    model = nn.Embedding(10, 2)
    rows = [(tokens, tokens % 2) for tokens in TOKENS]
    assert not describe_evaluation(model, load_padded(0, rows, sorts=sorts)).doubt
    assert "own batches" in describe_evaluation(model, load_padded(0, rows, sorts=sorts, kind=Relabelling)).doubt


@pytest.mark.parametrize("has_generator", [False, True])
def test_a_random_subset_is_not_warned_of_and_leaves_the_global_generator(has_generator):
    model = Bag()
    loader = load_padded(0, sampler=RandomSubset(torch.Generator().manual_seed(0) if has_generator else None))
    state = torch.get_rng_state()
    assert not describe_evaluation(model, loader).doubt
    assert torch.equal(state, torch.get_rng_state())


def test_a_stream_that_can_be_read_once_is_evaluated():
    config = describe_evaluation(Bag(), load_padded(0, Stream(iter(ROWS))))
    assert (len(config.rows), config.doubt) == (len(ROWS), "")


def test_shuffling_sampling_and_padding_that_the_model_ignores_are_not_warned_of():
    assert not describe_evaluation(nn.Linear(4, 2), DataLoader(TensorDataset(FEATURES, LABELS), 8, True)).doubt
    assert not describe_evaluation(Bag(), load_padded(0, sampler=SubsetRandomSampler(range(3, 17)))).doubt


def test_a_field_that_forward_takes_from_its_keywords_is_refused_by_name():
    class Pooling(Bag):
        def forward(self, input_ids, **others):
            mask = others.get("attention_mask", torch.ones_like(input_ids))
            return super().forward(input_ids) / mask.sum(1, keepdim=True)

    rows = {"input_ids": PADDED, "length": LABELS, "labels": LABELS}
    assert not describe_evaluation(Pooling(), rows).doubt
    with pytest.raises(CannotEvaluate, match="reads the field attention_mask"):
        describe_evaluation(Pooling(), rows | {"attention_mask": (PADDED > 0).long()})


@pytest.mark.parametrize("rows", [slice(None), slice(4, None)])
def test_a_boolean_mask_from_the_keywords_is_refused_by_name(rows):
    class Masking(Bag):
        def forward(self, input_ids, **others):
            return super().forward(input_ids.masked_fill(others.get("padding", input_ids < 0), 0))

    fields = {"input_ids": PADDED[rows] + 1, "padding": PADDED[rows] == 0, "labels": LABELS[rows]}
    with pytest.raises(CannotEvaluate, match="reads the field padding"):
        describe_evaluation(Masking(), fields)


@pytest.mark.parametrize("tokens", [PADDED, PADDED.flip(1)])
@pytest.mark.parametrize("pool", [lambda hidden: hidden.mean(1), lambda hidden: hidden[:, 0]])
@pytest.mark.filterwarnings("ignore:The PyTorch API of nested tensors")
def test_an_encoder_is_warned_of_just_if_the_fast_path_changes_its_outputs(pool, tokens):
    class Encoder(nn.Module):
        def __init__(self):
            super().__init__()
            self.embedding = nn.Embedding(10, 4)
            self.encoder = nn.TransformerEncoder(nn.TransformerEncoderLayer(4, 2, 8, batch_first=True), 1)

        def forward(self, tokens):
            return pool(self.encoder(self.embedding(tokens), src_key_padding_mask=tokens == 0))

    model = Encoder().eval()
    with torch.no_grad():
        fast = model(tokens)
    is_changed = not torch.allclose(fast, model(tokens), atol=1e-4)
    assert ("padded positions" in describe_evaluation(model, (tokens, LABELS)).doubt) == is_changed


@pytest.mark.parametrize("classes", [1, 3])
def test_an_average_of_probabilities_is_refused(classes):
    class Ensemble(nn.ModuleList):
        def forward(self, features):
            return sum(one(features).sigmoid() if classes == 1 else one(features).softmax(1) for one in self) / 2

    model = Ensemble([nn.Linear(4, classes), nn.Linear(4, classes)])
    with pytest.raises(CannotEvaluate, match=r"looks like probabilities.*scores need logits"):
        describe_evaluation(model, (FEATURES, LABELS), scorer="classification")


def test_bytes_that_the_model_scales_too_are_refused_unless_they_keep_their_values():
    class Dividing(nn.Linear):
        def forward(self, pixels):
            return super().forward(pixels.float() / 255)

    model = Dividing(4, 2)
    pixels = (FEATURES * 100 + 128).to(torch.uint8)
    with pytest.raises(ObjectiveError, match="is uint8, which Solvent scales"):
        describe_evaluation(model, (pixels, LABELS))
    describe_evaluation(nn.Linear(4, 2), (pixels, LABELS))
    loss = nn.functional.cross_entropy(model(pixels), LABELS).item()
    for rows in (TensorDataset(pixels, LABELS), (pixels.int(), LABELS)):
        assert evaluate_locally(model, rows).metrics["loss"] == pytest.approx(loss, rel=1e-4)


def test_a_field_that_the_model_does_not_get_is_named():
    class Masked(Bag):
        def forward(self, input_ids, mask=None):
            return super().forward(input_ids)

    rows = {"input_ids": PADDED, "labels": LABELS}
    assert "does not get attention_mask:" in describe_evaluation(Masked(), rows | {"attention_mask": PADDED > 0}).note
    assert not describe_evaluation(Masked(), rows | {"mask": PADDED > 0}).note
    assert not describe_evaluation(Bag(), (PADDED, LABELS)).note


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"drop_last": True}, "drop_last leaves out 4"),
        ({"drop_last": True, "batch_size": 32}, "drop_last leaves out 20"),
        ({"drop_last": True, "batch_size": 5}, ""),
        ({"sampler": RandomSampler(LABELS, num_samples=7)}, "RandomSampler draws 7"),
        ({"sampler": RandomSampler(LABELS, replacement=True)}, "draws 20 with replacement"),
        ({"sampler": [0, 1, 2, 3, 3]}, "repeats some, and yields 5"),
    ],
)
def test_a_loader_that_yields_other_rows_is_warned_of(options, words):
    loader = DataLoader(TensorDataset(FEATURES, LABELS), **{"batch_size": 8} | options)
    doubt = describe_evaluation(nn.Linear(4, 2), loader).doubt
    assert words in doubt if words else not doubt


@pytest.mark.parametrize(("length", "words"), [(len, "targets of different lengths"), (lambda _: 6, "has 6 outputs")])
def test_a_regression_of_each_position_is_refused_if_rows_differ_in_length(length, words):
    rows = [{"x": tokens, "y": torch.randn(length(tokens))} for tokens in TOKENS]
    with pytest.raises(CannotEvaluate, match=words):
        evaluate_locally(nn.Sequential(nn.Embedding(10, 1), nn.Flatten(1)), rows)


def test_the_axis_of_the_classes_is_checked_or_named_if_there_are_as_many_positions():
    model = nn.Conv1d(5, 4, 1)
    rows = torch.randn(20, 5, 4), torch.randint(4, (20, 4))
    assert "classes are taken to be the last axis" in describe_evaluation(model, rows).note
    with pytest.raises(CannotEvaluate, match=r"outputs as \[classes, positions\]"):
        describe_evaluation(model, rows, loss=nn.CrossEntropyLoss())

    def classes_last(logits, labels):
        return nn.functional.cross_entropy(logits.flatten(0, 1), labels.flatten())

    assert not describe_evaluation(model, rows, loss=classes_last).note


@pytest.mark.parametrize(
    "sigmoid",
    [
        lambda x: 1 / (1 + torch.exp(-x)),
        lambda x: x.exp() / (1 + x.exp()),
        lambda x: (x.tanh() + 1) / 2,
        lambda x: nn.functional.logsigmoid(x).exp(),
        torch.special.expit,
        nn.Hardsigmoid(),
    ],
)
def test_a_sigmoid_in_another_form_is_not_taken_for_a_logit(sigmoid):
    class Classifier(nn.Linear):
        def forward(self, features):
            return sigmoid(super().forward(features))

    with pytest.raises(CannotEvaluate, match="looks like probabilities"):
        describe_evaluation(Classifier(4, 1), (FEATURES, LABELS), scorer="classification")

"""Packed sequences of unlike lengths, compared with PyTorch in float64 as in `test_coverage`."""

from __future__ import annotations

from collections.abc import Callable

import pytest
import torch
from torch import Tensor, nn
from torch.nn.utils.rnn import pack_padded_sequence, pad_packed_sequence

from solvent.ml.capture.graph.builder import UnsupportedOperator
from tests.ml.capture.double import Double
from tests.ml.capture.lowering.layer_cases import BOUND, CLASSES, LENGTH, LETTERS, STEPS, WIDTH, labelled_sentences


class Reader(nn.Module):
    """Reads each sentence up to its own end, and tells its class from the last state and the mean of all outputs."""

    def __init__(self, layer: nn.Module) -> None:
        super().__init__()
        self.token, self.layer = nn.Embedding(LETTERS, WIDTH), layer
        self.output = nn.LazyLinear(CLASSES)

    def forward(self, tokens: Tensor) -> Tensor:
        lengths = 1 + tokens[:, 0] % LENGTH
        packed = pack_padded_sequence(self.token(tokens), lengths, batch_first=True, enforce_sorted=False)
        outputs, hidden = self.layer(packed)
        last = hidden[0] if isinstance(hidden, tuple) else hidden
        padded, found = pad_packed_sequence(outputs, batch_first=True, total_length=LENGTH)
        mean = padded.sum(1) / found.unsqueeze(1)
        return self.output(torch.cat([mean, last[-1]], 1)) + outputs.data.mean()


def reader(kind: Callable[..., nn.Module], **options: object) -> Callable[[], nn.Module]:
    def build() -> nn.Module:
        model = Reader(kind(WIDTH, 7, batch_first=True, **options))
        model(torch.zeros(2, LENGTH, dtype=torch.long))
        return model

    return build


LAYERS = {
    "LSTM": reader(nn.LSTM),
    "two LSTM layers of both directions": reader(nn.LSTM, num_layers=2, bidirectional=True),
    "GRU": reader(nn.GRU),
    "GRU of both directions without biases": reader(nn.GRU, bidirectional=True, bias=False),
    "RNN": reader(nn.RNN),
    "RNN with ReLU": reader(nn.RNN, nonlinearity="relu"),
}


@pytest.mark.extended
@pytest.mark.thorough
@pytest.mark.parametrize("name", LAYERS)
def test_packed_sequences_train_as_in_double_precision(name: str) -> None:
    torch.manual_seed(4)
    error, where = Double(LAYERS[name](), nn.CrossEntropyLoss(), labelled_sentences()).train(STEPS).worst
    assert error < BOUND, (where, error)


def test_dropout_between_packed_layers_is_refused_with_a_workaround() -> None:
    with pytest.raises(UnsupportedOperator, match="dropout between recurrent layers"):
        Double(reader(nn.LSTM, num_layers=2, dropout=0.5)(), nn.CrossEntropyLoss(), labelled_sentences()).train(STEPS)

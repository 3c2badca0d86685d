"""`ExactModel` finds a draft's first wrong token. The tests with lm-eval are in ``tests/finetuning``."""

from pathlib import Path

import torch
from torch import nn

from solvent.certificates.texts import Text
from solvent.ml.generation.exact_model import ExactModel


class Bigram(nn.Embedding):
    def forward(self, input_ids: torch.Tensor) -> torch.Tensor:
        return super().forward(input_ids)


def test_the_first_wrong_token_is_corrected_and_a_tie_goes_to_the_lowest_id(tmp_path: Path) -> None:
    logits = torch.tensor([[0.0, 1, 0, 0], [0, 0, 1, 1], [1, 0, 0, 0], [0, 0, 0, 1]])
    exact = ExactModel(Bigram.from_pretrained(logits), 8, tmp_path)
    assert exact.find_correction(Text(prompt=(0,), answer=(1, 2, 0))) is None
    assert exact.find_correction(Text(prompt=(0,), answer=(1, 3, 3))) == (1, 2)

"""A large model's Python state is searched on the smallest batch that shows it."""

import numpy as np
import pytest
import torch
from torch import nn

from solvent.ml.capture.batches.short_batches import FEWEST_TOKENS
from solvent.ml.capture.user_step.eager import Training
from solvent.ml.capture.user_step.objective import find_objective
from solvent.ml.capture.validate.comparison import DifferentTraining, validate_static_on_trial
from solvent.ml.samples.sources import as_dataset

ROWS, TOKENS = 6, 40


class Classifier(nn.Embedding):
    def __init__(self, fails_on="", changes_late=False):
        super().__init__(5, 3)
        self.fails_on, self.changes_late = fails_on, changes_late
        self.calls = 0

    def forward(self, tokens):
        print(*tokens.shape)  # a list of the calls would be Python state
        if self.fails_on == "few rows" and len(tokens) < ROWS:
            raise ValueError("too few rows")
        logits = super().forward(tokens).mean(1)
        if self.fails_on == "few tokens" and tokens.shape[1] < TOKENS:
            logits = logits * torch.nan
        self.calls += self.changes_late
        return 2 * logits if self.calls > 500 else logits


def validate(model, shorter_rows=()):
    fields = {"tokens": np.arange(ROWS * TOKENS).reshape(ROWS, TOKENS) % 5, "label": np.arange(ROWS) % 3}
    objective = find_objective(model, nn.CrossEntropyLoss(), list(fields))
    batch = as_dataset(fields)
    shorter = [(rows, batch) for rows in shorter_rows]
    validate_static_on_trial(Training(model, objective, torch.optim.SGD(model.parameters())), batch, shorter)


@pytest.fixture(autouse=True)
def seed():
    torch.manual_seed(0)


def test_an_ordinary_model_takes_one_pass(capsys):
    validate(Classifier())
    assert capsys.readouterr().out.splitlines() == [f"2 {FEWEST_TOKENS}"]


@pytest.mark.parametrize(("fails_on", "rows"), [("few rows", ROWS), ("few tokens", 3)])
def test_a_model_that_fails_on_a_small_batch_gets_a_larger_one(fails_on, rows, capsys):
    validate(Classifier(fails_on), shorter_rows=[3])
    assert capsys.readouterr().out.splitlines()[-1] == f"{rows} {TOKENS}"


@pytest.mark.parametrize("fails_on", ["", "few rows", "few tokens"])
def test_a_counter_is_found_whichever_batch_the_model_needs(fails_on):
    with pytest.raises(DifferentTraining, match="calls of Classifier is Python state"):
        validate(Classifier(fails_on, changes_late=True))

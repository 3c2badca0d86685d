"""The four arrays of a 50/50 ``train_test_split`` are read as four fields, and the user is told so."""

import pytest
import torch
from torch import nn

from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.frontends.objects import from_objects
from solvent.ml.capture.frontends.task_file import from_settings
from solvent.ml.capture.user_step.objective import ObjectiveError
from solvent.ml.samples.sources import TaskFileError

pytestmark = pytest.mark.extended

X = torch.arange(48.0).view(16, 3)
Y = torch.arange(16) % 3
SPLIT = (X[:8], X[8:], Y[:8], Y[8:])


@pytest.mark.parametrize("loss", [nn.CrossEntropyLoss(), None])
def test_fields_that_do_not_match_the_model_name_the_split(loss, tmp_path):
    model = nn.Linear(3, 3)
    config = from_objects(model, loss, torch.optim.SGD(model.parameters()), SPLIT, steps=1, batch_size=4)
    with pytest.raises(ObjectiveError, match="train_test_split"):
        compile_task(config, tmp_path)


def compile_step(model, folder):
    def step(model, optimizer, x, y):
        optimizer.zero_grad()
        (loss := nn.functional.cross_entropy(model(x), y)).backward()
        optimizer.step()
        return loss

    optimizer = torch.optim.SGD(model.parameters())
    names = {"DATA": SPLIT, "STEPS": 1, "BATCH_SIZE": 4, "build": lambda: (model, optimizer), "step": step}
    return compile_task(from_settings(names, folder), folder)


def test_a_step_that_fails_on_the_test_inputs_names_the_split(tmp_path):
    with pytest.raises(TaskFileError, match="train_test_split"):
        compile_step(nn.Linear(3, 4), tmp_path)


def test_a_step_that_takes_the_test_inputs_as_targets_names_the_split(tmp_path):
    assert "train_test_split" in compile_step(nn.Linear(3, 3), tmp_path).comparison_note

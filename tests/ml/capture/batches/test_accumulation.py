"""Recorded updates of several micro-batches train as in PyTorch, with a program of one."""

import pytest
import torch
from torch import nn

from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.frontends.recordings import from_recording
from solvent.runtime.pallets.system import FIRST_RULES
from solvent.runtime.vm.check import check_program, decode_program
from tests.ml.capture.batches.recorded import assert_same_training, given, record, train_in_pytorch

pytestmark = pytest.mark.extended


def squares(model, batch):
    return (model(batch["x"]) - batch["y"]).square().sum() / batch["count"]


def make(counts, kind=torch.optim.AdamW, **options):
    torch.manual_seed(0)
    model = given(nn.Sequential(nn.Linear(3, 4), nn.Tanh(), nn.Linear(4, 1)))
    updates = [
        [
            ({"x": torch.randn(4, 3), "y": torch.randn(4, 1), "count": torch.tensor(4 * count)}, 1 / (1 + part))
            for part in range(count)
        ]
        for count in counts
    ]
    return model, kind(model.parameters(), lr=0.05, **options), updates


@pytest.mark.parametrize(
    ("kind", "options"),
    [
        (torch.optim.AdamW, {"amsgrad": True}),
        (torch.optim.SGD, {"momentum": 0.9, "dampening": 0.5}),
        (torch.optim.Adagrad, {"initial_accumulator_value": 0.1}),
        (torch.optim.Adafactor, {}),
    ],
)
def test_clipping_and_the_optimizer_count_updates_of_any_length(tmp_path, kind, options):
    model, optimizer, updates = make([3, 1, 4, 2], kind, **options)
    config = from_recording(record(updates), model, squares, optimizer, clip_norm=0.3)
    bundle = assert_same_training(config, tmp_path, train_in_pytorch(model, squares, optimizer, updates, 0.3))
    assert bundle.update_ends == [3, 4, 8, 10]


def test_the_program_does_not_depend_on_the_number_of_micro_batches(tmp_path):
    programs = {}
    for count in (1, 2, 16):
        model, optimizer, updates = make([count] * 2)
        config = from_recording(record(updates), model, squares, optimizer, compare=False)
        programs[count] = decode_program(compile_task(config, tmp_path / str(count)).record.train)
    assert programs[2] == programs[16]
    assert check_program(programs[16]).newest.since == FIRST_RULES
    assert not [one.name for one in programs[1].state if one.name.startswith("accumulated")]

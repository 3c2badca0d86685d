"""An ordinary script meets no refusal of a known difference, also with a short last batch."""

from __future__ import annotations

import pytest
import torch
from datasets import Dataset
from torch import nn
from transformers import get_cosine_schedule_with_warmup
from trl import SFTConfig, SFTTrainer

import solvent
from solvent.ml.submitter.errors import KnownDifference
from tests.finetuning import tiny

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings", "elsewhere")]


def test_a_schedule_of_transformers_counts_batches() -> None:
    model = nn.Linear(4, 4)
    optimizer = torch.optim.SGD(model.parameters(), 0.1)
    scheduler = get_cosine_schedule_with_warmup(optimizer, 2, 100)
    data = torch.eye(4), torch.eye(4)
    solvent.train(model, nn.MSELoss(), optimizer, data, steps=4, scheduler=scheduler, advance=True, local=True)
    assert scheduler.last_epoch == 4


def test_a_schedule_of_transformers_that_may_count_epochs_needs_its_interval() -> None:
    model = nn.Linear(4, 4)
    optimizer = torch.optim.SGD(model.parameters(), 0.1)
    objects = model, nn.MSELoss(), optimizer, (torch.eye(4), torch.eye(4))
    scheduler = get_cosine_schedule_with_warmup(optimizer, 1, 5)
    with pytest.raises(KnownDifference, match="schedule_interval"):
        solvent.train(*objects, epochs=5, batch_size=2, scheduler=scheduler, compare=False, local=True)


@pytest.mark.thorough
def test_texts_of_several_lengths_train_with_a_short_last_batch() -> None:
    rows = Dataset.from_list([{"input_ids": list(range(6, 9 + row % 5))} for row in range(11)])
    arguments = SFTConfig("out", num_train_epochs=1, per_device_train_batch_size=4, use_cpu=True, save_strategy="no")
    trainer = SFTTrainer(tiny.build_llama(), arguments, train_dataset=rows, processing_class=tiny.build_tokenizer())
    assert solvent.train(trainer, local=True).global_step == 3

"""What a submitter is told that a private task publishes."""

from unittest.mock import Mock

import torch

from solvent.ml.capture.init.initializers import choose_init
from solvent.ml.submitter.tasks.private_tasks import describe_readers


def test_the_notice_names_the_starting_tensors_that_the_init_program_embeds() -> None:
    assert "mean" in choose_init(torch.nn.Module(), {"mean": torch.tensor([0.3, 7.1, 2.9])}, {}, ()).made
    assert "small starting tensors" in describe_readers(Mock(accounts=(bytes(32),), group=""))

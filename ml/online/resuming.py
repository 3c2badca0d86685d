"""Resuming an online trainer so that it ends with the task of an uninterrupted run."""

from __future__ import annotations

import math
from itertools import islice
from typing import Any

from torch.optim.lr_scheduler import LambdaLR

from solvent.ml.online.prompts import unwrap_loader
from solvent.ml.online.rounds import Rounds, Rows
from solvent.ml.online.step import discarding_metrics
from solvent.ml.patching import assigning
from solvent.ml.samples.recording import seeded
from solvent.ml.training.differences import Difference, Kind

OTHER_ROUND = (
    "The last completions before the checkpoint now have other prompts or advantages. So the data or a reward function "
    "has changed, or is random, and `solvent verify --task` would not confirm the folder with this script."
)
OTHER_SCHEDULE = (
    "The checkpoint was trained with another schedule of learning rates, as when max_steps or num_train_epochs has "
    "changed. The folder will replay, but `solvent verify --task` will not confirm it with this script. For that, "
    "train from the start."
)


def find_differences(trainer: Any, rounds: Rounds) -> list[Difference]:
    """Score the last round before the checkpoint again. The weights alone would not show an edited reward."""
    state = trainer.state
    earlier = {"global_step": state.global_step - 1, "num_input_tokens_seen": state.num_input_tokens_seen}
    trainer.model.train()
    with seeded(trainer.args.seed):
        rows = _read_last_rows(trainer)
        with discarding_metrics(trainer), assigning(state, **earlier):
            is_unchanged = rows is None or rounds.is_scored_as_before(rows)
    return [] if is_unchanged else [Difference(Kind.DATA, OTHER_ROUND)]


def _read_last_rows(trainer: Any) -> Rows | None:
    """Return the rows of the last batch before the checkpoint; None for a stream that has begun again."""
    loader = unwrap_loader(trainer.get_train_dataloader())
    state = trainer.state
    epoch = math.ceil(state.epoch) - 1
    if hasattr(trainer.train_dataset, "__len__"):
        _skip_epochs(loader, epoch)
        batches = round((state.epoch - epoch) * len(loader))
    elif epoch:
        return None
    else:
        batches = state.global_step * trainer.args.gradient_accumulation_steps
    return next(islice(loader, max(0, batches - 1), None), None)


def has_other_schedule(scheduler: Any) -> bool:
    """Return whether a scheduler that is loaded from a checkpoint would not have reached the checkpoint's rates."""
    if not isinstance(scheduler, LambdaLR):  # the state of any other has its whole schedule
        return False
    groups = zip(scheduler.lr_lambdas, scheduler.base_lrs, scheduler.get_last_lr(), strict=True)
    return not all(math.isclose(factor(scheduler.last_epoch) * base, rate) for factor, base, rate in groups)


def continue_order(trainer: Any) -> None:
    """Let the running loop shuffle as if it had run the earlier epochs. TRL would repeat the first epoch's order."""
    if hasattr(trainer.train_dataset, "__len__"):
        with seeded(trainer.args.seed):
            _skip_epochs(unwrap_loader(trainer.callback_handler.train_dataloader), int(trainer.state.epoch))


def _skip_epochs(loader: Any, epochs: int) -> None:
    for _ in range(epochs):
        next(iter(loader.batch_sampler), None)  # it draws the whole order before its first batch

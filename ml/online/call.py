"""A call of `solvent.train` with an online trainer: checking it, running its loop, and certifying the result."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack, closing
from typing import Any
from weakref import WeakKeyDictionary

import torch

from solvent.formats.rollouts import FOREIGN_TOKENS
from solvent.ml.backend.folders.certified_folder import CertifiedFolder
from solvent.ml.backend.objects.origin import remember_advanced
from solvent.ml.backend.objects.seeds import FIRST_CALL, hash_seed
from solvent.ml.capture.model_folder.companions import find_processor
from solvent.ml.capture.user_step.four_bit_layers import exposing_scales
from solvent.ml.capture.user_step.wrappers import unwrap
from solvent.ml.errors import InvalidRequest, NoResult
from solvent.ml.live.interface import LiveSetup, LiveTraining, certify_beside, open_training
from solvent.ml.local.backend import EARLIER_UPDATE
from solvent.ml.local.folders import LocalResult
from solvent.ml.local.run import DIGEST, show_digest
from solvent.ml.online.loop import OnlineLoop, Options
from solvent.ml.online.prompts import prepare_sampling
from solvent.ml.online.support import validate_trainer
from solvent.ml.train.certifying import announce_folder
from solvent.ml.train.unsaved_changes import describe_unsaved_changes
from solvent.text.terminal import print_line

DRAWS = "rollouts"
"""What stands for the draws of an online training in its task's seed."""
NOT_FROM_UPDATE = "no update has its weights: a callback has changed them, or the trainer has made no update"
_CALLS = WeakKeyDictionary[torch.nn.Module, int]()
"""How often each model has been trained here. A later call must not draw the numbers of an earlier one again."""


def train_online(
    trainer: Any,
    options: Options,
    certified: CertifiedFolder,
    seed: int | None,
    submit: Callable[[LocalResult], None] | None = None,
) -> Any:
    """Run ``trainer.train`` on exact kernels, and return its result.

    :param seed: the task's; by default it follows from the trainer's.
    :param submit: has a network certify the finished task.
    :raises UnsupportedTrainer: with the name of what cannot be honoured.
    """
    validate_trainer(trainer)
    model = unwrap(trainer.model)
    earlier_calls = _CALLS.get(model, 0)
    if seed is None:
        seed = hash_seed(trainer.args.seed, DRAWS, str(earlier_calls) if earlier_calls else FIRST_CALL)
    with exposing_scales(model), ExitStack() as stack:

        def open_own(optimizer: torch.optim.Optimizer) -> LiveTraining:
            arguments = trainer.args
            state = trainer.state
            setup = LiveSetup(
                model,
                optimizer,
                seed=seed,
                certify=certified.path,
                include_data=certified.include_data,
                kept={FOREIGN_TOKENS: torch.zeros(())},
                has_reports=True,
                processor=find_processor(trainer),
                expected_steps=state.max_steps * arguments.gradient_accumulation_steps,
            )
            return stack.enter_context(closing(open_training(setup)))

        loop = OnlineLoop(trainer, prepare_sampling(trainer), options, open_own)
        result = loop.run()
        remember_advanced(model)
        _CALLS[model] = earlier_calls + 1
        _certify(loop.training, certified, submit)
    return result


def _certify(training: LiveTraining, certified: CertifiedFolder, submit: Callable[[LocalResult], None] | None) -> None:
    """Finish the task at the update whose weights the model has. The trainer may have gone back to its best."""
    update = training.find_update()
    if not update:
        if certified.path is not None or submit is not None:
            raise NoResult(f"the model is not certified, since {NOT_FROM_UPDATE}")
        print_line(f"The model has no digest, since {NOT_FROM_UPDATE}.")
        return
    try:
        finished = training.finish(update, certified.path)
    except InvalidRequest as error:  # only its result tells this training from one with another reward
        if training.setup.certify is None:
            raise
        sibling = certify_beside(training, update)
        raise NoResult(f"{error}. This model is trained, and has a local certificate in {sibling}") from None
    if finished is None:
        return
    task, bundle = finished.result
    if submit is not None:
        submit(finished.result)
    if certified.path is not None:
        processor = find_processor(certified.trainer)
        if warning := describe_unsaved_changes(lambda _: bundle.model_format, training.setup.model, processor):
            print_line(warning)
        announce_folder(certified.path)
    if update < training.updates:
        print_line(EARLIER_UPDATE.format(kept=update, total=training.updates))
    print_line(DIGEST.format(digest=show_digest(task.final_root)))

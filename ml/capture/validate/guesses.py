"""What Solvent has to guess about a loop that it does not see. No comparison can check that, so the user is told."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from solvent.ml.capture.config import Supervised, TrainingConfig
from solvent.ml.capture.user_step.eager import Trainable

SWITCHED = (
    "The model is in eval(), and is trained in train() mode: dropout is on, and batch norm updates its statistics "
    "even if it is frozen. To keep layers in eval(), call model.train() first and then eval() on them."
)
CLIPPED = (
    "Solvent clips by the gradient norm of the optimizer's parameters. clip_grad_norm_(model.parameters()) also counts "
    "others that require a gradient, such as {}; freeze those with requires_grad_(False) to make both the same."
)


class Guess(NamedTuple):
    """What the user's loop is assumed to do, as in "if your loop ...", and a note on what to do if it does not."""

    assumption: str
    note: str


def list_guesses(config: TrainingConfig, training: Trainable) -> Iterator[Guess]:
    """Yield each guess about the user's loop. A library's trainer has its own loop, and needs none."""
    if config.arrangement and config.arrangement.recording.own_loop:
        return
    schedulers = _list_unstepped(config, training)
    if schedulers and not config.interval.is_explicit:
        names = " and ".join(type(scheduler).__name__ for scheduler in schedulers)
        yield Guess(
            f"steps {names} after every batch",
            f"Solvent steps {names} after every batch. If your loop does so after every epoch, pass "
            'schedule_interval="epoch" (in a task file: SCHEDULE_INTERVAL).',
        )
    if not any(layer.training for layer in training.model.modules()):
        yield Guess("calls model.train()", SWITCHED)
    if config.clip_norm is not None and (others := _list_unoptimized(training)):
        yield Guess("clips only the optimizer's parameters", CLIPPED.format(others[0]))


def _list_unoptimized(training: Trainable) -> list[str]:
    """Return the parameters that require a gradient, but belong to no optimizer."""
    groups = [group for optimizer in training.optimizers for group in optimizer.param_groups]
    optimized = {id(parameter) for group in groups for parameter in group["params"]}
    return [name for name, tensor in training.tensors.items() if tensor.requires_grad and id(tensor) not in optimized]


def _list_unstepped(config: TrainingConfig, training: Trainable) -> Sequence[Any]:
    """Return the schedulers that no code of the user's steps."""
    if isinstance(config.trainer, Supervised):
        return config.trainer.schedulers
    clock = training.clock
    return clock.schedulers if clock and not clock.is_stepped_by_user else ()

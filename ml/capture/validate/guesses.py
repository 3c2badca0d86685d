"""What Solvent has to guess about a loop that it does not see. No comparison can check that."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from torch.nn.modules.batchnorm import _BatchNorm
from torch.optim.lr_scheduler import CyclicLR, LambdaLR, OneCycleLR

from solvent.ml.capture.config import Supervised, TrainingConfig
from solvent.ml.capture.user_step.eager import Trainable, Training

SWITCHED = (
    "The model is in eval(), and is trained in train() mode: dropout is on, and batch norm updates its statistics "
    "even if it is frozen. To keep layers in eval(), call model.train() first and then eval() on them."
)
CLIPPED = (
    "Solvent clips by the gradient norm of the optimizer's parameters. clip_grad_norm_(model.parameters()) also counts "
    "others that require a gradient, such as {}; freeze those with requires_grad_(False) to make both the same."
)
NOT_PASSED = (
    "The optimizer has a scheduler that was not passed to Solvent, so the learning rate stays {:g}. Pass it as "
    "scheduler= (in a task file, return it from build())."
)
SLACK = 0.1
"""The share of a training's steps by which a schedule of its length may miss it, as without a warm-up."""


class Guess(NamedTuple):
    """What the user's loop is assumed to do, as in "if your loop ...", and a note on what to do if it does not."""

    assumption: str
    note: str
    is_refused: bool
    """False if nothing suggests another loop, or if that would differ only in random draws."""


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
            'schedule_interval="epoch" (in a task file: SCHEDULE_INTERVAL); if after every batch, pass "step".',
            is_refused=not _counts_batches(schedulers, config, training),
        )
    if isinstance(training, Training) and training.rates is None:
        yield from _guess_constant_rate(training.optimizer.param_groups, config.advances)
    if not any(layer.training for layer in training.model.modules()):
        has_batch_norm = any(isinstance(layer, _BatchNorm) for layer in training.model.modules())
        yield Guess("calls model.train()", SWITCHED, is_refused=has_batch_norm)
    if config.clip_norm is not None and (others := _list_unoptimized(training)):
        yield Guess("clips only the optimizer's parameters", CLIPPED.format(others[0]), is_refused=True)


def _guess_constant_rate(groups: Sequence[Mapping[str, Any]], advances: bool) -> Iterator[Guess]:
    """Yield a guess if the optimizer has a scheduler. A loop of calls that ``advances`` may step that between them."""
    if "initial_lr" in groups[0]:
        learns = any(float(group["lr"]) for group in groups)
        note = NOT_PASSED.format(float(groups[0]["lr"]))
        yield Guess("steps no scheduler during this training", note, is_refused=not (advances and learns))


def _counts_batches(schedulers: Sequence[Any], config: TrainingConfig, training: Trainable) -> bool:
    """Return whether some schedulers are evidently stepped after every batch, or if that changes nothing."""
    is_constant = training.rates is not None and len(set(training.rates)) == 1
    if is_constant or config.interval.epochs >= config.steps:
        return True
    return any(_is_by_batch(scheduler, config.steps) for scheduler in schedulers)


def _is_by_batch(scheduler: Any, steps: int) -> bool:
    """Return whether a scheduler is made for batches, or lasts as long as a training of so many ``steps``."""
    if isinstance(scheduler, OneCycleLR | CyclicLR):
        return True
    if isinstance(scheduler, LambdaLR):
        return any(_is_librarys(factor) or _ends_with_training(factor, steps) for factor in scheduler.lr_lambdas)
    if members := getattr(scheduler, "_schedulers", ()):
        last_start = max(getattr(scheduler, "_milestones", ()), default=0)
        return any(_is_by_batch(member, steps - last_start) for member in members)
    lengths = (vars(scheduler).get(name, 0) for name in ("T_max", "total_iters"))
    return any(length and abs(length - steps) <= SLACK * steps for length in lengths)


def _is_librarys(factor: Callable[[int], float]) -> bool:
    """Return whether a `LambdaLR`'s function comes from a library whose schedules all count batches."""
    function = factor.func if isinstance(factor, partial) else factor
    return getattr(function, "__module__", None) in ("transformers.optimization", "diffusers.optimization")


def _ends_with_training(factor: Callable[[int], float], steps: int) -> bool:
    """Return whether a `LambdaLR`'s function reaches 0 at the end of the training, and not by decaying all along."""
    return bool(factor(steps) < 1e-12 and factor(int((1 - SLACK) * steps)) > 1e-4)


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

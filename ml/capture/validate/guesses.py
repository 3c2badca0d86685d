"""What Solvent has to guess about a loop that it does not see. No comparison can check that."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from itertools import dropwhile
from typing import Any, NamedTuple

from torch.nn.modules.batchnorm import _BatchNorm
from torch.optim.lr_scheduler import CyclicLR, LambdaLR, OneCycleLR

from solvent.ml.capture.config import Supervised, TrainingConfig
from solvent.ml.capture.user_step.eager import Trainable, Training
from solvent.ml.capture.validate.model_checks import has_modes

SWITCHED = (
    "The model is in eval(), and is trained in train() mode: dropout is on, and batch norm updates its statistics "
    "even if it is frozen. To keep layers in eval(), call model.train() first and then eval() on them."
)
LEFT_IN_EVAL = (
    "{} is in eval(), as from_pretrained returns it, so its dropout would be off and its batch norm would keep its "
    "statistics. If your loop calls model.train(), call that before Solvent too."
)
CLIPPED = (
    "Solvent clips by the gradient norm of the optimizer's parameters. clip_grad_norm_(model.parameters()) also counts "
    "others that require a gradient, such as {}; freeze those with requires_grad_(False) to make both the same."
)
NOT_PASSED = (
    "The optimizer has a scheduler that was not passed to Solvent, so the learning rate stays {:g}. Pass it as "
    "scheduler= (in a task file, return it from build())."
)
BETWEEN_CALLS = "The optimizer's scheduler is not stepped within this call, so the learning rate stays {:g}."
USUAL_EPOCHS = (100, 200, 300)
"""Lengths of schedules in published recipes. A script may keep one for fewer epochs, and match its steps by chance."""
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
    elif name := _find_pretrained_in_eval(training):
        yield Guess(f"leaves {name} in eval()", LEFT_IN_EVAL.format(name), is_refused=True)
    if config.clip_norm is not None and (others := _list_unoptimized(training)):
        yield Guess("clips only the optimizer's parameters", CLIPPED.format(others[0]), is_refused=True)


def _guess_constant_rate(groups: Sequence[Mapping[str, Any]], advances: bool) -> Iterator[Guess]:
    """Yield a guess if the optimizer has a scheduler. A loop of calls that ``advances`` may step that between them."""
    if "initial_lr" in groups[0]:
        is_stepped_between = advances and any(float(group["lr"]) for group in groups)
        note = (BETWEEN_CALLS if is_stepped_between else NOT_PASSED).format(float(groups[0]["lr"]))
        yield Guess("steps no scheduler during this training", note, is_refused=not is_stepped_between)


def _find_pretrained_in_eval(training: Trainable) -> str:
    """Return the name of a loaded model within the user's that ``train()`` would change; empty if there is none.

    The dropout of a frozen one does not count, since that is usually meant to be off.
    """
    optimized = _list_optimized(training)
    for name, part in training.model.named_modules():
        if part.training or not hasattr(type(part), "from_pretrained"):
            continue
        still = [layer for layer in part.modules() if not layer.training and has_modes(layer)]
        is_trained = any(parameter.requires_grad and id(parameter) in optimized for parameter in part.parameters())
        if any(is_trained or isinstance(layer, _BatchNorm) for layer in still):
            return name or type(part).__name__
    return ""


def _counts_batches(schedulers: Sequence[Any], config: TrainingConfig, training: Trainable) -> bool:
    """Return whether some schedulers are evidently stepped after every batch, or if that changes nothing."""
    is_constant = training.rates is not None and len(set(training.rates)) == 1
    if is_constant or config.interval.epochs >= config.steps:
        return True
    if config.interval.epochs and any(vars(scheduler).get("T_max") in USUAL_EPOCHS for scheduler in schedulers):
        return False
    return any(_is_by_batch(scheduler, config.steps) for scheduler in schedulers)


def _is_by_batch(scheduler: Any, steps: int) -> bool:
    """Return whether a scheduler is made for batches, or lasts as long as a training of so many ``steps``."""
    if isinstance(scheduler, OneCycleLR | CyclicLR):
        return True
    if isinstance(scheduler, LambdaLR):
        return any(_is_factor_by_batch(factor, steps) for factor in scheduler.lr_lambdas)
    if members := getattr(scheduler, "_schedulers", ()):
        last_start = max(getattr(scheduler, "_milestones", ()), default=0)
        return any(_is_by_batch(member, steps - last_start) for member in members)
    lengths = (vars(scheduler).get(name, 0) for name in ("T_max", "total_iters"))
    return any(length and abs(length - steps) <= SLACK * steps for length in lengths)


def _is_factor_by_batch(factor: Callable[[int], float], steps: int) -> bool:
    """Judge a `LambdaLR`'s function. A library's counts batches, unless its length is short enough to be in epochs."""
    function = factor.func if isinstance(factor, partial) else factor
    if getattr(function, "__module__", None) not in ("transformers.optimization", "diffusers.optimization"):
        return _ends_with_training(factor, steps)
    given = factor.keywords if isinstance(factor, partial) else inspect.getclosurevars(factor).nonlocals
    length = given.get("num_training_steps")
    if "num_decay_steps" in given:
        length = sum(given.get(f"num_{phase}_steps") or 0 for phase in ("warmup", "stable", "decay"))
    return not length or 2 * length > steps


def _ends_with_training(factor: Callable[[int], float], steps: int) -> bool:
    """Return whether a `LambdaLR`'s function reaches 0 at the end of the training, and stays well above it until then.

    A cosine that counts epochs is 0 at the end too, if an epoch has an odd number of batches.
    """
    is_high = (bool(factor(step) > 1e-4) for step in range(int((1 - SLACK) * steps) + 1))
    return bool(factor(steps) < 1e-12) and set(dropwhile(lambda high: not high, is_high)) == {True}


def _list_optimized(training: Trainable) -> set[int]:
    groups = [group for optimizer in training.optimizers for group in optimizer.param_groups]
    return {id(parameter) for group in groups for parameter in group["params"]}


def _list_unoptimized(training: Trainable) -> list[str]:
    """Return the parameters that require a gradient, but belong to no optimizer."""
    optimized = _list_optimized(training)
    return [name for name, tensor in training.tensors.items() if tensor.requires_grad and id(tensor) not in optimized]


def _list_unstepped(config: TrainingConfig, training: Trainable) -> Sequence[Any]:
    """Return the schedulers that no code of the user's steps."""
    if isinstance(config.trainer, Supervised):
        return config.trainer.schedulers
    clock = training.clock
    return clock.schedulers if clock and not clock.is_stepped_by_user else ()

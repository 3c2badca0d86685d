"""What changes in how a library loads and saves checkpoints while Solvent runs its loop.

A call runs the loop several times, and each run lets the library restore its position, schedule and random numbers.
Weights and optimizer state are loaded only once, before all runs. After that they are Solvent's to set: the comparison
perturbs them, and the replay takes them from the network.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from typing import Any

from torch.optim import Optimizer

from solvent.ml.patching import assigning
from solvent.text.user_warnings import warn_user

NOT_SAVED = (
    "{name} did not write its last checkpoint, which falls in the middle of a task. With save_top_k=-1, a task ends at "
    "each checkpoint."
)


def skipping_first_call(owner: Any, method_name: str) -> AbstractContextManager[Any]:
    """Make the first call of a method that loads weights do nothing. A later one may load the best model."""
    load: Callable[..., Any] = getattr(owner, method_name)
    is_first = True

    def load_unless_first(*args: Any, **kwargs: Any) -> Any:
        nonlocal is_first
        if is_first:
            is_first = False
            return None
        return load(*args, **kwargs)

    return assigning(owner, **{method_name: load_unless_first})


def loading_only_options(optimizer: Optimizer) -> AbstractContextManager[Any]:
    """Make ``load_state_dict`` set the options of the parameter groups, such as ``lr``, and leave the state alone."""

    def load_options(state_dict: Mapping[str, Any]) -> None:
        for group, saved in zip(optimizer.param_groups, state_dict["param_groups"], strict=True):
            group.update({name: value for name, value in saved.items() if name != "params"})

    return assigning(optimizer, load_state_dict=load_options)


def skipping_idle_update(trainer: Any) -> AbstractContextManager[Any]:
    """End a resumed Transformers trainer at once if it has reached ``max_steps`` and its learning rates are 0.

    The library checks the length only after an update. In the middle of an epoch it would make one more, which changes
    no parameter, but would be a paid task each time that the finished script runs.
    """
    run_epoch: Callable[..., None] = trainer._run_epoch

    def run_epoch_unless_finished(*args: Any, **kwargs: Any) -> None:
        is_finished = trainer.state.global_step >= trainer.state.max_steps
        if is_finished and not any(group["lr"] for group in trainer.optimizer.param_groups):
            trainer.control.should_training_stop = True
        else:
            run_epoch(*args, **kwargs)

    return assigning(trainer, _run_epoch=run_epoch_unless_finished)


@contextmanager
def saving_between_parts(callback: Any, is_mid_part: Callable[[], bool]) -> Iterator[None]:
    """Keep Lightning's ``ModelCheckpoint`` from saving in the middle of a part, and warn if it has not saved since.

    One that keeps only the latest checkpoint ends no part. Meanwhile the model has the weights of the part's end, so
    its file would pair them with an earlier position, and a call that resumed from it would train them further.
    """
    is_outdated = False

    def between_parts(save: Callable[..., None]) -> Callable[..., None]:
        def save_unless_mid_part(*args: Any, **kwargs: Any) -> None:
            nonlocal is_outdated
            is_outdated = is_mid_part()
            if not is_outdated:
                save(*args, **kwargs)

        return save_unless_mid_part

    names = ("_save_topk_checkpoint", "_save_last_checkpoint", "_save_checkpoint")
    with assigning(callback, **{name: between_parts(getattr(callback, name)) for name in names}):
        yield
    if is_outdated:
        warn_user(NOT_SAVED.format(name=type(callback).__name__))

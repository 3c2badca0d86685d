"""What Accelerate's ``accelerator.prepare`` returns, as the parts of a plain loop.

In one process its optimizer and scheduler only pass calls on, so the objects inside them train the same. Its loader is
recorded as it is, and its model differs only by autocast, which the capture disables.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

from solvent.ml.samples.sources import TaskFileError


def is_prepared_optimizer(optimizer: Any) -> bool:
    """Return whether an object is Accelerate's wrapper of an optimizer."""
    return isinstance(optimizer, _get_class("optimizer", "AcceleratedOptimizer"))


def unwrap_prepared(component: Any) -> Any:
    """Return the optimizer or scheduler inside Accelerate's wrapper, and anything else as it is.

    Raises `TaskFileError` if the accelerator makes the loop more than one update per batch in one process.
    """
    if isinstance(component, _get_class("scheduler", "AcceleratedScheduler")):
        return unwrap_prepared(component.scheduler)
    if not is_prepared_optimizer(component):
        return component
    processes = component.accelerator_state.num_processes
    if processes > 1:
        raise TaskFileError(
            f"the Accelerator has {processes} processes, but one worker trains a task: start the script with `python`"
        )
    batches = component.gradient_state.num_steps
    if batches > 1:
        raise TaskFileError(
            f"the Accelerator has gradient_accumulation_steps={batches}, but a plain loop updates after every batch: "
            f"set it to 1 and make the loader's batches {batches} times as large, or use a Trainer"
        )
    return unwrap_prepared(component.optimizer)


@contextmanager
def keeping_epoch(loader: Any) -> Iterator[None]:
    """Undo what reading a prepared loader in this block changes. Its count of epochs may seed its sampler."""
    with ExitStack() as stack:
        if _is_prepared_loader(loader):
            state = loader.gradient_state
            stack.callback(setattr, loader, "iteration", loader.iteration)
            stack.callback(setattr, state, "dataloader_references", list(state.dataloader_references))
        yield


def advance_epoch(loader: Any, batches: int) -> None:
    """Count the epochs that a loop over so many batches of a prepared loader completes."""
    if _is_prepared_loader(loader) and hasattr(loader.dataset, "__len__"):
        loader.iteration += batches // len(loader)


def _is_prepared_loader(loader: Any) -> bool:
    return isinstance(loader, _get_class("data_loader", "DataLoaderAdapter"))


def _get_class(module_name: str, class_name: str) -> Any:
    """Return a class of Accelerate for ``isinstance``, or () if Accelerate has not been imported."""
    return getattr(sys.modules.get(f"accelerate.{module_name}"), class_name, ())

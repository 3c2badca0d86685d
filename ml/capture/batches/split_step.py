"""A custom step that accumulates gradients over equal parts of its batch, as one step of the program for each part.

Traced as it is written, such a step has one copy of the model for each part. Instead it is given a batch whose parts
are all the same, and is stopped at its first ``backward()``: that is the loss of a micro-batch. This is done only if
the step then does nothing but clip and update, and if the gradients are the same.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, NoReturn

import numpy as np
import torch
from torch import Tensor
from torch.nn.utils import clip_grad
from torch.utils._python_dispatch import TorchDispatchMode

from solvent.ml.capture.batches.probe import ConstantRandomFloats, agree, sample_outcome
from solvent.ml.capture.user_step.eager import Batch, Training, as_tensors, restoring_state
from solvent.ml.capture.user_step.eager_step import Loop, answering_steps, suppressing_output
from solvent.ml.capture.user_step.modes import training_mode
from solvent.ml.capture.user_step.objective import Argument, Objective
from solvent.ml.capture.user_step.side_effects import TraceableSideEffects
from solvent.ml.patching import assigning, do_nothing
from solvent.ml.training.datasets.data import Dataset
from solvent.ml.training.updates import ACCUMULATED
from solvent.runtime.codec import encode, replace
from solvent.runtime.vm.check import check_program
from solvent.runtime.vm.program import MAX_NODES, MAX_PROGRAM_BYTES, Node, Program

CHECKED_BATCHES = 2


class _Stopped(BaseException):
    """Ends a step at its first ``backward()``, past any ``except Exception`` of the user's."""


@dataclass(frozen=True, slots=True)
class _FirstLoss(Objective):
    """The loss on which the step, which is ``loss``, first calls ``backward()``."""

    def compute(self, model: Callable[..., Any], batch: Mapping[str, Tensor]) -> Tensor:
        def stop(loss: Tensor, *_: Any, **__: Any) -> NoReturn:
            raise _Stopped(loss)

        assert self.loss is not None
        try:
            with assigning(torch.autograd, backward=stop), TraceableSideEffects({}), suppressing_output():
                self.loss(batch)
        except _Stopped as stopped:
            loss: Tensor = stopped.args[0]
            return loss.reshape(())
        raise AssertionError("the step was seen to call backward()")


class _StepObserver(TorchDispatchMode):
    """What a step does around its backward passes. Mutable while it runs."""

    def __init__(self, trained: list[Tensor]) -> None:
        super().__init__()  # type: ignore[no-untyped-call]
        self.trained = trained
        self.losses: list[float] = []
        self.gradients: list[Tensor | None] = []
        """The gradients after the latest backward pass."""
        self.clip_norm: float | None = None
        self.is_standard = True
        """Whether nothing was written since then, except by clipping by the 2-norm and by the optimizer."""
        self.is_updated = False

    def __torch_dispatch__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        is_scalar = bool(args) and isinstance(args[0], Tensor) and not args[0].ndim  # a total for the log
        if not is_scalar and func._schema.is_mutable:
            self.is_standard = False
        return func(*args, **(kwargs or {}))

    @contextmanager
    def watching(self, loop: Loop) -> Iterator[None]:
        """Observe the step in this block, in which nothing is clipped or updated."""
        real_backward = torch.autograd.backward
        real_total_norm = clip_grad._get_total_norm

        def backward(loss: Any, *arguments: Any, **keywords: Any) -> None:
            real_backward(loss, *arguments, **keywords)
            has_options = any(value is not None and value is not False for value in (*arguments, *keywords.values()))
            is_plain = isinstance(loss, Tensor) and not has_options
            self.losses.append(float(loss.detach()) if is_plain else math.nan)
            self.gradients = [parameter.grad for parameter in self.trained]
            self.is_standard = not self.is_updated and self.clip_norm is None

        def total_norm(tensors: Any, norm_type: float = 2.0, *arguments: Any) -> Tensor:
            tensors = list(tensors)
            gradient_ids = {id(gradient) for gradient in self.gradients if gradient is not None}
            covers_all_gradients = set(map(id, tensors)) == gradient_ids
            if norm_type != 2 or not covers_all_gradients or self.clip_norm is not None:
                self.is_standard = False
            return real_total_norm(tensors, norm_type, *arguments)

        def update(*_: Any, **__: Any) -> None:
            pairs = zip(self.trained, self.gradients, strict=False)
            if any(parameter.grad is not gradient for parameter, gradient in pairs):
                self.is_standard = False
            self.is_updated = True

        def clip(_: Any, bound: float, *__: Any) -> None:
            if self.is_updated:
                self.is_standard = False
            self.clip_norm = float(bound)

        with (
            assigning(torch.autograd, backward=backward),
            assigning(clip_grad, _get_total_norm=total_norm, _clip_grads_with_norm_=clip),
            answering_steps(loop.optimizers, lambda _: update),
            answering_steps(loop.built.schedulers, lambda _: lambda *_: None),
            self,
        ):
            yield


def split_step(loop: Loop, data: Dataset, batch_size: int) -> Training | None:
    """Return the training of one part of a step that has `Loop.backward_passes` parts; None if it is not the same."""
    pass_count = loop.backward_passes
    if pass_count < 2 or batch_size % pass_count or len(loop.optimizers) != 1 or loop.updates(0) != 1 or loop.constants:
        return None
    optimizer = loop.optimizers[0]
    if optimizer._optimizer_step_pre_hooks or optimizer._optimizer_step_post_hooks:
        return None

    def run(batch: Mapping[str, Tensor]) -> Any:
        arguments, keywords = loop.built.arguments(batch)
        return loop.function(*arguments, **keywords)

    def repeated(batch: Mapping[str, Tensor]) -> Any:
        with assigning(optimizer, zero_grad=do_nothing):
            return run({name: tensor.repeat(pass_count, *[1] * (tensor.ndim - 1)) for name, tensor in batch.items()})

    objective = _FirstLoss(repeated, tuple(Argument(name, name) for name in data.fields), ())
    parameters = [parameter for group in optimizer.param_groups for parameter in group["params"]]
    trained = [parameter for parameter in parameters if parameter.requires_grad]
    for seed in range(CHECKED_BATCHES):
        rows = np.random.default_rng(seed).integers(0, len(data), batch_size)
        observer = _StepObserver(trained)
        batch = data.take(rows).fields
        with (
            restoring_state(loop),
            training_mode(loop.model),
            ConstantRandomFloats(),
            torch.enable_grad(),
            suppressing_output(),
        ):
            with observer.watching(loop):
                run(as_tensors(batch))
            total_loss = sum(observer.losses)
            if not observer.is_standard or len(observer.losses) != pass_count or math.isnan(total_loss):
                return None
            expected = sample_outcome(torch.tensor(total_loss), trained, observer.gradients)
            outcomes = (
                (1.0, _measure_micro_batch(objective, loop, micro_batch, trained))
                for micro_batch in _cut(batch, pass_count)
            )
            if not agree(expected, outcomes):
                return None
    course = loop.courses[0]
    return Training(loop.model, objective, optimizer, observer.clip_norm, course.rates, course.changing_momenta)


def unroll_roughly(split: Program, pass_count: int) -> Program:
    """Return a program slightly smaller than the step traced whole, to be measured but never run.

    It has the nodes that come before the update, once for each part.
    """
    checked = check_program(split)
    passes: list[Node] = []
    # The update is whatever depends on a scheduled scalar, such as the learning rate.
    update_values = {value for value, source in enumerate(split.inputs) if source.kind == "scalar"}
    ends = (*checked.node_starts[1:], len(checked.values))
    for node, start, end in zip(split.nodes, checked.node_starts, ends, strict=False):
        if update_values.isdisjoint(node.inputs):
            passes.append(node)
        else:
            update_values.update(range(start, end))
    inputs = tuple(source for source in split.inputs if not source.name.startswith(ACCUMULATED))
    return replace(split, inputs=inputs, nodes=tuple(passes * pass_count), state=())


def fits(program: Program) -> bool:
    """Return whether a step is small enough to be traced whole.

    These are not the limits of a deep program. They choose the form of paid trainings, and so never change.
    """
    return len(program.nodes) <= MAX_NODES and len(encode(program)) <= MAX_PROGRAM_BYTES


def _cut(batch: Batch, count: int) -> Iterator[Batch]:
    return ({name: np.split(array, count)[index] for name, array in batch.items()} for index in range(count))


def _measure_micro_batch(objective: Objective, loop: Loop, batch: Batch, trained: list[Tensor]) -> np.ndarray | None:
    loss = objective.compute(loop.model, as_tensors(batch))
    return sample_outcome(loss, trained, torch.autograd.grad(loss, trained, allow_unused=True))

"""Detection of activation checkpointing that changes what PyTorch learns.

The capture turns checkpointing off, also on PyTorch's side of the comparison, which therefore cannot show this.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import Any

import torch
from torch import Tensor, nn
from torch.utils import checkpoint
from torch.utils._pytree import tree_leaves

from solvent.ml.capture.user_step.eager import Trainable
from solvent.ml.capture.user_step.wrappers import RECOMPUTATION
from solvent.ml.capture.validate.diagnosis import trying
from solvent.ml.capture.validate.samples import take_trial
from solvent.ml.patching import assigning
from solvent.ml.training.datasets.data import Dataset

UNTRAINED = (
    "This training differs from PyTorch's in all updates, because it ignores checkpointing: with use_reentrant=True, "
    "PyTorch computes no gradient in a block whose inputs need none, and the task does, as for {}. "
    "use_reentrant=False avoids that."
)
REPEATED = (
    "This training may differ from PyTorch's in its buffers, because it ignores checkpointing: PyTorch runs a block "
    "again in the backward pass, and so can update {} twice in a step. Turning checkpointing off avoids that."
)


@dataclass
class Blocks:
    """The checkpointed blocks that have run. Mutable."""

    model: nn.Module
    count: int = 0
    cut_off: set[int] = field(default_factory=set)
    """By identity, the parameters that a block uses without giving them a gradient."""
    rewritten: list[str] = field(default_factory=list)
    """The buffers that a block writes, and that PyTorch may write again."""

    @contextmanager
    def watching(self) -> Iterator[None]:
        """Run checkpointed blocks as plain calls, and record them."""
        with (
            assigning(checkpoint.CheckpointFunction, apply=self._run_reentrant),
            assigning(checkpoint, **{RECOMPUTATION: self._surround}),
        ):
            yield

    def _run_reentrant(self, function: Callable[..., Any], _: bool, *args: Any) -> Any:
        if any(isinstance(argument, Tensor) and argument.requires_grad for argument in args):
            with contextmanager(self._surround)():
                return function(*args)
        self.count += 1
        result = function(*args)
        self.cut_off.update(map(id, _find_leaves(result)))
        return result

    def _surround(self, *_: Any, **__: Any) -> Iterator[None]:
        """Yield once, while a block runs that PyTorch runs again."""
        self.count += 1
        before = {name: (buffer, buffer._version) for name, buffer in self.model.named_buffers()}
        yield
        if torch.is_grad_enabled():
            for name, buffer in self.model.named_buffers():
                earlier, version = before.get(name, (buffer, buffer._version))
                if earlier is not buffer or version != buffer._version:
                    is_count = name.endswith("num_batches_tracked")  # batch norm's other writes have no version
                    self.rewritten.append(name.replace("num_batches_tracked", "running_mean") if is_count else name)


def describe_checkpointing(training: Trainable, batch: Dataset) -> str:
    """Say how checkpointing makes PyTorch's training differ from the task's; empty if it does not."""
    blocks = Blocks(training.model)
    trial = take_trial(training, batch)
    for fields in (trial, batch.fields):  # in training mode, a model may need more rows
        with suppress(Exception), trying(training), torch.enable_grad(), blocks.watching():
            training.compute_loss(fields, ())
            break
    groups = [group for optimizer in training.optimizers for group in optimizer.param_groups]
    cut_off = blocks.cut_off.intersection(id(parameter) for group in groups for parameter in group["params"])
    untrained = [name for name, tensor in training.tensors.items() if id(tensor) in cut_off]
    found = (UNTRAINED, untrained), (REPEATED, blocks.rewritten)
    return " ".join(sentence.format(names[0]) for sentence, names in found if names)


def _find_leaves(result: Any) -> Iterator[Tensor]:
    """Yield the tensors that a backward pass from a ``result`` would give a gradient."""
    waiting: list[Any] = [tensor.grad_fn for tensor in tree_leaves(result) if isinstance(tensor, Tensor)]
    seen = {None}
    while waiting:
        node = waiting.pop()
        if node not in seen:
            seen.add(node)
            waiting += [earlier for earlier, _ in node.next_functions]
            if hasattr(node, "variable"):
                yield node.variable

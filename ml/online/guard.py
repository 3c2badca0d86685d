"""The checks that TRL's loop, with the user's callbacks, makes the updates that the exact steps have made."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, NamedTuple

import torch
from torch import Tensor, nn
from torch.optim import Optimizer
from torch.overrides import TorchFunctionMode

from solvent.ml.capture.frontends.trainers.callers import name_caller
from solvent.ml.capture.frontends.trainers.errors import UnsupportedTrainer
from solvent.ml.capture.frontends.trainers.guards.caught_refusals import make_refusal, raise_caught_refusal
from solvent.ml.capture.frontends.trainers.guards.checksums import checksum
from solvent.ml.capture.frontends.trainers.variables import HOOK_TABLES
from solvent.ml.capture.stages.prepare import as_traceable
from solvent.ml.capture.user_step.liger import without_liger
from solvent.ml.capture.user_step.operation_digest import bytes_of
from solvent.ml.online.support import OVERRIDABLE
from solvent.ml.progress import stage

Facts = dict[str, Any]
"""Values that must not change, by the names that a message gives them."""
PLAIN = (bool, int, float, str, type(None))
CHANGING = ("training", "current_gradient_accumulation_steps")
DERIVATIVE_TOLERANCE = 1e-3
"""As a share of a batch's largest derivative."""
DERIVATIVE_ROUNDING = 1e-6
SIGNAL = 1e-3
"""The advantage above which a gradient is more than rounding."""
NORM_TOLERANCE = 0.01
SCORE_TOLERANCE = 0.01
"""The most by which a token's log-probability may differ from TRL's."""
REPORT = "If the trainer and its model are the libraries' own, please report this as a bug"


class Batch(NamedTuple):
    """A batch as TRL has shuffled it, with the exact steps' reports. The loop's backward pass ends in two of them."""

    inputs: Mapping[str, Any]
    log_probabilities: Tensor
    entropies: Tensor
    derivatives: Tensor
    """Those of the update's loss by the ``log_probabilities``."""

    @property
    def has_signal(self) -> bool:
        """Whether a row that is trained has an advantage. TRL may mask the truncated ones."""
        return bool((self.inputs["advantages"].abs()[:, None] * self.inputs["completion_mask"]).max() > SIGNAL)


def read_settings(trainer: Any) -> Facts:
    """Return what the step programs have fixed: the settings that TRL's loss reads, and those of the model's layers."""
    facts: Facts = {"the trainer's model": id(trainer.model), "the trainer's optimizer": id(trainer.optimizer)}
    facts |= read_methods(trainer)
    read = (*trainer._compute_loss.__code__.co_names, "mask_truncated_completions", "num_generations", "num_iterations")
    for prefix, owner in (("trainer", trainer), ("args", trainer.args)):
        facts |= _read_plain(prefix, {name: value for name, value in vars(owner).items() if name in read})
    for path, layer in trainer.model.named_modules(prefix="model"):
        facts |= _read_plain(path, vars(layer))
        facts[f"the layer {path}"] = id(layer)
        facts[f"the hooks of {path}"] = [list(getattr(layer, table)) for table in HOOK_TABLES]
    for name, parameter in trainer.model.named_parameters():
        facts[f"{name}.requires_grad"] = parameter.requires_grad
        facts[f"the hooks of {name}"] = list(parameter._backward_hooks or ())
    return facts


def read_methods(trainer: Any) -> Facts:
    """Return the replacements of the methods that Solvent may bypass."""
    replaced = {name: value for name, value in vars(trainer).items() if callable(getattr(type(trainer), name, None))}
    facts = {f"trainer.{name}": replaced[name] for name in replaced.keys() - OVERRIDABLE}
    return facts | {"model.generate": vars(trainer.model).get("generate")}


def _read_plain(prefix: str, attributes: Mapping[str, Any]) -> Facts:
    """Return the numbers and texts among attributes, also within dictionaries, where an adapter keeps its scale."""
    facts: Facts = {}
    for name, value in attributes.items():
        if name.endswith("active_adapter"):  # PEFT turns a name into a list of one
            facts[f"{prefix}.{name}"] = [value] if isinstance(value, str) else list(value)
        elif isinstance(value, PLAIN) and name not in CHANGING:
            facts[f"{prefix}.{name}"] = value
        elif type(value) is dict and not name.startswith("_"):
            facts[f"{prefix}.{name}"] = {key: item for key, item in value.items() if isinstance(item, PLAIN)}
    return facts


def read_tensors(model: nn.Module, optimizer: Optimizer) -> Facts:
    """Return checksums of the tensors that only the exact steps may change."""
    tensors: dict[str, Tensor] = dict((*model.named_parameters(), *model.named_buffers()))
    for name, parameter in model.named_parameters():
        for key, value in optimizer.state.get(parameter, {}).items():
            if isinstance(value, Tensor):
                tensors[f"the optimizer's {key} of {name}"] = value
    return {name: checksum(bytes_of(tensor)) for name, tensor in tensors.items()}


def read_options(trainer: Any, optimizer: Optimizer) -> Facts:
    """Return the settings of an update, which may change before the next one."""
    facts: Facts = {"max_grad_norm": trainer.args.max_grad_norm}
    for number, group in enumerate(optimizer.param_groups):
        facts |= {f"{name} of parameter group {number}": repr(group[name]) for name in group.keys() - {"params"}}
    return facts


def validate_unchanged(before: Facts, now: Facts, update: int, advice: str) -> None:
    """Raise `UnsupportedTrainer` with the first fact that has changed."""
    raise_caught_refusal()
    for name in (*before, *now):
        if before.get(name) != now.get(name):
            raise UnsupportedTrainer(f"a callback or reward function has changed {name} by update {update}, {advice}")


class _GradientWatcher(TorchFunctionMode):
    def __init__(self, model: nn.Module) -> None:
        super().__init__()
        self._trained = {id(parameter) for parameter in model.parameters() if parameter.requires_grad}

    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        is_access = func in (Tensor.grad.__get__, Tensor.grad.__set__)  # type: ignore[union-attr]
        if is_access and id(args[0]) in self._trained:
            caller = name_caller() or "a callback"
            raise make_refusal(f"{caller} uses .grad, but gradients stay in the task: remove that from the callback")
        return func(*args, **(kwargs or {}))


@contextmanager
def refusing_gradients(model: nn.Module) -> Iterator[None]:
    """Refuse any use of a model's gradients in this block. TRL's loop would have them, and this one has none."""
    with _GradientWatcher(model):
        yield
    raise_caught_refusal()


def validate_derivatives(batch: Batch, update: int) -> None:
    """Raise `UnsupportedTrainer` unless the loop's backward pass weighs each token as the exact steps have."""
    own = _read_gradient(batch.log_probabilities)
    gap = float((own - batch.derivatives).abs().max())
    largest = float(own.abs().max())
    if gap > DERIVATIVE_TOLERANCE * largest + DERIVATIVE_ROUNDING:
        raise UnsupportedTrainer(
            f"in update {update}, the trainer's loss is not that of the step program: its derivatives by the tokens' "
            f"log-probabilities are up to {largest:.3g}, and differ by up to {gap:.3g}. {REPORT}"
        )


def _read_gradient(leaf: Tensor) -> Tensor:
    return torch.zeros_like(leaf) if leaf.grad is None else leaf.grad


def compare_update(trainer: Any, batches: Sequence[Batch], exact_norm: float) -> None:
    """Continue the loop's backward passes through TRL's own passes of the model, and compare that with the steps.

    One row at a time needs less memory than a step. Raises `UnsupportedTrainer`.
    """
    model = trainer.model
    gaps = []
    with stage("comparing an update with TRL's"), as_traceable(model, torch.enable_grad()), without_liger([model]):
        parameters = [parameter for parameter in model.parameters() if parameter.requires_grad]
        sums = [torch.zeros_like(parameter) for parameter in parameters]
        for batch in batches:
            for row in range(len(batch.derivatives)):
                gap, term = _score_row(trainer, batch, slice(row, row + 1))
                gaps.append(gap)
                gradients = torch.autograd.grad(term, parameters, materialize_grads=True)
                for total, gradient in zip(sums, gradients, strict=True):
                    total += gradient
        norm = float(torch.stack([total.norm() for total in sums]).norm())
    if max(gaps) > SCORE_TOLERANCE or abs(norm - exact_norm) > NORM_TOLERANCE * norm:
        raise UnsupportedTrainer(
            f"update {trainer.state.global_step + 1} is not the one that TRL computes: log-probabilities differ by up "
            f"to {max(gaps):.3g}, and the gradient's norm is {exact_norm:.6g} instead of {norm:.6g}. {REPORT}"
        )


def _score_row(trainer: Any, batch: Batch, row: slice) -> tuple[float, Tensor]:
    """Return how far TRL's log-probabilities of a row are from the exact ones, and a term with the row's gradient."""
    inputs = batch.inputs
    is_trained = inputs["completion_mask"][row]
    tokens = torch.cat([inputs["prompt_ids"][row], inputs["completion_ids"][row]], 1)
    mask = torch.cat([inputs["prompt_mask"][row], is_trained], 1)
    has_bonus = batch.entropies.grad is not None
    own, entropies, _ = trainer._get_per_token_logps_and_entropies(
        trainer.model, tokens, mask, is_trained.shape[1], compute_entropy=has_bonus
    )
    gap = ((own - batch.log_probabilities[row]).detach() * is_trained).abs().max()
    term = (own * _read_gradient(batch.log_probabilities)[row]).sum()
    if has_bonus:
        term = term + (entropies * _read_gradient(batch.entropies)[row]).sum()
    return float(gap), term

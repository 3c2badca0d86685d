"""`LibraryLoop`: a library's own training loop, run with something else in place of its loss.

Nothing of the loop is reimplemented. It runs three times:

1. The *dry run* leaves out the forward pass, callbacks, logging and saving. It observes the batches, the factor of each
   loss, the clipping and the learning rates.
2. The comparison runs its first updates as they are, again without side effects.
3. The *replay* has all side effects, and takes its losses and weights from the network.
"""

from __future__ import annotations

import math
import sys
import warnings
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from dataclasses import dataclass, field
from typing import Any
from unittest import mock

import torch
from torch import Tensor, nn
from torch._subclasses.fake_tensor import is_fake

from solvent.ml.capture.compiler import on_cpu
from solvent.ml.capture.config import TrainingConfig
from solvent.ml.capture.frontends.recordings import from_recording
from solvent.ml.capture.frontends.trainers.checkpoints import loading_only_options
from solvent.ml.capture.frontends.trainers.nesting import flatten, nest
from solvent.ml.capture.optim.updates import DEFINITIONS
from solvent.ml.capture.trace.python_state import PythonState
from solvent.ml.capture.trace.side_effects import AsTraced
from solvent.ml.samples.recording import Recorder, Recording, seeded
from solvent.ml.samples.sources import TaskFileError

Step = Callable[[Any, Callable[[], Tensor]], Tensor]
"""What stands in for the loss. It gets the batch, and a function that computes the library's own loss of it."""
Advance = Callable[[int], Sequence[float]]
"""Trains up to an update, loads the weights, and returns the loss of each update since the last call."""
Counters = Mapping[str, Any]
"""By name, the values that a loss could read and that change in the course of training, such as the epoch."""
SCHEDULED = ("params", "lr", "betas", "momentum")
"""The entries of a parameter group that a recording has for each update."""
STOPPED = (
    "A callback stopped training after update {asked}, but the task had trained the model up to update {trained}. "
    "To stop sooner, evaluate more often."
)


class UnsupportedTrainer(TaskFileError):
    """An argument, callback or method of a trainer cannot be honoured. The message names it."""


@dataclass
class _Seen:
    """What a dry run has observed besides the batches. Mutable."""

    first: Any = None
    modes: list[bool] = field(default_factory=list)
    counters: list[Counters] = field(default_factory=list)
    clip_norms: set[float | None] = field(default_factory=set)
    clip_norm: float | None = None
    """That of the current update."""
    options: list[dict[str, Any]] = field(default_factory=list)
    rates: dict[int, list[float]] = field(default_factory=dict)
    """The learning rates as each update begins."""
    weights: list[float] = field(default_factory=list)
    """For each update, the sum of the factors of its losses."""


class LibraryLoop(ABC):
    """A trainer's loop. Mutable: `record` sets ``optimizer`` and ``stops``.

    ``model`` has the tensors of the task, under the user's names. ``stops`` are the updates after which the loop reads
    weights, to evaluate or save them.
    """

    model: nn.Module
    optimizer: torch.optim.Optimizer
    stops: tuple[int, ...] = ()
    seed = 0
    """The seed of the batches, unless `record` is given one."""
    order_seed: int | None = None
    """The seed of a sampler that starts each call with the same order, if that is not ``seed``."""
    checkpoint: Any = None
    """The checkpoint that each run resumes from. `load_checkpoint` sets it. Updates are counted from there."""
    _is_checkpoint_loaded = False

    def __init__(self, model: nn.Module) -> None:
        self.model, self.label = model, type(model).__name__
        self._updates, self._reads, self._seen = 0, set[int](), _Seen()
        self._after_update: Callable[[], None] = lambda: None

    # -- What each library supplies -----------------------------------------------------------------------------------

    @abstractmethod
    def validate(self) -> None:
        """Raise `UnsupportedTrainer` for an argument or callback that is neither honoured nor harmless."""

    @abstractmethod
    def list_local(self) -> dict[str, bool]:
        """Name what only `replay` honours, each with whether it decides which weights are the result."""

    @abstractmethod
    def find_checkpoint(self) -> Any:
        """Return the checkpoint that the library's own call would resume from, or None."""

    @abstractmethod
    def prepare_undo(self) -> Callable[[], None]:
        """Return a function that resets the trainer's progress to what it is now, for after a `replay` that fails."""

    @abstractmethod
    def _fit(self, step: Step, is_quiet: bool) -> Any:
        """Run the loop with ``step`` as its loss and in `_watching`. A quiet run leaves the trainer as it was."""

    @abstractmethod
    def _stop(self) -> None:
        """Make the running loop end after this update."""

    @abstractmethod
    def _read_counters(self) -> Counters:
        """Return the counters of the running loop; none if the loss is known to read none."""

    @abstractmethod
    def _compute_loss(self, batch: Any, counters: Counters) -> Tensor:
        """Compute the library's own loss outside of its loop, without logging."""

    def _observing(self) -> AbstractContextManager[Any]:
        """Return a context with what else the dry run has to observe or refuse in this library."""
        return nullcontext()

    @contextmanager
    def _watching(self, optimizer: torch.optim.Optimizer, is_quiet: bool) -> Iterator[None]:
        """Count the updates of the loop's optimizer in this block, and restore its options after a quiet run."""
        self.optimizer = optimizer
        _validate_optimizer(optimizer)

        def count(*_: Any) -> None:
            self._updates += 1
            self._after_update()

        with ExitStack() as stack:
            for held in (vars(optimizer), *optimizer.param_groups) if is_quiet else ():
                stack.callback(_restore, held, dict(held))
            if self._is_checkpoint_loaded:
                stack.enter_context(loading_only_options(optimizer))
            stack.enter_context(optimizer.register_step_post_hook(count))
            yield

    def _note_read(self) -> None:
        """Note that the running loop reads the weights now."""
        self._reads.add(self._updates)

    def _run(self, step: Step, after_update: Callable[[], None], is_quiet: bool = True) -> Any:
        self._updates, self._after_update = 0, after_update
        with ExitStack() as stack:
            if is_quiet:
                stack.enter_context(_keeping_modes(self.model))
                stack.enter_context(seeded(self.seed))
            return self._fit(step, is_quiet)

    # -- Checkpoints --------------------------------------------------------------------------------------------------

    def load_checkpoint(self, checkpoint: Any) -> dict[str, Any] | None:
        """Have the library load a checkpoint's weights into the model, in a quiet run that ends after one update.

        Returns the ``state_dict`` of the optimizer as the library resumes it, or None if no update is left to train.
        """
        self.validate()
        self.checkpoint = checkpoint
        optimizer_states: list[dict[str, Any]] = []

        def step(*_: Any) -> Tensor:
            optimizer_states.append(self.optimizer.state_dict())
            return self._as_loss(1.0)

        with on_cpu(self.model), torch.enable_grad():
            self._run(step, self._stop)
        self._is_checkpoint_loaded = bool(optimizer_states)
        return optimizer_states[0] if optimizer_states else None

    def finish_without_updates(self) -> Any:
        """Run the library's own call from a checkpoint at the end of the training, and return its result."""

        def refuse(*_: Any) -> Tensor:
            raise UnsupportedTrainer("a callback makes the loop train beyond the checkpoint at its end")

        self.stops = (0,)
        return self._run(refuse, lambda: None, is_quiet=False)

    # -- The dry run --------------------------------------------------------------------------------------------------

    def record(self, seed: int | None = None, order_seed: int | None = None, **settings: Any) -> TrainingConfig:
        """Observe the loop in a dry run, and return the training that it does. The trainer is left as it was.

        :param settings: further fields of `TrainingConfig`.
        :raises UnsupportedTrainer: with the name of what cannot be honoured.
        :raises DataMalformed: if the batches cannot be stored.
        """
        self.validate()
        self.order_seed = order_seed
        self.seed, self._seen, self._reads = self.seed if seed is None else seed, _Seen(), set()
        with on_cpu(self.model):
            recording = self._record()
            self._validate_counters(recording)
        self._seen.weights = [sum(one.weight for one in update.batches) for update in recording.updates]
        self.stops = tuple(sorted({len(recording.updates), *self._reads} - {0}))
        if len(self._seen.clip_norms) > 1:
            raise UnsupportedTrainer("the gradient clipping norm changes during training; use one value")
        settings = {"source_file": getattr(sys.modules["__main__"], "__file__", None), **settings}
        (clip_norm,) = self._seen.clip_norms
        return from_recording(recording, self.model, self.loss, self.optimizer, clip_norm=clip_norm, **settings)

    def _record(self) -> Recording:
        seen, layers, unchanged = self._seen, list(self.model.modules()), _Unchanged(self.model)

        def step(batch: Any, _: Callable[[], Tensor]) -> Tensor:
            modes = [layer.training for layer in layers]
            if not seen.counters:
                seen.first, seen.modes = batch, modes
                unchanged.validate_layers()
            unchanged.validate()
            if modes != seen.modes:
                raise UnsupportedTrainer("a hook calls train() or eval() on a layer during training; do so before it")
            seen.counters.append(self._read_counters())
            seen.rates.setdefault(self._updates, self._read_rates())
            fields = flatten(batch)
            return _with_weight(self._as_loss(1.0), lambda weight: recorder.add(fields, weight))

        def end_update() -> None:
            recorder.end_update(self.optimizer)
            seen.clip_norms.add(seen.clip_norm)
            seen.clip_norm = None
            self._validate_options()

        with (
            Recorder() as recorder, self._observing(), torch.enable_grad(),
            mock.patch.object(nn.utils, "clip_grad_norm_", self._note_clipping),
            mock.patch.object(nn.utils, "clip_grad_value_", _refuse_clipping_values),
        ):  # fmt: skip
            self._run(step, end_update)
            return recorder.finish(self.run_own)

    def _read_rates(self) -> list[float]:
        return [float(group["lr"]) for group in self.optimizer.param_groups]

    def _as_loss(self, value: float) -> Tensor:
        """Return a number as a loss that reaches no parameter, so that the optimizer's step does nothing."""
        return torch.tensor(value, device=next(self.model.parameters()).device, requires_grad=True).clone()

    def _note_clipping(self, parameters: Iterable[Tensor], max_norm: float, norm_type: float = 2, **_: Any) -> Tensor:
        if math.isfinite(max_norm):
            trained = {id(one) for group in self.optimizer.param_groups for one in group["params"] if one.requires_grad}
            if norm_type != 2 or trained != {id(one) for one in parameters if one.requires_grad}:
                raise UnsupportedTrainer(
                    "gradient clipping (max_grad_norm) must take the 2-norm of exactly the parameters that the "
                    "optimizer trains: freeze the others, or turn clipping off with max_grad_norm=0"
                )
            self._seen.clip_norm = float(max_norm)
        return torch.zeros(())

    def _validate_options(self) -> None:
        options = [_fixed_options(group) for group in self.optimizer.param_groups]
        self._seen.options = self._seen.options or options
        if len(options) != len(self._seen.options):
            raise UnsupportedTrainer("add_param_group is called during training; create all groups before it")
        for now, first in zip(options, self._seen.options, strict=True):
            if changed := [name for name in now if now[name] != first.get(name)]:
                raise UnsupportedTrainer(
                    f"the optimizer's {changed[0]} changes during training; only lr, momentum and beta1 may"
                )

    def _validate_counters(self, recording: Recording) -> None:
        """Refuse a loss that depends on the step or the epoch, since one program computes all steps."""
        counters, traced = self._seen.counters, self._traced_counters
        others = [counters[place] for place in (0, len(counters) // 2, -1) if counters[place] != traced]

        def compute(given: Counters) -> float:
            with seeded(0), _keeping_buffers(self.model), PythonState([self.model]).putting_back():
                return float(self._loss_at(recording.as_given(recording.batches[0].fields), given).detach())

        usual = compute(traced) if others else math.nan
        for other in others if not math.isnan(usual) else ():
            if not math.isclose(compute(other), usual, rel_tol=1e-6):
                names = [name for name in other if compute({**traced, name: other[name]}) != usual] or list(other)
                raise UnsupportedTrainer(
                    f"the loss depends on {', '.join(names)}, which changes during training, but all steps run one "
                    "program: make the value a field of the batch, or a buffer that the step updates"
                )

    # -- The loss -----------------------------------------------------------------------------------------------------

    @property
    def _traced_counters(self) -> Counters:
        """Those of the second batch: on the first, code often logs samples."""
        return self._seen.counters[:2][-1]

    def loss(self, _: nn.Module, fields: Mapping[str, Any]) -> Tensor:
        """Compute the library's own loss of a recorded batch, with each layer in the mode that the loop gives it."""
        return self._loss_at(fields, self._traced_counters)

    def _loss_at(self, fields: Mapping[str, Any], counters: Counters) -> Tensor:
        is_traced = any(isinstance(one, Tensor) and is_fake(one) for one in fields.values())
        with _keeping_modes(self.model), AsTraced({}) if is_traced else nullcontext():
            for layer, mode in zip(self.model.modules(), self._seen.modes, strict=True):
                layer.training = mode
            loss = self._compute_loss(nest(fields, self._seen.first), counters)
        if not isinstance(loss, Tensor):
            raise UnsupportedTrainer(f"the loss must be a tensor that no logged metric enters, got {loss!r}")
        return loss

    # -- The user's own loop ------------------------------------------------------------------------------------------

    def run_own(
        self,
        updates: int,
        after_update: Callable[[float], None],
        around: Callable[[], AbstractContextManager[None]] = nullcontext,
    ) -> None:
        """Train the model for the first ``updates`` of the loop itself, and report the loss after each."""
        losses: list[float] = []

        def step(_: Any, own: Callable[[], Tensor]) -> Tensor:
            with seeded(self.seed + 1 + self._updates + len(losses) * updates), around():  # or dropout changes batches
                loss = own()
            value = float(loss.detach().sum())
            return _with_weight(loss, lambda weight: losses.append(weight * value))

        def end_update() -> None:
            after_update(sum(losses))
            losses.clear()
            if self._updates >= updates:
                self._stop()

        with torch.enable_grad():
            self._run(step, end_update)

    # -- The replay ---------------------------------------------------------------------------------------------------

    def replay(self, advance: Advance) -> Any:
        """Run the loop with its callbacks, logging, evaluation and saving, and return what the library returns.

        ``advance`` is called for each of ``stops`` that the loop reaches, before the updates that lead to it.

        :raises UnsupportedTrainer: if a callback changes the model or the learning rate.
        """
        losses: list[float] = []
        unchanged, weights = _Unchanged(self.model), self._seen.weights

        def step(*_: Any) -> Tensor:
            nonlocal unchanged
            if self._updates >= len(weights):
                raise UnsupportedTrainer(f"the loop ran {len(weights)} updates in the dry run, and now runs more")
            if self._updates == len(losses):
                unchanged.validate()
                if self._read_rates() != self._seen.rates[self._updates]:
                    raise UnsupportedTrainer("a callback changes the learning rate; use a scheduler")
                losses.extend(advance(next(stop for stop in self.stops if stop > self._updates)))
                unchanged = _Unchanged(self.model)
            return self._as_loss(losses[self._updates] / weights[self._updates])

        with torch.enable_grad():
            result = self._run(step, lambda: None, is_quiet=False)
        if self._updates < len(losses):
            warnings.warn(STOPPED.format(asked=self._updates, trained=len(losses)), stacklevel=2)
        return result


class _Unchanged:
    """Detects writes to a model's tensors, and layers that are frozen or unfrozen."""

    def __init__(self, model: nn.Module) -> None:
        self.model, self.tensors = model, dict((*model.named_parameters(), *model.named_buffers()))
        self.before = self._read()

    def _read(self) -> list[tuple[int, bool]]:
        return [(one._version, one.requires_grad) for one in self.tensors.values()]

    def validate(self) -> None:
        for name, before, now in zip(self.tensors, self.before, self._read(), strict=True):
            if before != now:
                raise UnsupportedTrainer(
                    f"a hook or callback changes, freezes or unfreezes {name}, which the network would not do: change "
                    "it before training, or between two calls"
                )

    def validate_layers(self) -> None:
        if added := [name for name, _ in self.model.named_parameters() if name not in self.tensors]:
            raise UnsupportedTrainer(f"{added[0]} is created by setup() or configure_model(); create it in __init__")


def _with_weight(loss: Tensor, report: Callable[[float], None]) -> Tensor:
    """Have the backward pass report the factor that the loop gives a loss, such as 1 / accumulation steps."""
    loss.register_hook(lambda gradient: report(float(gradient.sum())))  # type: ignore[no-untyped-call]
    return loss


def _validate_optimizer(optimizer: torch.optim.Optimizer) -> None:
    kind = type(optimizer)
    if kind not in DEFINITIONS:
        known = ", ".join(one.__name__ for one in DEFINITIONS)
        raise UnsupportedTrainer(f"the optimizer {kind.__module__}.{kind.__name__} is not one of torch.optim's {known}")
    if optimizer._optimizer_step_pre_hooks or optimizer._optimizer_step_post_hooks:
        raise UnsupportedTrainer("the optimizer has step hooks, which a trainer's task cannot run; remove them")


def _fixed_options(group: Mapping[str, Any]) -> dict[str, Any]:
    return {name: one for name, one in group.items() if name not in SCHEDULED} | {"beta2": group.get("betas", ())[1:]}


def _refuse_clipping_values(*_: Any, **__: Any) -> None:
    raise UnsupportedTrainer('gradient_clip_algorithm="value" is not supported; clip by "norm"')


def _restore(held: dict[str, Any], before: Mapping[str, Any]) -> None:
    held.clear()
    held.update(before)


@contextmanager
def _keeping_modes(model: nn.Module) -> Iterator[None]:
    modes = [(layer, layer.training) for layer in model.modules()]
    try:
        yield
    finally:
        for layer, mode in modes:
            layer.training = mode


@contextmanager
def _keeping_buffers(model: nn.Module) -> Iterator[None]:
    """Let this block write to copies of the buffers, such as a batch norm's statistics."""
    with ExitStack() as stack:
        for held in (layer._buffers for layer in model.modules() if layer._buffers):
            stack.callback(_restore, held, dict(held))
            held.update({name: one.clone() for name, one in held.items() if one is not None})
        yield


@contextmanager
def assigning(owner: Any, **values: Any) -> Iterator[None]:
    """Give an object these attributes in this block, and then those that it had."""
    held = vars(owner)
    before = {name: held[name] for name in values if name in held}
    held.update(values)
    try:
        yield
    finally:
        for name in values:
            held.pop(name, None)
        held.update(before)


def list_overridden(one: Any, base: type, prefix: str | tuple[str, ...] = "on_") -> list[str]:
    """Return the hooks of ``base`` that an object defines itself."""
    names = (name for name in dir(base) if name.startswith(prefix))
    return [name for name in names if getattr(getattr(one, name), "__func__", None) is not getattr(base, name)]

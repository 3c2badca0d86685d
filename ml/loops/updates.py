"""One update after another: collecting the loop's backward passes, repeating them exactly, and comparing."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from typing import Any

import numpy as np
import torch
from torch import Tensor

from solvent.ml.live.interface import LiveTraining, TooManyPrograms
from solvent.ml.live.mirrors import MODEL, list_mirrors
from solvent.ml.loops.comparison import DIVERGED, Comparison
from solvent.ml.loops.edits import HeldGradients, HeldState, WriteLog
from solvent.ml.loops.errors import Edit, Fault, find_line
from solvent.ml.loops.masks import Masks, Streams
from solvent.ml.loops.passes import Batches, Pass, Playback
from solvent.ml.loops.reference import LOSS, Reference
from solvent.ml.loops.tape import Operand, Tape
from solvent.ml.loops.views import Views
from solvent.ml.patching import assigning
from solvent.runtime.vm.plan import MAX_PROGRAMS

NOT_ZEROED = "the gradients of an earlier update were not zeroed; call optimizer.zero_grad() in every update"
TOO_MANY_PROGRAMS = f"a task has at most {MAX_PROGRAMS} programs, and this update needs another, since {{}}"
NO_BACKWARD = (
    "optimizer.step() found gradients, but no backward() of the model's loss since the last step. Call step() once "
    "after each backward(), in the same thread, and assign no gradients"
)
CLIPPED_EARLY = "the gradients were clipped before the last backward pass; clip once, just before optimizer.step()"
OTHER_CLIPPING = (
    "only one clipping by the 2-norm of all trained gradients is supported: call clip_grad_norm_ once, with the "
    "parameters of the optimizer, and freeze the model's others with requires_grad_(False)"
)
UNFROZEN = (
    "the weight {} was frozen or outside the optimizer when the training began, and is trained now. End the block "
    "before unfreezing it, and record the rest with another folder"
)


class Updates:
    """The updates of one recording, from its first forward pass on. Mutable. Its methods raise `Fault`."""

    def __init__(self, training: LiveTraining, log: WriteLog) -> None:
        self.training = training
        self.model = training.setup.model
        self.optimizer = training.setup.optimizer
        self.held = HeldState(self.model, self.optimizer, log)
        optimized = {id(parameter) for group in self.optimizer.param_groups for parameter in group["params"]}
        parameters = self.held.parameters.items()
        self.trained = {name: weight for name, weight in parameters if weight.requires_grad and id(weight) in optimized}
        self.gradients = HeldGradients(self.trained, log)
        self.comparison = Comparison()
        self.streams = Streams(training.setup.seed or 0)
        self.count = training.updates
        """The updates that have passed the comparison."""
        self._trained_ids = set(map(id, self.trained.values()))
        self._buffers = [
            (MODEL + f"{path}.{key}".removeprefix("."), module._buffers, key)
            for path, module in self.model.named_modules()
            for key in module._buffers
        ]
        self._batches = Batches(self._hiding_hooks)
        self._pending: list[Pass] = []
        self._dropped: Pass | None = None
        """The changes of buffers by passes whose gradients the loop has dropped."""
        self._masks: dict[int, Masks] = {}
        """By step. A pass goes on where a dropped one has stopped drawing, or both would get the same numbers."""
        self._clip_norm: float | None = None
        self._has_clipped = False
        """Whether the clipping has changed the gradients."""
        self._playbacks: list[Playback] = []
        self._views = Views(self.model, self.optimizer)
        self._exact_loss = 0.0

    @property
    def changed_buffers(self) -> set[str]:
        """The buffers that the passes since the last update have changed."""
        return {name for done in (*self._pending, self._dropped) if done is not None for name in done.changed}

    def begin_masks(self) -> Masks:
        """Return the random numbers of the next step."""
        if self._pending and self.gradients.are_zero() and self.gradients.find_fault():
            self._drop_pending()
        step = self.training.steps + len(self._pending)
        return self._masks.setdefault(step, Masks(self.streams, step, 0))

    def run_backward(self, tape: Tape, losses: Sequence[Tensor], backward: Callable[[], Any]) -> None:
        """Run the loop's backward pass, and keep its calls."""
        if self._pending and (fault := self.gradients.find_fault()):
            if not self.gradients.are_zero():
                raise fault
            self._drop_pending()
        elif not self._pending and not self.gradients.are_zero():
            self.gradients.fault = Fault(NOT_ZEROED, find_line())
        if (self._pending or self._dropped) and (fault := self.held.find_logged_fault()):
            raise fault  # a loop without optimizer.step() would otherwise learn that only at its end
        if self._has_clipped:
            raise Fault(CLIPPED_EARLY)
        self._clip_norm = None

        self.gradients.run_watched(backward)
        self.gradients.keep()
        operands = [tape.read(loss) for loss in losses]
        assigned = self._rebind_buffers(tape)
        writes = list(tape.end_pass().items())
        value = sum(loss.item() for loss in losses)
        latest = Pass(operands, writes, assigned, value, find_line(), tape.pass_start)
        if latest.changed:
            own = list_mirrors(self.model)
            self.held.note_moved({name: own[name] for name in latest.changed - self.trained.keys()})
        if self._dropped is not None:
            latest = self._dropped.join(latest)
            self._dropped = None
        while self._pending and latest.belongs_to(self._pending[-1], self.trained):
            latest = self._pending.pop().join(latest)
        self._pending.append(latest)

    def run_clipping(self, clip: Callable[[], None], parameters: list[Tensor], max_norm: float, norm: float) -> None:
        """Run the loop's clipping by a norm. One that Solvent cannot repeat is no fault while it changes nothing."""
        clipped = set(map(id, parameters))
        if not self._pending or clipped.isdisjoint(self._trained_ids):
            clip()
            return
        if fault := self.gradients.find_fault():
            raise fault
        clip()
        changes = not norm + 1e-6 <= max_norm
        is_complete = all(id(weight) in clipped or weight.grad is None for weight in self.trained.values())
        is_repeatable = is_complete and not self._has_clipped and 0 < max_norm < math.inf
        if is_repeatable and (
            not math.isfinite(norm) or math.isclose(norm, self.gradients.compute_norm(), rel_tol=1e-4)
        ):
            self._clip_norm = max_norm
            self._has_clipped = changes
        elif changes:
            raise Fault(OTHER_CLIPPING)
        if changes:
            self.gradients.keep()

    def begin_step(self) -> bool:
        """Make the exact update, before PyTorch's. Returns False if there is none, since nothing has a gradient."""
        optimized = [parameter for group in self.optimizer.param_groups for parameter in group["params"]]
        if all(parameter.grad is None for parameter in optimized):
            self._drop_pending()
            return False
        self._validate_trained(optimized)
        if not self._pending:
            raise Fault(NO_BACKWARD)
        steps = self.training.steps
        self._playbacks = [done.lay_out(steps + index, self._trained_ids) for index, done in enumerate(self._pending)]
        if fault := self.gradients.fault or self.gradients.find_fault():
            raise fault
        self._views.refresh()
        self.held.validate(self._views.mirrors, self._views.arrays)
        if not math.isfinite(sum(done.value for done in self._pending)):
            raise Fault(DIVERGED.format("the loss"))

        batches = [self._batches.build(playback, self._clip_norm) for playback in self._playbacks]
        for batch in batches if len(batches) > 1 else ():  # they may give different parameters a gradient
            self.training.prepare(batch, len(batches))
        for position, (batch, playback) in enumerate(zip(batches, self._playbacks, strict=True)):
            try:
                metrics = self.training.step(batch, position, len(batches))
            except TooManyPrograms:
                fault = self._batches.explain_variety(playback)
                raise Fault(TOO_MANY_PROGRAMS.format(fault), fault.line) from None
        self._exact_loss = metrics["loss"].item()
        return True

    def end_step(self) -> None:
        """Compare PyTorch's update with the exact one, and replace it."""
        self._views.refresh()
        mirrors = self._views.mirrors
        exact = self.training.state()
        changing = self.trained.keys() | self.changed_buffers
        names = [name for name in mirrors if name in changing or (name in exact and not name.startswith(MODEL))]
        changed = {name: self._views.arrays[name] for name in names}
        own = changed | {LOSS: np.array(sum(done.value for done in self._pending), np.float32)}
        reference = Reference(self.held, mirrors, self.trained, self._playbacks, self._clip_norm, self.streams)
        self.comparison.validate(own, {**exact, LOSS: np.array(self._exact_loss, np.float32)}, reference)

        self.held.overwrite(mirrors, changed, exact)
        self.count += 1
        self._masks = {}
        self._pending = []
        self._playbacks = []
        self._clip_norm = None
        self._has_clipped = False

    def _drop_pending(self) -> None:
        for done in self._pending:
            self._dropped = (done if self._dropped is None else self._dropped.join(done)).without_losses()
        self._pending = []
        self._clip_norm = None
        self._has_clipped = False
        self.gradients.fault = None

    def _rebind_buffers(self, tape: Tape) -> dict[str, Operand]:
        """Return the buffers that layers have replaced by tensors which the tape has computed."""
        assigned = {}
        for name, registry, key in self._buffers:
            tensor = registry.get(key)
            is_replaced = tensor is not None and id(tensor) not in tape.names and name in self.held.arrays
            if tensor is not None and is_replaced and (operand := tape.rebind(name, tensor)):
                assigned[name] = operand
        return assigned

    def _validate_trained(self, optimized: Sequence[Tensor]) -> None:
        for parameter in optimized:
            if parameter.grad is not None and id(parameter) not in self._trained_ids:
                names = (name for name, weight in self.model.named_parameters() if weight is parameter)
                line = self.held.log.lines.get(("requires_grad", id(parameter)))
                raise Edit(UNFROZEN.format(next(names, f"of shape {list(parameter.shape)}")), line)

    @contextmanager
    def _hiding_hooks(self) -> Iterator[None]:
        """Show the compiler the training as it began, and none of the loop's hooks, which it would run."""
        with ExitStack() as stack:
            stack.enter_context(assigning(self.optimizer, _optimizer_step_pre_hooks={}, _optimizer_step_post_hooks={}))
            if torch.is_autocast_enabled("cpu"):
                stack.enter_context(torch.autocast("cpu", enabled=False))
            stack.enter_context(torch.enable_grad())
            for parameter in self.trained.values():
                if parameter._backward_hooks:
                    stack.callback(parameter._backward_hooks.update, dict(parameter._backward_hooks))
                    parameter._backward_hooks.clear()
                if not parameter.requires_grad:
                    stack.callback(parameter.requires_grad_, False)
                    parameter.requires_grad_()
            yield

"""The block of `solvent.record`: it connects a loop's events to the tape and the updates, and ends in a folder."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn

from solvent.ml.capture.host.user_code import find_users_error
from solvent.ml.live.interface import LiveSetup, certify_beside, open_training
from solvent.ml.live.mirrors import MODEL, find_different, list_mirrors
from solvent.ml.loops.edits import LOADED_STATE, ZEROED, WriteLog, get_storage, is_same
from solvent.ml.loops.errors import Edit, Fault, Line, LoopRefused, find_line
from solvent.ml.loops.functions import AVERAGING, Function, describe, list_tensors
from solvent.ml.loops.interrupts import DelayedInterrupt
from solvent.ml.loops.masks import Masks
from solvent.ml.loops.patches import Original, Watch, watching
from solvent.ml.loops.tape import Tape
from solvent.ml.loops.updates import Updates
from solvent.ml.loops.views import as_array
from solvent.ml.training.saved_models.suggestion import describe_written_model
from solvent.ml.turns import taking_turn
from solvent.runtime.errors import SolventError
from solvent.text.terminal import print_line

NO_AUTOCAST = "Autocast is switched off within solvent.record, since the certified training computes in float32."
AVERAGES = (
    "{} computes with the model's weights outside the model. If that is an average, such as an EMA or a target "
    "network, it is not certified: the folder has the model's own weights."
)
LEFT_OVER = "No update followed the model's last batches, so its buffers are set back to those after update {:,}."
ENDS_EARLIER = "The model has the weights of update {:,} of {:,}, so the certificate ends there."
NEVER_STEPPED = "the block ended without an update: it must contain backward() and this optimizer's step()"
FAILED_STEP = "an optimizer.step() was interrupted, and may have changed some weights"
OTHER_WEIGHTS = "when the block ended, {} had values that no update gave it. Change the model after the block"


class Recording:
    """Watches one loop. Mutable."""

    def __init__(self, setup: LiveSetup) -> None:
        self.setup = setup
        self.model = setup.model
        self.optimizer = setup.optimizer
        with taking_turn():
            self.training = open_training(setup)
        self.updates: Updates | None = None
        """None until the first forward pass, since the loop may load a checkpoint within the block."""
        self._first_buffers = {name: as_array(buffer).copy() for name, buffer in self.model.named_buffers()}
        self._modules = set(map(id, self.model.modules()))
        self._weights = {get_storage(parameter) for parameter in self.model.parameters() if parameter.requires_grad}
        self._log = WriteLog()
        self._tape = Tape(list_mirrors(self.model), self)
        self._watch = Watch(self)
        self._refusal: LoopRefused | None = None
        self._last: int | None = None
        """The update whose weights the model had when the block ended."""
        self._averaging: Line | None = None
        self._has_noted_autocast = False
        self._is_stepping = False
        self._step = ExitStack()
        """What to undo after the optimizer's step."""
        self._step_hooks: tuple[int, int] = (0, 0)

    @contextmanager
    def running(self) -> Iterator[None]:
        """Watch the loop in this block, and then write the folder. Raises `LoopRefused`."""
        try:
            try:
                with ExitStack() as stack:
                    stack.callback(torch.set_autocast_enabled, "cpu", torch.is_autocast_enabled("cpu"))
                    before = stack.enter_context(self.optimizer.register_step_pre_hook(self._before_step))
                    after = stack.enter_context(self.optimizer.register_step_post_hook(self._after_step))
                    stack.enter_context(self.optimizer.register_state_dict_pre_hook(self._before_state_dict))
                    stack.enter_context(self.optimizer.register_load_state_dict_pre_hook(self._before_loading))
                    self._step_hooks = before.id, after.id
                    stack.enter_context(watching(self._watch))
                    stack.enter_context(self._step)
                    yield
            except SystemExit as error:
                if error.code:
                    self._rescue()
                else:
                    self._finish()
                raise
            except (Exception, KeyboardInterrupt):
                self._rescue()
                raise
            self._finish()
        finally:
            self._tape.clear()
            if self.updates is not None:
                self.updates.streams.release()
            self.training.close()

    # -- The loop's events ------------------------------------------------------------------------------------------

    def on_module(self, call: Original, module: nn.Module, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
        """Run a module. The calls within the model are all taped, unless it runs without gradients."""
        tape = self._tape
        if tape.depth or id(module) not in self._modules:
            return call(module, *args, **kwargs)
        self._end_autocast()
        if not torch.is_grad_enabled() or torch._C._is_tracing():  # as for TensorBoard's graph
            if module.training:  # batch norm changes its statistics
                self._watch.run_unseen(self._log.note, module.buffers())
            return self._watch.run_unseen(call, module, *args, **kwargs)
        tape.depth = 1
        try:
            return call(module, *args, **kwargs)
        finally:
            tape.depth = 0

    def on_function(self, function: Function, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
        """Run one of PyTorch's functions."""
        if function.name == "backward":
            return self._on_backward(function, args, kwargs)
        if function.name == "grad_fn":  # as for a module's backward hook, whose result no wrapper sees
            if self.updates is not None and self._tape.is_trained(args[0]):
                self.updates.comparison.is_due = True
            return function.original(*args)
        if function.name == "register_hook":
            tensor, hook = args
            if self.updates is not None and self._tape.is_trained(tensor) and not tensor.is_leaf:
                hook = self.updates.gradients.watch(hook, "an intermediate result")
            return function.original(tensor, hook)
        self._end_autocast()
        targets = function.list_targets(args, kwargs)
        is_taped = self._tape.wants(function, args, kwargs, targets)
        if targets and (not is_taped or not self._weights.isdisjoint(map(get_storage, targets))):
            self._log.note(targets, function.name)
        if is_taped:
            return self._tape.run(function, args, kwargs, targets)
        if self._averaging is None and function.name in AVERAGING:
            operands = list_tensors(args[1:] if targets else args)
            if not self._weights.isdisjoint(map(get_storage, operands)):
                self._averaging = find_line()
        return self._tape.skip(function, args, kwargs, targets)

    def on_clipping(
        self, clip: Original, parameters: Any, max_norm: float, total_norm: Tensor, foreach: Any = None
    ) -> None:
        """Clip gradients by a norm."""
        listed = [parameters] if isinstance(parameters, Tensor) else list(parameters)
        run = partial(clip, listed, max_norm, total_norm, foreach)
        if self.updates is None:
            run()
            return
        with self._refusing():
            self.updates.run_clipping(run, listed, float(max_norm), float(total_norm))

    def on_zeroing(self, owner: object) -> bool:
        """Note one line for all gradients, if the model or its optimizer zeroes them. Returns whether it does."""
        is_own = owner is self.optimizer or owner is self.model
        if is_own:
            self._log.lines[ZEROED] = find_line()
        return is_own

    def on_state_dict(self, owner: object) -> None:
        """Save the exact state if the loop may be writing a checkpoint, which needs the optimizer's state if any."""
        is_checkpoint = owner is self.optimizer or (owner is self.model and not any(self.optimizer.state.values()))
        if is_checkpoint and self.updates is not None and self._refusal is None and not self._is_stepping:
            self.training.save()

    def before_first_use(self, name: str, tensor: Tensor) -> Fault | None:
        """Return the fault if a pass reads one of the model's tensors that the loop has changed."""
        held = self._begin().held
        is_suspect = name not in held.parameters or (self._log.lines and self._log.find(tensor))
        return held.find_fault(name, tensor) if is_suspect else None

    def begin_masks(self) -> Masks:
        """Return the random numbers of the pass that has begun."""
        return self._begin().begin_masks()

    def _on_backward(self, function: Function, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
        backward = partial(function.original, *args, **kwargs)
        outputs = list_tensors(args[0])
        if not any(map(self._tape.is_trained, outputs)):  # the loss of another model
            return backward()
        given = kwargs.get("gradient", kwargs.get("grad_tensors"))
        weights = given if isinstance(given, tuple | list) else [given] * len(outputs)
        losses = []
        with torch.enable_grad():
            for output, weight in zip(outputs, weights, strict=True):
                loss = output
                if weight is not None:
                    product = self._tape.run(describe(torch.mul), (output, weight.detach()), {}, [])
                    loss = self._tape.run(describe(torch.sum), (product,), {}, [])
                losses.append(loss)
        # The loop's own hooks must run before and after both of these.
        optimizer: Any = self.optimizer
        optimizer._optimizer_step_pre_hooks.move_to_end(self._step_hooks[0])
        optimizer._optimizer_step_post_hooks.move_to_end(self._step_hooks[1], last=False)
        with DelayedInterrupt(), self._refusing():
            self._begin().run_backward(self._tape, losses, backward)
        return None

    def _before_step(self, optimizer: Any, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
        closure: Callable[[], Any] | None = args[1] if len(args) > 1 else kwargs.get("closure")
        with torch.enable_grad():
            loss = None if closure is None else closure()
        with ExitStack() as stack:
            stack.enter_context(DelayedInterrupt())  # half a step would leave weights that no folder can have
            if self._watch.stop():  # unless another thread has called the step
                stack.callback(self._watch.start)
            self._begin_step()
            if self._is_stepping:
                self._step.enter_context(stack.pop_all())
        return None if closure is None else ((optimizer, lambda: loss), {})

    def _begin_step(self) -> None:
        with self._refusing(), taking_turn():
            if self._is_stepping:
                raise Fault(FAILED_STEP)
            self._is_stepping = True  # and stays so if the loop catches an interrupt
            self._is_stepping = self._begin().begin_step()

    def _after_step(self, *_: Any) -> None:
        if not self._is_stepping:
            return
        with self._step, self._refusing():
            self._begin().end_step()
            self._is_stepping = False
            self._tape.clear()
            self._log.lines.clear()

    def _before_state_dict(self, optimizer: object) -> None:
        self._watch.run_unseen(self.on_state_dict, optimizer)

    def _before_loading(self, *_: Any) -> None:
        self._log.lines[LOADED_STATE] = find_line()

    def _end_autocast(self) -> None:
        """Switch autocast off until its block ends."""
        if torch.is_autocast_enabled("cpu"):
            torch.set_autocast_enabled("cpu", False)
            if not self._has_noted_autocast:
                self._has_noted_autocast = True
                print_line(NO_AUTOCAST)

    # -- Beginning and end ------------------------------------------------------------------------------------------

    def _begin(self) -> Updates:
        """Return the updates. The first call starts the training from the present state, or resumes one that has it."""
        if self.updates is None:
            with taking_turn():
                buffers = self.model.named_buffers()
                if not all(is_same(as_array(buffer), self._first_buffers.get(name)) for name, buffer in buffers):
                    self.training.close()
                    self.training = open_training(self.setup)
                self._first_buffers = {}
                self.training.resume()
            self._log.lines.clear()
            self.updates = Updates(self.training, self._log)
        return self.updates

    def _finish(self) -> None:
        """Certify the update whose weights the model has."""
        with self._refusing(is_over=True), taking_turn():
            updates = self._begin()
            if not updates.count:
                raise updates.held.find_logged_fault() or Fault(NEVER_STEPPED)
            last = self._find_last_update(updates)
            if last < updates.count:
                print_line(ENDS_EARLIER.format(last, updates.count))
            elif not self._is_stepping:
                self.training.save()  # a later block may continue
            self._last = last
            folder = self.training.setup.certify
            is_written = self.training.finish(last, folder) is not None  # a reader's run writes nothing
        if is_written and folder is not None:
            with taking_turn():
                print_line(describe_written_model(folder))
        if self._averaging is not None:
            print_line(AVERAGES.format(self._averaging))

    def _find_last_update(self, updates: Updates) -> int:
        own = list_mirrors(self.model)
        if self._is_stepping:  # the exact state may be ahead of the last comparison
            last = self.training.find_update()
            if last is None or last > updates.count:
                raise Fault(FAILED_STEP)
            return last
        name = find_different(own, self.training.state())
        if name is None:
            return updates.count
        if last := self.training.find_update():
            return last
        if self._set_buffers_back(updates):
            return updates.count
        kind = "weight" if name in updates.held.parameters else "buffer"
        raise Edit(OTHER_WEIGHTS.format(f"the {kind} {name.removeprefix(MODEL)}"), self._log.find(own[name]))

    def _set_buffers_back(self, updates: Updates) -> bool:
        """Undo an unfinished update's passes. Returns whether they, and only they, had changed the model."""
        own = list_mirrors(self.model)
        held = updates.held
        if any(name not in held.arrays or held.arrays[name].shape != tensor.shape for name, tensor in own.items()):
            return False
        moved = {name: tensor for name, tensor in own.items() if not is_same(as_array(tensor), held.arrays[name])}
        for name, tensor in moved.items():
            is_in_pass = name not in held.parameters and self._tape.has_read(tensor)
            if self._log.find(tensor) or (not is_in_pass and held.find_fault(name, tensor)):
                return False
        for name, tensor in moved.items():
            np.copyto(as_array(tensor), held.arrays[name])
        if moved:
            print_line(LEFT_OVER.format(updates.count))
        return bool(moved)

    @contextmanager
    def _refusing(self, is_over: bool = False) -> Iterator[None]:
        """Turn an error of Solvent's into the recording's refusal. A loop may catch that, so it is raised again."""
        if self._refusal is not None:
            raise self._refusal.with_traceback(None)
        try:
            yield
        except LoopRefused:
            raise
        except SolventError as error:
            line = error.locate() if isinstance(error, Fault) else find_line()
            subject = "The model" if is_over else f"Update {(self.updates.count if self.updates else 0) + 1:,}"
            message = f"{subject} cannot be certified: {line}: {str(error).removesuffix('.')}."
            self._refusal = LoopRefused(message)  # in case the next line is interrupted
            self._refusal = LoopRefused(f"{message} {self._certify_beside()}".rstrip())
            raise self._refusal from find_users_error(error)

    def _rescue(self) -> None:
        """Keep the updates of a loop that has raised an error."""
        if self._refusal is not None or self.updates is None or not self.updates.count:
            return
        if outcome := self._certify_beside():
            print_line(f"The loop did not reach its end. {outcome}")
        self._set_buffers_back(self.updates)

    def _certify_beside(self) -> str:
        """Certify the compared updates in a new folder. Returns a sentence on that; empty if there are none."""
        done = self._last or (self.updates.count if self.updates else 0)
        folder = self.training.setup.certify
        if not done or folder is None:
            return ""
        try:
            with taking_turn():
                sibling = certify_beside(self.training, done)
        except (SolventError, OSError) as error:
            return f"The training up to update {done:,} could not be certified beside {folder} either: {error}"
        finally:
            with suppress(SolventError):  # the disk is full
                self.training.save()  # the block may be run again, or a handler may write a checkpoint
        return f"The training up to update {done:,} is certified in {sibling}, and {folder} was not written."

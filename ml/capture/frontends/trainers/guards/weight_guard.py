"""`WeightGuard`: establishes that only the network changes a model's tensors, and that nobody reads the wrong ones.

A part's result is loaded when the part begins, so the weights are those of the library's loop only between two parts.
The guard sees every PyTorch function that is called on these tensors or on views of them. Before one reads them in the
middle of a part, it loads those of the current update. Gradients never exist here.
Checksums find the writes that bypass PyTorch, such as those through an array from ``numpy()``.
"""

from __future__ import annotations

import sys
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager
from itertools import chain
from operator import attrgetter, methodcaller
from typing import Any

import torch
from torch import Tensor, nn
from torch.autograd.graph import Node, get_gradient_edge
from torch.optim import Optimizer
from torch.overrides import TorchFunctionMode, _get_current_function_mode, _pop_mode_temporarily

from solvent.ml.capture.frontends.trainers.callers import list_frames, name_caller
from solvent.ml.capture.frontends.trainers.errors import UnsupportedTrainer
from solvent.ml.capture.frontends.trainers.guards.caught_refusals import keeping_errors, make_refusal
from solvent.ml.capture.frontends.trainers.guards.checksums import checksum
from solvent.ml.capture.frontends.trainers.guards.comparisons import untraced
from solvent.ml.capture.frontends.trainers.guards.gradient_hooks import (
    GRADIENT,
    GRADIENT_HOOK,
    HookTable,
    list_hook_tables,
    list_parameter_hooks,
)
from solvent.ml.capture.host.user_code import get_module, is_users
from solvent.ml.capture.user_step.operation_digest import bytes_of
from solvent.ml.patching import assigning

LoadUpdate = Callable[[int, str], None]
"""Writes the weights and the optimizer's state after an update of the current part into their tensors, for a caller."""
WITHOUT_VALUES = frozenset(
    {"__get__", "__hash__", "__len__", "size", "dim", "numel", "nelement", "stride", "element_size", "detach"}
    | {"is_floating_point", "is_complex", "is_contiguous", "get_device", "requires_grad_", "register_hook"}
    | {"new_zeros", "new_ones", "new_full", "new_tensor", "zeros_like", "ones_like", "rand_like", "randn_like"}
)
"""The functions that read no values. Some give a view, which is then watched like the tensor itself."""
CONVERSIONS = ("to", "type_as")
"""The functions that read the values of their first argument only."""
GET_GRADIENT = Tensor.grad.__get__  # type: ignore[union-attr]
SET_GRADIENT = Tensor.grad.__set__  # type: ignore[union-attr]
CHANGED = (
    "a hook or callback changes, freezes or unfreezes {name}, which the task would not do: change it before "
    "training, or between two calls"
)
MID_PART = (
    "{caller} uses {name} in update {update}, in the middle of a task, where it is not available: a callback can "
    "read the weights after any update, but no gradient"
)
NOT_LOADED = -1
"""The update whose result the tensors hold while a part is skipped."""
MADE_UP_CHANGE = 1 - 2**-7
"""The factor that stands for training in the dry run. It changes a bfloat16 too, and keeps zeros and bounds."""


class WeightGuard(TorchFunctionMode, ABC):
    """The guard of one run of a loop, as a context manager around it. Mutable.

    :param written: the names of the buffers that the step writes to. Other buffers and frozen parameters are constant,
        and may be read at any time.
    """

    def __init__(self, model: nn.Module, written: Collection[str]) -> None:
        super().__init__()
        self.is_mid_part = False
        self.is_in_hook = False
        """Whether a hook of the user's is running, as opposed to a dataset or a wrapper."""
        self.step_hook = ""
        """The running hook of a callback, if that is called for every batch or update."""
        self.checked_hooks: list[tuple[str, Any]] = []
        """The parameters' hooks that have been found to change nothing in the current batch."""
        self._model = model
        self._written = written
        self._optimizer: Optimizer | None = None
        self._updates = 0
        self._batches = 0
        """The batches of the current update so far."""
        self._tensors = _list_tensors(model)
        self._layers = list(model.modules())
        self._members = _identify_members(self._layers)
        self._hook_tables: dict[Node, list[HookTable]] = {}
        """Those of each node that accumulates a parameter's gradient."""
        self._nodes: dict[str, Node] = {}
        """Those nodes by the parameter's name. A cast replaces one, so any use of a tensor or pause empties this."""
        self._requires_grad = {name: tensor.requires_grad for name, tensor in self._tensors.items()}
        self._names = _name_by_storage(self._tensors)
        self._trained: dict[int, int] = {}
        """The number of each trained parameter's group, by the parameter's identity."""
        self._with_gradient: set[int] = set()
        """The parameters that would have a gradient in the library's own loop."""
        self._is_paused = False
        self._is_rehearsing = False
        self._outer_exception = sys.exception()

    @property
    def is_mid_update(self) -> bool:
        """Whether a batch has begun that the optimizer has not stepped for."""
        return self._batches > 0

    @property
    def has_all_gradients(self) -> bool:
        """Whether every trained parameter would have a gradient in the library's own loop."""
        return len(self._with_gradient) == len(self._trained)

    # -- The events of the loop ---------------------------------------------------------------------------------------

    def on_batch(self, optimizer: Optimizer) -> None:
        """Raise `UnsupportedTrainer` if the model or the optimizer has other tensors or hooks than at the start."""
        if self._optimizer is None:
            self._optimizer = optimizer
            self._trained = self._trained or _find_groups(optimizer)
        self._batches += 1
        with self._inspecting():
            self._validate_structure(optimizer)

    def note_checked_hooks(self) -> None:
        """Note the hooks that the parameters have now, which the caller checks with the batch's loss."""
        self.checked_hooks = list_parameter_hooks(self._tensors)

    def on_backward(self) -> None:
        """Raise `UnsupportedTrainer` unless gradients add up over exactly the batches of this update."""
        if self._batches == 1 and self._with_gradient:
            raise UnsupportedTrainer(
                f"zero_grad is not called before update {self._updates + 1}, but a task starts every update without "
                "gradients: use the trainer's option for gradient accumulation"
            )
        if self._batches > 1:
            self._validate_gradients_kept()
        self._with_gradient = set(self._trained)
        with self._inspecting():
            self._validate_gradient_hooks()
            for name, hook in list_parameter_hooks(self._tensors):
                if (name, hook) not in self.checked_hooks:
                    raise UnsupportedTrainer(GRADIENT_HOOK.format(name=name))

    def on_update(self) -> None:
        """Note that the optimizer has stepped. Raises `UnsupportedTrainer` as the other events do."""
        assert self._optimizer is not None
        self._validate_gradients_kept()
        with self._inspecting():
            self._validate_structure(self._optimizer)
        self._updates += 1
        self._batches = 0

    def paused(self) -> AbstractContextManager[None]:
        """Do not watch this block, which is Solvent's own code or may read the weights."""
        self._nodes.clear()
        return self._inspecting()

    @contextmanager
    def _inspecting(self) -> Iterator[None]:
        """Do not watch this block, in which the guard itself looks at the tensors."""
        with ExitStack() as stack:
            stack.callback(setattr, self, "_is_paused", self._is_paused)
            self._is_paused = True
            if _get_current_function_mode() is self:  # type: ignore[no-untyped-call]
                stack.enter_context(_pop_mode_temporarily())  # or it would still slow every function down
            yield

    def running_hook(self) -> AbstractContextManager[None]:
        """Run a hook of the user's in this block, which may read the weights after any update."""
        return assigning(self, is_in_hook=True)

    def rehearsing(self, caller: str, optimizer: Optimizer) -> AbstractContextManager[None]:
        """Refuse in this block what would be refused in an update of a paid part, and forget what it does."""
        trained = _find_groups(optimizer)
        return assigning(
            self,
            is_mid_part=True,
            step_hook=caller,
            _is_rehearsing=True,
            _batches=1,
            _trained=trained,
            _with_gradient=set(trained),
        )

    def _validate_structure(self, optimizer: Optimizer) -> None:
        is_intact = _identify_members(self._layers) == self._members  # much cheaper than naming the tensors
        tensors = self._tensors if is_intact else _list_tensors(self._model)
        if added := [name for name in tensors if name not in self._tensors]:
            raise UnsupportedTrainer(f"{added[0]} is created by setup() or another hook; create it in __init__")
        for name, tensor in self._tensors.items():
            if tensors.get(name) is not tensor or tensor.requires_grad != self._requires_grad[name]:
                raise UnsupportedTrainer(CHANGED.format(name=name))
        if _find_groups(optimizer) != self._trained:
            raise UnsupportedTrainer(CHANGED.format(name="the parameters of the optimizer's groups"))
        if optimizer._optimizer_step_pre_hooks or len(optimizer._optimizer_step_post_hooks) > 1:  # one is Solvent's
            raise UnsupportedTrainer("a hook or callback gives the optimizer a step hook, which a task cannot run")

    def _validate_gradient_hooks(self) -> None:
        for name, tensor in self._tensors.items():
            has_node_hook = tensor.requires_grad and self._has_node_hook(name)
            if has_node_hook or tensor._post_accumulate_grad_hooks:
                raise UnsupportedTrainer(GRADIENT_HOOK.format(name=name))

    def _has_node_hook(self, name: str) -> bool:
        if name not in self._nodes:
            self._nodes[name] = get_gradient_edge(self._tensors[name]).node
        node = self._nodes[name]
        if node not in self._hook_tables:
            self._hook_tables[node] = list_hook_tables(node)
        return any(self._hook_tables[node])

    def _validate_gradients_kept(self) -> None:
        if not self.has_all_gradients:
            raise UnsupportedTrainer(
                f"a hook discards gradients within update {self._updates + 1}, which the task would not do"
            )

    # -- Watching functions -------------------------------------------------------------------------------------------

    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        if self._is_paused:
            pass
        elif func in (GET_GRADIENT, SET_GRADIENT):
            self._on_gradient(args[0], is_cleared=args[1:] != () and args[1] is None)
        else:
            for tensor in _list_used(func, args, kwargs):
                if name := self._names.get(_identify(tensor)):
                    self._nodes.clear()
                    self._report_use(name)
        return func(*args, **(kwargs or {}))

    def _on_gradient(self, parameter: Tensor, is_cleared: bool) -> None:
        if id(parameter) not in self._with_gradient:
            return
        for frame in list_frames(skipped=2):  # this method and `__torch_function__`
            if is_cleared or frame.f_code.co_name == "zero_grad":
                self._with_gradient.discard(id(parameter))
                return
            module = get_module(frame)
            if module.startswith("torch.optim."):
                return
            if not module.startswith("torch."):
                name = GRADIENT + self._names.get(_identify(parameter), "a parameter")
                self.validate_gradient_use(name)
                if is_users(module):
                    self._report_use(name)
                return

    def validate_gradient_use(self, name: str) -> None:
        """Raise `UnsupportedTrainer` within a ``step_hook``. Even the end of a part has no gradients."""
        if self.step_hook:
            raise make_refusal(
                f"{self.step_hook} uses {name}, but gradients stay in the task: remove that from the callback"
            )

    def _report_use(self, name: str) -> None:
        """Report the hook that uses a tensor, if any does: the library's loop itself only moves tensors."""
        # While the loop fails, a refusal would hide the cause. A hook's own `except` block is no such failure.
        is_failing = sys.exception() is not self._outer_exception and not _is_handled_by_user(sys.exception())
        if is_failing and not self._is_read_by_hook(name):
            return
        caller = name_caller()
        if caller:
            update = self._updates + 1 if self.is_mid_update else self._updates
            self._on_use(name, caller, MID_PART.format(caller=caller, name=name, update=update))

    def _is_constant(self, name: str) -> bool:
        return name in self._tensors and not self._requires_grad[name] and name not in self._written

    def _is_replayable(self, name: str) -> bool:
        """Return whether a tensor has, in the library's own loop, the values that it had after the latest update."""
        if name.startswith(GRADIENT) or self._is_rehearsing:
            return False
        return not self.is_mid_update or (name in self._tensors and name not in self._written)

    def _is_read_by_hook(self, name: str) -> bool:
        return self.is_in_hook and self._is_replayable(name)

    @abstractmethod
    def _on_use(self, name: str, caller: str, refusal: str) -> None:
        """Handle code that reads or writes the values of a tensor. If it cannot have them, that is a ``refusal``."""


class DryRunWeightGuard(WeightGuard):
    """The guard of the dry run, in which the ends of the parts are not yet known. It undoes what hooks write."""

    def __init__(self, model: nn.Module, written: Collection[str]) -> None:
        super().__init__(model, written)
        self._uses: dict[int, str] = {}
        """By the number of updates before it, the refusal of a use that is right only if a part ends there."""
        self._backups: dict[str, tuple[Tensor, Tensor]] = {}
        """The data of each tensor that a hook has used since the last batch, and a copy from before."""
        self._checksums: dict[str, tuple[Any, ...]] = {}
        """Of those tensors, as the hook got them."""

    def _on_use(self, name: str, caller: str, refusal: str) -> None:
        is_read_by_hook = self._is_read_by_hook(name)
        if not self._is_constant(name) and not is_read_by_hook:
            if self.is_mid_update:
                raise make_refusal(refusal)
            self._uses.setdefault(self._updates, refusal)
        if name not in self._tensors or name in self._backups:
            return
        tensor = self._tensors[name]
        self._backups[name] = (tensor.data, tensor.detach().clone())
        # With other values than at the start, it shows if the hook passes them on, as to a teacher in the loss.
        if is_read_by_hook and self._updates and self._requires_grad[name]:
            tensor.data.mul_(MADE_UP_CHANGE)
        self._checksums[name] = _compute_checksum(tensor)

    def on_batch(self, optimizer: Optimizer) -> None:
        super().on_batch(optimizer)
        with self._inspecting():
            for name in self._backups:
                if _compute_checksum(self._tensors[name]) != self._checksums[name]:
                    raise UnsupportedTrainer(CHANGED.format(name=name))
            self._restore_backups()

    def _restore_backups(self) -> None:
        for name, (data, copy) in self._backups.items():
            self._tensors[name].data = data
            if _compute_checksum(data) != _compute_checksum(copy):
                data.copy_(copy)
        self._backups.clear()

    def __exit__(self, *error: Any) -> None:
        super().__exit__(*error)  # type: ignore[no-untyped-call]
        self._restore_backups()
        for name, tensor in self._tensors.items():
            if tensor.requires_grad != self._requires_grad[name]:
                tensor.requires_grad_(self._requires_grad[name])

    def validate_uses(self, stops: Collection[int]) -> None:
        """Raise `UnsupportedTrainer` if other code than a hook has used the weights between two ``stops``."""
        for updates, refusal in self._uses.items():
            if updates and updates not in stops:
                raise UnsupportedTrainer(refusal)


class ReplayWeightGuard(WeightGuard):
    """The guard of the replay, in which the model and the optimizer hold the network's results.

    :param load_update: without it, no use of the weights in the middle of a part is allowed.
    """

    def __init__(
        self,
        model: nn.Module,
        written: Collection[str],
        optimizer: Optimizer,
        load_update: LoadUpdate | None = None,
    ) -> None:
        super().__init__(model, written)
        self._state_owner = optimizer
        self._load_update = load_update
        self._trained = _find_groups(optimizer)
        self._checksums = self._compute_checksums()
        self._loaded_update = 0
        """The update whose result the tensors hold."""
        self.on_stop_read: Callable[[], None] = lambda: None
        """Is called when other code than the library's evaluation and saving reads a part's result."""
        self._is_stop_read = False
        self._has_lent = False
        """Whether code has used the weights in the middle of a part, since they were last checked."""
        self._used_constants: set[str] = set()
        """The constants that a hook has used since the last batch. A write might be undone before the part ends."""

    def _report_use(self, name: str) -> None:
        # Finding the caller is slow, so it is left out if the tensor has the right values.
        if self._is_constant(name):
            if name not in self._used_constants:
                super()._report_use(name)
        elif not self.is_mid_part:
            if self._updates:
                self._report_stop_read()
        elif self._loaded_update == self._updates and self._is_replayable(name):
            self._has_lent = True
        else:
            super()._report_use(name)

    def _on_use(self, name: str, caller: str, refusal: str) -> None:
        if self._is_constant(name):
            self._used_constants.add(name)
        elif self._is_replayable(name):
            self.lend(caller, refusal)
        else:
            raise make_refusal(refusal)

    def _report_stop_read(self) -> None:
        if not self._is_stop_read and (self.is_in_hook or name_caller()):
            self.read_stop()

    def read_stop(self) -> None:
        """Between two parts: let code read the weights that a repeated call has to run again."""
        self._is_stop_read = True  # first, since loading uses the tensors too
        self.load_skipped()
        self.on_stop_read()

    @contextmanager
    def running_hook(self) -> Iterator[None]:
        with ExitStack() as stack:
            stack.enter_context(super().running_hook())
            if self._is_paused and self._updates and not self.is_mid_part:  # within an evaluation, or saving
                stack.enter_context(_ReadWatcher(self._on_unguarded_use))
            yield

    def _on_unguarded_use(self, tensor: Tensor) -> None:
        name = self._names.get(_identify(tensor))
        if name and not self._is_constant(name):
            self._report_stop_read()

    def load_skipped(self) -> None:
        """Between two parts: load the result of the first, if it was skipped."""
        if not self.is_mid_part:
            with keeping_errors():
                self._load_latest_update(caller="")

    def lend(self, caller: str, refusal: str) -> None:
        """Give the tensors the values of the latest update, or raise the ``refusal`` if they cannot be computed."""
        if self._load_update is None:
            raise make_refusal(refusal)
        with keeping_errors():
            self._load_latest_update(caller)
        self._has_lent = True

    def _load_latest_update(self, caller: str) -> None:
        if self._load_update is None or self._loaded_update == self._updates:
            return
        with untraced(), self.paused(), torch.inference_mode(False):
            self.validate_values()  # loading would hide a write
            self._load_update(self._updates, caller)
            self._note_loaded(self._updates)

    def _note_loaded(self, update: int) -> None:
        self._loaded_update = update
        self._names = _name_by_storage(self._list_with_state())
        self._checksums = self._compute_checksums()

    def _validate_lent(self) -> None:
        """Refuse a write to lent weights before the training would read it, since a later hook may undo it."""
        if not self._has_lent or self._is_rehearsing:
            return
        self._has_lent = False
        self.validate_values()
        with self._inspecting():
            self._names = _name_by_storage(self._list_with_state())  # assigning to `.data` replaces a storage

    def on_batch(self, optimizer: Optimizer) -> None:
        super().on_batch(optimizer)
        self._validate_lent()
        with self._inspecting():
            for name in self._used_constants:
                if _compute_checksum(self._tensors[name]) != self._checksums[name]:
                    raise UnsupportedTrainer(CHANGED.format(name=name))
        self._used_constants.clear()

    def on_backward(self) -> None:
        super().on_backward()
        self._validate_lent()

    def on_update(self) -> None:
        self._validate_lent()
        super().on_update()

    def release_state(self) -> None:
        """Stop watching the optimizer's state, so that its memory is freed as the next part's is loaded."""
        self._names = _name_by_storage(self._tensors)

    def begin_part(self, last_update: int, is_skipped: bool = False) -> None:
        """Note that a part's result has been loaded or, if the part ``is_skipped``, has to be before any use."""
        with self.paused():
            self._note_loaded(NOT_LOADED if is_skipped else last_update)
        self._is_stop_read = False
        self.is_mid_part = True

    def end_part(self) -> None:
        """Raise `UnsupportedTrainer` if the tensors were written to. From now on they are the part's result."""
        self.is_mid_part = False
        self.validate_values()
        if self._loaded_update != NOT_LOADED:
            self._load_latest_update(caller="")

    def validate_values(self) -> None:
        """Raise `UnsupportedTrainer` if a weight, a buffer or the optimizer's state has been written to or hooked."""
        with self.paused():
            checksums = self._compute_checksums()
            for name in (*self._checksums, *checksums):
                if checksums.get(name) != self._checksums.get(name):
                    raise UnsupportedTrainer(CHANGED.format(name=name))
            for name, tensor in self._tensors.items():
                # Before the first update, the loop is yet to discard what the script has left.
                if self._updates and id(tensor) in self._trained and tensor.grad is not None:
                    raise UnsupportedTrainer(CHANGED.format(name=GRADIENT + name))
            self._validate_gradient_hooks()

    def _list_with_state(self) -> dict[str, Tensor]:
        tensors = dict(self._tensors)
        for name, tensor in self._tensors.items():
            for key, value in self._state_owner.state.get(tensor, {}).items():
                if isinstance(value, Tensor):
                    tensors[f"the optimizer's {key} of {name}"] = value
        return tensors

    def _compute_checksums(self) -> dict[str, tuple[Any, ...]]:
        return {name: _compute_checksum(tensor) for name, tensor in self._list_with_state().items()}


class _ReadWatcher(TorchFunctionMode):
    """Reports each tensor whose values a function is about to use, and refuses nothing."""

    def __init__(self, on_use: Callable[[Tensor], None]) -> None:
        super().__init__()
        self._on_use = on_use

    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        for tensor in _list_used(func, args, kwargs):
            self._on_use(tensor)
        return func(*args, **(kwargs or {}))


def _list_used(function: Any, args: Any, kwargs: Any) -> Iterable[Tensor]:
    """Return the arguments whose values a call of a PyTorch function reads or writes."""
    name = getattr(function, "__name__", "")
    if name in WITHOUT_VALUES:
        return ()
    return _find_tensors(args[:1] if name in CONVERSIONS else (*args, *(kwargs or {}).values()))


def _is_handled_by_user(error: BaseException | None) -> bool:
    """A traceback begins at the frame that has caught the error."""
    entry = error.__traceback__ if error else None
    return entry is not None and is_users(get_module(entry.tb_frame))


def _list_tensors(model: nn.Module) -> dict[str, Tensor]:
    return dict((*model.named_parameters(), *model.named_buffers()))


def _identify_members(layers: Iterable[nn.Module]) -> tuple[list[str], list[int]]:
    """Return the names and the identities of the sublayers, parameters and buffers of some layers."""
    # This runs twice in each update, over thousands of layers, so it has no loop in Python.
    tables_by_layer = map(attrgetter("_modules", "_parameters", "_buffers"), layers)
    tables = list(filter(None, chain.from_iterable(tables_by_layer)))
    names = chain.from_iterable(map(methodcaller("keys"), tables))
    members = chain.from_iterable(map(methodcaller("values"), tables))
    return list(names), list(map(id, members))


def _find_groups(optimizer: Optimizer) -> dict[int, int]:
    groups = enumerate(optimizer.param_groups)
    return {id(tensor): number for number, group in groups for tensor in group["params"] if tensor.requires_grad}


def _find_tensors(values: Any) -> Iterator[Tensor]:
    for value in values:
        if isinstance(value, Tensor):
            yield value
        elif isinstance(value, tuple | list) and value and not isinstance(value[0], int | float):
            yield from _find_tensors(value)


def _name_by_storage(tensors: Mapping[str, Tensor]) -> dict[Any, str]:
    return {_identify(tensor): name for name, tensor in tensors.items()}


def _identify(tensor: Tensor) -> Any:
    """Return what a tensor has in common with its views. It is kept alive as a key, so nothing else gets to be it."""
    with torch._C.DisableTorchFunction():
        return tensor.untyped_storage() if tensor.layout == torch.strided else id(tensor)


def _compute_checksum(tensor: Tensor) -> tuple[Any, ...]:
    """The checksum is against accidents: the user's own code is no adversary."""
    return tensor.dtype, tuple(tensor.shape), checksum(bytes_of(tensor.detach().to_dense()))

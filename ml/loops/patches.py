"""How a recording sees its loop: a function mode in the loop's thread, and a few patches of PyTorch.

A model gets no hooks, since ``deepcopy`` would copy them. The patches are the process's, so each acts only in a thread
that is being recorded, and the last recording to end removes them.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from functools import wraps
from typing import Any, Protocol

import torch
from torch import Tensor, nn, overrides
from torch.amp.grad_scaler import GradScaler
from torch.autograd.function import _SingleLevelFunction
from torch.nn import functional
from torch.nn.utils import clip_grad
from torch.optim import _muon
from torch.utils import checkpoint
from torch.utils.data.dataloader import DataLoader, _BaseDataLoaderIter

from solvent.ml.capture.user_step.wrappers import RECOMPUTATION, dispatch_with_weight
from solvent.ml.loops.functions import Function, describe, list_tensors
from solvent.ml.patching import assigning
from solvent.ml.turns import taking_turn

Original = Callable[..., Any]


class Observer(Protocol):
    """What is told about a loop."""

    def on_function(self, function: Function, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
        """Run one of PyTorch's functions."""

    def on_module(self, call: Original, module: nn.Module, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
        """Run a module."""

    def on_clipping(
        self, clip: Original, parameters: Any, max_norm: float, total_norm: Tensor, foreach: Any = None
    ) -> None:
        """Clip gradients."""

    def on_zeroing(self, owner: object) -> bool:
        """Note that the loop zeroes the gradients of a module or an optimizer. Returns whether that is all to know."""

    def on_state_dict(self, owner: object) -> None:
        """Note that the loop reads a module's state."""


class Watch(overrides.TorchFunctionMode):
    """Tells an observer about this thread's calls, between `start` and `stop`. Mutable."""

    def __init__(self, observer: Observer) -> None:
        super().__init__()
        self.observer = observer

    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        function = describe(func)
        if function.is_read or _THREAD.watch is not self:
            return func(*args, **(kwargs or {}))
        _THREAD.watch = None
        try:
            return self.observer.on_function(function, args, kwargs or {})
        finally:
            _THREAD.watch = self

    def start(self) -> None:
        """Begin or resume."""
        _THREAD.watch = self
        overrides._push_mode(self)  # type: ignore[no-untyped-call]

    def stop(self) -> bool:
        """End or pause, also below the modes that the loop has entered since. Returns whether it was running."""
        if _THREAD.watch is not self:
            return False
        _THREAD.watch = None
        modes = [overrides._pop_mode() for _ in range(torch._C._len_torch_function_stack())]  # type: ignore[no-untyped-call]
        for mode in reversed(modes):
            if mode is not self:
                overrides._push_mode(mode)  # type: ignore[no-untyped-call]
        return True

    def run_unseen(self, function: Original, /, *args: Any, **kwargs: Any) -> Any:
        """Call a function without watching it."""
        was_running = self.stop()
        try:
            return function(*args, **kwargs)
        finally:
            if was_running:
                self.start()


class _WithoutBfloat16(overrides.TorchFunctionMode):
    """Keeps Muon in float32, as the exact program does."""

    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        return args[0].clone() if func is Tensor.bfloat16 else func(*args, **(kwargs or {}))


class _ThreadState(threading.local):
    watch: Watch | None = None
    """The watch that is running, unless its observer is."""
    is_recording = False


_THREAD = _ThreadState()
_PATCHES = ExitStack()
_WATCHES: set[Watch] = set()
"""Mutable: those of all threads."""


def is_recording() -> bool:
    """Return whether this thread is within `watching`."""
    return _THREAD.is_recording


def count_recordings() -> int:
    """Return how many threads are within `watching`."""
    return len(_WATCHES)


@contextmanager
def watching(watch: Watch) -> Iterator[None]:
    """Run a watch in this block, with the patches."""
    with taking_turn():  # a compiler in another thread patches some of the same names
        if not _WATCHES:
            _PATCHES.enter_context(_patching())
        _WATCHES.add(watch)
    _THREAD.is_recording = True
    watch.start()
    try:
        yield
    finally:
        watch.stop()
        _THREAD.is_recording = False
        with taking_turn():
            _WATCHES.remove(watch)
            if not _WATCHES:
                _PATCHES.close()


@contextmanager
def _patching() -> Iterator[None]:
    call: Original = nn.Module._call_impl
    orthogonalize = _muon._zeropower_via_newtonschulz

    def call_module(module: nn.Module, /, *args: Any, **kwargs: Any) -> Any:
        watch = _THREAD.watch
        return call(module, *args, **kwargs) if watch is None else watch.observer.on_module(call, module, args, kwargs)

    def orthogonalize_in_float32(*args: Any, **kwargs: Any) -> Any:
        with _WithoutBfloat16() if _THREAD.is_recording else nullcontext():
            return orthogonalize(*args, **kwargs)

    def unseen(watch: Watch, original: Original, /, *args: Any, **kwargs: Any) -> Any:
        return watch.run_unseen(original, *args, **kwargs)

    def read_state(watch: Watch, original: Original, module: nn.Module, /, *args: Any, **kwargs: Any) -> Any:
        watch.run_unseen(watch.observer.on_state_dict, module)
        return watch.run_unseen(original, module, *args, **kwargs)

    def clip(watch: Watch, original: Original, /, *args: Any, **kwargs: Any) -> Any:
        return watch.run_unseen(watch.observer.on_clipping, original, *args, **kwargs)

    def zero(watch: Watch, original: Original, owner: object, /, *args: Any, **kwargs: Any) -> Any:
        if watch.observer.on_zeroing(owner):
            return watch.run_unseen(original, owner, *args, **kwargs)
        return original(owner, *args, **kwargs)

    replacements: list[tuple[Any, str, Callable[..., Any]]] = [
        (nn.Module, "state_dict", read_state),
        (nn.Module, "zero_grad", zero),
        (torch.optim.Optimizer, "zero_grad", zero),
        (clip_grad, "_clip_grads_with_norm_", clip),  # the loop may have imported `clip_grad_norm_` by name
        (nn.utils, "clip_grads_with_norm_", clip),  # which Accelerate calls
        (clip_grad, "_get_total_norm", unseen),
        (DataLoader, "_get_iterator", unseen),  # or forked workers would be watched
        (_BaseDataLoaderIter, "__next__", unseen),
        (checkpoint, RECOMPUTATION, lambda *_, **__: iter((None,))),  # it would draw other masks
        (GradScaler, "scale", lambda _, __, ___, outputs: outputs),
        (GradScaler, "get_scale", lambda *_: 1.0),  # by which a loop may divide gradients
        (GradScaler, "unscale_", lambda *_, **__: None),
        (GradScaler, "step", lambda _, __, ___, optimizer, *args, **kwargs: optimizer.step(*args, **kwargs)),
        (GradScaler, "update", lambda *_, **__: None),
    ]
    with ExitStack() as stack:
        for owner, name, replacement in replacements:
            stack.enter_context(assigning(owner, **{name: _only_if_watched(getattr(owner, name), replacement)}))
        stack.enter_context(assigning(nn.Module, _call_impl=call_module))
        stack.enter_context(assigning(functional, handle_torch_function=dispatch_with_weight))
        stack.enter_context(assigning(_muon, _zeropower_via_newtonschulz=orthogonalize_in_float32))
        stack.enter_context(assigning(_SingleLevelFunction, apply=classmethod(_apply)))
        stack.enter_context(torch.compiler.set_stance("force_eager"))
        yield


def _only_if_watched(original: Original, replacement: Callable[..., Any]) -> Original:
    @wraps(original)
    def call(*args: Any, **kwargs: Any) -> Any:
        watch = _THREAD.watch
        return original(*args, **kwargs) if watch is None else replacement(watch, original, *args, **kwargs)

    return call


def _apply(kind: Any, /, *args: Any, **kwargs: Any) -> Any:
    """Run an autograd function as one call, since its gradient is not that of the calls within it."""
    watch = _THREAD.watch
    if watch is None:
        return super(_SingleLevelFunction, kind).apply(*args, **kwargs)
    if kind is checkpoint.CheckpointFunction and any(tensor.requires_grad for tensor in list_tensors(args)):
        function, _, *arguments = args
        return function(*arguments)
    return watch.run_unseen(watch.observer.on_function, describe(kind.apply), args, kwargs)

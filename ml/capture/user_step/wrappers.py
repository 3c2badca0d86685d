"""Performance wrappers (``torch.compile``, checkpointing, mixed precision), which the capture disables.

They do not change what is learned. `disabling_wrappers` makes ``torch.compile``, activation checkpointing and loss
scaling no-ops, and promotes bfloat16 and float16 (autocast, ``half()``, Muon) to float32. Weights that are loaded in
half precision only act as float32 (`solvent.ml.capture.init.lazy_weights`).
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import torch
from torch import Tensor, nn
from torch.amp.autocast_mode import autocast
from torch.amp.grad_scaler import GradScaler
from torch.nn import functional
from torch.overrides import TorchFunctionMode, handle_torch_function
from torch.utils import checkpoint

from solvent.ml.capture.host.allocator import page_out_tensor, release_memory
from solvent.ml.capture.init.lazy_weights import (
    LazyWeight,
)
from solvent.ml.capture.init.provenance import noting_origins
from solvent.ml.patching import assigning

MIN_RELEASED_ELEMENTS = 2**18
"""The size from which a weight's memory is worth releasing as it is quantized."""
NARROW = {torch.bfloat16, torch.float16}
NARROWING = {Tensor.bfloat16: torch.bfloat16, Tensor.half: torch.float16}
SET_DATA = torch._C.TensorBase.data.__set__  # type: ignore[attr-defined]
CASTS_WITHOUT_DTYPE = (*NARROWING, SET_DATA)
"""The functions that `_Wider` looks at although no argument is a dtype."""
LOADS_IN_THIS_THREAD = "HF_DEACTIVATE_ASYNC_LOAD"
"""The environment variable without which transformers casts weights in other threads, where no mode is active."""
RECOMPUTATION = "_checkpoint_without_reentrant_generator" + ("_impl" if torch.__version__ >= "2.14.0.dev0" else "")
"""The generator in ``torch.utils.checkpoint`` that sets up non-reentrant checkpointing."""


@dataclass
class FoundWrappers:
    """The wrappers that were found. Mutable."""

    is_widened: bool = False
    is_building: bool = True
    """Whether the user's code is still building and loading its model."""
    halves: list[torch.dtype] = field(default_factory=list)
    """The half-precision dtypes that it asked for meanwhile, the latest last."""
    is_script: bool = False
    """Whether to build the model as a script does before it calls `solvent.train`, where a cast does round."""

    @property
    def keeps_casts(self) -> bool:
        """Whether a cast to half precision takes effect now."""
        return self.is_script and self.is_building

    def ask(self, dtype: torch.dtype) -> None:
        """Record that the user's code asked for a half-precision dtype, and got float32."""
        self.is_widened = True
        if self.is_building:
            self.halves = [*(half for half in self.halves if half != dtype), dtype]

    def is_loaded(self, tensor: Any) -> bool:
        """Return whether a tensor is in a half-precision dtype that the model is being built in."""
        is_plain = type(tensor) is Tensor and tensor.is_cpu and tensor.layout == torch.strided
        return self.is_building and is_plain and tensor.dtype in self.halves and not tensor.requires_grad

    @property
    def note(self) -> str:
        """Return a note for the user, if there is one."""
        return "bfloat16 and float16 are promoted to float32 for training." if self.is_widened else ""


class _Wider(TorchFunctionMode):
    """Promotes narrower float dtypes to float32."""

    def __init__(self, seen: FoundWrappers, patches: ExitStack) -> None:
        super().__init__()
        self.seen = seen
        self._patches = patches
        self._has_patched_quantizers = False

    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        kwargs = kwargs or {}
        may_narrow = func in CASTS_WITHOUT_DTYPE or torch.dtype in map(type, (*args, *kwargs.values()))
        if not may_narrow or self.seen.keeps_casts or _reads_bytes(func, args):
            return func(*args, **kwargs)
        if func in NARROWING:
            func, args = Tensor.to, (args[0], NARROWING[func])
        dtypes = [argument for argument in (*args, *kwargs.values()) if isinstance(argument, torch.dtype)]
        for dtype in NARROW.intersection(dtypes):
            self.seen.ask(dtype)
        if func is Tensor.to and dtypes and self.seen.is_loaded(args[0]):
            self._patch_quantizers()
            args = (LazyWeight.of(args[0]), *args[1:])
        elif func == SET_DATA and isinstance(args[1], LazyWeight):
            args = args[0], args[1].as_plain()
        if NARROW.intersection(dtypes):
            args = tuple(_widen(argument) for argument in args)
            kwargs = {name: _widen(argument) for name, argument in kwargs.items()}
            result = func(*args, **kwargs)
            return result.clone() if func is Tensor.to and result is args[0] else result  # as a cast would give
        return func(*args, **kwargs)

    def _patch_quantizers(self) -> None:
        """Give the parameters of bitsandbytes plain values: PyTorch cannot make another subclass of a lazy weight.

        The loader may have imported that library only now.
        """
        library = sys.modules.get("bitsandbytes.nn")
        if library is None or self._has_patched_quantizers:
            return
        self._has_patched_quantizers = True
        for kind in (library.Params4bit, library.Int8Params):
            self._patches.enter_context(assigning(kind, __new__=partial(_make_from_plain, kind.__new__)))


def _make_from_plain(make: Callable[..., Any], kind: type, data: Any = None, *args: Any, **kwargs: Any) -> Any:
    if not isinstance(data, LazyWeight):
        return make(kind, data, *args, **kwargs)
    with torch._C.DisableTorchFunction():  # or the cast would give a lazy weight again
        plain = data.read()
        if data.numel() >= MIN_RELEASED_ELEMENTS:
            # The checkpoint stays mapped for its embeddings, but only the codes of this weight are read again.
            page_out_tensor(data.stored)
            release_memory()  # what quantizing the previous weight has left, which is several times its codes
    return make(kind, plain, *args, **kwargs)


def _reads_bytes(func: Any, args: Any) -> bool:
    """Return whether a call's dtype says what stored bytes mean, as when safetensors or ``torch.load`` read a file."""
    is_view = func is Tensor.view and not args[0].is_floating_point()
    return is_view or func is torch.frombuffer or (func is torch.empty and args == ((0,),))


def _widen(value: Any) -> Any:
    return torch.float32 if isinstance(value, torch.dtype) and value in NARROW else value


def dispatch_with_weight(public_api: Any, operands: Any, /, *args: Any, **kwargs: Any) -> Any:
    """Call the active modes, without losing the ``weight`` of ``l1_loss``.

    PyTorch lists it among the operands but does not pass it on. The comparison runs under `_Wider` too, so it would
    agree with an unweighted program.
    """
    if public_api is functional.l1_loss and len(operands) == 3 and operands[2] is not None:
        kwargs["weight"] = operands[2]
    return handle_torch_function(public_api, operands, *args, **kwargs)


_ACTIVE: list[FoundWrappers] = []
"""Mutable: what `disabling_wrappers` has found so far, while it lasts."""


@contextmanager
def disabling_wrappers() -> Iterator[FoundWrappers]:
    """Disable the wrappers in this block. A nested call joins the outer one."""
    if _ACTIVE:
        yield _ACTIVE[0]
        return
    seen = FoundWrappers()
    enter = autocast.__enter__

    def enter_disabled(context: autocast) -> Any:
        if context._enabled:
            seen.is_widened = True
            context._enabled = False
        return enter(context)  # type: ignore[no-untyped-call]

    set_default = torch.set_default_dtype

    def set_wider_default(kind: torch.dtype) -> None:  # as `from_pretrained` does for a checkpoint in half precision
        if seen.keeps_casts:
            set_default(kind)
            return
        if kind in NARROW:
            seen.ask(kind)
            if LOADS_IN_THIS_THREAD not in os.environ:
                os.environ[LOADS_IN_THIS_THREAD] = "1"
                stack.callback(os.environ.pop, LOADS_IN_THIS_THREAD, None)
        set_default(_widen(kind))

    own = [
        (torch, "compile", _compile),
        (nn.parallel, "DistributedDataParallel", _OneProcess),
        (torch, "set_default_dtype", set_wider_default),
        (functional, "handle_torch_function", dispatch_with_weight),
        (autocast, "__enter__", enter_disabled),
        (checkpoint.CheckpointFunction, "apply", lambda function, _, *args: function(*args)),
        (checkpoint, RECOMPUTATION, lambda *_, **__: iter((None,))),
        (GradScaler, "is_enabled", lambda _: False),
        (GradScaler, "scale", lambda _, outputs: outputs),
        (GradScaler, "unscale_", lambda *_: None),
        (GradScaler, "step", lambda _, optimizer, *args, **named: optimizer.step(*args, **named)),
        (GradScaler, "update", lambda *_, **__: None),
    ]
    with ExitStack() as stack:
        for owner, name, answer in own:
            stack.enter_context(assigning(owner, **{name: answer}))
        stack.enter_context(_Wider(seen, stack))
        _ACTIVE.append(seen)
        stack.callback(_ACTIVE.clear)
        yield seen


@contextmanager
def loading_lazily() -> Iterator[None]:
    """Load half-precision weights in this block as the user's code did: as lazy weights, not as float32 copies."""
    with ExitStack() as stack:
        for seen in _ACTIVE:
            stack.enter_context(assigning(seen, is_building=True, halves=seen.halves))
        yield


class _OneProcess(nn.DataParallel[nn.Module]):
    """Stands in for ``DistributedDataParallel``. It is a class, because libraries pass that to ``isinstance``."""

    def __init__(self, module: nn.Module, **_: Any) -> None:
        super().__init__(module)


def _compile(model: Callable[..., Any] | None = None, **_: Any) -> Any:
    """``torch.compile``, also as a decorator with options."""
    return model if model is not None else lambda function: function


def unwrap(model: Any) -> Any:
    """Return the plain model inside a compiled or multi-GPU wrapper."""
    while isinstance(model, nn.DataParallel) or hasattr(model, "_orig_mod"):
        model = model.module if isinstance(model, nn.DataParallel) else model._orig_mod
    return model


def widen(model: nn.Module) -> None:
    """Cast half-precision weights to float32."""
    if any(tensor.dtype in NARROW for tensor in (*model.parameters(), *model.buffers())):
        with noting_origins():
            model.float()
        for seen in _ACTIVE:
            seen.is_widened = True

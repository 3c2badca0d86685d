"""Code that is written for a GPU, captured on the CPU. So its program is the same on every machine.

`on_cpu` moves a model and its optimizer at once. Any other tensor, such as a loss's class weights, may be anywhere in
the user's code, and is moved when a function first gets it. Tensors keep their identity, and get their own memory back.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from typing import Any
from unittest import mock
from weakref import WeakKeyDictionary

import torch
from torch import Tensor, UntypedStorage, nn
from torch.optim import Optimizer
from torch.overrides import TorchFunctionMode, _get_current_function_mode_stack
from torch.utils._pytree import tree_map_only
from torch.utils.data.dataloader import _BaseDataLoaderIter
from torch.utils.weak import WeakIdKeyDictionary

from solvent.ml.capture.init.provenance import copy_origin
from solvent.ml.capture.user_step.lazy_weights import LazyWeight
from solvent.ml.capture.user_step.step_arguments import find_all

CPU = torch.device("cpu")


@contextmanager
def on_cpu(*modules: Any) -> Iterator[None]:
    """Run this block on the CPU, whatever devices its code names, and put every tensor back afterwards.

    :param modules: models and optimizers, which may be nested.
    """
    with computing_on_cpu(*modules), ExitStack() as stack:
        mode = _find_active_mode()
        if mode is None:
            yield
            return
        mode.moved.add_all(_list_tensors(modules).values())
        for optimizer in find_all(modules, Optimizer):
            for group in optimizer.param_groups:
                if group.get("capturable"):  # it is for GPUs only, and changes no result
                    stack.callback(group.update, capturable=True)
                    group["capturable"] = False
        yield


@contextmanager
def computing_on_cpu(*objects: Any) -> Iterator[None]:
    """Do as `on_cpu`, but move the tensors of these objects only if a function gets them.

    Tensors that the block assigns to them end on their GPU too, once the outermost such block ends.
    """
    if not torch.accelerator.is_available():
        yield
        return
    with ExitStack() as stack:
        mode = _find_active_mode() or stack.enter_context(_redirecting())
        mode.owners.add_all(objects)
        yield


@contextmanager
def moving_model(model: nn.Module, device: torch.device) -> Iterator[None]:
    """Move a model to a GPU. If this block raises, it gets its devices back, and the buffers that moves replace."""
    if not _is_gpu(device):
        yield
        return
    earlier_device = next(model.parameters()).device
    buffers = [(layer, dict(layer._buffers)) for layer in model.modules()]
    try:
        model.to(device)
        yield
    except BaseException:
        model.to(earlier_device)
        for layer, own in buffers:
            layer._buffers.update(own)
        raise


def _list_tensors(objects: Iterable[Any]) -> dict[tuple[int, Any], Tensor]:
    """Return the tensors that models, optimizers and other objects hold directly, by their owner and their name."""
    objects = list(objects)
    tables: list[tuple[Any, Any]] = []
    for model in find_all(objects, nn.Module):
        for layer in model.modules():
            tables += [(layer, layer._parameters), (layer, layer._buffers), (layer, vars(layer))]
    for optimizer in find_all(objects, Optimizer):
        tables += optimizer.state.items()
    tables += [(owner, getattr(owner, "__dict__", {})) for owner in objects]
    return {
        (id(owner), name): value for owner, table in tables for name, value in table.items() if torch.is_tensor(value)
    }


def _is_gpu(device: Any) -> bool:
    """Return whether an argument names a device other than the CPU and the meta device. An integer is a GPU's index."""
    if isinstance(device, str | torch.device):
        return not str(device).startswith(("cpu", "meta"))
    return type(device) is int


@contextmanager
def _unobserved() -> Iterator[None]:
    """Hide this block from tracers and guards: a move is no part of the user's step."""
    with torch._C.DisableTorchFunction(), torch._C._DisableTorchDispatch():
        yield


class _Owners:
    """Objects to which code on the CPU may assign tensors, such as a mask that a layer caches. Mutable."""

    def __init__(self) -> None:
        self._objects: dict[int, Any] = {}
        self._devices: dict[tuple[int, Any], torch.device] = {}

    def add_all(self, objects: Iterable[Any]) -> None:
        """Note where the tensors of some objects are."""
        added = {id(owner): owner for owner in objects if id(owner) not in self._objects}
        self._objects |= added
        with _unobserved():
            for place, tensor in _list_tensors(added.values()).items():
                if _has_own_data(tensor):
                    self._devices.setdefault(place, tensor.device)

    def place_assigned(self) -> None:
        """Move each tensor that was assigned since to the device of the one that it replaces, or else the model's."""
        model_device = next(filter(_is_gpu, self._devices.values()), CPU)
        with _unobserved():
            for place, tensor in _list_tensors(self._objects.values()).items():
                device = self._devices.get(place, model_device)
                if type(tensor) is Tensor and tensor.is_cpu and _is_gpu(device):
                    tensor.data = tensor.data.to(device)


class _MovedTensors:
    """Tensors of a GPU whose data is on the CPU for now. Mutable. It keeps none alive, since some are batches.

    Whole storages are copied, so that views and tied weights still share their memory.
    """

    def __init__(self) -> None:
        self._gpu_data: Any = WeakIdKeyDictionary()  # type: ignore[no-untyped-call]
        self._copies = WeakKeyDictionary[UntypedStorage, UntypedStorage]()

    def add_all(self, values: Iterable[Any]) -> None:
        """Move the tensors among some nested values, and their gradients."""
        with torch._C.DisableTorchFunction():
            for tensor in find_all(list(values), Tensor):
                if _has_own_data(tensor) and not tensor.is_cpu and not tensor.is_meta:
                    self._add(tensor)

    def _add(self, tensor: Tensor) -> None:
        with _unobserved(), torch.inference_mode(tensor.is_inference()):
            data = _get_data(tensor)
            self._gpu_data[tensor] = data
            tensor.data = self._view_on_cpu(data) if data.layout == torch.strided else data.cpu()
        if tensor.is_leaf:
            self.add_all([tensor.grad])

    def _view_on_cpu(self, data: Tensor) -> Tensor:
        storage = self._copy_storage(data.untyped_storage())
        view = torch.empty(0, dtype=data.dtype, device=CPU)
        return view.set_(storage, data.storage_offset(), data.shape, data.stride())

    def _copy_storage(self, storage: UntypedStorage) -> UntypedStorage:
        """Return the one copy that a storage has on the CPU."""
        if storage not in self._copies:
            self._copies[storage] = storage.cpu()  # type: ignore[no-untyped-call]
            copy_origin(storage, self._copies[storage])
        return self._copies[storage]

    def get_original(self, tensor: Tensor) -> Tensor:
        """Return a tensor as it was before it was moved, if it was."""
        with torch._C.DisableTorchFunction():
            original: Tensor = self._gpu_data.get(tensor, tensor)
        return original

    def put_back(self) -> None:
        """Move all tensors to their devices, with the values that they have now."""
        with _unobserved():
            for storage, copy in self._copies.items():
                if storage.nbytes() == copy.nbytes():  # or its tensor was resized
                    storage.copy_(copy)
            for tensor, original in list(self._gpu_data.items()):
                with torch.inference_mode(tensor.is_inference()):
                    data = _get_data(tensor)
                    tensor.data = original if self._is_copy(data, original) else data.to(original.device)

    def _is_copy(self, data: Tensor, original: Tensor) -> bool:
        """Return whether a tensor still has the data that it got in place of the ``original``."""
        if data.layout != torch.strided or data.dtype != original.dtype:
            return False
        return data.is_cpu and data.is_set_to(self._view_on_cpu(original))


def _has_own_data(tensor: Tensor) -> bool:
    """The tracer's tensors have none, and would record a question for their device."""
    return type(tensor).__torch_dispatch__ is Tensor.__torch_dispatch__ or isinstance(tensor, LazyWeight)


def _get_data(tensor: Tensor) -> Tensor:
    return tensor.stored if isinstance(tensor, LazyWeight) else tensor.data


class _CpuMode(TorchFunctionMode):
    """Moves the arguments of each function to the CPU, and gives it that device in place of a GPU. Mutable."""

    def __init__(self) -> None:
        super().__init__()
        self.moved = _MovedTensors()
        self.owners = _Owners()
        self.is_loading = False
        """Whether a loader is making a batch. It stays on its device, since a GPU rounds and draws differently."""

    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        kwargs = kwargs or {}
        if self.is_loading:
            args, kwargs = tree_map_only(Tensor, self.moved.get_original, (args, kwargs))
            return func(*args, **kwargs)

        self.moved.add_all((args, kwargs))
        if func in (Tensor.cuda, Tensor.xpu):
            return args[0]
        if _is_gpu(kwargs.get("device")) and not _awaits_storage(func, args):
            kwargs = {**kwargs, "device": CPU}
        if len(args) > 1:
            args = (args[0], self._redirect(func, args[1]), *args[2:])
        return func(*args, **kwargs)

    def _redirect(self, func: Any, argument: Any) -> Any:
        """Return the CPU's counterpart of a method's first argument."""
        if func is Tensor.to and _is_gpu(argument):
            return CPU
        if func is Tensor.type and getattr(argument, "is_cuda", False):  # such as torch.cuda.FloatTensor
            return argument.dtype
        return argument


def _awaits_storage(func: Any, args: Any) -> bool:
    """Return whether a call makes the tensor that ``torch.load`` then gives a storage, which must be of its device."""
    return func is torch.empty and args == ((0,),) and not torch._C._len_torch_dispatch_stack()


def _find_active_mode() -> _CpuMode | None:
    modes = _get_current_function_mode_stack()  # type: ignore[no-untyped-call]
    return next((mode for mode in modes if isinstance(mode, _CpuMode)), None)


@contextmanager
def _redirecting() -> Iterator[_CpuMode]:
    """Apply a `_CpuMode` in this block, also to the hooks of a backward pass, which PyTorch runs without modes."""
    mode = _CpuMode()
    default_device = torch.get_default_device()
    run_backward = torch.autograd._engine_run_backward  # type: ignore[attr-defined]
    load_batch: Callable[[Any], Any] = _BaseDataLoaderIter.__next__

    def run_backward_on_cpu(*args: Any, **kwargs: Any) -> Any:
        with mode:
            return run_backward(*args, **kwargs)

    def load_batch_on_its_device(batches: Any) -> Any:
        with mock.patch.object(mode, "is_loading", True), ExitStack() as stack:
            if _is_gpu(default_device):
                stack.enter_context(default_device)
            return load_batch(batches)

    with ExitStack() as stack:
        stack.callback(mode.owners.place_assigned)
        stack.callback(mode.moved.put_back)
        stack.enter_context(mock.patch.object(torch.autograd, "_engine_run_backward", run_backward_on_cpu))
        stack.enter_context(mock.patch.object(_BaseDataLoaderIter, "__next__", load_batch_on_its_device))
        if _is_gpu(default_device):
            stack.enter_context(CPU)
        stack.enter_context(mode)
        yield mode

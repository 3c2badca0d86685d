"""Moving tensors from a GPU to the CPU and back, while they keep their identity."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Any
from weakref import WeakKeyDictionary

import torch
from torch import Tensor, UntypedStorage, nn
from torch.optim import Optimizer
from torch.utils.weak import WeakIdKeyDictionary

from solvent.ml.capture.init.lazy_weights import LazyWeight
from solvent.ml.capture.init.provenance import copy_origin
from solvent.ml.capture.user_step.step_arguments import find_all

CPU = torch.device("cpu")


def list_held_tensors(objects: Iterable[Any]) -> dict[tuple[int, Any], Tensor]:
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


def is_gpu(device: Any) -> bool:
    """Return whether an argument names a device other than the CPU and the meta device. An integer is a GPU's index."""
    if isinstance(device, str | torch.device):
        return not str(device).startswith(("cpu", "meta"))
    return type(device) is int


@contextmanager
def _unobserved() -> Iterator[None]:
    """Hide this block from tracers and guards: a move is no part of the user's step."""
    with torch._C.DisableTorchFunction(), torch._C._DisableTorchDispatch():
        yield


class TensorOwners:
    """Objects to which code on the CPU may assign tensors, such as a mask that a layer caches. Mutable."""

    def __init__(self) -> None:
        self._objects: dict[int, Any] = {}
        self._devices: dict[tuple[int, Any], torch.device] = {}

    def add_all(self, objects: Iterable[Any]) -> None:
        """Note where the tensors of some objects are."""
        added = {id(owner): owner for owner in objects if id(owner) not in self._objects}
        self._objects |= added
        with _unobserved():
            for place, tensor in list_held_tensors(added.values()).items():
                if _has_own_data(tensor):
                    self._devices.setdefault(place, tensor.device)

    def place_assigned(self) -> None:
        """Move each tensor that was assigned since to the device of the one that it replaces, or else the model's."""
        model_device = next(filter(is_gpu, self._devices.values()), CPU)
        with _unobserved():
            for place, tensor in list_held_tensors(self._objects.values()).items():
                device = self._devices.get(place, model_device)
                if type(tensor) is Tensor and tensor.is_cpu and is_gpu(device):
                    tensor.data = tensor.data.to(device)


class MovedTensors:
    """Tensors of a GPU whose data is on the CPU for now. Mutable. It keeps none alive, since some are batches.

    Whole storages are copied, so that views and tied weights still share their memory.
    """

    def __init__(self) -> None:
        self._gpu_data: Any = WeakIdKeyDictionary()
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

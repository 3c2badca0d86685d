"""Code that is written for a GPU, captured on the CPU. So its program is the same on every machine.

`on_cpu` moves a model and its optimizer at once. Any other tensor, such as a loss's class weights, may be anywhere in
the user's code, and is moved when a function first gets it. Tensors keep their identity, and get their own memory back.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

import torch
from torch import Tensor, nn
from torch.optim import Optimizer
from torch.overrides import TorchFunctionMode, _get_current_function_mode_stack
from torch.utils._pytree import tree_map_only
from torch.utils.data.dataloader import _BaseDataLoaderIter

from solvent.ml.capture.user_step.moved_tensors import CPU, MovedTensors, TensorOwners, is_gpu, list_held_tensors
from solvent.ml.capture.user_step.step_arguments import find_all
from solvent.ml.patching import assigning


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
        mode.moved.add_all(list_held_tensors(modules).values())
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
    if not is_gpu(device):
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


class _CpuMode(TorchFunctionMode):
    """Moves the arguments of each function to the CPU, and gives it that device in place of a GPU. Mutable."""

    def __init__(self) -> None:
        super().__init__()
        self.moved = MovedTensors()
        self.owners = TensorOwners()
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
        if is_gpu(kwargs.get("device")) and not _awaits_storage(func, args):
            kwargs = {**kwargs, "device": CPU}
        if len(args) > 1:
            args = (args[0], self._redirect(func, args[1]), *args[2:])
        return func(*args, **kwargs)

    def _redirect(self, func: Any, argument: Any) -> Any:
        """Return the CPU's counterpart of a method's first argument."""
        if func is Tensor.to and is_gpu(argument):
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
        with assigning(mode, is_loading=True), ExitStack() as stack:
            if is_gpu(default_device):
                stack.enter_context(default_device)
            return load_batch(batches)

    with ExitStack() as stack:
        stack.callback(mode.owners.place_assigned)
        stack.callback(mode.moved.put_back)
        stack.enter_context(assigning(torch.autograd, _engine_run_backward=run_backward_on_cpu))
        stack.enter_context(assigning(_BaseDataLoaderIter, __next__=load_batch_on_its_device))
        if is_gpu(default_device):
            stack.enter_context(CPU)
        stack.enter_context(mode)
        yield mode

"""Faster tracing of the operator calls that repeat, as those of a model's equal layers do.

``make_fx`` takes about a millisecond to find out which nodes a call becomes, and which layout its result has. Both
depend only on the operator, its options and the layouts of its tensors. So where ``make_fx`` has turned a call into one
node and one tensor, an equal call gets the same at once. Every other call is left to ``make_fx``.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from types import MethodType
from typing import Any, NamedTuple

import torch
from torch import Tensor
from torch._subclasses.fake_tensor import FakeTensor
from torch.fx import Node, Proxy
from torch.fx.experimental.proxy_tensor import get_proxy_mode

from solvent.ml.patching import assigning

OPTION_TYPES = frozenset(
    {type(None), bool, int, float, str, torch.dtype, torch.device, torch.layout, torch.memory_format}
)
"""The arguments that their type and value describe. Sizes that depend on data are not among them."""
READ_DEVICE = torch.ops.prim.device.default
"""Functionalization asks for the device of each tensor that it makes."""


class _NotRepeatable(Exception):
    """A call's result may depend on more than its key, as on the value of a constant."""


class _Call(NamedTuple):
    """An operator's call, with the graph's nodes in place of its tensors."""

    key: Hashable
    args: tuple[Any, ...]
    kwargs: dict[str, Any]
    tensors: list[Tensor]


class _Result(NamedTuple):
    """The tensor that a call gave."""

    example: FakeTensor
    """The tracer's copy of it, which later operators do not reshape."""
    is_view: bool
    """Whether it shares the storage of the call's only tensor."""
    tracked: Any
    """The tracer's record of it, which is a dataclass with its ``proxy``."""

    def make(self, call: _Call) -> FakeTensor:
        """Return a new tensor of this layout, for an equal call."""
        example = self.example
        with torch._C._DisableTorchDispatch():
            meta = torch.empty_strided(example.shape, example.stride(), dtype=example.dtype, device="meta")
            if self.is_view:
                meta.set_(call.tensors[0].untyped_storage(), example.storage_offset(), example.shape, example.stride())
        return FakeTensor(example.fake_mode, meta, example.fake_device)


@contextmanager
def reusing_equal_calls() -> Iterator[None]:
    """Speed up the running ``make_fx`` in this block.

    A node that this adds has no metadata but an example of its value, which it shares with equal nodes.
    """
    mode = get_proxy_mode()
    recorder = _Recorder(mode)
    # PyTorch accepts only a method of the mode itself.
    dispatch = MethodType(lambda _, *call: recorder.dispatch(*call), mode)
    with assigning(mode, __torch_dispatch__=dispatch):
        yield


class _Recorder:
    """Adds calls to the graph of one trace. Mutable."""

    def __init__(self, mode: Any) -> None:
        self._trace_call = mode.__torch_dispatch__
        self._tracer = mode.tracer
        self._seen: set[Hashable] = set()
        self._results: dict[Hashable, _Result] = {}

    def dispatch(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        if func is READ_DEVICE and type(args[0]) is FakeTensor and not args[0].fake_mode.in_kernel_invocation:
            return args[0].fake_device
        if func.namespace != "aten" or func._schema.is_mutable:
            return self._trace_call(func, types, args, kwargs)
        try:
            call = self._read_call(func, args, kwargs or {})
        except _NotRepeatable:
            call = None
        if call is None:
            return self._trace_call(func, types, args, kwargs)
        if call.key in self._results:
            return self._repeat(func, call, self._results[call.key])

        node_count = len(self._tracer.graph.nodes)
        result = self._trace_call(func, types, args, kwargs)
        # Remember the second result: from then on PyTorch answers from a cache, at times with another offset.
        if call.key in self._seen and len(self._tracer.graph.nodes) == node_count + 1:
            self._remember(func, call, result)
        self._seen.add(call.key)
        return result

    def _read_call(self, func: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> _Call:
        """Raises `_NotRepeatable`."""
        key = [func, torch.get_default_dtype(), len(args), *kwargs]
        tensors: list[Tensor] = []

        def read(value: Any) -> Any:
            kind = type(value)
            if kind in OPTION_TYPES:
                key.append((kind, value))
                return value
            if kind is list:
                key.append(len(value))
                return [read(item) for item in value]
            node = self._find_node(value)
            if node is None:
                raise _NotRepeatable
            key.append(_describe_layout(value))
            tensors.append(value)
            return node

        node_args = tuple(map(read, args))
        node_kwargs = {name: read(value) for name, value in kwargs.items()}
        return _Call(tuple(key), node_args, node_kwargs, tensors)

    def _find_node(self, value: Any) -> Node | None:
        """Return the node of a dense traced tensor whose sizes are known, and whose values are not."""
        if type(value) is not FakeTensor or value.constant is not None:
            return None
        if value.layout != torch.strided or value._has_symbolic_sizes_strides or value.is_conj() or value.is_neg():
            return None
        tracked = self._tracer.tensor_tracker.get(value)
        if tracked is None or tracked.constant is not None:
            return None
        node: Node = tracked.proxy.node
        return node

    def _remember(self, func: Any, call: _Call, result: Any) -> None:
        """Keep a call's result if `_repeat` would have added the same node, and made an equal tensor."""
        node = self._find_node(result)
        if node is None or any(result is tensor for tensor in call.tensors):
            return
        if (node.target, node.args, node.kwargs) != (func, call.args, call.kwargs):
            return
        storage = result.untyped_storage()
        is_view = any(tensor.untyped_storage() is storage for tensor in call.tensors)
        if is_view and len(call.tensors) > 1:
            return
        remembered = _Result(node.meta["val"], is_view, self._tracer.tensor_tracker[result])
        if _describe_layout(remembered.make(call)) == _describe_layout(result):
            self._results[call.key] = remembered

    def _repeat(self, func: Any, call: _Call, result: _Result) -> Tensor:
        tensor = result.make(call)
        node = self._tracer.graph.create_node("call_function", func, call.args, call.kwargs, name="repeated")
        node.meta["val"] = result.example
        self._tracer.tensor_tracker[tensor] = replace(result.tracked, proxy=Proxy(node, self._tracer))
        return tensor


def _describe_layout(tensor: FakeTensor) -> Hashable:
    geometry = tensor.shape, tensor.stride(), tensor.storage_offset(), tensor.untyped_storage().nbytes()
    return geometry, tensor.dtype, tensor.fake_device, tensor.requires_grad, tensor.is_inference()

"""The 4-bit layers of bitsandbytes (QLoRA), in a form that can be traced and identified.

A ``Linear4bit`` keeps its scales outside its parameters and buffers, where neither a trace nor a digest of the model
finds them. `exposing_scales` makes them a buffer (`solvent.formats.four_bit`), and has the layer compute with that.
The weights still come from the library's own kernel, so the comparison with PyTorch checks the program against it.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any

import torch
from torch import Tensor, nn

from solvent.formats.four_bit import Quantization
from solvent.ml.capture.graph.builder import UnsupportedOperator
from solvent.ml.capture.init.lazy_weights import SUFFIXES
from solvent.ml.capture.user_step.other_quantizations import UnsupportedQuantization, validate_quantization
from solvent.ml.capture.user_step.step_arguments import find_all
from solvent.ml.patching import assigning

DORA = "peft.tuners.lora.dora"
"""The module of an adapter that reads its base layer's weight in each step."""
READS_CODES = (
    "the code at {source} dequantizes a 4-bit weight itself, which cannot be traced: use an adapter that only calls "
    "the layer, such as LoRA, or load the model unquantized"
)
REPACKED = (
    "bitsandbytes has repacked {name} for inference on this CPU, which rounds its scales and cannot be trained: load "
    "the model again, and do not run it in eval() mode before this call"
)


@contextmanager
def exposing_scales(objects: Any) -> Iterator[None]:
    """Give the 4-bit layers of the models among some objects their scales as a buffer, in this block. It may be nested.

    :raises UnsupportedQuantization: if a model is quantized in another way.
    """
    with ExitStack() as stack:
        for model in find_all(objects, nn.Module):
            layers = list_four_bit_layers(model)
            validate_quantization(model, layers.values())
            for name, layer in layers.items():
                if not isinstance(layer.forward, _Forward):
                    _validate_layer(name, layer)
                    stack.enter_context(_exposing(layer))
            if layers and (dora := sys.modules.get(DORA)):
                read_weight = partial(_read_weight, dora.dequantize_module_weight)
                stack.enter_context(assigning(dora, dequantize_module_weight=read_weight))
        try:
            yield
        except UnsupportedOperator as error:
            cause = error.__cause__
            if isinstance(cause, AttributeError) and cause.name == "quant_state":
                raise UnsupportedQuantization(READS_CODES.format(source=error.source)) from error
            raise


def list_four_bit_layers(model: nn.Module) -> dict[str, Any]:
    """Return a model's instances of ``Linear4bit``, by name."""
    linear = getattr(sys.modules.get("bitsandbytes.nn"), "Linear4bit", ())
    return {name: layer for name, layer in model.named_modules() if isinstance(layer, linear)}


def describe_rounding(models: Iterable[nn.Module]) -> str:
    """Return a note if bitsandbytes would compute these models' 4-bit layers in half precision."""
    layers = [layer for model in models for layer in list_four_bit_layers(model).values()]
    dtypes = {dtype for layer in layers for dtype in (layer.compute_dtype, layer.weight.quant_state.dtype)}
    halves = sorted(str(dtype).removeprefix("torch.") for dtype in dtypes if dtype in SUFFIXES)
    if not halves:
        return ""
    return (
        f"bitsandbytes would compute the 4-bit layers in {' and '.join(halves)}. This training computes them in "
        "float32, as bitsandbytes does if `dtype` and `bnb_4bit_compute_dtype` are float32."
    )


def _validate_layer(name: str, layer: Any) -> None:
    library = sys.modules["bitsandbytes"]
    state = getattr(layer.weight, "quant_state", None)
    is_moved_by_accelerate = "_old_forward" in vars(layer)
    forward = layer._old_forward if is_moved_by_accelerate else layer.forward
    if not hasattr(torch.ops.bitsandbytes, "dequantize_4bit"):
        raise UnsupportedQuantization(f"bitsandbytes {library.__version__} is too old: upgrade it")
    if state is None or layer.weight.is_meta:
        raise UnsupportedQuantization(
            f"the 4-bit layer {name} has no quantized weights: move the whole model to the CPU or to a GPU"
        )
    if getattr(state, "packing_format_for_cpu", False):
        raise UnsupportedQuantization(REPACKED.format(name=name))
    if layer.weight.requires_grad:
        raise UnsupportedQuantization(f"the 4-bit weight of {name} cannot be trained: freeze it, and add an adapter")
    if getattr(forward, "__func__", None) is not library.nn.Linear4bit.forward:
        raise UnsupportedQuantization(
            f"the 4-bit layer {name} has another forward() than that of bitsandbytes: move that code into a layer "
            "around it"
        )


@contextmanager
def _exposing(layer: Any) -> Iterator[None]:
    state = layer.weight.quant_state
    scales_name = Quantization(state.quant_type, state.nested).scales_name
    with ExitStack() as stack:
        layer.register_buffer(scales_name, _expand_scales(state).to(layer.weight.device), persistent=False)
        stack.callback(delattr, layer, scales_name)
        if layer.weight.dtype != torch.uint8:  # `bnb_4bit_quant_storage` labels the same bytes as floats
            stack.callback(setattr, layer.weight, "data", layer.weight.data)
            layer.weight.data = layer.weight.data.view(torch.uint8).view(-1, 1)
        # The library's own forward() would also write to the model: it casts the bias, and may repack the weight.
        forward = _Forward(layer, scales_name, state.blocksize, state.quant_type, tuple(state.shape))
        stack.enter_context(assigning(layer, forward=forward))
        yield


def _expand_scales(state: Any) -> Tensor:
    """Return the scale of each block in float32, of shape [blocks, 1]."""
    scales: Tensor = state.absmax
    if state.nested:
        scales = sys.modules["bitsandbytes"].functional.dequantize_blockwise(scales, state.state2) + state.offset
    return scales.to(torch.float32, copy=True).view(-1, 1)


@dataclass(frozen=True, eq=False)
class _Forward:
    """What replaces a layer's ``forward``. It reads codes and scales from the layer, where a trace substitutes them."""

    layer: Any
    scales_name: str
    block_size: int
    quant_type: str
    shape: tuple[int, ...]

    def __call__(self, x: Tensor) -> Tensor:
        output: Tensor = _QuantizedMatmul.apply(x.float(), self.bind_weight())  # type: ignore[no-untyped-call]
        if self.layer.bias is not None:
            output = output + self.layer.bias
        return output.to(x.dtype)

    def bind_weight(self) -> Callable[[], Tensor]:
        """Return a function that dequantizes the layer's current tensors to float32."""
        scales = getattr(self.layer, self.scales_name).view(-1)
        settings = (self.block_size, self.quant_type, self.shape, torch.float32)
        return partial(torch.ops.bitsandbytes.dequantize_4bit, self.layer.weight, scales, *settings)


class _QuantizedMatmul(torch.autograd.Function):
    """``x @ weight.T``. The backward pass dequantizes the weight again, so that only its codes are kept until then."""

    @staticmethod
    def forward(context: Any, x: Tensor, dequantize: Callable[[], Tensor]) -> Tensor:
        context.dequantize = dequantize
        return nn.functional.linear(x, dequantize())

    @staticmethod
    def backward(context: Any, gradient: Tensor) -> tuple[Tensor, None]:
        return gradient @ context.dequantize(), None


def _read_weight(read_others: Callable[[nn.Module], Tensor], layer: nn.Module) -> Tensor:
    """Stand in for PEFT's function, which knows a 4-bit weight by its class. A traced one has another."""
    return layer.forward.bind_weight()() if isinstance(layer.forward, _Forward) else read_others(layer)

"""Initial weights: decides which tensors the init program redraws, which it embeds, and which are uploaded.

A tensor that holds one random draw is *fresh*. If it trains and the user asks for that, it is *drawn* again from the
task's seed. `provenance` records such draws while a task file builds its model. For a model that was built earlier,
`rng_replay` must find the exact values among those that PyTorch drew for linear, convolutional, recurrent and embedding
layers.

All other tensors keep their values, however random they look. The program embeds constants and a few small tensors. The
submitter uploads the rest (``brought`` in the code), and the program reads it as part of the task's start.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from functools import cache, partial

import torch
from torch import Tensor, nn
from torch.nn.modules.conv import _ConvNd

from solvent.ml.capture.graph.builder import Builder, Ref, join
from solvent.ml.capture.init.distributions import Draw, Normal, Uniform
from solvent.ml.capture.init.lazy_weights import (
    is_unknown,
)
from solvent.ml.capture.init.provenance import Origin, origin_of, was_zeroed
from solvent.ml.capture.init.rng_replay import DrawnTensor, find_replayed
from solvent.runtime.commitments import element_count
from solvent.runtime.errors import SolventError

MAX_EMBEDDED = 256
"""The most elements of a tensor that the init program embeds."""
MAX_EMBEDDED_TOTAL = 1024
"""The most elements of all embedded tensors. Above it, all of them are uploaded."""
MAX_ZERO_ROWS = 64
"""Rows of zeros that are kept in a drawn tensor: an embedding has one for padding."""

Emit = Callable[[Builder], Ref]


class UnsupportedInitialiser(SolventError):
    """An initial tensor has values that the chain cannot represent."""


@dataclass(frozen=True)
class Initialization:
    """How a model is initialised: the init program makes some tensors, and reads the uploaded (``brought``) ones."""

    made: Mapping[str, Emit]
    brought: tuple[str, ...]


def choose_init(
    model: nn.Module, tensors: Mapping[str, Tensor], explicit: Mapping[str, Draw], redrawable: Collection[str]
) -> Initialization:
    """Decide how each parameter and buffer is initialised. ``explicit`` has explicit distributions by name.

    Of the others, the ``redrawable`` ones are drawn if they are fresh. Tensors whose values are unknown, from the meta
    device, count as uploaded.
    """
    made = {name: _emitter(draw, tensors[name]) for name, draw in explicit.items() if name in tensors}
    unknown = {name for name, tensor in tensors.items() if is_unknown(tensor)} - made.keys()
    tensors = {name: tensor for name, tensor in tensors.items() if name not in unknown}
    for name, tensor in tensors.items():
        pattern = None if name in made else _find_pattern(tensor)
        if pattern is not None:
            made[name] = pattern
    rest = {name: tensors[name] for name in sorted(tensors.keys() - made.keys())}
    if redrawable:
        made |= _draw_anew({name: rest[name] for name in rest if name in redrawable}, _find_origins(model, rest))
    kept = {name: tensor for name, tensor in rest.items() if name not in made}
    if not unknown and _is_short(kept.values()):
        return Initialization(made | {name: _lister(tensor) for name, tensor in kept.items()}, ())
    return Initialization(made, tuple(sorted({*kept, *unknown})))


def locate_fresh(model: nn.Module) -> dict[str, int]:
    """Return where in PyTorch's stream each weight was drawn that still has its layer's default initialisation."""
    tensors = {name: parameter for name, parameter in model.named_parameters() if not is_unknown(parameter)}
    fresh = _find_fresh(model, {name: tensor for name, tensor in tensors.items() if _find_pattern(tensor) is None})
    return {name: position for name, (_, position) in fresh.items()}


def find_scalar_bounds(model: nn.Module, trained: Collection[str]) -> dict[str, tuple[float, float]]:
    """Return the bounds of the ``trained`` weights of one element that hold a recorded draw of their own.

    A larger tensor would be drawn again. One element looks like a constant, so the init program embeds its value.
    """
    tensors = dict([*model.named_parameters(), *model.named_buffers()])
    scalars = [name for name, tensor in tensors.items() if name in trained and tensor.numel() == 1]
    if not scalars:
        return {}
    known = {name: tensor for name, tensor in tensors.items() if not is_unknown(tensor)}
    origins = {name: origin_of(tensor) or Origin() for name, tensor in known.items()}
    bounds = {}
    for name in known.keys() & scalars:
        draw = origins[name].draw
        if draw is not None and _draw_anew({name: known[name]}, origins):
            bounds[name] = draw.bounds
    return bounds


def _is_short(kept: Collection[Tensor]) -> bool:
    sizes = [tensor.numel() for tensor in kept]
    is_listable = all(size <= MAX_EMBEDDED for size in sizes) and sum(sizes) <= MAX_EMBEDDED_TOTAL
    return is_listable and all(tensor.dtype != torch.uint8 for tensor in kept)


def _lister(tensor: Tensor) -> Emit:
    return lambda builder: list_numbers(builder, tensor)


def _emitter(draw: Draw, tensor: Tensor) -> Emit:
    return lambda builder: draw.emit(builder, tuple(tensor.shape))


# -- Redrawn tensors --------------------------------------------------------------------------------------------------


def _draw_anew(tensors: Mapping[str, Tensor], origins: Mapping[str, Origin]) -> dict[str, Emit]:
    """Return emitters for the tensors that hold one random draw, from which no kept tensor was derived.

    Copies of one draw share it. ``origins`` also has those of the tensors that are kept anyway.
    """
    drawn = {name for name, tensor in tensors.items() if _may_redraw(tensor, origins[name])}
    bound = {origin for name, origin in origins.items() if name not in drawn}
    bound = bound.union(*(origin.made_of for origin in origins.values()))
    emitters = dict[Origin, Emit]()
    emitter_of = dict[str, Emit]()
    for name in sorted(drawn):
        origin = origins[name]
        tensor = tensors[name]
        if origin in bound or not origin.made_of.isdisjoint(origins.values()):
            continue
        assert origin.draw is not None
        emit = emitters.setdefault(origin, cache(_emitter(origin.draw, tensor)))
        emitter_of[name] = _keeping_zero_rows(emit, tensor)
    return emitter_of


def _may_redraw(tensor: Tensor, origin: Origin) -> bool:
    """Return whether a tensor still holds its draw, except for a few rows of zeros."""
    if tensor.dtype != torch.float32 or origin.draw is None:
        return False
    rows, others = _split_rows(tensor)
    has_holes = was_zeroed(origin) and int((others == 0).sum()) > others.numel() // 100_000
    return len(rows) <= MAX_ZERO_ROWS and not has_holes and origin.draw.fits(others)


def _split_rows(tensor: Tensor) -> tuple[list[int], Tensor]:
    """Split a tensor into its rows of zeros and the values of the other rows."""
    numbers = tensor.detach()
    if tensor.dim() < 2:
        return [], numbers
    is_zero = (numbers.flatten(1) == 0).all(1)
    rows = [int(row) for row in is_zero.nonzero().flatten()]
    return rows, numbers[~is_zero] if rows else numbers


def _keeping_zero_rows(emit: Emit, tensor: Tensor) -> Emit:
    """Emit the draw in the tensor's shape, keeping its rows of zeros."""
    rows, _ = _split_rows(tensor)

    def emit_with_rows(builder: Builder) -> Ref:
        drawn = builder.reshape(emit(builder), tuple(tensor.shape))
        shape = (len(tensor), *[1] * (tensor.dim() - 1))
        places = builder.reshape(builder.emit("iota", (), (0, 1, len(tensor))), shape)
        for row in rows:
            is_row = builder.emit("equal", [places, builder.emit("iota", (), (row, 0, 1))])
            drawn = builder.emit("select", [is_row, builder.constant(0.0), drawn])
        return drawn

    return emit_with_rows


def _find_origins(model: nn.Module, tensors: Mapping[str, Tensor]) -> dict[str, Origin]:
    """Find each tensor's origin: the recorded one, or else by replaying the generator."""
    noted = {name: origin for name, tensor in tensors.items() if (origin := origin_of(tensor)) is not None}
    fresh = _find_fresh(model, {name: tensor for name, tensor in tensors.items() if name not in noted})
    # Equal numbers, as of a model and its slowly following copy, are one draw.
    alike = {_start(tensors[name]): Origin(draw) for name, (draw, _) in fresh.items()}
    return {name: Origin() for name in tensors} | noted | {name: alike[_start(tensors[name])] for name in fresh}


def _find_fresh(model: nn.Module, unseen: Mapping[str, Tensor]) -> dict[str, tuple[Draw, int]]:
    """Find the weights that still have their layer's default initialisation, with their positions in the stream.

    If any layer has other weights, there are none: trained weights depend on the rest, even on unchanged layers.
    """
    wanted = dict[str, DrawnTensor]()
    for name, tensor in unseen.items():
        owner, _, kind = name.rpartition(".")
        layer = model.get_submodule(owner)
        draw = _default_draw(layer, kind)
        if draw is None:
            continue
        if not (tensor.dtype == torch.float32 and _is_as_made(layer, tensor) and draw.fits(_split_rows(tensor)[1])):
            return {}
        wanted[name] = DrawnTensor(tensor, draw, getattr(layer, "padding_idx", None))
    replayed = find_replayed(wanted)
    others = {_start(tensor) for name, tensor in unseen.items() if name not in replayed}
    if any(_start(drawn.tensor) in others and (name in replayed or drawn.marks) for name, drawn in wanted.items()):
        return {}
    return {name: (wanted[name].draw, position) for name, position in replayed.items()}


def _start(tensor: Tensor) -> tuple[float, ...]:
    """Return a key that only copies of a tensor share."""
    flat = tensor.detach().reshape(-1)
    return (*tensor.shape, *flat[:16].tolist(), *flat[-16:].tolist())


def _is_as_made(layer: nn.Module, tensor: Tensor) -> bool:
    """Return whether only its layer's constructor is known to have written a tensor.

    The evidence is PyTorch's version counter, and the empty hook table that unpickling leaves. An embedding with no
    write at all was passed in.
    """
    if tensor._backward_hooks is not None and not tensor._backward_hooks:
        return False
    if isinstance(layer, nn.Embedding):
        return tensor._version == 1 + (layer.padding_idx is not None)
    return tensor._version <= 1


def _default_draw(module: nn.Module, kind: str) -> Draw | None:
    """PyTorch's default for a layer's weight or bias.

    kaiming_uniform_(a=sqrt(5)) is uniform within sqrt(6 / ((1 + 5) fan_in)) = 1 / sqrt(fan_in), as is the bias.
    """
    limit = 0.0
    if isinstance(module, nn.Embedding) and kind == "weight":
        return Normal(0.0, 1.0)
    if isinstance(module, nn.Linear | _ConvNd) and kind in ("weight", "bias"):
        # Only the shape is read: after a trace, the weight that `prune` or `weight_norm` computes is a traced tensor.
        limit = 1 / math.sqrt(math.prod(module.weight.shape[1:]))
    elif isinstance(module, nn.RNNBase | nn.RNNCellBase):
        limit = 1 / math.sqrt(module.hidden_size)
    elif isinstance(module, nn.MultiheadAttention) and kind == "in_proj_weight":
        limit = math.sqrt(6 / (4 * module.embed_dim))
    return Uniform(-limit, limit) if limit else None


# -- What the program writes ------------------------------------------------------------------------------------------


def list_numbers(builder: Builder, tensor: Tensor) -> Ref:
    """Embed a small tensor, such as channel means or a graph's edges, element by element."""
    flat = tensor.detach().reshape(-1).tolist()
    if tensor.dtype == torch.float32:
        numbers = [builder.constant(number, (1,)) for number in flat]
    else:
        numbers = [builder.emit("iota", (), (int(number), 0, 1)) for number in flat]
    return builder.reshape(join(builder, numbers, 0), tuple(tensor.shape))


def _find_pattern(tensor: Tensor) -> Emit | None:
    """Recognise tensors that a few nodes can write: a constant, an integer range, or a triangle of ones."""
    shape = tuple(tensor.shape)
    flat = tensor.detach().reshape(-1)
    if (
        tensor.dtype == torch.float32 and len(set(flat[:64].tolist())) > 2
    ):  # as most weights, which are not read further
        return None
    if tensor.dtype == torch.float32 and bool((flat == flat[0]).all()):
        number = float(flat[0])
        return lambda builder: builder.constant(number, shape)
    if tensor.dtype == torch.uint8:
        return None
    first, step = int(flat[0] == 1) if tensor.dtype == torch.bool else 0, 0
    if tensor.dtype in (torch.int32, torch.int64):
        first, step = int(flat[0]), int(flat[1] - flat[0]) if len(flat) > 1 else 0
    if tensor.dtype != torch.float32 and bool((flat == _steps(flat, first, step)).all()):
        return lambda builder: builder.reshape(builder.emit("iota", (), (first, step, element_count(shape))), shape)
    return _find_triangle(tensor)


def _steps(flat: Tensor, first: int, step: int) -> Tensor:
    return torch.arange(len(flat)) * step + first


def _find_triangle(tensor: Tensor) -> Emit | None:
    """Ones on one side of a diagonal near the main one, zeros on the other."""
    if tensor.dim() < 2 or not bool(((tensor == 0) | (tensor == 1)).all()):
        return None
    ones = torch.ones(tensor.shape)
    for shift in (-1, 0, 1):
        for lower in (True, False):
            triangle = torch.tril(ones, shift) if lower else torch.triu(ones, shift)
            if torch.equal(tensor.detach().float(), triangle):
                return partial(_emit_triangle, tensor, shift, lower)
    return None


def _emit_triangle(tensor: Tensor, shift: int, lower: bool, builder: Builder) -> Ref:
    rows, columns = tensor.shape[-2:]
    row = builder.reshape(builder.emit("iota", (), (shift, 1, rows)), (rows, 1))
    pair = [row, builder.emit("iota", (), (0, 1, columns))]
    outside = builder.emit("less", pair if lower else pair[::-1])
    inside = builder.emit("equal", [outside, builder.emit("iota", (), (0, 0, 1))])
    result = builder.emit("cast", [inside], [0]) if tensor.dtype == torch.float32 else inside
    return builder.materialise(builder.expand(result, tuple(tensor.shape)))

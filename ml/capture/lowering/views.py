"""Lowering of views, copies, concatenation, casts and constants."""

from __future__ import annotations

from dataclasses import replace

import torch

from solvent.ml.capture.graph.builder import Builder, Ref, Shape, float_bits, join
from solvent.ml.capture.lowering.base import Application, first, integer, lowers, require, tensor
from solvent.ml.exact.views import View, covers
from solvent.runtime.commitments import element_count
from solvent.runtime.vm.opcodes import Opcode

MAX_TAPS = 64
"""Elements of a window whose gradients are added one by one."""


@lowers(
    "aten.detach.default",
    "aten.alias.default",
    "aten.clone.default",
    "aten.contiguous.default",
    "aten.lift_fresh_copy.default",
)
def identity(builder: Builder, node: Application) -> Ref:
    return first(node)


@lowers("aten.t.default", "aten.numpy_T.default", "aten.transpose.int", "aten.permute.default")
def permute(builder: Builder, node: Application) -> Ref:
    rank = len(node.shape)
    order = list(range(rank))
    if len(node.args) == 1:
        order.reverse()
    elif len(node.args) == 3:
        first_axis, other = node.args[1] % rank, node.args[2] % rank
        order[first_axis], order[other] = other, first_axis
    else:
        order = [axis % rank for axis in node.args[1]]
    return builder.permute(first(node), order)


@lowers(
    "aten.view.default",
    "aten._unsafe_view.default",
    "aten.reshape.default",
    "aten.squeeze.dim",
    "aten.squeeze.dims",
    "aten.squeeze.default",
    "aten.unsqueeze.default",
    "aten.flatten.using_ints",
    "aten.unflatten.int",
)
def reshape(builder: Builder, node: Application) -> Ref:
    return builder.reshape(first(node), node.shape)


@lowers("aten.expand.default")
def expand(builder: Builder, node: Application) -> Ref:
    return builder.expand(first(node), node.shape)


@lowers("aten.repeat.default")
def repeat(builder: Builder, node: Application) -> Ref:
    times = list(node.args[1])
    shape = (1,) * (len(times) - len(builder.shape(first(node)))) + builder.shape(first(node))
    interleaved = builder.reshape(first(node), tuple(size for length in shape for size in (1, length)))
    expanded = builder.expand(interleaved, tuple(size for pair in zip(times, shape, strict=True) for size in pair))
    return builder.reshape(expanded, node.shape)


@lowers("aten.slice.Tensor")
def cut(builder: Builder, node: Application) -> Ref:
    axis, start, _, step = _slice_of(node, builder.shape(first(node)), 1)
    view = builder.view(first(node)).slice(axis, start, node.shape[axis], step)
    return builder.seen(first(node), view)


def _slice_of(node: Application, shape: Shape, at: int) -> tuple[int, int, int, int]:
    """(axis, start, end, step) of a slice of a tensor whose axis is argument ``at``, from 0 and within bounds."""
    arguments = (*node.args[at:], *(None,) * 4)
    axis = (arguments[0] or 0) % len(shape)
    size = shape[axis]
    start, end, step = arguments[1] or 0, size if arguments[2] is None else arguments[2], arguments[3] or 1
    start, end = (min(max(edge + size if edge < 0 else edge, 0), size) for edge in (start, end))
    return axis, start, end, step


@lowers("aten.select.int")
def pick(builder: Builder, node: Application) -> Ref:
    shape = builder.shape(first(node))
    axis = node.args[1] % len(shape)
    return builder.seen(first(node), builder.view(first(node)).slice(axis, node.args[2] % shape[axis], 1).drop(axis))


@lowers(
    "aten.split.Tensor",
    "aten.unsafe_split.Tensor",
    "aten.split_with_sizes.default",
    "aten.chunk.default",
    "aten.unbind.int",
)
def split(builder: Builder, node: Application) -> tuple[Ref, ...]:
    source = first(node)
    shape = builder.shape(source)
    second_argument = node.argument(1, "dim", 0)
    unbinding = len(node.args) < 2 or node.name == "aten.unbind.int"
    axis = (second_argument if unbinding else node.argument(2, "dim", 0)) % len(shape)
    if unbinding:
        sizes = [1] * shape[axis]
    elif isinstance(second_argument, int):
        width = -(-shape[axis] // second_argument) if node.name == "aten.chunk.default" else second_argument
        sizes = [min(width, shape[axis] - start) for start in range(0, shape[axis], width)]
    else:
        sizes = list(second_argument)
    pieces, start = [], 0
    for size in sizes:
        view = builder.view(source).slice(axis, start, size)
        pieces.append(builder.seen(source, view.drop(axis) if unbinding else view))
        start += size
    return tuple(pieces)


@lowers("aten.unfold.default")
def windows(builder: Builder, node: Application) -> Ref:
    """Windows along a dimension, whose elements come last; they may overlap."""
    axis, size, step = node.args[1] % len(builder.shape(first(node))), *node.args[2:4]
    view = builder.view(first(node))
    strides = [*view.strides, view.strides[axis]]
    strides[axis] *= step
    return builder.seen(first(node), View(view.offset, (*node.shape[:-1], size), tuple(strides)))


@lowers("aten.unfold_backward.default")
def windows_backward(builder: Builder, node: Application) -> Ref:
    """Sum over the offsets within a window, each dilated over the dimension."""
    gradient, shape, axis, size, step = node.args
    axis, last = axis % len(shape), len(shape)
    count = builder.shape(gradient)[axis]
    require(size <= MAX_TAPS, f"the gradient of unfold with size {size} exceeds the limit of {MAX_TAPS}")
    summed: Ref | None = None
    for offset in range(size):
        term = builder.seen(gradient, builder.view(gradient).slice(last, offset, 1).drop(last))
        amounts = [(0, 0, 0)] * len(shape)
        amounts[axis] = (offset, shape[axis] - offset - (count - 1) * step - 1, step - 1)
        term = pad(builder, term, amounts)
        summed = term if summed is None else builder.emit("add", [summed, term])
    assert summed is not None
    return summed


@lowers("aten.flip.default")
def flip(builder: Builder, node: Application) -> Ref:
    rank = len(node.shape)
    return builder.seen(first(node), builder.view(first(node)).flip([axis % rank for axis in node.args[1]]))


@lowers("aten.roll.default")
def roll(builder: Builder, node: Application) -> Ref:
    """Lower a roll: elements that leave at one end enter at the other. Without dimensions, the tensor is one row."""
    source, shifts, axes = first(node), node.args[1], node.argument(2, "dims", ())
    if not axes:
        source, axes = builder.reshape(source, (element_count(node.shape),)), [0]
    for shift, axis in zip(shifts, axes, strict=True):
        axis %= len(builder.shape(source))
        size = builder.shape(source)[axis]
        cut_at = -shift % size
        if cut_at:
            view = builder.view(source)
            pieces = [view.slice(axis, cut_at, size - cut_at), view.slice(axis, 0, cut_at)]
            source = join(builder, [builder.seen(source, piece) for piece in pieces], axis)
    return builder.reshape(source, node.shape)


def _strided(builder: Builder, node: Application, at: int) -> View:
    """Return the view that `as_strided` takes of its first argument. Its size is argument ``at``."""
    size, strides, offset = tuple(node.args[at]), tuple(node.args[at + 1]), node.argument(at + 2, "storage_offset") or 0
    last = offset + sum((count - 1) * stride for count, stride in zip(size, strides, strict=True))
    inside = last < element_count(builder.shape(first(node)))
    require(
        node.in_order and node.from_start and inside,
        "as_strided needs a contiguous input, and must stay inside it; use permute and slices",
    )
    return View(offset, size, strides)


@lowers("aten.as_strided.default")
def as_strided(builder: Builder, node: Application) -> Ref:
    """Needed by adaptive pooling of channels-last images."""
    source = builder.materialise(first(node))
    return builder.seen(source, _strided(builder, node, 1))


@lowers("aten.as_strided_scatter.default")
def as_strided_scatter(builder: Builder, node: Application) -> Ref:
    """Return the gradient of `as_strided`, where that saw all elements in their order."""
    require(
        covers(_strided(builder, node, 2), element_count(node.shape)),
        "writing to part of a tensor through as_strided is not supported",
    )
    return builder.reshape(node.args[1], node.shape)


# -- Joins and their gradients ----------------------------------------------------------------------------------------


@lowers("aten.cat.default")
def cat(builder: Builder, node: Application) -> Ref:
    pieces = [_as_result(builder, node, piece) for piece in node.args[0] if 0 not in builder.shape(piece)]
    return join(builder, pieces, node.argument(1, "dim", 0) % len(node.shape))


@lowers("aten.stack.default")
def stack(builder: Builder, node: Application) -> Ref:
    axis = node.argument(1, "dim", 0) % len(node.shape)
    shape = (*node.shape[:axis], 1, *node.shape[axis + 1 :])
    return join(builder, [builder.reshape(_as_result(builder, node, piece), shape) for piece in node.args[0]], axis)


def pad(builder: Builder, source: Ref, amounts: list[tuple[int, int, int]], value: float = 0) -> Ref:
    """Zeros, or another number, before, after and between the elements of each dimension."""
    if not any(any(amount) for amount in amounts):
        return source
    bits = float_bits(value) if builder.dtype(source) == "f32" else int(value) % (1 << 32)
    return builder.emit("pad", [source], (bits, *(number for amount in amounts for number in amount)))


@lowers("aten.slice_backward.default")
def slice_backward(builder: Builder, node: Application) -> Ref:
    axis, start, _, step = _slice_of(node, node.shape, 2)
    count = builder.shape(first(node))[axis]
    if count == 0:
        return builder.constant(0.0, node.shape)
    amounts = [(0, 0, 0)] * len(node.shape)
    amounts[axis] = (start, node.shape[axis] - start - (count - 1) * step - 1, step - 1)
    return pad(builder, first(node), amounts)


@lowers("aten.select_backward.default")
def select_backward(builder: Builder, node: Application) -> Ref:
    axis = node.args[2] % len(node.shape)
    index = node.args[3] % node.shape[axis]
    amounts = [(0, 0, 0)] * len(node.shape)
    amounts[axis] = (index, node.shape[axis] - index - 1, 0)
    return pad(builder, builder.reshape(first(node), (*node.shape[:axis], 1, *node.shape[axis + 1 :])), amounts)


@lowers("aten.slice_scatter.default")
def slice_scatter(builder: Builder, node: Application) -> Ref:
    """x with a slice of it replaced, which is what an assignment to the slice becomes."""
    source, values = first(node), node.args[1]
    if 0 in builder.shape(values):
        return source
    axis, start, _, step = _slice_of(node, node.shape, 2)
    size, count = node.shape[axis], builder.shape(values)[axis]
    if step == 1:
        return _replace(builder, source, values, axis, start)
    after = size - start - (count - 1) * step - 1
    amounts = [(0, 0, 0)] * len(node.shape)
    amounts[axis] = (start, after, step - 1)
    ones = builder.materialise(builder.expand(integer(builder, 1), (count,)))
    chosen = builder.reshape(
        pad(builder, ones, [(start, after, step - 1)]), (size, *(1,) * (len(node.shape) - axis - 1))
    )
    return builder.emit("select", [chosen, pad(builder, values, amounts), source])


@lowers("aten.select_scatter.default")
def select_scatter(builder: Builder, node: Application) -> Ref:
    source, values, axis, index = node.args
    axis %= len(node.shape)
    narrow = (*node.shape[:axis], 1, *node.shape[axis + 1 :])
    return _replace(builder, source, builder.reshape(values, narrow), axis, index % node.shape[axis])


def _replace(builder: Builder, source: Ref, values: Ref, axis: int, start: int) -> Ref:
    """A tensor with consecutive elements along an axis replaced."""
    end, size = start + builder.shape(values)[axis], builder.shape(source)[axis]
    view = builder.view(source)
    before = [builder.seen(source, view.slice(axis, 0, start))] if start else []
    after = [builder.seen(source, view.slice(axis, end, size - end))] if end < size else []
    return join(builder, [*before, values, *after], axis)


@lowers("aten.copy.default")
def copy(builder: Builder, node: Application) -> Ref:
    """Return the second tensor in the shape and dtype of the first."""
    result: Ref = convert(builder, replace(node, args=node.args[1:]))
    return result


@lowers("aten.constant_pad_nd.default")
def constant_pad(builder: Builder, node: Application) -> Ref:
    source, rank = first(node), len(node.shape)
    sides = list(node.args[1])
    amounts = [(0, 0, 0)] * rank
    view = builder.view(source)
    for number in range(len(sides) // 2):
        axis, before, after = rank - 1 - number, sides[2 * number], sides[2 * number + 1]
        cut_size = view.shape[axis] + min(before, 0) + min(after, 0)
        view = view.slice(axis, max(0, -before), cut_size)
        amounts[axis] = (max(before, 0), max(after, 0), 0)
    return pad(builder, builder.seen(source, view), amounts, node.argument(2, "value", 0) or 0)


# -- Conversions and constants ----------------------------------------------------------------------------------------

OF_DTYPE = {torch.float32: "f32", torch.int32: "i32", torch.int64: "i32", torch.bool: "i32", torch.uint8: "u8"}
"""Index tensors are int64 in torch and i32 here: labels and positions fit. A bool is an i32, 0 or 1."""
_CODES = {"f32": 0, "i32": 1}


@lowers("aten._to_copy.default")
def convert(builder: Builder, node: Application) -> Ref:
    source = first(node)
    if node.dtype == torch.bool and not builder.is_bool(source):
        zero = tensor(builder, 0, builder.dtype(source))
        unequal = builder.step(Opcode.SUB_I32, integer(builder, 1), builder.emit("equal", [source, zero]))
        return builder.note_bool(unequal)
    return _as_result(builder, node, source)


def _as_result(builder: Builder, node: Application, source: Ref) -> Ref:
    """Cast to the node's result dtype, for example integers that are concatenated with floats."""
    target = node.dtype
    require(target in OF_DTYPE, f"tensors of dtype {target} are not supported")
    assert target is not None
    dtype = OF_DTYPE[target]
    if dtype == builder.dtype(source):
        return source
    require(dtype in _CODES, f"conversion to {target} is not supported")
    return builder.emit("cast", [source], [_CODES[dtype]])


@lowers("aten.ones_like.default", "aten.ones.default", "aten.new_ones.default")
def ones(builder: Builder, node: Application) -> Ref:
    return constant(builder, node, 1)


@lowers("aten.zeros_like.default", "aten.zeros.default", "aten.new_zeros.default")
def zeros(builder: Builder, node: Application) -> Ref:
    return constant(builder, node, 0)


@lowers(
    "aten.fill.Scalar",
    "aten.full_like.default",
    "aten.full.default",
    "aten.scalar_tensor.default",
    "aten.new_full.default",
)
def full(builder: Builder, node: Application) -> Ref:
    number = node.args[-1]
    require(isinstance(number, int | float), "the value must be a number")
    return constant(builder, node, number)


def constant(builder: Builder, node: Application, number: float) -> Ref:
    """A constant tensor: one number, repeated."""
    require(node.dtype in OF_DTYPE and node.dtype != torch.uint8, f"constants of dtype {node.dtype} are not supported")
    assert node.dtype is not None
    ref = tensor(builder, number, OF_DTYPE[node.dtype])
    return builder.note_bool(ref) if node.dtype == torch.bool else ref


@lowers("aten.fill.Tensor", "aten.full_like.Tensor")
def fill(builder: Builder, node: Application) -> Ref:
    return builder.expand(convert(builder, replace(node, args=node.args[1:])), node.shape)


@lowers("aten.arange.default", "aten.arange.start", "aten.arange.start_step", "aten.linspace.default")
def arange(builder: Builder, node: Application) -> Ref:
    numbers = [0, *node.args] if len(node.args) == 1 else list(node.args)
    start, count = numbers[0], node.shape[0]
    step = numbers[2] if len(numbers) > 2 else 1
    if node.name == "aten.linspace.default":
        step = (numbers[1] - start) / max(1, count - 1)
    if all(number == int(number) for number in (start, step)):
        start, step = int(start), int(step)
        ref = builder.emit("iota", (), (start, step, count))
        return builder.emit("cast", [ref], [0]) if node.dtype == torch.float32 else ref
    require(node.dtype == torch.float32, "arange with an integer dtype needs an integer start and step")
    counted = builder.emit("cast", [builder.emit("iota", (), (0, 1, count))], [0])
    steps = builder.emit("mul", [counted, builder.constant(float(step))])
    return builder.emit("add", [steps, builder.constant(float(start))])


@lowers(
    "aten.empty_like.default", "aten.empty.memory_format", "aten.new_empty.default", "aten.new_empty_strided.default"
)
def empty(builder: Builder, node: Application) -> Ref:
    """Memory that is about to be written."""
    return constant(builder, node, 0)

"""Lowering of normalisation layers and their gradients."""

from __future__ import annotations

from solvent.ml.capture.graph.builder import Builder, Ref, float_bits
from solvent.ml.capture.lowering.base import Application, lowers
from solvent.ml.capture.lowering.sums import sum_over
from solvent.runtime.commitments import element_count
from solvent.runtime.vm.opcodes import Opcode


def _rows(builder: Builder, source: Ref, normalised: int) -> Ref:
    """Flatten the normalised trailing dimensions into rows."""
    shape = builder.shape(source)
    leading = shape[: len(shape) - normalised]
    return builder.reshape(source, (*leading, element_count(shape[len(shape) - normalised :])))


@lowers("aten.native_layer_norm.default")
def layer_norm(builder: Builder, node: Application) -> tuple[Ref, Ref, Ref]:
    source, normalised, weight, bias, epsilon = node.args
    shape = builder.shape(source)
    dimensions = len(normalised)
    affine = [builder.reshape(ref, (element_count(tuple(normalised)),)) for ref in (weight, bias) if ref is not None]
    inputs = [_rows(builder, source, dimensions), *affine]
    mean, rstd, output = builder.emit_all("layer_norm", inputs, (float_bits(epsilon),))
    statistic = (*shape[: len(shape) - dimensions], *(1,) * dimensions)
    return builder.reshape(output, shape), builder.reshape(mean, statistic), builder.reshape(rstd, statistic)


@lowers("aten.native_layer_norm_backward.default")
def layer_norm_backward(builder: Builder, node: Application) -> tuple[Ref | None, Ref | None, Ref | None]:
    gradient, source, normalised, mean, rstd, weight, _, output_mask = node.args
    shape, dimensions = builder.shape(source), len(normalised)
    grad, x = (_rows(builder, ref, dimensions) for ref in (gradient, source))
    narrow = (*builder.shape(x)[:-1], 1)
    mean, rstd = builder.reshape(mean, narrow), builder.reshape(rstd, narrow)
    columns = builder.shape(x)[-1]
    affine = [] if weight is None else [builder.reshape(weight, (columns,))]
    result: list[Ref | None] = [None, None, None]
    if output_mask[0]:
        grad_input = builder.emit("layer_norm_backward", [grad, x, mean, rstd, *affine])
        result[0] = builder.reshape(grad_input, shape)
    flat = (element_count(shape) // columns, columns)
    if output_mask[1]:
        standardised = builder.emit("mul", [builder.emit("sub", [x, mean]), rstd])
        summed = builder.emit("col_sum", [builder.reshape(builder.emit("mul", [grad, standardised]), flat)])
        result[1] = builder.reshape(summed, tuple(normalised))
    if output_mask[2]:
        result[2] = builder.reshape(builder.emit("col_sum", [builder.reshape(grad, flat)]), tuple(normalised))
    return result[0], result[1], result[2]


# -- Batch norm and group norm ----------------------------------------------------------------------------------------


def _per_channel(builder: Builder, ref: Ref, rank: int) -> Ref:
    """[C] so that it broadcasts over [N, C, ...]."""
    return builder.reshape(ref, (*builder.shape(ref), *(1,) * (rank - 2)))


def _channel_sum(builder: Builder, source: Ref) -> Ref:
    return sum_over(builder, source, [axis for axis in range(len(builder.shape(source))) if axis != 1])


def _times(builder: Builder, ref: Ref, number: float) -> Ref:
    return builder.emit("mul", [ref, builder.constant(number)])


@lowers(
    "aten.native_batch_norm.default",
    "aten._native_batch_norm_legit_functional.default",
    "aten._native_batch_norm_legit_no_training.default",
)
def batch_norm(builder: Builder, node: Application) -> tuple[Ref, ...]:
    """(output, mean, rstd, running mean, running variance). PyTorch's schema omits that it writes the last two."""
    if node.name != "aten._native_batch_norm_legit_no_training.default":
        source, weight, bias, running_mean, running_variance, training, momentum, epsilon = node.args
    else:
        (source, weight, bias, running_mean, running_variance, momentum, epsilon), training = node.args, False
    rank, count = len(builder.shape(source)), element_count(builder.shape(source)) // builder.shape(source)[1]
    mean, variance = running_mean, running_variance
    if training:
        total = builder.constant(float(count))
        mean = builder.emit("div", [_channel_sum(builder, source), total])
        # mean - x, not x - mean: the output's difference is then another node, and both fuse with what follows.
        negated = builder.emit("sub", [_per_channel(builder, mean, rank), source])
        variance = builder.emit("div", [_channel_sum(builder, builder.emit("mul", [negated, negated])), total])
    rstd = builder.step(Opcode.RSQRT_F32, builder.emit("add", [variance, builder.constant(epsilon)]))
    centred = builder.emit("sub", [source, _per_channel(builder, mean, rank)])
    output = builder.emit("mul", [centred, _per_channel(builder, rstd, rank)])
    for op, ref in (("mul", weight), ("add", bias)):
        output = output if ref is None else builder.emit(op, [output, _per_channel(builder, ref, rank)])
    if not training or running_mean is None:
        return output, mean, rstd, running_mean, running_variance
    unbiased = _times(builder, variance, count / max(1, count - 1))
    kept = [
        builder.emit("add", [_times(builder, old, 1 - momentum), _times(builder, new, momentum)])
        for old, new in ((running_mean, mean), (running_variance, unbiased))
    ]
    return output, mean, rstd, *kept


@lowers("aten.native_batch_norm_backward.default")
def batch_norm_backward(builder: Builder, node: Application) -> tuple[Ref | None, Ref | None, Ref | None]:
    """With k = rstd sum(g (x - mean)) rstd / N: (weight rstd) ((g - sum(g) / N) + (mean - x) k)."""
    gradient, source, weight, running_mean, running_variance, mean, rstd, training, epsilon, _ = node.args
    rank, count = len(builder.shape(source)), element_count(builder.shape(source)) // builder.shape(source)[1]
    if not training:
        mean = running_mean
        rstd = builder.step(Opcode.RSQRT_F32, builder.emit("add", [running_variance, builder.constant(epsilon)]))
    centred = builder.emit("sub", [source, _per_channel(builder, mean, rank)])
    grad_bias = _channel_sum(builder, gradient)
    grad_weight = builder.emit("mul", [_channel_sum(builder, builder.emit("mul", [gradient, centred])), rstd])
    rest = gradient
    if training:
        average = _times(builder, grad_bias, 1 / count)
        factor = _times(builder, builder.emit("mul", [grad_weight, rstd]), 1 / count)
        negated = builder.emit("sub", [_per_channel(builder, mean, rank), source])
        rest = builder.emit("sub", [gradient, _per_channel(builder, average, rank)])
        rest = builder.emit("add", [rest, builder.emit("mul", [negated, _per_channel(builder, factor, rank)])])
    scale = rstd if weight is None else builder.emit("mul", [weight, rstd])
    return builder.emit("mul", [rest, _per_channel(builder, scale, rank)]), grad_weight, grad_bias


@lowers("aten.native_group_norm.default")
def group_norm(builder: Builder, node: Application) -> tuple[Ref, Ref, Ref]:
    source, weight, bias, images, channels, area, groups, epsilon = node.args
    rows = builder.reshape(source, (images, groups, channels // groups * area))
    mean, rstd, standardised = builder.emit_all("layer_norm", [rows], (float_bits(epsilon),))
    shape = builder.shape(source)
    output = builder.reshape(standardised, shape)
    for op, ref in (("mul", weight), ("add", bias)):
        output = output if ref is None else builder.emit(op, [output, _per_channel(builder, ref, len(shape))])
    return output, builder.reshape(mean, (images, groups)), builder.reshape(rstd, (images, groups))


@lowers("aten.native_group_norm_backward.default")
def group_norm_backward(builder: Builder, node: Application) -> tuple[Ref, Ref, Ref]:
    gradient, source, mean, rstd, weight, images, channels, area, groups, _ = node.args
    shape, rows = builder.shape(source), (images, groups, channels // groups * area)
    statistics = [builder.reshape(ref, (images, groups, 1)) for ref in (mean, rstd)]
    scaled = gradient
    if weight is not None:
        scaled = builder.emit("mul", [gradient, _per_channel(builder, weight, len(shape))])
    x = builder.reshape(source, rows)
    grad_input = builder.emit("layer_norm_backward", [builder.reshape(scaled, rows), x, *statistics])
    standardised = builder.emit("mul", [builder.emit("sub", [x, statistics[0]]), statistics[1]])
    products = builder.emit("mul", [builder.reshape(gradient, rows), standardised])
    channelwise = builder.reshape(products, (images, channels, area))
    grad_bias = _channel_sum(builder, builder.reshape(gradient, (images, channels, area)))
    return builder.reshape(grad_input, shape), _channel_sum(builder, channelwise), grad_bias


@lowers("aten._weight_norm_interface.default")
def weight_norm(builder: Builder, node: Application) -> tuple[Ref, Ref]:
    """(v g / |v|, |v|), norms being over all dimensions but one (Salimans and Kingma 2016)."""
    direction, magnitude, axis = node.args[0], node.args[1], node.argument(2, "dim", 0)
    norms = builder.emit("sqrt", [_over_others(builder, builder.emit("mul", [direction, direction]), axis)])
    return builder.emit("mul", [direction, builder.emit("div", [magnitude, norms])]), norms


@lowers("aten._weight_norm_interface_backward.default")
def weight_norm_backward(builder: Builder, node: Application) -> tuple[Ref, Ref]:
    gradient, direction, magnitude, norms, axis = node.args
    radial = builder.emit("div", [_over_others(builder, builder.emit("mul", [gradient, direction]), axis), norms])
    unit = builder.emit("div", [direction, norms])
    tangential = builder.emit("sub", [gradient, builder.emit("mul", [unit, radial])])
    return builder.emit("mul", [builder.emit("div", [magnitude, norms]), tangential]), radial


def _over_others(builder: Builder, source: Ref, axis: int) -> Ref:
    """Sums over all dimensions but one; the others stay with size 1."""
    shape = builder.shape(source)
    others = [other for other in range(len(shape)) if other != axis % len(shape)]
    kept = tuple(1 if other in others else size for other, size in enumerate(shape))
    return builder.reshape(sum_over(builder, source, others), kept)

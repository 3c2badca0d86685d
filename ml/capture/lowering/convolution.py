"""Lowering of 1-D, 2-D and 3-D convolutions and their gradients."""

from __future__ import annotations

import itertools
from dataclasses import dataclass
from typing import Any

from solvent.ml.capture.graph.builder import Builder, Ref, Shape, join
from solvent.ml.capture.lowering.base import Application, lowers, require
from solvent.ml.capture.lowering.sums import sum_over
from solvent.ml.capture.lowering.views import pad
from solvent.ml.exact.views import View


def pair(value: Any) -> tuple[int, int]:
    """Two numbers, for height and width; a single one counts for both."""
    numbers = [value] if isinstance(value, int) else list(value)
    return (numbers[0], numbers[-1])


@dataclass(frozen=True, slots=True)
class Geometry:
    """A layer's attributes for height and width."""

    stride: tuple[int, int]
    padding: tuple[int, int]
    dilation: tuple[int, int]
    groups: int

    def forward(self, builder: Builder, image: Ref, weight: Ref) -> Ref:
        top, left = self.padding
        attributes = (*self.stride, top, top, left, left, 1, 1, *self.dilation, self.groups)
        return builder.emit("conv2d", [image, weight], attributes)

    def input_gradient(self, builder: Builder, gradient: Ref, weight: Ref, shape: Shape) -> Ref:
        """Convolve the gradient, dilated by the stride, with the flipped weights.

        If the stride divides the image, each phase of the stride gets a small convolution instead, which skips the taps
        that would meet only zeros.
        """
        is_divisible = all(size % step == 0 for size, step in zip(shape[2:], self.stride, strict=True))
        if self.stride != (1, 1) and self.dilation == (1, 1) and is_divisible and max(self.stride) <= 4:
            return self._by_phases(builder, gradient, weight, shape)
        outputs, inner, *kernel = builder.shape(weight)
        grouped = builder.reshape(weight, (self.groups, outputs // self.groups, inner, *kernel))
        view = builder.view(grouped).permute((0, 2, 1, 3, 4)).flip((3, 4))
        flipped = builder.materialise(builder.seen(grouped, view))
        flipped = builder.reshape(flipped, (self.groups * inner, outputs // self.groups, *kernel))
        pads = []
        for axis in (0, 1):
            extent = self.dilation[axis] * (kernel[axis] - 1)
            dilated_size = (builder.shape(gradient)[2 + axis] - 1) * self.stride[axis] + 1
            before = extent - self.padding[axis]
            pads += [before, shape[2 + axis] + extent - dilated_size - before]
        attributes = (1, 1, *pads, *self.stride, *self.dilation, self.groups)
        return builder.emit("conv2d", [gradient, flipped], attributes)

    def _by_phases(self, builder: Builder, gradient: Ref, weight: Ref, shape: Shape) -> Ref:
        stride_y, stride_x = self.stride
        phase_shape = (*shape[:2], shape[2] // stride_y, shape[3] // stride_x)
        offsets = itertools.product(range(stride_y), range(stride_x))
        phases = [self._phase(builder, gradient, weight, phase_shape, offset) for offset in offsets]
        joined = join(builder, [builder.reshape(phase, (1, *phase_shape)) for phase in phases], 0)
        split = builder.permute(builder.reshape(joined, (stride_y, stride_x, *phase_shape)), (2, 3, 4, 0, 5, 1))
        return builder.reshape(split, shape)

    def _phase(self, builder: Builder, gradient: Ref, weight: Ref, phase_shape: Shape, phase: tuple[int, int]) -> Ref:
        """Return one stride phase's pixels: pixel t is the sum over m of grad[t + b - m] w[start + stride m]."""
        outputs, inner, *kernel = builder.shape(weight)
        grouped = builder.reshape(weight, (self.groups, outputs // self.groups, inner, *kernel))
        view, pads = builder.view(grouped), []
        for axis in (0, 1):
            step = self.stride[axis]
            start = (phase[axis] + self.padding[axis]) % step
            taps = -(-(kernel[axis] - start) // step)
            if taps < 1:
                return builder.constant(0.0, phase_shape)
            view = view.slice(3 + axis, start, taps, step)
            before = taps - 1 - (phase[axis] + self.padding[axis] - start) // step
            pads += [before, phase_shape[2 + axis] + taps - 1 - builder.shape(gradient)[2 + axis] - before]
        flipped = builder.materialise(builder.seen(grouped, view.permute((0, 2, 1, 3, 4)).flip((3, 4))))
        kernels = (self.groups * inner, outputs // self.groups, *view.shape[3:])
        attributes = (1, 1, *pads, 1, 1, 1, 1, self.groups)
        return builder.emit("conv2d", [gradient, builder.reshape(flipped, kernels)], attributes)

    def weight_gradient(self, builder: Builder, gradient: Ref, image: Ref, shape: Shape) -> Ref:
        """Convolve the image with the gradient as the kernel, swapping the batch and channel dimensions."""
        count, _, *size = builder.shape(image)
        outputs, inner, *kernel = shape
        groups, per_group = self.groups, outputs // self.groups
        output_size = builder.shape(gradient)[2:]
        split = builder.reshape(image, (count, groups, inner, *size))
        left = builder.materialise(builder.permute(split, (2, 1, 0, 3, 4)))
        left = builder.reshape(left, (inner, groups * count, *size))
        split = builder.reshape(gradient, (count, groups, per_group, *output_size))
        right = builder.materialise(builder.permute(split, (1, 2, 0, 3, 4)))
        right = builder.reshape(right, (outputs, count, *output_size))
        pads = []
        for axis in (0, 1):
            before = self.padding[axis]
            extent = (output_size[axis] - 1) * self.stride[axis] + 1
            pads += [before, (kernel[axis] - 1) * self.dilation[axis] + extent - size[axis] - before]
        attributes = (*self.dilation, *pads, 1, 1, *self.stride, groups)
        result = builder.emit("conv2d", [left, right], attributes)
        return builder.permute(result, (1, 0, 2, 3))


# -- Windows of images, as `unfold` and `fold` have them ---------------------------------------------------------------


@lowers("aten.im2col.default")
def unfold(builder: Builder, node: Application) -> Ref:
    """[N, C, H, W] as [N, C kernel elements, windows]: a view of the padded image."""
    kernel, dilation, padding, stride = (pair(argument) for argument in node.args[1:5])
    shape = builder.shape(node.args[0])
    require(len(shape) == 4, "unfold needs a batch dimension; add one with unsqueeze(0)")
    pads = [(edge, edge, 0) for edge in padding]
    padded = builder.materialise(pad(builder, node.args[0], [(0, 0, 0), (0, 0, 0), *pads]))
    windows = _windows(shape, kernel, dilation, padding, stride)
    image, channel, row, column = builder.view(padded).strides
    strides = (image, channel, row * dilation[0], column * dilation[1], row * stride[0], column * stride[1])
    return builder.reshape(builder.seen(padded, View(0, (*shape[:2], *kernel, *windows), strides)), node.shape)


@lowers("aten.col2im.default")
def fold(builder: Builder, node: Application) -> Ref:
    """Sum all windows at their positions, with one dilated image per kernel element."""
    kernel, dilation, padding, stride = (pair(argument) for argument in node.args[2:6])
    padded_size = [size + 2 * edge for size, edge in zip(node.shape[2:], padding, strict=True)]
    windows = _windows(node.shape, kernel, dilation, padding, stride)
    split = builder.reshape(node.args[0], (*node.shape[:2], *kernel, *windows))
    summed: Ref | None = None
    for row, column in itertools.product(*map(range, kernel)):
        patch = builder.seen(split, builder.view(split).slice(2, row, 1).drop(2).slice(2, column, 1).drop(2))
        pads = []
        for axis, offset in enumerate((row, column)):
            before = offset * dilation[axis]
            extent = (windows[axis] - 1) * stride[axis] + 1
            pads.append((before, padded_size[axis] - before - extent, stride[axis] - 1))
        patch = pad(builder, patch, [(0, 0, 0), (0, 0, 0), *pads])
        summed = patch if summed is None else builder.emit("add", [summed, patch])
    assert summed is not None
    view = builder.view(summed)
    for axis in (0, 1):
        view = view.slice(2 + axis, padding[axis], node.shape[2 + axis])
    return builder.seen(summed, view)


def _windows(
    shape: Shape, kernel: tuple[int, int], dilation: tuple[int, int], padding: tuple[int, int], stride: tuple[int, int]
) -> tuple[int, int]:
    """Count an image's windows in each direction."""
    rows, columns = (
        (shape[2 + axis] + 2 * padding[axis] - dilation[axis] * (kernel[axis] - 1) - 1) // stride[axis] + 1
        for axis in (0, 1)
    )
    return rows, columns


@dataclass(frozen=True, slots=True)
class Depth:
    """The depth of a 3-D convolution: the slices that a window covers become channels of one image."""

    shape: Shape
    """The shape of the volumes, [N, C, D, H, W]."""
    kernel: int
    stride: int
    padding: int
    dilation: int

    @property
    def windows(self) -> int:
        return (self.shape[2] + 2 * self.padding - self.dilation * (self.kernel - 1) - 1) // self.stride + 1

    def flatten(self, builder: Builder, volumes: Ref) -> Ref:
        """Volumes as images [N windows, C kernel, H, W]."""
        count, channels, _, *size = self.shape
        padded = builder.materialise(_pad_depth(builder, volumes, (self.padding, self.padding, 0)))
        volume, channel, layer, *inner = builder.view(padded).strides
        strides = (volume, layer * self.stride, channel, layer * self.dilation, *inner)
        windows = builder.seen(padded, View(0, (count, self.windows, channels, self.kernel, *size), strides))
        return builder.reshape(windows, (count * self.windows, channels * self.kernel, *size))

    def gather(self, builder: Builder, gradient: Ref) -> Ref:
        """Return the volumes' gradient from the images': each slice's is summed over the windows that cover it."""
        count, channels, depth, *size = self.shape
        split = builder.reshape(gradient, (count, self.windows, channels, self.kernel, *size))
        last, terms = (self.windows - 1) * self.stride + 1, []
        for offset in range(self.kernel):
            term = builder.seen(split, builder.view(split).slice(3, offset, 1).drop(3).permute((0, 2, 1, 3, 4)))
            before = offset * self.dilation
            after = depth + 2 * self.padding - before - last
            terms.append(_pad_depth(builder, term, (before, after, self.stride - 1)))
        summed = terms[0]
        for term in terms[1:]:
            summed = builder.emit("add", [summed, term])
        return builder.seen(summed, builder.view(summed).slice(2, self.padding, depth))


def _pad_depth(builder: Builder, volumes: Ref, amount: tuple[int, int, int]) -> Ref:
    return pad(builder, volumes, [(0, 0, 0), (0, 0, 0), amount, (0, 0, 0), (0, 0, 0)])


@dataclass(frozen=True, slots=True)
class Volumes:
    """A 3-D convolution expressed as a 2-D one."""

    depth: Depth
    geometry: Geometry
    weights: Shape

    @classmethod
    def of(cls, shape: Shape, weights: Shape, options: tuple[Any, ...]) -> Volumes:
        """``shape`` is the input's, or the output's if transposed. ``options`` are PyTorch's, from the stride on."""
        stride, padding, dilation, _, _, groups = options
        depth = Depth(shape, weights[2], stride[0], padding[0], dilation[0])
        return cls(depth, _geometry(stride[1:], padding[1:], dilation[1:], groups, False), weights)

    def forward(self, builder: Builder, volumes: Ref, weight: Ref) -> Ref:
        result = self.geometry.forward(builder, self.depth.flatten(builder, volumes), self._flat(builder, weight))
        shape = builder.shape(result)
        split = (self.depth.shape[0], self.depth.windows, *shape[1:])
        return builder.permute(builder.reshape(result, split), (0, 2, 1, 3, 4))

    def input_gradient(self, builder: Builder, gradient: Ref, weight: Ref) -> Ref:
        count, channels, _, *size = self.depth.shape
        images = (count * self.depth.windows, channels * self.depth.kernel, *size)
        flat = self._slices_as_images(builder, gradient)
        grad_images = self.geometry.input_gradient(builder, flat, self._flat(builder, weight), images)
        return self.depth.gather(builder, grad_images)

    def weight_gradient(self, builder: Builder, gradient: Ref, volumes: Ref) -> Ref:
        images = self.depth.flatten(builder, volumes)
        outputs, inner, kernel, *window = self.weights
        shape = (outputs, inner * kernel, *window)
        flat_gradient = self.geometry.weight_gradient(builder, self._slices_as_images(builder, gradient), images, shape)
        return builder.reshape(flat_gradient, self.weights)

    def _flat(self, builder: Builder, weight: Ref) -> Ref:
        outputs, inner, kernel, *window = self.weights
        return builder.reshape(weight, (outputs, inner * kernel, *window))

    def _slices_as_images(self, builder: Builder, volumes: Ref) -> Ref:
        """[N, C, D, H, W] as [N D, C, H, W]."""
        count, channels, layers, *size = builder.shape(volumes)
        return builder.reshape(builder.permute(volumes, (0, 2, 1, 3, 4)), (count * layers, channels, *size))


def _convolve_volumes(builder: Builder, node: Application) -> Ref:
    volumes, weight = node.args[:2]
    if node.args[6]:
        layer = Volumes.of(node.shape, builder.shape(weight), node.args[3:9])
        return layer.input_gradient(builder, volumes, weight)
    return Volumes.of(builder.shape(volumes), builder.shape(weight), node.args[3:9]).forward(builder, volumes, weight)


def _convolve_volumes_backward(builder: Builder, node: Application) -> tuple[Ref | None, Ref | None, Ref | None]:
    gradient, volumes, weight = node.args[:3]
    output_mask, transposed = node.args[10], node.args[7]
    layer = Volumes.of(builder.shape(gradient if transposed else volumes), builder.shape(weight), node.args[4:10])
    result: list[Ref | None] = [None, None, None]
    if output_mask[0]:
        back = layer.forward if transposed else layer.input_gradient
        result[0] = back(builder, gradient, weight)
    if output_mask[1]:
        output_side, source = (volumes, gradient) if transposed else (gradient, volumes)
        result[1] = layer.weight_gradient(builder, output_side, source)
    if output_mask[2]:
        result[2] = sum_over(builder, gradient, [0, 2, 3, 4])
    return result[0], result[1], result[2]


def _geometry(stride: Any, padding: Any, dilation: Any, groups: int, flat: bool) -> Geometry:
    """``flat``: a convolution of one dimension, as one of height 1."""
    if flat:
        return Geometry((1, stride[0]), (0, padding[0]), (1, dilation[0]), groups)
    return Geometry(pair(stride), pair(padding), pair(dilation), groups)


def _as_2d(builder: Builder, ref: Ref) -> Ref:
    """[N, C, L] as [N, C, 1, L]; images stay what they are."""
    shape = builder.shape(ref)
    return builder.reshape(ref, (*shape[:2], 1, shape[2])) if len(shape) == 3 else ref


@lowers("aten.convolution.default")
def convolution(builder: Builder, node: Application) -> Ref:
    image, weight, bias, stride, padding, dilation, transposed, _, groups = node.args
    rank = len(builder.shape(weight))
    geometry = _geometry(stride, padding, dilation, groups, rank == 3)
    if rank == 5:
        result = _convolve_volumes(builder, node)
    elif transposed:
        shape = (*node.shape[:2], 1, node.shape[2]) if rank == 3 else node.shape
        result = geometry.input_gradient(builder, _as_2d(builder, image), _as_2d(builder, weight), shape)
    else:
        result = geometry.forward(builder, _as_2d(builder, image), _as_2d(builder, weight))
    result = builder.reshape(result, node.shape)
    if bias is None:
        return result
    return builder.emit("add", [result, builder.reshape(bias, (*builder.shape(bias), *(1,) * (rank - 2)))])


@lowers("aten.convolution_backward.default")
def convolution_backward(builder: Builder, node: Application) -> tuple[Ref | None, Ref | None, Ref | None]:
    gradient, image, weight, _, stride, padding, dilation, transposed, _, groups, output_mask = node.args
    rank = len(builder.shape(weight))
    if rank == 5:
        return _convolve_volumes_backward(builder, node)
    geometry = _geometry(stride, padding, dilation, groups, rank == 3)
    grad, x, w = (_as_2d(builder, ref) for ref in (gradient, image, weight))
    result: list[Ref | None] = [None, None, None]
    if output_mask[0]:
        if transposed:
            grad_2d = geometry.forward(builder, grad, w)
        else:
            grad_2d = geometry.input_gradient(builder, grad, w, builder.shape(x))
        result[0] = builder.reshape(grad_2d, builder.shape(image))
    if output_mask[1]:
        output_side, source = (x, grad) if transposed else (grad, x)
        grad_2d = geometry.weight_gradient(builder, output_side, source, builder.shape(w))
        result[1] = builder.reshape(grad_2d, builder.shape(weight))
    if output_mask[2]:
        result[2] = sum_over(builder, gradient, [axis for axis in range(rank) if axis != 1])
    return result[0], result[1], result[2]

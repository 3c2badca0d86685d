"""Lowering of complex numbers, as two real tensors, and of Fourier transforms, as matmuls with DFT matrices.

An operator that only moves or adds elements is applied to both parts by its rule for real tensors.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Any

import torch

from solvent.ml.capture.graph.builder import Builder, Ref, join
from solvent.ml.capture.lowering.base import RULES, Application, first, integer, require, spread, tensor
from solvent.ml.capture.lowering.elementwise import choose, divide_integers, product
from solvent.ml.capture.lowering.sums import product_along
from solvent.runtime.vm.opcodes import Opcode


@dataclass(frozen=True, slots=True)
class Complex:
    """Real and imaginary part, of one shape."""

    real: Ref
    imaginary: Ref


COMPLEX: dict[str, Callable[[Builder, Application], Any]] = {}
"""Rules for nodes that take or give complex numbers."""
PARTWISE = frozenset(
    f"aten.{name}"
    for name in (
        "view.default",
        "_unsafe_view.default",
        "reshape.default",
        "permute.default",
        "transpose.int",
        "t.default",
        "unsqueeze.default",
        "squeeze.default",
        "squeeze.dim",
        "squeeze.dims",
        "expand.default",
        "slice.Tensor",
        "select.int",
        "clone.default",
        "detach.default",
        "alias.default",
        "cat.default",
        "stack.default",
        "slice_backward.default",
        "select_backward.default",
        "slice_scatter.default",
        "select_scatter.default",
        "flip.default",
        "constant_pad_nd.default",
        "sum.dim_IntList",
        "add.Tensor",
        "sub.Tensor",
        "neg.default",
        "split.Tensor",
        "split_with_sizes.default",
        "unbind.int",
        "copy.default",
        "repeat.default",
        "zeros.default",
        "zeros_like.default",
        "new_zeros.default",
        "empty.memory_format",
        "empty_like.default",
    )
)


def is_complex(argument: Any) -> bool:
    """Return whether an argument is complex, or a list with such a one."""
    return isinstance(argument, Complex) or (isinstance(argument, list | tuple) and any(map(is_complex, argument)))


def lower_complex(builder: Builder, node: Application) -> Any:
    """Lower a node that takes or returns complex numbers. Raises `Refused`."""
    if node.name in COMPLEX:
        result = COMPLEX[node.name](builder, node)
    else:
        require(node.name in PARTWISE, "complex tensors are not supported by this operator")
        components = [RULES[node.name](builder, _on_component(builder, node, name)) for name in ("real", "imaginary")]
        result = _joined(components[0], components[1])
    if isinstance(result, Complex):
        return Complex(spread(builder, result.real, node.shape), spread(builder, result.imaginary, node.shape))
    return result


def _on_component(builder: Builder, node: Application, name: str) -> Application:
    """Return the node applied to the real or the imaginary part. A real operand has no imaginary part."""

    def of(argument: Any) -> Any:
        if isinstance(argument, list | tuple):
            return [of(item) for item in argument]
        if isinstance(argument, Complex):
            return getattr(argument, name)
        is_zero = isinstance(argument, Ref) and name == "imaginary"
        return builder.constant(0.0, builder.shape(argument)) if is_zero else argument

    return replace(node, args=tuple(map(of, node.args)), dtype=torch.float32)


def _joined(real: Any, imaginary: Any) -> Any:
    if isinstance(real, tuple):
        return tuple(map(Complex, real, imaginary))
    return Complex(real, imaginary)


def _of_complex(*names: str) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    def enter(rule: Callable[..., Any]) -> Callable[..., Any]:
        COMPLEX.update(dict.fromkeys(names, rule))
        return rule

    return enter


def _number(builder: Builder, argument: Any) -> Complex:
    """An operand, which may be real."""
    if isinstance(argument, Complex):
        return argument
    if isinstance(argument, complex):
        return Complex(builder.constant(argument.real), builder.constant(argument.imag))
    real = tensor(builder, argument)
    return Complex(real, builder.constant(0.0, builder.shape(real)))


# -- From and to real tensors -----------------------------------------------------------------------------------------


@_of_complex("aten.view_as_complex.default")
def view_as_complex(builder: Builder, node: Application) -> Complex:
    last = len(node.shape)
    real, imaginary = (
        builder.seen(first(node), builder.view(first(node)).slice(last, index, 1).drop(last)) for index in (0, 1)
    )
    return Complex(real, imaginary)


@_of_complex("aten.view_as_real.default")
def view_as_real(builder: Builder, node: Application) -> Ref:
    number = node.args[0]
    components = [
        builder.reshape(component, (*builder.shape(component), 1)) for component in (number.real, number.imaginary)
    ]
    return join(builder, components, len(node.shape) - 1)


@_of_complex("aten.complex.default")
def from_components(builder: Builder, node: Application) -> Complex:
    return Complex(*node.args)


@_of_complex("aten.polar.default")
def polar(builder: Builder, node: Application) -> Complex:
    magnitude, angle = node.args
    unit = [builder.step(code, angle) for code in (Opcode.COS_F32, Opcode.SIN_F32)]
    return Complex(*(builder.emit("mul", [magnitude, component]) for component in unit))


@_of_complex("aten._to_copy.default")
def convert(builder: Builder, node: Application) -> Complex:
    number = _number(builder, node.args[0])
    require(
        node.dtype == torch.complex64,
        f"converting complex numbers to {node.dtype} is not supported; use .real or .abs()",
    )
    return number


# -- Arithmetic -------------------------------------------------------------------------------------------------------


@_of_complex("aten._conj.default", "aten._conj_physical.default", "aten.conj_physical.default")
def conjugate(builder: Builder, node: Application) -> Complex:
    number = _number(builder, node.args[0])
    return Complex(number.real, builder.emit("neg", [number.imaginary]))


@_of_complex("aten.mul.Tensor", "aten.mul.Scalar")
def multiply(builder: Builder, node: Application) -> Complex:
    left, right = node.args[:2]
    number, factor = (left, right) if isinstance(left, Complex) else (right, left)
    if isinstance(number, Complex) and isinstance(factor, Ref | int | float):
        factor = tensor(builder, factor)
        return Complex(*(builder.emit("mul", [component, factor]) for component in (number.real, number.imaginary)))
    left, right = (_number(builder, operand) for operand in (left, right))
    pairs = [(left.real, right.real), (left.imaginary, right.imaginary)]
    crossed = [(left.real, right.imaginary), (left.imaginary, right.real)]
    real, imaginary = ([builder.emit("mul", list(factors)) for factors in both] for both in (pairs, crossed))
    return Complex(builder.emit("sub", real), builder.emit("add", imaginary))


@_of_complex("aten.div.Tensor", "aten.div.Scalar")
def divide(builder: Builder, node: Application) -> Complex:
    number, divisor = node.args[:2]
    require(isinstance(number, Complex) and not is_complex(divisor), "division by complex numbers is not supported")
    divisor = tensor(builder, divisor)
    return Complex(*(builder.emit("div", [component, divisor]) for component in (number.real, number.imaginary)))


@_of_complex("aten.abs.default")
def size(builder: Builder, node: Application) -> Ref:
    squares = [product(builder, component, component) for component in (node.args[0].real, node.args[0].imaginary)]
    return builder.emit("sqrt", [builder.emit("add", squares)])


@_of_complex("aten.sgn.default")
def direction(builder: Builder, node: Application) -> Complex:
    """z / |z|, and 0 for 0."""
    length = size(builder, node)
    divisor = choose(builder, builder.emit("equal", [length, builder.constant(0.0)]), 1.0, length)
    return Complex(
        *(builder.emit("div", [component, divisor]) for component in (node.args[0].real, node.args[0].imaginary))
    )


# -- Fourier transforms -----------------------------------------------------------------------------------------------

NONE, BY_ROOT = 0, 1
"""PyTorch's codes for the normalisation of a transform of n elements: none, and sqrt(n). Code 2 is n."""


def _dft_matrices(builder: Builder, count: int) -> tuple[Ref, Ref]:
    """Matrices cos(2 pi j k / n) and sin(2 pi j k / n); j k is taken modulo n, between -n/2 and n/2."""
    require(count < 1 << 15, f"a Fourier transform of {count:,} elements exceeds the limit of 32,767")
    numbers = builder.emit("iota", (), (0, 1, count))
    products = builder.emit("mul", [builder.reshape(numbers, (count, 1)), numbers])
    residue = divide_integers(builder, products, integer(builder, count))[1]
    is_high = builder.emit("less", [integer(builder, count // 2), residue])
    residue = builder.emit("select", [is_high, builder.emit("sub", [residue, integer(builder, count)]), residue])
    angle = builder.emit("mul", [builder.emit("cast", [residue], [0]), builder.constant(2 * math.pi / count)])
    cosine, sine = (builder.materialise(builder.step(code, angle)) for code in (Opcode.COS_F32, Opcode.SIN_F32))
    return cosine, sine


def _transform(builder: Builder, number: Complex, axis: int, forward: bool) -> Complex:
    """Sums of x[j] (cos - i sin) along a dimension; backward, of x[j] (cos + i sin)."""
    cosine, sine = _dft_matrices(builder, builder.shape(number.real)[axis])
    (a, b), (c, d) = (
        [product_along(builder, component, axis, basis) for component in (number.real, number.imaginary)]
        for basis in (cosine, sine)
    )
    return Complex(builder.emit("add" if forward else "sub", [a, d]), builder.emit("sub" if forward else "add", [b, c]))


def _scaled(builder: Builder, component: Ref, count: int, normalisation: int) -> Ref:
    if normalisation == NONE:
        return component
    return builder.emit(
        "mul", [component, builder.constant(1 / (math.sqrt(count) if normalisation == BY_ROOT else count))]
    )


def _axes(dims: Sequence[int], rank: int) -> list[int]:
    return [axis % rank for axis in dims]


@_of_complex("aten._fft_c2c.default")
def transform(builder: Builder, node: Application) -> Complex:
    number, dims, normalisation, forward = node.args
    axes = _axes(dims, len(node.shape))
    for axis in axes:
        number = _transform(builder, number, axis, forward)
    count = math.prod(node.shape[axis] for axis in axes)
    return Complex(
        *(_scaled(builder, component, count, normalisation) for component in (number.real, number.imaginary))
    )


@_of_complex("aten._fft_r2c.default")
def transform_real(builder: Builder, node: Application) -> Complex:
    """Lower a real FFT. The last dimension comes first, and half of it suffices: the rest is its mirror image."""
    source, dims, normalisation, _ = node.args
    axes, last = _axes(dims, len(node.shape)), dims[-1] % len(node.shape)
    cosine, sine = _dft_matrices(builder, builder.shape(source)[last])
    cosine, sine = (builder.seen(basis, builder.view(basis).slice(1, 0, node.shape[last])) for basis in (cosine, sine))
    number = Complex(
        product_along(builder, source, last, cosine), builder.emit("neg", [product_along(builder, source, last, sine)])
    )
    for axis in axes[:-1]:
        number = _transform(builder, number, axis, forward=True)
    count = math.prod(builder.shape(source)[axis] for axis in axes)
    return Complex(
        *(_scaled(builder, component, count, normalisation) for component in (number.real, number.imaginary))
    )


@_of_complex("aten._fft_c2r.default")
def transform_to_real(builder: Builder, node: Application) -> Ref:
    """Lower the inverse of `transform_real`. Frequencies between the first and the middle one count twice."""
    number, dims, normalisation, count = node.args
    axes, last = _axes(dims, len(node.shape)), dims[-1] % len(node.shape)
    for axis in axes[:-1]:
        number = _transform(builder, number, axis, forward=False)
    half = builder.shape(number.real)[last]
    index = builder.emit("iota", (), (0, 1, half))
    ends = builder.emit("equal", [index, integer(builder, 0)])
    if count % 2 == 0:
        ends = builder.emit("add", [ends, builder.emit("equal", [index, integer(builder, count // 2)])])
    weight = builder.reshape(choose(builder, ends, 1.0, 2.0), (half, 1))
    bases = [builder.seen(basis, builder.view(basis).slice(0, 0, half)) for basis in _dft_matrices(builder, count)]
    cosine, sine = (builder.emit("mul", [basis, weight]) for basis in bases)
    terms = [product_along(builder, number.real, last, cosine), product_along(builder, number.imaginary, last, sine)]
    total_count = math.prod(node.shape[axis] for axis in axes)
    return _scaled(builder, builder.emit("sub", terms), total_count, normalisation)

"""Lowering of inverse trigonometric and hyperbolic functions, and related operators."""

from __future__ import annotations

import math

from solvent.ml.capture.graph.builder import Builder, Ref
from solvent.ml.capture.lowering.base import Application, first, lowers
from solvent.ml.capture.lowering.elementwise import choose, operands
from solvent.ml.capture.lowering.powers import log_of_one_plus

COEFFICIENTS = (8.05374449538e-2, -1.38776856032e-1, 1.99777106478e-1, -3.33329491539e-1)
"""Coefficients of z^4 to z in (atan(x) / x - 1) with z = x^2, up to tan(pi / 8) (Moshier's Cephes)."""


def arc_tangent(builder: Builder, source: Ref) -> Ref:
    """atan(x) of x or, for larger ones, pi / 4 + atan((x - 1) / (x + 1)) or pi / 2 - atan(1 / x)."""
    magnitude, one, zero = builder.emit("abs", [source]), builder.constant(1.0), builder.constant(0.0)
    is_large = builder.emit("less", [builder.constant(math.tan(3 * math.pi / 8)), magnitude])
    is_middle = builder.emit("less", [builder.constant(math.tan(math.pi / 8)), magnitude])
    middle = builder.emit("div", [builder.emit("sub", [magnitude, one]), builder.emit("add", [magnitude, one])])
    reduced = choose(builder, is_large, builder.emit("div", [builder.constant(-1.0), magnitude]), magnitude)
    reduced = choose(builder, builder.emit("less", [is_large, is_middle]), middle, reduced)
    offset = choose(builder, is_large, math.pi / 2, choose(builder, is_middle, math.pi / 4, zero))
    square, polynomial = builder.emit("mul", [reduced, reduced]), builder.constant(COEFFICIENTS[0])
    for coefficient in COEFFICIENTS[1:]:
        polynomial = builder.emit("add", [builder.emit("mul", [polynomial, square]), builder.constant(coefficient)])
    correction = builder.emit("mul", [builder.emit("mul", [polynomial, square]), reduced])
    return _with_sign(builder, builder.emit("add", [offset, builder.emit("add", [correction, reduced])]), source)


def _with_sign(builder: Builder, size: Ref, source: Ref) -> Ref:
    return choose(builder, builder.emit("less", [source, builder.constant(0.0)]), builder.emit("neg", [size]), size)


@lowers("aten.atan.default")
def atan(builder: Builder, node: Application) -> Ref:
    return arc_tangent(builder, first(node))


@lowers("aten.asin.default", "aten.acos.default")
def arc_sine(builder: Builder, node: Application) -> Ref:
    """atan(x / sqrt((1 - x) (1 + x))), and 2 atan(sqrt((1 - x) / (1 + x)))."""
    source, one = first(node), builder.constant(1.0)
    left, right = (builder.emit(op, [one, source]) for op in ("sub", "add"))
    if node.name == "aten.acos.default":
        half = arc_tangent(builder, builder.emit("sqrt", [builder.emit("div", [left, right])]))
        return builder.emit("add", [half, half])
    cosine = builder.emit("sqrt", [builder.emit("mul", [left, right])])
    return arc_tangent(builder, builder.emit("div", [source, cosine]))


@lowers("aten.atan2.default")
def arc_tangent_of_two(builder: Builder, node: Application) -> Ref:
    """Return the angle of (x, y), from -pi to pi; 0 at the origin."""
    y, x = operands(builder, node)
    zero, signed_pi = builder.constant(0.0), _with_sign(builder, builder.constant(math.pi), y)
    principal = arc_tangent(builder, builder.emit("div", [y, x]))
    angle = choose(builder, builder.emit("less", [x, zero]), builder.emit("add", [principal, signed_pi]), principal)
    is_origin = builder.emit("mul", [builder.emit("equal", [operand, zero]) for operand in (x, y)])
    return choose(builder, is_origin, zero, angle)


@lowers("aten.asinh.default", "aten.acosh.default", "aten.atanh.default")
def inverse_hyperbolic(builder: Builder, node: Application) -> Ref:
    """Lower inverse hyperbolic functions to log1p, which keeps every digit near their zeros."""
    source, one = first(node), builder.constant(1.0)
    size = builder.emit("abs", [source])
    if node.name == "aten.atanh.default":
        doubled = builder.emit("div", [builder.emit("add", [size, size]), builder.emit("sub", [one, size])])
        half = builder.emit("mul", [log_of_one_plus(builder, doubled), builder.constant(0.5)])
        return _with_sign(builder, half, source)
    if node.name == "aten.acosh.default":
        excess = builder.emit("sub", [source, one])
        root = builder.emit(
            "mul", [builder.emit("sqrt", [side]) for side in (excess, builder.emit("add", [source, one]))]
        )
        return _unless_large(builder, source, log_of_one_plus(builder, builder.emit("add", [excess, root])))
    square = builder.emit("mul", [size, size])
    root = builder.emit("add", [one, builder.emit("sqrt", [builder.emit("add", [square, one])])])
    argument = builder.emit("add", [size, builder.emit("div", [square, root])])
    return _with_sign(builder, _unless_large(builder, size, log_of_one_plus(builder, argument)), source)


def _unless_large(builder: Builder, source: Ref, result: Ref) -> Ref:
    """Return the result of asinh or acosh, or log(x) + log(2) where the square of x may overflow."""
    far = builder.emit("add", [builder.emit("log", [source]), builder.constant(math.log(2))])
    return choose(builder, builder.emit("less", [builder.constant(2.0**60), source]), far, result)


@lowers("aten.hypot.default")
def hypotenuse(builder: Builder, node: Application) -> Ref:
    squares = [builder.emit("mul", [operand, operand]) for operand in operands(builder, node)]
    return builder.emit("sqrt", [builder.emit("add", squares)])


@lowers("aten.copysign.Tensor", "aten.copysign.Scalar")
def copy_sign(builder: Builder, node: Application) -> Ref:
    """Zero counts as positive."""
    magnitude, sign = operands(builder, node)
    return _with_sign(builder, builder.emit("abs", [magnitude]), sign)

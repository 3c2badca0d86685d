"""Lowering of powers, exponentials and logarithms to exp, log, tanh and multiplication."""

from __future__ import annotations

import math

from solvent.ml.capture.graph.builder import Builder, Ref
from solvent.ml.capture.lowering.base import Application, first, lowers, require, tensor
from solvent.ml.capture.lowering.elementwise import choose, operands, product, round_half_even, rounded
from solvent.runtime.vm.opcodes import Opcode

MAX_INTEGER_EXPONENT = 64
SHORT_LOG10_OF_TWO = 1233 / 4096
"""The first bits of log10(2). Its product with a float's exponent is exact."""


@lowers("aten.pow.Tensor_Scalar")
def power(builder: Builder, node: Application) -> Ref:
    """Integer powers use multiplication, halves use sqrt, and others exp(p log x), which is NaN below 0."""
    base, exponent = node.args
    if exponent in (0.5, -0.5):
        return builder.emit("sqrt", [base]) if exponent > 0 else builder.step(Opcode.RSQRT_F32, base)
    if exponent != int(exponent) or abs(exponent) > MAX_INTEGER_EXPONENT:
        return builder.emit(
            "exp", [builder.emit("mul", [builder.emit("log", [base]), builder.constant(float(exponent))])]
        )
    if exponent == 0:
        return builder.constant(1.0, node.shape)
    result = _integer_power(builder, base, abs(int(exponent)))
    return result if exponent > 0 else builder.emit("div", [builder.constant(1.0), result])


def _integer_power(builder: Builder, base: Ref, exponent: int) -> Ref:
    """x^n by squaring, for n of 1 or more; x^3 is (x x) x, as torch has it."""
    if exponent == 1:
        return base
    half = _integer_power(builder, base, exponent // 2)
    square = builder.emit("mul", [half, half])
    return square if exponent % 2 == 0 else builder.emit("mul", [square, base])


@lowers("aten.pow.Scalar")
def power_of_number(builder: Builder, node: Application) -> Ref:
    """b^x as exp(x log b), log b being rounded to f32. Powers of 2 are those of `exp2`."""
    base, exponent = node.args
    require(base > 0, f"the base of a power must be positive, got {base}")
    if base == 2:
        return _two_to_the(builder, exponent)
    return builder.emit("exp", [builder.emit("mul", [exponent, builder.constant(math.log(base))])])


@lowers("aten.pow.Tensor_Tensor")
def power_of_tensors(builder: Builder, node: Application) -> Ref:
    """exp(y log |x|), with the sign of x if y is odd, and NaN below 0 if y is not an integer."""
    base, exponent = operands(builder, node)
    require(builder.dtype(base) == "f32", "integer tensors cannot be raised to integer tensors; cast one to float")
    zero = builder.constant(0.0)
    size = builder.emit("exp", [builder.emit("mul", [exponent, builder.emit("log", [builder.emit("abs", [base])])])])
    half = builder.emit("mul", [exponent, builder.constant(0.5)])
    is_integer, is_even = (
        builder.emit("equal", [number, rounded(builder, "trunc", number)]) for number in (exponent, half)
    )
    signed = choose(builder, is_even, size, builder.emit("neg", [size]))
    below = choose(builder, is_integer, signed, float("nan"))
    result = choose(builder, builder.emit("less", [base, zero]), below, size)
    return choose(builder, builder.emit("equal", [exponent, zero]), 1.0, result)


@lowers("aten.exp2.default")
def power_of_two(builder: Builder, node: Application) -> Ref:
    return _two_to_the(builder, first(node))


def _two_to_the(builder: Builder, exponent: Ref) -> Ref:
    """2^x as 2^(x - 2 h) 2^h 2^h, with h the integer part of x / 2. It is exact for an integer x.

    exp(h log 2) is so near 2^h that rounding it to 8 bits (Veltkamp's split) gives that power.
    """
    if builder.dtype(exponent) == "i32":
        exponent = builder.emit("cast", [exponent], [0])
    log_of_two = builder.constant(math.log(2))
    half = rounded(builder, "trunc", _limited(builder, product(builder, exponent, builder.constant(0.5)), 100.0))
    near = builder.emit("exp", [product(builder, half, log_of_two)])
    scaled = product(builder, near, builder.constant(2.0**16 + 1))
    exact = builder.emit("sub", [scaled, builder.emit("sub", [scaled, near])])
    rest = builder.emit("sub", [exponent, builder.emit("add", [half, half])])
    return product(builder, builder.emit("exp", [product(builder, rest, log_of_two)]), exact, exact)


def _limited(builder: Builder, source: Ref, limit: float) -> Ref:
    below = builder.emit("minimum", [source, builder.constant(limit)])
    return builder.emit("maximum", [below, builder.constant(-limit)])


@lowers("aten.log2.default", "aten.log10.default")
def logarithm(builder: Builder, node: Application) -> Ref:
    """n log(2) + log(x / 2^n), with 2^n the power nearest to x. It is exact at powers of the base."""
    source, log_of_two = first(node), builder.constant(math.log(2))
    estimate = builder.emit("div", [builder.emit("log", [source]), log_of_two])
    exponent = round_half_even(builder, _limited(builder, estimate, 126.0))
    rest = builder.emit("log", [builder.emit("div", [source, _two_to_the(builder, exponent)])])
    if node.name == "aten.log2.default":
        return builder.emit("add", [exponent, builder.emit("div", [rest, log_of_two])])
    high = product(builder, exponent, builder.constant(SHORT_LOG10_OF_TWO))
    low = product(builder, exponent, builder.constant(math.log10(2) - SHORT_LOG10_OF_TWO))
    rest = builder.emit("div", [rest, builder.constant(math.log(10))])
    return builder.emit("add", [high, builder.emit("add", [low, rest])])


@lowers("aten.expm1.default")
def expm1(builder: Builder, node: Application) -> Ref:
    return exp_minus_one(builder, first(node))


def exp_minus_one(builder: Builder, source: Ref) -> Ref:
    """2 t / (1 - t) with t = tanh(x / 2), which keeps every digit near 0; above 1 exp(x) - 1, which cancels none."""
    one = builder.constant(1.0)
    tanh = builder.step(Opcode.TANH_F32, builder.emit("mul", [source, builder.constant(0.5)]))
    near = builder.emit("div", [builder.emit("add", [tanh, tanh]), builder.emit("sub", [one, tanh])])
    far = builder.emit("sub", [builder.emit("exp", [source]), one])
    return choose(builder, builder.emit("less", [one, source]), far, near)


@lowers("aten.cosh.default", "aten.sinh.default")
def hyperbolic(builder: Builder, node: Application) -> Ref:
    """(exp(x) + exp(-x)) / 2, and (e + e / (e + 1)) / 2 with e = exp(|x|) - 1, which keeps every digit near 0.

    The sign comes last, because e + 1 would cancel for a negative x.
    """
    source, one, half = first(node), builder.constant(1.0), builder.constant(0.5)
    if node.name == "aten.cosh.default":
        exponentials = [builder.emit("exp", [signed]) for signed in (source, builder.emit("neg", [source]))]
    else:
        minus_one = exp_minus_one(builder, builder.emit("abs", [source]))
        half = choose(builder, builder.emit("less", [source, builder.constant(0.0)]), -0.5, half)
        finite = builder.emit("minimum", [minus_one, builder.constant(2.0**25)])  # the quotient is 1 from there on
        exponentials = [minus_one, builder.emit("div", [finite, builder.emit("add", [finite, one])])]
    return builder.emit("mul", [builder.emit("add", exponentials), half])


@lowers("aten.tan.default")
def tangent(builder: Builder, node: Application) -> Ref:
    return builder.emit("div", [builder.step(code, first(node)) for code in (Opcode.SIN_F32, Opcode.COS_F32)])


@lowers("aten.erfc.default")
def erfc(builder: Builder, node: Application) -> Ref:
    return builder.emit("sub", [builder.constant(1.0), builder.step(Opcode.ERF_F32, first(node))])


@lowers("aten.log1p.default")
def log1p(builder: Builder, node: Application) -> Ref:
    return log_of_one_plus(builder, first(node))


def log_of_one_plus(builder: Builder, source: Ref) -> Ref:
    """log(u) x / (u - 1) with u = 1 + x, which undoes the rounding of u (Higham 2002, 1.14.1); x where u is 1."""
    one = builder.constant(1.0)
    near = builder.emit("add", [one, source])
    quotient = builder.emit("div", [source, builder.emit("sub", [near, one])])
    result = builder.emit("mul", [builder.emit("log", [near]), quotient])
    result = choose(builder, builder.emit("equal", [near, source]), builder.emit("log", [source]), result)
    return choose(builder, builder.emit("equal", [near, one]), source, result)


def log_one_plus_exp(builder: Builder, source: Ref, *, keeps_tail: bool = False) -> Ref:
    """log(1 + exp(z)), as max(z, 0) + log(1 + exp(-|z|)), which does not overflow.

    Its absolute error is that of rounding 1, so it is 0 below -17. With ``keeps_tail`` small results keep every digit,
    for more nodes.
    """
    small = builder.emit("exp", [builder.emit("neg", [builder.emit("abs", [source])])])
    if keeps_tail:
        tail = log_of_one_plus(builder, small)
    else:
        tail = builder.emit("log", [builder.emit("add", [builder.constant(1.0), small])])
    return builder.emit("add", [builder.emit("maximum", [source, builder.constant(0.0)]), tail])


@lowers("aten.xlogy.Tensor", "aten.xlogy.Scalar_Self", "aten.xlogy.Scalar_Other")
def x_log_y(builder: Builder, node: Application) -> Ref:
    """x log(y), and 0 where x is 0."""
    factor, source = (tensor(builder, argument) for argument in node.args)
    term = builder.emit("mul", [factor, builder.emit("log", [source])])
    is_zero = builder.emit("equal", [factor, builder.constant(0.0)])
    return choose(builder, is_zero, 0.0, term)

"""Lowering of element-wise arithmetic, comparisons, selection and rounding."""

from __future__ import annotations

import torch

from solvent.ml.capture.graph.builder import Builder, Ref
from solvent.ml.capture.lowering.base import RULES, Application, first, integer, lowers, require, tensor
from solvent.runtime.vm.opcodes import Opcode
from solvent.runtime.vm.operators_map import CODES


def operands(builder: Builder, node: Application) -> tuple[Ref, Ref]:
    """Two operands of one dtype; integers become floats where PyTorch promotes them."""
    refs = [argument for argument in node.args[:2] if isinstance(argument, Ref)]
    dtypes = {builder.dtype(ref) for ref in refs}
    numbers = [argument for argument in node.args[:2] if not isinstance(argument, Ref)]
    mixed = "f32" in dtypes or node.dtype == torch.float32 or any(isinstance(number, float) for number in numbers)
    dtype = "f32" if mixed else "i32"
    pair = [tensor(builder, argument, dtype) for argument in node.args[:2]]
    for ref in pair:
        require(
            builder.dtype(ref) in ("f32", "i32"),
            f"operands of dtype {builder.dtype(ref)} are not supported; cast to float",
        )
    left, right = (ref if builder.dtype(ref) == dtype else builder.emit("cast", [ref], [0]) for ref in pair)
    return left, right


def _enter_binary(name: str, op: str, *, swap: bool = False, comparison: bool = False) -> None:
    def rule(builder: Builder, node: Application) -> Ref:
        left, right = operands(builder, node)
        alpha = node.argument(2, "alpha", 1)
        if alpha != 1:
            right = builder.emit("mul", [tensor(builder, alpha, builder.dtype(right)), right])
        pair = [right, left] if swap else [left, right]
        if builder.dtype(left) == "i32" and op in ("maximum", "minimum"):
            return extreme_integer(builder, op, left, right)
        if op == "less_equal" and builder.dtype(left) == "i32":
            result = builder.emit("equal", [builder.emit("less", [pair[1], pair[0]]), integer(builder, 0)])
        else:
            result = builder.emit(op, pair)
        if node.dtype == torch.bool and op == "add":  # True + True is True
            result = negation(builder, builder.emit("equal", [result, integer(builder, 0)]))
        return builder.note_bool(result) if comparison or node.dtype == torch.bool else result

    RULES[name] = rule


def extreme_integer(builder: Builder, op: str, left: Ref, right: Ref) -> Ref:
    """Return the larger or the smaller of two integers."""
    less = builder.emit("less", [left, right])
    result = builder.emit("select", [less, *((right, left) if op == "maximum" else (left, right))])
    return builder.note_bool(result) if builder.is_bool(left) and builder.is_bool(right) else result


for _op in ("add", "sub", "mul", "div"):
    _enter_binary(f"aten.{_op}.Tensor", _op)
    _enter_binary(f"aten.{_op}.Scalar", _op)
_enter_binary("aten.rsub.Scalar", "sub", swap=True)
_enter_binary("aten.rsub.Tensor", "sub", swap=True)
_enter_binary("aten.maximum.default", "maximum")
_enter_binary("aten.minimum.default", "minimum")
for _kind in ("default", "Tensor"):
    _enter_binary(f"aten.clamp_min.{_kind}", "maximum")
    _enter_binary(f"aten.clamp_max.{_kind}", "minimum")
for _kind in ("Tensor", "Scalar"):
    _enter_binary(f"aten.eq.{_kind}", "equal", comparison=True)
    _enter_binary(f"aten.lt.{_kind}", "less", comparison=True)
    _enter_binary(f"aten.le.{_kind}", "less_equal", comparison=True)
    _enter_binary(f"aten.gt.{_kind}", "less", swap=True, comparison=True)
    _enter_binary(f"aten.ge.{_kind}", "less_equal", swap=True, comparison=True)


def _enter_unary(name: str, op: str | Opcode) -> None:
    def rule(builder: Builder, node: Application) -> Ref:
        if op == "relu" and builder.dtype(first(node)) == "i32":
            return extreme_integer(builder, "maximum", first(node), integer(builder, 0))
        source = as_float(builder, node)
        return builder.emit(op, [source]) if isinstance(op, str) else builder.step(op, source)

    RULES[f"aten.{name}.default"] = rule


for _op in ("sqrt", "exp", "log", "relu"):
    _enter_unary(_op, _op)
for _code in CODES:
    _name = _code.name.removesuffix("_F32").lower()
    if _code.operation.program and hasattr(torch.ops.aten, _name) and f"aten.{_name}.default" not in RULES:
        _enter_unary(_name, _code)


@lowers("aten.neg.default", "aten.abs.default")
def neg_or_abs(builder: Builder, node: Application) -> Ref:
    source = first(node)
    if builder.dtype(source) == "f32":
        return builder.emit("neg" if node.name == "aten.neg.default" else "abs", [source])
    negated = builder.emit("sub", [integer(builder, 0), source])
    if node.name == "aten.neg.default":
        return negated
    return builder.emit("select", [builder.emit("less", [source, integer(builder, 0)]), negated, source])


def as_float(builder: Builder, node: Application) -> Ref:
    ref = first(node)
    return ref if builder.dtype(ref) == "f32" else builder.emit("cast", [ref], [0])


@lowers("aten.ne.Tensor", "aten.ne.Scalar")
def unequal(builder: Builder, node: Application) -> Ref:
    left, right = operands(builder, node)
    return negation(builder, builder.emit("equal", [left, right]))


def negation(builder: Builder, condition: Ref) -> Ref:
    """1 where a bool is 0."""
    return builder.note_bool(builder.emit("equal", [condition, integer(builder, 0)]))


def _as_bools(builder: Builder, node: Application) -> list[Ref]:
    """Cast the operands to bool (non-zero is true). Bitwise operations accept only bools."""
    bitwise = node.name.startswith("aten.bitwise")
    require(not bitwise or node.dtype == torch.bool, "bitwise operations are supported only for bool tensors")
    refs = [ref for ref in node.args if isinstance(ref, Ref)]
    require(len(refs) == len(node.args), "all operands must be tensors")
    return [ref if bitwise or builder.is_bool(ref) else truth(builder, ref) for ref in refs]


def truth(builder: Builder, source: Ref) -> Ref:
    """1 where a number is not 0."""
    return negation(builder, builder.emit("equal", [source, tensor(builder, 0, builder.dtype(source))]))


@lowers("aten.logical_not.default", "aten.bitwise_not.default")
def logical_not(builder: Builder, node: Application) -> Ref:
    return negation(builder, _as_bools(builder, node)[0])


@lowers("aten.logical_and.default", "aten.bitwise_and.Tensor")
def logical_and(builder: Builder, node: Application) -> Ref:
    return builder.note_bool(builder.emit("mul", _as_bools(builder, node)))


@lowers("aten.logical_or.default", "aten.bitwise_or.Tensor")
def logical_or(builder: Builder, node: Application) -> Ref:
    neither = builder.emit("mul", [negation(builder, ref) for ref in _as_bools(builder, node)])
    return negation(builder, neither)


@lowers("aten.logical_xor.default", "aten.bitwise_xor.Tensor")
def logical_xor(builder: Builder, node: Application) -> Ref:
    return negation(builder, builder.emit("equal", _as_bools(builder, node)))


@lowers("aten.isnan.default", "aten.isinf.default", "aten.isfinite.default")
def classify_float(builder: Builder, node: Application) -> Ref:
    source, name = first(node), node.name.split(".")[1]
    if builder.dtype(source) == "i32":
        return builder.note_bool(integer(builder, int(name == "isfinite")))
    if name == "isnan":
        return negation(builder, builder.emit("equal", [source, source]))
    infinite, magnitude = builder.constant(float("inf")), builder.emit("abs", [source])
    if name == "isinf":
        return builder.note_bool(builder.emit("equal", [magnitude, infinite]))
    return builder.note_bool(builder.emit("less", [magnitude, infinite]))


@lowers("aten.reciprocal.default")
def reciprocal(builder: Builder, node: Application) -> Ref:
    divisor = first(node)
    if builder.dtype(divisor) != "f32":
        divisor = builder.emit("cast", [divisor], [0])
    return builder.emit("div", [builder.constant(1.0), divisor])


@lowers("aten.addcmul.default", "aten.addcdiv.default")
def add_product(builder: Builder, node: Application) -> Ref:
    start, left, right = node.args[:3]
    value = node.argument(3, "value", 1)
    product = builder.emit("mul" if node.name == "aten.addcmul.default" else "div", [left, right])
    if value != 1:
        product = builder.emit("mul", [builder.constant(float(value)), product])
    return builder.emit("add", [start, product])


@lowers("aten.lerp.Scalar")
def lerp(builder: Builder, node: Application) -> Ref:
    start, end, weight = node.args
    step = builder.emit("mul", [builder.constant(float(weight)), builder.emit("sub", [end, start])])
    return builder.emit("add", [start, step])


@lowers("aten.clamp.default", "aten.clamp.Tensor", "aten.hardtanh.default")
def clamp(builder: Builder, node: Application) -> Ref:
    result = as_float(builder, node) if node.dtype and node.dtype.is_floating_point else first(node)
    hardtanh = node.name == "aten.hardtanh.default"
    low, high = node.argument(1, "min", -1.0 if hardtanh else None), node.argument(2, "max", 1.0 if hardtanh else None)
    for op, bound in (("maximum", low), ("minimum", high)):
        if bound is not None:
            limit = tensor(builder, bound, builder.dtype(result))
            integers = builder.dtype(result) == "i32"
            result = extreme_integer(builder, op, result, limit) if integers else builder.emit(op, [result, limit])
    return result


@lowers("aten.sgn.default", "aten.sign.default")
def sign(builder: Builder, node: Application) -> Ref:
    """(0 < x) - (x < 0), as torch computes it."""
    source = first(node)
    zero = tensor(builder, 0, builder.dtype(source))
    sides = [builder.emit("less", pair) for pair in ([zero, source], [source, zero])]
    if builder.dtype(source) == "i32":
        return builder.emit("sub", sides)
    return builder.emit("sub", [builder.emit("cast", [side], [0]) for side in sides])


@lowers("aten.masked_fill.Scalar", "aten.masked_fill.Tensor")
def masked_fill(builder: Builder, node: Application) -> Ref:
    source, mask, value = node.args
    chosen = [mask, tensor(builder, value, builder.dtype(source)), source]
    return builder.emit("select", chosen)


@lowers("aten.where.self", "aten.where.ScalarOther", "aten.where.ScalarSelf", "aten.where.Scalar")
def where(builder: Builder, node: Application) -> Ref:
    dtype = "i32" if node.dtype in (torch.int64, torch.int32, torch.bool) else "f32"
    choices = [tensor(builder, argument, dtype) for argument in node.args[1:3]]
    choices = [ref if builder.dtype(ref) == dtype else builder.emit("cast", [ref], [0]) for ref in choices]
    return builder.emit("select", [node.args[0], *choices])


def product(builder: Builder, *factors: Ref) -> Ref:
    """Factors multiplied from left to right."""
    result = factors[0]
    for factor in factors[1:]:
        result = builder.emit("mul", [result, factor])
    return result


def choose(builder: Builder, condition: Ref, chosen: Ref | float, other: Ref | float) -> Ref:
    """``chosen`` where the condition is not 0."""
    return builder.emit("select", [condition, tensor(builder, chosen), tensor(builder, other)])


# -- Rounding and division of integers --------------------------------------------------------------------------------


@lowers("aten.floor.default", "aten.ceil.default", "aten.trunc.default")
def rounding(builder: Builder, node: Application) -> Ref:
    return rounded(builder, node.name.split(".")[1], first(node))


def rounded(builder: Builder, name: str, source: Ref) -> Ref:
    """Round by a cast to integers. Floats beyond 2^23 are integral already."""
    if builder.dtype(source) == "i32":
        return source
    result = builder.emit("cast", [builder.emit("cast", [source], [1])], [0])
    one = builder.constant(1.0)
    if name == "floor":
        result = choose(builder, builder.emit("less", [source, result]), builder.emit("sub", [result, one]), result)
    elif name == "ceil":
        result = choose(builder, builder.emit("less", [result, source]), builder.emit("add", [result, one]), result)
    small = builder.emit("less", [builder.emit("abs", [source]), builder.constant(2.0**23)])
    return builder.emit("select", [small, result, source])


@lowers("aten.round.default")
def nearest(builder: Builder, node: Application) -> Ref:
    return round_half_even(builder, first(node))


def round_half_even(builder: Builder, source: Ref) -> Ref:
    """Round to the nearest integer, ties to even."""
    low = rounded(builder, "floor", source)
    fraction = builder.emit("sub", [source, low])
    half, high = builder.constant(0.5), builder.emit("add", [low, builder.constant(1.0)])
    even = builder.emit("mul", [low, half])
    even = builder.emit("equal", [even, rounded(builder, "floor", even)])
    tied = choose(builder, even, low, high)
    result = choose(builder, builder.emit("less", [half, fraction]), high, low)
    return choose(builder, builder.emit("equal", [fraction, half]), tied, result)


@lowers("aten.div.Tensor_mode", "aten.div.Scalar_mode")
def rounded_division(builder: Builder, node: Application) -> Ref:
    left, right = operands(builder, node)
    mode = node.argument(2, "rounding_mode")
    if builder.dtype(left) == "f32":
        if mode == "floor":
            return _floor_quotient(builder, left, right)
        quotient = builder.emit("div", [left, right])
        return quotient if mode is None else rounded(builder, mode, quotient)
    quotient, rest = divide_integers(builder, left, right)
    if mode == "floor":
        return quotient
    zero = integer(builder, 0)
    opposite = negation(
        builder, builder.emit("equal", [builder.emit("less", [operand, zero]) for operand in (left, right)])
    )
    correction = builder.emit("mul", [opposite, negation(builder, builder.emit("equal", [rest, zero]))])
    return builder.emit("add", [quotient, correction])


@lowers("aten.floor_divide.default", "aten.floor_divide.Scalar")
def floor_divide(builder: Builder, node: Application) -> Ref:
    left, right = operands(builder, node)
    if builder.dtype(left) == "f32":
        return _floor_quotient(builder, left, right)
    return divide_integers(builder, left, right)[0]


def _floor_quotient(builder: Builder, left: Ref, right: Ref) -> Ref:
    """a // b of floats, from (a - fmod(a, b)) / b as in PyTorch. a / b may round up to an integer, as 1 / 0.1 does."""
    rest, zero, one = _signed_remainder(builder, left, right), builder.constant(0.0), builder.constant(1.0)
    near = builder.emit("div", [builder.emit("sub", [left, rest]), right])
    same_side = builder.emit("equal", [builder.emit("less", [operand, zero]) for operand in (rest, right)])
    near = choose(
        builder, builder.emit("less", [same_side, truth(builder, rest)]), builder.emit("sub", [near, one]), near
    )
    low = rounded(builder, "floor", near)
    is_nearer_above = builder.emit("less", [builder.constant(0.5), builder.emit("sub", [near, low])])
    result = choose(builder, is_nearer_above, builder.emit("add", [low, one]), low)
    has_remainder = builder.emit("less", [builder.emit("abs", [near]), builder.constant(2.0**24)])
    return choose(builder, has_remainder, result, rounded(builder, "floor", builder.emit("div", [left, right])))


@lowers("aten.remainder.Scalar", "aten.remainder.Tensor", "aten.fmod.Scalar", "aten.fmod.Tensor")
def remainder(builder: Builder, node: Application) -> Ref:
    """Lower a remainder, which has the divisor's sign, or the dividend's for `fmod`."""
    left, right = operands(builder, node)
    zero = tensor(builder, 0, builder.dtype(left))
    if builder.dtype(left) == "i32":
        rest = divide_integers(builder, left, right)[1]
        sides = left, right
    else:
        rest = _signed_remainder(builder, left, right)
        sides = rest, right
    if (builder.dtype(left) == "i32") != (node.name.startswith("aten.fmod")):
        return rest
    opposite = negation(builder, builder.emit("equal", [builder.emit("less", [operand, zero]) for operand in sides]))
    opposite = builder.emit("mul", [opposite, negation(builder, builder.emit("equal", [rest, zero]))])
    other = builder.emit("sub" if builder.dtype(left) == "i32" else "add", [rest, right])
    return builder.emit("select", [opposite, other, rest])


def _signed_remainder(builder: Builder, left: Ref, right: Ref) -> Ref:
    """`fmod` of floats, which has the dividend's sign."""
    rest = float_remainder(builder, *(builder.emit("abs", [operand]) for operand in (left, right)))
    return choose(builder, builder.emit("less", [left, builder.constant(0.0)]), builder.emit("neg", [rest]), rest)


def float_remainder(builder: Builder, left: Ref, right: Ref) -> Ref:
    """left - right * floor(left / right) of numbers from 0 on, exact where the quotient is below 2^24."""
    quotient = rounded(builder, "floor", builder.emit("div", [left, right]))
    high, low = _exact_product(builder, quotient, right)
    rest = builder.emit("sub", [builder.emit("sub", [left, high]), low])
    zero = builder.constant(0.0)  # the quotient may have been rounded to the next integer
    rest = choose(builder, builder.emit("less", [rest, zero]), builder.emit("add", [rest, right]), rest)
    rest = choose(builder, builder.emit("less", [rest, right]), rest, builder.emit("sub", [rest, right]))
    return choose(builder, builder.emit("less", [left, right]), left, rest)


def _exact_product(builder: Builder, left: Ref, other: Ref) -> tuple[Ref, Ref]:
    """A product as the sum of its rounded value and the error of that (Dekker 1971)."""

    def sub(*pair: Ref) -> Ref:
        return builder.emit("sub", pair)

    def halves(number: Ref) -> tuple[Ref, Ref]:
        scaled = builder.emit("mul", [number, builder.constant(4097.0)])
        high = sub(scaled, sub(scaled, number))
        return high, sub(number, high)

    (a, b), (c, d), rounded_product = halves(left), halves(other), builder.emit("mul", [left, other])
    ac, ad, bc, bd = (builder.emit("mul", pair) for pair in ([a, c], [a, d], [b, c], [b, d]))
    return rounded_product, sub(bd, sub(sub(sub(rounded_product, ac), bc), ad))


def divide_integers(builder: Builder, left: Ref, right: Ref) -> tuple[Ref, Ref]:
    """Return (quotient, remainder); the remainder has the divisor's sign.

    The float quotient may be off by a few units, and the quotient of its remainder by less than one.
    """
    quotient, rest = integer(builder, 0), left
    for _ in range(2):
        estimate = builder.emit("div", [builder.emit("cast", [operand], [0]) for operand in (rest, right)])
        quotient = builder.emit("add", [quotient, builder.emit("cast", [estimate], [1])])
        rest = builder.emit("sub", [left, builder.emit("mul", [quotient, right])])
    zero = integer(builder, 0)
    sides = [builder.emit("less", [operand, zero]) for operand in (rest, right)]
    borrow = negation(builder, builder.emit("equal", sides))
    borrow = builder.emit("mul", [borrow, negation(builder, builder.emit("equal", [rest, zero]))])
    return builder.emit("sub", [quotient, borrow]), builder.emit("add", [rest, builder.emit("mul", [borrow, right])])

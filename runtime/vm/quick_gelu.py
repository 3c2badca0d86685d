"""A fast GELU and its derivative: fixed sequences of f32 operations, each rounded separately and none fused.

Those of `approximations` give the nearest f32. These are about as exact as PyTorch's: GELU is off by at most 2^-21 |x|
or the smallest f32, its derivative by at most 2^-21. Both rest on a tail (6.25 - a)^4 P(a) / Q(a) of a = min(|x|,
6.25), which is 1/2 at 0 and vanishes at the end. The kernels run the same line (``ml/exact/csrc/approximations.h``).
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from solvent.runtime.vm import softfloat as sf
from solvent.runtime.vm.softfloat import F32

_add, _sub, _mul, _div = (partial(operation, F32) for operation in (sf.add, sf.subtract, sf.multiply, sf.divide))

_ONE = 0x3F800000
REACH = 0x40C80000
"""6.25 as f32."""
TAIL = (
    (0x39D10088, 0xBC0C2D9A, 0x3D8F89A7, 0xBE85179E, 0x3EBD075B),
    (0x3F800000, 0xC0E47C66, 0x4228275F, 0xC3032D3E, 0x43C9D333, 0xC419D9DD, 0x448CD65F),
)
"""P and Q for Phi(-a): a minimax fit, as bit patterns, highest power first."""
SLOPE_TAIL = (
    (0xBDC16665, 0x3F88CAD8, 0xC060A8B5, 0x4004CED0),
    (0x3F800000, 0xC10F153C, 0x4258BEDB, 0xC3520687, 0x4430D7D6, 0xC4D09C89, 0x45647480, 0xC5919FE8, 0x45C5E62E),
)
"""P and Q for Phi(-a) - a phi(a), which is the derivative at -a."""


def gelu(fmt: sf.Format, x: int) -> int:
    """x Phi(x) as max(x, 0) - |x| Phi(-|x|). A zero that it gives is +0."""
    if sf.is_nan(fmt, x):
        return fmt.nan
    a = sf.minimum(F32, x & ~F32.sign, REACH)
    return _sub(sf.maximum(F32, x, 0), _mul(a, _tail(TAIL, a)))


def gelu_slope(fmt: sf.Format, x: int) -> int:
    """Phi(x) + x phi(x); the derivatives at x and -x add up to 1."""
    if sf.is_nan(fmt, x):
        return fmt.nan
    left = _tail(SLOPE_TAIL, sf.minimum(F32, x & ~F32.sign, REACH))
    return left if sf.less(F32, x, 0) else _sub(_ONE, left)


def _tail(terms: Sequence[Sequence[int]], a: int) -> int:
    above, below = (_horner(coefficients, a) for coefficients in terms)
    rest = _sub(REACH, a)
    square = _mul(rest, rest)
    return _div(_mul(above, _mul(square, square)), below)


def _horner(coefficients: Sequence[int], x: int) -> int:
    result = coefficients[0]
    for coefficient in coefficients[1:]:
        result = _add(_mul(result, x), coefficient)
    return result

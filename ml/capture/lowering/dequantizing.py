"""Lowering rule for the 4-bit weights of bitsandbytes: a lookup in one table of 256 x 2, times each block's scale."""

from __future__ import annotations

from math import prod

from solvent.ml.capture.graph.builder import Builder, Ref, join
from solvent.ml.capture.lowering.base import Application, lowers
from solvent.ml.exact.views import View
from solvent.runtime.vm.operators_layout import DTYPE_CODES

# fmt: off
NF4 = (
    -1.0, -0.6961928009986877, -0.5250730514526367, -0.39491748809814453,
    -0.28444138169288635, -0.18477343022823334, -0.09105003625154495, 0.0,
    0.07958029955625534, 0.16093020141124725, 0.24611230194568634, 0.33791524171829224,
    0.44070982933044434, 0.5626170039176941, 0.7229568362236023, 1.0,
)
"""The quantiles of a normal distribution, from appendix E of Dettmers et al. 2023 (arXiv:2305.14314)."""
# fmt: on
FP4 = tuple(sign * magnitude / 12 for sign in (1, -1) for magnitude in (0, 0.0625, 8, 12, 4, 6, 2, 3))
LEVELS = {"nf4": NF4, "fp4": FP4}
"""The value of each code. It is not read from the library, so that a program's bytes do not depend on its version."""


@lowers("bitsandbytes.dequantize_4bit.default")
def dequantize(builder: Builder, node: Application) -> Ref:
    codes, scales, block_size, quant_type = node.args[:4]
    blocks = prod(builder.shape(scales))
    indices = builder.emit("cast", [codes], [DTYPE_CODES.index("i32")])
    missing_bytes = blocks * block_size // 2 - builder.shape(codes)[0]
    if missing_bytes:  # of a last block that is not full
        filler = builder.reshape(builder.emit("iota", (), (0, 0, missing_bytes)), (missing_bytes, 1))
        indices = join(builder, [indices, filler], 0)
    levels = builder.emit("take_rows", [_emit_table(builder, quant_type), indices])
    weights = builder.emit("mul", [builder.reshape(levels, (blocks, block_size)), builder.reshape(scales, (blocks, 1))])
    return builder.materialise(builder.seen(weights, View.whole(node.shape)))


def _emit_table(builder: Builder, quant_type: str) -> Ref:
    """Emit the two weights that each byte stands for. The first is in its high bits."""
    levels = join(builder, [builder.constant(level, (1,)) for level in LEVELS[quant_type]], 0)
    high = builder.seen(levels, View(0, (16, 16, 1), (1, 0, 0)))
    low = builder.seen(levels, View(0, (16, 16, 1), (0, 1, 0)))
    return builder.reshape(join(builder, [high, low], 2), (256, 2))

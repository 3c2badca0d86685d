"""Lowering rule for the 4-bit weights of bitsandbytes: a lookup in one table of 256 x 2, times each block's scale."""

from __future__ import annotations

from math import prod

from solvent.ml.capture.graph.builder import Builder, Ref, join
from solvent.ml.capture.lowering.base import Application, lowers
from solvent.ml.exact.views import View
from solvent.ml.training.precision.four_bit_levels import LEVELS
from solvent.runtime.vm.operators_layout import DTYPE_CODES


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

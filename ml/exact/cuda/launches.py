"""CUDA launch configurations: the kernels, blocks and threads of each instruction."""

from __future__ import annotations

from collections.abc import Callable
from math import prod
from typing import NamedTuple

from solvent.ml.exact.backend import Instruction
from solvent.ml.exact.instructions import ELEMENT_OPERATORS
from solvent.runtime.vm.operators_map import MAX_OUTPUTS

THREADS = 256
TILE, TILE_THREADS = 64, 256
ROWS, ROW_THREADS = 8, 128
"""As ``products.cuh`` and ``rows.cuh`` have them: rows of sixteen lanes."""
SUM_SPAN = 4096


class Launch(NamedTuple):
    """One kernel over a grid of one dimension."""

    kernel: str
    blocks: int
    threads: int = THREADS


def launches(instruction: Instruction) -> tuple[Launch, ...]:
    """Return the launches that compute an instruction, in order. Raises KeyError for an operator without a kernel."""
    op, sizes = instruction.op, instruction.sizes
    if op == "scatter_rows":
        clear = Launch("solvent_clear_rows", _blocks(sizes[1] * sizes[2]))
        return clear, Launch("solvent_scatter_rows", _blocks(sizes[1]))
    if op in _ROWS:
        rows = -(-sizes[0] // SUM_SPAN) if op.startswith("block_") else sizes[0]
        return (Launch(_ROWS[op], -(-rows // ROWS), ROW_THREADS),)
    if op in ELEMENT_OPERATORS:
        return tuple(Launch(f"solvent_output{number}", _blocks(count)) for number, count in enumerate(sizes))
    if op in _TILES:
        return (Launch(f"solvent_{op}", _TILES[op](instruction), TILE_THREADS),)
    kernel, count = _ELEMENTS[op]
    return (Launch(kernel, _blocks(count(instruction))),)


def kernels() -> list[str]:
    """Return the name of every kernel."""
    names = {kernel for kernel, _ in _ELEMENTS.values()} | set(_ROWS.values()) | {f"solvent_{op}" for op in _TILES}
    outputs = {f"solvent_output{number}" for number in range(MAX_OUTPUTS)}
    return sorted(names | outputs | {"solvent_clear_rows", "solvent_scatter_rows"})


def operators() -> set[str]:
    """Every operator that has a kernel."""
    return set(_ELEMENTS) | set(_ROWS) | set(_TILES) | {"scatter_rows", *ELEMENT_OPERATORS}


def _blocks(count: int) -> int:
    return -(-count // THREADS)


def _tiles(rows: int, columns: int) -> int:
    return -(-rows // TILE) * -(-columns // TILE)


def _convolution_tiles(instruction: Instruction) -> int:
    images, channels, height, width = instruction.sizes
    groups = instruction.strides[1][3]
    return groups * _tiles(channels // groups, images * height * width)


_TILES: dict[str, Callable[[Instruction], int]] = {
    "matmul": lambda one: _tiles(*one.sizes[:2]),
    "batch_matmul": lambda one: one.sizes[0] * one.sizes[1] * _tiles(*one.sizes[2:4]),
    "conv2d": _convolution_tiles,
}
_ROWS = {
    **{
        op: f"solvent_{op}"
        for op in (
            "row_sum", "row_max", "log_softmax", "log_softmax_backward", "softmax", "softmax_backward", "layer_norm",
            "layer_norm_backward", "block_sum",
        )
    },
    "block_square_sum": "solvent_block_sum",
}  # fmt: skip


def _first(instruction: Instruction) -> int:
    return instruction.sizes[0]


def _second(instruction: Instruction) -> int:
    return instruction.sizes[1]


def _all(instruction: Instruction) -> int:
    return prod(instruction.sizes)


def _matrix(instruction: Instruction) -> int:
    return instruction.sizes[0] * instruction.sizes[1]


_ELEMENTS: dict[str, tuple[str, Callable[[Instruction], int]]] = {
    **dict.fromkeys(
        ("add", "sub", "mul", "div", "maximum", "minimum", "equal", "less", "less_equal", "relu_backward"),
        ("solvent_binary", _all),
    ),
    **dict.fromkeys(
        ("neg", "abs", "sqrt", "exp", "log", "relu", "u8_to_f32", "i32_to_f32", "u32_to_f32", "f32_to_i32",
         "u8_to_i32"),
        ("solvent_unary", _first),
    ),
    **dict.fromkeys(("select", "select_word"), ("solvent_select", _first)),
    **dict.fromkeys(("move_f32", "move_word", "move_byte"), ("solvent_move", _all)),
    **{op: (f"solvent_{op}", _all) for op in ("map", "pad", "max_pool", "max_pool_backward")},
    **{op: (f"solvent_{op}", _first) for op in ("fill", "sgd")},
    **{op: (f"solvent_{op}", _matrix) for op in ("take_rows", "nll_backward")},
    "col_sum": ("solvent_col_sum", _second),
    **{op: (f"solvent_{op}", lambda one: (one.sizes[0] + 6) // 4) for op in ("uniform", "dither")},
    "concat": ("solvent_concat", lambda one: one.sizes[0] * sum(stride[0] for stride in one.strides)),
}  # fmt: skip

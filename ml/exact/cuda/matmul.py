"""The launches of matmuls and convolutions on a GPU: the tile, how operands are read, and whether sums are split.

No choice here changes a bit. ``products.cuh`` has the kernels.
"""

from __future__ import annotations

from collections.abc import Sequence
from math import prod
from typing import NamedTuple

from solvent.ml.exact.backend import Instruction
from solvent.ml.exact.cuda import plan
from solvent.ml.exact.cuda.plan import Kernel, Launch, ceil_div, split_sums

OPERATORS = ("matmul", "batch_matmul", "conv2d")
MULTIPROCESSORS = 108
"""Those of an A100. A launch should give each of them four warps."""


class Tile(NamedTuple):
    """The outputs of a thread block; each thread has 8 x 8, or 4 x 8 in a tile of 32 rows."""

    rows: int
    columns: int

    @property
    def threads(self) -> int:
        return max(self.rows, 64) * self.columns // 64


LARGE, SMALL, HALF = Tile(128, 64), Tile(64, 32), Tile(32, 32)


class Product(NamedTuple):
    """The sizes of a batch of matmuls."""

    matrices: int
    rows: int
    columns: int
    inner: int

    def count_tiles(self, tile: Tile) -> int:
        return self.matrices * ceil_div(self.rows, tile.rows) * ceil_div(self.columns, tile.columns)


def describe_product(one: Instruction) -> Product:
    """Return the sizes of a matmul, or of the matmul that a convolution is."""
    if one.op == "conv2d":
        (images, channels, height, width), (*window, groups) = one.sizes, one.strides[1]
        return Product(groups, channels // groups, images * height * width, prod(window))
    return Product(prod(one.sizes[:-3]), *one.sizes[-3:])


def build_kernel(function: str, tile: Tile, arguments: Sequence[str]) -> Kernel:
    """Return an instance of the template ``matmul`` or ``conv2d``."""
    name = "_".join(("solvent", function, f"{tile.rows}x{tile.columns}", *arguments)).lower()
    instance = f"{function}<{tile.rows}, {tile.columns}, {', '.join(arguments)}>"
    head = f"KERNEL __launch_bounds__({tile.threads}, 2) {name}(record in, pass on)"
    return Kernel(name, f'#include "products.cuh"\n{head} {{ {instance}(in, on); }}')


def plan_product(one: Instruction, starts: Sequence[int]) -> tuple[Launch, ...]:
    """Return the launches of an instruction whose inputs begin at these bytes: the first choice that fills a GPU."""
    sizes = describe_product(one)
    function = "conv2d" if one.op == "conv2d" else "matmul"
    arguments = _convolution(one, sizes, starts) if one.op == "conv2d" else _matmul(one, sizes, starts)

    def plan_tile(tile: Tile) -> tuple[Launch, ...]:
        whole = Launch(build_kernel(function, tile, arguments), sizes.count_tiles(tile), tile.threads)
        elements = sizes.matrices * sizes.rows * sizes.columns
        return (whole,) if fills_gpu(whole) else split_sums(whole, sizes.inner, elements)

    choices = [plan_tile(tile) for tile in list_tiles(sizes)]
    found = next((some for some in choices if fills_gpu(some[0])), choices[-1])
    if one.op == "conv2d" and found[0].blocks < MULTIPROCESSORS <= (halves := plan_tile(HALF))[0].blocks:
        return halves  # more loads for each FMA, but no multiprocessor is idle
    return found


def list_tiles(sizes: Product) -> tuple[Tile, ...]:
    """List the tiles to try, in order. Large ones are left out if a third of their outputs would be wasted."""
    overhangs = 2 * sizes.count_tiles(LARGE) * LARGE.threads > 3 * sizes.count_tiles(SMALL) * SMALL.threads
    return (SMALL,) if overhangs else (LARGE, SMALL)


def fills_gpu(launch: Launch) -> bool:
    return launch.blocks * launch.threads >= MULTIPROCESSORS * 4 * 32


def _matmul(one: Instruction, sizes: Product, starts: Sequence[int]) -> tuple[str, ...]:
    _, rows, columns, inner = sizes
    if one.op == "matmul":
        left = (1, rows) if one.scalars[0] else (inner, 1)
        right = (inner, 1) if one.scalars[1] else (1, columns)
        return _layout(starts[0], rows, inner, *left), _layout(starts[1], columns, inner, *right)
    (a, b), (first, second) = one.strides, one.offsets or (0, 0)
    return (
        _layout(starts[0] + 4 * first, rows, inner, a[2], a[3], a[:2]),
        _layout(starts[1] + 4 * second, columns, inner, b[3], b[2], b[:2]),
    )


def _convolution(one: Instruction, sizes: Product, starts: Sequence[int]) -> tuple[str, ...]:
    image, (_, *taps, _), *windows = one.strides
    reaches = [
        stride * size + abs(before) + apart * count + spread * pixels
        for (stride, before, spread, apart), size, count, pixels in zip(
            windows, one.sizes[2:], taps, image[2:], strict=True
        )
    ]
    is_narrow = max(prod(image), prod(one.sizes), sizes.inner, *reaches) < plan.NARROW
    weights = _layout(starts[1], sizes.rows, sizes.inner, sizes.inner, 1)
    return weights, "int32_t" if is_narrow else "int64_t", str(any(window[2] > 1 for window in windows)).lower()


def _layout(start: int, count: int, inner: int, row: int, step: int, batch: Sequence[int] = ()) -> str:
    """Return how to read ``count`` rows of ``inner`` elements from byte ``start`` on, given their strides."""
    is_aligned = start % 16 == 0 and not any(stride % 4 for stride in batch)
    if step == 1:
        return "K_VECTORS" if is_aligned and row % 4 == inner % 4 == 0 else "K_SCALARS"
    if row == 1:
        return "ROW_VECTORS" if is_aligned and step % 4 == count % 4 == 0 else "ROW_SCALARS"
    return "STRIDED"

"""Lowering of solve, inverse, determinant and Cholesky for small matrices: LAPACK's loops, unrolled by column."""

from __future__ import annotations

from dataclasses import dataclass

from solvent.ml.capture.graph.builder import Builder, Ref, Shape, join
from solvent.ml.capture.lowering.base import Application, first, integer, lowers, require
from solvent.ml.capture.lowering.elementwise import choose
from solvent.ml.capture.lowering.sums import multiply_all, sum_over
from solvent.runtime.commitments import element_count

MAX_ROWS = 64
"""The most rows of a matrix that is factorised: each takes about 20 nodes."""


@dataclass(frozen=True, slots=True)
class Square:
    """Loops over matrices [N, size, size]."""

    builder: Builder
    size: int

    @classmethod
    def of(cls, builder: Builder, matrix: Ref) -> tuple[Square, Ref]:
        """Return the loops for a matrix with any leading dimensions, and the matrix."""
        shape = builder.shape(matrix)
        require(
            shape[-1] <= MAX_ROWS, f"a matrix of size {shape[-1]} exceeds the limit of {MAX_ROWS} for linear algebra"
        )
        return cls(builder, shape[-1]), _stacked(builder, matrix)

    def rows(self) -> Ref:
        return self.builder.reshape(self.columns(), (self.size, 1))

    def columns(self) -> Ref:
        return self.builder.emit("iota", (), (0, 1, self.size))

    def after(self, numbers: Ref, index: int) -> Ref:
        return self.builder.emit("less", [integer(self.builder, index), numbers])

    def at(self, numbers: Ref, index: int) -> Ref:
        return self.builder.emit("equal", [numbers, integer(self.builder, index)])

    def take(self, matrix: Ref, axis: int, index: int) -> Ref:
        """One row (axis 1) or column (axis 2), with a dimension of size 1."""
        return self.builder.seen(matrix, self.builder.view(matrix).slice(axis, index, 1))

    def less(self, matrix: Ref, *factors: Ref) -> Ref:
        return self.builder.emit("sub", [matrix, self.builder.emit("mul", factors)])

    def factors(self, matrix: Ref) -> tuple[Ref, Ref]:
        """L and U in one matrix, and with which row each was swapped, counted from 1, as LAPACK's getrf has them."""
        builder, count, swaps = self.builder, self.builder.shape(matrix)[0], []
        first_rows = builder.emit("iota", (), (0, self.size, count))
        for index in range(self.size):
            lower = builder.reshape(self.take(matrix, 2, index), (count, self.size))
            is_done = builder.emit("less", [self.columns(), integer(builder, index)])
            sizes = choose(builder, is_done, -1.0, builder.emit("abs", [lower]))
            chosen = builder.emit_all("row_max", [sizes])[1]
            swaps.append(chosen)
            table = builder.reshape(matrix, (count * self.size, self.size))
            pivot = builder.emit("take_rows", [table, builder.emit("add", [first_rows, chosen])])
            pivot = builder.reshape(pivot, (count, 1, self.size))
            is_chosen = builder.emit("equal", [self.rows(), builder.reshape(chosen, (count, 1, 1))])
            matrix = builder.emit("select", [is_chosen, self.take(matrix, 1, index), matrix])
            matrix = builder.emit("select", [self.at(self.rows(), index), pivot, matrix])
            factor = builder.emit("div", [self.take(matrix, 2, index), self.take(pivot, 2, index)])
            rest = builder.emit("select", [self.after(self.columns(), index), self.less(matrix, factor, pivot), matrix])
            rest = builder.emit("select", [self.at(self.columns(), index), factor, rest])
            matrix = builder.emit("select", [self.after(self.rows(), index), rest, matrix])
        joined = [builder.reshape(swap, (count, 1)) for swap in swaps]
        return matrix, builder.emit("add", [join(builder, joined, 1), integer(builder, 1)])

    def order(self, swaps: Ref) -> Ref:
        """Return the row permutation after all swaps."""
        builder, count = self.builder, self.builder.shape(swaps)[0]
        order = builder.materialise(builder.expand(builder.unsqueeze(self.columns()), (count, self.size)))
        for index in range(self.size):
            other = builder.emit("sub", [self.take(swaps, 1, index), integer(builder, 1)])
            is_other = builder.emit("equal", [self.columns(), other])
            row = builder.emit("select", [is_other, order, integer(builder, 0)])
            row = builder.emit("cast", [sum_over(builder, builder.emit("cast", [row], [0]), -1)], [1])
            moved = builder.emit("select", [is_other, self.take(order, 1, index), order])
            order = builder.emit("select", [self.at(self.columns(), index), builder.reshape(row, (count, 1)), moved])
        return order

    def permute(self, sides: Ref, order: Ref, *, back: bool = False) -> Ref:
        """Apply a row permutation, or its inverse."""
        matches = self.builder.emit(
            "equal", [self.builder.reshape(order, (*self.builder.shape(order), 1)), self.columns()]
        )
        chosen = self.builder.emit("cast", [matches], [0])
        return self.builder.batch_matmul(self.builder.permute(chosen, (0, 2, 1)) if back else chosen, sides)

    def substitute(self, matrix: Ref, sides: Ref, *, upper: bool, ones: bool = False) -> Ref:
        """x with a x = b, of a triangular matrix; with ``ones`` its diagonal counts as such."""
        builder = self.builder
        for index in reversed(range(self.size)) if upper else range(self.size):
            solved, column = self.take(sides, 1, index), self.take(matrix, 2, index)
            if not ones:
                solved = builder.emit("div", [solved, self.take(column, 1, index)])
            rows = self.rows()
            is_unsolved = self.after(rows, index)
            if upper:
                is_unsolved = builder.emit("less", [rows, integer(builder, index)])
            sides = builder.emit("select", [is_unsolved, self.less(sides, column, solved), sides])
            sides = builder.emit("select", [self.at(rows, index), solved, sides])
        return sides

    def solve(self, factors: Ref, swaps: Ref, sides: Ref, *, transposed: bool = False) -> Ref:
        """x with a x = b, or a^T x = b, from the factors of a."""
        order = self.order(swaps)
        if not transposed:
            sides = self.substitute(factors, self.permute(sides, order), upper=False, ones=True)
            return self.substitute(factors, sides, upper=True)
        factors = self.builder.permute(factors, (0, 2, 1))
        sides = self.substitute(factors, sides, upper=False)
        return self.permute(self.substitute(factors, sides, upper=True, ones=True), order, back=True)

    def root(self, matrix: Ref) -> Ref:
        """L, below the diagonal, with L L^T = a (Cholesky); NaN where there is none."""
        builder = self.builder
        for index in range(self.size):
            column = self.take(matrix, 2, index)
            root = builder.emit("sqrt", [self.take(column, 1, index)])
            column = choose(builder, self.at(self.rows(), index), root, builder.emit("div", [column, root]))
            row = builder.permute(column, (0, 2, 1))
            rest = builder.emit("select", [self.after(self.columns(), index), self.less(matrix, column, row), matrix])
            matrix = builder.emit("select", [self.at(self.columns(), index), column, rest])
        return choose(builder, builder.emit("less", [self.rows(), self.columns()]), 0.0, matrix)

    def one(self) -> Ref:
        """Return the identity matrix."""
        return self.builder.emit("cast", [self.builder.emit("equal", [self.rows(), self.columns()])], [0])

    def signed_diagonal(self, factors: Ref, swaps: Ref) -> tuple[Ref, Ref]:
        """Return the diagonal of U, and -1 for every swap, else 1."""
        builder, shape = self.builder, self.builder.shape(factors)
        chosen = builder.emit("mul", [factors, self.one()])
        is_kept = builder.emit("equal", [swaps, builder.emit("add", [self.columns(), integer(builder, 1)])])
        return builder.reshape(sum_over(builder, chosen, -1), shape[:-1]), choose(builder, is_kept, 1.0, -1.0)


def _stacked(builder: Builder, matrix: Ref) -> Ref:
    shape = builder.shape(matrix)
    return builder.materialise(builder.reshape(matrix, (element_count(shape[:-2]), *shape[-2:])))


def _multiplied(builder: Builder, rows: Ref) -> Ref:
    result: Ref = multiply_all(
        builder, Application("aten.prod.dim_int", (rows, -1), {}, builder.shape(rows)[:-1], None)
    )
    return result


# -- Rules ------------------------------------------------------------------------------------------------------------


def _transpose(builder: Builder, matrix: Ref) -> Ref:
    return builder.permute(matrix, (0, 2, 1))


def _transpose_if_contiguous(builder: Builder, node: Application) -> Ref:
    """Transpose a contiguous input: PyTorch factorises its transpose, and its gradient relies on that."""
    matrix, rank = first(node), len(builder.shape(first(node)))
    return builder.permute(matrix, (*range(rank - 2), rank - 1, rank - 2)) if node.in_order else matrix


def _right_sides(builder: Builder, right_side: Ref, shape: Shape) -> Ref:
    """Vectors as matrices of one column."""
    return _stacked(builder, builder.reshape(right_side, shape))


@lowers("aten._linalg_solve_ex.default")
def solve(builder: Builder, node: Application) -> tuple[Ref, Ref, Ref, Ref]:
    """(solution, factors, swaps, 0 for no error)."""
    matrix, right_side = node.args[:2]
    is_left, shape = node.kwargs.get("left", True), builder.shape(matrix)
    loops, flat = Square.of(builder, matrix)
    factors, swaps = loops.factors(flat)
    is_vector = len(builder.shape(right_side)) == len(shape) - 1
    sides = _right_sides(
        builder, right_side, (*builder.shape(right_side), 1) if is_vector else builder.shape(right_side)
    )
    solution = loops.solve(factors, swaps, sides if is_left else _transpose(builder, sides), transposed=not is_left)
    solution = solution if is_left else _transpose(builder, solution)
    return (
        builder.reshape(solution, node.shapes[0]),
        builder.reshape(factors, shape),
        builder.reshape(swaps, shape[:-1]),
        integer(builder, 0),
    )


@lowers("aten.linalg_lu_solve.default")
def solve_from_factors(builder: Builder, node: Application) -> Ref:
    factors, swaps, right_side = node.args[:3]
    is_left, adjoint = node.kwargs.get("left", True), node.kwargs.get("adjoint", False)
    loops, flat = Square.of(builder, factors)
    swaps = builder.reshape(swaps, builder.shape(flat)[:-1])
    sides = _stacked(builder, right_side)
    solution = loops.solve(flat, swaps, sides if is_left else _transpose(builder, sides), transposed=adjoint == is_left)
    return builder.reshape(solution if is_left else _transpose(builder, solution), node.shape)


@lowers("aten.linalg_inv_ex.default")
def invert(builder: Builder, node: Application) -> tuple[Ref, Ref]:
    loops, flat = Square.of(builder, first(node))
    sides = builder.materialise(builder.expand(builder.unsqueeze(loops.one()), builder.shape(flat)))
    inverse = loops.solve(*loops.factors(flat), sides)
    return builder.reshape(inverse, node.shapes[0]), integer(builder, 0)


@lowers("aten._linalg_det.default")
def determinant(builder: Builder, node: Application) -> tuple[Ref, Ref, Ref]:
    loops, flat = Square.of(builder, _transpose_if_contiguous(builder, node))
    factors, swaps = loops.factors(flat)
    diagonal, signs = loops.signed_diagonal(factors, swaps)
    result = _multiplied(builder, builder.emit("mul", [diagonal, signs]))
    shape = builder.shape(first(node))
    return builder.reshape(result, shape[:-2]), builder.reshape(factors, shape), builder.reshape(swaps, shape[:-1])


@lowers("aten._linalg_slogdet.default")
def logarithm_of_determinant(builder: Builder, node: Application) -> tuple[Ref, Ref, Ref, Ref]:
    """(sign, logarithm of the absolute value, factors, swaps)."""
    loops, flat = Square.of(builder, _transpose_if_contiguous(builder, node))
    factors, swaps = loops.factors(flat)
    diagonal, signs = loops.signed_diagonal(factors, swaps)
    below = builder.emit("less", [diagonal, builder.constant(0.0)])
    sign = _multiplied(builder, builder.emit("mul", [signs, choose(builder, below, -1.0, 1.0)]))
    size = sum_over(builder, builder.emit("log", [builder.emit("abs", [diagonal])]), -1)
    shape = builder.shape(first(node))
    results = (builder.reshape(result, shape[:-2]) for result in (sign, size))
    return *results, builder.reshape(factors, shape), builder.reshape(swaps, shape[:-1])  # type: ignore[return-value]


@lowers("aten.linalg_cholesky_ex.default")
def cholesky(builder: Builder, node: Application) -> tuple[Ref, Ref]:
    loops, flat = Square.of(builder, first(node))
    is_upper = node.kwargs.get("upper", False)
    factor = loops.root(_transpose(builder, flat) if is_upper else flat)
    return builder.reshape(_transpose(builder, factor) if is_upper else factor, node.shapes[0]), integer(builder, 0)


@lowers("aten.cholesky_solve.default", "aten.cholesky_inverse.default")
def cholesky_solve(builder: Builder, node: Application) -> Ref:
    """x with L L^T x = b, where b may be the identity matrix."""
    is_inverse = node.name.startswith("aten.cholesky_inverse")
    factor = node.args[0] if is_inverse else node.args[1]
    loops, flat = Square.of(builder, factor)
    if node.argument(1 if is_inverse else 2, "upper", False):
        flat = _transpose(builder, flat)
    sides = builder.expand(builder.unsqueeze(loops.one()), builder.shape(flat))
    sides = builder.materialise(sides if is_inverse else _stacked(builder, node.args[0]))
    solution = loops.substitute(flat, sides, upper=False)
    return builder.reshape(loops.substitute(_transpose(builder, flat), solution, upper=True), node.shape)

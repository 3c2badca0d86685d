"""Base types of the operator table, and the shape checks and index maps that operators share.

A shape rule takes (attributes, input types) and returns the types of the outputs, internal statistics first and the
main output last; it raises `ProgramError` with the rule that is broken. It sees only shapes that are within bounds,
and must itself stay cheap whatever the integers: it never allocates in proportion to a dimension.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import NamedTuple

from solvent.runtime.errors import ProgramError
from solvent.runtime.vm.instructions import GROUP, Address, Load, Recipe
from solvent.runtime.vm.types import TensorType, parse_type

MAX_RANK = 8
MAX_DIMENSION = 1 << 32

ShapeRule = Callable[[tuple[int, ...], tuple[TensorType, ...]], tuple[TensorType, ...]]


@dataclass(frozen=True, slots=True)
class Application:
    """One node of a program with its types resolved: all that a recipe needs."""

    node: int
    """The node's index in the program."""
    step: int
    """The global step (`job.Job.first_step`)."""
    attributes: tuple[int, ...]
    """The node's attributes."""
    inputs: tuple[TensorType, ...]
    """The types of its inputs."""
    outputs: tuple[TensorType, ...]
    """The types of its outputs."""
    input_values: tuple[int, ...]
    """The value numbers of its inputs."""
    first_output: int
    """The value number of its first output."""

    def load(self, number: int, element: int) -> Load:
        """Return the source that reads an element of input ``number``."""
        return Load(Address("value", self.input_values[number], element), self.inputs[number].dtype)

    def load_output(self, number: int, element: int) -> Load:
        """Return the source that reads an element of an earlier output of this node."""
        return Load(Address("value", self.first_output + number, element), self.outputs[number].dtype)


@dataclass(frozen=True, slots=True)
class Example:
    """A small application of an operator. Tests mutate it, and the kernels' self-test runs it."""

    attributes: tuple[int, ...]
    """Valid attributes."""
    inputs: tuple[TensorType, ...]
    """The types of valid inputs."""


def example(*inputs: str, attributes: tuple[int, ...] = ()) -> Example:
    """Return an example from the types of its inputs, written as in ``f32[3, 5]``."""
    return Example(attributes, tuple(map(parse_type, inputs)))


class Feature(NamedTuple):
    """A feature that a task may use."""

    since: int
    """The first runtime version that has it."""
    name: str
    """What messages call it."""


@dataclass(frozen=True, slots=True)
class Operator:
    """The definition of one operator."""

    name: str
    """The name by which nodes refer to it."""
    shapes: ShapeRule
    """(attributes, input types) -> output types. Raises `ProgramError`."""
    recipe: Callable[[Application, int, int], Recipe]
    """(application, output, element) -> the exact scalar operations of that element."""
    example: Example
    """A small valid application."""
    price: Callable[[Application, int], int] | None = None
    """(application, output) -> its scalar operations. By default, each element costs as much as the first."""
    longest: Callable[[Application, int], int] | None = None
    """(application, output) -> a bound on the length of its recipes. By default, the first element's is the longest."""
    since: int = 1
    """The first runtime version with this operator. Only workers that support it are drawn for its tasks."""
    features: Callable[[tuple[int, ...]], Iterable[Feature]] | None = None
    """attributes -> the features that they use, which may be newer than the operator."""

    def groups(self, application: Application, output: int) -> int:
        """Return the most groups of operations in the recipe of any element of an output."""
        if self.longest is not None:
            return -(-self.longest(application, output) // GROUP)
        return self.recipe(application, output, 0).groups

    def gas(self, application: Application, output: int) -> int:
        """Return the cost of one output, in scalar operations."""
        if self.price is not None:
            return self.price(application, output)
        return application.outputs[output].elements * self.recipe(application, output, 0).gas


def require(condition: bool, rule: str) -> None:
    """Raise `ProgramError` with ``rule`` unless the condition holds.

    Checks that run for every node raise directly instead, so that they format a message only on failure.
    """
    if not condition:
        raise ProgramError(rule)


def require_arity(
    attributes: tuple[int, ...], inputs: tuple[TensorType, ...], attribute_count: int, dtypes: tuple[str, ...]
) -> None:
    """Check the number of attributes, and the number and dtypes of the inputs."""
    if len(attributes) != attribute_count:
        raise ProgramError(f"takes {attribute_count} attributes, not {len(attributes)}")
    require_dtypes(inputs, dtypes)


def require_dtypes(inputs: tuple[TensorType, ...], dtypes: tuple[str, ...]) -> None:
    if len(inputs) != len(dtypes):
        raise ProgramError(f"takes {len(dtypes)} inputs, not {len(inputs)}")
    for number, (given, wanted) in enumerate(zip(inputs, dtypes, strict=True)):
        if given.dtype != wanted:
            raise ProgramError(f"input {number} must be {wanted}, not {given}")


def require_rank(tensor: TensorType, rank: int) -> None:
    if len(tensor.shape) != rank:
        raise ProgramError(f"needs a tensor of rank {rank}, not {tensor}")


def require_shape(shape: tuple[int, ...]) -> None:
    """Check that a shape is one that a value may have, before anything is computed from it."""
    require(len(shape) <= MAX_RANK, f"rank {len(shape)} is above {MAX_RANK}")
    for size in shape:
        if not 1 <= size <= MAX_DIMENSION:
            raise ProgramError(f"dimension {size} is outside 1..{MAX_DIMENSION}")


def require_range(what: str, number: int, low: int, high: int) -> None:
    if not low <= number <= high:
        raise ProgramError(f"{what} {number} is outside {low}..{high}")


def require_bits(bits: int) -> None:
    require(0 <= bits < 1 << 32, f"attribute {bits} is not an f32 bit pattern")


def require_flag(flag: int) -> None:
    require(flag in (0, 1), f"flag {flag} is neither 0 nor 1")


def broadcast_shape(left: tuple[int, ...], right: tuple[int, ...]) -> tuple[int, ...]:
    """Return the shape to which two shapes broadcast, by NumPy's rule. Raises `ProgramError`."""
    rank = max(len(left), len(right))
    sizes = []
    for a, b in zip((1,) * (rank - len(left)) + left, (1,) * (rank - len(right)) + right, strict=True):
        if a != b and a != 1 and b != 1:
            raise ProgramError(f"shapes {left} and {right} do not broadcast")
        sizes.append(max(a, b))
    return tuple(sizes)


def broadcast_element(element: int, output: tuple[int, ...], source: tuple[int, ...]) -> int:
    """Return the index in ``source`` of the element that is broadcast to ``element`` of ``output``, in C order."""
    position = 0
    stride = 1
    padded = (1,) * (len(output) - len(source)) + source
    for size, wanted in zip(reversed(output), reversed(padded), strict=True):
        element, index = divmod(element, size)
        if wanted > 1:
            position += index * stride
            stride *= wanted
    return position

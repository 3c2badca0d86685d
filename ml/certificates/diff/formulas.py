"""A program as a graph of single operations, however they were fused into nodes."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from hashlib import blake2b

import numpy as np

from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.operators_map import decode_line

NUMBER = "number"
OPERATORS = {"max": "maximum", "min": "minimum", "i32_to": "cast", "f32_to": "cast"}
"""The operator for each opcode that has another name."""


@dataclass(frozen=True, eq=False, repr=False)
class Term:
    """An input, whose ``op`` is its kind; a `NUMBER`, whose attribute is its bits; or an operation.

    The ``name`` of an operation tells its results apart.
    """

    op: str
    operands: tuple[Term, ...] = ()
    attributes: tuple[int, ...] = ()
    name: str = ""

    @property
    def number(self) -> float:
        """The value of a `NUMBER`."""
        return decode_float(self.attributes[0])

    def has(self, *ops: str) -> bool:
        """Return whether it is the first of these operations, and its operands are the others. "" is any."""
        own = (self.op, *(operand.op for operand in self.operands))
        return len(own) == len(ops) and all(op in ("", actual) for op, actual in zip(ops, own, strict=True))


def decode_float(bits: int) -> float:
    """Return the shortest decimal that has these f32 bits, which is most likely what its user wrote."""
    return float(str(np.uint32(bits).view(np.float32)))


class Formulas:
    """A program's ``terms``, each after its operands, and those that are its next ``state`` and its ``metrics``."""

    def __init__(self, checked: CheckedProgram) -> None:
        program = checked.program
        values = [Term(source.kind, (), source.shape, source.name) for source in program.inputs]
        self.terms = list(values)
        for node, end in zip(program.nodes, (*checked.node_starts, len(checked.values))[1:], strict=True):
            slots = [values[value] for value in node.inputs]
            if node.op == "map":
                line = decode_line(node.attributes, tuple(checked.values[value] for value in node.inputs))
                slots += [Term(NUMBER, (), (bits,)) for bits in line.constants]
                for opcode, read in line.steps:
                    op = opcode.name.lower().removesuffix("_f32").removesuffix("_i32")
                    slots.append(Term(OPERATORS.get(op, op), tuple(slots[slot] for slot in read)))
                self.terms += slots[len(node.inputs) :]
                values += [slots[slot] for slot in line.outputs]
                continue
            if node.op == "fill":
                made = [Term(NUMBER, (), node.attributes[:1])]
            else:
                attributes = () if node.op == "cast" else node.attributes
                made = [Term(node.op, tuple(slots), attributes, "'" * place) for place in range(end - len(values))]
            self.terms += made
            values += made
        self.state = {entry.name: values[entry.value] for entry in program.state}
        self.metrics = {entry.name: values[entry.value] for entry in program.metrics}

    def digest(
        self, roots: Sequence[Term], describe: Callable[[Term], object], replaced: Mapping[Term, Term]
    ) -> set[bytes]:
        """Hash what some terms compute. An input that ``describe`` gives None for is left out, with all that reads it.

        :param describe: Returns what counts of a term, apart from its operands.
        :param replaced: For some terms, an earlier one that stands for it.
        """
        needed = set(walk(roots))
        digests: dict[Term, bytes | None] = {}
        for term in filter(needed.__contains__, self.terms):
            parts = [describe(term), *(digests[operand] for operand in term.operands)]
            digests[term] = None if None in parts else blake2b(repr(parts).encode(), digest_size=16).digest()
            digests[term] = digests[replaced.get(term, term)]
        read = (operand for term in needed if digests[term] is None for operand in term.operands if operand.operands)
        return {digest for term in (*roots, *read) if (digest := digests[term])}


def walk(roots: Iterable[Term], enters: Callable[[Term], bool] = lambda _: True) -> Iterator[Term]:
    """Yield some terms and all that they read, each once. Only the operands of a term that it ``enters`` count."""
    waiting = list(dict.fromkeys(roots))
    seen = set(waiting)
    while waiting:
        term = waiting.pop()
        yield term
        if enters(term):
            waiting += [operand for operand in dict.fromkeys(term.operands) if operand not in seen]
            seen.update(term.operands)

"""The generator of ``ml/exact/csrc/operators.h``, the kernels' view of the operator table.

Every build runs it, so a new operator or map operation gets its code, dispatch entry and function name automatically.
The header is checked in, for builds that cannot read the table.
"""

from __future__ import annotations

from collections.abc import Sequence

from solvent.ml.exact.instructions import ELEMENT_OPERATORS, NUMBERS
from solvent.runtime.vm.operators_map import CODES

NAME = "operators.h"


def header() -> str:
    """Return the text of the header."""
    programs = [opcode for opcode in CODES if opcode.operation.program]
    functions = [
        f"UNARY(MAP_{opcode.name}, float, float, {opcode.name.removesuffix('_F32').lower()}_one(x))"
        for opcode in programs
    ]
    elements = [f"EACH({_number(op)}, {op})" for op in ELEMENT_OPERATORS]
    return "\n".join(
        (
            "/* Written from the operator table by the build (ml/exact/operator_header.py): do not edit. */",
            "",
            _enum("solvent_op", [_number(op) for op in NUMBERS]),
            "",
            f"/* Operators whose kernel is their function in elements.h. */\n{_list('ELEMENTS(EACH)', elements)}",
            "",
            "/* Operations of a map's line, by code. */",
            _enum("map_code", [f"MAP_{opcode.name}" for opcode in CODES]),
            "",
            f"/* Those that are functions of approximations.h. */\n{_list('PROGRAMS(UNARY)', functions)}",
            "",
        )
    )


def _number(op: str) -> str:
    return f"OP_{op.upper()}"


def _enum(name: str, members: Sequence[str]) -> str:
    return "\n".join((f"enum {name} {{", *(f"    {member}," for member in members), "};"))


def _list(name: str, lines: Sequence[str]) -> str:
    return " \\\n    ".join((f"#define {name}", *lines))

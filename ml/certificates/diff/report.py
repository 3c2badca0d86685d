"""What a comparison of two folders has found. Its sentences call the folders A and B."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from solvent.certificates.evidence import quote
from solvent.certificates.weights import MODEL_PREFIX

LISTED_NAMES = 3


class Difference(NamedTuple):
    """One thing that differs. ``where`` has the names and numbers of ``text`` that a program may want."""

    subject: str
    text: str
    where: dict[str, Any]


@dataclass
class Report:
    """Mutable.

    :ivar causes: How the trainings differ.
    :ivar results: How the folders' weights, configurations and scores differ.
    :ivar uncompared: What could not be compared, and why.
    :ivar remarks: What may help to find the reason of a cause.
    """

    causes: list[Difference] = field(default_factory=list)
    results: list[Difference] = field(default_factory=list)
    uncompared: list[str] = field(default_factory=list)
    remarks: list[str] = field(default_factory=list)

    @property
    def is_equal(self) -> bool:
        """Whether nothing differs that was compared."""
        return not self.causes and not self.results

    def add_cause(self, subject: str, text: str, **where: Any) -> None:
        """Note how the trainings differ."""
        self.causes.append(Difference(subject, text, where))

    def add_result(self, subject: str, text: str, **where: Any) -> None:
        """Note how the folders' files differ."""
        self.results.append(Difference(subject, text, where))


def show_both(in_a: object, in_b: object) -> str:
    """Format the two values of one thing."""
    return f"{in_a} in A, {in_b} in B"


def show_names(names: Sequence[str]) -> str:
    """List the first of some names from a folder, such as those of tensors."""
    listed = ", ".join(quote(name.removeprefix(MODEL_PREFIX)) for name in names[:LISTED_NAMES])
    return f"{listed} and {len(names) - LISTED_NAMES:,} more" if len(names) > LISTED_NAMES else listed


def show_scope(names: Sequence[str], total: int) -> str:
    """Return the end of a sentence about some of a ``total`` of parameters; nothing if it is about all."""
    return "" if len(names) == total else f", for {show_names(names)}"


def name_lacking(in_a: object, in_b: object) -> str:
    """Return the start of a sentence about the folders whose value is None."""
    if in_a is None and in_b is None:
        return "both folders lack"
    return "A lacks" if in_a is None else "B lacks"

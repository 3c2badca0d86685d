"""How a field of `Request` declares its command-line flag, its valid values and its line in an estimate.

Nothing here imports click: `solvent.cli.task.options` turns the declarations into flags.
"""

from __future__ import annotations

from dataclasses import dataclass, fields
from typing import Any


class Values:
    """The values that an option accepts. This base class accepts all."""

    def accepts(self, value: Any) -> bool:
        return True

    def describe(self) -> str:
        """Return the end of the sentence "it must be ..."."""
        return "any value"


class Number(Values):
    """Any float."""


class Amount(Values):
    """An amount in SOLV, as a number or as text."""


class Workers(Values):
    """Addresses of workers, or the name of a group. The flag is repeatable."""


class Switch(Values):
    """True or False. The flag takes no value."""

    def accepts(self, value: Any) -> bool:
        return isinstance(value, bool)

    def describe(self) -> str:
        return "True or False"


class Count(Values):
    """A positive integer."""

    def accepts(self, value: Any) -> bool:
        return value is None or value >= 1

    def describe(self) -> str:
        return "1 or more"


@dataclass(frozen=True)
class CountOrWord(Values):
    """A positive integer, or one word."""

    word: str

    def accepts(self, value: Any) -> bool:
        return value == self.word or (isinstance(value, int) and value >= 1)

    def describe(self) -> str:
        return f"1 or more, or {self.word!r}"


@dataclass(frozen=True)
class OneOf(Values):
    """One of a few words."""

    choices: tuple[str, ...]

    def accepts(self, value: Any) -> bool:
        return value in self.choices

    def describe(self) -> str:
        if len(self.choices) == 2:
            return " or ".join(self.choices)
        return "one of " + ", ".join(self.choices)


@dataclass(frozen=True)
class Between(Values):
    """A number within inclusive bounds. It is an integer if both bounds are."""

    minimum: float
    maximum: float
    text: str = ""
    """The bounds in a message, if their digits are hard to read."""
    applies_in_python: bool = True
    """False if only the flag has these bounds, because a released `Request` accepted other values."""

    def accepts(self, value: Any) -> bool:
        return not self.applies_in_python or self.minimum <= value <= self.maximum

    def describe(self) -> str:
        return self.text or f"{self.minimum} to {self.maximum}"


@dataclass(frozen=True)
class TaskOption:
    """The declaration of a task option, as `task_option` describes it. Its name and default are its field's."""

    values: Values
    help: str
    flag: str
    metavar: str | None
    shown_default: tuple[int, str] | None
    estimate_note: str


def task_option(
    values: Values,
    *,
    help: str,
    flag: str = "",
    metavar: str | None = None,
    shown_default: tuple[int, str] | None = None,
    estimate_note: str = "",
) -> dict[str, TaskOption]:
    """Return the ``metadata`` that makes a dataclass field a task option.

    :param values: what the flag parses, and what `Request` accepts besides the field's default.
    :param help: the flag's text in ``--help``.
    :param flag: by default the field's name with dashes, such as ``--min-speed``.
    :param shown_default: a default that only the flag has, and its text in ``--help``. It never reaches the field.
    :param estimate_note: a sentence that a task's estimate prints if the option is set, with ``{}`` for the value.
        The JSON estimate then has the value too, under the field's name.
    """
    return {"option": TaskOption(values, help, flag, metavar, shown_default, estimate_note)}


def find_options(dataclass_type: type[Any]) -> dict[str, TaskOption]:
    """Return the task options that the fields of a dataclass declare, by field name."""
    return {field.name: field.metadata["option"] for field in fields(dataclass_type) if "option" in field.metadata}

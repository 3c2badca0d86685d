"""Find the line that keeps a file from being JSON Lines. pyarrow reads the format, but does not name the cause."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from solvent.text.files import UnreadableFile, read_lines, validate_no_nul

SHOWN_CHARACTERS = 40
ONE_PER_LINE = "JSON Lines has one object per line, and nothing else"


def find_fault(path: Path) -> str | None:
    """Describe the first line that is not a JSON object, or whose value has another type than those above it.

    Returns None if no line is at fault.
    """
    first_types: dict[str, tuple[int, str]] = {}
    try:
        for number, line in enumerate(read_lines(path), 1):
            validate_no_nul(path, line)
            if fault := _check_line(line.strip(), number, first_types):
                return f"line {number:,} of {path} {fault}"
    except UnreadableFile as error:
        return str(error)
    return None


def _check_line(line: str, number: int, first_types: dict[str, tuple[int, str]]) -> str | None:
    """Describe what is wrong with one line. Adds its new columns to ``first_types``, with line number and type."""
    if not line:
        return None
    if line.startswith(("```", "~~~")):
        return f"is a Markdown code fence: remove it. {ONE_PER_LINE}"
    if line.startswith(("#", "//", "/*")):
        return f"is a comment: remove it. {ONE_PER_LINE}"
    if line.startswith("["):
        return f"starts a JSON array. {ONE_PER_LINE}: pandas writes that with to_json(orient='records', lines=True)"
    try:
        row = json.loads(line)
    except json.JSONDecodeError as error:
        return _describe_syntax_error(line, error)
    except (RecursionError, ValueError):
        return "is nested too deeply, or has a number with too many digits"
    if not isinstance(row, dict):
        return f"is not an object: {line[:SHOWN_CHARACTERS]!r}. {ONE_PER_LINE}"
    for name, value in row.items():
        if value is None:
            continue
        value_type = _name_type(value)
        first_line, first_type = first_types.setdefault(name, (number, value_type))
        if value_type != first_type:
            advice = "write numbers without quotes" if {value_type, first_type} == {"a number", "text"} else "use one"
            return (
                f"has {value_type} in {name!r} ({json.dumps(value)[:SHOWN_CHARACTERS]}), but line {first_line:,} has "
                f"{first_type} there. A column needs one type: {advice}"
            )
    return None


def _describe_syntax_error(line: str, error: json.JSONDecodeError) -> str:
    rest = line[error.pos :]
    if rest.startswith(("#", "//", "/*")):
        return f"has a comment at column {error.colno}: remove it. {ONE_PER_LINE}"
    if rest == ",":
        return f"ends with a comma: remove it. {ONE_PER_LINE}"
    if not rest:
        return f"ends in the middle of an object. {ONE_PER_LINE}"
    return f"is not valid JSON at column {error.colno}, from {rest[:SHOWN_CHARACTERS]!r}: {error.msg}"


def _name_type(value: Any) -> str:
    if isinstance(value, bool):
        return "a Boolean"
    if isinstance(value, int | float):
        return "a number"
    if isinstance(value, str):
        return "text"
    return "a list" if isinstance(value, list) else "an object"

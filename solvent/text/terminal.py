"""Print text that somebody else may have written, such as a task's name or a node's error, so that it stays text.

Control characters are shown as JSON writes them, for example ``\\n`` and ``\\u001b``. So the text cannot move the
cursor, start a line of its own, or reorder what follows it.
"""

from __future__ import annotations

import json
import logging
import re
from typing import IO, Any

_CONTROL_CHARACTER = re.compile(
    r"["
    r"\x00-\x1f\x7f-\x9f"  # C0, DEL and C1
    r"\u2028\u2029"  # line and paragraph separators
    r"\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069"  # bidirectional marks, embeddings, overrides and isolates
    r"\ud800-\udfff"  # lone surrogates, which a stream may write as any byte
    r"]"
)
_SHORT_ESCAPES = {"\n": r"\n", "\r": r"\r", "\t": r"\t"}
CONTINUATION = "  | "
"""Starts every line of a message after the first."""
LINE_WIDTH = 120
_BREAKS = tuple(map(re.compile, (r"(?<=\.) (?=[A-Z`])", "(?<=;) ", "(?<=:) ", "(?<=,) ")))
"""Where a long line is broken, the best first: after a sentence, a semicolon, a colon or a comma."""
_SHORTEST_CLAUSE = 40
_FINAL_COMMAND = re.compile(r"(?<=: )solvent [a-z].*")


def printable(text: str) -> str:
    """Return ``text`` as one line, with each control character replaced by its escape sequence."""
    return _CONTROL_CHARACTER.sub(_escape, text)


def _escape(match: re.Match[str]) -> str:
    character = match.group()
    return _SHORT_ESCAPES.get(character, f"\\u{ord(character):04x}")


def printable_message(message: str) -> str:
    """Return an error or a log message that may have several lines, such as a traceback.

    The later lines are marked with `CONTINUATION`, so that none can pass for other output.
    """
    return f"\n{CONTINUATION}".join(map(printable, message.split("\n")))


def printable_document(document: str) -> str:
    """Return a document, such as JSON or CSV, with its line breaks but no other control character."""
    return "\n".join(map(printable, document.split("\n")))


def printable_json(value: Any, indent: int | None = None) -> str:
    """Return JSON that decodes to ``value``, with every control character escaped and other Unicode readable."""
    return printable_document(json.dumps(value, indent=indent, ensure_ascii=False))


def get_logger(name: str) -> logging.Logger:
    """Return a logger whose messages are `printable`, whichever handler the program that uses the SDK has installed."""
    logger = logging.getLogger(name)
    logger.addFilter(_make_record_printable)
    return logger


def _make_record_printable(record: logging.LogRecord) -> bool:
    record.msg = printable(record.getMessage())
    record.args = ()
    return True


def break_lines(text: str) -> list[str]:
    """Break prose into lines of `LINE_WIDTH` at its punctuation. A command at its end stays whole, to be copied.

    The lines after the first are indented, so that none can pass for other output.
    """
    if len(text) > LINE_WIDTH and (command := _FINAL_COMMAND.search(text)):
        return [*break_lines(text[: command.start() - 1]), f"  {command.group()}"]
    lines = []
    while len(text) > LINE_WIDTH and (position := _find_break(text)):
        lines.append(text[:position])
        text = f"  {text[position + 1 :]}"
    return [*lines, text]


def _find_break(text: str) -> int | None:
    """Return the best space at which to end a line, or else the first that makes it too long."""
    spaces = [[match.start() for match in pattern.finditer(text, _SHORTEST_CLAUSE)] for pattern in _BREAKS]
    for positions in spaces:
        if fitting := [position for position in positions if position <= LINE_WIDTH]:
            return fitting[-1]
    return min((positions[0] for positions in spaces if positions), default=None)


def print_line(text: str, file: IO[str] | None = None, is_prose: bool = True) -> None:
    """Print ``text``, on stdout by default. It stays one line, unless it ``is_prose`` that `break_lines` divides."""
    line = printable(text)
    print(*(break_lines(line) if is_prose else [line]), sep="\n", file=file, flush=True)

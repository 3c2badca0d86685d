"""Read users' text files: keys, passwords, configurations, genesis files and tables.

The encoding is UTF-8, unless a byte order mark names UTF-16 or UTF-32, as in files that PowerShell writes.
"""

from __future__ import annotations

import io
import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from solvent.runtime.errors import SolventError

BYTE_ORDER_MARK = "\ufeff"
Opener = Callable[[Path, str], Any]
"""A function such as `open` or `gzip.open`."""


class UnreadableFile(SolventError):
    """A file is missing, not accessible, or not text. The message names the file, and never quotes its content."""

    def __init__(self, message: str, is_missing: bool = False) -> None:
        super().__init__(message)
        self.is_missing = is_missing


@contextmanager
def _open_text(path: Path, opener: Opener, newline: str | None) -> Iterator[io.TextIOWrapper]:
    try:
        with opener(path, "rb") as file:
            encoding = json.detect_encoding(file.peek(4))
            is_guess = encoding.endswith(("-be", "-le"))  # it names a byte order only if there is no mark
            with io.TextIOWrapper(file, "utf-8" if is_guess else encoding, newline=newline) as text:
                yield text
    except (OSError, EOFError) as error:
        cause = getattr(error, "strerror", None) or error
        raise UnreadableFile(f"cannot read {path}: {cause}", isinstance(error, FileNotFoundError)) from None


def read_encoding(path: Path, opener: Opener = open) -> str:
    """Return the name of the codec that `read_lines` uses for a file. Raises `UnreadableFile`."""
    with _open_text(path, opener, None) as text:
        return text.encoding


def read_lines(path: Path, opener: Opener = open, newline: str | None = None) -> Iterator[str]:
    """Yield a file's lines, without its byte order mark.

    :param newline: As in `open`. By default, every line ending becomes ``\\n``.
    :raises UnreadableFile: The file cannot be read or decoded.
    """
    lines_read = 0
    try:
        with _open_text(path, opener, newline) as text:
            for line in text:
                lines_read += 1
                yield line
    except UnicodeDecodeError as error:
        # The error is about the chunk that follows the lines which were read.
        number = lines_read + 1 + error.object[: error.start].decode(error.encoding, "replace").count("\n")
        raise UnreadableFile(
            f"line {number:,} of {path} is not {error.encoding.upper()} text; save the file as UTF-8"
        ) from None


def validate_no_nul(path: Path, text: str) -> None:
    """Raise `UnreadableFile` if some of a file's text has NUL characters, which show that it is not UTF-8."""
    if "\0" in text:
        raise UnreadableFile(f"{path} is binary, or UTF-16 without a byte order mark; save it as UTF-8 text")


def read_text_file(path: Path, allow_nul: bool = False) -> str:
    """Return the whole text that `read_lines` yields. Raises `UnreadableFile`, also as `validate_no_nul` does."""
    text = "".join(read_lines(path))
    if not allow_nul:
        validate_no_nul(path, text)
    return text

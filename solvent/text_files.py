"""Read the small files that people write or copy by hand: keys, passwords, configurations and genesis files."""

from __future__ import annotations

import codecs
from pathlib import Path

from solvent.runtime.errors import SolventError

BYTE_ORDER_MARK = "\ufeff"
_ENCODING_OF_MARK = {
    codecs.BOM_UTF32_LE: "UTF-32-LE",  # before UTF-16-LE, whose mark it starts with
    codecs.BOM_UTF32_BE: "UTF-32-BE",
    codecs.BOM_UTF16_LE: "UTF-16-LE",
    codecs.BOM_UTF16_BE: "UTF-16-BE",
}


class UnreadableFile(SolventError):
    """A file is missing, not accessible, or not text. The message names the file, and never quotes its content."""

    def __init__(self, message: str, is_missing: bool = False) -> None:
        super().__init__(message)
        self.is_missing = is_missing


def read_text_file(path: Path, allow_nul: bool = False) -> str:
    """Return a file's text without its byte order mark, and with ``\\n`` for every line ending.

    The encoding is UTF-8, unless a byte order mark names UTF-16 or UTF-32, as in files that PowerShell writes.

    :param allow_nul: Accept NUL characters, which otherwise show that the encoding is another one.
    :raises UnreadableFile: The file cannot be read or decoded.
    """
    try:
        content = path.read_bytes()
    except OSError as error:
        raise UnreadableFile(f"cannot read {path}: {error.strerror}", isinstance(error, FileNotFoundError)) from None
    encoding = next((name for mark, name in _ENCODING_OF_MARK.items() if content.startswith(mark)), "UTF-8")
    try:
        text = content.decode(encoding)
    except UnicodeDecodeError as error:
        line = content[: error.start].decode(encoding).count("\n") + 1
        raise UnreadableFile(f"line {line} of {path} is not {encoding} text; save the file as UTF-8") from None
    if "\0" in text and not allow_nul:
        raise UnreadableFile(f"{path} is binary, or UTF-16 without a byte order mark; save it as UTF-8 text")
    return text.removeprefix(BYTE_ORDER_MARK).replace("\r\n", "\n").replace("\r", "\n")

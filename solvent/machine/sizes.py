"""Sizes of memory and disk: parsing texts such as ``20GiB``, ``2 GB`` and ``1.5g``, and measuring folders."""

from __future__ import annotations

import os
import re
from fractions import Fraction
from pathlib import Path

from solvent.runtime.errors import SolventError

_PREFIXES = "kmgtp"
_SIZE = re.compile(rf"(?P<number>(\d{{0,20}}\.)?\d{{1,20}})\s*(?P<unit>b|[{_PREFIXES}]i?b?)?")


class InvalidSize(SolventError):
    """A text is not a size."""


def parse_size(text: str, default_unit: int | None = None) -> int:
    """Return the bytes of a size, rounded down.

    ``GB`` is 10⁹ bytes. ``GiB``, ``Gi`` and a lone ``G``, as in Docker and systemd, are 2³⁰. Case does not matter.

    :param default_unit: The bytes that a number without a unit counts in. If None, only 0 may lack a unit.
    :raises InvalidSize: The text is no size.
    """
    size = _SIZE.fullmatch(text.strip().lower())
    if size is None:
        raise InvalidSize(f"{text!r} is not a size such as 20GiB, 1.5 GB or 500m")
    number = Fraction(size["number"])
    if size["unit"]:
        return int(number * _bytes_of_unit(size["unit"]))
    if default_unit is None and number != 0:
        raise InvalidSize(f"{text!r} is not a size: add a unit, as in {size['number']}GiB or {size['number']}B")
    return int(number * (default_unit or 1))


def format_size(size: int) -> str:
    """Return a size in decimal units, such as ``1.3 GB``."""
    for unit in ("TB", "GB", "MB", "kB"):
        unit_bytes = _bytes_of_unit(unit.lower())
        if size >= unit_bytes:
            return f"{size / unit_bytes:,.1f} {unit}"
    return f"{size} B"


def _bytes_of_unit(unit: str) -> int:
    if unit == "b":
        return 1
    base: int = 1000 if unit[1:] == "b" else 1024
    return int(base ** (_PREFIXES.index(unit[0]) + 1))


def measure_size(path: Path) -> int:
    """Return the bytes of a file, or of all files below a folder. A link to a file counts with its own size.

    A missing path counts as 0, as does a file that another process renames or deletes meanwhile.
    """
    if not path.is_dir():
        return _measure_file(path)
    return sum(measure_files(path))


def measure_files(folder: Path) -> list[int]:
    """Return the bytes of each file below a folder, counted as in `measure_size`."""
    return [_measure_file(Path(parent, name)) for parent, _, names in os.walk(folder) for name in names]


def _measure_file(path: Path) -> int:
    try:
        return path.lstat().st_size
    except (FileNotFoundError, NotADirectoryError):
        return 0

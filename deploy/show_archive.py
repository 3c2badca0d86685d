#!/usr/bin/env python3
"""Print the files of a sealed runtime: ``python3 deploy/show_archive.py runtime/releases/v4.zip``.

Git shows and compares archives as source after this command:

    git config diff.sealed.textconv "python3 deploy/show_archive.py"
"""

from __future__ import annotations

import re
import sys
import zlib
from collections.abc import Iterator
from zipfile import BadZipFile, ZipFile


def render(archive: ZipFile) -> Iterator[str]:
    """Yield each file's path and lines. The archive's own version reads ``vN``, so that versions can be compared."""
    entries = sorted(archive.infolist(), key=lambda entry: entry.filename)
    version = re.escape(entries[0].filename.partition("/")[0]) if entries else ""
    for entry in entries:
        yield re.sub(rf"^{version}/", "vN/", entry.filename)
        source = archive.read(entry).decode("utf-8", "backslashreplace")
        source = re.sub(rf"\bsolvent\.runtime\.releases\.{version}\b", "solvent.runtime.releases.vN", source)
        # Git heads each hunk with the last line that is not indented, which is then the file's path.
        for line in source.split("\n"):
            yield f"    {line}" if line else ""


def escape(line: str) -> str:
    """Spell out control characters, which could hide code from a reader."""
    return "".join(character if character.isprintable() else ascii(character)[1:-1] for character in line)


def main(path: str) -> None:
    try:
        with ZipFile(path) as archive:
            text = "".join(f"{escape(line)}\n" for line in render(archive))
    except (OSError, BadZipFile, zlib.error) as error:
        sys.exit(f"cannot read the archive {path}: {error}")
    sys.stdout.buffer.write(text.encode())


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(sys.argv[1])

"""Unpacking the tests' own tar archives on every supported Python."""

import tarfile
from collections.abc import Collection
from pathlib import Path


def extract_tar(archive: Path, folder: Path, names: Collection[str] | None = None) -> None:
    """Unpack an archive, or only its files with these last ``names``."""
    with tarfile.open(archive) as files:
        # Debian 12's Python 3.11.2 has no filters, and from 3.12 on their absence is a warning.
        files.extraction_filter = getattr(tarfile, "data_filter", None)
        files.extractall(folder, (member for member in files if names is None or Path(member.name).name in names))

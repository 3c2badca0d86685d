"""Import a sealed runtime from its archive, with a bytecode cache.

Archives hold sources, which every Python version can read, and `zipimport` would compile them in every process. So the
first process checks an archive against its digest, compiles it and stores the result in the user's cache folder. If
that folder cannot be written, each process compiles for itself.
"""

from __future__ import annotations

import marshal
import os
import sys
from collections.abc import Mapping
from contextlib import suppress
from functools import lru_cache
from hashlib import blake2b
from importlib import import_module
from importlib.util import MAGIC_NUMBER
from pathlib import Path
from tempfile import NamedTemporaryFile
from types import CodeType, ModuleType
from zipfile import BadZipFile, ZipFile
from zipimport import zipimporter
from zlib import error as DeflateError

from solvent.runtime.errors import SolventError
from solvent.runtime.releases import DIGESTS

FOLDER = Path(__file__).parent
CHECKSUM_BYTES = 32


class DamagedRuntime(SolventError):
    """The archive of a sealed runtime is missing, or does not hold what was sealed."""


def import_sealed(version: int, name: str) -> ModuleType:
    """Import a module of a sealed runtime, such as ``pallets.tasks``. Raises `DamagedRuntime`."""
    _install_importers(version)
    return import_module(f"{__package__}.v{version}.{name}")


def read_archive(version: int) -> dict[str, str]:
    """Return the sources of a sealed runtime by their paths in the archive. Raises `DamagedRuntime`."""
    path = archive_path(version)
    try:
        with ZipFile(path) as archive:
            sources = {name: archive.read(name).decode() for name in archive.namelist()}
    except (OSError, BadZipFile, DeflateError, UnicodeDecodeError) as error:
        raise DamagedRuntime(f"cannot read the sealed runtime {path} ({error}): reinstall Solvent") from None
    if digest_of(sources) != DIGESTS[version]:
        raise DamagedRuntime(f"{path} is not runtime version {version} as it was sealed: reinstall Solvent")
    return sources


def archive_path(version: int) -> Path:
    """Return the archive of a runtime version."""
    return FOLDER / f"v{version}.zip"


def digest_of(sources: Mapping[str, str]) -> str:
    """Return the digest that identifies sources, however they are packed."""
    digest = blake2b(digest_size=32)
    for name, text in sorted(sources.items()):
        digest.update(f"{name} {len(text)}\n{text}".encode())
    return digest.hexdigest()


class _CompiledImporter(zipimporter):
    """A `zipimporter` that takes its code from what is compiled already."""

    def __init__(self, path: str, compiled: Mapping[str, CodeType]) -> None:
        super().__init__(path)
        self._compiled = compiled

    def get_code(self, fullname: str) -> CodeType:
        stem = self.prefix + fullname.rpartition(".")[2]
        return self._compiled[f"{stem}/__init__.py" if self.is_package(fullname) else f"{stem}.py"]

    def get_filename(self, fullname: str) -> str:
        return self.get_code(fullname).co_filename  # the inherited method compiles the module to find it


@lru_cache(maxsize=64)
def _install_importers(version: int) -> None:
    compiled = load_bytecode(version)
    for folder in {"", *(name.rpartition("/")[0] for name in compiled)}:
        path = str(archive_path(version) / folder)
        sys.path_importer_cache[path] = _CompiledImporter(path, compiled)


def load_bytecode(version: int) -> dict[str, CodeType]:
    """Return the code of each file of a sealed runtime, from the cache if it is intact. Raises `DamagedRuntime`."""
    compiled: dict[str, CodeType]
    with suppress(OSError):
        stored = _cache_path(version).read_bytes()
        if stored[:CHECKSUM_BYTES] == _checksum(stored[CHECKSUM_BYTES:]):
            compiled = marshal.loads(stored[CHECKSUM_BYTES:])
            return compiled
    compiled = {
        name: compile(text, f"{archive_path(version)}/{name}", "exec", dont_inherit=True)
        for name, text in read_archive(version).items()
    }
    with suppress(OSError):
        path, data = _cache_path(version), marshal.dumps(compiled)
        path.parent.mkdir(parents=True, exist_ok=True)
        with NamedTemporaryFile(dir=path.parent, delete=False) as file:
            file.write(_checksum(data) + data)
        Path(file.name).replace(path)
    return compiled


def _cache_path(version: int) -> Path:
    """The name covers all that the bytecode depends on: the archive, its location (for tracebacks), and Python."""
    path = archive_path(version)
    key = _checksum(repr((DIGESTS[version], str(path), MAGIC_NUMBER, sys.flags.optimize)).encode() + path.read_bytes())
    home = Path(os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache"))  # noqa: PTH111
    if not home.is_absolute():
        raise FileNotFoundError(home)  # this user has no home folder
    return home / "solvent" / "runtimes" / f"v{version}-{key.hex()[:16]}.bytecode"


def _checksum(data: bytes) -> bytes:
    return blake2b(data, digest_size=CHECKSUM_BYTES).digest()

"""The site's folder ``engine``: its JavaScript, and the three archives that ``python.js`` downloads."""

from __future__ import annotations

import gzip
import shutil
import tarfile
from collections.abc import Collection, Mapping
from io import BytesIO
from pathlib import Path
from zipfile import ZipFile, ZipInfo

from web.builder.bytecode import compile_modules
from web.builder.kernels import build_kernels
from web.builder.packages import LIBSODIUM, PYODIDE, WHEELS, fetch_npm_package, fetch_wheel
from web.builder.tools import ROOT, WEB

SOURCE_PATTERNS = (
    "runtime/**/*.py",
    "cli/__init__.py",
    "cli/verification.py",
    "ml/*.py",
    "ml/certificates/*.py",
    "ml/exact/**/*.py",
    "ml/exact/csrc/*.[ch]",
    "ml/training/**/*.py",
)
"""What verifying and replaying need of the source folders, besides the SDK."""
UNUSED_FOLDERS = ("tests", "testing", "f2py", "include", "_examples")
UNUSED_SUFFIXES = (".pyi", ".pxd", ".a")


def add_engine(site: Path, cache: Path) -> None:
    """Write ``site/engine``."""
    engine = site / "engine"
    shutil.copytree(WEB / "engine", engine)
    pyodide = fetch_npm_package(PYODIDE, cache)
    sodium = fetch_npm_package(LIBSODIUM, cache)
    # Some servers give .mjs a MIME type that browsers refuse for a module.
    vendor = engine / "vendor"
    vendor.mkdir()
    shutil.copyfile(pyodide / "pyodide.mjs", vendor / "pyodide.js")
    shutil.copyfile(pyodide / "pyodide.asm.mjs", vendor / "pyodide.asm.js")
    shutil.copyfile(sodium / "dist/modules-sumo-esm/libsodium-sumo.mjs", vendor / "libsodium.js")
    write_archive(engine / "python.bin", _collect_interpreter(pyodide, cache))
    write_archive(engine / "libraries.bin", compile_modules(_collect_libraries(cache), cache))
    write_archive(engine / "solvent.bin", compile_modules(_collect_solvent(cache), cache))


def write_archive(path: Path, files: Mapping[str, bytes]) -> None:
    """Write a tar.gz without timestamps. Its name must not end in .gz, or some servers make the browser unpack it."""
    with (
        gzip.GzipFile(path, "wb", compresslevel=6, mtime=0) as compressed,
        tarfile.open(fileobj=compressed, mode="w", format=tarfile.USTAR_FORMAT) as archive,
    ):
        for name, content in sorted(files.items()):
            member = tarfile.TarInfo(name)
            member.size = len(content)
            archive.addfile(member, BytesIO(content))


def _collect_interpreter(pyodide: Path, cache: Path) -> dict[str, bytes]:
    with ZipFile(pyodide / "python_stdlib.zip") as original:
        sources = {name: original.read(name) for name in original.namelist()}
    standard_library = BytesIO()
    with ZipFile(standard_library, "w") as compiled:
        for name, content in compile_modules(sources, cache).items():
            compiled.writestr(ZipInfo(name), content)
    files = _read_files(pyodide, ("pyodide.asm.wasm", "pyodide-lock.json"))
    return files | {"python_stdlib.zip": standard_library.getvalue()}


def _collect_libraries(cache: Path) -> dict[str, bytes]:
    return {
        name: content
        for wheel in WHEELS
        for name, content in _read_files(fetch_wheel(wheel, cache), ["**/*"]).items()
        if not name.endswith(UNUSED_SUFFIXES) and set(name.split("/")).isdisjoint(UNUSED_FOLDERS)
    }


def _collect_solvent(cache: Path) -> dict[str, bytes]:
    files = _read_files(ROOT, ["solvent/**/*.py"])  # ** follows no symbolic link
    files |= {f"solvent/{name}": content for name, content in _read_files(ROOT, SOURCE_PATTERNS).items()}
    files |= _read_files(ROOT, ("web/__init__.py", "web/python/*.py", "web/adapters/*.py"))
    files |= _read_files(WEB / "adapters", ["nacl/*.py"])
    files["solvent/ml/exact/_kernels.py"] = files.pop("web/adapters/kernels.py")
    files["solvent/ml/exact/kernels.wasm"] = build_kernels(cache)
    return files


def _read_files(folder: Path, patterns: Collection[str]) -> dict[str, bytes]:
    paths = (path for pattern in patterns for path in folder.glob(pattern) if path.is_file())
    return {path.relative_to(folder).as_posix(): path.read_bytes() for path in paths}

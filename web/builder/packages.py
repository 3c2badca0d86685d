"""The third-party packages of the page, pinned by version and SHA-256, and fetched with npm and pip."""

from __future__ import annotations

import hashlib
import shutil
import sys
import tarfile
from pathlib import Path
from typing import NamedTuple

from web.builder.tools import BuildError, make_once, run_tool

PYTHON_VERSION = "3.14"
PLATFORM = "pyemscripten_2026_0_wasm32"
"""The Python and the wheel tag of `PYODIDE`."""
PIP_DOWNLOAD = (sys.executable, "-m", "pip", "download", "--no-deps", "--only-binary", ":all:")


class Package(NamedTuple):
    """A release, and the digest of its archive."""

    name: str
    version: str
    sha256: str


PYODIDE = Package("pyodide", "314.0.8", "9a52704e0ae5b07aaacb8e4fed9f1658e8024694a078695ea45ac79dee4cefcb")
LIBSODIUM = Package("libsodium-sumo", "0.8.4", "c51e7573c7b048acd07ec7b8677640208e9c00e0ab11416d3895bf6e299e5f7e")
WHEELS = (
    Package("numpy", "2.6.0", "25d2d483a1f15de63ea4a840f2ba0995bcf6e752a51394d67d3460632022a7fc"),
    Package("msgspec", "0.23.0", "1836f50ad87e7c56600b648a1b75c3bbcce62835cb1f489435fc5fee8d068831"),
    # `solvent.certificates` imports the client, which needs these. The page never connects to a node.
    Package("cachetools", "8.0.5", "bfde872a3964b249d4d8ff61a426010e44b2fa95c1984685831f84ceb678dca6"),
    Package("httpx", "0.28.1", "d909fcccc110f8c7faf814ca82a9a4d816bc5a6dbfea25d6591d6985b8ba59ad"),
    Package("idna", "3.20", "ab7ae7122974553370f0bdb919e1a960b2cd1bc1ef0276416d896db81c14582c"),
    Package("mnemonic", "0.21", "72dc9de16ec5ef47287237b9b6943da11647a03fe7cf1f139fc3d7c4a7439288"),
)


def fetch_npm_package(package: Package, cache: Path) -> Path:
    """Return the folder of an npm package. None of its scripts is run."""

    def fill(folder: Path) -> None:
        run_tool("npm", "pack", "--ignore-scripts", f"{package.name}@{package.version}", folder=folder)
        with tarfile.open(find_download(package, folder)) as archive:
            archive.extraction_filter = getattr(tarfile, "data_filter", None)  # new in Python 3.11.4
            archive.extractall(folder)

    return make_once(cache / f"{package.name}-{package.sha256[:16]}", fill) / "package"


def fetch_wheel(package: Package, cache: Path) -> Path:
    """Return the folder of an unpacked wheel for Pyodide."""

    def fill(folder: Path) -> None:
        target = ("--platform", PLATFORM, "--python-version", PYTHON_VERSION)
        run_tool(*PIP_DOWNLOAD, *target, f"{package.name}=={package.version}", folder=folder)
        shutil.unpack_archive(find_download(package, folder), folder / "package", "zip")

    return make_once(cache / f"{package.name}-{package.sha256[:16]}", fill) / "package"


def find_download(package: Package, folder: Path) -> Path:
    """Return a folder's only file. Raises `BuildError` unless it is the pinned archive."""
    (archive,) = folder.iterdir()
    digest = hashlib.sha256(archive.read_bytes()).hexdigest()
    if digest != package.sha256:
        raise BuildError(f"{archive.name} has the SHA-256 {digest}, but {package.sha256} is pinned")
    return archive

"""Readers' installations in other Pythons from conda-forge: Windows' under Wine, and 3.14 without a compiler."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.support.checkouts import build, copy_checkout


class Reader(NamedTuple):
    """A Python, and the folder and environment in which it runs."""

    python: list[str]
    folder: Path
    environment: dict[str, str]

    @property
    def is_windows(self) -> bool:
        return self.python[0] == "wine"

    def run(self, *arguments: object, code: int = 0) -> subprocess.CompletedProcess[str]:
        done = subprocess.run(
            [*self.python, "-P", *map(str, arguments)],
            cwd=self.folder,
            env=self.environment,
            input="",
            capture_output=True,
            encoding="utf-8",
            errors="replace",
            check=False,
        )
        assert done.returncode == code, done.stdout[-3000:] + done.stderr[-3000:]
        return done

    def solvent(self, *arguments: object, code: int = 0) -> subprocess.CompletedProcess[str]:
        return self.run("-m", "solvent.cli.main", *arguments, code=code)

    def install(self, source: str) -> Reader:
        """Install a clone or a wheel in this folder with the extra of readers, and with no dependency from source."""
        self.run("-m", "pip", "install", "--no-compile", "--only-binary", ":all:", f"./{source}[replay]")
        return self


def create_python(prefix: Path, *specification: str) -> None:
    conda = shutil.which("micromamba") or "conda"
    command = [conda, "create", "--quiet", "--yes", "--prefix", str(prefix), "--channel", "conda-forge"]
    subprocess.run([*command, *specification], check=True)


def build_environment(**settings: str) -> dict[str, str]:
    inherited = {name: value for name, value in os.environ.items() if not name.startswith(("PYTHON", "XDG_"))}
    return inherited | settings


@pytest.fixture(scope="session")
def windows(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Reader]:
    folder = tmp_path_factory.mktemp("windows")
    # Setuptools cannot build there: Wine 8 lacks CopyFile2.
    wheel = build(copy_checkout(folder / "clone", has_links=False), "build_wheel", folder)
    create_python(folder / "python", "--platform", "win-64", "python=3.14", "pip")
    environment = build_environment(
        WINEPREFIX=str(folder / "wine"),
        WINEDEBUG="-all",
        # NumPy needs Microsoft's C library, which comes with Python. Wine's WMI crashes; the rest open dialogs.
        WINEDLLOVERRIDES="ucrtbase=n,b;wbemprox,mscoree,mshtml,winedbg.exe,winemenubuilder.exe=",
        LC_ALL="C.UTF-8",
    )
    subprocess.run(["wine", "winecfg", "-v", "win10"], env=environment, check=True)
    try:
        yield Reader(["wine", str(folder / "python/python.exe")], folder, environment).install(wheel.name)
    finally:
        subprocess.run(["wineserver", "--wait"], env=environment, check=True)
        shutil.rmtree(folder)


@pytest.fixture(scope="session")
def newest_python(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Reader]:
    folder = tmp_path_factory.mktemp("newest")
    create_python(folder / "python", "python=3.14", "pip", "uv")
    copy_checkout(folder / "clone", has_links=False)
    environment = build_environment(CC="no-such-compiler", XDG_DATA_HOME=str(folder), XDG_CACHE_HOME=str(folder))
    yield Reader([str(folder / "python/bin/python")], folder, environment).install("clone")
    shutil.rmtree(folder)


@pytest.fixture(params=["windows", "newest_python"])
def reader(request: pytest.FixtureRequest) -> Reader:
    return request.getfixturevalue(request.param)

"""Build script for the list of packages, the C extensions and an editable installation. The rest is in pyproject.toml.

Both extensions, the training kernels and batched hashing, are optional. Without a C compiler, Solvent computes the same
bits with NumPy, much more slowly (``solvent.ml.exact.devices`` warns of that). SOLVENT_WITHOUT_KERNELS=1 leaves them
out on purpose, for a wheel that any platform can install. So does Windows: they need GNU C and POSIX threads.
"""

from __future__ import annotations

import os
import shutil
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from setuptools import Command, Extension, find_namespace_packages, setup
from setuptools.command.build import build
from setuptools.command.build_ext import build_ext

ADVICE = (
    "solvent.ml.exact._kernels or solvent.runtime._blake2b was not compiled: workers of this installation compute with "
    "NumPy, or hash with Python, the same bits, far more slowly. "
    "Install a C compiler (gcc or clang) and run the same pip install command again."
)
LINKED = ("bench", "chain", "cli", "examples", "ml", "node", "p2p", "rpc", "runtime")
"""The folders beside ``solvent`` that symbolic links in it make its subpackages."""
HAS_LINKS = Path("solvent/ml").is_dir()
"""Git for Windows checks a link out as a text file."""
SOURCES = "solvent/" if HAS_LINKS else ""


def locate_packages() -> dict[str, Any]:
    """Return the arguments of `setup` that list the packages, and their folders where no link leads to them."""
    packages = find_namespace_packages(include=["solvent", "solvent.*"])
    if HAS_LINKS:
        return {"packages": packages}
    folders = {f"solvent.{folder}": folder for folder in LINKED}
    for package, folder in folders.items():
        packages += [package, *(f"{package}.{name}" for name in find_namespace_packages(folder))]
    return {"packages": packages, "package_dir": folders}


class BuildKernels(build_ext):
    """Builds the optional extensions and says in one sentence what follows when it cannot."""

    def run(self) -> None:
        super().run()
        if not all(path.exists() for path in self._outputs()):
            self.warn(ADVICE)

    def build_extensions(self) -> None:
        """Compile the sources in parallel, and without the debug information that Python's own flags ask for: it takes
        a third of the time. ``build_ext --debug`` keeps it."""
        compile_serially = self.compiler.compile

        def compile_in_parallel(sources: list[str], **options: Any) -> list[str]:
            # Three sources take most of the time. With only two threads, the third would end long after the others.
            with ThreadPoolExecutor((os.cpu_count() or 1) + 1) as threads:
                return list(threads.map(lambda source: compile_serially([source], **options)[0], sources))

        self.compiler.compile = compile_in_parallel
        for extension in self.extensions:
            extension.extra_compile_args += [] if self.debug else ["-g0"]
        super().build_extensions()

    def _outputs(self) -> list[Path]:
        return [Path(self.get_ext_fullpath(extension.name)) for extension in self.extensions]


class LinkEditable(Command):
    """Puts an editable installation on Python's path."""

    def initialize_options(self) -> None:
        self.editable_mode = False

    def finalize_options(self) -> None:
        """There are no options."""

    def run(self) -> None:
        if self.editable_mode and Path("solvent/ml").is_symlink():  # a clone without links may be unable to make one
            site = Path(self.get_finalized_command("install").install_lib)  # an editable wheel is packed from there
            (site / "solvent-editable.pth").write_bytes(os.fsencode(self._link_package()))

    def _link_package(self) -> Path:
        """Return a folder that holds only a link to the package.

        Setuptools installs an import hook, which type checkers do not run, and which any folder named ``solvent``
        beside a script hides. The clone itself must stay off the path, or every program would find its ``tests``.
        """
        link = Path(".editable/solvent").absolute()
        link.parent.mkdir(exist_ok=True)
        if not link.is_symlink():
            link.symlink_to("../solvent", target_is_directory=True)
        return link.parent


class Build(build):
    sub_commands = [*build.sub_commands, ("link_editable", None)]

    def run(self) -> None:
        """Build into an empty folder. Setuptools packs all that is in it, also files that ``git pull`` has deleted."""
        if Path(self.build_lib).parent == Path(self.build_base):  # not a folder that the user has named
            shutil.rmtree(self.build_lib, ignore_errors=True)
        super().run()


COMMANDS = {"build": Build, "build_ext": BuildKernels, "link_editable": LinkEditable}
HASHES = Extension(
    "solvent.runtime._blake2b",
    sources=[f"{SOURCES}runtime/blake2b.c"],
    depends=[f"{SOURCES}runtime/blake2b.h"],
    define_macros=[("Py_LIMITED_API", "0x030b0000")],
    extra_compile_args=["-O3"],
    py_limited_api=True,
    optional=True,
)

if os.environ.get("SOLVENT_WITHOUT_KERNELS") == "1" or sys.platform == "win32":
    setup(**locate_packages(), cmdclass=COMMANDS)
else:
    setup(
        **locate_packages(),
        cffi_modules=[f"{SOURCES}ml/exact/kernel_build.py:build"],
        ext_modules=[HASHES],
        cmdclass=COMMANDS,
        options={"bdist_wheel": {"py_limited_api": "cp311"}},
    )

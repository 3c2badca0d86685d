"""The site's ``licenses.txt``."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

from web.builder.packages import LIBSODIUM, PYODIDE, PYTHON_VERSION, WHEELS, fetch_npm_package, fetch_wheel
from web.builder.tools import ROOT, BuildError

LICENSE_NAME = re.compile("LICEN[CS]E|COPYING|NOTICE", re.IGNORECASE)
PYODIDE_NOTICE = f"""\
Pyodide is under the Mozilla Public License 2.0: https://mozilla.org/MPL/2.0/
Its source is at https://github.com/pyodide/pyodide. The only change here is that Python files are compiled to bytecode.

It contains Python, copyright the Python Software Foundation. The licenses of Python and of the software in it are at
https://docs.python.org/{PYTHON_VERSION}/license.html

It also contains the runtime of Emscripten, with musl, under the MIT license:
https://github.com/emscripten-core/emscripten/blob/main/LICENSE
"""
"""Pyodide's package has no license file."""


def add_licenses(site: Path, cache: Path) -> None:
    """Write the licenses of all that the site contains into one file."""
    sections = (f"{title}\n{'=' * len(title)}\n\n{text.strip()}\n" for title, text in _list_licenses(cache))
    (site / "licenses.txt").write_text("\n\n".join(sections), "utf-8")


def _list_licenses(cache: Path) -> Iterator[tuple[str, str]]:
    yield "Solvent", (ROOT / "LICENSE").read_text("utf-8")
    yield "The example's rows", (ROOT / "ml" / "training" / "digits" / "NOTICE").read_text("utf-8")
    yield f"{PYODIDE.name} {PYODIDE.version}", PYODIDE_NOTICE
    folders = {LIBSODIUM: fetch_npm_package(LIBSODIUM, cache)} | {wheel: fetch_wheel(wheel, cache) for wheel in WHEELS}
    for package, folder in folders.items():
        paths = sorted(path for path in folder.rglob("*") if path.is_file() and LICENSE_NAME.search(path.name))
        if not paths:
            raise BuildError(f"{package.name} {package.version} has no license file")
        for path in paths:
            yield f"{package.name} {package.version}: {path.relative_to(folder)}", path.read_text("utf-8")

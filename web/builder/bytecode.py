"""Compiling Python at build time. A browser keeps no bytecode, and would compile all modules at each visit."""

from __future__ import annotations

from collections.abc import Mapping
from hashlib import blake2b
from pathlib import Path
from tempfile import TemporaryDirectory

from web.builder.packages import PYODIDE, fetch_npm_package
from web.builder.tools import run_tool

SCRIPT = Path(__file__).with_name("compile_bytecode.mjs")


def compile_modules(files: Mapping[str, bytes], cache: Path) -> dict[str, bytes]:
    """Return the files, by path, with each ``NAME.py`` replaced by its ``NAME.pyc``."""
    store = cache / f"bytecode-{PYODIDE.version}"
    store.mkdir(exist_ok=True)
    stored = {
        name: store / blake2b(f"{name}\0".encode() + content, digest_size=16).hexdigest()
        for name, content in files.items()
        if name.endswith(".py")
    }
    if missing := [name for name, path in stored.items() if not path.exists()]:
        with TemporaryDirectory(dir=cache) as scratch:
            for name in missing:
                source = Path(scratch, name)
                source.parent.mkdir(parents=True, exist_ok=True)
                source.write_bytes(files[name])
            run_tool("node", SCRIPT, fetch_npm_package(PYODIDE, cache), scratch)
            for name in missing:
                Path(scratch, f"{name}c").replace(stored[name])
    others = {name: content for name, content in files.items() if name not in stored}
    return others | {f"{name}c": path.read_bytes() for name, path in stored.items()}

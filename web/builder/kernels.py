"""Compiling the C kernels into a shared library for Pyodide, with the clang and wasm-ld of Zig's wheel.

LLVM's WebAssembly back end has two faults that change bits, so the build checks the code on both sides of it:

- It compiles ``a <= b ? b : a`` on vectors to ``pmax``, which is ``a < b ? b : a``. They differ for -0 and +0.
- LLVM 22 compiles such selections to ``relaxed_max``, whose result for zeros and NaN depends on the reader's CPU. No
  test on one machine would show that. This is why Zig is older here than in constraints.txt.
"""

from __future__ import annotations

import re
from functools import partial
from hashlib import blake2b
from pathlib import Path
from tempfile import TemporaryDirectory
from zipfile import ZipFile

from solvent.ml.exact import kernel_build
from web.builder.packages import PIP_DOWNLOAD
from web.builder.tools import ROOT, WEB, BuildError, make_once, run_tool

ZIG_VERSION = "0.14.1"
COMMON_SOURCES = ROOT / "ml" / "exact" / "csrc"
OWN_SOURCES = WEB / "kernels"
TARGET = (
    "--target=wasm32-unknown-emscripten",
    "-fPIC",
    "-msimd128",
    "-mrelaxed-simd",
    "-mbulk-memory",
    "-mnontrapping-fptoint",
)
HEADERS = ("lib/include", "lib/libc/include/wasm-wasi-musl", "lib/libc/include/generic-musl")
"""Zig has no headers of Emscripten, but WASI's are musl's too. Pyodide supplies the functions."""
LINKER_FLAGS = ("-shared", "--experimental-pic", "-Bsymbolic", "--unresolved-symbols=import-dynamic")

_VECTOR = r"<\d+ x (?:float|double)>"
_OPERAND = r"(<[^>]*>|splat \([^)]*\)|[^\s,]+)"
_INCLUSIVE_COMPARISON = re.compile(rf"(%\S+) = fcmp (?:ole|oge|ugt|ult) {_VECTOR} {_OPERAND}, {_OPERAND}")
_SELECTION = re.compile(rf"select <\d+ x i1> (%\S+), {_VECTOR} {_OPERAND}, {_VECTOR} {_OPERAND}")


def build_kernels(cache: Path) -> bytes:
    """Return the compiled kernels."""
    inputs = kernel_build.fingerprint(COMMON_SOURCES) + kernel_build.fingerprint(OWN_SOURCES)
    key = blake2b(inputs.encode() + Path(__file__).read_bytes(), digest_size=8).hexdigest()
    folder = make_once(cache / f"kernels-{key}", partial(_compile_and_link, fetch_zig(cache)))
    return (folder / "kernels.wasm").read_bytes()


def fetch_zig(cache: Path) -> Path:
    """Return the program ``zig``. Its wheel depends on the machine, so only the version is pinned."""

    def fill(folder: Path) -> None:
        run_tool(*PIP_DOWNLOAD, f"ziglang=={ZIG_VERSION}", folder=folder)
        (wheel,) = folder.iterdir()
        needed = tuple(f"ziglang/{name}" for name in ("zig", *HEADERS))
        with ZipFile(wheel) as archive:
            archive.extractall(folder, [name for name in archive.namelist() if name.startswith(needed)])
        wheel.unlink()
        (folder / "ziglang" / "zig").chmod(0o755)

    return make_once(cache / f"zig-{ZIG_VERSION}", fill) / "ziglang" / "zig"


def _compile_and_link(zig: Path, folder: Path) -> None:
    portable = [name for name in kernel_build.SOURCES if name != "pool.c" and not name.startswith("isa_")]
    sources = [*(COMMON_SOURCES / name for name in portable), *sorted(OWN_SOURCES.glob("*.c"))]
    with TemporaryDirectory() as scratch:
        objects = [compile_source(zig, source, Path(scratch)) for source in sources]
        run_tool(zig, "wasm-ld", *LINKER_FLAGS, *objects, "-o", folder / "kernels.wasm")


def compile_source(zig: Path, source: Path, folder: Path) -> Path:
    """Compile a C file into an object file in a folder. Raises `BuildError` if LLVM may have changed its results."""
    optimized, assembly, compiled = (folder / f"{source.stem}.{ending}" for ending in ("ll", "s", "o"))
    clang = partial(run_tool, zig, "clang", *TARGET, *kernel_build.FLAGS)
    includes = ["-nostdinc", f"-I{COMMON_SOURCES}", *(f"-isystem{zig.parent / name}" for name in HEADERS)]
    macros = ["-D__wasi__", f'-DSOLVENT_SOURCES="{kernel_build.fingerprint(COMMON_SOURCES)}"']
    clang(*includes, *macros, "-fvisibility=default", "-S", "-emit-llvm", source, "-o", optimized)
    _validate_selections(optimized.read_text("utf-8"))
    back_end = partial(clang, "-Xclang", "-disable-llvm-passes", optimized)
    back_end("-S", "-o", assembly)
    _validate_relaxed_instructions(assembly.read_text("utf-8"))
    back_end("-c", "-o", compiled)
    return compiled


def _validate_selections(module: str) -> None:
    for name, body in re.findall(r"^define [^@]*@([\w.]+)(.*?)^}", module, re.MULTILINE | re.DOTALL):
        compared = {condition: {left, right} for condition, left, right in _INCLUSIVE_COMPARISON.findall(body)}
        if any(compared.get(condition) == {left, right} for condition, left, right in _SELECTION.findall(body)):
            raise BuildError(f"{name} selects one of two floats by <= or >=, which LLVM gets wrong for -0: use < or >")


def _validate_relaxed_instructions(assembly: str) -> None:
    if others := set(re.findall(r"x\d+\.(relaxed_\w+)", assembly)) - {"relaxed_madd"}:
        raise BuildError(f"the kernels use {', '.join(sorted(others))}, whose results depend on the reader's CPU")

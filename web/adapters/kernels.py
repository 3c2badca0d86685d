"""The kernels in WebAssembly. Installed as ``solvent.ml.exact._kernels``, which cffi builds elsewhere.

Importing it raises `KernelsUnusable` in a browser that would not compute their bits.
"""

from pathlib import Path
from typing import Any

from js import WebAssembly
from pyodide.ffi import to_js

from solvent.ml.exact.kernel_build import declarations
from web.adapters.errors import KernelsUnusable
from web.adapters.foreign import Ffi, Library

_BINARY = Path(__file__).with_name("kernels.wasm")
_HEADER = Path(__file__).with_name("csrc") / "solvent.h"
_DECLARATIONS = declarations(_HEADER.read_text("utf-8")) + "int solvent_is_fused(void);"

if not WebAssembly.validate(to_js(_BINARY.read_bytes())):
    raise KernelsUnusable("no-relaxed-simd", "this browser lacks WebAssembly's relaxed SIMD, which a replay needs")

ffi = Ffi(_DECLARATIONS)
lib: Any = Library(str(_BINARY), _DECLARATIONS)

if not lib.solvent_is_fused():
    raise KernelsUnusable("no-fma", "this browser or CPU has no fused multiply-add, which a replay needs")

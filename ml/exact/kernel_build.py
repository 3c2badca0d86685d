"""The build of the C kernels into ``solvent.ml.exact._kernels`` (cffi in API mode; calls release the GIL).

``setup.py`` lists `build` as a cffi module, so ``pip install .[ml]`` compiles it. In a source checkout, run `REBUILD`.
The `fingerprint` of the sources is compiled in, so that ``solvent.ml.exact.kernels`` can detect a stale build.
"""

from __future__ import annotations

import re
from hashlib import blake2b
from pathlib import Path
from typing import Any

REBUILD = "python setup.py build_ext --inplace"
"""Compiles the kernels of a source checkout, in its folder."""
SOURCES = (
    "exact.c",
    "pool.c",
    "dispatch.c",
    "shuffle.c",
    "isa_baseline.c",
    "isa_avx2.c",
    "isa_avx512.c",
    "isa_avx512_vnni.c",
    "isa_neon_dot.c",
)
FLAGS = (
    "-std=c11",
    "-O3",
    # A contracted a*b+c rounds once where the definition rounds twice.
    "-ffp-contract=off",
    "-fno-math-errno",
    "-fno-trapping-math",
    # A buffer holds floats in one node of a plan and integers in the next.
    "-fno-strict-aliasing",
    # The vector types never cross a translation unit, so their calling convention does not matter.
    "-Wno-psabi",
)
FOLDER = Path("solvent/ml/exact/csrc")
"""Relative to the folder of setup.py, as setuptools demands."""


def declarations(header: str) -> str:
    """Return the part of solvent.h that Python sees: the instruction record and the public functions."""
    sizes = dict(re.findall(r"#define (SOLVENT_\w+) (\d+)", header))
    record = re.search(r"struct solvent_instruction \{.*?\};", header, re.DOTALL)
    if record is None:
        raise ValueError("solvent.h lacks the instruction record")
    body = record.group()
    for name, size in sizes.items():
        body = body.replace(f"[{name}]", f"[{size}]")
    return body + PUBLIC


PUBLIC = """
struct solvent_pool;
struct solvent_pool *solvent_pool_open(int threads);
void solvent_pool_close(struct solvent_pool *pool);
int solvent_fpu_fault(void);
const char *solvent_sources(void);
const char *solvent_instruction_set(int index);
int solvent_run(struct solvent_pool *pool, int instruction_set, const struct solvent_instruction *plan, int64_t first,
                int64_t last, uint32_t step);
float solvent_exp_exact(float x);
float solvent_log_exact(float x);
void solvent_shuffle(int64_t *order, int64_t count, int rounds, const int64_t *pivots, const uint8_t *coins,
                     int64_t coin_bytes);
"""


def fingerprint(folder: Path) -> str:
    """A digest of everything that decides what is compiled from the sources in a folder; "" where there are none."""
    files = sorted(folder.glob("*.[ch]"))
    state = blake2b("\0".join(FLAGS).encode(), digest_size=16)
    for path in files:
        content = path.read_bytes()
        state.update(f"\0{path.name}\0{len(content)}\0".encode() + content)
    return state.hexdigest() if files else ""


def refresh_header(folder: Path) -> None:
    """Regenerate the operator header, unless this environment cannot read the operator table.

    An isolated build has no NumPy, and a build from outside the checkout would read another installation's table.
    """
    try:
        from solvent.ml.exact import operator_header
    except ImportError:
        return
    path = folder / operator_header.NAME
    ours = Path(operator_header.__file__).resolve().parent == folder.resolve().parent
    if ours and path.read_text(encoding="utf-8") != operator_header.header():
        path.write_text(operator_header.header(), encoding="utf-8")


def build() -> Any:
    """Return the extension as a `cffi.FFI`, which setuptools compiles. (Any: only a build needs cffi.)"""
    from cffi import FFI

    folder = Path(__file__).parent / "csrc"
    refresh_header(folder)
    sources = FOLDER if FOLDER.is_dir() else FOLDER.relative_to("solvent")  # a clone may lack its symbolic links
    ffi = FFI()
    ffi.cdef(declarations((folder / "solvent.h").read_text(encoding="utf-8")))
    ffi.set_source(
        "solvent.ml.exact._kernels",
        '#include "solvent.h"',
        sources=[str(sources / name) for name in SOURCES],
        depends=[str(sources.parent / "kernel_build.py"), *sorted(map(str, sources.glob("*.h")))],
        include_dirs=[str(sources)],
        define_macros=[("SOLVENT_SOURCES", f'"{fingerprint(folder)}"')],
        extra_compile_args=list(FLAGS),
        extra_link_args=["-pthread"],
        libraries=["m"],
        optional=True,
    )
    return ffi

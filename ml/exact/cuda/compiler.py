"""Run-time compilation of the GPU kernels with NVRTC, from the extra ``cuda`` or from PyTorch's own packages.

::

    SolventError
    └── CudaCompilerError    NVRTC is missing, or fails to compile the source
"""

from __future__ import annotations

import importlib.util
import re
from functools import cache
from pathlib import Path
from typing import Any

from cffi import FFI

from solvent.ml.exact import operator_header
from solvent.ml.exact.cuda.code_cache import cached
from solvent.runtime.errors import SolventError

FOLDERS = (Path(__file__).parent, Path(__file__).parent.parent / "csrc")
"""The folders of the CUDA sources, and of the sources shared with the CPU kernels."""
FLAGS = (
    "--std=c++17",
    "--device-as-default-execution-space",
    # A contracted a*b+c rounds once where the definition rounds twice; the matmuls ask for __fmaf_rn by name.
    "--fmad=false",
    # Subnormals are kept, division and square root are those of IEEE-754.
    "--ftz=false",
    "--prec-div=true",
    "--prec-sqrt=true",
)
WHEEL = "nvidia-cuda-nvrtc-cu12"
WHEEL_CUDA = 12
"""The major version of CUDA that `WHEEL` belongs to."""

STDINT = """
typedef unsigned char uint8_t;
typedef unsigned short uint16_t;
typedef int int32_t;
typedef unsigned int uint32_t;
typedef long long int64_t;
typedef unsigned long long uint64_t;
#define UINT64_C(x) x##ull
#define INT32_MAX 2147483647
#define INT32_MIN (-INT32_MAX - 1)
#ifndef __SIZEOF_POINTER__
#define __SIZEOF_POINTER__ 8
#endif
"""
"""NVRTC has no C headers, and lacks the target macros that other compilers define."""

_NVRTC = """
typedef struct _nvrtcProgram *nvrtcProgram;
const char *nvrtcGetErrorString(int result);
int nvrtcVersion(int *major, int *minor);
int nvrtcGetNumSupportedArchs(int *count);
int nvrtcGetSupportedArchs(int *architectures);
int nvrtcCreateProgram(nvrtcProgram *program, const char *source, const char *name, int count,
                       const char *const *headers, const char *const *names);
int nvrtcDestroyProgram(nvrtcProgram *program);
int nvrtcCompileProgram(nvrtcProgram program, int count, const char *const *options);
int nvrtcGetProgramLogSize(nvrtcProgram program, size_t *size);
int nvrtcGetProgramLog(nvrtcProgram program, char *log);
int nvrtcGetPTXSize(nvrtcProgram program, size_t *size);
int nvrtcGetPTX(nvrtcProgram program, char *code);
int nvrtcGetCUBINSize(nvrtcProgram program, size_t *size);
int nvrtcGetCUBIN(nvrtcProgram program, char *code);
"""


class CudaCompilerError(SolventError):
    """NVRTC is missing, or fails to compile the source."""


def source(name: str) -> str:
    """One file of the kernels' source."""
    path = next((folder / name for folder in FOLDERS if (folder / name).is_file()), None)
    if path is None:
        raise CudaCompilerError(f"the kernel source {name} was not found in or near {FOLDERS[0]}; reinstall Solvent")
    return path.read_text(encoding="utf-8")


@cache
def headers() -> dict[str, str]:
    """Everything that a kernel's source may include, by name."""
    files = [*FOLDERS[0].glob("*.cu*"), *FOLDERS[1].glob("*.h")]
    texts = {path.name: path.read_text(encoding="utf-8") for path in sorted(files)}
    # NVRTC compiles C++, which writes C's compound literal (struct pair){a, b} as pair{a, b}.
    texts = {name: re.sub(r"\(struct (\w+)\)\{", r"\1{", text) for name, text in texts.items()}
    return {"stdint.h": STDINT, **texts, operator_header.NAME: operator_header.header()}


def _included(text: str) -> dict[str, str]:
    """Return the headers that a source includes, directly or not."""
    included: dict[str, str] = {}
    for name in re.findall(r'#include ["<](.+)[">]', text):
        included |= {name: headers()[name], **_included(headers()[name])} if name in headers() else {}
    return included


@cache
def _library() -> tuple[Any, Any]:
    ffi: Any = FFI()
    ffi.cdef(_NVRTC)
    for name in find_libraries("nvrtc", "cuda_nvrtc"):
        try:
            # NVRTC opens its builtins by name, and the wheel of CUDA 13 does not say where they are.
            if Path(name).is_absolute():
                for builtins in Path(name).parent.glob("libnvrtc-builtins.so.*"):
                    ffi.dlopen(str(builtins), ffi.RTLD_NOW | ffi.RTLD_NODELETE)
            return ffi, ffi.dlopen(name)
        except OSError:
            continue
    raise CudaCompilerError(f"NVRTC is not installed: run `pip install {WHEEL}`")


def find_in_wheels(*patterns: str) -> list[Path]:
    """List the files of NVIDIA's wheels that match patterns such as ``cu13/bin/nvdisasm``, in their order."""
    package = importlib.util.find_spec("nvidia")
    folders = list(package.submodule_search_locations or ()) if package else []
    return [path for pattern in patterns for folder in folders for path in sorted(Path(folder).glob(pattern))]


def find_libraries(name: str, folder: str = "") -> list[str]:
    """List candidates for an NVIDIA library: wheels first, then the linker's search path.

    Wheels of CUDA 12 install into ``nvidia/<folder>``. Later ones, which PyTorch depends on, share ``nvidia/cu13``.
    """
    wheels = find_in_wheels(f"{folder or name}/lib/lib{name}.so.*", f"cu[0-9]*/lib/lib{name}.so.*")
    return [*map(str, wheels), f"lib{name}.so.12", f"lib{name}.so.13", f"lib{name}.so"]


def is_available() -> bool:
    """Return whether NVRTC can be loaded here."""
    try:
        _library()
    except CudaCompilerError:
        return False
    return True


def version() -> tuple[int, int]:
    """Return the release of CUDA that the installed NVRTC belongs to."""
    ffi, lib = _library()
    major, minor = ffi.new("int *"), ffi.new("int *")
    _check(ffi, lib, lib.nvrtcVersion(major, minor))
    return int(major[0]), int(minor[0])


def architectures() -> list[int]:
    """Return the compute capabilities that the installed NVRTC compiles for."""
    ffi, lib = _library()
    count = ffi.new("int *")
    _check(ffi, lib, lib.nvrtcGetNumSupportedArchs(count))
    supported = ffi.new("int[]", count[0])
    _check(ffi, lib, lib.nvrtcGetSupportedArchs(supported))
    return sorted(map(int, supported))


def choose_target(capability: int) -> tuple[int, bool]:
    """Choose the architecture to compile for a GPU, and whether to emit machine code.

    Machine code is used if NVRTC knows the GPU: a driver rejects PTX of a newer CUDA release than its own, but runs
    machine code of any release with the same major version. A GPU newer than NVRTC gets PTX, which its newer driver
    compiles.
    """
    known = architectures()
    if capability in known:
        return capability, True
    older = [architecture for architecture in known if architecture < capability]
    if not older:
        raise CudaCompilerError(
            f"NVRTC {'.'.join(map(str, version()))} needs compute capability {known[0] / 10} or newer, but the GPU "
            f"has {capability / 10}: run `pip install {WHEEL}`"
        )
    return older[-1], False


def compile_kernels(architecture: int, binary: bool, text: str = "") -> bytes:
    """Compile kernels, or read them from the cache on disk.

    :param architecture: the compute capability; 80 is 8.0.
    :param binary: whether to return a cubin, or PTX.
    :param text: the source; by default ``kernels.cu``.
    :raises CudaCompilerError: if NVRTC is missing or fails.
    """
    text = text or source("kernels.cu")
    options = (*FLAGS, f"--gpu-architecture={'sm' if binary else 'compute'}_{architecture}")
    inputs = (str(version()), *options, text, *_included(text).values())
    return cached(inputs, lambda: _compile(text, options, binary))


def _compile(text: str, options: tuple[str, ...], binary: bool) -> bytes:
    ffi, lib = _library()
    included = _included(text)
    texts = [ffi.new("char[]", header.encode()) for header in included.values()]
    names = [ffi.new("char[]", name.encode()) for name in included]
    program = ffi.new("nvrtcProgram *")
    main = ffi.new("char[]", text.encode())
    arrays = ffi.new("const char *[]", texts), ffi.new("const char *[]", names)
    _check(ffi, lib, lib.nvrtcCreateProgram(program, main, b"main.cu", len(texts), *arrays))
    try:
        words = [ffi.new("char[]", option.encode()) for option in options]
        if lib.nvrtcCompileProgram(program[0], len(words), ffi.new("const char *[]", words)):
            log = _read(ffi, lib, program[0], lib.nvrtcGetProgramLogSize, lib.nvrtcGetProgramLog)
            raise CudaCompilerError(
                f"NVRTC failed to compile the kernels for {options[-1]}: {log.decode(errors='replace')}"
            )
        if binary:
            return _read(ffi, lib, program[0], lib.nvrtcGetCUBINSize, lib.nvrtcGetCUBIN)
        return _read(ffi, lib, program[0], lib.nvrtcGetPTXSize, lib.nvrtcGetPTX).rstrip(b"\0")
    finally:
        lib.nvrtcDestroyProgram(program)


def _read(ffi: Any, lib: Any, program: Any, get_size: Any, get: Any) -> bytes:
    size = ffi.new("size_t *")
    _check(ffi, lib, get_size(program, size))
    room = ffi.new("char[]", size[0])
    _check(ffi, lib, get(program, room))
    return bytes(ffi.buffer(room, size[0]))


def _check(ffi: Any, lib: Any, result: int) -> None:
    if result:
        raise CudaCompilerError(f"NVRTC: {ffi.string(lib.nvrtcGetErrorString(result)).decode()}")

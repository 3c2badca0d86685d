"""GPU access through the CUDA driver API, ``libcuda.so.1``, which NVIDIA's driver installs.

::

    SolventError
    └── CudaError              no driver, no GPU, or the driver reports a failure
        ├── CudaOutOfMemory    the GPU has too little free memory, and stays usable
        └── CudaContextLost    the GPU is unusable until the process restarts
"""

from __future__ import annotations

import gc
import os
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from cffi import FFI

from solvent.machine.resources import available_memory
from solvent.ml.exact.backend import DeviceError
from solvent.ml.exact.cuda.compiler import WHEEL, WHEEL_CUDA, choose_target, compile_kernels, version

_DRIVER = """
typedef int CUdevice;
typedef struct CUctx_st *CUcontext;
typedef struct CUmod_st *CUmodule;
typedef struct CUfunc_st *CUfunction;
typedef struct CUgraph_st *CUgraph;
typedef struct CUgraphNode_st *CUgraphNode;
typedef struct CUgraphExec_st *CUgraphExec;
typedef unsigned long long CUdeviceptr;
typedef struct {
    CUfunction function;
    unsigned int grid[3], block[3], shared;
    void **parameters, **extra, *kernel;
    CUcontext context;
} CUDA_KERNEL_NODE_PARAMS_v2;
int cuGetErrorString(int result, const char **text);
int cuInit(unsigned int flags);
int cuDriverGetVersion(int *version);
int cuDeviceGetCount(int *count);
int cuDeviceGet(CUdevice *device, int number);
int cuDeviceGetName(char *name, int size, CUdevice device);
int cuDeviceGetAttribute(int *value, int attribute, CUdevice device);
int cuDevicePrimaryCtxRetain(CUcontext *context, CUdevice device);
int cuCtxSetCurrent(CUcontext context);
int cuCtxPushCurrent_v2(CUcontext context);
int cuCtxPopCurrent_v2(CUcontext *context);
int cuCtxSynchronize(void);
int cuModuleUnload(CUmodule module);
int cuModuleLoadData(CUmodule *module, const void *image);
int cuModuleGetFunction(CUfunction *function, CUmodule module, const char *name);
int cuMemGetInfo_v2(size_t *free, size_t *total);
int cuMemAlloc_v2(CUdeviceptr *address, size_t size);
int cuMemFree_v2(CUdeviceptr address);
int cuMemsetD8_v2(CUdeviceptr address, unsigned char value, size_t count);
int cuMemsetD32_v2(CUdeviceptr address, unsigned int value, size_t count);
int cuMemcpyHtoD_v2(CUdeviceptr to, const void *from, size_t size);
int cuMemcpyDtoH_v2(void *to, CUdeviceptr from, size_t size);
int cuLaunchKernel(CUfunction function, unsigned int grid_x, unsigned int grid_y, unsigned int grid_z,
                   unsigned int block_x, unsigned int block_y, unsigned int block_z, unsigned int shared, void *stream,
                   void **parameters, void **extra);
int cuGraphCreate(CUgraph *graph, unsigned int flags);
int cuGraphAddKernelNode_v2(CUgraphNode *node, CUgraph graph, const CUgraphNode *after, size_t count,
                            const CUDA_KERNEL_NODE_PARAMS_v2 *parameters);
int cuGraphInstantiateWithFlags(CUgraphExec *executable, CUgraph graph, unsigned long long flags);
int cuGraphLaunch(CUgraphExec executable, void *stream);
int cuGraphExecDestroy(CUgraphExec executable);
int cuGraphDestroy(CUgraph graph);
"""
LIBRARY = "libcuda.so.1"
_MAJOR, _MINOR = 75, 76
"""Attributes of a device: its compute capability."""
_INTEGRATED = 18
"""The attribute of a device whose memory is the host's."""
OLDEST = 70
SMALL_GRAPHS_SINCE = (12, 4)
"""Before this release of CUDA, which came with driver 550, a graph takes 64 KB of GPU memory for each launch."""
OLD_GRAPH_LAUNCHES = 512
"""The most launches of a graph on such a driver: 32 MB. The driver allocates them itself, outside any reservation."""
_OUT_OF_MEMORY = 2
_NOT_FOUND = (100, 101)
"""Results for no GPU at all, and for none of that number."""
_FATAL = frozenset((46, 214, 220, 226, 700, 702, 709, 710, 714, 715, 716, 717, 718, 719, 999))
"""Results after which a context stays unusable: hardware faults, a watchdog's timeout, and faults of a kernel."""
CACHES: set[Callable[[], None]] = set()
"""Functions that free GPU memory which another library of this process only caches."""


class CudaError(DeviceError):
    """The CUDA driver is missing, or reports a failure; the message says which."""


class CudaOutOfMemory(CudaError):
    """The GPU has too little free memory. It stays usable."""


class CudaContextLost(CudaError):
    """The GPU's context is lost, with all its memory. Only a new process can use that GPU again."""


def declare_driver() -> Any:
    """Return the driver's types and functions as cffi declarations."""
    ffi = FFI()
    ffi.cdef(_DRIVER)
    return ffi


def _driver() -> tuple[Any, Any]:
    ffi = declare_driver()
    try:
        return ffi, ffi.dlopen(LIBRARY)
    except OSError:
        raise CudaError(f"no CUDA device: {LIBRARY} was not found; install NVIDIA's driver") from None


class GpuProperties(NamedTuple):
    """The properties of a GPU and of its driver."""

    model: str
    capability: int
    """The compute capability; 80 is 8.0."""
    cuda: tuple[int, int]
    """The newest CUDA release that the driver supports."""


class Memory(NamedTuple):
    """A GPU's memory in bytes."""

    free: int
    total: int


class Call(NamedTuple):
    """A loaded kernel with its grid, and pointers to its arguments."""

    function: Any
    blocks: int
    threads: int
    arguments: Sequence[Any]


class Driver:
    """The driver library, and the queries that run nothing on a GPU."""

    def __init__(self) -> None:
        self._ffi, self._lib = _driver()
        self._check(self._lib.cuInit(0), "no CUDA device")

    def count(self) -> int:
        """Return the number of GPUs that ``CUDA_VISIBLE_DEVICES`` leaves visible."""
        count = self._ffi.new("int *")
        self._check(self._lib.cuDeviceGetCount(count))
        return int(count[0])

    def describe(self, number: int = 0) -> GpuProperties:
        """Return the properties of GPU ``number``."""
        device = self._find(number)
        name, release = self._ffi.new("char[256]"), self._ffi.new("int *")
        self._check(self._lib.cuDeviceGetName(name, 256, device))
        self._check(self._lib.cuDriverGetVersion(release))  # 12040 is 12.4
        capability = 10 * self._attribute(device, _MAJOR) + self._attribute(device, _MINOR)
        cuda = int(release[0]) // 1000, int(release[0]) % 1000 // 10
        return GpuProperties(self._ffi.string(name).decode(errors="replace"), capability, cuda)

    def _find(self, number: int) -> Any:
        device = self._ffi.new("CUdevice *")
        self._check(self._lib.cuDeviceGet(device, number), f"no CUDA device {number}")
        return device[0]

    def _attribute(self, device: Any, number: int) -> int:
        value = self._ffi.new("int *")
        self._check(self._lib.cuDeviceGetAttribute(value, number, device))
        return int(value[0])

    def _check(self, result: int, what: str = "CUDA") -> None:
        if result:
            kind = CudaContextLost if result in _FATAL else CudaOutOfMemory if result == _OUT_OF_MEMORY else CudaError
            visible = os.environ.get("CUDA_VISIBLE_DEVICES") if result in _NOT_FOUND else None
            hint = "" if visible is None else f" (CUDA_VISIBLE_DEVICES is {visible!r})"
            raise kind(f"{what}: {self._words(result)}{hint}")

    def _words(self, result: int) -> str:
        text = self._ffi.new("const char **")
        known = self._lib.cuGetErrorString(result, text) == 0 and text[0] != self._ffi.NULL
        return self._ffi.string(text[0]).decode() if known else f"error {result}"


def count_gpus() -> int:
    """Return the number of visible GPUs; 0 without a driver."""
    try:
        return Driver().count()
    except CudaError:
        return 0


class CudaDevice(Driver):
    """One GPU. Mutable: it owns a context. Operations run in order, and any thread may call them.

    Methods raise `CudaError`, except those that free something: finalizers call these.
    """

    def __init__(self, number: int = 0) -> None:
        super().__init__()
        self.card = self.describe(number)
        self.name = f"cuda:{number} {self.card.model} sm_{self.card.capability}"
        if self.card.capability < OLDEST:
            raise CudaError(f"{self.name}: kernels need compute capability {OLDEST / 10} or newer")
        self.target = choose_target(self.card.capability)
        self.is_lost = False
        """Whether a call has raised `CudaContextLost`."""
        self.is_integrated = bool(self._attribute(self._find(number), _INTEGRATED))
        """Whether its memory is the host's."""
        self._allocating = threading.Lock()
        self._context = self._ffi.new("CUcontext *")
        self._check(self._lib.cuDevicePrimaryCtxRetain(self._context, self._find(number)), self.name)

    def make_current(self) -> None:
        """Make this GPU the calling thread's, for other CUDA libraries."""
        self._check(self._lib.cuCtxSetCurrent(self._context[0]))

    # -- Memory -----------------------------------------------------------------------------------------------------

    def memory(self) -> Memory:
        """Return the free and the total memory, after emptying the `CACHES`."""
        self._empty_caches()
        return self._read_memory()

    def _read_memory(self) -> Memory:
        free, total = self._ffi.new("size_t *"), self._ffi.new("size_t *")
        self._call("cuMemGetInfo_v2", free, total)
        # With unified memory, the driver counts the page cache as used, although an allocation would evict it.
        on_host = min(available_memory(), total[0]) if self.is_integrated else 0
        return Memory(int(max(free[0], on_host)), int(total[0]))

    def allocate(self, size: int) -> int:
        """Allocate ``size`` bytes, and return their address. If memory is short, collect garbage and try again."""
        with suppress(CudaOutOfMemory):
            return self._allocate_if_free(size)
        gc.collect()
        self._empty_caches()
        return self._allocate_if_free(size)

    def _allocate_if_free(self, size: int) -> int:
        """Allocate no more than the GPU has free.

        The driver of Windows and WSL2 grants more, and spills it into system memory, which is too slow for a deadline.
        """
        address = self._ffi.new("CUdeviceptr *")
        with self._allocating:
            free, total = self._read_memory()
            if size <= free:
                with suppress(CudaOutOfMemory):
                    self._call("cuMemAlloc_v2", address, size)
                    return int(address[0])
        raise CudaOutOfMemory(
            f"cannot allocate {size:,} bytes on {self.name}, which has {free:,} of {total:,} free: out of memory"
        )

    def free(self, address: int) -> None:
        self._discard("cuMemFree_v2", address)

    def clear(self, address: int, size: int) -> None:
        self._call("cuMemsetD8_v2", address, 0, size)

    def set_word(self, address: int, word: int) -> None:
        """Write 32 bits after all earlier launches, without waiting for them."""
        self._call("cuMemsetD32_v2", address, word, 1)

    def upload(self, address: int, data: memoryview) -> None:
        self._call("cuMemcpyHtoD_v2", address, self._ffi.from_buffer(data), data.nbytes)

    def download(self, address: int, into: memoryview) -> None:
        """Copy memory to the host after all earlier launches have finished."""
        self._call("cuMemcpyDtoH_v2", self._ffi.from_buffer(into), address, into.nbytes)

    # -- Kernels ----------------------------------------------------------------------------------------------------

    def load(self, text: str) -> Any:
        """Compile a source for this GPU, and return its module. Also raises `CudaCompilerError`."""
        module = self._ffi.new("CUmodule *")
        image = self._ffi.new("char[]", compile_kernels(*self.target, text))  # PTX ends in a zero byte
        try:
            self._call("cuModuleLoadData", module, image, what=f"{self.name} cannot load the kernels")
        except (CudaOutOfMemory, CudaContextLost):
            raise
        except CudaError as error:
            raise CudaError(f"{error}{self._advice()}") from None
        return module[0]

    def unload(self, module: Any) -> None:
        self._discard("cuCtxSynchronize")  # its kernels may still be running
        self._discard("cuModuleUnload", module)

    def find_function(self, module: Any, kernel: str) -> Any:
        function = self._ffi.new("CUfunction *")
        self._call("cuModuleGetFunction", function, module, kernel.encode(), what=kernel)
        return function[0]

    def launch(self, call: Call) -> None:
        grid, null = (call.blocks, 1, 1, call.threads, 1, 1), self._ffi.NULL
        self._call("cuLaunchKernel", call.function, *grid, 0, null, self._ffi.new("void *[]", call.arguments), null)

    def affords_graph(self, launches: int) -> bool:
        """Return whether the driver needs little GPU memory for a graph of that many launches."""
        return launches <= OLD_GRAPH_LAUNCHES or self.card.cuda >= SMALL_GRAPHS_SINCE

    def build_graph(self, calls: Sequence[Call]) -> Any:
        """Return an executable CUDA graph that runs the calls one after another. It copies their arguments."""
        ffi = self._ffi
        graph, executable = ffi.new("CUgraph *"), ffi.new("CUgraphExec *")
        self._call("cuGraphCreate", graph, 0)
        try:
            last = ffi.NULL
            for number, call in enumerate(calls):
                node, pointers = ffi.new("CUgraphNode *"), ffi.new("void *[]", call.arguments)
                fields = call.function, (call.blocks, 1, 1), (call.threads, 1, 1), 0, pointers
                parameters = ffi.new("CUDA_KERNEL_NODE_PARAMS_v2 *", fields)
                self._call("cuGraphAddKernelNode_v2", node, graph[0], last, min(number, 1), parameters)
                last = node
            self._call("cuGraphInstantiateWithFlags", executable, graph[0], 0)
        finally:
            self._discard("cuGraphDestroy", graph[0])
        return executable[0]

    def launch_graph(self, graph: Any) -> None:
        self._call("cuGraphLaunch", graph, self._ffi.NULL)

    def destroy_graph(self, graph: Any) -> None:
        self._discard("cuGraphExecDestroy", graph)

    def _call(self, function: str, *arguments: Any, what: str = "") -> None:
        """Call the driver in this GPU's context, and restore the thread's own: a finalizer may interrupt any code."""
        if not (result := self._lib.cuCtxPushCurrent_v2(self._context[0])):
            try:
                result = getattr(self._lib, function)(*arguments)
            finally:
                self._lib.cuCtxPopCurrent_v2(self._ffi.new("CUcontext *"))
        self.is_lost |= result in _FATAL
        self._check(result, what or self.name)

    def _discard(self, function: str, *arguments: Any) -> None:
        with suppress(CudaError):  # a lost context has nothing left to free
            self._call(function, *arguments)

    def _empty_caches(self) -> None:
        for empty in tuple(CACHES):
            empty()

    def _advice(self) -> str:
        """Return advice for kernels that fail to load because NVRTC is newer than the driver."""
        compiler, known = version(), self.card.cuda
        if compiler <= known:
            return ""
        release = "{}.{}".format(*known)
        other = ""
        if known[0] == WHEEL_CUDA:
            # The wheel is loaded in preference to PyTorch's NVRTC, which may be of a later major version.
            requirement = f"'{WHEEL}=={release}.*'" if compiler[0] == WHEEL_CUDA else WHEEL
            other = f", or run `pip install {requirement}`"
        return (
            f". The driver supports CUDA {release}, but NVRTC is version {compiler[0]}.{compiler[1]}: install a "
            f"driver for that version or a newer one{other}"
        )

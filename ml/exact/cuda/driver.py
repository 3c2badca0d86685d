"""GPU access through the CUDA driver API, ``libcuda.so.1``, which NVIDIA's driver installs.

::

    SolventError
    └── CudaError    no driver, no GPU, or the driver reports a failure
"""

from __future__ import annotations

from typing import Any, NamedTuple

from cffi import FFI

from solvent.ml.exact.cuda.compiler import WHEEL, choose_target, compile_kernels, version
from solvent.ml.exact.cuda.launches import Launch
from solvent.runtime.errors import SolventError

_DRIVER = """
typedef int CUdevice;
typedef struct CUctx_st *CUcontext;
typedef struct CUmod_st *CUmodule;
typedef struct CUfunc_st *CUfunction;
typedef unsigned long long CUdeviceptr;
int cuGetErrorString(int result, const char **text);
int cuInit(unsigned int flags);
int cuDriverGetVersion(int *version);
int cuDeviceGet(CUdevice *device, int number);
int cuDeviceGetName(char *name, int size, CUdevice device);
int cuDeviceGetAttribute(int *value, int attribute, CUdevice device);
int cuDevicePrimaryCtxRetain(CUcontext *context, CUdevice device);
int cuCtxSetCurrent(CUcontext context);
int cuModuleLoadData(CUmodule *module, const void *image);
int cuModuleGetFunction(CUfunction *function, CUmodule module, const char *name);
int cuMemAlloc_v2(CUdeviceptr *address, size_t size);
int cuMemFree_v2(CUdeviceptr address);
int cuMemsetD8_v2(CUdeviceptr address, unsigned char value, size_t count);
int cuMemcpyHtoD_v2(CUdeviceptr to, const void *from, size_t size);
int cuMemcpyDtoH_v2(void *to, CUdeviceptr from, size_t size);
int cuLaunchKernel(CUfunction function, unsigned int grid_x, unsigned int grid_y, unsigned int grid_z,
                   unsigned int block_x, unsigned int block_y, unsigned int block_z, unsigned int shared, void *stream,
                   void **parameters, void **extra);
"""
LIBRARY = "libcuda.so.1"
_MAJOR, _MINOR = 75, 76
"""Attributes of a device: its compute capability."""
OLDEST = 70


class CudaError(SolventError):
    """The CUDA driver is missing, or reports a failure; the message says which."""


def _driver() -> tuple[Any, Any]:
    ffi = FFI()
    ffi.cdef(_DRIVER)
    try:
        return ffi, ffi.dlopen(LIBRARY)
    except OSError:
        raise CudaError(f"no CUDA device: {LIBRARY} was not found; install NVIDIA's driver") from None


class Card(NamedTuple):
    """The properties of a GPU and of its driver."""

    model: str
    capability: int
    """The compute capability; 80 is 8.0."""
    cuda: tuple[int, int]
    """The newest CUDA release that the driver supports."""


class Driver:
    """The driver library, and the queries that run nothing on a GPU."""

    def __init__(self) -> None:
        self._ffi, self._lib = _driver()
        self._check(self._lib.cuInit(0), "no CUDA device")

    def describe(self, number: int = 0) -> Card:
        """Return the properties of GPU ``number``."""
        device = self._find(number)
        name, release = self._ffi.new("char[256]"), self._ffi.new("int *")
        self._check(self._lib.cuDeviceGetName(name, 256, device))
        self._check(self._lib.cuDriverGetVersion(release))  # 12040 is 12.4
        capability = 10 * self._attribute(device, _MAJOR) + self._attribute(device, _MINOR)
        cuda = int(release[0]) // 1000, int(release[0]) % 1000 // 10
        return Card(self._ffi.string(name).decode(errors="replace"), capability, cuda)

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
            raise CudaError(f"{what}: {self._words(result)}")

    def _words(self, result: int) -> str:
        text = self._ffi.new("const char **")
        known = self._lib.cuGetErrorString(result, text) == 0 and text[0] != self._ffi.NULL
        return self._ffi.string(text[0]).decode() if known else f"error {result}"


class CudaDevice(Driver):
    """One GPU. Mutable: it owns a context and loaded kernels. Operations run in order.

    ``image`` may hold kernels that another process compiled for this GPU.
    """

    def __init__(self, number: int = 0, image: bytes = b"") -> None:
        super().__init__()
        self.card = self.describe(number)
        self.name = f"cuda {self.card.model} sm_{self.card.capability}"
        if self.card.capability < OLDEST:
            raise CudaError(f"{self.name}: kernels need compute capability {OLDEST / 10} or newer")
        self._context = self._ffi.new("CUcontext *")
        self._check(self._lib.cuDevicePrimaryCtxRetain(self._context, self._find(number)))
        self._enter()
        self.image = image or compile_kernels(*choose_target(self.card.capability))
        self._module = self._ffi.new("CUmodule *")
        given = self._ffi.new("char[]", self.image)  # text ends in a zero byte
        if result := self._lib.cuModuleLoadData(self._module, given):
            raise CudaError(f"{self.name} cannot load the kernels: {self._words(result)}{self._advice()}")
        self._functions: dict[str, Any] = {}

    def allocate(self, size: int) -> int:
        """Allocate ``size`` zeroed bytes, and return their address."""
        self._enter()
        address = self._ffi.new("CUdeviceptr *")
        self._check(self._lib.cuMemAlloc_v2(address, size), f"cannot allocate {size:,} bytes of GPU memory")
        self._check(self._lib.cuMemsetD8_v2(address[0], 0, size))
        return int(address[0])

    def free(self, address: int) -> None:
        self._enter()
        self._check(self._lib.cuMemFree_v2(address))

    def upload(self, address: int, data: memoryview) -> None:
        self._enter()
        self._check(self._lib.cuMemcpyHtoD_v2(address, self._ffi.from_buffer(data), data.nbytes))

    def download(self, address: int, into: memoryview) -> None:
        """Copy memory to the host after all earlier launches have finished."""
        self._enter()
        self._check(self._lib.cuMemcpyDtoH_v2(self._ffi.from_buffer(into), address, into.nbytes))

    def launch(self, launch: Launch, record: Any, step: int) -> None:
        self._enter()
        number = self._ffi.new("unsigned int *", step)
        # The driver copies the parameters before the call returns.
        parameters = self._ffi.new("void *[]", [self._ffi.cast("void *", record), number])
        grid = (launch.blocks, 1, 1, launch.threads, 1, 1)
        null = self._ffi.NULL
        result = self._lib.cuLaunchKernel(self._function(launch.kernel), *grid, 0, null, parameters, null)
        self._check(result, launch.kernel)

    def _function(self, kernel: str) -> Any:
        if kernel not in self._functions:
            found = self._ffi.new("CUfunction *")
            self._check(self._lib.cuModuleGetFunction(found, self._module[0], kernel.encode()), kernel)
            self._functions[kernel] = found[0]
        return self._functions[kernel]

    def _enter(self) -> None:
        """Make the GPU's context current for the calling thread."""
        self._check(self._lib.cuCtxSetCurrent(self._context[0]))

    def _advice(self) -> str:
        """Return advice for kernels that fail to load because NVRTC is newer than the driver."""
        compiler, known = version(), self.card.cuda
        if compiler <= known:
            return ""
        release = "{}.{}".format(*known)
        other = f", or run `pip install '{WHEEL}=={release}.*'`" if compiler[0] == known[0] else ""
        return (
            f". The driver supports CUDA {release}, but NVRTC is version {compiler[0]}.{compiler[1]}: install a "
            f"driver for that version or a newer one{other}"
        )

"""A simulated GPU: importing this gives the process the device "mps" of ``device.cpp``, for good. It needs g++.

Trainers choose it by themselves, and its backward pass runs on another thread, as CUDA's does. It rounds as the CPU
does, and says nothing about a real GPU's kernels, memory or speed.
"""

from __future__ import annotations

import platform
import subprocess
import tempfile
from pathlib import Path
from typing import Any

import torch
from torch import Tensor

from solvent.ml.exact.cuda.code_cache import cached

GPU = torch.device("mps", 0)
SOURCE = Path(__file__).with_suffix(".cpp")


def _load_library() -> None:
    home = Path(torch.__file__).parent
    flags = ["-std=c++20", "-shared", "-fPIC", f"-I{home}/include", f"-L{home}/lib", "-lc10", "-ltorch_cpu"]
    with tempfile.TemporaryDirectory() as folder:
        library = Path(folder, "device.so")

        def build() -> bytes:
            subprocess.run(["g++", SOURCE, *flags, "-o", library], check=True)
            return library.read_bytes()

        library.write_bytes(cached((torch.__version__, SOURCE.read_text()), build))
        torch.ops.load_library(library)


def _attend(query: Tensor, key: Tensor, value: Tensor, mask: Tensor | None = None, *args: Any, **kwargs: Any) -> Tensor:
    """PyTorch would look for this device's fused kernels."""
    if mask is not None and mask.dtype == torch.bool:
        mask = torch.zeros_like(mask, dtype=query.dtype).masked_fill(~mask, -torch.inf)
    return torch.ops.aten._scaled_dot_product_attention_math(query, key, value, mask, *args, **kwargs)[0]


def _normalize_batch(*args: Any) -> tuple[Tensor, ...]:
    """The fallback would lose the running statistics, since the schema does not say that they are written."""
    copies = [value.cpu() if isinstance(value, Tensor) else value for value in args]
    results = torch.native_batch_norm(*copies)
    for statistic, copy in zip(args[3:5], copies[3:5], strict=True):
        if statistic is not None:
            statistic.data.copy_(copy)
    return tuple(result.to(GPU) for result in results)


def _copy_storage(storage: torch.UntypedStorage) -> torch.UntypedStorage:
    return torch.empty(storage.nbytes(), dtype=torch.uint8, device=GPU).untyped_storage().copy_(storage)


_load_library()
_KERNELS = torch.library.Library("aten", "IMPL")
_KERNELS.impl("scaled_dot_product_attention", _attend, "MPS")
_KERNELS.impl("scaled_dot_product_attention", _attend, "AutogradMPS")
_KERNELS.impl("native_batch_norm", _normalize_batch, "MPS")
torch.UntypedStorage.mps = _copy_storage  # for torch.load
torch._C._has_mps = True
torch._C._mps_is_on_macos_or_newer = lambda *_: True
torch.backends.mps.is_available.cache_clear()
platform.processor = lambda: "arm"  # Lightning looks for this device only there

"""Half-precision tensors in NumPy, which has no bfloat16: ``u8[..., 2]`` arrays (`runtime.vm.operators_widening`)."""

from __future__ import annotations

import numpy as np


def widen_halves(stored: np.ndarray, suffix: str) -> np.ndarray:
    """Convert the bytes of ``bf16`` or ``f16`` numbers to float32, exactly. The last dimension is dropped."""
    bits = np.ascontiguousarray(stored).view("<u2")
    wide = bits.view("<f2").astype("<f4") if suffix == "f16" else (bits.astype("<u4") << np.uint32(16)).view("<f4")
    return wide.reshape(stored.shape[:-1])


def narrow_floats(wide: np.ndarray, suffix: str) -> np.ndarray:
    """Round float32 numbers to the nearest ``bf16`` or ``f16``, ties to even, as bytes. A dimension of 2 is added."""
    flat = np.ascontiguousarray(wide, "<f4").reshape(-1)
    if suffix == "f16":
        with np.errstate(over="ignore", invalid="ignore"):
            return flat.astype("<f2").view("u1").reshape(*wide.shape, 2)
    bits = flat.view("<u4")
    rounded: np.ndarray = (bits + 0x7FFF + (bits >> 16 & 1)) >> 16
    return rounded.astype("<u2").view("u1").reshape(*wide.shape, 2)

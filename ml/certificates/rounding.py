"""How far the reader's tensor is from the publisher's: PyTorch draws and computes other last bits on another CPU."""

from __future__ import annotations

from enum import IntEnum

import numpy as np

TOLERANCE = 2e-6
"""The relative difference that counts as rounding. Draws differ by under 5e-7 of their largest value between CPUs."""
NEAR_SHARE = 0.1
"""The share of a tensor's largest value by which image decoders, resizing or half precision may change an element."""
LARGEST_PER_DECILE = 40
"""About the largest magnitude of a normal draw, as a multiple of the first decile of its magnitudes."""
CHUNK = 1 << 20


class Distance(IntEnum):
    """How two tensors differ. Only up to `ROUNDING` do they count as the same, and only `FAR` has no innocent cause."""

    EQUAL = 0
    ROUNDING = 1
    NEAR = 2
    FAR = 3


def measure_distance(name: str, own: np.ndarray, published: np.ndarray) -> Distance:
    """Compare two tensors called ``name``. The tolerance follows from ``own`` alone, so a publisher cannot widen it."""
    if (own.dtype, own.shape) != (published.dtype, published.shape):
        return Distance.FAR
    # Each rotary frequency is multiplied by a position, so the smallest matters as much as the largest.
    is_by_element = "freq" in name.rpartition(".")[2]
    pieces = max(1, own.size // CHUNK)
    pairs = zip(np.array_split(own.reshape(-1), pieces), np.array_split(published.reshape(-1), pieces), strict=True)
    return max(_measure_chunk(*pair, is_by_element) for pair in pairs)


def _measure_chunk(own: np.ndarray, published: np.ndarray, is_by_element: bool) -> Distance:
    bits = f"u{own.itemsize}"
    differs = own.view(bits) != published.view(bits)
    if not differs.any():
        return Distance.EQUAL
    values = own[differs]
    if own.dtype == np.int32 or not (np.isfinite(values).all() and np.isfinite(published[differs]).all()):
        return Distance.FAR
    errors = np.abs(values.astype(np.float64) - published[differs])
    magnitudes = np.abs(own[np.isfinite(own) & (own != 0)])
    largest = float(magnitudes.max(initial=0))
    if own.dtype == np.float32 and largest:
        # A draw near zero is off by many units in its last place, so the tensor's scale counts. But a column of large
        # numbers, or a mask's -1e9, must not excuse changes of the others.
        scale = 0 if is_by_element else min(largest, LARGEST_PER_DECILE * float(np.quantile(magnitudes, 0.1)))
        allowed = TOLERANCE * np.maximum(np.abs(values), scale) * (values != 0)
        if (errors <= allowed).all():
            return Distance.ROUNDING
    return Distance.NEAR if errors.max() <= NEAR_SHARE * largest else Distance.FAR

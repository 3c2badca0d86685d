"""How a training state names its half-precision tensors.

A bfloat16 or float16 weight ``w`` of shape [...] is the tensor ``w:bf16`` or ``w:f16``, of type ``u8[..., 2]``. So a
state root commits to the format, and a state can be read without its program.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from solvent.runtime.vm.operators_widening import HALF_FORMATS


def join_name(name: str, suffix: str) -> str:
    """Return the name of a weight that is stored as ``bf16`` or ``f16``; unchanged for an empty ``suffix``."""
    return f"{name}:{suffix}" if suffix else name


def split_name(name: str, dtype: str, shape: Sequence[int]) -> tuple[str, str]:
    """Return a tensor's plain name and its format, which is empty unless it is a half-precision one."""
    plain, _, suffix = name.rpartition(":")
    is_half = plain and suffix in HALF_FORMATS and dtype == "u8" and tuple(shape[-1:]) == (2,)
    return (plain, suffix) if is_half else (name, "")


def find_halves(layout: Mapping[str, tuple[str, Sequence[int]]]) -> dict[str, str]:
    """Return the format of each half-precision tensor of a layout, by its plain name."""
    formats = {}
    for name, (dtype, shape) in layout.items():
        plain, suffix = split_name(name, dtype, shape)
        if suffix:
            formats[plain] = suffix
    return formats

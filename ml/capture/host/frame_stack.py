"""Room on CPython's frame stack for code that calls deeply and often, as PyTorch's dispatch modes do.

CPython keeps frames in chunks of 16 KiB. It maps a chunk when a call does not fit the current one, and unmaps it on
return. A hot function at such a boundary therefore pays two system calls and a page fault each time.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

Function = TypeVar("Function", bound=Callable[..., Any])
FRAME_SLOTS = 2**15
"""The pointers that an enlarged frame holds: 256 KiB. CPython rounds its chunk up to the next power of two, 512 KiB."""


def with_large_frame_stack(function: Function) -> Function:
    """Enlarge a plain function's frame, so that its chunk has about 256 KiB left for the frames of its calls."""
    function.__code__ = function.__code__.replace(co_stacksize=FRAME_SLOTS)
    return function

"""Finding the hook or callback that is running, to name it in a refusal."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator
from types import FrameType

LIBRARIES = frozenset(
    {"torch", "transformers", "accelerate", "peft", "datasets", "trl", "sentence_transformers"}
    | {"lightning", "lightning_fabric", "lightning_utilities", "pytorch_lightning", "torchmetrics"}
    | sys.stdlib_module_names
)
LOOP_MODULE = re.compile(r"(transformers|lightning\.pytorch|pytorch_lightning)\.(trainer|loops|strategies)")
"""The modules that call hooks. Some of their own functions are named like hooks."""
ENTRY = "LibraryLoop._run"
"""The function above which the stack is the script's, and not the loop's."""


def list_frames(entry: str = ENTRY) -> Iterator[FrameType]:
    """Yield the frames below the function ``entry`` that are not Solvent's, the innermost first."""
    frame: FrameType | None = sys._getframe(1)
    while frame is not None and frame.f_code.co_qualname != entry:
        if not get_module(frame).startswith("solvent."):
            yield frame
        frame = frame.f_back


def get_module(frame: FrameType) -> str:
    """Return the name of the module whose code a frame runs."""
    return str(frame.f_globals.get("__name__"))


def is_users(module: str) -> bool:
    """Return whether a module is neither Python's, nor Solvent's, nor of one of the `LIBRARIES`."""
    return module.partition(".")[0] not in LIBRARIES and not module.startswith("solvent.")


def name_caller() -> str | None:
    """Return the name of the running hook, or else of the user's innermost function; None within the library's loop."""
    frames = list(list_frames())
    hooks = [
        frame for frame in frames if frame.f_code.co_name.startswith("on_") and not LOOP_MODULE.match(get_module(frame))
    ]
    callers = hooks or [frame for frame in frames if is_users(get_module(frame))]
    return callers[0].f_code.co_qualname.rpartition("<locals>.")[2] if callers else None

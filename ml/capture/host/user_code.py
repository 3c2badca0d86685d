"""What counts as the user's code.

All code is the user's that is not of Python, NumPy, PyTorch, Solvent or a training library, wherever it is stored.
But a team's installed package cannot be told from a stranger's, which may keep caches, or compare a value only to
format it. So the checks that refuse on suspicion apply only to code that is not installed.
"""

from __future__ import annotations

import functools
import sys
from types import FrameType, TracebackType

FRAMEWORKS = frozenset({"solvent", "torch", "numpy"} | sys.stdlib_module_names)
TRAINING_LIBRARIES = frozenset(
    {"transformers", "accelerate", "peft", "datasets", "trl", "sentence_transformers", "bitsandbytes"}
    | {"lightning", "lightning_fabric", "lightning_utilities", "pytorch_lightning", "torchmetrics"}
)
KERNEL_WRAPPERS = "kernels._internals.layer."
"""If Hugging Face's ``kernels`` is installed, it wraps the attention of models such as Llama. Its name alone does not
identify it: a user may have a ``kernels.py``."""


def is_users(module: str) -> bool:
    """Return whether a module is the user's, installed or not."""
    package = module.partition(".")[0]
    return package not in FRAMEWORKS and package not in TRAINING_LIBRARIES and not module.startswith(KERNEL_WRAPPERS)


def is_installed(module: str) -> bool:
    """Return whether a module's package lies where pip or the system installs packages."""
    package = module.partition(".")[0]
    return package != "__main__" and _is_installed_file(str(getattr(sys.modules.get(package), "__file__", "")))


@functools.cache
def is_local(module: str | None) -> bool:
    """Return whether a module is one of the project's files, even if named like a library, as ``datasets.py`` is."""
    return str(module).partition(".")[0] not in FRAMEWORKS and not is_installed(str(module))


def is_script(frame: FrameType) -> bool:
    """Return whether a frame runs code of the user's that is not installed."""
    return is_users(get_module(frame)) and not _is_installed_file(frame.f_code.co_filename)


def _is_installed_file(path: str) -> bool:
    return "-packages/" in path


def get_module(frame: FrameType) -> str:
    """Return the name of the module whose code a frame runs."""
    return str(frame.f_globals.get("__name__"))


def find_users_error(error: BaseException) -> BaseException | None:
    """Return the error of the user's code that caused one of Solvent's, with a traceback that starts in that code."""
    cause = error.__cause__
    while cause is not None:
        # The exception classes of Solvent and of the tracer report nothing that fails in plain PyTorch.
        is_of_compiler = type(cause).__module__.startswith(("solvent.", "torch.fx.", "torch._subclasses."))
        if not is_of_compiler and (entry := _skip_to_user(cause.__traceback__)):
            return cause.with_traceback(entry)
        cause = cause.__cause__
    return None


def _skip_to_user(entry: TracebackType | None) -> TracebackType | None:
    # The tracer generates a wrapper that belongs to no module.
    while entry is not None and not ("__name__" in entry.tb_frame.f_globals and is_users(get_module(entry.tb_frame))):
        entry = entry.tb_next
    return entry

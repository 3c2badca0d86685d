"""One training job: its files and data, its steps from any checkpoint, and its proof.

Submodules are imported on first use, as in ``training.bundle.Bundle``. Code that must load without NumPy, such as
``solvent task list``, reaches them that way.
"""

from importlib import import_module
from importlib.util import find_spec
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from solvent.ml.training import (
        base_files,
        bundle,
        hashing,
        large_arrays,
        local,
        model_folder,
        proof,
        start_weights,
        tensor_files,
        tensors,
        weight_cache,
    )

    __all__ = [
        "base_files", "bundle", "hashing", "large_arrays", "local", "model_folder", "proof", "start_weights",
        "tensor_files", "tensors", "weight_cache",
    ]  # fmt: skip
else:

    def __getattr__(name: str) -> object:
        if name.startswith("_") or find_spec(f"{__name__}.{name}") is None:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return import_module(f"{__name__}.{name}")

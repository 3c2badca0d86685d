"""One training job: its files and data, its steps from any checkpoint, and its proof.

Submodules are imported on first use, as in ``training.bundle.Bundle``. Code that must load without NumPy, such as
``solvent task list``, reaches them that way.
"""

from typing import TYPE_CHECKING

from solvent.ml.lazy_imports import import_on_access

if TYPE_CHECKING:
    from solvent.ml.training import (
        bundle,
        hashing,
        large_arrays,
        local,
        proof,
        saved_models,
        tensor_files,
        tensors,
        transfers,
        weights,
    )

    __all__ = [
        "bundle",
        "hashing",
        "large_arrays",
        "local",
        "proof",
        "saved_models",
        "tensor_files",
        "tensors",
        "transfers",
        "weights",
    ]
else:
    __getattr__ = import_on_access(__name__)

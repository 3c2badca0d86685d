"""A task's start weights: drawn, cached on this machine, or read from a published base model."""

from typing import TYPE_CHECKING

from solvent.ml.lazy_imports import import_on_access

if TYPE_CHECKING:
    from solvent.ml.training.weights import base_files, start_weights, weight_cache

    __all__ = ["base_files", "start_weights", "weight_cache"]
else:
    __getattr__ = import_on_access(__name__)

"""Writing a settled model into a folder, with its certificate and companion files."""

from typing import TYPE_CHECKING

from solvent.ml.lazy_imports import import_on_access

if TYPE_CHECKING:
    from solvent.ml.training.saved_models import model_folder

    __all__ = ["model_folder"]
else:
    __getattr__ = import_on_access(__name__)

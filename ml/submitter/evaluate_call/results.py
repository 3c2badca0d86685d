"""The public path of `Evaluation`."""

from solvent.ml.backend.scores import Evaluation

__all__ = ["Evaluation"]

"""A public path of `solvent.evaluate`."""

from solvent.ml.api.evaluate import evaluate

__all__ = ["evaluate"]

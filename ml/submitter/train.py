"""A public path of `solvent.train`."""

from solvent.ml.api.train import train

__all__ = ["train"]

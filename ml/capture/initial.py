"""The distributions of initial weights that a task file's ``INITIAL`` accepts."""

from solvent.ml.capture.init.distributions import Normal, Uniform

__all__ = ["Normal", "Uniform"]

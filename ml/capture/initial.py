"""The distributions of initial weights that a task file's ``INITIAL`` accepts."""

from solvent.ml.capture.init.distributions import Normal, Uniform
from solvent.moved import forward

__all__ = ["Normal", "Uniform"]
__getattr__ = forward(__name__)

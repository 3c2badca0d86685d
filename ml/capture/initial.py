"""The distributions from which ``INITIAL`` has a task's first weights drawn."""

from solvent.ml.capture.init.distributions import Normal, Uniform
from solvent.moved import forward

__all__ = ["Normal", "Uniform"]
__getattr__ = forward(__name__)

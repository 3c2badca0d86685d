"""Models of the market's incentives: payoffs, best responses and validators' pay."""

from solvent.moved import forward

__getattr__ = forward(__name__)  # this was a module in releases up to 0.4.0

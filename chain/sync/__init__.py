"""Catching up with the network: block sync, warp sync, and the state and history behind it."""

from solvent.moved import forward

__getattr__ = forward(__name__)  # this was a module in releases up to 0.4.0

"""A task's checkpoints: their files and manifest, the background writer, and the loss log."""

from solvent.moved import forward

__getattr__ = forward(__name__)  # this was a module in releases up to 0.4.0

"""The exploit search: coalitions play against the shipped workers, and a judge looks for unearned gains."""

from solvent.moved import forward

__getattr__ = forward(__name__)  # this was a module in releases up to 0.4.0

"""Alias of `solvent.bench.market.harness.holder`, under its name in releases 0.1.0 and 0.2.0."""

from solvent.bench.market.harness.holder import Holder as PersonWhoHolds

__all__ = ["PersonWhoHolds"]

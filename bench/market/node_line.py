"""Alias of `solvent.bench.market.harness.node_line`, under its name in release 0.2.0."""

from solvent.bench.market.harness.node_line import NodeConnection as NodeLine

__all__ = ["NodeLine"]

"""The name under which release 0.2.0 had `solvent.bench.market.harness.node_line`."""

from solvent.bench.market.harness.node_line import NodeLine

__all__ = ["NodeLine"]

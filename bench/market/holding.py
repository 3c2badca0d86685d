"""The name under which releases 0.1.0 and 0.2.0 had `solvent.bench.market.harness.holder`."""

from solvent.bench.market.harness.holder import Holder as PersonWhoHolds

__all__ = ["PersonWhoHolds"]

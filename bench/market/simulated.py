"""Aliases of `solvent.bench.market.harness.network`, under its names in releases 0.1.0 and 0.2.0."""

from solvent.bench.market.harness.accounts import account, seed
from solvent.bench.market.harness.market import BALANCE, BOND, HOLDER
from solvent.bench.market.harness.network import (
    PARAMETERS,
    START,
    VALIDATORS,
    build_genesis,
)
from solvent.bench.market.harness.network import NetworkMarket as Market
from solvent.bench.market.harness.network import (
    NetworkSnapshot as Morning,
)
from solvent.bench.market.harness.network import (
    initial_snapshot as first_morning,
)

__all__ = [
    "BALANCE",
    "BOND",
    "HOLDER",
    "PARAMETERS",
    "START",
    "VALIDATORS",
    "Market",
    "Morning",
    "account",
    "build_genesis",
    "first_morning",
    "seed",
]

"""Aliases of `solvent.bench.market.harness.network`, under its names in releases 0.1.0 and 0.2.0."""

from solvent.bench.market.harness.accounts import account, seed
from solvent.bench.market.harness.market import BALANCE, BOND, HOLDER
from solvent.bench.market.harness.network import PARAMETERS, START, VALIDATORS, Morning, build_genesis, first_morning
from solvent.bench.market.harness.network import NetworkMarket as Market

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

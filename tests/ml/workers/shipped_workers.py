"""The shipped workers on a market that a test controls."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.rules import Rules
from solvent.runtime.pallets import system
from solvent.runtime.parameters import TOKEN
from tests.runtime.pallets.blobs.preset_markets import phase

SUBMITTER, SOLVER, VERIFIER, WATCHER = "//Submitter", "//Solver", "//Verifier", "//Whistleblower"
FRIENDS = [f"//Friend{number}" for number in range(16)]
HOLDERS = [f"//Holder{number}" for number in range(3)]
BALANCE, FEES, SALT = 1_000_000 * TOKEN, TOKEN // 10, bytes(32)


@contextmanager
def playing(solver: str = "honest", verifier: str = "honest") -> Iterator[PalletMarket]:
    people = dict.fromkeys((SUBMITTER, SOLVER, VERIFIER, WATCHER, *FRIENDS, *HOLDERS), BALANCE)
    parameters = {"market": {"forced_rarity": 2**31}}
    with PalletMarket(Rules.of(system.RULES_VERSION), "mainnet", people, faster=10, parameters=parameters) as market:
        market.solver(SOLVER, solver, price=1, bond=BALANCE // 10)
        market.verifier(VERIFIER, verifier, price=1, bond=BALANCE // 10)
        market.whistleblower(WATCHER, extra_segments=2)
        for name in HOLDERS:
            market.holder(name)
        market.play(lambda: False, 4)
        yield market
        market.check()


def decide(market: PalletMarket, task: bytes) -> str:
    market.run(lambda: phase(market, task) in ("void", "done"))
    return phase(market, task)

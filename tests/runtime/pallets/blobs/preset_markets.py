"""Markets with the real amounts of each preset, played by the shipped workers."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from solvent.bench.market.harness.chain import NEVER
from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.rules import Rules
from solvent.chain.rules import rules_of_block
from solvent.runtime.pallets import proofs, system
from solvent.runtime.parameters import TOKEN
from solvent.runtime.releases.versions import draft_version

SUBMITTER, SOLVER, VERIFIER, STRANGER = "//Submitter", "//Solver", "//Verifier", "//Stranger"
HOLDERS = [f"//Holder{number}" for number in range(6)]
PEOPLE = dict.fromkeys((SUBMITTER, SOLVER, VERIFIER, STRANGER, *HOLDERS), 20_000 * TOKEN)
PRESETS = ("dev", "testnet", "mainnet")
SHORT_WEEK = {"clock_blocks": 181}
"""Parameters of disputes for a test that waits until a worker's week is over."""
FEES = TOKEN // 2
"""More than anybody here pays for calls and holders."""


@contextmanager
def playing(preset: str, version: int = system.RULES_VERSION, **parameters: Any) -> Iterator[PalletMarket]:
    """A market with one solver and one verifier, whose validators run their nodes. Nobody votes in it."""
    with PalletMarket(Rules.of(version), preset, PEOPLE, faster=10, parameters=parameters) as market:
        state = market.state
        for vote in (market.rules.democracy.NEXT_LAUNCH, market.rules.council.TERM_END):  # `jump` stops at each
            vote.put(state, NEVER)
        market.chain.commit(state)
        market.solver(SOLVER)
        market.verifier(VERIFIER)
        for name in HOLDERS if preset == "mainnet" else ():
            market.holder(name, bond=1_000 * TOKEN)
        market.play(lambda: False, 4)
        yield market
        market.check()


def gain(market: PalletMarket, name: str) -> int:
    return market.wealth(name) - PEOPLE[name]


def phase(market: PalletMarket, task: bytes) -> str:
    board = proofs.AUDITS.get(market.state, task)
    return board.phase if board else ""


def require_paid(market: PalletMarket, task: bytes) -> None:
    record = market.run_until(task, "settled")
    assert (record.attempt, record.slashes) == (1, ())
    assert gain(market, SOLVER) > record.estimate.solver_fee - FEES


def upgraded(market: PalletMarket) -> None:
    """Migrate the chain to the draft, as a node does; the players go on."""
    state = market.state
    rules_of_block(state, market.number + 1, {draft_version(): market.number + 1})
    assert system.RUNTIME_VERSION.get(state) == draft_version(), "a migration has failed"
    market.chain.commit(state)
    market.chain.rules = market.rules = Rules.of(system.RULES_VERSION)

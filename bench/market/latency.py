"""Dispute duration by block time, measured with the shipped workers on a simulated network of validators.

Each move waits until a validator has authored and gossiped its block and the opponent has seen it. This runs in virtual
time (`solvent.bench.market.harness.network`), so the players' computation is not included.
"""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from solvent.bench.market.adversary_cases import ACCOUNT_NAMES, ADVERSARIES, EXACT, HONEST_NAMES
from solvent.bench.market.adversary_scenarios import small_bundle, submit
from solvent.bench.market.harness.network import NetworkMarket, initial_snapshot
from solvent.ml.adversaries.strategies import SOLVER, VERIFIER
from solvent.ml.training.bundle import Bundle
from solvent.runtime.pallets import disputes
from solvent.runtime.pallets.disputes.storage import DisputeDecided, DisputeOpened, MovePlayed


@dataclass(frozen=True)
class Latency:
    """Moves, blocks and seconds from a dispute's opening to its verdict, with a slot every ``slot_seconds``."""

    slot_seconds: int
    moves: int
    blocks: int
    seconds: int


def begin_dispute(market: NetworkMarket, bundle: Bundle) -> bytes:
    """Run until a verifier disputes a solver's single wrong multiplication. Return the task id."""
    market.join(ADVERSARIES[SOLVER], SOLVER, "corrupt")
    market.join(HONEST_NAMES[VERIFIER][0], VERIFIER)
    name = submit(market, bundle, "a dispute", EXACT)
    market.run(lambda: is_disputed(market))
    return name


def is_disputed(market: NetworkMarket) -> bool:
    """Return whether a dispute is open."""
    return any(True for _ in disputes.GAMES.items(market.state))


def measure_latency(folder: Path, slot_seconds: int) -> Latency:
    """Play a dispute on a network with a slot every ``slot_seconds``."""
    parameters = {"block": {"slot_milliseconds": 1000 * slot_seconds}}
    market = NetworkMarket(folder / "market", initial_snapshot(ACCOUNT_NAMES, parameters))
    begin_dispute(market, small_bundle(folder / "bundle"))
    market.run(lambda: not is_disputed(market))
    history = list(market.history())
    (opened,) = (block for block, event in history if isinstance(event, DisputeOpened))
    (decided,) = (block for block, event in history if isinstance(event, DisputeDecided))
    moves = sum(isinstance(event, MovePlayed) for _, event in history)
    return Latency(slot_seconds, moves, decided.number - opened.number, (decided.slot - opened.slot) * slot_seconds)

"""How long a dispute takes by the time between blocks: real workers play it on a simulated network of validators.

What a move waits for is its block, which some validator has to draw, make and send around; then the other side has to
see it. All of that happens in virtual time (`solvent.bench.market.harness.network`). What the players think comes
on top.
"""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from solvent.bench.market.characters import EXACT, FAMILY, HONEST_PEOPLE, PEOPLE
from solvent.bench.market.harness.network import NetworkMarket, first_morning
from solvent.bench.market.stories import small_bundle, submit
from solvent.ml.adversaries.strategies import SOLVER, VERIFIER
from solvent.ml.training.bundle import Bundle
from solvent.runtime.pallets import disputes
from solvent.runtime.pallets.disputes.storage import DisputeDecided, DisputeOpened, MovePlayed


@dataclass(frozen=True)
class Latency:
    """A dispute from its opening to the verdict, with a slot every ``slot_seconds``: moves, blocks, and seconds."""

    slot_seconds: int
    moves: int
    blocks: int
    seconds: int


def begin_dispute(market: NetworkMarket, bundle: Bundle) -> bytes:
    """Let a solver get one multiplication wrong, until a verifier disputes that; returns the task's name."""
    market.join(FAMILY[SOLVER], SOLVER, "corrupt")
    market.join(HONEST_PEOPLE[VERIFIER][0], VERIFIER)
    name = submit(market, bundle, "a dispute", EXACT)
    market.run(lambda: is_disputed(market))
    return name


def is_disputed(market: NetworkMarket) -> bool:
    """Whether a dispute is open."""
    return any(True for _ in disputes.GAMES.items(market.state))


def measure_latency(folder: Path, slot_seconds: int) -> Latency:
    """Play a dispute on a network with a slot every so many seconds."""
    parameters = {"block": {"slot_milliseconds": 1000 * slot_seconds}}
    market = NetworkMarket(folder / "market", first_morning(PEOPLE, parameters))
    begin_dispute(market, small_bundle(folder / "bundle"))
    market.run(lambda: not is_disputed(market))
    history = list(market.history())
    (opened,) = (block for block, event in history if isinstance(event, DisputeOpened))
    (decided,) = (block for block, event in history if isinstance(event, DisputeDecided))
    moves = sum(isinstance(event, MovePlayed) for _, event in history)
    return Latency(slot_seconds, moves, decided.number - opened.number, (decided.slot - opened.slot) * slot_seconds)

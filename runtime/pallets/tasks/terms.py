"""Market parameters by edition: `terms_of` gives those of a task's submission, whatever governance changes later."""

from __future__ import annotations

from solvent.runtime.codec import U32, Hash, replace
from solvent.runtime.market_parameters import MarketParameters
from solvent.runtime.pallets import system, workers
from solvent.runtime.pallets.tasks.storage import PALLET
from solvent.runtime.state import Map, State

EDITION = PALLET.value("edition", U32, 0)
"""How often a vote has changed the market's parameters."""
FORMER: Map[int, MarketParameters] = PALLET.map("former", U32, MarketParameters)
"""The parameters of every edition before the present one."""
TERMS: Map[bytes, int] = PALLET.map("terms", Hash, U32)
"""Task -> the edition that it was submitted under, where that is not the first one."""


def store_terms(state: State, task: bytes) -> None:
    """Pin a new task to the current market parameters."""
    edition = EDITION.get(state)
    if edition:
        TERMS.put(state, task, edition)


def terms_of(state: State, task: bytes) -> MarketParameters:
    """Return the market parameters that apply to a task."""
    return FORMER.get(state, TERMS.get(state, task) or 0) or workers.parameters(state)


def change_market(state: State, market: MarketParameters) -> None:
    """Set the market parameters for tasks submitted from now on."""
    edition = EDITION.get(state)
    parameters = system.parameters(state)
    FORMER.put(state, edition, parameters.market)
    EDITION.put(state, edition + 1)
    system.PARAMETERS.put(state, replace(parameters, market=market))

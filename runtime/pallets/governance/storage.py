"""What all of governance shares: its figures, the locks on voters' tokens, and the errors about both."""

from __future__ import annotations

from solvent.runtime.codec import U63, AccountId, Record
from solvent.runtime.errors import DispatchError
from solvent.runtime.governance_parameters import LIVE, GovernanceParameters, first_figures
from solvent.runtime.pallet import Pallet
from solvent.runtime.pallets import balances, system
from solvent.runtime.state import Map, State

PALLET = Pallet("governance")

REASON = balances.GOVERNANCE
"""Why voters' and candidates' tokens are held."""


class Lock(Record):
    """Tokens that one purpose needs. ``until`` is the clock height at which they are free, or 0 as long as the purpose
    lasts."""

    purpose: str
    amount: U63
    until: U63


# --- storage

FIGURES = PALLET.value("figures", GovernanceParameters, LIVE)
LOCKS: Map[bytes, tuple[Lock, ...]] = PALLET.map("locks", AccountId, tuple[Lock, ...])
"""Each account's locks. They overlap: the same token may vote, stand for the council and serve a conviction."""

# --- errors


@PALLET.error
class UnknownParameter(DispatchError):
    """No vote may change a parameter of that name."""


@PALLET.error
class OutOfBounds(DispatchError):
    """A value is below the lowest or above the highest that a vote may choose, or does not go with another one."""


@PALLET.error
class NoChange(DispatchError):
    """The proposal names no parameter, names one twice, or gives them all the values that they have."""


@PALLET.on_upgrade(2)
def begin(state: State) -> None:
    """Give the network the figures that its kind begins with."""
    FIGURES.put(state, first_figures(system.parameters(state).preset))


def figures(state: State) -> GovernanceParameters:
    """What votes that begin now go by."""
    return FIGURES.get(state)

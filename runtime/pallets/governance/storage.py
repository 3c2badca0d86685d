"""Storage and errors of the governance pallet: the governance parameters and each account's locks."""

from __future__ import annotations

from solvent.runtime.codec import U63, AccountId, Record
from solvent.runtime.errors import DispatchError
from solvent.runtime.governance_parameters import LIVE, GovernanceParameters, initial_parameters
from solvent.runtime.pallet import Pallet
from solvent.runtime.pallets import balances, system
from solvent.runtime.state import Map, State

PALLET = Pallet("governance")

REASON = balances.GOVERNANCE
"""The reason under which voters' and candidates' tokens are held."""


class Lock(Record):
    """Tokens that are locked for one purpose."""

    purpose: str
    """``ballot``, ``candidacy``, ``votes``, ``delegation`` or ``conviction``."""
    amount: U63
    """The units locked."""
    until: U63
    """The clock height at which the lock expires, or 0 if it lasts as long as its purpose."""


# --- storage

FIGURES = PALLET.value("figures", GovernanceParameters, LIVE)
"""The current governance parameters."""
LOCKS: Map[bytes, tuple[Lock, ...]] = PALLET.map("locks", AccountId, tuple[Lock, ...])
"""Each account's locks. They overlap: the same token may back a vote, a candidacy and a conviction lock."""

# --- errors


@PALLET.error
class UnknownParameter(DispatchError):
    """The parameter does not exist, or a referendum may not change it."""


@PALLET.error
class OutOfBounds(DispatchError):
    """The value is outside the bounds that a referendum may choose, or conflicts with another parameter."""


@PALLET.error
class NoChange(DispatchError):
    """The proposal changes nothing, or names a parameter twice."""


@PALLET.on_upgrade(2)
def begin(state: State) -> None:
    """Store the initial governance parameters of the network's preset."""
    FIGURES.put(state, initial_parameters(system.parameters(state).preset))


def parameters(state: State) -> GovernanceParameters:
    """Return the current governance parameters."""
    return FIGURES.get(state)

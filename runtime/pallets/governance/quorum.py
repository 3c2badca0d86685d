"""The quorum: the tokens that must back a referendum or a council, so that the only voter does not decide alone.

A chain with one author has none. Its author decides anyway, and its keys are public.
"""

from __future__ import annotations

from solvent.runtime.codec import U32
from solvent.runtime.market_parameters import parts_of
from solvent.runtime.pallets import system
from solvent.runtime.pallets.governance.storage import PALLET
from solvent.runtime.state import State

NETWORK_QUORUM = 50_000_000
"""The `QUORUM` of a chain with several authors: 5 %."""

QUORUM = PALLET.value("quorum", U32, 0)
"""The quorum, in parts per billion of all tokens."""


@PALLET.on_upgrade(8)
def require_quorum(state: State) -> None:
    """Give a chain with several authors its quorum."""
    if not system.has_one_author(state):
        QUORUM.put(state, NETWORK_QUORUM)


def compute_quorum(state: State, electorate: int) -> int:
    """Return the quorum in units, if all tokens are ``electorate`` units."""
    return parts_of(electorate, QUORUM.get(state))

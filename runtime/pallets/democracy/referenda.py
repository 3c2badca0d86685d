"""Starting, ending and tallying referenda."""

from __future__ import annotations

from collections.abc import Sequence

from solvent.runtime.codec import replace
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import balances, governance
from solvent.runtime.pallets.democracy.decisions import Decision
from solvent.runtime.pallets.democracy.storage import (
    DUES,
    FIRST_WITH_QUORUM,
    MAXIMUM_OF_COUNCIL,
    MAXIMUM_REFERENDA,
    PALLET,
    REFERENDA,
    REFERENDUM_COUNT,
    RUNNING,
    VOTING,
    Due,
    Referendum,
    ReferendumBegan,
    TooManyReferenda,
    UnknownReferendum,
)
from solvent.runtime.pallets.democracy.threshold import NOTHING, add, is_carried
from solvent.runtime.state import State


def begin_referendum(ctx: Context, decision: Decision, threshold: str, origin: str, is_urgent: bool = False) -> int:
    """Start a referendum and return its number. Some slots are reserved for public proposals. Raises
    `TooManyReferenda`."""
    state = ctx.state
    parameters = governance.parameters(ctx.state)
    running = RUNNING.get(ctx.state)
    if len(running) >= (MAXIMUM_OF_COUNCIL if origin == "council" else MAXIMUM_REFERENDA):
        raise TooManyReferenda(f"{len(running)} referenda are running; wait until one of them ends")
    number = REFERENDUM_COUNT.get(state)
    end = ctx.clock + (parameters.urgent_blocks if is_urgent else parameters.voting_blocks)
    referendum = Referendum(
        decision=decision,
        threshold=threshold,
        origin=origin,
        status=VOTING,
        begun=ctx.clock,
        end=end,
        delay=parameters.urgent_blocks if is_urgent else parameters.enactment_blocks,
        period=parameters.enactment_blocks,
        ayes=NOTHING,
        nays=NOTHING,
        electorate=0,
    )
    REFERENDUM_COUNT.put(state, number + 1)
    REFERENDA.put(state, number, referendum)
    RUNNING.put(state, (*running, number))
    DUES.schedule(state, end, Due(referendum=number, status=VOTING))
    ctx.deposit(ReferendumBegan(referendum=number, threshold=threshold, origin=origin, end=end))
    return number


@PALLET.on_upgrade(8)
def spare_open_referenda(state: State) -> None:
    """Let the referenda that have begun keep their rule: their voters knew of no quorum."""
    FIRST_WITH_QUORUM.put(state, REFERENDUM_COUNT.get(state))


def quorum_of(state: State, number: int, electorate: int) -> int:
    """Return the units that must vote aye in a referendum, whatever their conviction."""
    return governance.compute_quorum(state, electorate) if number >= FIRST_WITH_QUORUM.get(state) else 0


def is_passing(state: State, number: int, referendum: Referendum) -> bool:
    """Return whether a referendum would pass if its vote ended now: it has its quorum and its majority."""
    electorate = balances.ISSUANCE.get(state)
    has_quorum = sum(referendum.ayes) >= quorum_of(state, number, electorate)
    return has_quorum and is_carried(referendum.threshold, referendum.ayes, referendum.nays, electorate)


def end_referendum(state: State, number: int, found: Referendum, status: str) -> None:
    """Close voting on a referendum."""
    REFERENDA.put(state, number, replace(found, status=status, electorate=balances.ISSUANCE.get(state)))
    RUNNING.put(state, tuple(other for other in RUNNING.get(state) if other != number))


def require_running(ctx: Context, number: int) -> Referendum:
    """Return a referendum that is open for voting, as it is until the block that ends it. Raises
    `UnknownReferendum`."""
    referendum = REFERENDA.get(ctx.state, number)
    if referendum is None or referendum.status != VOTING:
        reason = f"it is {referendum.status}" if referendum else "it has not started"
        raise UnknownReferendum(f"referendum {number} is not open for voting: {reason}")
    return referendum


def count_stakes(state: State, number: int, aye: bool, stakes: Sequence[int], sign: int = 1) -> None:
    """Add stakes to one side of a vote, or with ``sign`` -1 take them away."""
    referendum = REFERENDA.get(state, number)
    assert referendum is not None
    if aye:
        referendum = replace(referendum, ayes=add(referendum.ayes, stakes, sign))
    else:
        referendum = replace(referendum, nays=add(referendum.nays, stakes, sign))
    REFERENDA.put(state, number, referendum)

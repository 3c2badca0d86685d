"""Validation and enactment of referendum decisions.

A decision is validated when it is proposed and again when it is enacted, since other referenda may have changed the
state in between.
"""

from __future__ import annotations

from solvent.runtime.codec import Record, replace
from solvent.runtime.governance_parameters import GovernanceParameters
from solvent.runtime.market_parameters import MarketParameters
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import governance, payments, system, tasks
from solvent.runtime.pallets.democracy.decisions import CancelReferendum, Decision, ScheduleRules, SetParameters
from solvent.runtime.pallets.democracy.referenda import end_referendum
from solvent.runtime.pallets.democracy.storage import (
    CANCELLED,
    PASSED,
    REFERENDA,
    VOTING,
    BadRules,
    Referendum,
    ReferendumCancelled,
    UnknownReferendum,
)
from solvent.runtime.pallets.governance.bounds import FEES, GOVERNANCE, MARKET
from solvent.runtime.state import State

MAXIMUM_AHEAD = 50_000_000
"""Most blocks until a scheduled runtime upgrade: several years."""


def group_of(state: State, name: str) -> Record:
    """Return the current parameters of a group that referenda may change. Raises `governance.UnknownParameter`."""
    network = system.parameters(state)
    groups: dict[str, Record] = {FEES: network.fees, MARKET: network.market, GOVERNANCE: governance.parameters(state)}
    if name not in groups:
        raise governance.UnknownParameter(
            f"unknown parameter group {name!r:.60}; a referendum may change {', '.join(groups)}"
        )
    return groups[name]


def changed_group(state: State, decision: SetParameters) -> Record:
    """Return a group's parameters with the decision applied. Raises what `governance.apply_changes` does."""
    before = group_of(state, decision.group)
    return governance.apply_changes(system.parameters(state).preset, decision.group, before, decision.changes)


def require_possible(ctx: Context, decision: Decision) -> None:
    """Raise the error that the decision would end with if it took effect in this block."""
    if isinstance(decision, SetParameters):
        changed_group(ctx.state, decision)
    elif isinstance(decision, ScheduleRules):
        _require_schedulable(ctx, decision)
    elif isinstance(decision, CancelReferendum):
        _require_open(ctx.state, decision)
    else:
        payments.require_payable(ctx.state, decision)


def _require_schedulable(ctx: Context, decision: ScheduleRules) -> None:
    """Raise `BadRules` unless this runtime upgrade, or rehearsal of one, can be scheduled."""
    next_version = system.RUNTIME_VERSION.get(ctx.state) + 1
    is_rehearsal = decision.version == system.REHEARSAL and system.allows_rehearsal(ctx.state)
    if not (is_rehearsal or decision.version == next_version) or decision.height > ctx.number + MAXIMUM_AHEAD:
        raise BadRules(
            f"cannot schedule runtime version {decision.version} at block {decision.height}: the next version is "
            f"{next_version}, and the latest possible block is {ctx.number + MAXIMUM_AHEAD}"
        )
    if is_rehearsal and system.UPGRADE.get(ctx.state).version == next_version:
        raise BadRules(f"a rehearsal would replace the scheduled upgrade to runtime version {next_version}")
    if system.has_one_author(ctx.state) and not is_rehearsal:
        raise BadRules(
            f"cannot vote for runtime version {next_version}: this chain has one author, whose release may lack it"
        )


def _require_open(state: State, decision: CancelReferendum) -> Referendum:
    """Return the referendum to cancel. Raises `UnknownReferendum` unless it is running or awaits enactment."""
    referendum = REFERENDA.get(state, decision.referendum)
    if referendum is None or referendum.status not in (VOTING, PASSED):
        raise UnknownReferendum(
            f"referendum {decision.referendum} is {'unknown' if referendum is None else referendum.status}"
        )
    return referendum


def enact(ctx: Context, decision: Decision) -> None:
    """Enact a decision. Raises what `require_possible` does."""
    require_possible(ctx, decision)
    if isinstance(decision, SetParameters):
        _set_parameters(ctx.state, changed_group(ctx.state, decision))
    elif isinstance(decision, ScheduleRules):
        notice = system.parameters(ctx.state).consensus.epoch_slots
        height = max(decision.height, ctx.number + notice)  # nodes can warn for a session at least
        system.UPGRADE.put(ctx.state, system.Upgrade(version=decision.version, height=height))
    elif isinstance(decision, CancelReferendum):
        referendum = _require_open(ctx.state, decision)
        end_referendum(ctx.state, decision.referendum, referendum, CANCELLED)
        ctx.deposit(ReferendumCancelled(referendum=decision.referendum))
    else:
        payments.approve(ctx, decision)


def _set_parameters(state: State, changed: Record) -> None:
    if isinstance(changed, GovernanceParameters):
        governance.FIGURES.put(state, changed)
    elif isinstance(changed, MarketParameters):
        tasks.change_market(state, changed)
    else:
        system.PARAMETERS.put(state, replace(system.parameters(state), fees=changed))

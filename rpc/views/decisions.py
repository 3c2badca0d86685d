"""Views of governance decisions: readable descriptions of what a referendum would change, and when."""

from __future__ import annotations

from collections.abc import Iterator

from solvent.rpc.answers.governance import BoundJson, ChangeJson, DecisionJson, PayJson
from solvent.rpc.views.render import hex_of
from solvent.runtime.codec import encode
from solvent.runtime.crypto import to_ss58
from solvent.runtime.errors import DispatchError
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import democracy, governance, payments, system
from solvent.runtime.pallets.democracy import Decision, ScheduleRules, SetParameters
from solvent.runtime.pallets.governance import Bound
from solvent.runtime.pallets.payments import Pay
from solvent.runtime.parameters import PARTS, TOKEN
from solvent.runtime.releases.versions import as_of, describe_version, resolve
from solvent.runtime.state import State
from solvent.text.times import show_duration


def show_decimal(value: int, unit: int) -> str:
    """Format ``value / one`` without trailing zeros. ``unit`` is a power of ten."""
    whole, rest = divmod(value, unit)
    digits = str(rest).zfill(len(str(unit)) - 1).rstrip("0")
    return f"{whole:,}.{digits}" if digits else f"{whole:,}"


def show_amount(units: int) -> str:
    return f"{show_decimal(units, TOKEN)} SOLV"


def show_blocks(state: State, blocks: int) -> str:
    """Format a number of blocks with their approximate duration."""
    seconds = blocks * system.parameters(state).block.slot_milliseconds // 1_000
    return f"{blocks:,} block{'' if blocks == 1 else 's'} ({show_duration(seconds)})"


def show_value(state: State, unit: str, value: int) -> str:
    """Format a parameter's value for display."""
    if unit == "units":
        return show_amount(value)
    if unit == "blocks":
        return show_blocks(state, value)
    return show_decimal(value, PARTS) if unit == "parts" else str(value)


def value_of(state: State, bound: Bound) -> int:
    """Return a parameter's current value."""
    value: int = getattr(democracy.group_of(state, bound.group), bound.name)
    return value


def render_bound(state: State, bound: Bound) -> BoundJson:
    value = value_of(state, bound)
    return {
        "group": bound.group,
        "name": bound.name,
        "value": str(value),
        "lowest": str(bound.lowest),
        "highest": str(bound.highest),
        "unit": bound.unit,
        "shown": show_value(state, bound.unit, value),
        "applies": bound.applies,
        "words": bound.words,
    }


def render_pay(pay: Pay) -> PayJson:
    return {
        "to": to_ss58(pay.to),
        "amount": str(payments.total(pay)),
        "parts": [{"amount": str(instalment.amount), "after": str(instalment.after)} for instalment in pay.parts],
        "purpose": pay.purpose,
    }


def render_decision(state: State, decision: Decision, is_open: bool = True) -> DecisionJson:
    """Render a decision's effect on that state. One that is not ``is_open`` changes nothing."""
    changes = list(_changes(state, decision, is_open)) if isinstance(decision, SetParameters) else []
    rules = [str(decision.version), str(decision.height)] if isinstance(decision, ScheduleRules) else None
    return {
        "kind": type(decision).__name__,  # type: ignore[typeddict-item]
        "summary": _summary(state, decision, changes),
        "changes": changes,
        "pay": render_pay(decision) if isinstance(decision, Pay) else None,
        "rules": rules,
        "referendum": decision.referendum if isinstance(decision, democracy.CancelReferendum) else None,
        "problem": _problem(state, decision) if is_open else None,
        "encoded": hex_of(encode(decision)),
    }


def _problem(state: State, decision: Decision) -> str | None:
    ctx = Context(state, system.NUMBER.get(state) + 1, system.CLOCK.get(state), bytes(32), bytes(32))
    try:
        as_of(system.RUNTIME_VERSION.get(state), democracy.require_possible)(ctx, decision)
    except DispatchError as error:
        return f"{error.pallet}.{error.code}: {error}"
    return None


def _changes(state: State, decision: SetParameters, is_open: bool) -> Iterator[ChangeJson]:
    all_bounds = governance.bounds_for(system.parameters(state).preset)
    bounds = {bound.name: bound for bound in all_bounds if bound.group == decision.group}
    for change in decision.changes:
        bound = bounds.get(change.name)
        if bound is not None:
            before = value_of(state, bound)
            yield {
                "group": bound.group,
                "name": bound.name,
                "unit": bound.unit,
                "before": str(before) if is_open else None,
                "after": str(change.value),
                "shownBefore": show_value(state, bound.unit, before) if is_open else None,
                "shownAfter": show_value(state, bound.unit, change.value),
                "applies": bound.applies,
                "words": bound.words,
            }


def _summary(state: State, decision: Decision, changes: list[ChangeJson]) -> str:
    if isinstance(decision, SetParameters):
        return "; ".join(map(_change, changes)) or f"no governable parameter in {decision.group!r:.60}"
    if isinstance(decision, ScheduleRules):
        earliest = f", not before block {decision.height:,}" if decision.height else ""
        enacted = resolve(state, decision.version)
        name = describe_version(enacted) if enacted == decision.version else f"version {enacted} (voted for as 3)"
        return f"runtime {name}, once enough stake is ready for it{earliest}"
    if isinstance(decision, Pay):
        instalments = [
            show_amount(instalment.amount)
            + (f" after {show_blocks(state, instalment.after)}" if instalment.after else " at once")
            for instalment in decision.parts
        ]
        return f"the treasury pays {to_ss58(decision.to)} {', '.join(instalments)} for: {decision.purpose}"
    return f"cancel referendum {decision.referendum}"


def _change(change: ChangeJson) -> str:
    before = f"{change['shownBefore']} -> " if change["shownBefore"] else ""
    return (
        f"{change['group']}.{change['name']} ({change['words']}): {before}{change['shownAfter']}, {change['applies']}"
    )

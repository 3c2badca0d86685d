"""Operator messages about runtime upgrades: the active version, scheduled upgrades, and validators' readiness."""

from __future__ import annotations

import logging
from collections.abc import Mapping

from solvent.chain.ledger import Ledger
from solvent.chain.rules import Upgrades, resolve_schedule
from solvent.chain.runtime_upgrades.schedule import Upgrade, readiness, upgrades_to_come
from solvent.runtime.pallets import system
from solvent.runtime.releases.versions import advise, describe_version, is_draft_requested

logger = logging.getLogger("solvent.node")

BLOCKS_BETWEEN_WARNINGS = 600
"""An hour or more, so that whoever reads the log of any day finds it."""
URGENT_HOURS = 24.0
"""So long before an upgrade that too few are ready for, operators should move it."""
Heard = Mapping[bytes, int] | None
"""As `readiness` takes it; None where this node has not had the time to hear of others."""


class UpgradeReminder:
    """When to log the upgrades to come: as soon as one is scheduled, and then at intervals. Mutable."""

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger
        self._scheduled = system.UPGRADE.get(ledger.state())

    def is_due(self, finalized: int) -> bool:
        """Return whether to log them now that this block is final."""
        before, self._scheduled = self._scheduled, system.UPGRADE.get(self._ledger.state())
        return self._scheduled != before or finalized % BLOCKS_BETWEEN_WARNINGS == 0


def describe_rules(ledger: Ledger, heard: Heard = None) -> str:
    """Describe the active runtime version and the scheduled upgrades, in one line for the node's startup output."""
    state = ledger.state()
    version = system.RUNTIME_VERSION.get(state)
    upgrades = upgrades_to_come(state, ledger.head_number, ledger.upgrades)
    phrases = [describe_version(version)]
    for upgrade in upgrades:
        needs_attention = not upgrade.is_known or _is_in_danger(ledger, upgrade, heard)
        if upgrade.height == 1 and not needs_attention:
            # No block will run the genesis state's version.
            phrases[0] = f"{describe_version(upgrade.version)} from block 1"
        else:
            phrases.append(describe_upgrade(ledger, upgrade, heard))
    if is_draft_requested() and not any(
        map(system.is_draft, (version, *(scheduled.version for scheduled in upgrades)))
    ):
        phrases.append("the draft runs only on new chains, and on copies made by solvent upgrade --try --keep")
    return "; ".join(phrases)


def describe_upgrade(ledger: Ledger, upgrade: Upgrade, heard: Heard = None) -> str:
    """Describe an upgrade: when it activates, how much stake is known to be ready, and what the operator must do."""
    hours = _hours_until(ledger, upgrade)
    when = f"in {hours:.1f} hours" if hours >= 0.1 else "soon"
    text = f"{describe_version(upgrade.version)} activates at block {upgrade.height}, {when}"
    ready, total = readiness(ledger.state(), upgrade.version, heard or {})
    if ready or (total and heard is not None):
        text += f"; {100 * ready // total}% of the stake is ready"
    if not upgrade.is_known:
        text += f"; {advise(upgrade.version)} before then, or this node stops at that block"
    elif _is_in_danger(ledger, upgrade, heard):
        text += (
            ", and finality stops at that block unless over two thirds are: ask the other validators to install the "
            "release, or raise the upgrade height in the genesis file on all nodes"
        )
    return text


def warn_of_upgrades(ledger: Ledger, heard: Heard = None) -> None:
    """Log the scheduled upgrades, as a warning if this release lacks one or too little stake is ready."""
    for upgrade in upgrades_to_come(ledger.state(), ledger.head_number, ledger.upgrades):
        is_urgent = not upgrade.is_known or _is_in_danger(ledger, upgrade, heard)
        level = logging.WARNING if is_urgent else logging.INFO
        logger.log(level, "runtime upgrade scheduled: %s", describe_upgrade(ledger, upgrade, heard))


def warn_of_late_dates(ledger: Ledger, scheduled: Upgrades) -> None:
    """Warn if the genesis file schedules an upgrade at a height that the chain has already passed without it."""
    begun, version = ledger.store.upgrades(), system.RUNTIME_VERSION.get(ledger.state())
    for later, height in sorted(scheduled.items()):
        if begun.get(later, height) != height:
            logger.warning(
                "it is too late to activate runtime version %d at block %d: it was activated at block %d, which is "
                "final. Restore %d in the genesis file, or new nodes cannot join this chain with it",
                *(later, height, begun[later], begun[later]),
            )
        elif later > version and height <= ledger.head_number:
            logger.warning(
                "runtime version %d will not activate: the genesis file schedules it for block %d, but the chain is "
                "already at block %d. Set a greater height, the same on all nodes, and restart them",
                *(later, height, ledger.head_number),
            )


def _hours_until(ledger: Ledger, upgrade: Upgrade) -> float:
    blocks = upgrade.height - ledger.head_number
    return blocks * system.parameters(ledger.state()).block.slot_milliseconds / 3_600_000


def _is_in_danger(ledger: Ledger, upgrade: Upgrade, heard: Heard) -> bool:
    """Return whether the genesis file schedules an upgrade within a day, although too few are known to be ready. An
    upgrade that the chain has voted for waits for them."""
    ready, total = readiness(ledger.state(), upgrade.version, heard or {})
    is_dated = resolve_schedule(ledger.state(), ledger.upgrades).get(upgrade.version) == upgrade.height
    is_known = ready > 0 or heard is not None
    are_too_few = total > 0 and 3 * ready <= 2 * total
    return is_dated and is_known and are_too_few and _hours_until(ledger, upgrade) <= URGENT_HOURS

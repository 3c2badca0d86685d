"""A node's warning that its chain runs an outdated runtime."""

from __future__ import annotations

import logging

from solvent.chain.ledger import Ledger
from solvent.chain.runtime_upgrades.schedule import upgrades_to_come
from solvent.connection.outdated_runtime import describe_outdated_runtime
from solvent.runtime.pallets import system

logger = logging.getLogger("solvent.node")


def warn_of_outdated_runtime(ledger: Ledger) -> None:
    """Warn if the runtime is outdated, and will still be after all scheduled upgrades."""
    state = ledger.state()
    scheduled = [upgrade.version for upgrade in upgrades_to_come(state, ledger.head_number, ledger.upgrades)]
    warning = describe_outdated_runtime(max([system.RUNTIME_VERSION.get(state), *scheduled]))
    if warning:
        # The node has not synced yet, so it cannot know of a later vote.
        logger.warning("unless a vote after block %d has upgraded this chain, its %s", ledger.head_number, warning)

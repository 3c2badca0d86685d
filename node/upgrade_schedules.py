"""The comparison of upgrade schedules between peers.

A genesis file's ``upgrades`` are outside the genesis hash. So nodes with different ones connect, and later reject each
other's blocks. Peers exchange their schedules when they connect, only to tell their operators: a schedule is not
signed, and decides nothing.
"""

from __future__ import annotations

import logging
from collections.abc import Collection
from typing import Any

from cachetools import FIFOCache

from solvent.chain.ledger import Ledger
from solvent.chain.network.messages import MAX_SCHEDULED, ScheduledUpgrade, UpgradeSchedule
from solvent.chain.rules import resolve_schedule
from solvent.runtime.genesis import build_genesis, planned_upgrades
from solvent.runtime.pallets import system

logger = logging.getLogger("solvent.node")

MAX_REMEMBERED = 64
"""Peers with another schedule. Most of them are soon banned and gone, so they are kept after they disconnect."""
WARNING_SECONDS = 60.0
HIGHEST_VERSION = 2**32 - 1
ADVICE = "All nodes need the same `upgrades` in their genesis file: see docs/guides/upgrading.md#nodes-that-disagree"


class ScheduleWatch:
    """This node's schedule of upgrades, and the peers that have reported another. Mutable."""

    def __init__(self, ledger: Ledger, genesis: dict[str, Any]) -> None:
        self._ledger = ledger
        self._heights = resolve_schedule(build_genesis(genesis), planned_upgrades(genesis))
        self._differing: FIFOCache[str, UpgradeSchedule] = FIFOCache(MAX_REMEMBERED)
        self._next_warning = 0.0

    def build_schedule(self) -> UpgradeSchedule:
        """Return the upgrades that this node's chain has had, and those that its genesis file can still cause."""
        version = system.RUNTIME_VERSION.get(self._ledger.state())
        upgrades = []
        for target, height in sorted((self._heights | self._ledger.store.upgrades()).items()):
            is_missed = target > version and height <= self._ledger.head_number
            # A rehearsal changes no runtime, and releases differ in whether they carry it out.
            if not is_missed and target not in (system.FIRST_RULES, system.REHEARSAL):
                upgrades.append(ScheduledUpgrade(min(target, HIGHEST_VERSION), height, target in self._heights))
        return UpgradeSchedule(tuple(upgrades[-MAX_SCHEDULED:]))

    def on_schedule(self, peer: str, schedule: UpgradeSchedule) -> None:
        """Compare a peer's schedule with this node's."""
        self._differing.pop(peer, None)
        own = self.build_schedule()
        if _misses_an_upgrade(own, schedule) or _misses_an_upgrade(schedule, own):
            self._differing[peer] = schedule

    def describe_difference(self) -> str:
        """Describe the latest peer that has reported another schedule; empty if there is none."""
        if not self._differing:
            return ""
        peer, schedule = list(self._differing.items())[-1]
        others = f" (as did {len(self._differing) - 1} more)" if len(self._differing) > 1 else ""
        return (
            f"peer {peer} has reported another schedule of runtime upgrades{others}: it has "
            f"{describe_schedule(schedule)}, and this node {describe_schedule(self.build_schedule())}. {ADVICE}"
        )

    def warn(self, connected: Collection[str], now: float) -> None:
        """Warn of other schedules, at most every `WARNING_SECONDS`, and then forget the peers that are gone.

        Call it only while this node follows its chain. Otherwise those peers may be the reason why it does not.
        """
        if not self._differing or now < self._next_warning:
            return
        self._next_warning = now + WARNING_SECONDS
        logger.warning("%s", self.describe_difference())
        for peer in list(self._differing):
            if peer not in connected:
                del self._differing[peer]


def _misses_an_upgrade(schedule: UpgradeSchedule, other: UpgradeSchedule) -> bool:
    """Return whether ``schedule`` is still on an older runtime where the genesis file of ``other`` upgrades.

    Upgrades by referendum do not count, since a node learns of those from the blocks.
    """
    return any(
        upgrade.is_in_genesis and _compute_version_at(schedule, upgrade.height) < upgrade.version
        for upgrade in other.upgrades
    )


def _compute_version_at(schedule: UpgradeSchedule, height: int) -> int:
    versions = [upgrade.version for upgrade in schedule.upgrades if upgrade.height <= height]
    return max(versions, default=system.FIRST_RULES)


def describe_schedule(schedule: UpgradeSchedule) -> str:
    """Describe a schedule, such as "version 2 from block 1 and version 4 from block 900"."""
    phrases = [f"version {upgrade.version} from block {upgrade.height}" for upgrade in schedule.upgrades]
    return " and ".join(phrases) or "no upgrade"

"""The warning of a node that does not follow its chain, with the reason."""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection, Mapping

from solvent.chain.network_node import ChainNode
from solvent.node.upgrade_schedules import ADVICE, ScheduleWatch, describe_schedule
from solvent.p2p.addresses import parse_address
from solvent.p2p.reserved import ReservedPeers

logger = logging.getLogger("solvent.node")

LOOK_SECONDS = 2.0
STALL_SECONDS = 30.0
STALL_SLOTS = 10
"""A node has stalled once it has finalized nothing for `STALL_SECONDS`, and for so many slots."""
MAX_BOOTNODES_SHOWN = 3
FOREIGN_BOOTNODE_ADVICE = "pass that network's genesis file to --chain with a new --base-path, or use other boot nodes"
NO_RESERVED_NODES_ADVICE = "--reserved-only needs the address of another node in --reserved-nodes"


class StallWatch:
    """Warns at a steady pace while no block is finalized. Mutable; call `look` every `LOOK_SECONDS`.

    It counts looks instead of seconds, so a process that was suspended gets the time to catch up.
    """

    def __init__(
        self,
        chain: ChainNode,
        schedules: ScheduleWatch,
        has_bootnodes: bool,
        now: float,
        reserved: ReservedPeers | None = None,
        describe_lost_key: Callable[[], str] = lambda: "",
    ) -> None:
        self._chain = chain
        self._schedules = schedules
        self._has_bootnodes = has_bootnodes
        self._reserved = reserved or ReservedPeers()
        self._describe_lost_key = describe_lost_key
        seconds = max(STALL_SECONDS, STALL_SLOTS * chain.clock.slot_milliseconds / 1000)
        self._looks_per_warning = round(seconds / LOOK_SECONDS)
        self._looks = 0
        self._finalized = chain.ledger.finalized_number
        self._finalized_at = now
        self._best = chain.ledger.head_number
        """The best block at the last warning, or when a block was last finalized."""

    def look(
        self,
        peers: Collection[str],
        foreign_bootnodes: Collection[str],
        now: float,
        bootnode_problems: Mapping[str, str] | None = None,
    ) -> None:
        """Check for progress, given the connected peers, the boot nodes on another chain, and why others failed."""
        ledger = self._chain.ledger
        if ledger.finalized_number > self._finalized:
            self._finalized = ledger.finalized_number
            self._finalized_at = now
            self._best = ledger.head_number
            self._looks = 0
            self._schedules.warn(peers, now)
            return
        self._looks += 1
        if self._looks % self._looks_per_warning:
            return
        state = (
            self._describe_peers() if peers else self._describe_isolation(foreign_bootnodes, bootnode_problems or {})
        )
        # Any peer can report another schedule, so that never hides what this node sees itself.
        disagreement = self._schedules.describe_difference() or self._describe_rejected_block()
        reasons = [self._describe_lost_key(), disagreement, state]
        logger.warning(
            "no block was finalized for %.0f seconds (best #%d, final #%d, peers: %d): %s",
            now - self._finalized_at,
            ledger.head_number,
            ledger.finalized_number,
            len(peers),
            ". Also, ".join(filter(None, reasons)),
        )
        self._best = ledger.head_number

    def _describe_rejected_block(self) -> str:
        """Describe a block that failed here: the only sign of another schedule if its author is not a peer."""
        failure = self._chain.importer.last_failure
        if failure is None or failure.number <= self._finalized:
            return ""
        return (
            f"a validator's block {failure.number} is invalid here ({failure.reason}). Its author may have another "
            f"schedule of runtime upgrades; this node has {describe_schedule(self._schedules.build_schedule())}. "
            f"{ADVICE}"
        )

    def _describe_isolation(self, foreign_bootnodes: Collection[str], bootnode_problems: Mapping[str, str]) -> str:
        if foreign_bootnodes:
            peer = min(foreign_bootnodes)
            return (
                f"this node has no peers, and the {self._name_role(peer)} {peer} is on another chain; "
                f"{FOREIGN_BOOTNODE_ADVICE}"
            )
        if self._describe_rejected_block():
            return "this node has no peers; it has banned those that sent invalid blocks"
        if self._reserved.is_exclusive and not self._reserved.addresses:
            return f"this node has no peers; {NO_RESERVED_NODES_ADVICE}"
        if not self._has_bootnodes:
            return "this node has no peers; specify a node of the network with --bootnodes"
        if bootnode_problems:
            shown = sorted(bootnode_problems.items())[:MAX_BOOTNODES_SHOWN]
            reasons = [
                f"The {self._name_role(parse_address(address).peer)} {address} {problem}" for address, problem in shown
            ]
            return ". ".join(["this node has no peers", *reasons])
        return "this node has no peers; check that the boot nodes are running, and the firewall (solvent node check)"

    def _name_role(self, peer: str) -> str:
        return "reserved node" if peer in self._reserved else "boot node"

    def _describe_peers(self) -> str:
        chain = self._chain
        sync = chain.sync_state
        is_importing = chain.ledger.head_number > self._best
        if chain.is_warping:
            return "warp sync has not yet downloaded a finalized state"
        if chain.seeks_checkpoint:
            return "this node imports nothing until it has the checkpoint and its ancestors"
        if clock_error := chain.clock_watch.describe():
            return clock_error
        if sync.is_syncing and is_importing:
            return f"this node is still syncing, to block {sync.highest}"
        if overload := chain.clock_watch.describe_overload():
            return overload
        reported = max((status.finalized_number for status in chain.sync.peers.values()), default=0)
        if reported > self._finalized:
            return (
                f"a peer reports block {reported} as final, but this node has not received a valid chain to it; "
                "--log-level info shows why peers are penalized"
            )
        if is_importing:
            return (
                "there are new blocks, but no finality, which needs the votes of validators with more than two thirds "
                "of the stake; check that they are running and connected"
            )
        return "there are no new blocks and no finality; check that the validators are running and connected"

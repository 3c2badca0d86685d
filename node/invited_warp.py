"""Warp sync from the word of an *inviter*: the node of a join URL, whose finalized head serves as the checkpoint.

The validator sets are still verified from this node's own. So a false state takes both two thirds of a former set, and
an inviter that lies or is itself cut off. The checkpoint binds nothing: if it fails, the next one is tried.
"""

from __future__ import annotations

import logging

import trio

from solvent.chain.network_node import ChainNode
from solvent.chain.sync.warp import MIN_GAP, Warp
from solvent.node.networks import Inviter
from solvent.runtime.block import Header, header_hash
from solvent.runtime.errors import SolventError

logger = logging.getLogger("solvent.node")

ATTEMPTS = 3
LOOK_SECONDS = 1.0
PATIENCE_LOOKS = 40
"""An attempt fails after so many looks without progress. Only those with peers count: full sync needs peers too."""


async def guide_warp(chain: ChainNode, warp: Warp, inviter: Inviter) -> None:
    """Give a warp sync the inviter's checkpoints until it ends, or else fall back to full sync."""
    for _ in range(ATTEMPTS):
        try:
            head = await _fetch_head(chain, inviter)
        except SolventError as error:
            logger.warning("warp sync has no checkpoint: %s", error)
            continue
        if not warp.is_active:  # the last attempt has succeeded meanwhile
            return
        if head.number - chain.ledger.finalized_number < MIN_GAP:
            warp.abandon()
            return
        checkpoint = header_hash(head)
        logger.warning(
            "warp sync trusts %s that block %d, 0x%s, is final. Earlier blocks are not executed, so their events will "
            "be missing. To execute them, use --sync full (in Compose, SOLVENT_SYNC=full) with an empty database",
            inviter.url,
            head.number,
            checkpoint.hex(),
        )
        warp.restart(checkpoint)
        if await _wait_for_end(chain, warp):
            return
        logger.warning("warp sync is stuck: no peer serves a chain and state that follow from block %d", head.number)
    if warp.is_active:
        logger.warning("falling back to full sync, after %d attempts to warp", ATTEMPTS)
        warp.abandon()


async def _fetch_head(chain: ChainNode, inviter: Inviter) -> Header:
    """Ask for the inviter's finalized head until it answers. Raises its last error when patience ends."""
    failures = 0
    while True:
        try:
            return await trio.to_thread.run_sync(inviter.fetch_finalized, abandon_on_cancel=True)
        except SolventError:
            failures += bool(chain.sync.peers)
            if failures >= PATIENCE_LOOKS:
                raise
        await trio.sleep(LOOK_SECONDS)


async def _wait_for_end(chain: ChainNode, warp: Warp) -> bool:
    """Wait while a warp sync makes progress, and return whether it has ended."""
    idle_looks = 0
    while warp.is_active and idle_looks < PATIENCE_LOOKS:
        before = warp.progress
        await trio.sleep(LOOK_SECONDS)
        if warp.progress != before:
            idle_looks = 0
        elif chain.sync.peers:
            idle_looks += 1
    return not warp.is_active

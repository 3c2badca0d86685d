"""Waiting until a block includes an extrinsic, or none can any longer."""

from __future__ import annotations

import time

from solvent.connection.heads import Heads
from solvent.connection.inclusion import Blocks, is_unknown_block
from solvent.errors import (
    ExtrinsicExpired,
    ExtrinsicUsurped,
    RpcFailed,
    SubmissionRefused,
    WaitTimedOut,
)
from solvent.extrinsics.node_reader import NodeReader
from solvent.extrinsics.outbox import ALREADY_IMPORTED, POOL_FULL, Outbox, Sent, is_nonce_taken
from solvent.extrinsics.signer import Submitted
from solvent.outcomes import (
    Outcome,
)
from solvent.runtime.block import (
    Header,
    header_hash,
)
from solvent.runtime.pallets import system

FIRST_POLL_SECONDS = 0.006
POLL_SECONDS = 0.5
"""The first and the longest polling interval of `Client.wait` without a subscription; it doubles in between."""

RESUBMIT_SECONDS = 2.0
"""How soon `Client.wait` resubmits its extrinsic if the node may have lost it; five times that without any sign."""


class Waiter:
    """Searches new blocks for an extrinsic, and resubmits it while the node may have lost it."""

    def __init__(self, client: NodeReader, outbox: Outbox, blocks: Blocks, heads: Heads) -> None:
        self._client = client
        self._outbox = outbox
        self._blocks = blocks
        self._heads = heads

    def wait(self, submitted: Submitted, timeout: float) -> Outcome:
        """Return the extrinsic's outcome, as `Client.wait` describes."""
        sent = self._outbox.get_sent(submitted)
        try:
            return self._await_inclusion(submitted, sent.searched, timeout)
        except (ExtrinsicExpired, SubmissionRefused):
            self._outbox.forget(submitted)  # the caller may sign the call again
            raise

    def _await_inclusion(self, submitted: Submitted, searched: set[bytes], timeout: float) -> Outcome:
        checked_at = time.monotonic()
        deadline = checked_at + timeout
        pause = FIRST_POLL_SECONDS
        best = self._client.head()
        height = best.number
        disruptions = self._outbox.disruptions
        while (outcome := self._scan(submitted, best, searched)) is None:
            if best.number + 1 >= submitted.death:
                raise ExtrinsicExpired(
                    f"the extrinsic's era ended at block {best.number} before it was included; submit it again"
                )
            if (now := time.monotonic()) >= deadline:
                raise WaitTimedOut(
                    f"the extrinsic was not included within {timeout:g} seconds, up to block {best.number}; it may "
                    "still be"
                )
            may_be_lost = self._outbox.disruptions != disruptions or best.number > height + 2
            if now >= checked_at + RESUBMIT_SECONDS * (1 if may_be_lost else 5):
                height = best.number
                disruptions = self._outbox.disruptions
                self._resubmit(submitted, searched)
                checked_at = time.monotonic()
            best = self._heads.after(best, min(RESUBMIT_SECONDS, deadline - now), pause) or self._client.head()
            pause = min(2 * pause, POLL_SECONDS)
        return outcome

    def _scan(self, submitted: Submitted, best: Header, searched: set[bytes]) -> Outcome | None:
        """Search the blocks up to ``best`` for the extrinsic, and add those without it to ``searched``."""
        first = submitted.block_number
        try:
            chain = self._blocks.chain(first, best)
            start = chain.index(submitted.after) + 1 if submitted.after in chain else 1
            for number, block in enumerate(chain[start:], first + start):
                if block not in searched and (outcome := self._blocks.find(submitted.hash, number, block)):
                    return outcome
                searched.add(block)
        except RpcFailed as error:
            if not is_unknown_block(error) or self._client.block_hash(best.number) == header_hash(best):
                raise
        return None

    def _resubmit(self, submitted: Submitted, searched: set[bytes]) -> None:
        """Resubmit an extrinsic, and the earlier ones that it needs, in case the node lost them."""
        if self._client.block_hash(submitted.block_number) not in (None, submitted.anchor):
            raise ExtrinsicExpired(
                f"the extrinsic was signed for block {submitted.block_number} of a fork that is no longer the "
                "best chain"
            )
        try:
            self._outbox.resubmit(submitted)
        except SubmissionRefused as error:
            if error.code in (ALREADY_IMPORTED, POOL_FULL):  # a peer of a full node may still have it
                return
            if not is_nonce_taken(error):
                raise
            if self._is_usurped(Sent(submitted), searched):
                raise ExtrinsicUsurped(
                    f"another extrinsic was finalized with nonce {submitted.nonce}, so this one was dropped at no cost"
                ) from None

    def _is_usurped(self, sent: Sent, searched: set[bytes]) -> bool:
        """Return whether the finalized chain has used an extrinsic's nonce, and does not include it."""
        final = self._client.header(self._client.finalized_hash())
        if (self._client.read(system.NONCES, sent.extrinsic.signer, header_hash(final)) or 0) <= sent.submitted.nonce:
            return False
        return self._scan(sent.submitted, final, searched) is None and header_hash(final) in searched

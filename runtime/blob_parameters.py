"""Data-availability parameters: committee sizes, storage prices, deadlines and slashes.

Blocks are those of `system.CLOCK`, amounts are units, sizes are bytes.
"""

from __future__ import annotations

from solvent.runtime.codec import U32, U63, Record, replace

TOKEN = 10**9


class BlobParameters(Record):
    """Parameters of blob placements and their holders."""

    receipts: U32
    """Holders' receipts that make a placement available. If 0, validators hold everything that is placed."""
    committee: U32
    """Most holders drawn for a placement. A second committee is drawn if too few of them sign."""
    maximum_holders: U32
    """The most registered holders. One storage value lists them and an eviction scans them, so the number is
    bounded."""
    minimum_bond: U63
    """The least bond with which a holder can register and be drawn."""
    lock: U63
    """What each seat of a committee locks of its holder's bond, and what a holder loses that refuses a chunk."""
    price: U63
    """Units for each MiB, or part of one, that a holder keeps until the task is over."""
    maximum_bytes: U63
    """Size limit of one placement."""
    maximum_items: U32
    """Most blobs in one placement."""
    placement_blocks: U63
    """Base time for receipts, before the allowance for size."""
    bytes_per_block: U63
    """Bandwidth required of holders: the time for receipts grows by one block for each such number of bytes."""
    answer_blocks: U63
    """The least time to place a demanded state. It counts only if a day is shorter (`parameters.day_blocks`)."""
    challenge_blocks: U63
    """Time for a holder to post a chunk."""
    challenge_bond: U63
    """What a challenger loses if the chunk is posted, half to the holder and half to the treasury."""
    maximum_challenges: U32
    """Most open challenges of one placement. It is high so that a holder's accomplices cannot fill every slot with
    answerable challenges and shut out honest ones."""
    deadlines_per_block: U32
    """The most items that one deadline queue handles in a block. The rest follow in later blocks."""
    deadline_weight: U63
    """The nanoseconds of a block that one deadline queue may take. The item that exceeds them is still handled."""


NO_AVAILABILITY = BlobParameters(
    receipts=0,
    committee=5,
    maximum_holders=1024,
    minimum_bond=100 * TOKEN,
    lock=10 * TOKEN,
    price=10**6,
    maximum_bytes=16 * 1024**3,
    maximum_items=4096,
    placement_blocks=60,
    bytes_per_block=2 * 1024 * 1024,
    answer_blocks=60,
    challenge_blocks=60,
    challenge_bond=10**8,
    maximum_challenges=1024,
    deadlines_per_block=32,
    deadline_weight=80_000_000,
)
"""For a private chain, and for networks whose nodes hold nothing for others."""

LIVE_AVAILABILITY = replace(NO_AVAILABILITY, receipts=3, placement_blocks=300, answer_blocks=300, challenge_blocks=300)
"""For public networks with two-second blocks: each base deadline is ten minutes."""

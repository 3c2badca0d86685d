"""Dispute parameters of a network: bonds, clocks and the required replay speed."""

from __future__ import annotations

from solvent.runtime.codec import U32, U63, Record, replace

PARTS = 1_000_000_000


class DisputeParameters(Record):
    """Parameters of disputes. Blocks are those of `system.CLOCK`."""

    bond: U63
    """A challenger's bond, on top of the cost of the defender's replay. If the challenger loses, half covers the
    defender's fees and half goes to the treasury; otherwise a cheater could gain time by disputing itself for free."""
    replay_share: U32
    """Parts of the replay of the disputed segment, at the task's price, that the bond covers too."""
    reveal_blocks: U63
    """Length of the reveal phase, which starts when the challenge window ends, and a third party's time to move."""
    clock_blocks: U63
    """The week: how long a worker with a stake may be away (`parameters.week_blocks`)."""
    gas_per_block: U63
    """Required replay speed. After a root, both parties get one block per such amount of gas before their
    clocks run."""
    timeouts_per_block: U32
    """Most expired clocks that one block handles. The rest follow in later blocks."""


DEV_DISPUTES = DisputeParameters(
    bond=10**9,
    replay_share=PARTS,
    reveal_blocks=60,
    clock_blocks=600,
    gas_per_block=1_000_000,
    timeouts_per_block=8,
)
"""For a private chain, whose blocks are sealed as fast as extrinsics arrive."""

LIVE_DISPUTES = replace(DEV_DISPUTES, bond=100 * 10**9, reveal_blocks=300, clock_blocks=1_800)
"""For public networks with two-second blocks: the bond is substantial. Migrations raise both times."""

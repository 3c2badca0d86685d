"""Parameter migration to runtime version 2.

Every chain starts with its preset's parameters from the first release, so that its genesis hash never changes.
Parameters that still have those defaults get better ones here; customised values are kept.
"""

from __future__ import annotations

from solvent.runtime.blob_parameters import LIVE_AVAILABILITY, NO_AVAILABILITY
from solvent.runtime.codec import replace
from solvent.runtime.dispute.parameters import DEV_DISPUTES, LIVE_DISPUTES
from solvent.runtime.market_parameters import DEV_MARKET
from solvent.runtime.parameters import Parameters

WINDOW_BLOCKS = 32
"""The challenge window on a development chain: six seconds at its maximum of five blocks a second."""


def migrate_parameters(parameters: Parameters) -> Parameters:
    """Return a network's parameters with the defaults of runtime version 2.

    Answering a demand or revealing a challenge gets as much time as a dispute's moves, because missing it costs as much
    and minutes were too short to survive an outage. A holder gets half the time of the verifiers and challengers who
    wait for its chunk, which leaves them the other half to demand the state again.

    With instant sealing, challenge windows get enough blocks that a burst of extrinsics cannot cut them short. The
    author does not wait long between those blocks (`solvent.node`).
    """
    blobs = parameters.blobs
    disputes = parameters.disputes
    clock = parameters.disputes.clock_blocks
    if blobs.answer_blocks in (NO_AVAILABILITY.answer_blocks, LIVE_AVAILABILITY.answer_blocks):
        blobs = replace(blobs, answer_blocks=max(blobs.answer_blocks, clock))
    if blobs.challenge_blocks in (NO_AVAILABILITY.challenge_blocks, LIVE_AVAILABILITY.challenge_blocks):
        waiting = min(parameters.market.verdict_blocks, parameters.market.challenge_blocks)
        blobs = replace(blobs, challenge_blocks=max(blobs.challenge_blocks, waiting // 2))
    if disputes.reveal_blocks in (DEV_DISPUTES.reveal_blocks, LIVE_DISPUTES.reveal_blocks):
        disputes = replace(disputes, reveal_blocks=max(disputes.reveal_blocks, clock))
    market = parameters.market
    if parameters.block.instant_finality and market.challenge_blocks == DEV_MARKET.challenge_blocks:
        market = replace(market, challenge_blocks=WINDOW_BLOCKS, profile_blocks=WINDOW_BLOCKS)
    return replace(parameters, blobs=blobs, disputes=disputes, market=market)

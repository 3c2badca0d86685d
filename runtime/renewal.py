"""Figures that a network takes over changed from the version of the rules before.

Every chain begins with the figures that its preset had in the first release, so that its genesis stays the same. Where
they still stand when the chain takes these rules over, they get better ones here; whatever somebody chose stays.
"""

from __future__ import annotations

from solvent.runtime.blob_parameters import LIVE_AVAILABILITY, NO_AVAILABILITY
from solvent.runtime.codec import replace
from solvent.runtime.dispute.parameters import DEV_DISPUTES, LIVE_DISPUTES
from solvent.runtime.market_parameters import DEV_MARKET
from solvent.runtime.parameters import Parameters

WINDOW_BLOCKS = 32
"""Of a window for challenges on a development chain: six seconds at the five blocks a second that there are at most."""


def renew(parameters: Parameters) -> Parameters:
    """The figures of a network under these rules.

    Who is asked for a state, or has to reveal a challenge, has as long as a dispute gives for its moves: to say nothing
    costs as much. Minutes were too few for anybody who sleeps through an outage. A holder has for a chunk half of the
    time of those who wait for it, verifiers and challengers: in the other half they can demand the state anew.

    Where one author makes a block for whatever arrives, windows for challenges have enough blocks that nobody can make
    them short by sending one thing after the other. The author does not wait long between them (`solvent.node`).
    """
    blobs, disputes, clock = parameters.blobs, parameters.disputes, parameters.disputes.clock_blocks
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

"""Deadlines of every role, and the penalty for missing each.

**An unchallenged worker loses at most the fee of the job whose deadline it missed**, since an outage only delays
others. Such a deadline is a `Duty`, and `accounting.fine_worker` takes its fine from the job's stake.

A worker that a bonded party has challenged must defend its claim, or loses its whole stake (`accounting.slash_worker`).
Such a deadline is a `Defence`. So that an outage costs no stake, a worker has a week for every defence, and for what
it owes after its verdict (`parameters.week_blocks`). If it stays silent even so, nobody earns from that.

This module is only the table. `assignment.process_turns` enforces a solver's duties, and the proofs and profiles
pallets enforce a verifier's.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from solvent.runtime.market_parameters import PARTS, MarketParameters
from solvent.runtime.parameters import Parameters, hour_blocks, week_blocks

Blocks = Callable[[Parameters], int]
Parts = Callable[[MarketParameters], int]


class Duty(NamedTuple):
    """A deadline of an unchallenged worker. Missing it costs a fine."""

    who: str
    """The role that must act."""
    deed: str
    """What it must do."""
    blocks: Blocks
    """Reads the base time from the network's parameters, in clock blocks."""
    besides: str
    """The work for which time is added to the base, in words; empty for none."""
    parts: Parts
    """Reads the fine from the market's parameters, in parts per billion of the job's fee."""
    missed: str
    """The reason that events give if the deadline is missed."""


class Defence(NamedTuple):
    """A deadline of a challenger, or of a challenged party. Missing it forfeits a stake or a bond."""

    who: str
    """The role that must act."""
    deed: str
    """What it must do."""
    blocks: Blocks
    """Reads the base time from the network's parameters, in clock blocks."""
    besides: str
    """The work for which time is added to the base, in words; empty for none."""
    stake: str
    """What is lost if the deadline is missed, in words."""


def _at_least_a_week(network: Parameters, blocks: int) -> int:
    """Raise a time to a week, except on a development chain, where somebody watches it pass."""
    return blocks if network.block.instant_finality else max(blocks, week_blocks(network))


ACCEPT_TASK = Duty(
    who="solver",
    deed="accept a task",
    blocks=lambda network: network.market.acceptance_blocks,
    besides="fetching the data",
    parts=lambda market: market.acceptance_penalty,
    missed="acceptance missed",
)
TRAIN = Duty(
    who="solver",
    deed="register its proof",
    blocks=lambda network: network.market.minimum_training_blocks,
    besides="the training and its checkpoints",
    parts=lambda market: market.training_penalty,
    missed="training missed",
)
ACCEPT_AUDIT = Duty(
    who="verifier",
    deed="accept an audit or a profile",
    blocks=lambda network: network.market.audit_acceptance_blocks,
    besides="fetching the data",
    parts=lambda market: market.silence_penalty,
    missed="did not accept",
)
REPLAY = Duty(
    who="verifier",
    deed="give its verdict",
    blocks=lambda network: network.market.verdict_blocks,
    besides="the replays and their states",
    parts=lambda market: market.silence_penalty,
    missed="gave no verdict",
)
PROFILE = REPLAY._replace(deed="measure a task's noise", missed="gave no report")
OPEN_WITNESS = Duty(
    who="verifier",
    deed="open its witness",
    blocks=lambda network: _at_least_a_week(network, network.market.dispute_opening_blocks),
    besides="",
    parts=lambda market: market.false_verdict_penalty,
    missed="opened no witness",
)
OPEN_SAMPLE = OPEN_WITNESS._replace(deed="open the sample of a full audit", parts=lambda market: PARTS)
"""A verifier that has skipped replays learns whether its sample shows that, so leaving then must cost more."""
FOLLOW_UP = Duty(
    who="verifier",
    deed="dispute a segment that it failed",
    blocks=lambda network: _at_least_a_week(network, network.market.dispute_opening_blocks),
    besides="",
    parts=lambda market: market.false_verdict_penalty,
    missed="did not dispute what it failed",
)
DUTIES = (ACCEPT_TASK, TRAIN, ACCEPT_AUDIT, PROFILE, REPLAY, OPEN_WITNESS, OPEN_SAMPLE, FOLLOW_UP)

MISSED_MOVE = "did not move in a dispute"
"""The reason that events give for a worker whose clock has run out."""

PLACE_STATE = Defence(
    who="solver, verifier",
    deed="place a state that is demanded",
    blocks=lambda network: max(week_blocks(network), network.blobs.answer_blocks),
    besides="its other deliveries",
    stake="its stake",
)
EXPOSE = Defence(
    who="verifier",
    deed="open its forcing secret, if somebody has bet against its witness",
    blocks=week_blocks,
    besides="",
    stake="its stake",
)
OPEN_BET = Defence(
    who="whistleblower",
    deed="open its bet on a witness, after the verifier opens its forcing secret",
    blocks=lambda network: network.market.reveal_blocks,
    besides="the verifier's delay",
    stake="an amount equal to the audit's fee",
)
CONTEST = Defence(
    who="solver",
    deed="dispute a report that accuses it",
    blocks=lambda network: _at_least_a_week(network, network.market.accusation_blocks),
    besides="the replays and a challenge window",
    stake="its stake",
)
DEFENCES = (
    CONTEST,
    PLACE_STATE,
    EXPOSE,
    Defence(
        who="solver, verifier",
        deed="move in a dispute about its word",
        blocks=week_blocks,
        besides="the replays",
        stake="its stake",
    ),
    Defence(
        who="solver, verifier",
        deed="move in a dispute that it began",
        blocks=week_blocks,
        besides="the replays",
        stake="its dispute bond, and also its stake if it is the verifier that failed the segment",
    ),
    Defence(
        who="whistleblower, submitter",
        deed="move in a dispute that it began",
        blocks=hour_blocks,
        besides="the replays and its opponent's moves",
        stake="its dispute bond",
    ),
    Defence(
        who="challenger",
        deed="reveal its commitment",
        blocks=lambda network: network.disputes.reveal_blocks,
        besides="the delay of demanded states",
        stake="its dispute bond",
    ),
    OPEN_BET,
    Defence(
        who="holder",
        deed="post a chunk that is challenged",
        blocks=lambda network: network.blobs.challenge_blocks,
        besides="",
        stake="what its seat locks",
    ),
)
"""Together with `DUTIES`, the rows of the table "Missed deadlines" in docs/design/incentives.md."""

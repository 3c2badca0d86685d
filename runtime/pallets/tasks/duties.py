"""Deadlines of every role, and the penalty for missing each.

**An unchallenged worker loses at most the fee of the job whose deadline it missed**, since an outage only delays
others. Such a deadline is a `Duty`, and `accounting.end_silent` takes its fine from the job's stake.

A worker that a bonded party has challenged must defend its claim, or loses its whole stake (`accounting.end_refuted`).
Such a deadline is a `Defence`.

This module is only the table. `assignment.process_turns` enforces a solver's duties, and the proofs and profiles
pallets enforce a verifier's.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from solvent.runtime.market_parameters import PARTS, MarketParameters
from solvent.runtime.parameters import Parameters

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


ACCEPT_TASK = Duty(
    "solver", "accept a task",
    lambda network: network.market.acceptance_blocks, "fetching the data",
    lambda market: market.acceptance_penalty, "acceptance missed",
)  # fmt: skip
TRAIN = Duty(
    "solver", "register its proof",
    lambda network: network.market.minimum_training_blocks, "the training and its checkpoints",
    lambda market: market.training_penalty, "training missed",
)  # fmt: skip
ACCEPT_AUDIT = Duty(
    "verifier", "accept an audit or a profile",
    lambda network: network.market.audit_acceptance_blocks, "fetching the data",
    lambda market: market.silence_penalty, "did not accept",
)  # fmt: skip
REPLAY = Duty(
    "verifier", "give its verdict",
    lambda network: network.market.verdict_blocks, "the replays and their states",
    lambda market: market.silence_penalty, "gave no verdict",
)  # fmt: skip
PROFILE = REPLAY._replace(deed="measure a task's noise", missed="gave no report")
OPEN_WITNESS = Duty(
    "verifier", "open its witness",
    lambda network: network.market.dispute_opening_blocks, "",
    lambda market: market.false_verdict_penalty, "opened no witness",
)  # fmt: skip
OPEN_SAMPLE = OPEN_WITNESS._replace(deed="open the sample of a full audit", parts=lambda market: PARTS)
"""A verifier that has skipped replays learns whether its sample shows that, so leaving then must cost more."""
FOLLOW_UP = Duty(
    "verifier", "dispute a segment that it failed",
    lambda network: network.market.dispute_opening_blocks, "",
    lambda market: market.false_verdict_penalty, "did not dispute what it failed",
)  # fmt: skip
DUTIES = (ACCEPT_TASK, TRAIN, ACCEPT_AUDIT, PROFILE, REPLAY, OPEN_WITNESS, OPEN_SAMPLE, FOLLOW_UP)

PLACE_STATE = Defence(
    "solver", "place a state that is demanded",
    lambda network: network.blobs.answer_blocks, "its other deliveries", "its stake",
)  # fmt: skip
EXPOSE = Defence(
    "verifier", "open its forcing secret, if somebody has bet against its witness",
    lambda network: network.disputes.clock_blocks, "", "its stake",
)  # fmt: skip
OPEN_BET = Defence(
    "whistleblower", "open its bet on a witness, once the verifier has",
    lambda network: network.market.reveal_blocks, "", "what the audit pays",
)  # fmt: skip
DEFENCES = (
    Defence("solver", "dispute a report that accuses it",
            lambda network: network.market.accusation_blocks, "the replays and a challenge window", "its stake"),
    PLACE_STATE,
    EXPOSE,
    Defence("solver, verifier", "move in a dispute about its word",
            lambda network: network.disputes.clock_blocks, "the replays", "its stake"),
    Defence("challenger", "move in a dispute that it began",
            lambda network: network.disputes.clock_blocks, "the replays", "its bond"),
    Defence("challenger", "reveal its commitment",
            lambda network: network.disputes.reveal_blocks, "", "its bond"),
    OPEN_BET,
    Defence("holder", "post a chunk that is challenged",
            lambda network: network.blobs.challenge_blocks, "", "what its seat locks"),
)  # fmt: skip
"""Together with `DUTIES`, the rows of the table "Missed deadlines" in docs/design/incentives.md."""

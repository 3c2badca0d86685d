"""Governance parameters: voting periods, council seats and deposits, for each kind of network.

They are stored apart from `solvent.runtime.parameters.Parameters`, because every chain starts with the parameters of
the first release. Times are in blocks of `system.CLOCK`, and ratios in parts per 10^9.
"""

from __future__ import annotations

from solvent.runtime.codec import U32, U63, Record, replace

TOKEN = 10**9


class GovernanceParameters(Record):
    """Parameters of referenda, the council and treasury payments. A referendum keeps those that it started with."""

    launch_blocks: U63
    """Launch period: the interval at which the best-backed public proposal becomes a referendum."""
    voting_blocks: U63
    """Voting period of a referendum."""
    urgent_blocks: U63
    """Voting period and enactment delay of a referendum that two thirds of the council fast-track."""
    enactment_blocks: U63
    """Enactment delay, in which losers can leave and operators can upgrade. Conviction locks are multiples of it."""
    proposal_deposit: U63
    """Minimum deposit of a public proposal, held until it becomes a referendum."""
    term_blocks: U63
    """Length of a council's term."""
    seats: U32
    """Members of the council."""
    candidacy_lock: U63
    """What a candidate for the council locks."""
    motion_blocks: U63
    """Voting period of a council motion."""
    spend_blocks: U63
    """Spend period: the interval at which the treasury pays what is due."""
    payment_bond: U32
    """Bond of a treasury request, in parts of the requested amount."""
    minimum_payment_bond: U63
    """Minimum bond of a treasury request."""


DEV_GOVERNANCE = GovernanceParameters(
    launch_blocks=60,
    voting_blocks=120,
    urgent_blocks=20,
    enactment_blocks=30,
    proposal_deposit=10 * TOKEN,
    term_blocks=600,
    seats=3,
    candidacy_lock=10 * TOKEN,
    motion_blocks=120,
    spend_blocks=30,
    payment_bond=50_000_000,
    minimum_payment_bond=TOKEN,
)
"""For development and test networks: every period is minutes long."""

HOUR = 1_800
"""Blocks of two seconds."""
DAY = 24 * HOUR

LIVE = replace(
    DEV_GOVERNANCE,
    launch_blocks=28 * DAY,
    voting_blocks=28 * DAY,
    urgent_blocks=3 * HOUR,
    enactment_blocks=28 * DAY,
    proposal_deposit=100 * TOKEN,
    term_blocks=7 * DAY,
    seats=13,
    candidacy_lock=1_000 * TOKEN,
    motion_blocks=7 * DAY,
    spend_blocks=24 * DAY,
    minimum_payment_bond=100 * TOKEN,
)
"""For public networks with tokens of value: Polkadot's former periods."""


def initial_parameters(preset: str) -> GovernanceParameters:
    """Return the initial governance parameters of a preset."""
    return DEV_GOVERNANCE if preset in ("dev", "testnet") else LIVE

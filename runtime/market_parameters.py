"""Market parameters for each preset: bonds, shares, deadlines and bounds.

Ratios are parts per `PARTS` and round down. Blocks are those of `system.CLOCK`. Prices are units of balance for
each unit of gas, gas is thousands of scalar operations. A lock is sized from what the job pays, so that the
inequalities of ``docs/design/incentives.md`` hold: at least S = 2 P for a solver, and a verifier's stake far above
its pay.
"""

from __future__ import annotations

from solvent.runtime.codec import U32, U63, Record, replace

PARTS = 1_000_000_000
"""The denominator of all ratios: parts per billion."""


class MarketParameters(Record):
    """The parameters of workers, tasks and proofs. The governance pallet says which of them a vote may change."""

    minimum_bond: U63
    """A worker below this bond gets no job."""
    maximum_workers: U32
    """Registered workers of one role; `ROSTER` lists them in one value, so the number is bounded."""
    maximum_capacity: U32
    """Jobs that one worker may hold at once."""
    unbonding_blocks: U63
    """From `unbond` until the money may be withdrawn; longer than every window in which it could be slashed."""

    maximum_steps: U63
    """The most training steps of a task."""
    maximum_segments: U32
    """The most segments of a task, besides the initialisation."""
    maximum_audits: U32
    """The most segments that a task may have drawn for each verifier (`TaskSpec.audits`)."""
    maximum_verifiers: U32
    """The most verifiers that a task may ask for."""
    minimum_training_blocks: U63
    """The base time for training, to which the time for the task's gas is added."""
    training_gas_per_block: U63
    """The speed of a slow solver with one core, which a training deadline must allow for. A shorter deadline would only
    cost honest solvers a fine."""
    maximum_training_blocks: U63
    """The longest training time that a spec may set. It also bounds the time to upload checkpoints, and the challenge
    window that a task may ask for."""
    maximum_blob_fields: U32
    """The most fields of a sample, and the most columns of the table of step scalars."""

    treasury_share: U32
    """Parts of every payment to a worker that the submitter adds for the treasury."""
    listing_fee: U63
    """What the treasury keeps if a task is cancelled, expires, or fails by a solver's missed deadline. Every node runs
    a task's draws, so filling the queues must not be free."""
    solver_lock: U63
    """Parts of (solver fee + audit fees) that the solver's bond locks at least; a task with few audits locks more
    (`solvent.runtime.pallets.tasks.stakes`). At twice, half of a slash repays every audit."""
    catch_chance: U32
    """h: the chance, in parts, that a verifier notices a bad segment which it drew; the rest is for careless ones."""
    outside_gain: U32
    """G: what somebody outside might pay for a tampered model, in parts of the solver's fee."""
    verifier_lock: U63
    """Parts of one verifier's fee that its bond locks. A verifier that passes without a replay saves its costs, at most
    the fee, and is caught with the chance w that somebody replays it: at ten times, it loses from w = 1/11 on."""
    acceptance_penalty: U32
    """Parts of its fee lost by a solver that neither accepts nor declines in time."""
    training_penalty: U32
    """Parts of its fee lost by a solver that delivers no proof in time."""
    silence_penalty: U32
    """Parts of its fee lost by a verifier that misses the deadline to accept, or to give its verdict or profile."""
    false_verdict_penalty: U32
    """Parts of its fee lost by a verifier that opens no witness, or does not dispute what it failed: it has kept others
    waiting for longer. Under runtime version 1, penalties are parts of the lock."""

    noise_replays: U32
    """The perturbed replays of each audited segment of a tolerant task, which measure the effect of rounding."""
    largest_audits: U32
    """Segments of a tolerant task that every verifier replays because they moved the state farthest."""
    maximum_tolerance: U32
    """The largest tolerance that a task may ask for, in parts: a state that may be off by more is not verified."""
    profile_limit: U63
    """Parts of its tolerance that a task's noise may take up in the first segment: beyond, the task fails before
    anybody trains it. Less than all of it, since a few noisy replays seldom show the farthest that there can be."""
    profile_blocks: U63
    """The base time to commit to a challenge of a profile, to which replay time is added."""

    forced_rarity: U32
    """One in so many passed audits must show a false witness, so that whistleblowers find something."""
    jackpot: U63
    """What finding a forced error pays, in parts of what the replay is worth, as far as a tenth of the pot reaches."""
    jackpot_share: U63
    """What the submitter pays into the pot for each audit, in parts of the same. With `jackpot` / `forced_rarity`, the
    pot keeps its level; runtime version 4 then lowers `jackpot` by a tenth, for a margin."""
    witness_bond: U63
    """What a whistleblower puts up for each bet under runtime version 1; later ones hold what a dispute takes."""
    witness_fee: U63
    """The non-refundable fee of the first bet on an audit's witness. It at least doubles with each further bet."""

    acceptance_blocks: U63
    """A solver's base time to accept a task, to which the time to fetch the data is added."""
    audit_acceptance_blocks: U63
    """A verifier's base time to accept an audit or a profile, to which the time to fetch the data is added."""
    verdict_blocks: U63
    """The base time for a verdict, to which the time to fetch states and replay them is added."""
    dispute_opening_blocks: U63
    """A verifier's time to open its witness after a pass, or to open a dispute after it has failed a segment."""
    accusation_blocks: U63
    """A solver's base time to dispute a verifier's report, to which the replays and a challenge window are added."""
    challenge_blocks: U63
    """The base challenge window, to which the time to fetch a state and replay a segment is added."""
    reveal_blocks: U63
    """The time for whistleblowers to open their bets, once the verifiers have opened their secrets."""
    gas_per_block: U63
    """The replay speed that deadlines assume: verdicts and windows get one more block for this much gas."""

    retry_blocks: U63
    """The base time between two attempts to draw a worker (`tasks.retry_after`)."""
    pool_blocks: U63
    """How long a proof waits for the pool of verifiers that it requires. A task waits for a draw at least as long
    (`tasks.lifecycle.pool_lifetime`)."""
    verifier_search_blocks: U63
    """After half of this time, a search also draws verifiers that cannot lock the full stake."""
    maximum_attempts: U32
    """A task fails once this many of its solvers were dropped (`tasks.drop_solver`)."""
    deadlines_per_block: U32
    """The most items that one deadline queue handles in a block. The rest follow in later blocks. The queue of
    waiting tasks has its own limit (`tasks.assignment.LOOKS_PER_BLOCK`)."""
    deadline_weight: U63
    """The nanoseconds of a block that one deadline queue may take. The item that exceeds them is still handled. Queues
    whose draws count verifiers get more (`tasks.pool.draw_budget`)."""


DEV_MARKET = MarketParameters(
    minimum_bond=10 * 10**9,
    maximum_workers=1024,
    maximum_capacity=64,
    unbonding_blocks=100_000,
    maximum_steps=2**31 - 1,
    maximum_segments=1024,
    maximum_audits=64,
    maximum_verifiers=8,
    minimum_training_blocks=10,
    training_gas_per_block=250_000,
    maximum_training_blocks=200_000,
    maximum_blob_fields=64,
    treasury_share=20_000_000,
    listing_fee=10**8,
    solver_lock=2 * PARTS,
    catch_chance=800_000_000,
    outside_gain=30_000_000,
    verifier_lock=10 * PARTS,
    acceptance_penalty=10_000_000,
    training_penalty=100_000_000,
    silence_penalty=50_000_000,
    false_verdict_penalty=500_000_000,
    noise_replays=2,
    largest_audits=1,
    maximum_tolerance=500_000_000,
    profile_limit=900_000_000,
    profile_blocks=8,
    forced_rarity=20,
    jackpot=50 * PARTS,
    jackpot_share=2_500_000_000,
    witness_bond=10**9,
    witness_fee=10**7,
    acceptance_blocks=300,
    audit_acceptance_blocks=300,
    verdict_blocks=600,
    dispute_opening_blocks=300,
    accusation_blocks=60,
    challenge_blocks=8,
    reveal_blocks=300,
    gas_per_block=1_000_000,
    retry_blocks=2,
    pool_blocks=20_000,
    verifier_search_blocks=5_000,
    maximum_attempts=5,
    deadlines_per_block=32,
    deadline_weight=80_000_000,
)
"""For a private chain: short windows, long times for work, since blocks are sealed as fast as extrinsics arrive."""

LIVE_MARKET = replace(
    DEV_MARKET,
    minimum_bond=1_000 * 10**9,
    unbonding_blocks=500_000,
    listing_fee=10**9,
    profile_blocks=300,
    verdict_blocks=1_800,
    dispute_opening_blocks=900,
    accusation_blocks=900,
    challenge_blocks=1_800,
    reveal_blocks=1_800,
)
"""For public networks with two-second blocks: whistleblowers have an hour to notice and to object, and half an hour to
open a dispute. Profiles can be disputed for ten minutes: a false one costs nobody but its author much. A bond is free
again after eleven days, long after the longest task and its windows."""


def parts_of(amount: int, parts: int) -> int:
    """Return ``amount`` times ``parts`` per `PARTS`, rounded down."""
    return amount * parts // PARTS

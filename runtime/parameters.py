"""Network parameters: one frozen record per preset, stored at genesis so that pallets read them from the state.

Shares and ratios are parts per 10^9 (`PARTS`), rounded down. Amounts are in units, 10^9 to a token. Durations are in
blocks unless the name says otherwise. Weights are nanoseconds on the reference core.
"""

from __future__ import annotations

from solvent.runtime.blob_parameters import LIVE_AVAILABILITY, NO_AVAILABILITY, BlobParameters
from solvent.runtime.codec import U32, U63, Record, replace
from solvent.runtime.dispute.parameters import DEV_DISPUTES, LIVE_DISPUTES, DisputeParameters
from solvent.runtime.market_parameters import DEV_MARKET, LIVE_MARKET, MarketParameters

PARTS = 1_000_000_000
"""Denominator of ratios: parts per billion, like Substrate's ``Perbill``."""

TOKEN = 1_000_000_000
"""Units per SOLV."""

WEEK_MILLISECONDS = 168 * 3_600_000


class BlockParameters(Record):
    """Block limits, slot duration and history length."""

    slot_milliseconds: U63
    """The duration of a slot."""
    minimum_period_milliseconds: U63
    """The least time between the timestamps of a block and its parent."""
    weight_limit: U63
    """The weight, in nanoseconds, up to which a block takes extrinsics."""
    length_limit: U63
    """The most bytes in a block's body."""
    normal_share: U63
    """The parts of both limits that ordinary extrinsics may fill, at any tip. The rest is for operational calls."""
    hash_count: U63
    """The number of recent block hashes that the state keeps at least."""
    instant_finality: bool
    """Whether one author makes every block, which is then final at once."""


class ConsensusParameters(Record):
    """Parameters of validator elections, block production and slashing."""

    epoch_slots: U63
    """The slots in an epoch. Each epoch that has a block is a session."""
    era_sessions: U63
    """The planned number of sessions in an era, for which one set is elected."""
    unbonding_eras: U63
    """The eras until unbonded stake can be withdrawn."""
    maximum_validators: U32
    """The seats in the validator set."""
    maximum_candidates: U32
    """The most accounts that may stand for election."""
    minimum_stake: U63
    """The smallest stake, in units."""
    reporter_share: U63
    """The parts of a slash that go to the offence's reporter."""
    beacon_outputs: U32
    """The number of blocks whose VRF outputs one beacon mixes."""
    primary_numerator: U63
    """The numerator of the share of slots that have a primary author."""
    primary_denominator: U63
    """The denominator of that share."""


class FeeParameters(Record):
    """Transaction fee parameters. The multiplier follows demand, like Substrate's ``TargetedFeeAdjustment``."""

    existential_deposit: U63
    """The smallest free balance of an account, in units."""
    base: U63
    """The units that every extrinsic costs."""
    per_byte: U63
    """The units that each of its bytes costs."""
    weight_price: U63
    """The price of a nanosecond of weight, in parts of a unit, before the multiplier."""
    target_fullness: U63
    """The parts of a block's ordinary share above which the multiplier rises, and below which it falls."""
    adjustment: U63
    """How fast the multiplier moves, in parts."""
    minimum_multiplier: U63
    """The multiplier's lower bound, in parts."""
    maximum_multiplier: U63
    """The multiplier's upper bound, in parts."""
    treasury_share: U63
    """The parts of every fee and tip that go to the treasury. The author gets the rest."""


class Parameters(Record):
    """All parameters of a network, except those of governance."""

    preset: str
    """The name of the preset that the network started from."""
    block: BlockParameters
    """Block limits and slot duration."""
    consensus: ConsensusParameters
    """Sessions, elections and validators' stakes."""
    fees: FeeParameters
    """Transaction fees."""
    market: MarketParameters
    """Stakes, penalties and deadlines of tasks."""
    blobs: BlobParameters
    """Data availability."""
    disputes: DisputeParameters
    """Bonds and clocks of disputes."""


DEV_CONSENSUS = ConsensusParameters(
    epoch_slots=10,
    era_sessions=6,
    unbonding_eras=28,
    maximum_validators=1,
    maximum_candidates=16,
    minimum_stake=1_000 * TOKEN,
    reporter_share=100_000_000,
    beacon_outputs=16,
    primary_numerator=1,
    primary_denominator=4,
)
"""Unused on a chain with one author."""

TESTNET_CONSENSUS = replace(
    DEV_CONSENSUS,
    epoch_slots=30,
    maximum_validators=100,
    maximum_candidates=512,
)

NANOSECONDS_OF_WORK = 500_000
"""The weight that a block has for each millisecond of its slot: half of the slot.

A weight is twice the 99th percentile of the worst case, so a full block executes in a quarter of the slot on the
reference core. The author takes one quarter, and then the importers another. The other half is for gossip, for the
votes, and for slower machines.
"""

DEV = Parameters(
    preset="dev",
    block=BlockParameters(
        slot_milliseconds=1_000,
        minimum_period_milliseconds=1,
        weight_limit=1_000 * NANOSECONDS_OF_WORK,
        length_limit=5 * 1024 * 1024,
        normal_share=750_000_000,
        hash_count=65_536,
        instant_finality=True,
    ),
    consensus=DEV_CONSENSUS,
    fees=FeeParameters(
        existential_deposit=TOKEN // 1_000,
        base=100_000,
        per_byte=1_000,
        weight_price=PARTS,
        target_fullness=250_000_000,
        adjustment=75_000,
        minimum_multiplier=PARTS // 10,
        maximum_multiplier=1_000_000 * PARTS,
        treasury_share=200_000_000,
    ),
    market=DEV_MARKET,
    blobs=NO_AVAILABILITY,
    disputes=DEV_DISPUTES,
)
"""One author, instant blocks; deadlines short enough to watch."""

TESTNET = Parameters(
    preset="testnet",
    block=replace(DEV.block, slot_milliseconds=2_000, weight_limit=2_000 * NANOSECONDS_OF_WORK, instant_finality=False),
    consensus=TESTNET_CONSENSUS,
    fees=DEV.fees,
    market=DEV.market,
    blobs=DEV.blobs,
    disputes=DEV.disputes,
)
"""Worthless tokens, several validators."""

MAINNET = Parameters(
    preset="mainnet",
    block=TESTNET.block,
    consensus=replace(TESTNET_CONSENSUS, epoch_slots=150, minimum_stake=10_000 * TOKEN),
    fees=replace(DEV.fees, existential_deposit=TOKEN // 100),
    market=LIVE_MARKET,
    blobs=LIVE_AVAILABILITY,
    disputes=LIVE_DISPUTES,
)
"""Tokens of value: an epoch of five minutes, an era of half an hour, stake free again after fourteen hours."""

CANARY = replace(
    MAINNET, preset="canary", consensus=replace(MAINNET.consensus, minimum_stake=TESTNET_CONSENSUS.minimum_stake)
)
"""A canary network: public, runs changes before `MAINNET`, and has a lower minimum stake."""

PRESETS = {preset.preset: preset for preset in (DEV, TESTNET, CANARY, MAINNET)}


def week_blocks(network: Parameters) -> int:
    """Return the blocks for which a worker with a stake may be away: a week, unless the network has chosen less."""
    return network.disputes.clock_blocks


def day_blocks(network: Parameters) -> int:
    """Return a seventh of `week_blocks`."""
    return week_blocks(network) // 7


def hour_blocks(network: Parameters) -> int:
    """Return the blocks that a third party has, which risks only a bond: an hour on a public network."""
    return min(network.disputes.reveal_blocks, week_blocks(network))

"""Records, storage, events and errors of the staking pallet."""

from __future__ import annotations

from solvent.runtime.codec import U63, AccountId, Record
from solvent.runtime.errors import DispatchError
from solvent.runtime.pallet import Pallet
from solvent.runtime.pallets import system
from solvent.runtime.parameters import ConsensusParameters
from solvent.runtime.state import Map, State, Value

PALLET = Pallet("staking")

REASON = b"stake"
"""The reason under which bonded and unbonding stake is held."""
MAXIMUM_CHUNKS = 32
"""The most unbonding chunks of one account. Amounts unbonded in the same era share a chunk."""


class Chunk(Record):
    """Stake that is unbonding."""

    amount: U63
    """The units that are unbonding."""
    release: U63
    """The first era in which they can be withdrawn."""


class Ledger(Record):
    """One account's stake."""

    stake: U63
    """The bonded units, which count in elections."""
    chunks: tuple[Chunk, ...]
    """The unbonding units, oldest first."""
    slashed: U63
    """The units that slashes have taken so far."""


class Presence(Record):
    """When a validator was last seen, and how many of its due blocks it has authored since it was first seated."""

    seen_block: U63
    """The height of its last block or `report_presence`; 0 if there was none."""
    seen_slot: U63
    """The slot of that block; 0 if there was none."""
    expires: U63
    """While it is a member, the clock height from which an election may mark it as absent."""
    due: U63
    """The slots right after a block in which it was the secondary author, and which no other author filled."""
    authored: U63
    """The slots of ``due`` that it filled."""


class Absence(Record):
    """The removal of a silent validator from the set."""

    era: U63
    """The era whose election first skipped it."""
    weight: U63
    """The weight that it had in that era."""


class Turn(Record):
    """A slot in which a member's block is due."""

    slot: U63
    """The slot's number."""
    account: AccountId
    """Its secondary author."""


# --- storage

LEDGERS: Map[bytes, Ledger] = PALLET.map("ledgers", AccountId, Ledger)
"""Account -> its stake."""
CANDIDATES: Value[tuple[bytes, ...]] = PALLET.value("candidates", tuple[AccountId, ...], ())
"""The accounts that stand for election."""
PRESENCE: Map[bytes, Presence] = PALLET.map("presence", AccountId, Presence)
"""Member, or candidate that has been one -> its presence."""
ABSENT: Map[bytes, Absence] = PALLET.map("absent", AccountId, Absence)
"""The candidates that elections skip until their nodes report back."""
SEATED: Value[tuple[bytes, ...]] = PALLET.value("seated", tuple[AccountId, ...], ())
"""The members' accounts. When the set changes, they tell who is new and who has left."""
NEXT_TURN: Value[Turn | None] = PALLET.value("next_turn", Turn | None, None)
"""The turn after the last block; none while finality lags."""

# --- events


@PALLET.event
class Bonded(Record):
    """An account added ``amount`` to its stake."""

    account: AccountId
    """The staker."""
    amount: U63
    """The units added."""
    stake: U63
    """Its stake afterwards."""


@PALLET.event
class Unbonded(Record):
    """Stake started unbonding, and no longer counts in elections."""

    account: AccountId
    """The staker."""
    amount: U63
    """The units that started unbonding."""
    stake: U63
    """The stake that is left."""
    release: U63
    """The first era in which ``amount`` can be withdrawn."""


@PALLET.event
class Withdrawn(Record):
    """Unbonded stake was withdrawn to the free balance."""

    account: AccountId
    """The staker."""
    amount: U63
    """The units withdrawn."""


@PALLET.event
class Validating(Record):
    """An account became a validator candidate."""

    account: AccountId
    """The new candidate."""
    stake: U63
    """Its stake, in units."""


@PALLET.event
class Chilled(Record):
    """An account stopped being a validator candidate."""

    account: AccountId
    """The former candidate."""


@PALLET.event
class Elected(Record):
    """The next era's validators were elected."""

    era: U63
    """The era in which they will serve."""
    validators: U63
    """Their number."""
    total: U63
    """The sum of their stakes."""


@PALLET.event
class Slashed(Record):
    """A stake was slashed."""

    account: AccountId
    """The offender."""
    amount: U63
    """The units taken."""
    reward: U63
    """The units of ``amount`` that went to the reporter. The treasury got the rest."""


# --- errors


@PALLET.error
class AlreadyBonded(DispatchError):
    """The account is already bonded. Use bond_more, or withdraw all of its stake first."""


@PALLET.error
class NotBonded(DispatchError):
    """The account has no stake."""


@PALLET.error
class StakeTooSmall(DispatchError):
    """The stake would be below the minimum. Bond more, or unbond all of it."""


@PALLET.error
class NothingToUnbond(DispatchError):
    """The amount is zero, or more than is bonded."""


@PALLET.error
class TooManyChunks(DispatchError):
    """Too many chunks are unbonding. Withdraw the oldest first."""


@PALLET.error
class NothingToWithdraw(DispatchError):
    """No stake has finished unbonding."""


@PALLET.error
class AlreadyValidating(DispatchError):
    """The account is already a validator candidate."""


@PALLET.error
class NotValidating(DispatchError):
    """The account is not a validator candidate."""


@PALLET.error
class StakesTooLarge(DispatchError):
    """The candidate list is full, and no candidate has a smaller stake."""


@PALLET.error
class NoReportDue(DispatchError):
    """The signer is not the session key of a validator that is absent, or whose seat expires soon."""


# --- what every part of staking reads


def parameters(state: State) -> ConsensusParameters:
    """Return this network's consensus parameters."""
    return system.parameters(state).consensus

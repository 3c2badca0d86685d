"""Records, storage, events and errors of the session pallet."""

from __future__ import annotations

from solvent.runtime.codec import U32, U63, AccountId, Hash, Record
from solvent.runtime.errors import DispatchError
from solvent.runtime.pallet import Pallet
from solvent.runtime.state import Map, Value

PALLET = Pallet("session")

KEY_DELAY = 3
"""Sessions from `set_keys` until the key can be used. A session's randomness is made from VRF outputs of the session
two before it, and nobody may choose a key with those in view."""
NO_KEY = bytes(32)
VRF_OUTPUT_BYTES = 64
PRUNED_AT_ONCE = 64
"""Most sessions pruned at one session boundary."""


class Keys(Record):
    """A validator's session keys."""

    old: Hash
    """The key for sessions before ``effective``, or `NO_KEY`."""
    key: Hash
    """The key that was set last."""
    effective: U63
    """The first session in which ``key`` can be used."""


class Member(Record):
    """One validator of a session."""

    account: AccountId
    """The account that holds its stake."""
    key: AccountId
    """The session key with which it signs blocks and votes."""
    weight: U63
    """The stake that it was elected with, in units."""


class Session(Record):
    """One session, with what is needed to judge offences in it."""

    index: U63
    """Its number, from 0 at genesis."""
    after_epoch: U63
    """The previous session's epoch. Offences in skipped epochs after that one belong to this session."""
    epoch: U63
    """The epoch of its blocks."""
    era: U63
    """The number of its era."""
    era_first: U63
    """The index of that era's first session."""
    set_id: U63
    """The number of its GRANDPA authority set."""
    set_first: U63
    """The index of that set's first session."""
    started: U63
    """The height of its first block."""
    count: U32
    """The number of its members."""
    total: U63
    """The sum of their weights."""
    root: Hash
    """The Merkle root of its members."""

    def covers(self, epoch: int) -> bool:
        """Return whether offences in slots of that epoch are this session's."""
        return (self.after_epoch < epoch or self.index == 0) and epoch <= self.epoch


class KeyOwnership(Record):
    """The proof that a validator was a member of a past or the current session."""

    session: U63
    """The session's index."""
    position: U32
    """The member's index in that session."""
    member: Member
    """The validator, with its key and weight in that session."""
    path: tuple[Hash, ...]
    """The Merkle path from the member to `Session.root`."""


# --- storage

INDEX = PALLET.value("index", U63, 0)
"""The current session's index."""
OLDEST = PALLET.value("oldest", U63, 0)
"""The oldest session that is still known."""
SESSIONS: Map[int, Session] = PALLET.map("sessions", U63, Session)
"""Index -> a session that is not pruned yet."""
MEMBERS: Value[tuple[Member, ...]] = PALLET.value("members", tuple[Member, ...], ())
"""The active validator set."""
QUEUED: Value[tuple[Member, ...]] = PALLET.value("queued", tuple[Member, ...], ())
"""The members announced for the next session."""
ELECTED = PALLET.value("elected", bool, False)
"""Whether the queue is a newly elected set, so that a new era begins with it."""
SLOT = PALLET.value("slot", U63, 0)
"""The last block's slot."""
CHANGED = PALLET.value("changed", U63, 0)
"""The block that activated the current set."""
KEYS: Map[bytes, Keys] = PALLET.map("keys", AccountId, Keys)
"""Validator -> its session keys."""
KEY_OWNERS: Map[bytes, bytes] = PALLET.map("key_owners", AccountId, AccountId)
"""Session key -> the validator that set it."""
KNOWN_RULES: Map[bytes, int] = PALLET.map("known_rules", AccountId, U32)
"""Validator -> the newest runtime version that it supports, as last noted in one of its blocks (`readiness`)."""

# --- events


@PALLET.event
class SessionStarted(Record):
    """A new session started."""

    index: U63
    """The session's index."""
    epoch: U63
    """Its epoch."""
    era: U63
    """Its era."""
    set_id: U63
    """The number of its GRANDPA authority set."""
    members: U32
    """The number of its validators."""


@PALLET.event
class KeysSet(Record):
    """A validator set a session key."""

    account: AccountId
    """The validator."""
    key: AccountId
    """The new session key."""
    effective: U63
    """The first session in which the key can be used."""


@PALLET.event
class KeysPurged(Record):
    """A validator's session keys were removed."""

    account: AccountId
    """The validator."""


@PALLET.event
class Disabled(Record):
    """A validator was disabled for the coming sessions, until it is elected again."""

    account: AccountId
    """The validator."""


# --- errors


@PALLET.error
class NoSessions(DispatchError):
    """This chain has one block author, so it has no sessions or validators."""


@PALLET.error
class BadPossession(DispatchError):
    """The proof of possession does not match this account and session key. Rotate the keys on the node that
    holds them."""


@PALLET.error
class KeyTaken(DispatchError):
    """The session key is already registered. Generate another."""


@PALLET.error
class NoKeys(DispatchError):
    """The account has no session key."""


@PALLET.error
class StillValidating(DispatchError):
    """The account is in the active or the queued validator set. Chill, and wait for the next era."""


@PALLET.error
class UnknownSession(DispatchError):
    """The session is in the future, or too old for its offences to be slashed."""


@PALLET.error
class FalseOwnership(DispatchError):
    """The key ownership proof does not match the session's Merkle root."""


@PALLET.error
class OtherRules(DispatchError):
    """The chain's only author noted another runtime version than that of its block. The block is invalid."""

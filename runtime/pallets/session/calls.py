"""Calls of the session pallet: set and purge session keys."""

from __future__ import annotations

from solvent.runtime import crypto
from solvent.runtime.codec import AccountId, Record, Signature, encode
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import nonces, system
from solvent.runtime.pallets.session.members import require_sessions
from solvent.runtime.pallets.session.storage import (
    INDEX,
    KEY_DELAY,
    KEY_OWNERS,
    KEYS,
    KNOWN_RULES,
    MEMBERS,
    NO_KEY,
    PALLET,
    QUEUED,
    BadPossession,
    Keys,
    KeysPurged,
    KeysSet,
    KeyTaken,
    NoKeys,
    StillValidating,
)
from solvent.runtime.trees import hash_tagged
from solvent.runtime.weights import CALLS


class SetKeys(Record):
    """Set the caller's session key."""

    key: AccountId
    """The public session key."""
    possession: Signature
    """That key's signature of `possession_message`."""


class PurgeKeys(Record):
    """Remove the caller's session keys."""


@PALLET.call(weight=CALLS["session.set_keys"])
def set_keys(ctx: Context, origin: AccountId, args: SetKeys) -> None:
    """Set the session key of the node that validates for the caller. This replaces a key that is not in use yet."""
    state = ctx.state
    require_sessions(state)
    if not crypto.verify(args.key, args.possession, possession_message(system.GENESIS_HASH.get(state), origin)):
        raise BadPossession("the proof is not the session key's signature of this account and chain")
    if args.key == NO_KEY or KEY_OWNERS.contains(state, args.key):
        raise KeyTaken(f"the session key {args.key.hex()} is already registered")
    keys = KEYS.get(state, origin)
    effective = INDEX.get(state) + KEY_DELAY
    old = NO_KEY
    if keys is not None:
        settled = keys.effective <= INDEX.get(state) + 1  # in use, or announced for the next session
        if settled:
            old = keys.key
            _retire(ctx, keys.old)
        else:
            old = keys.old
            _retire(ctx, keys.key)
    KEYS.put(state, origin, Keys(old=old, key=args.key, effective=effective))
    KEY_OWNERS.put(state, args.key, origin)
    nonces.on_opened(state, args.key)
    ctx.deposit(KeysSet(account=origin, key=args.key, effective=effective))


@PALLET.call(weight=CALLS["session.purge_keys"])
def purge_keys(ctx: Context, origin: AccountId, args: PurgeKeys) -> None:
    """Remove the caller's session keys, once it has left the active and the queued validator set."""
    keys = KEYS.get(ctx.state, origin)
    if keys is None:
        raise NoKeys("this account has no session key")
    if any(member.account == origin for member in (*MEMBERS.get(ctx.state), *QUEUED.get(ctx.state))):
        raise StillValidating("this account is in the active or the queued validator set")
    KEYS.delete(ctx.state, origin)
    KNOWN_RULES.delete(ctx.state, origin)
    for key in (keys.old, keys.key):
        _retire(ctx, key)
    ctx.deposit(KeysPurged(account=origin))


def _retire(ctx: Context, key: bytes) -> None:
    """Remove a session key. It signs free calls without an account, so nothing else would prune its nonce."""
    KEY_OWNERS.delete(ctx.state, key)
    if system.NONCES.contains(ctx.state, key):
        nonces.on_closed(ctx, key)


def possession_message(genesis_hash: bytes, account: bytes) -> bytes:
    """Return the message that a session key signs as its proof of possession for an account on this chain."""
    return hash_tagged(b"solvent:possess", encode((genesis_hash, account)))

"""Salted calls: random bytes that an extrinsic may sign, so that two equal calls are two extrinsics.

Ed25519 is deterministic. Two programs of one account that sign the same call with the same nonce would get the same
bytes, and each would take the one execution for its own.

The salt is in an envelope around the extrinsic's call, because `Extrinsic` is shared with the sealed runtimes. They
refuse the envelope as an unknown call. It is no call of a pallet, so no batch, proxy or other envelope can carry it.
The call in it keeps its class, its exemption from fees and its priority.
"""

from __future__ import annotations

from solvent.runtime.block import Call
from solvent.runtime.codec import Record, decode, encode
from solvent.runtime.errors import CodecError

SINCE = 8
"""The first runtime version that takes salted calls."""
SALT_BYTES = 16
ENVELOPE = ("system", "salted")
"""The pallet and name of the `Call` whose arguments are a `Salted`."""


class Salted(Record):
    """An extrinsic's call, with random bytes."""

    salt: bytes
    """16 bytes, which the runtime ignores."""
    call: Call
    """The call to dispatch."""


def add_salt(call: Call, salt: bytes) -> Call:
    """Return the envelope to sign in place of a call."""
    pallet, name = ENVELOPE
    return Call(pallet=pallet, name=name, arguments=encode(Salted(salt=salt, call=call)))


def is_salted(call: Call) -> bool:
    """Return whether an extrinsic's call is an envelope."""
    return (call.pallet, call.name) == ENVELOPE


def strip_salt(call: Call) -> Call:
    """Return the call in an envelope; any other call is returned as it is. Raises `CodecError`."""
    if not is_salted(call):
        return call
    salted: Salted = decode(call.arguments, Salted)
    if len(salted.salt) != SALT_BYTES:
        raise CodecError(f"a salt has {SALT_BYTES} bytes, not {len(salted.salt)}")
    return salted.call

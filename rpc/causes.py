"""The call behind an event, and the account that made it, seen through salts, proxies and batches."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from solvent.runtime.block import Call, decode_extrinsic
from solvent.runtime.codec import decode
from solvent.runtime.errors import CodecError
from solvent.runtime.pallet import EventRecord
from solvent.runtime.pallets import proxy, utility
from solvent.runtime.salt import strip_salt


def unwrap(call: Call) -> tuple[bytes | None, Call]:
    """Return the account that a proxy acts for, or None, and an extrinsic's call without its salt and its proxy."""
    with suppress(CodecError):
        call = strip_salt(call)
        if (call.pallet, call.name) == utility.PROXY:
            carried: proxy.Proxied = decode(call.arguments, proxy.Proxied)
            return carried.real, carried.call
    return None, call


def find_cause(body: Sequence[bytes], events: Sequence[EventRecord], position: int) -> Call:
    """Return the call that emitted a block's event. In a batch, an ``ItemCompleted`` follows each call's events."""
    index = events[position].extrinsic
    _, call = unwrap(decode_extrinsic(body[index]).call)
    if (call.pallet, call.name) != utility.BATCH:
        return call
    done = sum(earlier.extrinsic == index and earlier.pallet == utility.PALLET.name for earlier in events[:position])
    batch: utility.BatchAll = decode(call.arguments, utility.BatchAll)
    return batch.calls[done] if done < len(batch.calls) else call

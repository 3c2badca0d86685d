"""Validation of the calls, storage keys and seeds passed to `Client`, before anything is sent."""

from __future__ import annotations

import re
from typing import Any

from solvent.errors import BadArgument
from solvent.runtime import registry
from solvent.runtime.block import Call
from solvent.runtime.codec import Record, decode, encode
from solvent.runtime.errors import CodecError
from solvent.runtime.pallets import proxy, utility
from solvent.runtime.state import Map, Value

SEED_BYTES = 32
NO_KEY = object()
"""The default of a ``key`` argument: the storage item is a single value, not a map."""
_PLACE = re.compile(r" - at `\$\[(\d+)\].*")
"""Where msgspec found the mistake: 0 is the record's tag, its fields follow."""


def build_call(pallet: str, args: Record) -> Call:
    """Encode a call of a pallet.

    :param pallet: The pallet's name, such as ``"balances"``.
    :param args: The call's argument record, such as ``balances.Transfer(to, amount)``. Its type selects the call.
    :raises BadArgument: The pallet does not exist or has no such call, or a field has the wrong type.
    """
    if pallet not in registry.BY_NAME:
        raise BadArgument(f"there is no pallet {pallet}; choose one of {', '.join(registry.BY_NAME)}")
    try:
        definition = registry.BY_NAME[pallet].call_of(args)
    except KeyError:
        takers = [
            candidate.name
            for candidate in registry.PALLETS
            if any(call.arguments is type(args) for call in candidate.calls.values())
        ]
        hint = f"; use the pallet {takers[0]}" if takers else ""
        raise BadArgument(f"{pallet} has no call that takes {type(args).__name__}{hint}") from None
    return Call(definition.pallet, definition.name, _write(args))


def _write(args: Record) -> bytes:
    kind = type(args)
    try:
        data = encode(args)
        decode(data, kind)
    except (CodecError, OverflowError, TypeError) as error:
        text = (
            str(error).removeprefix(f"not a {kind.__name__}: ").replace("`", "")
            if isinstance(error, CodecError)
            else str(error)
        )
        match = _PLACE.search(str(error))
        place = int(match[1]) - 1 if match else -1
        field = f".{kind.__struct_fields__[place]}" if 0 <= place < len(kind.__struct_fields__) else ""
        raise BadArgument(f"{kind.__name__}{field}: {text.partition(' - at ')[0]}{_hint(text)}") from None
    return data


def _hint(text: str) -> str:
    if "Expected bytes, got str" not in text:
        return ""
    return "; convert an address with solvent.runtime.crypto.from_ss58, or hex digits with bytes.fromhex"


def require_key(descriptor: Map[Any, Any], key: Any) -> bytes:
    """Return the storage key of a map entry. Raises `BadArgument` if the key has the wrong type."""
    try:
        storage_key = descriptor.key(key)
        descriptor.decode_key(storage_key)
    except (CodecError, OverflowError, TypeError) as error:
        text = str(error).replace("`", "")
        raise BadArgument(f"wrong key type for {descriptor.pallet}.{descriptor.name}: {text}{_hint(text)}") from None
    return storage_key


def require_seed(seed: Any) -> bytes:
    """Return ``seed`` if it is a 32-byte signing seed. Raises `BadArgument` otherwise."""
    if not isinstance(seed, bytes) or len(seed) != SEED_BYTES:
        raise BadArgument(f"expected a seed of {SEED_BYTES} bytes; get one from a secret URI with solvent.keys.seed_of")
    return seed


def storage_key(descriptor: Value[Any] | Map[Any, Any], key: Any) -> bytes:
    """Return the storage key of a value or a map entry. Raises `TypeError` for a missing or needless ``key``."""
    if isinstance(descriptor, Map):
        if key is NO_KEY:
            raise TypeError(f"{descriptor.pallet}.{descriptor.name} is a map: give the key, or use items()")
        return require_key(descriptor, key)
    if key is not NO_KEY:
        raise TypeError(f"{descriptor.pallet}.{descriptor.name} is a single value: it has no keys")
    return descriptor.key


def is_duty(call: Call) -> bool:
    """Return whether a call can be operational or free, such as a proof, a dispute's move or revoking a proxy."""
    if (call.pallet, call.name) == utility.PROXY:
        return is_duty(decode(call.arguments, proxy.Proxied).call)
    definition = registry.find_call(call.pallet, call.name)
    return definition is not None and bool(definition.operational or definition.free)

"""JSON encoding with msgspec: ten times faster than the standard library, which matters for a block of transfers."""

from __future__ import annotations

from typing import Any, TypeVar, cast

import msgspec
from cachetools import FIFOCache

T = TypeVar("T")
_encoder = msgspec.json.Encoder()
_decoder = msgspec.json.Decoder()


def encode_json(value: Any) -> bytes:
    """Encode a value as compact JSON, in UTF-8."""
    return _encoder.encode(value)


def decode_json(data: bytes) -> Any:
    """Decode JSON. Raises `ValueError`, also for NaN, numbers that are too big, and too deep nesting."""
    try:
        return _decoder.decode(data)
    except RecursionError:
        raise ValueError("nested too deeply") from None
    except msgspec.MsgspecError as error:
        raise ValueError(str(error)) from None


def encoded(value: T) -> T:
    """Pre-encode a value, so that encoding it again is free. The result can only be used in a response."""
    return cast(T, msgspec.Raw(encode_json(value)))


class EncodedOnce:
    """A cache of encoded objects, by identity and not equality. Mutable; holds ``size`` objects."""

    def __init__(self, size: int = 64) -> None:
        self._known: FIFOCache[int, tuple[Any, bytes]] = FIFOCache(size)
        """id -> the value, which keeps its id from being given to another, and its JSON."""

    def encode(self, value: Any) -> bytes:
        known = self._known.get(id(value))
        if known is None:
            known = self._known[id(value)] = (value, encode_json(value))
        return known[1]

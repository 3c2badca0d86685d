"""JSON encoding with msgspec: ten times faster than the standard library, which matters for a block of transfers."""

from __future__ import annotations

from typing import Any, TypeVar, cast

import msgspec

T = TypeVar("T")
_encoder = msgspec.json.Encoder()
_decoder = msgspec.json.Decoder()


def encode_json(value: Any) -> bytes:
    """The shortest JSON of a value, in UTF-8."""
    return _encoder.encode(value)


def decode_json(data: bytes) -> Any:
    """The value of a JSON text. Raises `ValueError`, also for NaN, numbers that are too big, and nesting too deep."""
    try:
        return _decoder.decode(data)
    except RecursionError:
        raise ValueError("nested too deeply") from None
    except msgspec.MsgspecError as error:
        raise ValueError(str(error)) from None


def encoded(value: T) -> T:
    """The value as its JSON already, which costs nothing to encode again. It is good for nothing but an answer."""
    return cast(T, msgspec.Raw(encode_json(value)))


class EncodedOnce:
    """Encodes an object that many ask for only once; an equal one is another. Mutable; holds ``size`` objects."""

    def __init__(self, size: int = 64) -> None:
        self._size = size
        self._known: dict[int, tuple[Any, bytes]] = {}
        """id -> the value, which keeps its id from being given to another, and its JSON."""

    def encode(self, value: Any) -> bytes:
        known = self._known.get(id(value))
        if known is None:
            if len(self._known) == self._size:
                del self._known[next(iter(self._known))]
            known = self._known[id(value)] = (value, encode_json(value))
        return known[1]

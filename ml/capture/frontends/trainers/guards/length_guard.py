"""`LengthGuard`: finds a callback's change of the length of training before the next part is paid."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence, Sized
from contextlib import suppress
from typing import Any, NamedTuple

from solvent.ml.capture.frontends.trainers.errors import UnsupportedTrainer


class Limit(NamedTuple):
    """A count of steps or epochs, at which the loop ends."""

    count: float
    """The count once the current update is done."""
    maximum: float


class Length(NamedTuple):
    """What decides the number of a loop's updates, by the words that name it in a refusal."""

    limits: Mapping[str, Limit]
    sizes: Mapping[str, Any]
    """Those of its data."""


class LengthGuard:
    """The `Length` of each update of the dry run. Mutable."""

    def __init__(self) -> None:
        self._first_batches: dict[int, Length] = {}
        self._last_batches: dict[int, Length] = {}

    def add(self, update: int, length: Length) -> None:
        """Add a batch of the dry run."""
        self._first_batches.setdefault(update, length)
        self._last_batches[update] = length

    def validate(self, update: int, length: Length, stops: Collection[int]) -> None:
        """Raise `UnsupportedTrainer` unless the loop, which begins an ``update``, will end at one of the ``stops``."""
        recorded = self._first_batches[update]
        for name, size in length.sizes.items():
            if size != recorded.sizes[name]:
                raise UnsupportedTrainer(_explain(name, size, recorded.sizes[name]))

        end = self._find_end(update, length.limits)
        if end in stops or end == self._find_end(update, recorded.limits):
            return
        for name, limit in length.limits.items():
            if limit.maximum != recorded.limits[name].maximum:
                raise UnsupportedTrainer(_explain(name, limit.maximum, recorded.limits[name].maximum))

    def _find_end(self, first_update: int, limits: Mapping[str, Limit]) -> int | None:
        """Return the recorded update that reaches one of the ``limits``; None if the loop would go beyond them all."""
        for update, length in self._last_batches.items():
            is_reached = any(length.limits[name].count >= limit.maximum for name, limit in limits.items())
            if update >= first_update and is_reached:
                return update
        return None


def read_sizes(loaders: Sequence[Any]) -> dict[str, Any]:
    """Return the lengths of some loaders' datasets and samplers."""
    return {
        f"the length of the {name}": [_measure(getattr(loader, name, None)) for loader in loaders]
        for name in ("dataset", "sampler")
    }


def _measure(data: Any) -> int | None:
    with suppress(TypeError, NotImplementedError):  # as a wrapper of a stream raises
        return len(data) if isinstance(data, Sized) else None
    return None


def _explain(name: str, value: Any, recorded: Any) -> str:
    return (
        f"a callback changes {name} from {recorded} to {value}, but the length of training must be known in advance: "
        "set it before the call. A callback may stop training at an evaluation or at the end of an epoch"
    )

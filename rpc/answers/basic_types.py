"""Basic types of RPC responses: formatted strings, enum values and pages."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum
from typing import Annotated, Any, Generic, TypedDict, TypeVar

from solvent.runtime.codec import Record

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Form:
    """The form of a string: its name in the documents, and a regular expression."""

    name: str
    pattern: str


@dataclass(frozen=True, slots=True)
class Rendered:
    """Marks an object as what `solvent.rpc.views.render.render_record` makes of that record."""

    record: type[Record]


@dataclass(frozen=True, slots=True)
class Word:
    """Marks a string as a member of one of the runtime's enums, or as one of the ``others`` that the node adds. The
    documents list them all. Programs may rely on that list where it is ``closed``; elsewhere a later release may know
    more words. Views pass on whatever the chain holds."""

    kind: type[StrEnum]
    others: tuple[str, ...] = ()
    closed: bool = False

    @property
    def words(self) -> tuple[str, ...]:
        return (*map(str, self.kind), *self.others)


HashJson = Annotated[str, Form("hash", "^0x[0-9a-f]{64}$")]
BytesJson = Annotated[str, Form("bytes", "^0x([0-9a-f]{2})*$")]
BitsJson = Annotated[str, Form("hex", "^0x[0-9a-f]+$")]
"""The bits of a scalar, as many digits as it has."""
HeightJson = Annotated[str, Form("height", "^0x[0-9a-f]+$")]
"""A block's number."""
AccountJson = Annotated[str, Form("account", "^[1-9A-HJ-NP-Za-km-z]{46,48}$")]
AmountJson = Annotated[str, Form("decimal", "^[0-9]+$")]
"""Money in units, gas, weight, heights within records: any integer that may be beyond 2^53."""
TimeJson = int | None
"""Milliseconds since 1970; null for genesis and where the block is not kept."""
LossJson = float | str
"""A number, or ``NaN``, ``Infinity`` or ``-Infinity``, which JSON has no numbers for."""
ObjectJson = dict[str, Any]
"""An object whose fields the runtime's metadata describes."""


class PageJson(TypedDict, Generic[T]):
    """A page of a list. ``next`` is the cursor of the next page, or null on the last one.

    ``indexedFrom`` is the first block that the list covers. It is 0x0 unless the node warp-synced or pruned older
    blocks.
    """

    items: list[T]
    next: str | None
    indexedFrom: HeightJson | None

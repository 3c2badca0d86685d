"""Cursor pagination: a list resumes where the last response ended, even if new blocks have arrived.

A cursor is the key of the last row that was answered, so it stays valid when rows are added at the other end. It is
opaque to callers: hex of the key behind the list's own prefix.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any, TypeVar

from solvent.rpc.answers.basic_types import HeightJson, PageJson
from solvent.rpc.errors import UNAVAILABLE, RpcError, UnknownBlock
from solvent.rpc.index.follower import Indexes
from solvent.rpc.node_view import NodeView
from solvent.rpc.param_types import ParamType, WrongParamType, describe, optional
from solvent.rpc.views.blocks import NoSuchBlock

T = TypeVar("T")
R = TypeVar("R")

DEFAULT_LIMIT = 25
MAX_LIMIT = 100
MAX_CURSOR = 512
MAX_SCAN = 1_000
"""Candidates that one page looks at."""


def _parse_limit(value: Any) -> int:
    if isinstance(value, bool) or not isinstance(value, int):
        raise WrongParamType(f"expected a number, got {describe(value)}")
    if not 1 <= value <= MAX_LIMIT:
        raise WrongParamType(f"expected a limit from 1 to {MAX_LIMIT}")
    return value


def _parse_cursor(value: Any) -> bytes:
    if not isinstance(value, str) or len(value) > MAX_CURSOR:
        raise WrongParamType("expected the `next` cursor of an earlier page")
    try:
        return bytes.fromhex(value)
    except ValueError:
        raise WrongParamType("expected the `next` cursor of an earlier page") from None


LIMIT = optional(ParamType("limit", {"type": "integer", "minimum": 1, "maximum": MAX_LIMIT}, _parse_limit))
CURSOR = optional(ParamType("cursor", {"type": "string", "maxLength": MAX_CURSOR}, _parse_cursor))


def require_index(node: NodeView) -> Indexes:
    """Return the node's index, up to date. Raises -32002 on a node that keeps none."""
    if node.indexes is None:
        raise RpcError(UNAVAILABLE, "this node has no index; start it with --index to enable search and histories")
    node.indexes.refresh()
    return node.indexes


def indexed_from(indexes: Indexes) -> HeightJson:
    """Return the first block that the index covers."""
    return hex(indexes.cursor.first)


def describe_coverage(indexes: Indexes | None) -> str:
    """Return the end of an error message that names the first block with events; empty if the node has them all."""
    if indexes is None or not indexes.events_from:
        return ""
    return f"; it has events from block {indexes.events_from} on, so query a node with the full history"


def mark_complete(page: PageJson[R], indexes: Indexes) -> PageJson[R]:
    """Mark a list of records in the state as complete, once the index has been seeded with the older ones."""
    return {**page, "indexedFrom": hex(0)} if indexes.is_seeded else page


def require_whole_index(indexes: Indexes, what: str) -> None:
    """Raise -32001 if the index does not cover the whole chain. Call it before reporting that something does not
    exist."""
    first = indexes.cursor.first
    if first:
        reason = (
            f"{what} was not found in block {first} or later; this node has not executed earlier blocks, so query "
            "another node"
        )
        raise UnknownBlock(reason)
    if indexes.is_behind:
        raise UnknownBlock(
            f"{what} was not found up to block {indexes.cursor.number}; retry when the node has indexed the rest"
        )


def require_unpruned(indexes: Indexes, hash_: bytes) -> None:
    """Raise -32001 if an extrinsic may be in a pruned block. Call it before reporting that none has this hash."""
    if indexes.may_be_pruned(hash_):
        raise UnknownBlock(f"extrinsic 0x{hash_.hex()} may be in a block that this node has pruned; query another node")


def page_of(
    candidates: Iterable[tuple[bytes, T]],
    limit: int | None,
    show: Callable[[T], R | None],
    indexes: Indexes | None = None,
) -> PageJson[R]:
    """Return the next page, as ``show`` renders candidates, each of which comes with the cursor after it.

    Candidates for which ``show`` returns None, and those of pruned blocks, are left out. After `MAX_SCAN` candidates a
    page ends early, and its cursor resumes from there. ``indexes`` are given if the candidates are rows of the index.
    """
    wanted, shown, place, following = limit or DEFAULT_LIMIT, list[R](), b"", None
    for looked_at, (here, candidate) in enumerate(candidates):
        if len(shown) == wanted or looked_at == MAX_SCAN:
            following = place.hex()
            break
        place = here
        with suppress(NoSuchBlock):
            item = show(candidate)
            if item is not None:
                shown.append(item)
    return {"items": shown, "next": following, "indexedFrom": hex(indexes.events_from) if indexes else None}


def rows_page(
    indexes: Indexes,
    prefix: bytes,
    limit: int | None,
    cursor: bytes | None,
    show: Callable[[bytes, bytes], R | None],
    newest_first: bool = True,
) -> PageJson[R]:
    """Return a page of the index's rows under a prefix, as ``show`` renders each key and value."""
    rows = indexes.rows(prefix, prefix + cursor if cursor else b"", newest_first)
    return page_of(((key[len(prefix) :], (key, value)) for key, value in rows), limit, lambda row: show(*row), indexes)

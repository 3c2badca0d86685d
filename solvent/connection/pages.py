"""Iteration over the lists that RPC methods return a page at a time."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from solvent.client import Client


def iterate_items(client: Client, method: str, subject: str, page_size: int) -> Iterator[dict[str, Any]]:
    """Yield all items of a method that takes ``(subject, limit, cursor)``. Each page is requested when it is needed."""
    cursor = None
    while True:
        page = client.call(method, subject, page_size, cursor)
        yield from page["items"]
        cursor = page["next"]
        if cursor is None:
            return

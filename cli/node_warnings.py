"""Warnings of client commands about a node that is behind, or that lacks older events."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from solvent.cli.output import warn
from solvent.connection.endpoint import Endpoint
from solvent.connection.failover import FAILURES
from solvent.text.times import show_duration


def warn_if_behind(node: Endpoint) -> None:
    """Warn if a node's answers may be out of date. A node that cannot be asked does not fail the command."""
    with suppress(*FAILURES):
        problem = _describe_lag(node)
        if problem:
            warn(f"the node at {node.url} {problem}. Its answers may be out of date; wait, or use another --url.")


def _describe_lag(node: Endpoint) -> str:
    [health] = node.post([("system_health", ())])
    if not health["shouldHavePeers"]:  # a development chain has no network to fall behind
        return ""
    [sync] = node.post([("system_syncState", ())])
    best = sync["currentBlock"]
    if health["isSyncing"] and sync["highestBlock"] > best:
        return f"is syncing, at block {best:,} of {sync['highestBlock']:,}"
    if not best and not health["peers"]:
        return "has no peers and no blocks yet"
    age = sync["staleSeconds"]  # the node's clock decides, so a wrong one here causes no warning
    if best and age is not None:
        cause = "" if health["peers"] else ", and has no peers"
        return f"is at block {best:,}, which is {show_duration(age)} old{cause}"
    return f"is syncing, at block {best:,}" if health["isSyncing"] else ""


def read_indexed_from(answer: dict[str, Any]) -> int:
    """Return the block before which an answer lacks events; 0 if it is complete."""
    return int(answer.get("indexedFrom") or "0x0", 16)


def warn_if_partial(indexed_from: int, what: str) -> None:
    """Warn that a node's history begins after genesis. ``what`` names the missing things, in the plural."""
    if indexed_from:
        warn(
            f"this node does not know {what} before block {indexed_from:,}; use the --url of one with the full history"
        )

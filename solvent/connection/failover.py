"""Choosing among several nodes: a client uses one at a time, and leaves it when another is better.

Every few seconds of use, all nodes are asked for ``GET /health``. A node is better if it answers, has peers, is not
syncing or stalled, and is not behind the others. Among equals the current node stays, or else the first one listed.

The first node that is used decides the chain. Another is used only if it has the same genesis, and has finalized the
last finalized block that the client saw. That also tells apart development chains, which share their genesis.
"""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass

import httpx

from solvent.connection.endpoint import Endpoint, logger, require_node
from solvent.connection.interception import Intercepted, get_stand_in
from solvent.connection.pacing import NOW, due_at
from solvent.errors import ClientError, RateLimited, RpcFailed

REVIEW_SECONDS, PROBE_SECONDS, SHUN_SECONDS = 5.0, 5.0, 30.0
"""The time between two health checks; the timeout of one; how long a node that failed a request comes last."""
LAG_BLOCKS = 4
"""A node is behind if another has this many more best or finalized blocks."""
UNREACHABLE, NO_PEERS, SYNCING, STALLED = "node_away", "node_without_peers", "node_syncing", "node_stalled"
FAILURES = (httpx.TransportError, ClientError, LookupError, TypeError, ValueError, RuntimeError)
"""What asking a node may raise: it is down, its answer is malformed, or the client has just been closed."""


@dataclass(frozen=True, slots=True)
class Health:
    """What a node reports of itself. ``cause`` names its worst problem, and ``detail`` describes it; empty for none."""

    best: int = 0
    finalized: int = 0
    cause: str = ""
    detail: str = ""


def check_health(node: Endpoint) -> Health:
    """Ask a node for its health. This uses none of its rate limit, unless a reverse proxy hides ``/health``."""
    try:
        response = node.http.get("/health", timeout=PROBE_SECONDS)
        if response.status_code in (403, 404, 405, 429):
            return _ask_by_rpc(node)
        require_node(response)
        told = response.json()
        return _judge(int(told["best"]), int(told["finalized"]), [str(problem) for problem in told["problems"]])
    except FAILURES as error:
        return Health(cause=UNREACHABLE, detail=str(error) or type(error).__name__)


def _ask_by_rpc(node: Endpoint) -> Health:
    with due_at(NOW):
        told, final = node.post([("system_health", ()), ("chain_getFinalizedHead", ())])
        headers = node.post([("chain_getHeader", ()), ("chain_getHeader", (final,))])
    problems = {"the node is syncing": told["isSyncing"], "no peers": told["shouldHavePeers"] and not told["peers"]}
    best, finalized = (int(header["number"], 16) for header in headers)
    return _judge(best, finalized, [text for text, holds in problems.items() if holds])


def _judge(best: int, finalized: int, problems: list[str]) -> Health:
    """Classify a node's problems. A wrong clock alone does not hinder clients."""
    detail = "; ".join(problems)
    signs = ((NO_PEERS, "no peers"), (SYNCING, "syncing"), (SYNCING, "catching up"), (STALLED, "block"))
    cause = next((cause for cause, words in signs if words in detail), "")
    return Health(best, finalized, cause, detail if cause else "")


class Failover:
    """A client's nodes, and the one in use. Mutable; any thread may use it. A single node is never checked."""

    def __init__(self, nodes: Sequence[Endpoint]) -> None:
        self.nodes, self.current = tuple(nodes), nodes[0]
        self.disruptions = 0
        """How often a request failed or the node changed. The node in use may have lost what it was sent before."""
        self.listeners: list[Callable[[str, str], None]] = []
        """Called with the new URL and the reason when the node changes. They must not block."""
        self.unusable: dict[str, str] = {}
        """URL -> why that node cannot be used, as last seen."""
        self._is_usable = len(nodes) == 1
        self._genesis = ""
        self._final: tuple[int, str] = (0, "")
        self._failed: dict[Endpoint, tuple[float, str]] = {}
        self._reviewed_at = -math.inf
        self._reviewing = threading.Lock()

    def pick(self) -> Endpoint:
        """Return the node to use. Raises ``httpx.ConnectError`` if there is none now."""
        if get_stand_in():
            raise Intercepted
        if not self._is_usable:
            self._review(time.monotonic())
        if not self._is_usable:
            raise httpx.ConnectError("; ".join(f"{url}: {reason}" for url, reason in self.unusable.items()))
        self.watch()
        return self.current

    def watch(self) -> None:
        """Start a health check in the background, if one is due."""
        now = time.monotonic()
        if len(self.nodes) > 1 and now > self._reviewed_at + REVIEW_SECONDS and not self._reviewing.locked():
            threading.Thread(target=self._review, args=(now - REVIEW_SECONDS,), name="failover", daemon=True).start()

    def on_failure(self, node: Endpoint, reason: str) -> None:
        """Note that a request to a node has failed. The next `pick` looks for a better one."""
        self.disruptions += 1
        self._failed[node] = time.monotonic(), reason
        self.doubt(node)

    def doubt(self, node: Endpoint) -> None:
        """Have the next `pick` check all nodes first, if this one is in use."""
        if node is self.current and len(self.nodes) > 1:
            self._is_usable = False

    def _review(self, since: float) -> None:
        """Check all nodes and move to the best, unless another thread has done so after ``since``."""
        with self._reviewing, due_at(NOW):
            if self._reviewed_at > since:
                return
            with suppress(RuntimeError), ThreadPoolExecutor(len(self.nodes)) as pool:  # no threads start at exit
                self._choose(dict(zip(self.nodes, pool.map(check_health, self.nodes), strict=True)))
            self._reviewed_at = time.monotonic()

    def _choose(self, healths: dict[Endpoint, Health]) -> None:
        unusable = {node.url: report.detail for node, report in healths.items() if report.cause == UNREACHABLE}
        for node, health in healths.items():
            if node.url in unusable:
                continue
            # Only heights of the same chain compare, so a node that claims to be ahead is checked, too.
            is_doubtful = not self._is_usable or node.url in self.unusable or _is_behind(healths[self.current], health)
            if is_doubtful and (reason := self._compare(node, health)):
                unusable[node.url] = reason
            elif is_doubtful and not self._final[0]:
                self._remember(node, health)
        while usable := {node: report for node, report in healths.items() if node.url not in unusable}:
            faults = {node: self._find_fault(node, usable) for node in usable}
            best = min(usable, key=lambda node: (faults[node][0], node is not self.current))
            if best is not self.current and (reason := self._compare(best, usable[best])):
                unusable[best.url] = reason
                continue
            self._remember(best, usable[best])
            if best is not self.current:
                self._move(best, unusable.get(self.current.url) or faults[self.current][1])
            break
        self.unusable, self._is_usable = unusable, bool(usable)

    def _find_fault(self, node: Endpoint, usable: dict[Endpoint, Health]) -> tuple[int, str]:
        """Return how bad a node is, 0 for sound, and why."""
        health, (failed_at, reason) = usable[node], self._failed.get(node, (-math.inf, ""))
        if time.monotonic() < failed_at + SHUN_SECONDS:
            return 3, reason
        if any(other.finalized >= health.finalized and _is_behind(health, other) for other in usable.values()):
            return 2, f"it is behind another node, at block {health.best} with {health.finalized} finalized"
        return (1, health.detail) if health.cause else (0, "")

    def _compare(self, node: Endpoint, health: Health) -> str:
        """Return why a node is not known to continue this client's chain; empty if it does."""
        height, final = self._final
        try:
            [genesis] = node.post([("chain_getBlockHash", (0,))])
            self._genesis = self._genesis or genesis
            if genesis != self._genesis:
                return f"it is on another chain, whose genesis is {genesis}"
            if health.finalized < height:
                return f"it has finalized {health.finalized} blocks, and the chain at least {height}"
            if height and _hash_at(node, height) not in (final, None):
                return f"it is on another chain, whose block {height} is not {final}"
        except FAILURES as error:
            return str(error) or type(error).__name__
        return ""

    def _remember(self, node: Endpoint, health: Health) -> None:
        if health.finalized > self._final[0]:
            with suppress(*FAILURES):  # the next review asks again
                if (final := _hash_at(node, health.finalized)) is not None:
                    self._final = health.finalized, final

    def _move(self, node: Endpoint, reason: str) -> None:
        left, self.current = self.current, node
        self.disruptions += 1
        logger.warning(
            "using the node %s instead of %s: %s", node.url, left.url, reason, extra={"event": "node_changed"}
        )
        for listener in self.listeners:
            listener(node.url, f"{left.url}: {reason}")


def _is_behind(health: Health, other: Health) -> bool:
    return max(other.best - health.best, other.finalized - health.finalized) >= LAG_BLOCKS


def _hash_at(node: Endpoint, height: int) -> str | None:
    """Return the hash of a node's block; None if it has pruned that height."""
    try:
        [block_hash] = node.post([("chain_getBlockHash", (height,))])
    except RateLimited:
        raise
    except RpcFailed:
        return None
    return str(block_hash)

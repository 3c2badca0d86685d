"""The loop that waits for the chain: it wakes on each block, and retries while the node is down or busy."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Generator
from dataclasses import dataclass
from typing import TypeVar

from solvent import errors
from solvent.client import Client
from solvent.ml.submitter.errors import MarketBusy
from solvent.runtime.errors import SolventError
from solvent.terminal import get_logger
from solvent.websocket import Subscription

T = TypeVar("T")
TICK_SECONDS = 1.0
"""The longest wait for a block: finality may advance without one."""
FIRST_PAUSE, LONGEST_PAUSE, OUTAGE_SECONDS = 0.5, 60.0, 900.0
"""Seconds between two tries, which double; and after which a node that does not answer is given up."""
RATE_LIMITED, POOL_FULL = -32999, 1016


@dataclass(frozen=True)
class Waiting:
    """A temporary problem, such as a rate limit, delays the run. It is retried."""

    reason: str

    def __str__(self) -> str:
        return self.reason


def log(event: object) -> None:
    """Log an event that no caller receives. Unless logging is configured, it appears on stderr."""
    get_logger("solvent.run").warning("%s", event)


def describe_obstacle(error: BaseException) -> str:
    """Describe an error that is temporary; return an empty string for any other."""
    if isinstance(error, errors.NodeUnreachable):
        return "The node does not answer"
    if isinstance(error, errors.WaitTimedOut | errors.ExtrinsicExpired):
        return "No block has included the call yet"
    if isinstance(error, MarketBusy):
        return "The market is full"
    code = error.code if isinstance(error, errors.RpcFailed) else getattr(error, "status", None)
    if code == POOL_FULL:
        return "The node's mempool is full"
    return "The node's rate limit is reached" if code in (RATE_LIMITED, 429, 503) else ""


def is_transient(error: BaseException) -> bool:
    return bool(describe_obstacle(error))


def repeat(
    client: Client, step: Callable[[], Generator[T, None, bool]], timeout: float | None = None,
    outage: float = OUTAGE_SECONDS,
) -> Generator[T | Waiting, None, None]:  # fmt: skip
    """Run ``step`` now and after every block, and yield what it yields, until it returns True or the seconds are up.
    After a transient error, yield `Waiting` and run it again. Raises `NodeUnreachable` after ``outage`` seconds."""
    deadline, heads = time.monotonic() + (math.inf if timeout is None else timeout), None
    obstacle, pause, answered = "", FIRST_PAUSE, time.monotonic()
    try:
        while True:
            try:
                if (yield from step()):
                    return
                obstacle, pause, answered = "", FIRST_PAUSE, time.monotonic()
                heads = _await_block(client, heads, min(TICK_SECONDS, deadline - time.monotonic()))
            except SolventError as error:
                is_away, now = isinstance(error, errors.NodeUnreachable), time.monotonic()
                answered = answered if is_away and obstacle else now
                if not is_transient(error) or (is_away and now - answered >= outage):
                    raise
                if obstacle != (obstacle := describe_obstacle(error)):
                    yield Waiting(f"{obstacle}; waiting, and trying again.")
                time.sleep(max(0, min(FIRST_PAUSE if is_away else pause, deadline - now)))
                pause = min(2 * pause, LONGEST_PAUSE)
            if time.monotonic() >= deadline:
                return
    finally:
        if heads is not None:
            heads.close()


def _await_block(client: Client, heads: Subscription | None, seconds: float) -> Subscription | None:
    """Wait for a new block, or for a fixed time if the node offers no subscription. Return the subscription."""
    try:
        heads = heads or client.subscribe("chain_subscribeNewHeads")
        heads.next_within(max(seconds, 0.01))
        while True:
            heads.next_within(0.01)  # skip the blocks that came during the last step
    except errors.WaitTimedOut:
        return heads
    except errors.ClientError:
        if heads is not None:
            heads.close()
        time.sleep(max(seconds, 0))
        return None


def patiently(client: Client, read: Callable[[], T]) -> T:
    """Call ``read``, which must pay nothing, and retry while the node is busy."""
    found = []

    def step() -> Generator[Waiting, None, bool]:
        found.append(read())
        yield from ()
        return True

    for waiting in repeat(client, step, outage=0):
        log(waiting)
    return found[0]

"""The loop that waits for the chain: it wakes on each block, and retries while the node is down or busy."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Generator
from dataclasses import dataclass
from http import HTTPStatus
from typing import TypeVar

from solvent import errors
from solvent.client import Client
from solvent.development import require_alive
from solvent.ml.submitter.errors import MarketBusy
from solvent.ml.turns import leaving_turn
from solvent.runtime.errors import SolventError
from solvent.text.terminal import get_logger
from solvent.websocket import Subscription

T = TypeVar("T")
TICK_SECONDS = 1.0
"""The longest wait for a block: finality may advance without one."""
SHORTEST_WAIT = 0.01
"""The seconds that a subscription gets to deliver a block which has arrived already."""
FIRST_PAUSE = 0.5
"""The seconds before the first retry. They double with each further one, unless the node does not answer at all."""
LONGEST_PAUSE = 60.0
OUTAGE_SECONDS = 900.0
"""How long a node may not answer before it is given up."""
RATE_LIMITED = -32999
"""The JSON-RPC error code for an exceeded rate limit."""
POOL_FULL = 1016
"""The JSON-RPC error code for a full mempool."""


@dataclass(frozen=True)
class Waiting:
    """A notice while the run waits: a temporary problem that is retried, or whether its submitter may switch off."""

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
    if isinstance(error, errors.NotFinalized | errors.StaleHead):
        return f"Waiting for finality ({error})"
    if isinstance(error, errors.WaitTimedOut | errors.ExtrinsicExpired):
        return "No block has included the call yet"
    if isinstance(error, MarketBusy):
        return "The market is full"
    # A call fails with a JSON-RPC code, and a blob's transfer with an HTTP status.
    code = error.code if isinstance(error, errors.RpcFailed) else getattr(error, "status", None)
    if code == POOL_FULL:
        return "The node's mempool is full"
    if code in (RATE_LIMITED, HTTPStatus.TOO_MANY_REQUESTS, HTTPStatus.SERVICE_UNAVAILABLE):
        return "The node's rate limit is reached"
    return ""


def is_transient(error: BaseException) -> bool:
    """Return whether the same request may succeed later."""
    return bool(describe_obstacle(error))


def repeat(
    client: Client,
    step: Callable[[], Generator[T, None, bool]],
    timeout: float | None = None,
    outage: float = OUTAGE_SECONDS,
) -> Generator[T | Waiting, None, None]:
    """Run ``step`` now and after every block, and yield what it yields, until it returns True or ``timeout`` passes.

    After a transient error, yield `Waiting` and run it again from its start, so it must be safe to repeat.

    :raises NodeUnreachable: if the node has not answered for ``outage`` seconds.
    """
    deadline = math.inf if timeout is None else time.monotonic() + timeout
    new_heads = None
    reported_obstacle = ""  # empty while the last step succeeded
    pause = FIRST_PAUSE
    outage_began = time.monotonic()
    try:
        while True:
            try:
                is_done = yield from step()
                if is_done:
                    return
                reported_obstacle = ""
                pause = FIRST_PAUSE
                with leaving_turn():
                    new_heads = _await_block(client, new_heads, min(TICK_SECONDS, deadline - time.monotonic()))
            except SolventError as error:
                if not is_transient(error):
                    raise
                now = time.monotonic()
                is_unreachable = isinstance(error, errors.NodeUnreachable)
                if is_unreachable and isinstance(client, Client):
                    require_alive(client.url)
                is_same_outage = is_unreachable and bool(reported_obstacle)
                if not is_same_outage:
                    outage_began = now
                if is_unreachable and now - outage_began >= outage:
                    raise

                obstacle = describe_obstacle(error)
                if obstacle != reported_obstacle:
                    reported_obstacle = obstacle
                    yield Waiting(f"{obstacle}; waiting, and trying again.")
                # Backing off relieves a busy node. One that is down gains nothing by it.
                seconds = FIRST_PAUSE if is_unreachable else pause
                with leaving_turn():
                    time.sleep(max(0, min(seconds, deadline - now)))
                pause = min(2 * pause, LONGEST_PAUSE)
            if time.monotonic() >= deadline:
                return
    finally:
        if new_heads is not None:
            new_heads.close()


def wait_until(client: Client, condition: Callable[[], bool], outage: float = OUTAGE_SECONDS) -> None:
    """Check ``condition`` now and after every block until it holds, and log the waits for the node."""

    def step() -> Generator[Waiting, None, bool]:
        yield from ()  # `repeat` takes a generator, but this step has no events
        return condition()

    for waiting in repeat(client, step, outage=outage):
        log(waiting)


def patiently(client: Client, read: Callable[[], T]) -> T:
    """Call ``read``, which must pay nothing, and retry while the node is busy. One that is down is not waited for."""
    results = []

    def store_result() -> bool:
        results.append(read())
        return True

    wait_until(client, store_result, outage=0)
    return results[0]


def _await_block(client: Client, new_heads: Subscription | None, seconds: float) -> Subscription | None:
    """Wait for a new block, or for a fixed time if the node offers no subscription. Return the subscription."""
    try:
        new_heads = new_heads or client.subscribe("chain_subscribeNewHeads")
        new_heads.next_within(max(seconds, SHORTEST_WAIT))
        while True:  # skip the blocks that came during the last step, until waiting for another times out
            new_heads.next_within(SHORTEST_WAIT)
    except errors.WaitTimedOut:
        return new_heads
    except errors.ClientError:
        if new_heads is not None:
            new_heads.close()
        time.sleep(max(seconds, 0))
        return None

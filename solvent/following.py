"""Follow an extrinsic until it is finalized, and a task's timeline or loss curve until the task ends."""

from __future__ import annotations

import re
import struct
import time
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from solvent.client import Client, Submitted
from solvent.connection.pages import iterate_items
from solvent.errors import (
    BadArgument,
    BlobFailed,
    NodeUnreachable,
    ProxyFailed,
    SubscriptionEnded,
    UnknownTask,
    WaitTimedOut,
)
from solvent.outcomes import Outcome
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks import OVER
from solvent.runtime.pallets.tasks.curves import UNKNOWN_LOSS

PAGE = 100
RECONNECT_SECONDS = 0.5


@dataclass(frozen=True, slots=True)
class Heartbeat:
    """One point of a task's loss curve.

    :ivar attempt: The task's attempt. A new one starts when the solver is replaced.
    :ivar step: The training step.
    :ivar loss: The loss that the solver reported. NaN or infinite if training diverged.
    :ivar block: The height of the block that recorded it.
    """

    attempt: int
    step: int
    loss: float
    block: int


def wait_until_final(client: Client, submitted: Submitted, timeout: float = 120.0) -> Outcome:
    """Wait until a finalized block includes an extrinsic, following reorganizations.

    :param client: The connection to a node.
    :param submitted: The result of `Client.submit`.
    :param timeout: How long to wait, in seconds.
    :returns: The outcome in the finalized block. A call that fails on chain raises nothing, so check ``ok``.
    :raises ExtrinsicExpired: The extrinsic can no longer be included.
    :raises WaitTimedOut: The timeout passed. The extrinsic may still be finalized.
    :raises NodeUnreachable: The node was down for longer than the client's ``patience``.
    """
    deadline = time.monotonic() + timeout
    outcome = client.wait(submitted, timeout)
    with client.subscribe("chain_subscribeFinalizedHeads", reconnect=True) as heads:
        while client.finalized_number() < outcome.block_number:
            left = deadline - time.monotonic()
            if left <= 0:
                raise WaitTimedOut(f"block {outcome.block_number} was not finalized within {timeout:g} seconds")
            heads.next_within(left)
            if client.block_hash(outcome.block_number) != outcome.block_hash:
                outcome = client.wait(submitted, max(left, 1.0))
    if client.block_hash(outcome.block_number) != outcome.block_hash:
        return wait_until_final(client, submitted, max(deadline - time.monotonic(), 1.0))
    return outcome


def name_of(task: bytes | str) -> str:
    """Return a task id as RPC methods take it: ``0x`` and 64 hex digits."""
    return "0x" + (task.hex() if isinstance(task, bytes) else task.removeprefix("0x"))


def timeline(client: Client, task: bytes | str) -> Iterator[dict[str, Any]]:
    """Iterate over a task's timeline so far, oldest entry first.

    A node that has warp synced or pruned lacks the entries before a certain block. The RPC method ``tasks_get`` returns
    that block as ``indexedFrom``.

    :param client: The connection to a node that keeps an index.
    :param task: The task id, as bytes or in hex.
    :returns: An iterator over entries as the RPC method ``tasks_timeline`` returns them.
    :raises RpcFailed: The node keeps no index, or the id is malformed.
    """
    yield from iterate_items(client, "tasks_timeline", name_of(task), PAGE)


def follow_task(client: Client, task: bytes | str) -> Iterator[dict[str, Any]]:
    """Iterate over a task's `timeline` so far, and then wait for new entries until the task ends.

    If the node restarts, the iteration resumes without repeating an entry.

    :param client: The connection to a node that keeps an index.
    :param task: The task id, as bytes or in hex.
    :returns: An iterator over entries as the RPC method ``tasks_timeline`` returns them.
    :raises UnknownTask: The chain has no such task.
    :raises RpcFailed: The node keeps no index, or the id is malformed.
    :raises NodeUnreachable: The node was down for longer than the client's ``patience``.
    """
    told: set[tuple[str, int]] = set()
    while True:
        try:
            with client.subscribe("tasks_subscribeTimeline", name_of(task)) as news:
                summary = news.next_within(None)["task"]
                if summary is None and not told:
                    raise UnknownTask(f"there is no task {name_of(task)} on this chain; check the id and the URL")
                yield from _untold(timeline(client, task), told)
                while summary is None or summary["status"] not in OVER:
                    update = news.next_within(None)
                    summary = update["task"]
                    yield from _untold(iter(update["entries"]), told)
                return
        except (SubscriptionEnded, NodeUnreachable) as error:
            if isinstance(error, ProxyFailed) and not told:
                raise  # a proxy may pass calls, yet refuse every WebSocket
            time.sleep(RECONNECT_SECONDS)
            client.call("system_name")


def _untold(entries: Iterator[dict[str, Any]], told: set[tuple[str, int]]) -> Iterator[dict[str, Any]]:
    for entry in entries:
        place = (entry["blockHash"], entry["index"])
        if place not in told:
            told.add(place)
            yield entry


def follow_loss(client: Client, task: bytes | str) -> Iterator[Heartbeat]:
    """Iterate over the losses in a task's `timeline`, waiting for new points until the task ends.

    :param client: The connection to a node that keeps an index.
    :param task: The task id, as bytes or in hex.
    :returns: An iterator over the points that the solver reports, of all attempts.
    :raises UnknownTask: The chain has no such task.
    :raises RpcFailed: The node keeps no index, or the id is malformed.
    :raises NodeUnreachable: The node was down for longer than the client's ``patience``.
    """
    for entry in follow_task(client, task):
        if entry["kind"] == "heartbeat":
            yield Heartbeat(entry["attempt"], entry["step"], float(entry["loss"]), int(entry["block"], 16))


def fetch_losses(client: Client, task: bytes | str) -> dict[int, float]:
    """Return the training losses of a task's current attempt by step, counted from 1.

    From runtime version 4 on, a solver attaches the loss of every step to its proof. Before the proof, or if the blob
    with those losses is gone, only the losses of the solver's heartbeats are returned. For these, the node must keep an
    index.

    :param client: The connection to a node.
    :param task: The task id, as bytes or in hex.
    :raises UnknownTask: The chain has no such task.
    :raises BadArgument: The id is malformed.
    """
    if isinstance(task, str):
        if not re.fullmatch("(0x)?[0-9a-fA-F]{64}", task):
            raise BadArgument(f"{task!r} is not a task id; pass 32 bytes or 64 hex digits")
        task = bytes.fromhex(task.removeprefix("0x"))
    record: tasks.Task | None = client.read(tasks.TASKS, task)
    if record is None:
        raise UnknownTask(f"the chain has no task 0x{task.hex()}; is this the right node?")
    root, size = client.read(tasks.CURVES, task), record.spec.steps * len(UNKNOWN_LOSS)
    with suppress(BlobFailed):
        if root and record.spec.steps <= tasks.MAXIMUM_CURVE_STEPS and len(blob := client.get_blob(root, size)) == size:
            entries = enumerate(struct.iter_unpack("4s", blob), 1)
            return {step: struct.unpack("<f", bits)[0] for step, (bits,) in entries if bits != UNKNOWN_LOSS}
    points = client.call("tasks_progress", "0x" + task.hex())
    return {point["step"]: float(point["loss"]) for point in points if point["attempt"] == record.attempt}

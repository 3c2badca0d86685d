"""The interface through which a benchmark observes a running network and injects faults, in processes or containers."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol

VALIDATORS = ("validator-1", "validator-2", "validator-3", "validator-4")
FULL = "rpc"
NODES = (*VALIDATORS, FULL)


@dataclass(frozen=True)
class ChainView:
    """A node's view: its finalized height, and the hashes of its chain at the requested heights."""

    finalized: int
    hashes: Mapping[int, str]


class ClusterError(Exception):
    """The network cannot be run here; the message says why."""


class Cluster(Protocol):
    """Four validators and a full node. A node that was stopped or killed is started again with `start`."""

    kind: str
    can_disconnect: bool
    """Whether a node can be cut off from the network."""
    poll_seconds: float
    """The time between two polls of all nodes. Polling must not take the CPU from nodes that start."""

    def poll(self, node: str, heights: Sequence[int]) -> ChainView | None:
        """Return a node's current view; None if it does not respond within a second."""

    def stop(self, node: str) -> None:
        """Shut a node down, and wait for it."""

    def kill(self, node: str) -> None:
        """Kill a node, as a power cut would."""

    def start(self, node: str) -> None:
        """Start a node that ended."""

    def pause(self, node: str) -> None:
        """Freeze a node; its connections stay."""

    def resume(self, node: str) -> None:
        """Resume a frozen node."""

    def disconnect(self, node: str) -> None:
        """Disconnect a node from the network."""

    def reconnect(self, node: str) -> None:
        """Reconnect a node to the network."""

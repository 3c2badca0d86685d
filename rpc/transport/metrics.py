"""Prometheus metrics at ``GET /metrics``, on a separate port.

They are Substrate's metrics under the prefix ``solvent_``, and those of the market. Values are read from the node at
scrape time; only RPC calls are counted as they occur.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import get_args

from prometheus_client import CollectorRegistry, ProcessCollector, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, InfoMetricFamily, Metric
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from solvent.chain.runtime_upgrades.schedule import readiness, upgrades_to_come
from solvent.rpc.answers.explorer import WorkerPresence
from solvent.rpc.index.follower import Indexes
from solvent.rpc.node_view import NodeView
from solvent.rpc.transport.connections import ConnectionLimiter
from solvent.rpc.views.presence import UNREAD, WorkerCensus, render_validator_presence
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import balances, session, staking, system, workers
from solvent.runtime.pallets.disputes import DisputeStatus
from solvent.runtime.pallets.tasks import TaskStatus

PREFIX = "solvent_"
CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"


class NodeCollector:
    """Reads a node when Prometheus asks. Mutable: it remembers its counters."""

    def __init__(self, node: NodeView, gate: ConnectionLimiter) -> None:
        self._node, self._gate = node, gate
        self._counted: dict[str, int] = {}
        self._censuses = {role: WorkerCensus(role) for role in workers.ROLES}

    def collect(self) -> Iterator[Metric]:
        """Yield every metric with its current value."""
        yield InfoMetricFamily(
            PREFIX + "build", "Node name and version", {"name": self._node.name, "version": self._node.version}
        )
        yield from self._chain()
        yield from self._market()
        yield self._worker_presence()
        yield from self._validator_presence()
        yield from self._rpc()
        yield from self._relay()
        if self._node.indexes is not None:
            yield from self._index(self._node.indexes)

    def _chain(self) -> Iterator[Metric]:
        node, ledger = self._node, self._node.ledger
        highest = node.sync_state().highest
        heights = {"best": ledger.head_number, "finalized": ledger.finalized_number, "sync_target": highest}
        yield _by("block_height", "Block height, by status", "status", heights.items())
        yield _gauge("ready_transactions_number", "Extrinsics in the transaction pool", len(node.pool))
        yield _gauge("sub_libp2p_peers_count", "Connected peers", node.peer_count())
        yield _gauge("sub_libp2p_is_major_syncing", "Whether the node is syncing", node.is_syncing())
        yield _gauge("clock_offset_seconds", "Seconds that the clock is ahead of the peers", node.clock_offset())
        yield _gauge("process_start_time_seconds", "Start time of the node, in Unix seconds", node.started_at)
        state = node.round_state()
        if state is not None and state["best"] is not None:
            yield _gauge("finality_grandpa_round", "Current GRANDPA round", state["best"]["round"])
            yield _gauge("finality_grandpa_set_id", "Current GRANDPA authority set id", state["setId"])
        yield from self._rules()
        yield _gauge("is_authority", "Whether a session key is loaded, elected or not", bool(node.session_keys()))

    def _rules(self) -> Iterator[Metric]:
        node, ledger = self._node, self._node.ledger
        state = ledger.state()
        height, share = 0, 0.0
        for upgrade in upgrades_to_come(state, ledger.head_number, ledger.upgrades)[:1]:
            ready, total = readiness(state, upgrade.version, node.rules_heard())
            height, share = upgrade.height, ready / (total or 1)
        yield _gauge("rules_version", "Active runtime version", system.RUNTIME_VERSION.get(state))
        yield _gauge("next_upgrade_height", "First block of the next runtime upgrade, or 0 if none", height)
        yield _gauge("next_upgrade_ready_ratio", "Share of the stake that is ready for the next upgrade", share)

    def _market(self) -> Iterator[Metric]:
        state = self._node.ledger.state()
        yield _gauge("issuance_units", "Total issuance, in units (1e9 per SOLV)", balances.ISSUANCE.get(state))
        yield _gauge("validators", "Validators in the active set", len(session.MEMBERS.get(state)) or 1)
        rosters = [(role, len(workers.ROSTER.get(state, role) or ())) for role in workers.ROLES]
        yield _by("workers", "Bonded workers, by role", "role", rosters)

    def _worker_presence(self) -> Metric:
        state = self._node.ledger.state()
        family = GaugeMetricFamily(
            PREFIX + "workers_by_presence", "Bonded workers, by role and presence", labels=["role", "presence"]
        )
        for role, census in self._censuses.items():
            counts = census.count(state)
            for presence in (*get_args(WorkerPresence), UNREAD):
                family.add_metric([role, presence], counts[presence])
        return family

    def _validator_presence(self) -> Iterator[Metric]:
        """Only members of the active set get a label, so the number of seats bounds the series."""
        state = self._node.ledger.state()
        absent = sum(1 for _ in staking.ABSENT.keys(state))
        yield _gauge("validators_absent", "Validators that elections skip as absent", absent)
        seen = []
        due = []
        authored = []
        for member in session.MEMBERS.get(state):
            address = to_ss58(member.account)
            presence = render_validator_presence(state, member.account)
            if presence["lastSeen"] and presence["lastSeen"]["time"]:
                seen.append((address, presence["lastSeen"]["time"] // 1000))
            if presence["dueBlocks"]:
                due.append((address, presence["dueBlocks"]["due"]))
                authored.append((address, presence["dueBlocks"]["authored"]))
        yield _by("validator_last_seen_seconds", "A validator's last block or report, in Unix seconds", "account", seen)
        # These are gauges, since another fork may have counted fewer.
        yield _by("validator_due_blocks", "Blocks that a validator was due", "account", due)
        yield _by("validator_due_blocks_authored", "Due blocks that a validator has authored", "account", authored)

    def _rpc(self) -> Iterator[Metric]:
        calls = CounterMetricFamily(PREFIX + "rpc_calls", "RPC calls answered", labels=["method", "is_error"])
        for (method, is_error), count in sorted(self._gate.answered.items()):
            calls.add_metric([method, str(is_error).lower()], count)
        yield calls
        yield _gauge("rpc_connections", "Open RPC connections", len(self._gate.open))
        yield _gauge("rpc_sessions", "Open WebSockets", self._gate.sessions)
        yield CounterMetricFamily(
            PREFIX + "rpc_refused_connections", "Connections refused at the connection limit", self._gate.refused
        )
        yield _gauge("rpc_held_bytes", "Bytes buffered for RPC requests and responses", self._gate.held)
        yield CounterMetricFamily(
            PREFIX + "rpc_overdrawn_connections",
            "Connections closed for exceeding the buffer limit",
            self._gate.overdrawn,
        )

    def _relay(self) -> Iterator[Metric]:
        counts = self._node.relay_counts()
        yield CounterMetricFamily(PREFIX + "relay_bytes", "Bytes of blobs relayed between peers", counts.bytes)
        yield _gauge("relay_streams", "Ranges of blobs that are being relayed", counts.streams)
        searches = CounterMetricFamily(
            PREFIX + "relay_searches", "Searches for a blob on a peer's behalf, by outcome", labels=["outcome"]
        )
        for outcome, count in (("found", counts.found), ("missing", counts.missing), ("refused", counts.refused)):
            searches.add_metric([outcome], count)
        yield searches

    def _index(self, indexes: Indexes) -> Iterator[Metric]:
        yield _gauge("index_height", "Last indexed block", indexes.cursor.number)
        tasks = [(status, indexes.counter("task:" + status)) for status in TaskStatus]
        yield _by("tasks", "Training tasks", "status", tasks)
        counted = [(status, indexes.counter("dispute:" + status)) for status in DisputeStatus]
        yield _by("disputes", "Disputes", "status", counted)
        for name, what in (("paid", "Units paid"), ("slashed", "Units slashed"), ("extrinsics", "Extrinsics")):
            # Another fork may have paid less for a while, and counters never fall.
            self._counted[name] = max(self._counted.get(name, 0), int(indexes.counter(name)))
            yield CounterMetricFamily(f"{PREFIX}chain_{name}", f"{what} in the indexed blocks", self._counted[name])


class ProcessMetrics(ProcessCollector):
    """Process metrics (memory, CPU time, open files) except those of `NodeCollector`: no family may appear twice."""

    def collect(self) -> Iterable[Metric]:
        """Yield the process metrics with their current values."""
        return [metric for metric in super().collect() if metric.name != PREFIX + "process_start_time_seconds"]


def _gauge(name: str, text: str, value: float) -> Metric:
    return GaugeMetricFamily(PREFIX + name, text, float(value))


def _by(name: str, text: str, label: str, values: Iterable[tuple[str, int]]) -> Metric:
    family = GaugeMetricFamily(PREFIX + name, text, labels=[label])
    for value, count in values:
        family.add_metric([value], count)
    return family


def build_metrics_app(node: NodeView, gate: ConnectionLimiter) -> Starlette:
    """Return the application behind the metrics port."""
    registry = CollectorRegistry()
    registry.register(NodeCollector(node, gate))
    ProcessMetrics(PREFIX.rstrip("_"), registry=registry)

    async def metrics(request: Request) -> Response:
        return Response(generate_latest(registry), media_type=CONTENT_TYPE)

    return Starlette(routes=[Route("/metrics", metrics, methods=["GET"])])

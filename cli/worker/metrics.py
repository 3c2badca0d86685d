"""A worker's Prometheus metrics: tasks, training progress, earnings and resource use.

Values are read at scrape time, on the thread of `prometheus_client`'s HTTP server.
"""

from __future__ import annotations

from collections.abc import Iterator

from prometheus_client import CollectorRegistry, ProcessCollector, start_http_server
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric

from solvent.ml.workers.service.monitor import CAUSES, Monitor
from solvent.ml.workers.service.session import Session
from solvent.runtime.errors import SolventError

PREFIX = "solvent_worker_"


class MetricsPortTaken(SolventError):
    """Nothing can listen at the port of ``--metrics-port``."""


class WorkerCollector:
    """Collects a worker's metrics at each scrape."""

    def __init__(self, session: Session, role: str, monitor: Monitor | None = None) -> None:
        self._session, self._role, self._monitor = session, role, monitor

    def collect(self) -> Iterator[Metric]:
        """Yield every metric with its current value. The account and role are labels of ``solvent_worker_info``."""
        session, metrics = self._session, self._session.metrics
        info = GaugeMetricFamily(PREFIX + "info", "The worker's role and account", labels=["role", "account"])
        info.add_metric([self._role, session.address], 1)
        yield info
        yield _gauge("node_is_away", "1 if the node is unreachable", metrics.node_is_away)
        lease = metrics.lease
        if lease is not None:
            yield _gauge("last_seen_block", "The block in which the lease was last renewed; 0 if never", lease.block)
            yield _gauge("ask_has_lapsed", "1 if the chain has paused the ask for absence", lease.has_lapsed)
        if self._monitor is not None:
            yield from _troubles(self._monitor)
        yield from self._money()
        yield from self._tasks()
        reservations = session.reservations
        yield _gauge("disk_bytes", "Disk space used by data and checkpoints", reservations.used_disk())
        yield _gauge("disk_limit_bytes", "The limit of --max-disk", reservations.limits.disk)
        yield _gauge("memory_reserved_bytes", "Memory reserved for open tasks", reservations.reserved_memory())
        yield _gauge("memory_limit_bytes", "The limit of --max-memory", reservations.limits.memory)

    def _money(self) -> Iterator[Metric]:
        metrics = self._session.metrics
        yield CounterMetricFamily(PREFIX + "earned_units", "Earnings from ended tasks, in units", metrics.earned)
        yield CounterMetricFamily(PREFIX + "penalty_units", "Penalties from ended tasks, in units", metrics.slashed)
        yield CounterMetricFamily(PREFIX + "fee_units", "Transaction fees of awaited calls, in units", metrics.fees)
        if metrics.record is not None:
            yield _gauge("bond_units", "The bond, in units", metrics.record.bond)
            yield _gauge("locked_units", "The part of the bond locked by tasks, in units", metrics.record.locked)
            yield _gauge("slashed_units", "Total slashed from the bond, in units", metrics.record.slashed)

    def _tasks(self) -> Iterator[Metric]:
        metrics = self._session.metrics
        job_count = len(metrics.record.jobs) if metrics.record else 0
        yield _gauge("tasks", "Open tasks", job_count)
        yield _gauge("jobs_running", "Running trainings and replays", self._session.jobs.heavy)
        ended = CounterMetricFamily(PREFIX + "tasks_ended", "Ended tasks", labels=["status"])
        for status, count in sorted(metrics.ended.items()):
            ended.add_metric([status], count)
        yield ended
        calls = CounterMetricFamily(PREFIX + "calls", "Calls that reached a block", labels=["call", "ok"])
        for (call, ok), count in sorted(metrics.calls.items()):
            calls.add_metric([call, str(ok).lower()], count)
        yield calls
        steps = GaugeMetricFamily(
            PREFIX + "task_steps", "Training steps of a task, completed (done) and total (all)", labels=["task", "is"]
        )
        loss = GaugeMetricFamily(PREFIX + "task_loss", "Latest training loss of a task", labels=["task"])
        for task, progress in sorted(metrics.progress.items()):
            steps.add_metric([task.hex(), "done"], progress.step)
            steps.add_metric([task.hex(), "all"], progress.steps)
            loss.add_metric([task.hex()], progress.loss)
        yield steps
        yield loss


def _troubles(monitor: Monitor) -> Iterator[Metric]:
    present = [cause for cause, _ in monitor.obstacles]
    obstacles = GaugeMetricFamily(PREFIX + "obstacles", "What keeps the worker from its duties now", labels=["cause"])
    for cause in CAUSES:
        obstacles.add_metric([cause], present.count(cause))
    yield obstacles
    fined = CounterMetricFamily(PREFIX + "fined_units", "Fines and slashes, in units", labels=["reason", "cause"])
    for labels, units in sorted(monitor.fined.items()):
        fined.add_metric(labels, units)
    yield fined
    yield CounterMetricFamily(PREFIX + "failovers", "Moves to another node", monitor.failovers)


def _gauge(name: str, text: str, value: float) -> Metric:
    return GaugeMetricFamily(PREFIX + name, text, float(value))


def serve_metrics(
    session: Session, role: str, port: int, host: str = "127.0.0.1", monitor: Monitor | None = None
) -> int:
    """Serve the worker's metrics on the interface ``host``, and return the port; 0 picks a free one."""
    registry = CollectorRegistry()
    registry.register(WorkerCollector(session, role, monitor))
    ProcessCollector(PREFIX.rstrip("_"), registry=registry)
    try:
        server, _ = start_http_server(port, host, registry)
    except OSError as error:
        problem = f"port {port} of --metrics-port at {host}: {error.strerror}"
        raise MetricsPortTaken(f"{problem}; choose another, or 0") from None
    return int(server.server_port)

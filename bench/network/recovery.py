"""Recovery benchmark: the time from the end of a fault until every node finalizes again, and whether anything is lost.

A *fault* hits one node or two: four equal validators finalize without one of them, and stall without two. After the
fault is repaired, the clock runs until every node has finalized a block above the highest that any had finalized at
that moment. *Lost* counts safety violations: a node whose finalized height fell, or whose chain lacks a block that some
node had finalized.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field

from solvent.bench.network.cluster import FULL, NODES, ChainView, Cluster
from solvent.bench.network.cluster_docker import running_containers
from solvent.bench.network.cluster_processes import can_isolate, move_into_own_network, running_processes
from solvent.bench.report import Progress, Report, Table, silent

GOAL_SECONDS = 10.0
TIMEOUT_SECONDS = 120.0
OUTAGE_POLL_SECONDS = 0.5
REMEMBERED = 16
"""Finalized blocks that are compared all the time."""
OUTAGE_SECONDS, QUICK_OUTAGE_SECONDS, LONG_OUTAGE_SECONDS = 10.0, 5.0, 60.0
ONE, TWO = ("validator-2",), ("validator-2", "validator-3")
BOOTNODE = ("validator-1",)


@dataclass(frozen=True)
class Fault:
    """What happens to which nodes, and for how many seconds."""

    kind: str
    nodes: tuple[str, ...]
    outage: float


@dataclass(frozen=True)
class Recovery:
    """A fault's result: the ``seconds`` until finality advanced everywhere (None if it did not), the part of them until
    every node was ``answering`` (its startup time after a restart), and the safety violations (``lost``)."""

    fault: Fault
    answering: float | None
    seconds: float | None
    lost: int


def list_faults(quick: bool, can_disconnect: bool) -> list[Fault]:
    """Return the faults of a run, mild ones first."""
    outage = QUICK_OUTAGE_SECONDS if quick else OUTAGE_SECONDS
    if quick:
        faults = [Fault("kill", ONE, outage), Fault("pause", TWO, outage), Fault("disconnect", TWO, outage)]
    else:
        kinds = ("stop", "kill", "pause", "disconnect")
        faults = [Fault("restart", nodes, 0.0) for nodes in (ONE, TWO)]
        faults += [Fault(kind, nodes, outage) for kind in kinds for nodes in (ONE, TWO)]
        faults += [Fault("kill", (FULL,), outage), Fault("kill", BOOTNODE, outage)]
        faults += [Fault(kind, TWO, LONG_OUTAGE_SECONDS) for kind in ("kill", "disconnect")]
        faults.append(Fault("kill", NODES, outage))
    return [fault for fault in faults if can_disconnect or fault.kind != "disconnect"]


def inject_fault(cluster: Cluster, fault: Fault) -> None:
    """Begin a fault."""
    actions = {
        "stop": cluster.stop,
        "restart": cluster.stop,
        "kill": cluster.kill,
        "pause": cluster.pause,
        "disconnect": cluster.disconnect,
    }
    act = actions[fault.kind]
    for node in fault.nodes:
        act(node)


def heal(cluster: Cluster, fault: Fault) -> None:
    """End a fault."""
    act = {"pause": cluster.resume, "disconnect": cluster.reconnect}.get(fault.kind, cluster.start)
    for node in fault.nodes:
        act(node)


@dataclass
class Observer:
    """Watches all nodes of a cluster. Mutable: it remembers the blocks that each has finalized."""

    cluster: Cluster
    pool: ThreadPoolExecutor
    finalized: dict[str, int] = field(default_factory=dict)
    final_hashes: dict[int, str] = field(default_factory=dict)
    contradictions: set[tuple[str, int]] = field(default_factory=set)
    """(node, height)"""

    def poll(self) -> dict[str, int]:
        """Return the finalized height of each node that answers."""
        heights = sorted(self.final_hashes)
        views = dict(zip(NODES, self.pool.map(lambda node: self.cluster.poll(node, heights), NODES), strict=True))
        for node, view in views.items():
            if view is not None:
                self._compare(node, view)
        seen = {node: view.finalized for node, view in views.items() if view is not None}
        self.finalized |= seen
        return seen

    def _compare(self, node: str, view: ChainView) -> None:
        """Count the contradictions of what was final before."""
        if view.finalized < self.finalized.get(node, 0):
            self.contradictions.add((node, view.finalized))
        for height, hash_ in self.final_hashes.items():
            if height <= view.finalized and view.hashes.get(height, hash_) != hash_:
                self.contradictions.add((node, height))

    def remember(self) -> None:
        """Note the highest block that is final somewhere: no node may ever finalize another one at its height."""
        height = max(self.finalized.values())
        for node in NODES:
            view = self.cluster.poll(node, [height])
            if view is not None and view.finalized >= height and height in view.hashes:
                self.final_hashes[height] = view.hashes[height]
        while len(self.final_hashes) > REMEMBERED:
            del self.final_hashes[min(self.final_hashes)]

    def until_advanced(self) -> tuple[float | None, float | None]:
        """Return the seconds until every node responds, and until every node has finalized more than any had just now;
        None on timeout."""
        began = time.monotonic()
        answering: float | None = None
        mark = max({**self.finalized, **self.poll()}.values())
        seen: dict[str, int] = {}
        while time.monotonic() - began < TIMEOUT_SECONDS:
            seen |= self.poll()  # on a busy machine, each poll may miss another node
            if len(seen) == len(NODES):
                answering = answering or time.monotonic() - began
                if min(seen.values()) > mark:
                    return answering, time.monotonic() - began
            time.sleep(self.cluster.poll_seconds)
        return answering, None


def measure_recovery(cluster: Cluster, observer: Observer, fault: Fault) -> Recovery:
    """Inject a fault, wait, repair it, and measure the recovery."""
    before = len(observer.contradictions)
    observer.poll()
    observer.remember()
    inject_fault(cluster, fault)
    ends = time.monotonic() + fault.outage
    while time.monotonic() < ends:
        observer.poll()
        time.sleep(OUTAGE_POLL_SECONDS)
    observer.remember()
    heal(cluster, fault)
    answering, seconds = observer.until_advanced()
    return Recovery(fault, answering, seconds, len(observer.contradictions) - before)


def run(quick: bool = False, progress: Progress = silent, docker: bool = False) -> Report:
    """Run every fault, on local processes or on the containers of ``docker-compose.yml``."""
    remarks = [f"Goal: at most {GOAL_SECONDS:.0f} s after the fault ends, and no finalized block lost."]
    with _cluster(docker, progress, remarks) as cluster, ThreadPoolExecutor(len(NODES)) as pool:
        observer = Observer(cluster, pool)
        progress("waiting for the first blocks to be final")
        outcomes = [Recovery(Fault("healthy", (), 0.0), *observer.until_advanced(), 0)]
        for fault in list_faults(quick, cluster.can_disconnect):
            progress(f"{fault.kind} {describe(fault.nodes)} for {fault.outage:.0f} s")
            outcomes.append(measure_recovery(cluster, observer, fault))
            took = outcomes[-1].seconds
            progress(f"  {'finality did not come back' if took is None else f'{took:.1f} s to recover'}")
        remarks.append(f"{max(observer.finalized.values())} blocks were final at the end.")
        return _report(cluster.kind, outcomes, tuple(remarks))


@contextmanager
def _cluster(docker: bool, progress: Progress, remarks: list[str]) -> Iterator[Cluster]:
    if docker:
        with running_containers(progress) as containers:
            yield containers
        return
    isolated = can_isolate()
    if isolated:
        move_into_own_network()
    else:
        remarks.append("SKIPPED: no node was disconnected, which needs root and the tools ip and unshare.")
        progress(remarks[-1])
    progress("starting four validators and a full node")
    with running_processes(isolated) as processes:
        yield processes


def describe(nodes: tuple[str, ...]) -> str:
    return "all nodes" if nodes == NODES else ", ".join(nodes)


def _report(kind: str, outcomes: list[Recovery], remarks: tuple[str, ...]) -> Report:
    def cell(seconds: float | None) -> str:
        return f"> {TIMEOUT_SECONDS:.0f}" if seconds is None else f"{seconds:.1f}"

    def row(outcome: Recovery) -> tuple[str, ...]:
        where, outage = describe(outcome.fault.nodes), f"{outcome.fault.outage:.0f}"
        return (
            outcome.fault.kind,
            where,
            outage,
            cell(outcome.answering),
            cell(outcome.seconds),
            str(outcome.lost or "none"),
        )

    columns = ("fault", "node", ">outage, s", ">RPC back after, s", ">finality back after, s", ">finalized lost")
    table = Table(f"Recovery from faults, in {kind}", columns, tuple(row(outcome) for outcome in outcomes))
    worst = [outcome.seconds for outcome in outcomes]
    faults = [
        {
            "fault": outcome.fault.kind,
            "nodes": list(outcome.fault.nodes),
            "outage_seconds": outcome.fault.outage,
            "answering_seconds": None if outcome.answering is None else round(outcome.answering, 1),
            "recovery_seconds": None if outcome.seconds is None else round(outcome.seconds, 1),
            "finalized_lost": outcome.lost,
        }
        for outcome in outcomes
    ]
    figures = {
        "faults": faults,
        "worst_recovery_seconds": None
        if None in worst
        else round(max(seconds for seconds in worst if seconds is not None), 1),
        "finalized_lost": sum(outcome.lost for outcome in outcomes),
        "goal_seconds": GOAL_SECONDS,
        "cluster": kind,
    }
    return Report("recovery", figures, (table,), remarks)

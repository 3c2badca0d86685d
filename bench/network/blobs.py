"""Blob benchmark: node to node against HTTP on the same link, and what a transfer does to finality.

Two validators run as processes, joined by a link with delay (`solvent.bench.network.relay`). A blob is uploaded to one,
and read from it over that link by HTTP, and then from the other, which has to fetch it. Neither can finalize alone, so
every vote shares its connection with the blob.

Then two full nodes that cannot be dialled join the first validator, each over a link of its own, and it relays blobs
between them.
"""

from __future__ import annotations

import math
import os
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from statistics import median
from typing import Any
from urllib.error import HTTPError

from solvent.bench.network.cluster import ClusterError
from solvent.bench.network.cluster_processes import START_SECONDS
from solvent.bench.network.relay import Link, relaying
from solvent.bench.report import Progress, Report, Table, silent
from solvent.cli.node.testnet import Member, arguments_of, write_network
from solvent.cli.ports import reserve_port
from solvent.cli.processes import ChildProcesses
from solvent.client import Client, ClientError
from solvent.runtime.crypto import derive_seed
from solvent.runtime.pallets import timestamp

ROUND_TRIPS_MS = (0, 100, 200)
TARGET_SHARE, TARGET_RATE = 0.5, 30.0
"""Node to node must reach this share of HTTP's rate, or this rate in MB/s."""
SLOW = Link(round_trip=0.1, rate=2e6)
"""The link on which finality is measured: a blob fills it."""
HOME_LINKS = (Link(0.05, 12.5e6), Link(0.1, 12.5e6), Link())
"""The links between the relay and each home: 100 Mbit/s, and then as fast as the CPU allows."""
RELAYED_SHARE_OF_LINK, RELAYED_SHARE_OF_DIRECT = 0.8, 0.5
"""What a relayed transfer must reach: of a link's rate, or of a direct transfer's if the link has no limit."""
POLL_SECONDS = 0.05


@dataclass(frozen=True)
class Pair:
    """Clients of the node that holds the blobs and of the one that fetches them, and the link between the nodes.

    ``distant_url`` is the holder's over that link.
    """

    holder: Client
    fetcher: Client
    distant_url: str
    link: Link
    folder: Path
    holder_member: Member
    children: ChildProcesses

    def upload(self, size: int) -> bytes:
        """Give a new blob to the holder, and return its root."""
        return upload(self.holder, size)


def upload(node: Client, size: int) -> bytes:
    """Give a new blob to a node, and return its root."""
    return node.put_blob(os.urandom(size), derive_seed("//Alice"))


@contextmanager
def running_pair() -> Iterator[Pair]:
    """Two validators that have finalized a block. Raises `ClusterError`."""
    ports = [(reserve_port(), reserve_port()) for _ in range(3)]
    link = Link()
    with tempfile.TemporaryDirectory(prefix="solvent-bench-") as name, ChildProcesses(Path(name) / "logs") as children:
        first, second, _ = write_network(Path(name), ports)
        with (
            relaying(first.port, link) as peer_port,
            relaying(first.rpc_port, link) as rpc_port,
            Client(first.url) as holder,
            Client(second.url) as fetcher,
        ):
            distant = replace(first, port=peer_port, rpc_port=rpc_port)
            children.start(first.name, *arguments_of(Path(name), first, [first]))
            children.start(second.name, *arguments_of(Path(name), second, [distant, second]))
            _wait_for_finality(fetcher, children)
            yield Pair(holder, fetcher, distant.url, link, Path(name), first, children)


@contextmanager
def running_homes(pair: Pair, link: Link) -> Iterator[list[Client]]:
    """Two full nodes whose only peer is the holder, over ``link``. They announce no address. Raises `ClusterError`."""
    with ExitStack() as stack:
        distant = replace(pair.holder_member, port=stack.enter_context(relaying(pair.holder_member.port, link)))
        homes = []
        for name in ("home-1", "home-2"):
            home = Member(name, reserve_port(), reserve_port(), "")
            only_peer = ("--reserved-only", "--reserved-nodes", distant.address)
            pair.children.start(name, *arguments_of(pair.folder, home, []), *only_peer)
            homes.append(stack.enter_context(Client(home.url)))
        for client in homes:
            _wait_for_finality(client, pair.children)
        yield homes


def _wait_for_finality(client: Client, children: ChildProcesses) -> None:
    deadline = time.monotonic() + START_SECONDS
    while time.monotonic() < deadline:
        for child in children.dead():
            raise ClusterError(f"{child.name} exited unexpectedly:\n{child.tail()}")
        with suppress(ClientError):
            if client.finalized_number():
                return
        time.sleep(0.2)
    raise ClusterError(f"nothing was finalized within {START_SECONDS:.0f} seconds")


def download(url: str, root: bytes) -> float:
    """Read a blob by HTTP, and return the rate in MB/s, from the request to the last byte."""
    began = time.monotonic()
    without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with without_proxy.open(f"{url}/blobs/{root.hex()}", timeout=120) as answer:
        size = sum(map(len, iter(lambda: answer.read(2**20), b"")))
        if size != int(answer.headers["Content-Length"]):
            raise ClusterError(f"the transfer from {url} stopped after {size} bytes")
    return size / 1e6 / (time.monotonic() - began)


def compare(pair: Pair, milliseconds: int, size: int, times: int) -> dict[str, Any]:
    """Return the median rates of HTTP and of node to node at one round trip."""
    pair.link.round_trip = milliseconds / 1000
    roots = (pair.upload(size) for _ in range(times))
    rates = [(download(pair.distant_url, root), download(pair.fetcher.url, root)) for root in roots]
    http, nodes = map(median, zip(*rates, strict=True))
    return {
        "round_trip_ms": milliseconds,
        "http_mb_per_second": round(http, 1),
        "nodes_mb_per_second": round(nodes, 1),
        "nodes_over_http": round(nodes / http, 2),
        "meets_target": nodes >= min(TARGET_SHARE * http, TARGET_RATE),
    }


def time_request(url: str) -> float:
    """Return the seconds that a node takes to find out that its peer lacks a blob: one small request between them."""
    began = time.monotonic()
    try:
        download(url, os.urandom(32))
    except HTTPError as error:
        error.close()
    return time.monotonic() - began


def time_finality(client: Client, is_over: Callable[[], bool]) -> list[float]:
    """Return the seconds from each block's timestamp until the node has finalized it."""
    delays, seen = list[float](), client.finalized_number()
    while not is_over() or not delays:
        time.sleep(POLL_SECONDS)
        latest, now = client.finalized_number(), time.time()
        delays += [now - client.read(timestamp.NOW, at=client.block_hash(n + 1)) / 1000 for n in range(seen, latest)]
        seen = latest
    return delays


def watch(pair: Pair, work: Callable[[], object]) -> dict[str, float]:
    """Measure finality and small requests while ``work`` runs."""
    with ThreadPoolExecutor(2) as pool:
        working = pool.submit(work)
        finality, requests = pool.submit(time_finality, pair.fetcher, working.done), list[float]()
        while not working.done() or not requests:
            requests.append(time_request(pair.fetcher.url))
        working.result()
    samples = {"finality": finality.result(), "request": requests}
    return {
        f"{name}_{kind}_seconds": round(summary(values), 3)
        for name, values in samples.items()
        for kind, summary in (("median", median), ("longest", max))
    }


def measure_relay(pair: Pair, size: int, times: int, idle_seconds: float) -> dict[str, Any]:
    """Measure relayed transfers on each of `HOME_LINKS`, and the relay's finality with and without them."""
    link, rows = Link(), []
    pair.link.rate = math.inf
    with running_homes(pair, link) as (sender, receiver):
        idle_until = time.monotonic() + idle_seconds
        idle = median(time_finality(pair.holder, lambda: time.monotonic() >= idle_until))
        for setting in HOME_LINKS:
            link.round_trip, link.rate = setting.round_trip, setting.rate
            direct = median(download(receiver.url, pair.upload(size)) for _ in range(times))
            relayed, finality = _time_relaying(pair.holder, receiver, [upload(sender, size) for _ in range(times)])
            is_limited = math.isfinite(link.rate)
            target = RELAYED_SHARE_OF_LINK * link.rate / 1e6 if is_limited else RELAYED_SHARE_OF_DIRECT * direct
            rows.append(
                {
                    "link_mbit_per_second": round(8 * link.rate / 1e6) if is_limited else None,
                    "round_trip_ms": round(1000 * link.round_trip),
                    "direct_mb_per_second": round(direct, 1),
                    "relayed_mb_per_second": round(relayed, 1),
                    "finality_median_seconds": round(finality, 2),
                    "meets_target": relayed >= target,
                }
            )
    return {"idle_finality_median_seconds": round(idle, 2), "rates": rows}


def _time_relaying(relay: Client, receiver: Client, roots: list[bytes]) -> tuple[float, float]:
    """Return the median rate of these blobs in MB/s, and the median seconds to finality at the relay meanwhile."""
    with ThreadPoolExecutor(1) as pool:
        rate = pool.submit(lambda: median(download(receiver.url, root) for root in roots))
        finality = median(time_finality(relay, rate.done))
    return rate.result(), finality


def run(quick: bool = False, progress: Progress = silent) -> Report:
    """Run the benchmark. Raises `ClusterError`."""
    size, times, seconds = (30_000_000, 1, 10) if quick else (100_000_000, 3, 40)
    with running_pair() as pair:
        progress(f"moving blobs of {size / 1e6:.0f} MB")
        rates = [compare(pair, milliseconds, size, times) for milliseconds in ROUND_TRIPS_MS]
        pair.link.round_trip, pair.link.rate = SLOW.round_trip, SLOW.rate
        root, filled = pair.upload(int(seconds * SLOW.rate)), list[float]()
        progress("finalizing on a slow link, idle and then full")
        idle = watch(pair, lambda: time.sleep(seconds))
        full = watch(pair, lambda: filled.append(download(pair.fetcher.url, root)))
        progress("relaying blobs between two nodes that cannot be dialled")
        relay = measure_relay(pair, size, times, seconds)
    figures = {
        "blob_bytes": size,
        "rates": rates,
        "idle": idle,
        "full": full,
        "link_used": round(filled[0] * 1e6 / SLOW.rate, 2),
        "finality_full_over_idle": round(full["finality_median_seconds"] / idle["finality_median_seconds"], 2),
        "relay": relay,
    }
    return describe(figures)


def describe(figures: dict[str, Any]) -> Report:
    """Build the report of these results."""
    rates = Table(
        f"A blob of {figures['blob_bytes'] / 1e6:.0f} MB",
        (">round trip, ms", ">HTTP, MB/s", ">node to node, MB/s", ">ratio", "target met"),
        tuple((*map(str, list(row.values())[:-1]), "yes" if row["meets_target"] else "NO") for row in figures["rates"]),
    )
    idle, full = figures["idle"], figures["full"]
    delays = Table(
        f"Seconds on a link of {SLOW.rate / 1e6:.0f} MB/s and {SLOW.round_trip * 1000:.0f} ms",
        ("what", ">idle", ">during a transfer", ">ratio"),
        tuple(
            (", ".join(key.split("_")[:2]), f"{idle[key]:.2f}", f"{full[key]:.2f}", f"{full[key] / idle[key]:.2f}")
            for key in idle
        ),
    )
    remarks = (
        f"The target is {TARGET_SHARE:.0%} of HTTP's rate, or {TARGET_RATE:.0f} MB/s if that is less.",
        f"The transfer used {figures['link_used']:.0%} of the slow link.",
        f"A relayed transfer's target is {RELAYED_SHARE_OF_LINK:.0%} of a limited link, or else "
        f"{RELAYED_SHARE_OF_DIRECT:.0%} of a direct transfer's rate.",
        f"The idle relay finalized a block in {figures['relay']['idle_finality_median_seconds']:.2f} s.",
    )
    return Report("blobs", figures, (rates, delays, _describe_relay(figures["relay"]["rates"])), remarks)


def _describe_relay(rows: list[dict[str, Any]]) -> Table:
    return Table(
        "Between two nodes that cannot be dialled, each with such a link to a validator",
        (">Mbit/s", ">round trip, ms", ">direct, MB/s", ">relayed, MB/s", ">relay's finality, s", "target met"),
        tuple(
            (
                str(row["link_mbit_per_second"] or "unlimited"),
                str(row["round_trip_ms"]),
                str(row["direct_mb_per_second"]),
                str(row["relayed_mb_per_second"]),
                f"{row['finality_median_seconds']:.2f}",
                "yes" if row["meets_target"] else "NO",
            )
            for row in rows
        ),
    )

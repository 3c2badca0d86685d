"""Sync benchmark: full sync and warp sync between node processes, and the speed of state tree updates.

One node serves an old chain of four validators (`solvent.bench.network.old_chain`). A new node with default options
joins it over loopback TCP. All CPU time of that process counts, from the end of its startup until its index is
complete. With a ``baseline``, each of the two releases also syncs from the other.

Only the count of downloaded blocks is taken in this process, from a peer that answers faster than any real one.
"""

from __future__ import annotations

import os
import shutil
import tempfile
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

from solvent.bench.network.old_chain import OldChain, produce_old_chain
from solvent.bench.network.producer import Producer
from solvent.bench.process_usage import peak_bytes_of, seconds_of
from solvent.bench.report import Progress, Report, Table, silent
from solvent.chain.consensus import slots
from solvent.chain.effects import Ask, Commit
from solvent.chain.ledger import Ledger, open_ledger
from solvent.chain.network.messages import BLOCK_RANGE, STATUS, BlockResponse, decode_message, encode_message
from solvent.chain.network.serve import answer, build_status
from solvent.chain.network_node import ChainNode
from solvent.chain.pool import Pool
from solvent.chain.storage.db import Database
from solvent.cli.processes import ANY_RPC_PORT, Child, solvent_command
from solvent.client import Client
from solvent.node.keystore import SeedSigner
from solvent.node.networks import CHAINS, LOCAL_VALIDATORS, development_session
from solvent.runtime import merkle
from solvent.runtime.crypto import sign, verify
from solvent.runtime.errors import SolventError
from solvent.runtime.trees import hash_tagged

BASELINE_CPU_SECONDS = 40.0
"""The baseline is stopped after this much CPU time, since an earlier release may need many minutes."""
COUNTED_BLOCKS = 320
POLL_SECONDS = 0.5
STALL_SECONDS = 300.0
UNMEASURED = (
    "own_low_blocks_per_second",
    "own_high_blocks_per_second",
    "own_high_over_low",
    "large_blocks",
    "large_merging_share",
    "memory_mib_by_height",
    "warp_entries",
    "warp_requests",
)
"""Released keys of ``--json`` that described a node inside the benchmark's process. They stay, as null."""


class SyncStalled(SolventError):
    """The node did not reach its peer's last block."""


class Mark(NamedTuple):
    """A node's best block, the seconds that it has spent since its startup, and its peak memory."""

    height: int
    cpu: float
    wall: float
    peak_bytes: int


def compute_rate(first: Mark, last: Mark) -> float:
    """Return the blocks per CPU second between two marks."""
    tick = 1 / os.sysconf("SC_CLK_TCK")
    return (last.height - first.height) / max(last.cpu - first.cpu, tick)


# --- node processes


@contextmanager
def _running_node(
    chain: OldChain, folder: Path, executable: Path | None, *options: str
) -> Iterator[tuple[Child, Client]]:
    """Run a node of this installation, or of another ``solvent`` executable."""
    command = solvent_command() if executable is None else ["env", "-u", "PYTHONPATH", str(executable)]
    command += ["node", "--chain", str(chain.genesis_file), "--base-path", str(folder)]
    command += ["--listen-addr", "/ip4/127.0.0.1/tcp/0", *ANY_RPC_PORT, *options]
    node = Child(folder.name, command, folder.with_suffix(".log"))
    try:
        with Client(node.wait_for_url(), timeout=STALL_SECONDS) as client:
            yield node, client
    finally:
        node.stop()


def measure_sync(chain: OldChain, *options: str, joiner: Path | None = None, server: Path | None = None) -> list[Mark]:
    """Sync a new node that has these options, and return its progress. By default both nodes are this release's."""
    cpu_limit = float("inf") if joiner is None else BASELINE_CPU_SECONDS
    with tempfile.TemporaryDirectory(prefix="solvent-bench-") as name:
        served = shutil.copytree(chain.folder, Path(name) / "server")
        with _running_node(chain, served, server) as (_, peer):
            options += ("--bootnodes", peer.call("chain_getSpec")["bootnodes"][0])
            with _running_node(chain, Path(name) / "joiner", joiner, *options) as (node, client):
                return _follow(node, client, chain, cpu_limit)


def _follow(node: Child, client: Client, chain: OldChain, cpu_limit: float) -> list[Mark]:
    process = node.process.pid
    cpu_start = seconds_of(process)
    wall_start = time.monotonic()

    def mark(height: int) -> Mark:
        return Mark(height, seconds_of(process) - cpu_start, time.monotonic() - wall_start, peak_bytes_of(process))

    marks = [mark(0)]
    while marks[-1].cpu < cpu_limit:
        time.sleep(POLL_SECONDS)
        height = client.head().number
        is_done = height == chain.height and _is_complete(client, chain)
        marks.append(mark(height))
        if is_done:
            break
        reached = next(earlier for earlier in marks if earlier.height == height)
        if marks[-1].wall - reached.wall > STALL_SECONDS:
            raise SyncStalled(f"the node stays at block {height} of {chain.height}:\n{node.tail()}")
    return marks


def _is_complete(client: Client, chain: OldChain) -> bool:
    indexed = int(client.call("explorer_statistics")["indexed"]["number"], 16)
    return indexed == chain.height and client.finalized_hash() == chain.head


# --- downloads


@contextmanager
def fresh_ledger(genesis: dict[str, Any], window: int | None = 256) -> Iterator[tuple[Database, Ledger]]:
    """A ledger on a database that is removed afterwards."""
    with tempfile.TemporaryDirectory(prefix="solvent-bench-") as folder, Database(Path(folder) / "db") as database:
        yield database, open_ledger(database, genesis, window, slots.is_primary)


def build_genesis_file() -> tuple[dict[str, Any], list[SeedSigner]]:
    """Return the genesis of the benchmark's chains, and its validators' session keys."""
    return CHAINS["local"](), [development_session(name) for name in LOCAL_VALIDATORS]


class NullVoter:
    """A stand-in for the voter of a peer that is asked only for blocks."""

    def on_catch_up_request(self, request: object) -> bytes:
        return b""


def count_downloads(
    genesis: dict[str, Any], peer: Ledger, on_download: Callable[[ChainNode, int], None] = lambda *_: None
) -> int:
    """Return how many blocks a new node downloads from a peer that answers at once. Raises `SyncStalled`.

    ``on_download`` gets the node and the count so far, before each response with blocks.
    """
    with fresh_ledger(genesis) as (database, ledger):
        node = ChainNode(ledger, Pool(ledger.validate))
        now = time.time()
        downloaded = 0
        requests: deque[Ask] = deque()
        effects = node.on_peer_connected("peer", now)
        while ledger.finalized != peer.finalized:
            for effect in effects:
                if isinstance(effect, Commit):
                    database.write(effect.batch, sync=False)
                elif isinstance(effect, Ask):
                    requests.append(effect)
            if requests:
                ask = requests.popleft()
                response = _serve(peer, ask)
                if ask.protocol == BLOCK_RANGE and response is not None:
                    downloaded += len(decode_message(BlockResponse, response).blocks)
                    on_download(node, downloaded)
                effects = node.on_response(ask.ticket, response, now)
            elif node.has_work:
                effects = node.work(now)
            else:
                raise SyncStalled(f"the node asks for nothing at block {ledger.head_number} of {peer.head_number}")
    return downloaded


def _serve(peer: Ledger, ask: Ask) -> bytes | None:
    if ask.protocol == STATUS:
        return encode_message(build_status(peer))
    return answer(peer, NullVoter(), ask.protocol, ask.data)


def _measure_downloads_per_block(blocks: int) -> float:
    genesis, signers = build_genesis_file()
    with fresh_ledger(genesis) as (database, ledger):
        Producer(ledger, database, signers).skip(blocks)
        return count_downloads(genesis, ledger) / blocks


# --- the machine and the state tree


def verifications_per_second(seconds: float = 0.5) -> float:
    """What libsodium verifies in a second of CPU time, through the same function that the chain uses."""
    secret_key = hash_tagged(b"bench:seed", b"")
    message = hash_tagged(b"bench:message", b"")
    public, signature = SeedSigner(secret_key).public, sign(secret_key, message)
    start, count = time.process_time(), 0
    while time.process_time() - start < seconds:
        for _ in range(100):
            assert verify(public, signature, message)
        count += 100
    return count / (time.process_time() - start)


def merkle_updates_per_second(entries: int, batch: int, rounds: int) -> float:
    """Changed entries per second of CPU time, in sorted batches, in a tree of ``entries`` entries in memory."""
    nodes: dict[bytes, bytes] = {}

    def write(changes: dict[bytes, bytes | None]) -> None:
        for path, node in merkle.update(nodes.get, changes).nodes.items():
            if node is None:
                nodes.pop(path, None)
            else:
                nodes[path] = node

    write({hash_tagged(b"bench:key", number.to_bytes(8, "big")): b"value" for number in range(entries)})
    start = time.process_time()
    for round_ in range(rounds):
        numbers = range(round_, entries, max(entries // batch, 1))
        write({hash_tagged(b"bench:key", number.to_bytes(8, "big")): os.urandom(8) for number in numbers})
    return rounds * len(numbers) / (time.process_time() - start)


# --- the report


def run(quick: bool = False, progress: Progress = silent, blocks: int = 0, baseline: Path | None = None) -> Report:
    """Run the benchmark on a chain of height ``blocks``, and compare with a ``baseline`` executable."""
    blocks = blocks or (1_500 if quick else 6_000)
    figures: dict[str, Any] = {"blocks": blocks, "height": blocks, "validators": len(LOCAL_VALIDATORS)}
    with tempfile.TemporaryDirectory(prefix="solvent-bench-") as folder:
        progress(f"producing {blocks} blocks")
        chain = produce_old_chain(Path(folder), blocks, ended_ago=600)
        progress("syncing them")
        full = measure_sync(chain, "--sync", "full", server=baseline)
        figures |= _summarize(full)
        if baseline is not None:
            progress(f"syncing them with {baseline}")
            figures["baseline"] = _summarize(measure_sync(chain, "--sync", "full", joiner=baseline))
        progress("warping")
        warp = measure_sync(chain, "--sync", "warp", "--checkpoint", "0x" + chain.head.hex())[-1]
    progress("counting downloads, and updating a tree")
    verifications = verifications_per_second()
    updates = merkle_updates_per_second(*((20_000, 2_000, 4) if quick else (200_000, 10_000, 10)))
    figures |= dict.fromkeys(UNMEASURED)
    figures |= {
        "sample": blocks // 4,
        "high_over_low": round(figures["high_blocks_per_second"] / figures["low_blocks_per_second"], 3),
        "full_over_warp": round(full[-1].cpu / warp.cpu, 1),
        "downloads_per_block": round(_measure_downloads_per_block(min(blocks, COUNTED_BLOCKS)), 2),
        "verifications_per_second": round(verifications),
        "verifications_per_block": round(verifications * full[-1].cpu / blocks, 1),
        "warp_seconds": round(warp.wall, 3),
        "warp_sets": chain.set_id,
        "warp_cpu_seconds": round(warp.cpu, 3),
        "merkle_updates_per_second": round(updates),
        "merkle_updates_per_verification": round(updates / verifications, 2),
    }
    return Report("sync", figures, _tables(figures), REMARKS)


def _summarize(marks: list[Mark]) -> dict[str, int]:
    first = marks[0]
    last = marks[-1]
    early_end = next(mark for mark in marks if mark.height >= last.height / 4)
    late_start = next(mark for mark in reversed(marks) if mark.height <= last.height * 3 / 4)
    return {
        "imported": last.height,
        "blocks_per_second": round(compute_rate(first, last)),
        "low_blocks_per_second": round(compute_rate(first, early_end)),
        "high_blocks_per_second": round(compute_rate(late_start, last)),
        "wall_blocks_per_second": round(last.height / last.wall),
        "peak_mib": round(last.peak_bytes / 2**20),
    }


FULL_SYNC_ROWS = {
    "imported": "blocks imported",
    "blocks_per_second": "blocks per CPU second",
    "low_blocks_per_second": "in the first quarter",
    "high_blocks_per_second": "in the last quarter",
    "wall_blocks_per_second": "blocks per second of wall time",
    "peak_mib": "peak memory, MiB",
}
REMARKS = (
    "Blocks are nearly empty, and the link has no delay. From height 4,096, each block also prunes an earlier state.",
    "Warp sync includes the wait for more peers, but not the download of older blocks that follows it.",
)


def _tables(figures: dict[str, Any]) -> tuple[Table, ...]:
    releases = {">this": figures}
    if "baseline" in figures:
        releases[">baseline"] = figures["baseline"]
    full = tuple(
        (label, *(f"{release[key]:,}" for release in releases.values())) for key, label in FULL_SYNC_ROWS.items()
    )
    warp = (
        ("seconds", f"{figures['warp_seconds']:.1f}"),
        ("CPU seconds", f"{figures['warp_cpu_seconds']:.2f}"),
        ("authority sets proved", str(figures["warp_sets"])),
    )
    in_process = (
        ("downloads of each block", f"{figures['downloads_per_block']:.2f}"),
        ("state tree entries changed per CPU second", f"{figures['merkle_updates_per_second']:,}"),
        ("signatures verified per CPU second", f"{figures['verifications_per_second']:,}"),
    )
    return (
        Table("Full sync over TCP, index included", ("", *releases), full),
        Table(f"Warp sync to block {figures['height']:,}", ("", ">"), warp),
        Table("In one process", ("", ">"), in_process),
    )

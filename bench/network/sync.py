"""Sync benchmark: the speed of full sync and warp sync, and of state tree updates.

Four validators have authored blocks without extrinsics. Each block still has a seal, a VRF proof, the inherents and the
bookkeeping of sessions and eras, and every change of the authority set has its justification. A full node receives them
as network messages, without sockets. It decodes and verifies everything, and commits each block with ``sync=True`` to
LevelDB. Only its own time counts, not the serving peer's.

Two such nodes alternate, one importing late blocks and one early blocks, so that a busy machine slows both alike.
libsodium's verification rate is measured in between, for comparison. A third node has the database size of a far longer
chain, to measure the cost of LevelDB's compaction.
"""

from __future__ import annotations

import os
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from solvent.bench.process_usage import Stopwatch, resident_bytes
from solvent.bench.report import Progress, Report, Table, silent
from solvent.chain.author import BlockBuilder
from solvent.chain.consensus import slots
from solvent.chain.effects import Ask, Commit, Effect
from solvent.chain.ledger import Ledger, open_ledger
from solvent.chain.network.messages import STATUS, encode_message
from solvent.chain.network.serve import answer, build_status
from solvent.chain.network_node import ChainNode, NodeEffect
from solvent.chain.pool import Pool
from solvent.chain.storage.db import Database
from solvent.chain.storage.store import BLOCK, changes_authorities
from solvent.chain.sync.warp import WarpOptions
from solvent.node.keystore import SeedSigner, development_signer
from solvent.node.networks import Validator, build_network_genesis
from solvent.runtime import merkle
from solvent.runtime.block import Slot
from solvent.runtime.codec import encode
from solvent.runtime.crypto import sign, verify
from solvent.runtime.finality import Justification
from solvent.runtime.pallets import randomness, system
from solvent.runtime.releases.versions import newest_version
from solvent.runtime.trees import hash_tagged
from solvent.runtime.votes import Vote, sign_vote

TARGET = 300
"""Blocks per second that we want, at any height."""
VALIDATORS = 4
FIRST_SLOT = 1_000
STEADY = 300
"""The height from which every block also prunes the history of one that leaves the window."""
TURNS = 10
"""The number of turns into which the early and the late blocks are divided."""
MEMORY_PERIOD = 500
"""Blocks between two measurements of memory."""
FINALITY_PERIOD = 32
"""One in this many blocks gets a justification, besides those that change the authorities."""
BLOCK_BYTES = 700
"""What an empty block leaves in the database."""
LENGTH_FACTOR = 16
"""The length of the chain whose database size is simulated, as a multiple of the real one."""


@dataclass
class Producer:
    """A chain of empty blocks, and the keys that make it. Mutable."""

    ledger: Ledger
    database: Database
    signers: list[SeedSigner]
    slot: int = FIRST_SLOT
    set_id: int = 0

    def grow(self) -> None:
        """Make one block, by an author of the slot, and finalize now and then."""
        ledger, epoch_state = self.ledger, self.ledger.state()
        consensus = system.parameters(epoch_state).consensus
        milliseconds = system.parameters(epoch_state).block.slot_milliseconds
        epoch = randomness.epoch_at(epoch_state, self.slot)
        for signer in self.signers:
            claim = slots.claim_slot(epoch, consensus, self.slot, signer)
            if claim is not None:
                break
        assert claim is not None, "every slot has a secondary author"
        pool = Pool(ledger.validate)
        slot = Slot(self.slot, signer.public)
        builder = BlockBuilder(ledger, pool, slot, self.slot * milliseconds, 0.0, claim.output)
        while builder.step():
            pass
        layer = builder.finish(signer)
        self.slot += 1
        self._dispatch(ledger.on_executed(layer))
        if changes_authorities(layer.header) or layer.header.number % FINALITY_PERIOD == 0:
            self._dispatch(ledger.finalize(layer.hash, self._justify(layer.hash, layer.header.number)))
            self.set_id += int(changes_authorities(layer.header))

    def _justify(self, hash_: bytes, number: int) -> bytes:
        vote = Vote("precommit", self.set_id, number, hash_, number)
        votes = [sign_vote(signer.seed, self.ledger.genesis_hash, vote) for signer in self.signers]
        ordered = tuple(sorted(votes, key=lambda signed: signed.voter))
        return encode(Justification(self.set_id, number, hash_, number, ordered, ()))

    def _dispatch(self, effects: list[Effect]) -> None:
        for effect in effects:
            if isinstance(effect, Commit):
                self.database.write(effect.batch, sync=False)


@contextmanager
def fresh_ledger(genesis: dict[str, Any], window: int | None = 256) -> Iterator[tuple[Database, Ledger]]:
    """A ledger on a database that is removed afterwards."""
    with tempfile.TemporaryDirectory(prefix="solvent-bench-") as folder, Database(Path(folder) / "db") as database:
        yield database, open_ledger(database, genesis, window, slots.is_primary)


def build_genesis_file() -> tuple[dict[str, Any], list[SeedSigner]]:
    """A testnet of a few validators."""
    names = [f"Validator{number}" for number in range(VALIDATORS)]
    signers = [development_signer(f"{name}//session") for name in names]
    validators = [
        Validator(development_signer(name).public, signer.public) for name, signer in zip(names, signers, strict=True)
    ]
    genesis = build_network_genesis("bench", "Bench", validators)
    return {**genesis, "upgrades": {str(newest_version()): 1}}, signers


@dataclass
class SyncingNode:
    """A node that downloads from one peer, and the seconds it spent on each height. Mutable."""

    chain: ChainNode
    database: Database
    peer: Producer
    now: float
    spent: float = 0.0
    cpu: float = 0.0
    own: float = 0.0
    """This thread's part of ``cpu``. The rest is LevelDB's compaction in the background."""
    marks: list[tuple[int, float, float]] = field(default_factory=list)
    """(height of the best block, ``cpu`` and ``own`` until then)"""
    memory: dict[int, float] = field(default_factory=dict)
    """Height of the best block -> MiB of this process, the peer's database included, every `MEMORY_PERIOD` blocks."""
    asked: int = 0
    waiting: list[Ask] = field(default_factory=list)

    def run(self, is_done: Callable[[], bool]) -> None:
        """Exchange messages until the node is done, while the network's clock advances. It can be resumed."""
        if not self.asked:
            self._timed(lambda: self.chain.on_peer_connected("peer", self.now))
        while not is_done():
            if self.chain.has_work:
                self._timed(lambda: self.chain.work(self.now))
            elif self.waiting:
                ask = self.waiting.pop(0)
                data = self._serve(ask)
                self._timed(partial(self.chain.on_response, ask.ticket, data, self.now))
            else:
                self.now += 1.0
                self._timed(lambda: self.chain.on_time(self.now))

    def reach(self, height: int) -> None:
        """Continue until the best block reaches that height."""
        self.run(lambda: self.chain.ledger.head_number >= height)

    def _serve(self, ask: Ask) -> bytes | None:
        self.asked += 1
        if ask.protocol == STATUS:
            return encode_message(build_status(self.peer.ledger))
        return answer(self.peer.ledger, NullVoter(), ask.protocol, ask.data)

    def _timed(self, call: Callable[[], list[NodeEffect]]) -> None:
        stopwatch = Stopwatch()
        thread_start = time.thread_time()
        effects = call()
        for effect in effects:
            if isinstance(effect, Commit):
                self.database.write(effect.batch, sync=True)
        spent = stopwatch.read()
        self.spent += spent.wall
        self.cpu += spent.cpu
        self.own += time.thread_time() - thread_start
        height = self.chain.ledger.head_number
        self.marks.append((height, self.cpu, self.own))
        if height >= (len(self.memory) + 1) * MEMORY_PERIOD:
            self.memory[height] = round(resident_mib(), 1)
        self.waiting += [effect for effect in effects if isinstance(effect, Ask)]

    def rate(self, first: int, last: int) -> tuple[float, float]:
        """Blocks per second of CPU time between two heights, and of this thread's."""
        begin, end = (next(mark for mark in self.marks if mark[0] >= height) for height in (first, last))
        return (last - first) / (end[1] - begin[1]), (last - first) / (end[2] - begin[2])


def resident_mib() -> float:
    """Return this process's resident memory, in MiB."""
    return resident_bytes("VmRSS") / 2**20


class NullVoter:
    """A stand-in for the voter of a peer that is asked only for blocks."""

    def on_catch_up_request(self, request: object) -> bytes:
        return b""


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


def take_turns(high: SyncingNode, first_high: int, low: SyncingNode, first_low: int, sample: int) -> None:
    """Have two nodes import a ``sample`` of blocks each, a part at a time."""
    for turn in range(TURNS + 1):
        high.reach(first_high + turn * sample // TURNS)
        low.reach(first_low + turn * sample // TURNS)


def compaction_share(genesis: dict[str, Any], producer: Producer, now: float, stored: int) -> float:
    """Return LevelDB's background time relative to the import's, for a database that already has ``stored`` blocks."""
    with fresh_ledger(genesis) as (database, ledger):
        keys = sorted(BLOCK + os.urandom(32) for _ in range(stored))  # in order, so that nothing is left to merge
        for first in range(0, stored, 1_000):
            database.write({key: bytes(BLOCK_BYTES) for key in keys[first : first + 1_000]}, sync=False)
        syncing = SyncingNode(ChainNode(ledger, Pool(ledger.validate)), database, producer, now)
        syncing.reach(producer.ledger.head_number)
    return syncing.cpu / syncing.own - 1


def run(quick: bool = False, progress: Progress = silent, blocks: int = 0) -> Report:
    """Run the benchmark on a chain of height ``blocks``."""
    blocks = blocks or (1_500 if quick else 6_000)
    sample = min(blocks // 4, 1_000)
    assert blocks >= STEADY + 2 * sample, f"{blocks} blocks are too few"
    genesis, signers = build_genesis_file()
    figures: dict[str, Any] = {"blocks": blocks, "sample": sample, "validators": VALIDATORS}
    with fresh_ledger(genesis) as (database, ledger):
        producer = Producer(ledger, database, signers)
        progress(f"making {blocks} blocks")
        while ledger.head_number < blocks or ledger.finalized_number < ledger.head_number:
            producer.grow()
        height = ledger.head_number
        now = producer.slot * 2.0 + 100 * 2.0
        verifications = [verifications_per_second()]
        progress("importing them")
        with fresh_ledger(genesis) as (other, fresh), fresh_ledger(genesis) as (second_database, second):
            syncing = SyncingNode(ChainNode(fresh, Pool(fresh.validate)), other, producer, now)
            syncing.reach(height - sample)
            memory = dict(syncing.memory)
            follower = SyncingNode(ChainNode(second, Pool(second.validate)), second_database, producer, now)
            take_turns(syncing, height - sample, follower, STEADY, sample)
            syncing.run(lambda: fresh.finalized_number >= height)
            assert fresh.finalized == ledger.finalized
        verifications.append(verifications_per_second())
        progress("importing them into a large database")
        figures["large_blocks"] = LENGTH_FACTOR * blocks
        figures["large_merging_share"] = round(compaction_share(genesis, producer, now, LENGTH_FACTOR * blocks), 3)
        progress("warping")
        with fresh_ledger(genesis) as (other, fresh):
            chain = ChainNode(fresh, Pool(fresh.validate), warp=WarpOptions(least_gap=0))
            late = SyncingNode(chain, other, producer, now)
            late.run(lambda: not chain.is_warping)
            assert fresh.finalized_number == height
            entries = sum(1 for _ in fresh.state_at(fresh.finalized).keys(b""))
    verifications.append(verifications_per_second())
    progress("updating a tree")
    updates = merkle_updates_per_second(*((20_000, 2_000, 4) if quick else (200_000, 10_000, 10)))
    per_second = sorted(verifications)[1]
    low, own_low = follower.rate(STEADY, STEADY + sample)
    high, own_high = syncing.rate(height - sample, height)
    figures |= {
        "height": height,
        "low_blocks_per_second": round(low),
        "high_blocks_per_second": round(high),
        "high_over_low": round(high / low, 3),
        "own_low_blocks_per_second": round(own_low),
        "own_high_blocks_per_second": round(own_high),
        "own_high_over_low": round(own_high / own_low, 3),
        "wall_blocks_per_second": round(height / syncing.spent),
        "memory_mib_by_height": memory,
        "verifications_per_second": round(per_second),
        "verifications_per_block": round(per_second / high, 1),
        "warp_seconds": round(late.spent, 3),
        "warp_sets": producer.set_id,
        "warp_entries": entries,
        "warp_requests": late.asked,
        "warp_cpu_seconds": round(late.cpu, 3),
        "full_over_warp": round(syncing.cpu / late.cpu, 1),
        "merkle_updates_per_second": round(updates),
        "merkle_updates_per_verification": round(updates / per_second, 2),
    }
    return Report("sync", figures, _tables(figures), REMARKS)


REMARKS = (
    "Rates are per second of CPU time, so that other work on the machine does not count; wall time includes the disk.",
    "The warp sync time excludes the three seconds that a node waits for more peers.",
)


def _tables(figures: dict[str, Any]) -> tuple[Table, ...]:
    sample, height = figures["sample"], figures["height"]
    imported = (
        (f"{STEADY:,} to {STEADY + sample:,}", f"{figures['low_blocks_per_second']:,}", f"{TARGET:,}"),
        (f"{height - sample:,} to {height:,}", f"{figures['high_blocks_per_second']:,}", f"{TARGET:,}"),
        ("early range, without LevelDB compaction", f"{figures['own_low_blocks_per_second']:,}", ""),
        ("late range, without LevelDB compaction", f"{figures['own_high_blocks_per_second']:,}", ""),
        (f"compaction, with {figures['large_blocks']:,} blocks stored", f"+{figures['large_merging_share']:.0%}", ""),
        ("all, wall time with the disk", f"{figures['wall_blocks_per_second']:,}", ""),
        ("libsodium signature verifications", f"{figures['verifications_per_second']:,}", ""),
        ("verifications in the time of one block", f"{figures['verifications_per_block']:.1f}", ""),
        *(
            (f"MiB of memory at block {height:,}", f"{mib:.0f}", "")
            for height, mib in figures["memory_mib_by_height"].items()
        ),
    )
    warp = (
        ("seconds", f"{figures['warp_seconds']:.2f}"),
        ("CPU seconds", f"{figures['warp_cpu_seconds']:.2f}"),
        ("authority sets proved", str(figures["warp_sets"])),
        ("state entries", f"{figures['warp_entries']:,}"),
        ("requests", str(figures["warp_requests"])),
        ("speedup over full sync", f"{figures['full_over_warp']:.1f}"),
    )
    tree = (
        ("entries changed per second", f"{figures['merkle_updates_per_second']:,}"),
        ("entries in the time of one verification", f"{figures['merkle_updates_per_verification']:.1f}"),
    )
    return (
        Table("Empty blocks, every seal and VRF verified", ("blocks", ">per second", ">target"), imported),
        Table(f"Warp sync to block {height:,}", ("", ">"), warp),
        Table("The state tree", ("", ">"), tree),
    )

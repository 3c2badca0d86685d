"""Network throughput benchmark: signed transfers per second through four validators and a full node, all local.

Transfers are signed before the clock starts and sent to the validators at a steady rate. The results are finalized
transfers per second, the lag of finality behind the best block, and each node's CPU time per transfer, which depends
least on other load. The generator's CPU time is counted separately. All five nodes share this machine's cores.
"""

from __future__ import annotations

import os
import statistics
import time
from collections import Counter, deque
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import Any

from solvent.bench.network.cluster import FULL, NODES, VALIDATORS
from solvent.bench.network.cluster_processes import ProcessCluster, running_processes
from solvent.bench.network.transfers import verify_batch
from solvent.bench.report import Progress, Report, Table, percentile, silent
from solvent.client import Client, ClientError, SubmissionRefused
from solvent.rpc.errors import ALREADY_IMPORTED
from solvent.runtime.block import IMMORTAL, Call, decode_extrinsic, sign_extrinsic, slot_of
from solvent.runtime.codec import encode
from solvent.runtime.crypto import public_key, to_ss58
from solvent.runtime.pallets import balances, system
from solvent.runtime.parameters import PARTS, TESTNET, TOKEN
from solvent.runtime.salt import strip_salt
from solvent.runtime.trees import hash_tagged
from solvent.runtime.weights import CALLS, compute_extrinsic_weight

SENDERS = 1_000
GOAL_PER_SECOND = 400
"""The transfers per second that are offered by default."""
IDLE_SECONDS = 10.0
STEP_SECONDS = 0.5
"""The generator submits a step's transfers at once, and polls the heads as often."""
MEMORY_SECONDS = 30.0
"""The time between two readings of the nodes' memory."""
DRAIN_SECONDS = 60.0
"""How long after the last transfer, and after each block with some, the next final one is waited for."""
MAX_BATCH = 128
INHERENTS = 2
SLOT_SECONDS = TESTNET.block.slot_milliseconds / 1000
TICKS = os.sysconf("SC_CLK_TCK")


@dataclass(frozen=True)
class Account:
    """A sender and its address."""

    secret_key: bytes
    public: bytes


def make_accounts(count: int) -> list[Account]:
    secret_keys = [hash_tagged(b"bench:network", number.to_bytes(8, "big")) for number in range(count)]
    return [Account(secret_key, public_key(secret_key)) for secret_key in secret_keys]


def sign_all(accounts: Sequence[Account], count: int, genesis: bytes) -> list[bytes]:
    """``count`` transfers around the ring of accounts, every account's in the order of its nonces."""
    signed = []
    for number in range(count):
        sender, nonce = number % len(accounts), number // len(accounts)
        args = balances.Transfer(accounts[(sender + 1) % len(accounts)].public, TOKEN // 1_000)
        call = Call("balances", "transfer", encode(args))
        secret_key = accounts[sender].secret_key
        signed.append(
            encode(sign_extrinsic(secret_key, call, nonce, 0, IMMORTAL, genesis, genesis, system.SPEC_VERSION))
        )
    return signed


def usage_of(session: int) -> tuple[float, float]:
    """CPU seconds and resident MiB (shared pages divided) of a node and its helper processes."""
    seconds = memory = 0.0
    for path in Path("/proc").glob("[0-9]*"):
        try:
            fields = (path / "stat").read_text().rsplit(")", 1)[1].split()
            if int(fields[3]) != session:
                continue
            seconds += (int(fields[11]) + int(fields[12])) / TICKS
            rollup = (path / "smaps_rollup").read_text().splitlines()
            memory += sum(int(line.split()[1]) for line in rollup if line.startswith("Pss:")) / 1024
        except (OSError, IndexError):
            continue
    return seconds, memory


@dataclass(frozen=True)
class Usage:
    """CPU seconds of each node in a span of time, and what it held at the end."""

    seconds: float
    cpu: dict[str, float]
    memory: dict[str, float]


class Meter:
    """Measures the nodes between two readings. Mutable."""

    def __init__(self, cluster: ProcessCluster) -> None:
        self.sessions = {node: cluster.processes.children[node].process.pid for node in NODES}
        self.restart()

    def restart(self) -> None:
        """Begin a span."""
        self._began = time.monotonic()
        self._before = {node: usage_of(pid)[0] for node, pid in self.sessions.items()}

    def read(self) -> Usage:
        """Return the span so far."""
        now = {node: usage_of(pid) for node, pid in self.sessions.items()}
        cpu = {node: seconds - self._before[node] for node, (seconds, _) in now.items()}
        return Usage(time.monotonic() - self._began, cpu, {node: memory for node, (_, memory) in now.items()})


class Feeder:
    """Sends one validator its accounts' transfers in order, and resends what its pool rejected, as wallets do. Mutable:
    it holds what has not been accepted yet."""

    def __init__(self, url: str) -> None:
        self.client = Client(url)
        self.waiting: deque[bytes] = deque()
        self.refusals = 0

    def feed(self, transfers: Sequence[bytes]) -> None:
        """Submit the waiting transfers and these. Stops at the first for which the pool is full."""
        self.waiting.extend(transfers)
        while self.waiting:
            batch = list(islice(self.waiting, MAX_BATCH))
            try:
                self.client.batch([("author_submitExtrinsic", ["0x" + raw.hex()]) for raw in batch])
                taken = len(batch)
            except ClientError:
                taken = next((index for index, raw in enumerate(batch) if not self._is_taken(raw)), len(batch))
            for _ in range(taken):
                self.waiting.popleft()
            if taken < len(batch):
                self.refusals += 1
                return

    def _is_taken(self, raw: bytes) -> bool:
        """Submit one transfer, and return whether it is now in the pool or in a block."""
        try:
            self.client.call("author_submitExtrinsic", "0x" + raw.hex())
        except SubmissionRefused as error:
            return error.code == ALREADY_IMPORTED or error.reason == "stale_nonce"
        except ClientError:
            return False
        return True


@dataclass(frozen=True)
class Load:
    """What the generator did: seconds from the first to the last transfer, its CPU seconds, how often a node's pool was
    full; and what it saw meanwhile: the lag of finality in blocks, the mean MiB of a node every `MEMORY_SECONDS`."""

    seconds: float
    cpu: float
    refused: int
    lags: tuple[int, ...]
    memory: tuple[float, ...] = ()

    @property
    def lag_shares(self) -> dict[int, float]:
        """The percentage of samples for each finality lag."""
        return {lag: round(100 * count / len(self.lags), 1) for lag, count in sorted(Counter(self.lags).items())}

    @property
    def growth(self) -> float | None:
        """Percent by which the nodes' memory grew since a third of the time; None when that was too short."""
        settled = self.memory[len(self.memory) // 3 :]
        return round(100 * (settled[-1] / settled[0] - 1), 1) if len(settled) > 1 else None


def generate(cluster: ProcessCluster, transfers: Sequence[bytes], rate: int, meter: Meter) -> Load:
    """Submit the transfers at ``rate`` per second, each account's always to the same validator."""
    began, cpu = time.monotonic(), time.process_time()
    lags: list[int] = []
    memory: list[float] = []
    step = max(int(rate * STEP_SECONDS), 1)
    feeders = [Feeder(cluster.members[node].url) for node in VALIDATORS]
    with ExitStack() as stack:
        # One thread for each validator: an account's transfers must not overtake each other.
        pools = [stack.enter_context(ThreadPoolExecutor(1)) for _ in feeders]
        full = stack.enter_context(Client(cluster.members[FULL].url))
        for feeder in feeders:
            stack.enter_context(feeder.client)
        for number, start in enumerate(range(0, len(transfers), step)):
            time.sleep(max(began + number * STEP_SECONDS - time.monotonic(), 0.0))
            due = range(start, min(start + step, len(transfers)))
            for position, (feeder, pool) in enumerate(zip(feeders, pools, strict=True)):
                share = [transfers[index] for index in due if index % SENDERS % len(feeders) == position]
                pool.submit(feeder.feed, share)
            lags.append(max(full.head().number - full.finalized_number(), 0))
            if number * STEP_SECONDS >= MEMORY_SECONDS * len(memory):
                memory.append(statistics.mean(meter.read().memory.values()))
        deadline = time.monotonic() + DRAIN_SECONDS
        for feeder, pool in zip(feeders, pools, strict=True):
            pool.submit(int).result()
            while feeder.waiting and time.monotonic() < deadline:
                time.sleep(STEP_SECONDS)
                pool.submit(feeder.feed, ()).result()
    refused = sum(feeder.refusals for feeder in feeders)
    return Load(time.monotonic() - began, time.process_time() - cpu, refused, tuple(lags), tuple(memory))


@dataclass(frozen=True)
class FinalizedTransfers:
    """What reached finalized blocks: how many transfers, from the first slot with some to the last how many slots, the
    most in one block, and how many in the slots between these two, which alone are filled for their whole length."""

    count: int
    slots: int
    largest: int
    between: int


def count_final(client: Client, start: int, wanted: int) -> FinalizedTransfers:
    """Wait until ``wanted`` transfers are in finalized blocks above ``start``, or `DRAIN_SECONDS` brought no more."""
    deadline = time.monotonic() + DRAIN_SECONDS
    number, count_at = start, dict[int, int]()
    while sum(count_at.values()) < wanted and time.monotonic() < deadline:
        if client.finalized_number() <= number:
            time.sleep(0.2)
            continue
        number += 1
        hash_ = client.block_hash(number)
        assert hash_ is not None
        body = client.call("chain_getBlock", "0x" + hash_.hex())["block"]["extrinsics"]
        items = [decode_extrinsic(bytes.fromhex(item.removeprefix("0x"))) for item in body[INHERENTS:]]
        calls = [strip_salt(item.call) for item in items]
        # Validators send calls of their own.
        transfers = sum(call.pallet == "balances" and call.name == "transfer" for call in calls)
        if transfers:
            count_at[slot_of(client.header(hash_).digest).slot] = transfers
            deadline = time.monotonic() + DRAIN_SECONDS
    if not count_at:
        return FinalizedTransfers(0, 0, 0, 0)
    first, last = min(count_at), max(count_at)
    between = sum(count for slot, count in count_at.items() if first < slot < last)
    return FinalizedTransfers(sum(count_at.values()), last - first + 1, max(count_at.values()), between)


def block_capacity(length: int) -> int:
    """Transfers of ``length`` bytes that the weight limit allows in a block."""
    limits = TESTNET.block
    normal = limits.weight_limit * limits.normal_share // PARTS
    return normal // compute_extrinsic_weight(length, CALLS["balances.transfer"])


def verifications_per_second(genesis: bytes, transfers: Sequence[bytes]) -> float:
    """Transfers that one core decodes and verifies per second of CPU time, with libsodium: the floor of the work."""
    cpu = time.process_time()
    assert all(verify_batch(genesis, transfers))
    return len(transfers) / (time.process_time() - cpu)


def run(quick: bool = False, progress: Progress = silent, rate: int = 0, seconds: int = 0) -> Report:
    """Run the benchmark with ``rate`` transfers per second for ``seconds``."""
    rate, seconds = rate or (100 if quick else GOAL_PER_SECOND), seconds or (15 if quick else 60)
    accounts = make_accounts(SENDERS)
    rich = {to_ss58(account.public): str(100 * TOKEN) for account in accounts}
    progress("starting four validators and a full node")
    with running_processes(isolated=False, balances=rich) as cluster, Client(cluster.members[FULL].url) as full:
        genesis = full.genesis_hash()
        progress(f"signing {rate * seconds} transfers")
        transfers = sign_all(accounts, rate * seconds, genesis)
        floor = verifications_per_second(genesis, transfers[:3_000])
        progress(f"idle for {IDLE_SECONDS:.0f} s")
        meter = Meter(cluster)
        time.sleep(IDLE_SECONDS)
        idle = meter.read()
        progress(f"{rate} transfers per second for {seconds} s")
        meter.restart()
        start = full.finalized_number()
        load = generate(cluster, transfers, rate, meter)
        landed = count_final(full, start, len(transfers))
        busy = meter.read()
    return _report(Measured(rate, len(transfers), len(transfers[0]), floor, idle, load, landed, busy))


@dataclass(frozen=True)
class Measured:
    """Everything that one run found."""

    rate: int
    transfers: int
    length: int
    floor: float
    idle: Usage
    load: Load
    landed: FinalizedTransfers
    busy: Usage

    @property
    def per_second(self) -> float:
        """Transfers in finalized blocks, for each second of the slots between the first such block and the last."""
        return self.landed.between / ((self.landed.slots - 2) * SLOT_SECONDS) if self.landed.slots > 2 else 0.0

    def cost(self, node: str) -> float:
        """CPU microseconds that a node spent on each transfer, above what it spends when idle."""
        extra = self.busy.cpu[node] - self.idle.cpu[node] / self.idle.seconds * self.busy.seconds
        return 1e6 * extra / max(self.landed.count, 1)

    @property
    def bottleneck(self) -> str:
        """The bottleneck that limited the rate."""
        capacity, cores = block_capacity(self.length), os.cpu_count() or 1
        used = (sum(self.busy.cpu.values()) + self.load.cpu) / self.busy.seconds
        if self.landed.largest >= 0.95 * capacity:
            return f"the weight limit of a block, {capacity} transfers"
        if self.landed.count == self.transfers and self.load.seconds <= 1.1 * self.transfers / self.rate:
            return f"none: all that was offered became final in time ({used:.1f} of {cores} cores used)"
        return f"CPU time: nodes and generator used {used:.1f} of {cores} cores of a machine that others may use, too"


def _report(measured: Measured) -> Report:
    costs = {node: round(measured.cost(node)) for node in NODES}
    mean = statistics.mean(costs.values())
    lags = measured.load.lags
    figures: dict[str, Any] = {
        "offered_per_second": measured.rate,
        "offered": measured.transfers,
        "final": measured.landed.count,
        "final_per_second": round(measured.per_second, 1),
        "no_room": measured.load.refused,
        "generator_seconds": round(measured.load.seconds, 1),
        "generator_cpu_us": round(1e6 * measured.load.cpu / measured.transfers),
        "finality_lag_blocks": {"median": statistics.median(lags), "p95": percentile(lags, 95), "most": max(lags)},
        "finality_lag_percent": measured.load.lag_shares,
        "cpu_us_per_transfer": costs,
        "cpu_us_per_transfer_and_node": round(mean),
        "libsodium_verifications_per_second": round(measured.floor),
        "verifications_worth_of_cpu": round(mean * measured.floor / 1e6, 1),
        "share_of_libsodium": round(measured.per_second / measured.floor, 4),
        "largest_block": measured.landed.largest,
        "block_capacity": block_capacity(measured.length),
        "capacity_per_second": round(block_capacity(measured.length) / SLOT_SECONDS),
        "idle_cpu_percent": {node: round(100 * measured.idle.cpu[node] / measured.idle.seconds, 1) for node in NODES},
        "idle_memory_mib": {node: round(measured.idle.memory[node]) for node in NODES},
        "memory_mib": {node: round(measured.busy.memory[node]) for node in NODES},
        "memory_mib_over_time": [round(mean, 1) for mean in measured.load.memory],
        "memory_growth_percent": measured.load.growth,
        "bottleneck": measured.bottleneck,
    }
    return Report("network", figures, _tables(measured, figures), (f"Bottleneck: {measured.bottleneck}.",))


def _tables(measured: Measured, figures: dict[str, Any]) -> tuple[Table, ...]:
    lag, growth = figures["finality_lag_blocks"], figures["memory_growth_percent"]
    whole = (
        ("offered, per second", f"{measured.rate}"),
        ("final, per second", f"{measured.per_second:.0f}"),
        ("final, of those offered", f"{measured.landed.count:,} of {measured.transfers:,}"),
        ("submissions refused by a full pool", f"{measured.load.refused}"),
        ("block capacity, per second", f"{figures['capacity_per_second']}"),
        ("finality lag in blocks: median, p95, max", f"{lag['median']:g}, {lag['p95']}, {lag['most']}"),
        *(
            (f"finality lag of {size}, % of the time", f"{share}")
            for size, share in figures["finality_lag_percent"].items()
        ),
        ("CPU us per transfer and node", f"{figures['cpu_us_per_transfer_and_node']}"),
        ("CPU per transfer, in signature verifications", f"{figures['verifications_worth_of_cpu']}"),
        ("CPU us per transfer of the generator", f"{figures['generator_cpu_us']}"),
        ("libsodium verifications, per second", f"{figures['libsodium_verifications_per_second']:,}"),
        ("memory growth after the first third, %", "" if growth is None else f"{growth:+}"),
    )
    nodes = tuple(
        (
            node,
            f"{figures['idle_cpu_percent'][node]:.1f}",
            f"{figures['idle_memory_mib'][node]}",
            f"{100 * measured.busy.cpu[node] / measured.busy.seconds:.0f}",
            f"{figures['memory_mib'][node]}",
            f"{figures['cpu_us_per_transfer'][node]}",
        )
        for node in NODES
    )
    columns = ("node", ">idle CPU, %", ">idle MiB", ">loaded CPU, %", ">MiB", ">CPU us per transfer")
    return (Table("Four validators", ("", ">measured"), whole), Table("Each node", columns, nodes))

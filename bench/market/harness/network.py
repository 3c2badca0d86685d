"""The back end with a simulated network: real nodes and real workers in virtual time.

The nodes are the shipped `ChainNode` objects, as validators that author, gossip and vote. Each worker connects to one
through a `NodeConnection`, which replaces ``solvent.Client`` without sockets. While a worker waits for its call's
inclusion, time passes for everybody. After each block of the best chain, all pallet invariants and the total issuance
are checked.

A `NetworkSnapshot` holds the nodes' disks. Any number of scenarios can start from it, each on its own nodes, which
restart as after a power cut.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import Any

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.market import BALANCE, InlineJobs, Market
from solvent.bench.market.harness.node_connection import NodeConnection
from solvent.bench.market.harness.receipts import list_due_receipts
from solvent.bench.market.harness.rules import check_invariants
from solvent.chain.consensus import slots
from solvent.chain.ledger import open_ledger
from solvent.client import SubmissionRefused
from solvent.ml.workers.service.jobs import FIRST_PAUSE, LONGEST_PAUSE, Jobs, Work
from solvent.ml.workers.service.session import Worker
from solvent.ml.workers.telemetry.event_log import EventLog, format_error
from solvent.node.simulation.disk import MemoryDatabase
from solvent.node.simulation.genesis import session_signer, validator_genesis
from solvent.node.simulation.machine import Machine, MachineConfig
from solvent.node.simulation.scenario import SLOT_SECONDS, Scenario
from solvent.node.simulation.world import SimulatedWorld, VerifiedSignatures
from solvent.p2p.memory import Link
from solvent.runtime import registry
from solvent.runtime.codec import Record
from solvent.runtime.crypto import to_ss58
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import balances, system
from solvent.runtime.parameters import TOKEN
from solvent.runtime.releases.versions import import_runtime
from solvent.runtime.state import State

VALIDATORS = 3
START = 1_000 * SLOT_SECONDS
TICK = SLOT_SECONDS / 4
"""Seconds between two polls of the chain."""
PARAMETERS: dict[str, dict[str, Any]] = {
    "consensus": {"epoch_slots": 600, "beacon_outputs": 2},
    "market": {
        "acceptance_blocks": 20,
        "audit_acceptance_blocks": 20,
        "verdict_blocks": 30,
        "dispute_opening_blocks": 20,
        "accusation_blocks": 12,
        "profile_blocks": 12,
        "challenge_blocks": 12,
        "reveal_blocks": 20,
    },
    "disputes": {"clock_blocks": 40, "reveal_blocks": 40},
    "blobs": {"lock": 10 * TOKEN, "placement_blocks": 30, "answer_blocks": 20, "challenge_blocks": 20},
}
"""Short deadlines, so that scenarios end soon: a minute here is an hour on a public network."""


@dataclass(frozen=True)
class NetworkSnapshot:
    """A snapshot from which scenarios start: the disks of all nodes, the time, and the available blobs."""

    genesis: dict[str, Any]
    disks: tuple[MemoryDatabase, ...]
    now: float
    blobs: dict[bytes, bytes]


def build_genesis(
    names: tuple[str, ...], parameters: dict[str, dict[str, Any]], validators: int = VALIDATORS
) -> dict[str, Any]:
    """Return a genesis that funds these accounts."""
    genesis = validator_genesis(Scenario(1, (100_000,) * validators, 0))
    rich = {to_ss58(account(name)): str(BALANCE) for name in names}
    overrides = {group: PARAMETERS.get(group, {}) | parameters.get(group, {}) for group in PARAMETERS | parameters}
    return {**genesis, "balances": genesis["balances"] | rich, "parameters": overrides}


def initial_snapshot(names: tuple[str, ...], parameters: dict[str, dict[str, Any]] | None = None) -> NetworkSnapshot:
    """Return the snapshot of a new network."""
    genesis, disk = build_genesis(names, parameters or {}), MemoryDatabase("genesis")
    open_ledger(disk, genesis, is_primary=slots.is_primary)
    return NetworkSnapshot(genesis, (disk,) * VALIDATORS, START, {})


@dataclass(frozen=True)
class SeenBlock:
    """A block of the best chain, and its events."""

    number: int
    slot: int
    events: tuple[Record, ...]


class NetworkMarket(SimulatedWorld, Market):
    """A network and the workers on it. Mutable."""

    price = 1
    signatures = VerifiedSignatures()
    """Shared by all: what one node of any scenario has verified, no other checks."""

    def __init__(self, folder: Path, snapshot: NetworkSnapshot) -> None:
        SimulatedWorld.__init__(self, 1, Link(), snapshot.now)
        Market.__init__(self, folder)
        self.genesis, self.blobs = snapshot.genesis, dict(snapshot.blobs)
        setup = MachineConfig(self.genesis, self.signatures.verify, work_seconds=0.001)
        for index, disk in enumerate(snapshot.disks):
            name = f"node{index}"
            self.machines.append(Machine(self, name, session_signer(index), disk.copy(name), Random(index), setup))
        for machine in self.machines:
            machine.start()
        self._seen: dict[bytes, SeenBlock] = {}
        self._first = self.machines[0].ledger.head
        self._issuance = balances.ISSUANCE.get(self.state)

    def connection(self, name: str) -> NodeConnection:
        """Return a connection to one of the nodes: workers are spread over them in turn."""
        return NodeConnection(self, self.machines[len(self.workers) % VALIDATORS])

    def _jobs(self, name: str, log: EventLog) -> Jobs:
        return Turns(self, log)

    # --- time

    @property
    def state(self) -> State:
        """The state after the first node's best block."""
        return self.machines[0].ledger.state()

    def pass_block(self, machine: Machine | None = None) -> None:
        """Let time pass until a node, by default the first, has another best block."""
        ledger = (machine or self.machines[0]).ledger
        head = ledger.head
        while ledger.head == head:
            self.run_until(self.now + TICK)
            self._watch()

    def _sign_receipts(self) -> bool:
        connection = NodeConnection(self, self.machines[0])
        for secret_key, receipt in list_due_receipts(connection):
            with suppress(SubmissionRefused):  # it is in the pool already
                connection.submit(secret_key, "blobs", receipt)
        return False

    def _turn(self, worker: Worker) -> bool:
        try:
            return worker.turn()
        except SolventError as error:
            worker.session.log.warn("refused", error=str(error))
            return False

    def take_snapshot(self) -> NetworkSnapshot:
        """Return a snapshot of this network."""
        return NetworkSnapshot(
            self.genesis, tuple(machine.disk for machine in self.machines), self.now, dict(self.blobs)
        )

    # --- what must hold after every block

    def _watch(self) -> None:
        """Check every block that is new on the best chain of the first node."""
        ledger = self.machines[0].ledger
        hash_ = ledger.head
        while hash_ not in self._seen and hash_ != self._first:
            header, outcome = ledger.header(hash_), ledger.outcome(hash_)
            assert header is not None
            assert outcome is not None
            self._check(State(ledger.state_at(hash_)))
            events = tuple(registry.decode_event(event) for event in outcome.events)
            self._seen[hash_] = SeenBlock(header.number, slots.slot_of_header(header), events)
            hash_ = header.parent

    def _check(self, state: State) -> None:
        check_invariants(import_runtime(system.RUNTIME_VERSION.get(state), "registry"), state)
        issuance = balances.ISSUANCE.get(state)
        assert issuance == self._issuance, f"the issuance changed by {issuance - self._issuance} units"

    def history(self) -> Iterator[tuple[SeenBlock, Record]]:
        """Yield the best chain's events since the snapshot, oldest first, each with its block."""
        ledger = self.machines[0].ledger
        hash_, blocks = ledger.head, list[SeenBlock]()
        while hash_ != self._first:
            header = ledger.header(hash_)
            assert header is not None
            blocks.append(self._seen[hash_])
            hash_ = header.parent
        for block in reversed(blocks):
            for event in block.events:
                yield block, event


@dataclass
class Turns(InlineJobs):
    """Runs a worker's jobs in its turns, so that a scenario is the same every time. Mutable.

    A job that fails is tried again after a pause that doubles, as in `solvent.ml.workers.service.jobs.ThreadedJobs`.
    """

    market: NetworkMarket
    log: EventLog
    _pauses: dict[bytes, tuple[float, float]] = field(default_factory=dict)
    """Task -> (seconds, until when)."""

    def run(self, task: bytes, work: Work, heavy: bool = False) -> bool:
        """See `solvent.ml.workers.service.jobs.Jobs`."""
        pause, until = self._pauses.get(task, (FIRST_PAUSE / 2, 0.0))
        if self.market.now < until:
            return False
        try:
            done = work()
        except SolventError as error:
            self.log.warn("refused", task=task.hex(), error=format_error(error))
            pause = min(2 * pause, LONGEST_PAUSE)
            self._pauses[task] = pause, self.market.now + pause
            return False
        self._pauses.pop(task, None)
        return done

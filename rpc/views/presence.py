"""Whether workers and validators are present, and when they were last seen, for RPC methods and metrics."""

from __future__ import annotations

from collections import Counter

from solvent.chain.ledger import Ledger
from solvent.rpc.answers.chain import MomentJson
from solvent.rpc.answers.explorer import ValidatorPresenceJson, WorkerPresence
from solvent.runtime.block import slot_of
from solvent.runtime.pallets import staking, system, timestamp, workers
from solvent.runtime.pallets.workers import Worker, presence
from solvent.runtime.state import State

CENSUS_READS = 256
"""The most workers that one `WorkerCensus.count` reads."""
UNREAD = "unknown"


def find_presence(state: State, worker: Worker) -> WorkerPresence:
    """Return a worker's presence in one word."""
    return "absent" if not worker.bond or presence.is_absent(state, worker.account, worker.role) else "active"


def find_extension(state: State, account: bytes, task_id: bytes) -> int:
    """Return the blocks that the chain will add to a job's deadline for its worker's time away."""
    is_granted = system.RUNTIME_VERSION.get(state) >= presence.ABSENCE_SINCE
    return presence.compute_extension(state, account, task_id) if is_granted else 0


def find_last_renewal(state: State, account: bytes, role: str) -> int:
    """Return the block in which a worker last renewed its lease; 0 if the chain has recorded none."""
    lease = workers.LEASES.get(state, (account, role))
    return 0 if lease is None else lease.block


def render_sighting(ledger: Ledger, state: State, number: int) -> MomentJson:
    """Render the block in which a worker was seen. Its slot gives the time, so a list loads no block for each row."""
    block_hash = ledger.hash_at(number)
    header = None if block_hash is None else ledger.header(block_hash)
    time = None if header is None else timestamp.slot_start(state, slot_of(header.digest).slot)
    return {"block": hex(number), "time": time}


def render_validator_presence(state: State, account: bytes | None) -> ValidatorPresenceJson:
    """Render what the chain records of a validator's presence. A development author has no ``account``."""
    record = None if account is None else staking.PRESENCE.get(state, account)
    if account is None or record is None:
        return {"lastSeen": None, "absent": False, "dueBlocks": None}
    seen_time = timestamp.slot_start(state, record.seen_slot)
    return {
        "lastSeen": {"block": hex(record.seen_block), "time": seen_time} if record.seen_block else None,
        "absent": staking.is_absent(state, account),
        "dueBlocks": {"due": record.due, "authored": record.authored},
    }


class WorkerCensus:
    """Counts a role's workers by presence. Mutable: a large roster is read in turns, so that no count stalls a node."""

    def __init__(self, role: str) -> None:
        self._role = role
        self._presences: dict[bytes, str] = {}
        self._position = 0

    def count(self, state: State) -> Counter[str]:
        """Read the next workers, and count all by their latest reading. Those without one are `UNREAD`."""
        roster = workers.ROSTER.get(state, self._role) or ()
        self._presences = {account: self._presences.get(account, UNREAD) for account in roster}
        for _ in range(min(CENSUS_READS, len(roster))):
            self._position = (self._position + 1) % len(roster)
            worker = workers.require_worker(state, roster[self._position], self._role)
            self._presences[worker.account] = find_presence(state, worker)
        return Counter(self._presences.values())

"""Seeding: index rows from the state, for what happened in blocks that the node has not executed.

After a warp sync the state has tasks, accounts and disputes whose events the index never saw. Seeding walks the
finalized state in slices, each while the index is at the finalized block. Events keep a seeded row current like any
other, so the chain may move on between two slices, and seeding an entry twice changes nothing.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import chain, islice
from typing import Any

from solvent.chain.ledger import Ledger
from solvent.chain.storage.db import Database
from solvent.rpc.index.rows import (
    SEEDED_POSITION,
    DemandRow,
    Heartbeat,
    PlacementRow,
    Rows,
    RowWriter,
    TaskRow,
    block_time,
    demand_key,
    dispute_key,
    name_prefix,
    place_key,
    place_of,
    status_prefix,
)
from solvent.runtime import registry
from solvent.runtime.codec import U63, Record, decode, encode, replace
from solvent.runtime.pallets import balances, blobs, disputes, tasks
from solvent.runtime.pallets.tasks.storage import Assigned, Progressed
from solvent.runtime.state import PREFIX_BYTES, Map, State

PROGRESS = b"z"
SLICE_ENTRIES = 256


class SeedingProgress(Record):
    """The last storage key that was seeded for an index whose events begin at block ``first``."""

    first: U63
    after: bytes
    is_done: bool


def load_progress(database: Database, first: int) -> SeedingProgress:
    """Return how far seeding has come. An index from genesis needs none, and every new gap starts it again."""
    data = database.get(PROGRESS) if first else None
    stored: SeedingProgress | None = None if data is None else decode(data, SeedingProgress)
    if stored is not None and stored.first == first:
        return stored
    return SeedingProgress(first, b"", is_done=first == 0)


class Seeder(RowWriter):
    """Collects the rows of the next slice of the finalized state. Mutable, used once."""

    def __init__(self, database: Database, ledger: Ledger, first: int) -> None:
        super().__init__(database.get)
        self._database = database
        self._ledger = ledger
        self._state = State(ledger.state_at(ledger.finalized))
        self._first = first

    def build(self) -> Rows:
        """Return the slice's rows, with the new progress."""
        seeders: dict[Map[Any, Any], Callable[[Any, Any], None]] = {
            balances.ACCOUNTS: self._seed_account,
            balances.HOLDS: self._seed_hold,
            tasks.TASKS: self._seed_task,
            disputes.DISPUTES: self._seed_dispute,
            disputes.DEMANDS: self._seed_demand,
        }
        maps = {stored.prefix: stored for stored in seeders}
        after = load_progress(self._database, self._first).after
        prefixes = sorted(prefix for prefix in maps if prefix >= after[:PREFIX_BYTES])
        remaining = chain.from_iterable(self._state.keys(prefix, max(after, prefix)) for prefix in prefixes)
        storage_keys = list(islice(remaining, SLICE_ENTRIES))
        for storage_key in storage_keys:
            stored = maps[storage_key[:PREFIX_BYTES]]
            key = stored.decode_key(storage_key)
            seeders[stored](key, stored.get(self._state, key))
            after = storage_key
        if not storage_keys:
            self._drop_pruned_tasks()
            self._recount_disputes()
        self._rows[PROGRESS] = encode(SeedingProgress(self._first, after, is_done=not storage_keys))
        return self._finish()

    def _choose_place(self, latest_height: int, id_: bytes) -> tuple[int, int]:
        """Return a (height, position) that sorts a record before the index's events, and that no event has."""
        height = min(latest_height, self._first - 1)
        offset = int.from_bytes(id_[:4], "big") // 4  # so that the position fits in 32 bits
        return height, SEEDED_POSITION + offset

    def _seed_account(self, account: bytes, _: balances.Account) -> None:
        self._count("accounts", self._is_new(account))

    def _seed_hold(self, key: tuple[bytes, bytes], amount: int) -> None:
        account, reason = key
        self._rows[b"f" + account + reason] = encode(amount)

    def _seed_task(self, task_id: bytes, task: tasks.Task) -> None:
        before = self._task(task_id)
        if before is None:
            height, position = self._choose_place(task.pooled, task_id)
            self._add_task(task_id, TaskRow(height, position, 0, task.submitter, task.status, task.attempt))
            if task.spec.base:
                self._rows[b"v" + task.spec.base + place_key(height, position)] = task_id
            self._complete_events(task_id, task.attempt)
        elif before.height < self._first:
            self._put_task(task_id, before, replace(before, status=task.status, attempt=task.attempt))
        name = tasks.NAMES.get(self._state, task_id)
        if name is not None:
            self._rows[name_prefix(name) + b"\0" + task_id] = b""
        self._seed_placement(task_id, task_id, 0)

    def _complete_events(self, task_id: bytes, attempt: int) -> None:
        """Add the attempts and heartbeats of the events that were indexed while their task was unknown."""
        for key, _ in self._database.descend(b"t" + task_id, b""):
            height, position = place_of(key)
            hash_ = self._ledger.hash_at(height)
            block = self._ledger.block(hash_) if hash_ else None
            outcome = self._ledger.outcome(hash_) if hash_ else None
            if block is None or outcome is None:
                return
            event = registry.decode_event(outcome.events[position])
            self._rows[key] = encode(attempt)
            if isinstance(event, Assigned):
                attempt = event.attempt - 1
            elif isinstance(event, Progressed):
                beat = Heartbeat(attempt, event.step, event.loss_bits, block_time(block.body) or 0)
                self._rows[b"g" + task_id + place_key(height, position)] = encode(beat)

    def _seed_placement(self, placement_id: bytes, task_id: bytes, segment: int) -> None:
        placement = blobs.PLACEMENTS.get(self._state, placement_id)
        if placement is not None and self._read(b"H" + placement_id) is None:
            height, position = self._choose_place(placement.since, placement_id)
            self._add_placement(placement_id, PlacementRow(height, position, task_id, segment))

    def _seed_demand(self, key: disputes.DemandKey, demand: disputes.Demand) -> None:
        """Seed a demand while it is open. The state does not say how the others ended."""
        self._seed_placement(demand.placement, key.task, key.segment)
        pointer = demand_key(key.task, key.segment)
        if demand.open and self._read(pointer) is None:
            here = place_key(*self._choose_place(self._first, demand.placement))
            self._rows[pointer] = here
            self._rows[b"n" + here] = encode(DemandRow(key.task, key.segment, "", 0))

    def _seed_dispute(self, number: int, dispute: disputes.Dispute) -> None:
        of_task = b"D" + dispute.task + dispute_key(number)
        while_open = b"C" + dispute.challenger + dispute_key(number)
        was_decided = self._read(of_task) is not None and self._read(while_open) is None
        if 0 < dispute.ended < self._first and not was_decided:
            self._count("dispute:" + dispute.status, 1)
        self._rows[of_task] = b""
        self._rows[while_open] = None if dispute.ended else b""

    def _drop_pruned_tasks(self) -> None:
        """Drop the tasks that were running before a gap, and that ended and were pruned within it."""
        for status in set(tasks.TaskStatus) - set(tasks.OVER):
            for key, task_id in self._database.range(status_prefix(status)):
                if not tasks.TASKS.contains(self._state, task_id):
                    self._rows[key] = self._rows[b"T" + task_id] = None
                    self._count("task:" + status, -1)
                    self._count("tasks", -1)

    def _recount_disputes(self) -> None:
        """Correct the counters for disputes of which the index saw only the start, only the end, or neither."""
        open_count = 0
        for key, _ in self._database.range(b"C"):
            if disputes.DISPUTES.contains(self._state, int.from_bytes(key[-8:], "big")):
                open_count += 1
            else:
                self._rows[key] = None
        self._count("dispute:open", open_count - self._counter("dispute:open"))
        self._count("disputes", disputes.NEXT.get(self._state) - self._counter("disputes"))

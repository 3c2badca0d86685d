"""`WorkerSnapshot`: the workers as an estimate saw them.

A run keeps its snapshot. So all its tasks are sized for the pool that the user agreed to, and require that pool, even
if they are submitted days later, by another process, or while the run's own tasks keep the verifiers busy.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from solvent.client import Client
from solvent.machine.atomic_files import write_atomically
from solvent.ml.submitter.errors import JournalUnreadable
from solvent.ml.submitter.migrations import migrate_worker_snapshot
from solvent.runtime.codec import Record, decode, encode
from solvent.runtime.errors import CodecError
from solvent.runtime.pallets import balances, caps, system, workers
from solvent.runtime.pallets.workers import presence
from solvent.runtime.pallets.workers.consent import PAUSED
from solvent.runtime.state import PREFIX_BYTES, Map, State, Value

SNAPSHOT_FILE = "workers.bin"
MAXIMUM_BYTES = 64 * 2**20
MAPS: Sequence[Map[Any, Any]] = (
    workers.WORKERS,
    workers.ROSTER,
    workers.TERMS,
    workers.TOLERATES,
    workers.KNOWLEDGE,
    workers.LIMITS,
    PAUSED,
    balances.PLEDGED,
    caps.PROXIES,
    caps.HELD,
)
"""What a draw reads about every worker. To fetch these key by key would take thousands of calls."""
PREFIXES = frozenset(storage_map.prefix for storage_map in (*MAPS, workers.LEASES))


class WorkerSnapshot(Record):
    """The storage ``entries`` of `MAPS`, and the ``submitter``, who cannot audit its own tasks; empty if unknown."""

    entries: tuple[tuple[bytes, bytes], ...]
    submitter: bytes


def read_overdue_leases(client: Client) -> dict[tuple[bytes, str], workers.Lease]:
    """Return the leases of the workers whose renewals are overdue, by account and role."""
    leases = dict(client.items(workers.LEASES))
    if not leases:
        return {}
    clock = client.read(system.CLOCK)
    return {
        key: leases[key]
        for key, worker in client.items(workers.WORKERS)
        if presence.is_past_grace(presence.compute_due(leases.get(key), worker), clock)
    }


def take_worker_snapshot(client: Client, submitter: bytes = b"") -> WorkerSnapshot:
    """Read the workers from a node. Only overdue leases are kept, since the others would become overdue with time."""
    entries = {workers.LEASES.key(key): encode(lease) for key, lease in read_overdue_leases(client).items()}
    rosters: dict[str, list[bytes]] = {role: [] for role in workers.ROLES}
    for storage_map in MAPS:
        if storage_map is workers.ROSTER:
            continue
        for key, value in client.items(storage_map):
            entries[storage_map.key(key)] = encode(value)
            # The node's own rosters could be of another block than its workers.
            if storage_map is workers.WORKERS and value.bond:
                rosters[value.role].append(value.account)
    for role, accounts in rosters.items():
        entries[workers.ROSTER.key(role)] = encode(tuple(accounts))
    return WorkerSnapshot(tuple(entries.items()), submitter)


def write_worker_snapshot(worker_snapshot: WorkerSnapshot, folder: Path) -> None:
    """Store a snapshot in a run's folder."""
    write_atomically(folder / SNAPSHOT_FILE, encode(worker_snapshot))


def read_worker_snapshot(folder: Path) -> WorkerSnapshot | None:
    """Return the snapshot of a run, or None if its folder has none. Raises `JournalUnreadable`."""
    path = folder / SNAPSHOT_FILE
    try:
        data = migrate_worker_snapshot(path.read_bytes())
        worker_snapshot: WorkerSnapshot = decode(data, WorkerSnapshot, MAXIMUM_BYTES)
    except FileNotFoundError:
        return None
    except (OSError, CodecError) as error:
        raise JournalUnreadable(f"{path} cannot be read ({error}): restore it, or delete it") from None
    return worker_snapshot


def build_state(client: Client, worker_snapshot: WorkerSnapshot) -> State:
    """Return a state for the runtime's functions: the workers of a snapshot, and everything else from the node."""
    return State(_Backend(client, worker_snapshot))


class _RawValue(Value[bytes | None]):
    """The undecoded bytes at any storage key."""

    def __init__(self, key: bytes) -> None:
        super().__init__("", "", bytes, None)
        self.key = key

    def decode_value(self, data: bytes) -> bytes:
        return data


class _Backend:
    """The storage behind `build_state`. Mutable: it asks the node for each key once."""

    def __init__(self, client: Client, worker_snapshot: WorkerSnapshot) -> None:
        self._client = client
        self._values: dict[bytes, bytes | None] = dict(worker_snapshot.entries)

    def get(self, key: bytes, /) -> bytes | None:
        if key not in self._values and key[:PREFIX_BYTES] not in PREFIXES:
            self._values[key] = self._client.read(_RawValue(key))
        return self._values.get(key)

    def keys(self, prefix: bytes, after: bytes = b"") -> Iterator[bytes]:
        if prefix[:PREFIX_BYTES] not in PREFIXES:
            raise LookupError(f"a snapshot cannot list the storage prefix {prefix.hex()}")
        return iter(sorted(key for key in self._values if key.startswith(prefix) and key > after))

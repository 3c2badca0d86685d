"""A worker's memory and disk limits, and the reservations that it makes before it accepts a task.

A task's *needs* follow from its spec and programs, before anything is downloaded. A worker holds a reservation for
every task from acceptance until the task ends or rests (`solvent.ml.workers.admission.resting`), so their sum never
exceeds the limits. If the disk is full, what ended tasks have left (`solvent.ml.workers.service.retention`) is deleted
early, oldest first, and then the files of resting ones, unless they are irreplaceable.

Otherwise one cheap task could take all of a verifier's memory until it settles, and keep it from auditing others. So an
audit that stakes more than the idle ones together has them *spilled*: from then on their arrays are files on disk. They
can still be disputed, and are slower only while the system has to page them.
"""

from __future__ import annotations

import sys
import threading
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from solvent.machine.atomic_files import write_atomically
from solvent.machine.disk_reserve import measure_spare_disk
from solvent.machine.resources import available_memory, total_memory
from solvent.ml.exact.spilling import SPILL_FOLDER
from solvent.ml.workers.resources.task_folders import (
    delete_files,
    delete_task_folder,
    list_task_folders,
    list_used_downloads,
    read_end_time,
)
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import workers
from solvent.runtime.pallets.blobs import Item
from solvent.runtime.pallets.tasks import TaskSpec, compute_footprint
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.plan import StepPrograms

GIB = 1024**3
PROGRAM_BYTES = GIB
"""What the worker itself may take besides its tasks: Python, NumPy, the stacks of its threads."""
OVERHEAD_BYTES = PROGRAM_BYTES // 2
"""The part of that which all tasks together may take beyond their footprints."""
BLOBS = "blobs"
"""The folder of downloads, beside one folder for each task."""
SPILLED = "spilled"
"""The file in a task's folder by which a restarted worker knows that it was spilled."""


class TaskRefused(SolventError):
    """The task's inputs are not what its spec promises, or it does not fit this worker."""


class CannotRun(TaskRefused):
    """This worker cannot run a task, however long it waits."""


class TooSlow(CannotRun):
    """A task's recomputation or disputes take longer than the chain assumes."""


class NoRoom(TaskRefused):
    """A task needs more bytes of a resource than the limit leaves after the other ``tasks``."""

    def __init__(self, what: str, wanted: int, taken: int, limit: int, tasks: int, cause: str = "") -> None:
        others = ""
        if taken:
            noun = "task" if tasks == 1 else "tasks"
            others = f", of which {tasks} other {noun} may take {_mib(taken)}"
        cause = cause or f"--max-{what}"
        super().__init__(f"it may need {_mib(wanted)} of {what}; the limit is {_mib(limit)} ({cause}){others}")
        self.is_lasting = wanted > limit
        """Whether it would not fit alone either."""


@dataclass(frozen=True)
class Limits:
    """Bytes that all tasks of a worker may take together."""

    memory: int
    disk: int


UNLIKELY_REACHED = Limits(memory=64 * GIB, disk=1024 * GIB)
"""The limits of a program that sets none. They are not declared on chain."""


@dataclass(frozen=True)
class Need:
    """The most that one task takes, in bytes, and the blobs of it that are kept on disk."""

    memory: int
    disk: int
    blobs: tuple[bytes, ...] = ()
    states: int = 0
    """The part of ``disk`` that is for the checkpoints which an auditor keeps."""
    stake: int = 0
    """What the worker can lose by the task, in units."""
    overhead: int = 0
    """Memory that disputes may take beyond ``memory`` (`solvent.ml.dispute.costs`)."""
    unified: int = 0
    """The host's memory that an integrated GPU holds for it, beyond ``memory``."""

    def spilled(self) -> Need:
        """Return the need with its memory on disk."""
        return replace(self, memory=0, disk=self.disk + self.memory)


def compute_need(
    spec: TaskSpec,
    programs: Sequence[StepPrograms | CheckedProgram],
    trains: bool = False,
    start: Sequence[Item] = (),
    recompute: bool = False,
) -> Need:
    """Return a task's maximum needs, from the footprint that the chain's draws use (`tasks.compute_footprint`)."""
    role = workers.SOLVER if trains else workers.VERIFIER
    footprint = compute_footprint(spec, programs, start, recompute).of(role)
    blobs = (spec.data_blob, spec.scalars_blob, *(item.root for item in start))
    return Need(footprint.memory, footprint.disk, blobs)


def _sum_memory(needs: Collection[Need]) -> int:
    """Return the bytes that tasks take of the memory limit together. Their overheads use `OVERHEAD_BYTES` first."""
    overhead = sum(need.overhead for need in needs)
    return sum(need.memory + need.unified for need in needs) + max(overhead - OVERHEAD_BYTES, 0)


def default_memory() -> int:
    """Return the memory limit of a worker that is given none: three quarters of what its process may use."""
    return total_memory() // 4 * 3


def usable_disk(folder: Path, limit: int) -> int:
    """Return the ``limit``, or the space for a worker's folder if that is less. That is rounded down by up to a
    quarter, or it would change at every start, and declaring it costs a fee."""
    available = max(measure_spare_disk(folder) + Reservations(folder, Limits(0, limit)).used_disk(), 0)
    if available >= limit:
        return limit
    dropped_bits = max(available.bit_length() - 3, 0)  # keep the three leading bits
    return available >> dropped_bits << dropped_bits


@dataclass
class Reservations:
    """The reservations of one worker, and its folder on the disk. Mutable; any thread may use it."""

    folder: Path
    limits: Limits
    held: set[bytes] = field(default_factory=set)
    """Tasks whose files must stay, whether or not anything is reserved for them."""
    unload: Callable[[bytes], bool] = lambda task: False
    """Frees a task's arrays, unless a dispute needs them, and returns whether it did."""
    pooled_memory: int = 0
    """The memory of all machines of a cluster together. The limit is then that of one task."""
    _working: set[bytes] = field(default_factory=set)
    _needs: dict[bytes, Need] = field(default_factory=dict)
    _lock: threading.Condition = field(default_factory=threading.Condition)
    may_return: Callable[[bytes], bool] = lambda task: False
    """Returns whether a task that is no longer held would be held again if another fork won."""
    irreplaceable: Mapping[bytes, int] = field(default_factory=dict)
    """Task -> the bytes of disk that stay reserved for it, with its files, even while it is not held."""
    _borrowed: int = 0

    def hold(self, task_ids: Collection[bytes]) -> None:
        """Keep the reservations of these tasks, and release all others."""
        with self._lock:
            self.held = set(task_ids)
            self._needs = {task_id: need for task_id, need in self._needs.items() if task_id in self.held}
            self._lock.notify_all()

    def admit(self, task_id: bytes, need: Need, is_taken: bool = False) -> None:
        """Reserve what a task needs, freeing disk space if necessary. Raises `TaskRefused`.

        A task that ``is_taken`` already is always admitted: dropping it would cost the worker its bond.
        """
        with self._lock:
            if task_id in self._needs:
                return
            if self._is_spilled(task_id):
                need = need.spilled()
            if is_taken:
                with suppress(NoRoom):  # an empty folder does not show which tasks were spilled
                    self._spill_for(need)
            else:
                self._spill_for(need)
                self._require_memory(task_id, need)
                self._make_room(need, task_id)
            self._needs[task_id] = need
            self.held.add(task_id)

    def reserve_overhead(self, task_id: bytes, overhead: int, is_taken: bool = False) -> None:
        """Reserve memory beyond an admitted task's footprint, out of `OVERHEAD_BYTES` first.

        Raises `NoRoom`, unless the job ``is_taken`` already.
        """
        with self._lock:
            need = self._needs.get(task_id)
            if need is None:
                return
            enlarged = replace(need, overhead=overhead)
            if not is_taken:
                self._require_memory(task_id, enlarged)
            self._needs[task_id] = enlarged

    def _require_memory(self, task_id: bytes, need: Need) -> None:
        """Raise `NoRoom` unless a task's memory and overhead fit beside those of the other tasks."""
        others = [other for other_id, other in self._needs.items() if other_id != task_id]
        wanted = _sum_memory([need])
        taken = _sum_memory([need, *others]) - wanted
        limit = self._total_memory if wanted <= self.limits.memory else self.limits.memory
        if taken + wanted > limit:
            raise NoRoom("memory", wanted, taken, limit, len(others))

    def reserve_unified(self, task_id: bytes, size: int) -> None:
        """Count a task's ``size`` bytes on an integrated GPU against the memory limit. Raises `NoRoom`."""
        with self._lock:
            need = self._needs.get(task_id)
            if need is None:
                return
            enlarged = replace(need, unified=size)
            if size:
                self._require_memory(task_id, enlarged)
            self._needs[task_id] = enlarged

    def borrow(self, size: int) -> bool:
        """Take memory that no task has reserved, and return whether there was enough. A spilled task gets none.

        It keeps no task from being admitted, so the borrower must `give_back` as soon as it `is_overdrawn`.
        """
        with self._lock:
            if SPILL_FOLDER.get() is not None or size > self._count_unused():
                return False
            # Other programs may have taken what the limit allows. On a cluster, Dask knows the machines' memory.
            if not self.pooled_memory and self._borrowed + size > available_memory():
                return False
            self._borrowed += size
            return True

    def give_back(self, size: int) -> None:
        """Return what `borrow` has given."""
        with self._lock:
            self._borrowed -= size
            self._lock.notify_all()

    def wait_for_borrowers(self) -> None:
        """Wait until no reserved memory is borrowed. A borrower finishes its step first."""
        with self._lock:
            self._lock.wait_for(lambda: not (self._borrowed and self.is_overdrawn))

    @property
    def is_overdrawn(self) -> bool:
        """Whether tasks have reserved memory that is borrowed."""
        return self._count_unused() < 0

    def _count_unused(self) -> int:
        with self._lock:
            return self._total_memory - self.reserved_memory() - self._borrowed

    @contextmanager
    def working(self, task_id: bytes) -> Iterator[None]:
        """Run a task's job. It is not spilled meanwhile; if it was before, its arrays are allocated on disk."""
        with self._lock:
            self._working.add(task_id)
            token = SPILL_FOLDER.set(self.folder / task_id.hex() if self._is_spilled(task_id) else None)
        try:
            yield
        finally:
            SPILL_FOLDER.reset(token)
            self._working.discard(task_id)

    @property
    def _total_memory(self) -> int:
        return max(self.limits.memory, self.pooled_memory)

    def _is_spilled(self, task_id: bytes) -> bool:
        return (self.folder / task_id.hex() / SPILLED).exists()

    def _spill_for(self, need: Need) -> None:
        """Spill idle tasks, the cheapest first, until ``need`` fits. Together they must stake less than it does."""
        idle = [
            (reserved.stake, task_id)
            for task_id, reserved in self._needs.items()
            if reserved.memory and task_id not in self._working
        ]
        stake_left = need.stake if _sum_memory([need]) <= self.limits.memory else 0
        for stake, task_id in sorted(idle):
            if stake >= stake_left or _sum_memory([need, *self._needs.values()]) <= self._total_memory:
                return
            self._make_room(replace(need, disk=need.disk + self._needs[task_id].memory))
            if self.unload(task_id):
                write_atomically(self.folder / task_id.hex() / SPILLED, b"")
                self._needs[task_id] = self._needs[task_id].spilled()
                stake_left -= stake

    def keep(self, task_id: bytes, states: int, is_taken: bool = False) -> None:
        """Reserve at least ``states`` bytes of disk for the checkpoints that an auditor keeps of an admitted task.

        Raises `NoRoom`, unless the job ``is_taken`` already.
        """
        with self._lock:
            need = self._needs.get(task_id)
            if need is None or states <= need.states:
                return
            enlarged = replace(need, disk=need.disk + states - need.states, states=states)
            if not is_taken:
                if enlarged.disk > self.limits.disk:
                    raise NoRoom("disk", enlarged.disk, 0, self.limits.disk, 0)
                self._make_room(Need(0, states - need.states))
            self._needs[task_id] = enlarged

    def reserved_memory(self) -> int:
        """Return the bytes of memory that are reserved for the current tasks."""
        with self._lock:
            return _sum_memory(self._needs.values())

    def used_disk(self) -> int:
        """Return the bytes of the files on disk."""
        return sum(_size(path) for path in self._entries())

    def delete_unused(self, task_id: bytes | None, roots: Collection[bytes]) -> int:
        """Delete those downloads that no task keeps, and return the bytes freed. The task ``task_id`` has ended."""
        with self._lock:  # a task that is admitted later finds them gone, and downloads them
            used = list_used_downloads(list_task_folders(self.folder))
            if used is None:
                return 0
            for other_id, need in self._needs.items():
                if other_id != task_id:
                    used.update(root.hex() for root in need.blobs)
            return delete_files(self.folder / BLOBS / root.hex() for root in roots if root.hex() not in used)

    def _entries(self) -> Iterator[Path]:
        """List every download and every task's folder."""
        if not self.folder.exists():
            return
        for path in self.folder.iterdir():
            if path.name == BLOBS:
                yield from path.iterdir()
            elif len(path.name) == 64:
                yield path

    def _make_room(self, need: Need, owner: bytes = b"") -> None:
        """Delete the files of tasks that are over, the oldest first, and then those of other tasks without a stake,
        until the reservations fit. The files that its ``owner`` has already are part of the ``need``."""
        disk_by_task = {**self.irreplaceable, **{task_id: other.disk for task_id, other in self._needs.items()}}
        disk_by_task.pop(owner, None)
        reserved = sum(disk_by_task.values())
        kept = {root.hex() for reservation in (need, *self._needs.values()) for root in reservation.blobs}
        for task_id in self.irreplaceable:
            kept.update(list_used_downloads([self.folder / task_id.hex()]) or ())
        counted = {task_id.hex() for task_id in (*disk_by_task, owner)}
        unreserved = {task_id.hex() for task_id in self.held} - counted
        task_count = len(self.held.union(disk_by_task))
        idle: list[tuple[float, Path, int]] = []
        for path in self._entries():
            if path.name in unreserved:
                reserved += _size(path)
            elif path.name not in counted and path.name not in kept:
                with suppress(FileNotFoundError):  # its time was over
                    idle.append((path.stat().st_mtime, path, _size(path)))
        # Other programs may have filled the disk since the limit was chosen.
        self.folder.mkdir(parents=True, exist_ok=True)
        limit = min(self.limits.disk, max(measure_spare_disk(self.folder) + self.used_disk(), 0))
        cause = "" if limit == self.limits.disk else f"the space that is left on the disk of {self.folder}"
        if reserved + need.disk > limit:
            raise NoRoom("disk", need.disk, reserved, limit, task_count, cause)
        excess = reserved + need.disk + sum(size for _, _, size in idle) - limit
        if excess <= 0:
            return
        open_folders = [folder for folder in list_task_folders(self.folder) if read_end_time(folder) is None]
        of_open_tasks = {folder.name for folder in open_folders} | (list_used_downloads(open_folders) or set())
        at_stake = self._list_at_stake()
        reserved += sum(size for _, path, size in idle if path.name in at_stake)
        if reserved + need.disk > limit:
            raise NoRoom("disk", need.disk, reserved, limit, task_count, cause)
        for _, path, size in sorted(idle, key=lambda entry: (entry[1].name in of_open_tasks, entry)):
            if excess > 0 and path.name not in at_stake:
                _delete(path)
                excess -= size

    def _list_at_stake(self) -> set[str]:
        """Return the names of the folders and known downloads of tasks that are held, or may return."""
        names: set[str] = set()
        for folder in list_task_folders(self.folder):
            task_id = bytes.fromhex(folder.name)
            if task_id in self.held or (read_end_time(folder) is None and self.may_return(task_id)):
                names.add(folder.name)
                names.update(list_used_downloads([folder]) or ())
        return names


def _delete(path: Path) -> None:
    if path.is_dir():
        delete_task_folder(path)
    else:
        path.unlink(missing_ok=True)


def _size(path: Path) -> int:
    try:
        if not path.is_dir():
            return path.stat().st_size
        return sum(file.stat().st_size for file in path.iterdir())
    except FileNotFoundError:
        return 0  # a temporary file that was renamed meanwhile


def _mib(count: int) -> str:
    return f"{count / 2**20:.1f} MiB"


def hold_memory(limit: int) -> None:
    """Have the system refuse this process more than the limit and `PROGRAM_BYTES`: a task that needs more than it was
    counted with fails with ``MemoryError``, instead of making the machine swap or stop others."""
    if sys.platform != "linux":  # macOS counts reserved addresses too, and refuses a limit below them
        return
    import resource

    _, hard_limit = resource.getrlimit(resource.RLIMIT_DATA)
    soft_limit = limit + PROGRAM_BYTES
    if hard_limit >= 0:  # negative means unlimited
        soft_limit = min(soft_limit, hard_limit)
    resource.setrlimit(resource.RLIMIT_DATA, (soft_limit, hard_limit))

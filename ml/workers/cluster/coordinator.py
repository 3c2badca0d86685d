"""The worker's side of a cluster: it submits computations to Dask, and follows the machines that come and go.

Training is one Dask task for each segment, from checkpoint to checkpoint, so checkpoints, heartbeats and the proof are
handled as without a cluster. Dask chooses the machine, and runs a task again if its machine dies. What the cluster
cannot compute is computed in the worker's own process, since deadlines keep running.
"""

from __future__ import annotations

import inspect
import math
import threading
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from concurrent.futures import CancelledError
from contextlib import contextmanager, suppress
from typing import Any, NamedTuple, TypeVar, cast
from uuid import uuid4
from weakref import WeakKeyDictionary

import numpy as np
from distributed import KilledWorker, get_worker

from solvent.ml.training.cancellation import cancelling_if, is_cancelled, stop_if_cancelled
from solvent.ml.training.replay import Runner, StepRunner
from solvent.ml.workers.cluster.connection import CONNECT_SECONDS, ClusterFailed, connect, describe, read_settings
from solvent.ml.workers.cluster.machine import GPU, GPU_MEMORY, MEMORY, PLAYERS, Resident, Setup, prepare
from solvent.ml.workers.cluster.messages import Message, Unpacker, pack
from solvent.ml.workers.cluster.segments import SegmentRunner
from solvent.ml.workers.cluster.storage import Storage, StorageFailed
from solvent.ml.workers.resources.compute import CPU, Allocation, Compute, Executors, NoGpuMemory, Supply
from solvent.ml.workers.resources.gpus import measure_reservation
from solvent.ml.workers.resources.tolerant_runner import TolerantRunner
from solvent.ml.workers.telemetry.event_log import EventLog
from solvent.runtime.errors import SolventError
from solvent.version import VERSION

T = TypeVar("T")
LOOK_SECONDS = 1.0
RETEST_SECONDS = 60.0
"""When an unfit machine is tested again."""
CLEANING_SECONDS = 60.0
"""How often the storage is cleaned while the worker's tasks stay the same. A machine may still write for one that has
ended."""
SILENCE_SECONDS = 60.0
"""How long a connected scheduler may not answer before its machines count as gone. It may only be busy."""
GRACE_SECONDS = 30.0
"""How long a computation waits for a machine that fits it, from the change of the cluster that left it without one."""
MAX_INTERRUPTIONS = 3
"""How often one computation may lose its machine or its scheduler before its task leaves the cluster. Dask's own limit
counts for each submission, so it is never reached if the only machine that fits dies and returns."""


class ComputationAbandoned(ClusterFailed):
    """A computation has lost its machine so often that it is probably the cause."""


class Machine(NamedTuple):
    """A Dask worker that has passed its test: its threads, its Dask resources, and its operations per second."""

    slots: int
    resources: dict[str, float]
    speed: float
    tested_at: float = 0.0
    """Tells a machine from an earlier one at the same address."""


class Cluster(Compute):
    """The machines of the Dask scheduler at ``address``. Mutable: while it is `running`, a thread follows them.

    ``storage`` is for this worker alone. Raises `ClusterFailed` if the address or Dask's TLS settings are unusable.
    """

    def __init__(self, address: str, storage: Storage, log: EventLog, device: str = CPU, threads: int = 1) -> None:
        super().__init__(device)
        read_settings(address)
        self.address = address
        self.storage = storage
        self.log = log
        self.setup = Setup(VERSION, device, threads)
        self.mark = f"solvent-tested-{uuid4().hex[:12]}"
        """The Dask resource of the machines that have passed this worker's test."""
        self.is_storage_failing = False
        self.machines: dict[str, Machine] = {}
        self.changed_at = time.monotonic()
        self._answered_at = self.changed_at
        self.client: Any = None
        self._fit: dict[str, tuple[float, float]] = {}
        """Machine -> its speed in the test that it passed, and when."""
        self._unfit: dict[str, tuple[str, float]] = {}
        """Machine -> why it failed its test, and when."""
        self._trouble = ""
        self._held: frozenset[bytes] | None = None
        """The worker's tasks. None until its first turn, and nothing is deleted before then."""
        self._cleaning_due_at = -math.inf
        self._stop = threading.Event()

    @property
    def supply(self) -> Supply:
        machines = list(self.machines.values())
        if not machines:
            return Supply(pause=self._trouble or f"the cluster at {self.address} has no usable machine")
        memory = [int(machine.resources[MEMORY]) for machine in machines]
        slots = sum(machine.slots for machine in machines)
        speed = min(machine.speed for machine in machines)
        return Supply(len(machines), slots, speed, max(memory), sum(memory), self._trouble)

    def hold(self, task_ids: Collection[bytes]) -> None:
        super().hold(task_ids)
        held = frozenset(task_ids)
        if held != self._held:  # compared here, since a task may begin and end between two looks
            self._held = held
            self._cleaning_due_at = -math.inf

    def allocate(self, task_id: bytes) -> Allocation:
        return RemoteAllocation(self, task_id)

    @contextmanager
    def running(self) -> Iterator[None]:
        """Connect, and follow the cluster until the block ends."""
        self.look()
        thread = threading.Thread(target=self._follow, name="cluster", daemon=True)
        thread.start()
        try:
            yield
        finally:
            self._stop.set()
            thread.join(CONNECT_SECONDS)
            if self.client is not None:
                self.client.close()

    @property
    def is_stopped(self) -> bool:
        return self._stop.is_set()

    @property
    def is_connected(self) -> bool:
        return self.client is not None and self.client.status == "running"

    def _follow(self) -> None:
        while not self._stop.wait(LOOK_SECONDS):
            self.look()

    def look(self) -> None:
        """Update the machines, test the new ones, and delete the tensors of tasks that have ended."""
        machines = self.machines
        trouble = ""
        is_storage = False
        try:
            machines = self._survey()
            for address in sorted(self.machines.keys() - machines.keys()):
                self.log.warn("machine_lost", machine=address)
            self._answered_at = time.monotonic()
            self._clean()
        except StorageFailed as error:
            trouble = str(error)
            is_storage = True
        except Exception as error:  # Dask passes on the errors of its transports, and those of other processes
            if machines and self.is_connected and time.monotonic() < self._answered_at + SILENCE_SECONDS:
                return
            machines = {}
            trouble = f"cannot use the Dask scheduler at {self.address}: {describe(error)}"
        self.is_storage_failing = is_storage
        if (machines, trouble) != (self.machines, self._trouble):
            if machines != self.machines:
                self.changed_at = time.monotonic()
                self.log.event("cluster_changed", machines=len(machines))
            self.machines = machines
            self._trouble = trouble
            self.changed()

    def _survey(self) -> dict[str, Machine]:
        if self.client is None or self.client.status == "closed":
            self.client = connect(self.address, VERSION)
        workers = self._list_workers()
        now = time.monotonic()
        self._fit = {address: passed for address, passed in self._fit.items() if self._resources_of(workers, address)}
        self._unfit = {address: failure for address, failure in self._unfit.items() if address in workers}
        untested = workers.keys() - self._fit.keys()
        due = [address for address in untested if self._may_test(address, now)]
        if due:
            self._test(due)
            workers = self._list_workers()
        machines = {}
        for address, (speed, tested_at) in self._fit.items():
            resources = self._resources_of(workers, address)
            if resources and not _is_stuck(workers[address]):
                machines[address] = Machine(workers[address]["nthreads"], resources, speed, tested_at)
        return machines

    def _may_test(self, address: str, now: float) -> bool:
        """Return whether a machine is new, or has failed its test long enough ago."""
        if address not in self._unfit:
            return True
        _, failed_at = self._unfit[address]
        return now > failed_at + RETEST_SECONDS

    def _resources_of(self, workers: dict[str, Any], address: str) -> dict[str, float]:
        """Return the resources that this worker asks for; none unless the machine has passed its test."""
        resources = workers.get(address, {}).get("resources") or {}
        if self.mark not in resources:
            return {}
        return {name: resources[name] for name in (self.mark, MEMORY, GPU, GPU_MEMORY) if name in resources}

    def _list_workers(self) -> dict[str, Any]:
        if not self.is_connected:
            raise ClusterFailed("the connection was lost")
        identity = self.client.sync(self.client.scheduler.identity, n_workers=-1, callback_timeout=CONNECT_SECONDS)
        return dict(identity["workers"])

    def _test(self, addresses: list[str]) -> None:
        probes = self.storage / "probes"
        probe = probes.put(np.frombuffer(uuid4().bytes, np.uint8))
        results = self.client.run(
            prepare, self.setup, probes.url, probe, self.mark, workers=addresses, on_error="return"
        )
        probes.delete()
        for address, result in results.items():
            if isinstance(result, float):
                self._fit[address] = result, time.monotonic()
                continue
            reason = describe(result).replace(probe.root.hex(), "...")
            last_reason, _ = self._unfit.get(address, ("", 0.0))
            if reason != last_reason:
                self.log.warn("machine_unusable", machine=address, reason=reason)
            self._unfit[address] = reason, time.monotonic()

    def _clean(self) -> None:
        now = time.monotonic()
        if self._held is not None and (now >= self._cleaning_due_at or self._trouble):
            self._cleaning_due_at = now + CLEANING_SECONDS  # first, since `hold` may bring it forward meanwhile
            for task_id in self.storage.list_tasks() - self._held - set(self._allocations):
                (self.storage / task_id.hex()).delete()


def _is_stuck(worker: dict[str, Any]) -> bool:
    """Return whether Dask has paused a worker for its memory use, and no running computation will free any."""
    return worker["status"] == "paused" and not worker["metrics"].get("task_counts", {}).get("executing")


def _call_resident(resident: Resident, function: Callable[..., object], arguments: Message) -> tuple[Message, str]:
    """Make a call on a machine. A replay stops once its future is released; Dask itself would let it finish."""
    dask_worker = get_worker()
    task = dask_worker.state.tasks[dask_worker.get_current_task()]
    with cancelling_if(lambda: task.state == "cancelled"):
        return resident.call(function, arguments)


class RemoteAllocation(Allocation):
    """A task whose computations run on a cluster. What stays in this process uses the CPU. Mutable."""

    def __init__(self, cluster: Cluster, task_id: bytes) -> None:
        super().__init__()
        self._cluster = cluster
        self._task = task_id
        self._storage = cluster.storage / task_id.hex()
        self._residents = WeakKeyDictionary[object, tuple[dict[str, float], Any]]()
        """Runner, meter or player -> the resources that were asked for it, and the future of its `Resident`."""
        self._gpu_memory = 0
        self._complaint = ""
        self._is_abandoned = False
        """Whether the task stays in this process, since each of its segments might kill more machines."""
        self._computing_locally = threading.Lock()
        """This process has memory for one of the task's computations, however many the cluster has failed at."""

    def count_slots(self, threads: int) -> int:
        resources = self._choose_resources()
        if resources is None or self._is_abandoned or self._complaint:
            return 1
        machines = self._cluster.machines.values()
        return sum(
            min(int(machine.resources.get(name, 0) // amount) for name, amount in resources.items())
            for machine in machines
        )

    def reserve(self, executors: Executors) -> None:
        """Check that some GPU is large enough. Dask sets its memory aside for each computation."""
        if self._cluster.device != CPU:
            self._gpu_memory = measure_reservation(executors)
            if not self._list_machines({GPU_MEMORY: self._gpu_memory}):
                raise NoGpuMemory(f"no GPU of the cluster has {self._gpu_memory:,} bytes free", is_lasting=True)

    def wrap(self, runner: Runner, checkpoints: Sequence[int]) -> Runner:
        return SegmentRunner(self, cast(StepRunner | TolerantRunner, runner), checkpoints)

    def run(self, function: Callable[..., T], *arguments: Any) -> T:
        if self._is_abandoned:
            return self._run_locally(function, *arguments)
        if inspect.ismethod(function):
            arguments = (function.__self__, *arguments)
            function = function.__func__
        try:
            message, failure = self._submit(function, arguments[0], pack(arguments[1:], self._storage))
            result: T = Unpacker(message, self._storage, self).load()
        except Exception as error:  # a machine may fail in any way, and an error of the task itself recurs here
            if isinstance(error, SolventError) and not isinstance(error, ClusterFailed | StorageFailed):
                raise
            self._is_abandoned |= isinstance(error, ComputationAbandoned | KilledWorker)
            self._residents.clear()
            self._storage = self._cluster.storage / self._task.hex()  # what it remembers may be gone
            if self._complaint != describe(error):
                self._cluster.log.warn("computing_locally", task=self._task.hex(), reason=describe(error))
            self._complaint = describe(error)
            return self._run_locally(function, *arguments)
        if failure and not self.failure:
            self.failure = failure
            self._cluster.log.warn("gpu_failed", task=self._task.hex(), error=failure)
        self._complaint = ""
        return result

    def _run_locally(self, function: Callable[..., T], *arguments: Any) -> T:
        while not self._computing_locally.acquire(timeout=LOOK_SECONDS):
            stop_if_cancelled()
        try:
            stop_if_cancelled()
            return super().run(function, *arguments)
        finally:
            self._computing_locally.release()

    def _submit(self, function: Callable[..., object], subject: object, arguments: Message) -> tuple[Message, str]:
        """Wait for a call's result. It is submitted again if the scheduler forgets it, or its machines are gone."""
        cluster = self._cluster
        name = f"{function.__name__}-{self._task.hex()[:8]}"
        for _ in range(MAX_INTERRUPTIONS):
            dask, resources = self._wait_for_machine()
            machines = self._list_machines(resources)
            priority = 1 if isinstance(subject, PLAYERS) else 0  # a dispute's clock is running
            options = {"resources": resources, "priority": priority, "pure": False}
            asked, resident = self._residents.get(subject, (None, None))
            # One that was lost with the last machine would never be scheduled again, for the reason given below.
            if resident is None or asked != resources or resident.client is not dask or resident.status != "finished":
                message = pack(subject, self._storage)
                resident = dask.submit(Resident, cluster.setup, self._task, self._storage.url, message, **options)
                self._residents[subject] = resources, resident
            future = dask.submit(_call_resident, resident, function, arguments, key=f"{name}-{uuid4().hex}", **options)
            done = threading.Event()
            future.add_done_callback(lambda _, done=done: done.set())
            with suppress(CancelledError):
                while self._choose_resources() == resources and not cluster.is_stopped and not is_cancelled():
                    with suppress(TimeoutError):
                        if done.wait(LOOK_SECONDS):
                            return cast(tuple[Message, str], future.result(SILENCE_SECONDS))
                    # Dask never schedules a computation that was left without a machine on one that declares its
                    # resources later. That can happen between two surveys, so that the cluster never looks empty.
                    earlier_machines = machines
                    machines = self._list_machines(resources)
                    if machines.isdisjoint(earlier_machines):
                        break
            future.release()  # the callback would keep it, and Dask might still run it
            self._residents.pop(subject, None)
            stop_if_cancelled()
            if cluster.is_stopped:
                raise SolventError("the worker is stopping")
        raise ComputationAbandoned(
            f"a computation lost its machine or the scheduler {MAX_INTERRUPTIONS} times; check the machines' logs, and "
            "their --memory-limit"
        )

    def _wait_for_machine(self) -> tuple[Any, dict[str, float]]:
        """Return Dask's client and the resources to ask for. Raises `ClusterFailed` after `GRACE_SECONDS`."""
        cluster = self._cluster
        deadline = math.inf
        while not cluster.is_stopped:
            stop_if_cancelled()
            dask = cluster.client
            resources = self._choose_resources()
            if resources is not None and dask.status == "running":
                return dask, resources
            # While `look` has not seen a lost connection, the machines are listed and the grace has not begun.
            if resources is None:
                # Machines that come and go without fitting must not prolong it.
                deadline = min(deadline, cluster.changed_at + GRACE_SECONDS)
                if time.monotonic() > deadline:
                    raise ClusterFailed(cluster.supply.pause or f"no machine with {self.memory:,} bytes is connected")
            time.sleep(LOOK_SECONDS)
        raise SolventError("the worker is stopping")

    def _choose_resources(self) -> dict[str, float] | None:
        """Return the Dask resources that a computation asks for; None if no machine has them."""
        on_cpu = {self._cluster.mark: 1.0, MEMORY: float(max(self.memory, 1))}
        if self._cluster.device != CPU:
            on_gpu = on_cpu | {GPU: 1, GPU_MEMORY: max(self._gpu_memory, 1)}
            if self._list_machines(on_gpu):
                return on_gpu
        return on_cpu if self._list_machines(on_cpu) else None

    def _list_machines(self, wanted: dict[str, float]) -> set[tuple[str, float]]:
        """Return the address and `Machine.tested_at` of each machine that has these resources."""
        return {
            (address, machine.tested_at)
            for address, machine in self._cluster.machines.items()
            if all(machine.resources.get(name, 0) >= amount for name, amount in wanted.items())
        }

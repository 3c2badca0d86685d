"""What runs on the machines of a cluster. Each Dask worker process counts as one machine."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from dataclasses import dataclass
from functools import cache, partial
from typing import Any, NamedTuple

from solvent.machine.resources import count_cores, total_memory
from solvent.ml.dispute import Challenger, Defender
from solvent.ml.exact.devices import open_backend
from solvent.ml.exact.speed import measure_speed
from solvent.ml.training.checkpoints.partial_checkpoints import Elsewhere
from solvent.ml.training.large_arrays import MAPPED_PAGES_COUNT
from solvent.ml.workers.audit.players import suspend
from solvent.ml.workers.cluster.gradient_host import release_idle_runners
from solvent.ml.workers.cluster.messages import Message, Unpacker, pack
from solvent.ml.workers.cluster.storage import Storage, StorageFailed
from solvent.ml.workers.resources.compute import Compute
from solvent.ml.workers.resources.gpus import Gpus, open_compute
from solvent.ml.workers.resources.tolerant_runner import TolerantRunner
from solvent.ml.workers.telemetry.event_log import EventLog
from solvent.runtime.errors import SolventError
from solvent.version import VERSION

MEMORY = "solvent-memory"
"""The Dask resource for bytes of memory. A machine gets it when it has passed `prepare`."""
GPU = "solvent-gpu"
"""The Dask resource that lets a machine with a GPU run one computation at a time."""
GPU_MEMORY = "solvent-gpu-memory"
"""The Dask resource for the bytes of GPU memory that were free at the machine's test."""
PLAYERS = (Defender, Challenger)


class MachineUnfit(SolventError):
    """A machine of the cluster cannot work for this worker."""


class Setup(NamedTuple):
    """What a worker expects of its machines: its own release, a device, and the kernels' threads in each job.

    It is pickled by its name, which must stay: a machine with another release has to read it to report the mismatch.
    """

    release: str
    device: str
    threads: int


async def prepare(setup: Setup, url: str, probe: Elsewhere, mark: str, dask_worker: Any) -> float | str:
    """Test this machine and declare its resources. Return its operations per second, or why it is unfit.

    :param probe: a tensor that the worker has put into the shared storage at ``url``.
    :param mark: a resource that all of this worker's computations ask for. Workers that share a cluster differ in
        release, device and storage, so passing the test of one must not bring the work of another.
    """
    try:
        speed, resources = await asyncio.to_thread(_test, setup, url, probe)
    except SolventError as error:
        return str(error)
    MAPPED_PAGES_COUNT.set()
    # Dask starts to evict at 70 % of its limit.
    resources[MEMORY] = (dask_worker.memory_manager.memory_limit or total_memory()) * 2 // 3
    resources[mark] = dask_worker.state.nthreads
    missing = {name: value for name, value in resources.items() if name not in dask_worker.state.total_resources}
    if missing:
        await dask_worker.set_resources(**missing)
    if GPU in resources:
        _open(setup.device).changed = partial(_restart_if_lost, _open(setup.device), dask_worker)
    return speed


def _restart_if_lost(compute: Compute, dask_worker: Any) -> None:
    """Hand this machine's work to others if its GPU is lost, and have its nanny start a new process."""
    if compute.supply.pause:
        dask_worker.loop.add_callback(dask_worker.close_gracefully, restart=True, reason="solvent-gpu-lost")


@cache
def _open(device: str) -> Compute:
    return open_compute(device, EventLog("machine"))


def require_release(release: str) -> None:
    """Raise `MachineUnfit` unless this process runs the worker's release."""
    if release != VERSION:
        raise MachineUnfit(f"it runs Solvent {VERSION}, and the worker {release}: install the same")


def _test(setup: Setup, url: str, probe: Elsewhere) -> tuple[float, dict[str, int]]:
    require_release(setup.release)
    storage = Storage(url)
    try:
        storage.put(~storage.get(probe))
    except StorageFailed as error:
        if "://" in url:
            needed = "AWS's variables for the same bucket"
        else:
            needed = "the same folder, writable, at the same path"
        raise MachineUnfit(f"it needs {needed} ({error})") from None
    compute = _open(setup.device)
    if not isinstance(compute, Gpus):
        return _measure(setup), {}
    if not compute.backends:
        raise MachineUnfit(compute.loss)
    return _measure(setup), {GPU: 1, GPU_MEMORY: compute.backends[setup.device].device.memory().free}


@cache
def _measure(setup: Setup) -> float:
    """Run the self-test of the kernels, and measure their speed."""
    return measure_speed(open_backend(setup.device, min(setup.threads, count_cores())))


@dataclass(eq=False)
class Resident:
    """A runner, meter or dispute player in Dask's memory. Mutable: it is unpacked at its first call on a machine.

    Calls depend on it, so Dask prefers the machine that has it, and a dispute's replay serves all its moves. If Dask
    moves or spills it, only the message goes along.
    """

    setup: Setup
    task: bytes
    url: str
    message: Message

    def __post_init__(self) -> None:
        self._lock = threading.Lock()
        self._unpacker: Unpacker | None = None

    def __reduce__(self) -> tuple[Any, ...]:
        return Resident, (self.setup, self.task, self.url, self.message)

    def call(self, function: Callable[..., object], arguments: Message) -> tuple[Message, str]:
        """Return the packed result of ``function(subject, *arguments)``, and why it left the GPU, if it did."""
        release_idle_runners()
        with self._lock:
            unpacker = self._unpack()
            unpacked_arguments = Unpacker(arguments, self._storage, self._allocation).load()
            try:
                # While the result is kept, the next segment need not read its start from the storage.
                self._result = self._allocation.run(function, self._subject, *unpacked_arguments)
            finally:
                # Dask counts memory only while a task runs.
                if function is suspend or not isinstance(self._subject, PLAYERS):
                    for executor in list(unpacker.executors):
                        executor.release()
                    if isinstance(self._subject, TolerantRunner):
                        self._subject.release()
            return pack(self._result, self._storage, freezes=True), self._allocation.failure

    def _unpack(self) -> Unpacker:
        if self._unpacker is None:
            self._storage = Storage(self.url)
            self._allocation = _open(self.setup.device).allocate(self.task)
            unpacker = Unpacker(self.message, self._storage, self._allocation, min(self.setup.threads, count_cores()))
            self._subject = unpacker.load()
            self._unpacker = unpacker
        return self._unpacker

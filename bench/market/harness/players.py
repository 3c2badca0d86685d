"""A shipped worker on a `MemoryChain`: its connection, when it takes a turn, and how it can be made to deviate.

A player decides on the state of the last block, and its calls go into the open one, where others may have come first.
After a call it reads the open block, as a real worker reads the block that included its call. It then sleeps until
something changes that it has read.
"""

from __future__ import annotations

import io
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass, replace
from functools import partial
from math import inf
from pathlib import Path
from typing import Any

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.chain import NEVER, POOL, MemoryChain
from solvent.bench.market.harness.connection import Connection
from solvent.bench.market.harness.holder import LYING
from solvent.bench.market.harness.market import HOLDER, InlineJobs
from solvent.bench.market.harness.slow_jobs import SlowJobs
from solvent.bench.market.harness.storage import Recorder
from solvent.client import NO_KEY, Outcome, SubmissionRefused
from solvent.errors import WouldFail
from solvent.extrinsics.balance_checks import Reader
from solvent.ml.adversaries.cheats import Forger, train_segment
from solvent.ml.adversaries.silence import KeptSilent
from solvent.ml.adversaries.solvers import SolverStrategy, UnsharedBlobs
from solvent.ml.adversaries.strategies import SOLVER, VERIFIER, WHISTLEBLOWER
from solvent.ml.adversaries.verifiers import VerifierStrategy
from solvent.ml.adversaries.whistleblowers import WhistleblowerStrategy
from solvent.ml.training.checkpoints.store import checkpoint_name
from solvent.ml.training.proof import checkpoint_steps
from solvent.ml.training.replay import StepRunner
from solvent.ml.training.tensors import Tensors
from solvent.ml.workers.inputs.task_inputs import TaskInputs
from solvent.ml.workers.resources.limits import BLOBS
from solvent.ml.workers.service.jobs import Work
from solvent.ml.workers.service.renewal import RENEWAL_JOB
from solvent.ml.workers.service.session import HasLeft, Session, Worker
from solvent.ml.workers.service.wakeups import WakeTimer
from solvent.ml.workers.solving.training import initial_state
from solvent.ml.workers.telemetry.event_log import EventLog, Field, format_error
from solvent.outcomes import describe_failure
from solvent.runtime.block import Header
from solvent.runtime.codec import Record
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import tasks, workers
from solvent.runtime.state import State
from solvent.runtime.vm.gas import gas_units

Filter = Callable[[str, Record], Record | None]
"""filter(name, call) returns the call to send instead, or None to send nothing for now."""
TASK_ID_BYTES = 32
"""A job's name begins with its task's id."""


@dataclass(frozen=True)
class Conduct:
    """How a player deviates from the shipped worker. By default it does not."""

    offline: bool = False
    """It takes no turns, and serves no blobs."""
    filter: Filter | None = None
    false_segments: Collection[int] = ()
    """A solver skips these training segments, which count from 1, and claims that they changed nothing."""
    trains: bool = True
    """Otherwise it skips them all."""
    shares: bool = True
    """Whether a solver serves its checkpoints before they are demanded."""
    shares_model: bool = True
    """Whether it serves the last one."""
    delivers: bool = True
    """Whether it answers demands for them."""
    delivers_model: bool = True
    """Whether it places its model after the proof."""
    verifier: VerifierStrategy | None = None
    whistleblower: WhistleblowerStrategy | None = None
    signs_blindly: bool = False
    """A holder signs receipts without the blobs."""
    declares: int | None = None
    """The runtime version that it declares in place of its own; with 0 it declares none."""
    ignores: Collection[bytes] = ()
    """Tasks on which it does no work."""
    solver: SolverStrategy | None = None
    matmul_blocks: int = 0
    """The blocks that each matmul takes it (`slow_jobs`). With 0, a job ends in the turn that starts it."""

    def skipped(self, spec: tasks.TaskSpec) -> list[int]:
        """Return the segments of a task that a solver does not train."""
        return [
            segment
            for segment in range(1, tasks.segment_count(spec))
            if not self.trains or segment in self.false_segments
        ]

    def strategy(self, role: str) -> object:
        """Return what replaces the strategy of a worker in this role, or None."""
        deviates = self.false_segments or not (self.trains and self.delivers and self.delivers_model)
        return {
            SOLVER: Skipping(self) if deviates else self.solver,
            VERIFIER: self.verifier,
            WHISTLEBLOWER: self.whistleblower,
            HOLDER: LYING if self.signs_blindly else None,
        }[role]


class ExactKernels(SolverStrategy):
    """An honest solver that trains tolerant tasks with the exact kernels too, so that PyTorch is never loaded."""

    def training_runner(self, task_inputs: TaskInputs) -> StepRunner:
        own = task_inputs.trainer
        return StepRunner(own.steps, own.job, own.inputs, executor=own.executor)


class Skipping(ExactKernels):
    """A solver with a `Conduct`. It defends skipped segments as well as that can be done."""

    def __init__(self, conduct: Conduct) -> None:
        self.delivers, self._conduct = conduct.delivers, conduct
        self.delivers_model = conduct.delivers_model
        self._forger = Forger(self._checkpoints)

    def _checkpoints(self, session: Session, task_inputs: TaskInputs) -> Iterator[Tensors]:
        state, skipped = initial_state(task_inputs), self._conduct.skipped(task_inputs.spec)
        yield state
        for segment in range(1, tasks.segment_count(task_inputs.spec)):
            state = state if segment in skipped else train_segment(task_inputs, state, segment)
            yield state

    def prepare(self, session: Session, task_inputs: TaskInputs) -> None:
        self._forger.prepare(session, task_inputs)

    def runner(self, task_inputs: TaskInputs, segment: int) -> StepRunner:
        return self._forger.runner(task_inputs, segment)


class Hosts:
    """All blobs of a market, and who serves each. Mutable."""

    def __init__(self) -> None:
        self.blobs: dict[bytes, bytes] = {}
        self.of: dict[bytes, frozenset[str]] = {}
        self.offline: set[str] = set()


class PlayerConnection(Connection):
    """An account's connection to a `MemoryChain`. Mutable: it records the keys and blobs that were asked for."""

    def __init__(self, name: str, chain: MemoryChain, hosts: Hosts) -> None:
        super().__init__(hosts.blobs)
        self.name, self.chain, self.hosts = name, chain, hosts
        self.recorder = Recorder(chain.backend)
        self._state = State(self.recorder)
        self.conduct = Conduct()
        self.has_tried = False
        """Whether a call was made, or held back, since somebody last cleared this."""
        self._believed: workers.Knowledge | None = None
        """What the worker thinks that it has declared, where its conduct has declared something else."""

    @property
    def state(self) -> State:
        return self._state

    def rewind(self) -> None:
        """Read the last block's state again."""
        self.recorder.below = self.chain.backend

    def head(self) -> Header:
        return self.chain.head

    def read(self, descriptor: Any, key: Any = NO_KEY, at: bytes | None = None) -> Any:
        if self._believed and descriptor is workers.KNOWLEDGE and key[0] == account(self.name):
            return self._believed
        return super().read(descriptor, key, at)

    def submit(self, secret_key: bytes, pallet: str, args: Record, *, anchor: Header | None = None) -> Outcome:
        """Put a call into the open block. One that would fail costs nothing, since workers make a dry run first."""
        self.has_tried = True
        if isinstance(args, workers.Declare) and self.conduct.declares is not None:
            self._believed = workers.Knowledge(args.rules, self.chain.number)
            if not self.conduct.declares:
                return Outcome(self.chain.number + 1, b"", len(self.chain.sent), True, None, 0, [])
            args = workers.Declare(args.role, self.conduct.declares)
        call = self.conduct.filter(self.name, args) if self.conduct.filter else args
        if call is None:
            raise KeptSilent(f"{self.name} holds back {pallet}.{type(args).__name__}")
        sent = self.chain.send(self.name, call, unless_failing=True)
        if sent.error is not None and sent.error.pallet == POOL:
            raise SubmissionRefused(1010, sent.error.message, {"code": sent.code})
        if sent.error is not None:
            raise WouldFail(sent.error, describe_failure(sent.error))
        self.recorder.below = self.chain.pending
        return Outcome(self.chain.number + 1, b"", len(self.chain.sent), True, None, sent.fee, [])

    def put_blob(self, data: bytes | Path, secret_key: bytes, root: bytes | None = None) -> bytes:
        if isinstance(data, Path) and self._withholds(data):
            return UnsharedBlobs().put_blob(data, secret_key, root)
        root = super().put_blob(data, secret_key, root)
        self.hosts.of[root] = self.hosts.of.get(root, frozenset()) | {self.name}
        self.chain.changed.add(root)
        return root

    def _withholds(self, file: Path) -> bool:
        if not self.conduct.shares or self.conduct.shares_model or file.parent.name == BLOBS:
            return not self.conduct.shares
        last = checkpoint_steps(tasks.require_task(self.chain.state, bytes.fromhex(file.parent.name)).spec)[-1]
        return checkpoint_name(last, b"").partition(".")[0] in file.name  # an encrypted copy's name is longer

    def is_served(self, root: bytes) -> bool:
        self.recorder.read.add(root)
        return root in self.blobs and not self.hosts.of[root] <= self.hosts.offline


class BlockTimer(WakeTimer):
    """A timer that waits for clock heights, since blocks take no seconds here. Mutable."""

    def __init__(self, chain: MemoryChain) -> None:
        super().__init__()
        self._chain = chain
        self.height = NEVER
        """The clock height after which the worker wants a turn."""

    def begin(self) -> None:
        super().begin()
        self.height = NEVER

    def has_reached(self, chain: Reader, height: int) -> bool:
        # Not through the player's connection, or it would get a turn in every block.
        if self._chain.clock >= height:
            return True
        self.height = min(self.height, height)
        return False


class Player(InlineJobs):
    """A worker, its connection, and the runner of its jobs. Mutable."""

    worker: Worker
    timer: BlockTimer

    def __init__(
        self, connection: PlayerConnection, role: str, build: Callable[..., Worker], options: dict[str, Any]
    ) -> None:
        self.connection, self.role, self.build, self.options = connection, role, build, options
        self.conduct = Conduct()
        self.gas = 0
        """What it has trained, replayed and measured so far, without the replays for moves in disputes."""
        self.is_busy = True
        """Whether it takes a turn in the very next block."""
        self.retries = False
        """Whether it takes one in every block that is executed: something failed, or waits for the clock."""
        self.slow_jobs: SlowJobs | None = None

    @property
    def heavy(self) -> int:
        """How many heavy jobs run now."""
        return self.slow_jobs.heavy if self.slow_jobs else 0

    @property
    def due(self) -> int:
        """The next block in which one of its jobs continues."""
        return self.slow_jobs.due if self.slow_jobs else NEVER

    def resume_jobs(self) -> None:
        """Continue the jobs that are due in the open block. The end of one wakes the worker."""
        if self.slow_jobs:
            if self.slow_jobs.resume_due():
                self.is_busy = True
            self.connection.rewind()

    def stop(self) -> None:
        """Kill the jobs that run."""
        if self.slow_jobs:
            self.slow_jobs.kill()

    def turn(self) -> None:
        """Let the worker act in the open block."""
        connection, wake_timer = self.connection, self.worker.session.wake_timer
        connection.recorder.read.clear()
        connection.has_tried = self.is_busy = self.retries = False
        wake_timer.begin()
        self._attempt(b"", self.worker.turn)
        connection.rewind()
        self.retries |= connection.has_tried or wake_timer.follows_blocks or wake_timer.due < inf

    def run(self, task: bytes, work: Work, heavy: bool = False) -> bool:
        """Run a job. As with the threads of a real worker, an error ends only that job, and the turn continues."""
        if task[:TASK_ID_BYTES] in self.conduct.ignores:
            return False
        if self.slow_jobs and task != RENEWAL_JOB:  # it never pauses, so it needs no thread
            self.slow_jobs.start(task, partial(self._attempt, task, work), heavy)
        else:
            self._attempt(task, work)
        return False

    def _attempt(self, task: bytes, work: Work) -> None:
        calls = len(self.connection.chain.sent)
        self.connection.rewind()
        try:
            self.is_busy = work() or self.is_busy
        except (KeptSilent, HasLeft):
            pass
        except (SolventError, OSError) as error:
            self.retries = True
            self.worker.session.log.warn("refused", task=task.hex(), error=format_error(error))
        self.is_busy |= len(self.connection.chain.sent) > calls

    def count(self, event: str, fields: dict[str, Field]) -> None:
        """Add the gas of what an event of the journal reports."""
        if event not in ("proof_registered", "segment_replayed", "segment_measured", "task_measured"):
            return
        task = tasks.require_task(self.connection.chain.state, bytes.fromhex(str(fields["task"])))
        planned = tasks.SEGMENT_OPERATIONS.get(self.connection.chain.state, tasks.compute_task_id(task.spec))
        if event == "proof_registered":
            per_step = task.estimate.program_gas.gas
            skipped = sum(
                planned[segment - 1] if planned else per_step * tasks.segment_steps(task.spec, segment)
                for segment in self.conduct.skipped(task.spec)
            )
            self.gas += task.estimate.gas - gas_units(skipped)
        elif event == "task_measured":
            self.gas += task.estimate.profile_gas
        else:
            self.gas += tasks.replayed_gas(task.spec, task.estimate, [int(str(fields["segment"]))], planned)

    def builder(self) -> Callable[..., Worker]:
        """Return what makes the worker of a session, with its present conduct."""
        strategy = self.conduct.strategy(self.role)
        if strategy is None and self.role == SOLVER and self.options.get("strategy") == "honest":
            strategy = ExactKernels()
        return self.build if strategy is None else partial(self.build, strategy=strategy)

    def change(self, **fields: Any) -> bool:
        """Change its conduct; return whether the worker must be restarted for that."""
        before, self.conduct = self.conduct, replace(self.conduct, **fields)
        self.connection.conduct, self.is_busy = self.conduct, True
        return any(
            getattr(before, name) != fields[name]
            for name in fields.keys() - {"offline", "filter", "shares", "shares_model", "declares", "ignores"}
        )


class NotifyingEventLog(EventLog):
    """A journal that also notifies a player of each event."""

    def __init__(self, player: Player) -> None:
        super().__init__(player.role, stream=io.StringIO())
        self._player = player

    def event(self, name: str, **fields: Field) -> None:
        self._player.count(name, fields)
        super().event(name, **fields)

"""The base of all harness back ends: it registers the shipped workers, gives them turns, and reads their logs."""

from __future__ import annotations

import io
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

from solvent.bench.market.harness.accounts import Books, account, secret_key_of
from solvent.bench.market.harness.connection import Connection
from solvent.bench.market.harness.holder import Holder, Validator
from solvent.downloads.url_policy import PUBLIC_ONLY, Reach
from solvent.ml.adversaries.cheats import solver_strategy
from solvent.ml.adversaries.silence import KeptSilent, with_silence
from solvent.ml.adversaries.strategies import HONEST, SOLVER, VERIFIER, WHISTLEBLOWER
from solvent.ml.adversaries.verifiers import verifier_strategy
from solvent.ml.adversaries.whistleblowers import whistleblower_strategy
from solvent.ml.workers.registration import Offer
from solvent.ml.workers.resources.limits import UNLIKELY_REACHED, Limits
from solvent.ml.workers.service.jobs import Jobs, Work
from solvent.ml.workers.service.session import Session, Worker
from solvent.ml.workers.solver import Solver
from solvent.ml.workers.telemetry.event_log import EventLog
from solvent.ml.workers.verifier import Verifier
from solvent.ml.workers.whistleblower import Whistleblower
from solvent.runtime.pallets import system, tasks
from solvent.runtime.parameters import TOKEN

W = TypeVar("W", bound=Worker)
HOLDER = "holder"
BALANCE, BOND, CAPACITY = 100_000 * TOKEN, 10_000 * TOKEN, 4


class InlineJobs:
    """Runs a worker's jobs in its turn, so that a run is the same every time. Errors reach the caller."""

    @property
    def heavy(self) -> int:
        """How many heavy jobs run between turns: none."""
        return 0

    def run(self, task: bytes, work: Work, heavy: bool = False) -> bool:
        try:
            return work()
        except KeptSilent:
            return False

    def rest(self, seconds: float) -> bool:
        """Return at once, since nothing runs between turns."""
        return False

    def stop(self) -> None:
        """Do nothing, since nothing runs between turns."""


class Market(Books):
    """A chain and the workers on it, who keep their files in ``folder``. Mutable.

    A back end provides `state`, `connection` and `pass_block`.
    """

    price = 10
    """The workers' default ask."""
    patience = 3_000
    """The default timeout of `run`, in blocks."""

    def __init__(self, folder: Path, reach: Reach = PUBLIC_ONLY) -> None:
        self.folder, self.reach = folder, reach
        self.workers: dict[str, Worker] = {}

    def connection(self, name: str) -> Connection:
        """Return an account's connection to the chain."""
        raise NotImplementedError

    def pass_block(self) -> None:
        """Let time pass until there is another best block."""
        raise NotImplementedError

    @property
    def number(self) -> int:
        """The height of the best block."""
        return system.NUMBER.get(self.state)

    # --- workers

    def session(
        self, name: str, role: str, limits: Limits = UNLIKELY_REACHED, strategy: str = "", silent_at: str = ""
    ) -> Session:
        """Return a session for an account. An adversary's stops responding at the stage that its ``strategy`` sets."""
        log = self._log(name, role)
        folder, jobs = self.folder / name.strip("/"), self._jobs(name, log)
        session = Session(
            self.connection(name), secret_key_of(name), folder, log, jobs, limits=limits, reach=self.reach
        )
        return with_silence(session, role, strategy, silent_at)

    def _log(self, name: str, role: str) -> EventLog:
        return EventLog(role, stream=io.StringIO())

    def _jobs(self, name: str, log: EventLog) -> Jobs:
        return InlineJobs()

    def solver(
        self,
        name: str,
        strategy: str = HONEST,
        price: int | None = None,
        step: int | None = None,
        limits: Limits = UNLIKELY_REACHED,
        *,
        bond: int = BOND,
        capacity: int = CAPACITY,
    ) -> Solver:
        """Enrol a solver. ``step`` is where a ``corrupt`` one errs."""
        offer = Offer(self.price if price is None else price, bond, capacity, tolerant=True)
        build = partial(Solver, offer=offer, strategy=solver_strategy(strategy, step))
        return self.enrol(name, SOLVER, build, limits=limits, strategy=strategy)

    def verifier(
        self,
        name: str,
        strategy: str = HONEST,
        price: int | None = None,
        *,
        bond: int = BOND,
        capacity: int = CAPACITY,
        silent_at: str = "",
        accomplice_of: str = "",
    ) -> Verifier:
        """Enrol a verifier. An ``accomplice`` passes the proofs of the solver ``accomplice_of``."""
        offer = Offer(self.price if price is None else price, bond, capacity, tolerant=True)
        favoured = account(accomplice_of) if accomplice_of else b""
        build = partial(Verifier, offer=offer, strategy=verifier_strategy(strategy, favoured))
        return self.enrol(name, VERIFIER, build, strategy=strategy, silent_at=silent_at)

    def whistleblower(
        self, name: str, extra_segments: int = 1, price: int = 1, *, strategy: str = HONEST, silent_at: str = ""
    ) -> Whistleblower:
        """Enrol a whistleblower, to which a unit of gas costs ``price``."""
        manner = whistleblower_strategy(strategy)
        build = partial(Whistleblower, extra_segments=extra_segments, price=price, strategy=manner)
        return self.enrol(name, WHISTLEBLOWER, build, strategy=strategy, silent_at=silent_at)

    def holder(self, name: str, strategy: str = HONEST, *, bond: int = BOND) -> Holder:
        """Enrol a holder."""
        return self.enrol(name, HOLDER, partial(Holder, bond=bond, strategy=strategy))

    def validator(self, name: str, strategy: str = HONEST) -> Validator:
        """Let the node of a validator, or of a development chain's author, hold demanded states."""
        return self.enrol(name, HOLDER, partial(Validator, bond=0, strategy=strategy))

    def join(
        self, name: str, role: str, strategy: str = HONEST, silent_at: str = "", accomplice_of: str = ""
    ) -> Worker:
        """Enrol a worker of any role that asks the default price. A whistleblower checks every segment, at no cost."""
        if role == SOLVER:
            build = partial(
                Solver, offer=Offer(self.price, BOND, CAPACITY, tolerant=True), strategy=solver_strategy(strategy)
            )
            return self.enrol(name, role, build, strategy=strategy, silent_at=silent_at)
        if role == VERIFIER:
            return self.verifier(name, strategy, silent_at=silent_at, accomplice_of=accomplice_of)
        if role == HOLDER:
            return self.holder(name, strategy)
        return self.whistleblower(name, extra_segments=64, price=0, strategy=strategy, silent_at=silent_at)

    def enrol(self, name: str, role: str, build: Callable[..., W], **options: Any) -> W:
        """Start the worker that ``build`` makes of a `session` with these options, and let it register."""
        return self._join(name, self._start(name, role, build, **options))

    def _join(self, name: str, worker: W) -> W:
        self.workers[name] = worker
        worker.turn()
        return worker

    def _start(self, name: str, role: str, build: Callable[..., W], **options: Any) -> W:
        worker = self.workers[name] = build(self.session(name, role, **options))
        if isinstance(worker, Verifier | Whistleblower):
            # Both count seconds of the wall clock, and neither blobs nor blocks take any here.
            worker.demander.grace = worker.demander.retry_seconds = 0.0
        return worker

    def leave(self, *names: str) -> None:
        """Pause these workers' asks, and remove the workers."""
        for name in names:
            self.workers.pop(name).leave()

    # --- time

    def _round(self, last: int) -> None:
        """Give everybody a turn. Where nobody has anything to do, time passes, but not beyond height ``last``."""
        busy = [self._turn(worker) for worker in list(self.workers.values())]
        if not self._sign_receipts() and not any(busy):
            self.pass_block()

    def _sign_receipts(self) -> bool:
        """Let the validators sign for the data and models that have arrived, and return whether that made a block."""
        return False

    def _turn(self, worker: Worker) -> bool:
        return worker.turn()

    def play(self, until: Callable[[], bool], blocks: int) -> bool:
        """Let everybody work until a condition holds, or for ``blocks`` blocks; return whether it holds."""
        last = self.number + blocks
        for _ in range(2 * blocks):  # a round in which somebody only computes makes no block
            if until():
                return True
            if self.number >= last:
                return False
            self._round(last)
        return until()

    def run(self, until: Callable[[], bool], blocks: int = 0) -> None:
        """Play as `play` does, and raise `AssertionError` with everybody's log if the condition is not met."""
        blocks = blocks or self.patience
        if not self.play(until, blocks):
            raise AssertionError(f"nothing after {blocks} blocks:\n{self.log()}")

    def run_to_status(self, task: bytes, *statuses: str, blocks: int = 0) -> tasks.Task:
        """`run` until a task has one of these statuses, and return its record."""
        self.run(
            lambda: (record := tasks.TASKS.get(self.state, task)) is not None and record.status in statuses, blocks
        )
        return self.task(task)

    def log(self) -> str:
        """Return every worker's log."""
        streams = {name: worker.session.log.stream for name, worker in self.workers.items()}
        return "\n".join(f"--- {name}\n{s.getvalue()}" for name, s in streams.items() if isinstance(s, io.StringIO))

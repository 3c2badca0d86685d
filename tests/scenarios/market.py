"""A market in one process: the real workers on a real chain, with blocks made on demand and no sockets.

`DirectChain` offers the workers what ``solvent.Client`` does, over the `CountedChain` that replays every block, checks
every pallet's invariants and counts the money. Workers take turns; when none has anything to do, an empty block passes.
"""

from __future__ import annotations

import io
from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, cast

from solvent.bench.market.holding import PersonWhoHolds
from solvent.client import BlobFailed, Client, Outcome
from solvent.ml.adversaries.cheats import solver_strategy
from solvent.ml.adversaries.strategies import falls_silent_at, verifier_strategy
from solvent.ml.submitter.results import fetch_final_state
from solvent.ml.training.artifacts import Tensors, tensor_content
from solvent.ml.workers.common.jobs import Work
from solvent.ml.workers.common.journal import Journal
from solvent.ml.workers.common.limits import UNLIKELY_REACHED, Limits
from solvent.ml.workers.common.session import KeptSilent, Session, Worker
from solvent.ml.workers.registration import Offer
from solvent.ml.workers.solver import Solver
from solvent.ml.workers.verifier import Verifier
from solvent.ml.workers.whistleblower import Whistleblower
from solvent.reach import PUBLIC_ONLY, Reach
from solvent.runtime.block import IMMORTAL, Header, header_hash, sign_extrinsic
from solvent.runtime.codec import Record, encode
from solvent.runtime.commitments import tensor_root
from solvent.runtime.crypto import public_key
from solvent.runtime.pallets import balances, blobs, disputes, system, tasks, workers
from solvent.runtime.pallets.disputes import Dispute
from solvent.runtime.pallets.tasks import Task, task_id
from solvent.runtime.parameters import TOKEN
from solvent.runtime.state import Map
from solvent.runtime.validity import validate_extrinsic
from tests.scenarios.tiny import Tiny, program_bytes
from tests.support.chain import CountedChain, account, build_call, seed

SUBMITTER = "//Submitter"
RICH = ("//Solver1", "//Solver2", "//Mallory", "//Verifier1", "//Verifier2", "//Whistle")
HOLDERS = ("//Holder1", "//Holder2", "//Holder3", "//Holder4", "//Holder5", "//Holder6")
BALANCE = 100_000 * TOKEN
BOND = 10_000 * TOKEN
EVER = object()


class BlobsInMemory:
    """Where workers put blobs, and get them from. Mutable."""

    def __init__(self) -> None:
        self.blobs: dict[bytes, bytes] = {}
        self.missed: set[bytes] = set()
        """What was asked for in vain."""

    def put_blob(self, data: bytes | Path, seed32: bytes, root: bytes | None = None) -> bytes:
        data = data.read_bytes() if isinstance(data, Path) else data
        found = tensor_root(data)
        assert root in (None, found), "a root that was known already is the right one"
        self.blobs[found] = data
        return found

    def save_blob(self, root: bytes, path: Path, max_bytes: int = 2**40) -> None:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(self.get_blob(root, max_bytes))

    def get_blob(self, root: bytes, max_bytes: int = 2**40) -> bytes:
        if root not in self.blobs:
            self.missed.add(root)
            raise BlobFailed(404, f"no blob {root.hex()}")
        if len(self.blobs[root]) > max_bytes:
            raise BlobFailed(413, f"blob {root.hex()} has more than the {max_bytes} bytes asked for")
        return self.blobs[root]

    def wanted_blobs(self, roots: Collection[bytes]) -> set[bytes]:
        return (self.missed - self.blobs.keys()).intersection(roots)


class DirectChain(BlobsInMemory):
    """The part of ``solvent.Client`` that workers use, in process. Mutable: every submission makes a block."""

    def __init__(self, parameters: dict[str, dict[str, Any]] | None = None) -> None:
        super().__init__()
        self.chain = CountedChain(balances=dict.fromkeys((SUBMITTER, *RICH, *HOLDERS), BALANCE), parameters=parameters)

    def genesis_hash(self) -> bytes:
        return self.chain.genesis_hash

    def head(self) -> Header:
        return self.chain.head

    def finalized_hash(self) -> bytes:
        """Every block is final at once."""
        return header_hash(self.chain.head)

    def read(self, descriptor: Any, key: Any = EVER, at: bytes | None = None) -> Any:
        """Only the state after the head is kept here."""
        assert at in (None, header_hash(self.chain.head))
        state = self.chain.state
        return descriptor.get(state) if key is EVER else descriptor.get(state, key)

    def items(self, descriptor: Map[Any, Any]) -> Any:
        return list(descriptor.items(self.chain.state))

    def submit(self, seed32: bytes, pallet: str, args: Record, *, anchor: Header | None = None) -> Outcome:
        """``anchor`` makes no difference: there are no forks."""
        (receipt,) = self.chain.author(self._sign(seed32, args))
        return Outcome(self.chain.number, b"", 1, receipt.ok, receipt.error, receipt.fee, [])

    def estimate_fee(self, seed32: bytes, pallet: str, args: Record) -> int:
        return validate_extrinsic(self.chain.state, self.chain.head, self._sign(seed32, args), verified=True).fee

    def _sign(self, seed32: bytes, args: Record) -> bytes:
        nonce, genesis = system.nonce(self.chain.state, public_key(seed32)), self.chain.genesis_hash
        return encode(sign_extrinsic(seed32, build_call(args), nonce, 0, IMMORTAL, genesis, genesis, 1))

    def submit_and_wait(self, seed32: bytes, pallet: str, args: Record) -> Outcome:
        """What the command line does."""
        return self.submit(seed32, pallet, args)

    def foresee(self, seed32: bytes, pallet: str, args: Record, anchor: object = None) -> None:
        """Whoever asks is to find out."""

    def wait(self, submitted: Outcome, timeout: float = 60.0) -> Outcome:
        return submitted


class AtOnce:
    """Runs a worker's jobs in its turns, so that a story is told in the same order every time."""

    heavy = 0

    def run(self, task: bytes, work: Work, heavy: bool = False) -> bool:
        try:
            return work()
        except KeptSilent:
            return False

    def rest(self, seconds: float) -> bool:
        """Nothing runs beside the turns."""
        return False

    def stop(self) -> None:
        """The same."""


@dataclass
class Market:
    """A chain and its workers. Mutable."""

    folder: Path
    chain: DirectChain = field(default_factory=DirectChain)
    workers: dict[str, Worker] = field(default_factory=dict)
    reach: Reach = PUBLIC_ONLY

    def session(self, suri: str, role: str, limits: Limits = UNLIKELY_REACHED, strategy: str = "") -> Session:
        journal, folder = Journal(role, stream=io.StringIO()), self.folder / suri.strip("/")
        extras: dict[str, Any] = {"limits": limits, "silent_at": falls_silent_at(role, strategy), "reach": self.reach}
        return Session(self.chain, seed(suri), folder, journal, AtOnce(), **extras)

    def solver(
        self,
        suri: str,
        strategy: str = "honest",
        price: int = 10,
        step: int | None = None,
        limits: Limits = UNLIKELY_REACHED,
    ) -> Solver:
        """Let a solver join, registered at once."""
        session = self.session(suri, "solver", limits, strategy)
        worker = Solver(session, Offer(price, BOND), solver_strategy(strategy, step))
        return self._join(suri, worker)

    def verifier(self, suri: str, strategy: str = "honest") -> Verifier:
        worker = Verifier(self.session(suri, "verifier"), Offer(10, BOND), verifier_strategy(strategy))
        worker.demander.grace = 0.0
        return self._join(suri, worker)

    def holder(self, suri: str, strategy: str = "honest") -> PersonWhoHolds:
        """Let a holder join, registered at once."""
        return self._join(suri, PersonWhoHolds(self.session(suri, "holder"), BOND, strategy))

    def whistleblower(self, suri: str, extra_segments: int = 1, price: int = 1) -> Whistleblower:
        return self._join(suri, Whistleblower(self.session(suri, "whistleblower"), extra_segments, price))

    def _join(self, suri: str, worker: Any) -> Any:
        self.workers[suri] = worker
        worker.turn()
        return worker

    def leave(self, suri: str) -> None:
        """Let a worker go, its ask paused."""
        self.workers.pop(suri).leave()

    def submit(self, tiny: Tiny, brought: Tensors | None = None) -> bytes:
        """Put a task and its blobs on the market, and the state that it starts from; returns the task id."""
        for blob in (tiny.data_blob, tiny.scalars_blob):
            self.chain.put_blob(blob, seed(SUBMITTER))
        state = self.final_state(tiny.spec.base) if tiny.spec.base else brought or {}
        start = tuple(self.chain.put_blob(tensor_content(state[one]), seed(SUBMITTER)) for one in sorted(state))
        programs = program_bytes(tiny.program), program_bytes(tiny.init_program) if tiny.spec.init_program else b""
        self.chain.chain.submit(SUBMITTER, tasks.Submit(encode(tiny.spec), *programs, start))
        if blobs.is_on(self.chain.chain.state):
            self.chain.chain.submit(SUBMITTER, tasks.PlaceData(task_id(tiny.spec), len(tiny.data_blob)))
        return task_id(tiny.spec)

    def task(self, name: bytes) -> Task:
        found = self.chain.read(tasks.TASKS, name)
        assert isinstance(found, Task)
        return found

    def final_state(self, name: bytes) -> Tensors:
        """The state that a settled task ended in."""
        return fetch_final_state(cast(Client, self.chain), name)

    def run(self, until: Callable[[], bool], rounds: int = 1500) -> None:
        """Give everybody turns until something is true."""
        for _ in range(rounds):
            if until():
                return
            busy = [worker.turn() for worker in list(self.workers.values())]
            if not any(busy):
                self.chain.chain.skip(1)
        raise AssertionError(f"nothing after {rounds} rounds:\n{self.log()}")

    def run_until(self, name: bytes, *statuses: str) -> Task:
        self.run(lambda: self.task(name).status in statuses)
        return self.task(name)

    def log(self) -> str:
        """Every worker's journal, for a failing test."""
        lines = []
        for suri, worker in self.workers.items():
            stream = worker.session.journal.stream
            assert isinstance(stream, io.StringIO)
            lines.append(f"--- {suri}\n{stream.getvalue()}")
        return "\n".join(lines)

    def payments(self, name: bytes) -> dict[tuple[bytes, str], int]:
        """Sums by (account, role)."""
        sums: dict[tuple[bytes, str], int] = {}
        for payment in self.task(name).payments:
            key = (payment.account, payment.role)
            sums[key] = sums.get(key, 0) + payment.amount
        return sums

    def slashes(self, name: bytes) -> dict[bytes, int]:
        return {slash.account: slash.amount for slash in self.task(name).slashes}

    def dispute(self, number: int = 0) -> Dispute:
        found = self.chain.read(disputes.DISPUTES, number)
        assert isinstance(found, Dispute)
        return found

    def wealth(self, suri: str) -> int:
        """Everything that an account has, held or free."""
        units = balances.account(self.chain.chain.state, account(suri))
        return units.free + units.held

    def bond(self, suri: str, role: str) -> int:
        record = self.chain.read(workers.WORKERS, (account(suri), role))
        return record.bond if record else 0

"""The fastest back end: shipped workers on a `MemoryChain` of any preset and runtime version.

All players act in the same block, idle blocks are skipped, and the same seed and calls give the same game.
"""

from __future__ import annotations

import copy
import shutil
import tempfile
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, Self, cast

from solvent.bench.market.harness.accounts import account, secret_key_of
from solvent.bench.market.harness.chain import NEVER, Act, MemoryChain, Sent
from solvent.bench.market.harness.holder import Holder, Validator
from solvent.bench.market.harness.market import Market, W
from solvent.bench.market.harness.players import BlockTimer, Hosts, NotifyingEventLog, Player, PlayerConnection
from solvent.bench.market.harness.rules import VALIDATORS, Overrides, Rules
from solvent.bench.market.harness.slow_jobs import SlowJobs
from solvent.bench.market.harness.tasks import PRICE, Order, TaskTerms, build_order, build_task, key_of, trace_start
from solvent.client import Client
from solvent.keys import ProxySeed
from solvent.ml.privacy.blobs import SealedBlobs
from solvent.ml.submitter.errors import NoResult
from solvent.ml.submitter.tasks.results import find_end
from solvent.ml.training.proof import fetch_hashed
from solvent.ml.training.tensors import Tensors
from solvent.ml.workers.audit.witnesses import Witness
from solvent.ml.workers.resources.limits import Limits
from solvent.ml.workers.service.jobs import Jobs
from solvent.ml.workers.service.session import Session
from solvent.ml.workers.telemetry.event_log import EventLog
from solvent.runtime.codec import Record
from solvent.runtime.pallets import caps, proofs, proxy, system, transaction_payment
from solvent.runtime.pallets.blobs.validators import REPORT_BLOCKS
from solvent.runtime.pallets.tasks.storage import SETTLED
from solvent.runtime.state import State

MEMORY_DISK = Path("/dev/shm")
"""Where workers' folders go if it exists: they sync every file that they write."""
MIN_TURNS = 8
"""The minimum number of turns that a player waiting for the clock gets within the shortest response deadline."""
MAX_SKIP = 128
"""Blocks that such a player may miss while no deadline is near: it skips half of the way to the next one."""
CLOCKS = {
    value.key
    for value in (system.NUMBER, system.FINALIZED, system.CLOCK, system.CLOCK_LIMIT, transaction_payment.MULTIPLIER)
}
"""What changes in empty blocks too, and wakes no real worker."""


class PalletMarket(Market):
    """Players on a chain in memory. Mutable; a context manager, at whose end the players' files are deleted."""

    price, patience = PRICE, 50_000
    run_until = Market.run_to_status

    def __init__(
        self,
        rules: Rules,
        preset: str,
        balances: Mapping[str, int],
        seed: int = 1,
        faster: int = 1,
        parameters: Overrides | None = None,
    ) -> None:
        """See `Rules.genesis`. ``seed`` decides every beacon."""
        self.rules = rules
        self.is_congested = False
        """Whether blocks have room only for the ``first`` calls of `step`, submitted tasks, and operational calls."""
        self.names = {account(name): name for name in (*VALIDATORS, *balances)}
        self._open(MemoryChain(rules, rules.genesis(preset, balances, faster, parameters), seed))
        for name in VALIDATORS[: 1 if system.has_one_author(self.state) else None]:  # they hold what is placed
            self.validator(name)

    def _open(self, chain: MemoryChain) -> None:
        self._files = tempfile.TemporaryDirectory(prefix="solvent-", dir=MEMORY_DISK if MEMORY_DISK.is_dir() else None)
        super().__init__(Path(self._files.name))
        self.chain, self.hosts = chain, Hosts()
        self.players: dict[str, Player] = {}
        self._queued: list[Act] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """End the players' jobs, and delete their files."""
        for player in self.players.values():
            player.stop()
        self._files.cleanup()

    def fork(self) -> Self:
        """Return an independent copy, whose workers are restarted on copies of their folders."""
        other = copy.copy(self)
        other._open(self.chain.fork())
        other.names, other._queued = dict(self.names), list(self._queued)
        other.hosts.blobs.update(self.hosts.blobs)
        other.hosts.of, other.hosts.offline = dict(self.hosts.of), set(self.hosts.offline)
        shutil.copytree(self.folder, other.folder, copy_function=shutil.copyfile, dirs_exist_ok=True)
        for name, player in self.players.items():
            twin = other.players[name] = copy.copy(player)
            twin.connection = PlayerConnection(name, other.chain, other.hosts)
            twin.slow_jobs = None  # they stay with the original
            twin.change()
            other._restart(name)
        return other

    def upgrade(self, rules: Rules) -> None:
        """Continue under a later runtime version."""
        self.rules = rules
        self.chain.upgrade(rules)

    # --- reading

    @property
    def state(self) -> State:
        return self.chain.state

    @property
    def number(self) -> int:
        return self.chain.number

    @property
    def clock(self) -> int:
        """The height that deadlines count."""
        return self.chain.clock

    def events(self) -> list[Any]:
        """Return the events of the last block, as records of this runtime version."""
        return self.chain.events()

    def check(self) -> None:
        """Raise the first runtime bug that the executive has contained, or a broken invariant."""
        for defect in self.chain.defects:
            raise defect.error
        self.rules.check(self.state)

    # --- players

    def connection(self, name: str) -> PlayerConnection:
        return self.players[name].connection if name in self.players else PlayerConnection(name, self.chain, self.hosts)

    def use_proxy(self, *names: str, cap: int) -> None:
        """Give each account a worker key with this cap, in a block of its own. Its worker then has only that."""
        keys = {name: f"{name}//key" for name in names}
        added = self.chain.step((name, proxy.AddProxy(account(key), caps.WORKER, cap)) for name, key in keys.items())
        for sent in added:
            assert sent.ok, f"{sent.who} cannot add a proxy: {sent.error}"
        self.chain.proxy_keys.update(keys)

    def session(self, name: str, *args: Any, **options: Any) -> Session:
        session = replace(super().session(name, *args, **options), wake_timer=self.players[name].timer)
        if slow_jobs := self.players[name].slow_jobs:
            session = replace(session, cluster=slow_jobs)
        key = self.chain.proxy_keys.get(name)
        return session if key is None else replace(session, secret_key=ProxySeed(secret_key_of(key), account(name)))

    def _log(self, name: str, role: str) -> EventLog:
        return NotifyingEventLog(self.players[name])

    def _jobs(self, name: str, log: EventLog) -> Jobs:
        return self.players[name]

    def enrol(self, name: str, role: str, build: Callable[..., W], **options: Any) -> W:
        """Start a worker, which registers in the next block."""
        self.names[account(name)] = name
        if name in self.players:
            self.players[name].stop()
        self.players[name] = Player(PlayerConnection(name, self.chain, self.hosts), role, build, options)
        self._restart(name)
        return cast(W, self.workers[name])

    def restart(
        self, name: str, limits: Limits | None = None, *, loses_folder: bool = False, loses_blobs: bool = False
    ) -> None:
        """Kill a worker between two blocks, and start it again with the same key.

        :param limits: its limits from now on, if they change.
        :param loses_blobs: whether its node is new too, and serves nothing that the worker has uploaded.
        """
        player = self.players[name]
        player.stop()
        if limits is not None:
            player.options = player.options | {"limits": limits}
        if loses_folder and player.worker.session.folder.exists():
            shutil.rmtree(player.worker.session.folder)
        if loses_blobs:
            for root, hosts in list(self.hosts.of.items()):
                self.hosts.of[root] = hosts - {name}
        self._restart(name)
        self.wake(name)

    def _restart(self, name: str) -> None:
        player = self.players[name]
        player.stop()
        player.timer = BlockTimer(self.chain)
        matmul_blocks = player.conduct.matmul_blocks
        player.slow_jobs = SlowJobs(self.chain, matmul_blocks) if matmul_blocks else None
        before = getattr(player, "worker", None)
        player.worker = self._start(name, player.role, player.builder(), **player.options)
        if isinstance(before, Holder) and isinstance(player.worker, Holder):
            player.worker.kept.update(before.kept)

    def leave(self, *names: str) -> None:
        """Remove workers, in a block of their own in which they pause their asks."""
        with self.chain.block():
            super().leave(*names)
        for name in names:
            self.players.pop(name).stop()

    def set_conduct(self, name: str, **fields: Any) -> None:
        """Change fields of a player's `Conduct`."""
        player = self.players[name]
        if player.change(**fields):
            self._restart(name)
        if "offline" in fields:
            self.set_offline(name, player.conduct.offline)

    def set_offline(self, name: str, is_offline: bool = True) -> None:
        """Stop or resume serving the blobs of any account."""
        (self.hosts.offline.add if is_offline else self.hosts.offline.discard)(name)
        hosted = self.hosts.of.copy()  # a paused solver's background thread may still be uploading
        self.chain.changed.update(root for root, hosts in hosted.items() if name in hosts)

    def wake(self, name: str) -> None:
        """Give a player a turn in the next block."""
        self.players[name].is_busy = True

    def due(self, name: str) -> list[Record]:
        """Return what a player would send next, the first call of each of its jobs. Nothing is sent."""
        player, calls = self.players[name], list[Record]()
        player.connection.conduct = replace(player.conduct, filter=lambda _, call: calls.append(call))
        player.turn()
        player.change()
        return calls

    def is_forced(self, name: str, task: bytes) -> bool | None:
        """Return whether a verifier must show a false witness; None before the beacon that decides it."""
        board = proofs.AUDITS.get(self.state, task)
        index = None if board is None else proofs.find_audit(board, account(name))
        if board is None or index is None or not board.audits[index].decider.strip(b"\0"):
            return None
        return Witness(self.workers[name].session, task, board.attempt, ()).is_forced(board.audits[index])

    # --- tasks

    def order(self, name: str, terms: TaskTerms) -> Order:
        """Return the calls and blobs of a task. Raises `NoResult` where its base has no proof.

        Only a settled task can be continued. From the proof of any other, the task uploads the weights and traces them,
        as a shard of data-parallel training does.
        """
        start = self.final_state(name, terms.base) if terms.base else {}
        is_traced = bool(terms.base) and self.task(terms.base).status != SETTLED
        tiny = build_task(terms._replace(base=b"") if is_traced else terms, start)
        order = build_order(self.rules, self.state, name, tiny, start, terms.readers, terms.options)
        return order._replace(calls=(*order.calls, trace_start(order.task, terms.base, start))) if is_traced else order

    def publish(self, order: Order) -> None:
        """Let the submitter serve an order's blobs."""
        connection = self.connection(order.submitter)
        for blob in order.blobs:
            connection.put_blob(blob, secret_key_of(order.submitter))

    def submit(self, name: str, terms: TaskTerms) -> bytes:
        """Put a task on the market with the next block, and return its id."""
        return self.queue(self.order(name, terms))

    def queue(self, order: Order) -> bytes:
        """Put an order on the market with the next block, and return its task's id."""
        self.publish(order)
        self._queued += [(order.submitter, call) for call in order.calls]
        return order.task

    def final_state(self, name: str, task: bytes) -> Tensors:
        """Return the state in which a task's proof ends, as an account fetches it. Raises `NoResult`, `BlobFailed`."""
        connection = PlayerConnection(name, self.chain, self.hosts)
        end = find_end(cast(Client, connection), task)
        if end is None:
            raise NoResult(f"task {task.hex()} has no proof that stands")
        return fetch_hashed(SealedBlobs(connection, lambda: (key_of(name),)), end.manifest, task, end.root)[0]

    # --- time

    def step(self, first: Iterable[Act] = (), last: Iterable[Act] = ()) -> list[Sent]:
        """Make one block: the ``first`` calls, submitted tasks, the players' calls, the ``last`` calls."""
        self._wake_readers()
        queued, self._queued = self._queued, []
        with self.chain.block():
            for act in (*first, *queued):
                self.chain.send(*act)
            if self.is_congested:
                self.chain.fill()
            for player in self._present():
                if player.is_busy or player.retries:
                    player.turn()
                player.resume_jobs()  # after the turn, which would not see the last call of a job that has ended
            for act in last:
                self.chain.send(*act)
        return self.chain.sent

    def advance(self, limit: int = NEVER) -> list[Sent]:
        """Skip the blocks in which nothing would happen, and make the next one, at height ``limit`` at most."""
        self._wake_readers()
        present = self._present()
        if not self._queued and not any(player.is_busy for player in present):
            next_block = min([limit, *(player.due for player in present)])
            next_height = min((player.timer.height for player in present), default=NEVER)
            max_blocks = min(next_block - self.number - 1, next_height - self.clock)
            if any(player.retries for player in present):
                market = self.rules.workers.parameters(self.state)
                halfway = min((self.chain.next_deadline() - self.clock) // 2, MAX_SKIP)
                max_blocks = min(
                    max_blocks, max(min(market.acceptance_blocks, market.reveal_blocks) // MIN_TURNS, halfway)
                )
            if any(player.retries and isinstance(player.worker, Validator) for player in present):
                max_blocks = min(max_blocks, REPORT_BLOCKS // 2)
            self.chain.jump(max_blocks)
        return self.step()

    def pass_block(self) -> None:
        self.step()

    def _round(self, last: int) -> None:
        self.advance(last)

    def _present(self) -> list[Player]:
        return [player for player in self.players.values() if not player.conduct.offline]

    def _wake_readers(self) -> None:
        """Wake the players that have read something which has changed since, other than the clock, or whose timer
        has run out."""
        clock = self.clock
        changed = self.chain.changed - CLOCKS
        self.chain.changed.clear()
        for player in self._present():  # the others get a turn when they return
            read = player.connection.recorder.read
            player.is_busy = player.is_busy or player.timer.height <= clock or not changed.isdisjoint(read)
            player.retries = player.retries or not CLOCKS.isdisjoint(read)

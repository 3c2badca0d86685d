"""The event loop of a development node: one trio nursery that performs the chain's effects on disk and sockets.

One task, `_seal`, owns the chain: it alone executes blocks, a few milliseconds at a time, so that requests are answered
in between and always see the last committed block. A block is made as soon as an extrinsic is ready, and every
``seal_seconds`` regardless, because deadlines count blocks; it is final at once. Challenge windows span many blocks, so
their last blocks are produced faster, and the others without a pause once nobody needs the time. A block that
all tasks wait for comes as soon as one with an extrinsic would. Empty blocks come later while the node's own workers
need the time (`own_workers`).
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass

import trio

from solvent.chain.author import BlockBuilder
from solvent.chain.effects import Commit, Effect, NewBest, NewFinalized, ReportDefect
from solvent.chain.storage.views import Layer
from solvent.node.base import BaseNode, log_defect, run_node, slice_is_over
from solvent.node.blobs.validator import ValidatorHolder
from solvent.node.config import NodeConfig
from solvent.node.fast_forward import awaits_only_blocks, can_fast_forward, is_draw_due
from solvent.node.own_workers import OwnWorker, Slowdown
from solvent.rpc.answers.node import OwnWorkerJson
from solvent.runtime.block import Extrinsic, Slot, decode_extrinsic
from solvent.runtime.pallets import profiles, proofs, system, tasks
from solvent.runtime.pallets.profiles.storage import REPORTED
from solvent.runtime.pallets.proofs.storage import WINDOW
from solvent.runtime.parameter_migration import WINDOW_BLOCKS
from solvent.runtime.releases.versions import describe_version

__all__ = ["BlockReport", "Node", "run_node"]

logger = logging.getLogger("solvent.node")

WINDOW_SECONDS = 0.25
"""Between two blocks while a window for challenges is open."""
HURRIED_SECONDS = 0.001
"""Between two blocks that only pass time; requests are answered meanwhile."""
LOOK_SECONDS = 1.0
"""Between two looks at the workers for which an empty block waits."""


@dataclass(frozen=True, slots=True)
class BlockReport:
    """A summary of a newly authored block, for display."""

    number: int
    hash: bytes
    extrinsics: int
    failed: int
    pool: int
    seconds: float


class Node(BaseNode):
    """One development node. Mutable; `run` serves until it is told to stop."""

    is_development = True

    def __init__(
        self,
        config: NodeConfig,
        on_block: Callable[[BlockReport], None] = lambda report: None,
        is_finished: Callable[[bytes, tasks.Task], bool] | None = None,
        own_workers: Sequence[OwnWorker] = (),
    ) -> None:
        """Open the node as `BaseNode` does. ``on_block`` is called for every block. ``is_finished`` reports whether the
        chain's ``own_workers`` have trained and checked a task, so that its challenge window can be hurried."""
        super().__init__(config)
        self._on_block, self._is_finished = on_block, is_finished
        self._own_workers = own_workers
        self._slowdown = Slowdown(own_workers, is_finished) if is_finished else None
        self._earliest = 0.0
        """When the next block may be sealed for an extrinsic."""
        self._waiting = trio.CancelScope()
        """Around the wait for the next block."""
        self._schedule_upgrade()

    def submit(self, raw: bytes) -> bytes:
        """Hand an extrinsic to the pool and wake the block maker."""
        hash_ = self.pool.submit(raw, self.ledger.head_number, trio.current_time())
        self._wake.set()
        self.bell.ring()
        return hash_

    def seal_first_block(self) -> None:
        """Make a new chain's first block at once, since submitters wait for the runtime that it brings."""
        if not self.ledger.head_number:
            self._waiting.cancel()

    def session_keys(self) -> Collection[bytes]:
        return (self.config.author.public,)

    def describe_workers(self) -> list[OwnWorkerJson]:
        return [worker.describe(self.ledger.state()) for worker in self._own_workers]

    async def _start(self, nursery: trio.Nursery) -> None:
        nursery.start_soon(self._seal)
        nursery.start_soon(self._run_until_stop, ValidatorHolder(self, self.config.author).run)

    async def _seal(self) -> None:
        """Author blocks. A block that could include none of the ready extrinsics does not trigger another at once."""
        fruitless = False
        while not self._stop.is_set():
            with self._waiting:
                await self._wait_for_work(fruitless)
            self._waiting = trio.CancelScope()
            if self._stop.is_set():
                return
            started = time.perf_counter()
            self._earliest = trio.current_time() + self.config.pace_seconds
            self._wake = trio.Event()
            layer = await self._build()
            self._dispatch(self.ledger.on_executed(layer, finalize=True))
            included = len(layer.block.body) - len(self._unsigned(layer))
            # An extrinsic that arrived meanwhile may not have been tried.
            fruitless = included == 0 and self.pool.has_ready and not self._wake.is_set()
            self._report(layer, included, time.perf_counter() - started)

    async def _wait_for_work(self, fruitless: bool) -> None:
        """Wait until an extrinsic is ready (and briefly for more), or until a block is due anyway.

        All deadlines count blocks. With one block per extrinsic, a stream of remarks would make everybody's time run
        out.
        """
        if self._is_finished and can_fast_forward(self.ledger.state(), self._is_finished):
            await trio.sleep(HURRIED_SECONDS)
            return
        longest = self.config.seal_seconds
        if longest > WINDOW_SECONDS and self._is_window_closing():
            longest = WINDOW_SECONDS
        if self._is_finished and awaits_only_blocks(self.ledger.state(), self._is_finished):
            longest = min(longest, max(HURRIED_SECONDS, self._earliest - trio.current_time()))
        began = trio.current_time()
        while not self._stop.is_set():
            await self._wait_for_extrinsic(longest, fruitless)
            if self.pool.has_ready:
                return
            longest = min(began + self._choose_pause() - trio.current_time(), LOOK_SECONDS)
            if longest <= 0:
                return

    def _choose_pause(self) -> float:
        """Return the seconds that the node's workers need between two empty blocks."""
        state = self.ledger.state()
        if self._slowdown is None or is_draw_due(state):
            return 0.0
        return self._slowdown.choose_pause(state, trio.current_time())

    async def _wait_for_extrinsic(self, seconds: float, fruitless: bool) -> None:
        with trio.move_on_after(seconds):
            while fruitless or not self.pool.has_ready:
                self._wake = trio.Event()
                await self._wake.wait()
                fruitless = False
                if self._stop.is_set():
                    return
            await trio.sleep(max(self.config.coalesce_seconds, self._earliest - trio.current_time()))

    def _is_window_closing(self) -> bool:
        """Return whether a challenge window of a proof or a profile is in its last blocks. A window has many blocks, so
        that others cannot shorten it, and these are produced faster."""
        state = self.ledger.state()
        soon = system.CLOCK.get(state) + 2 * WINDOW_BLOCKS
        windows = [due for due, item in proofs.APPOINTMENTS.pending(state) if item.status == WINDOW]
        windows += [due for due, item in profiles.storage.APPOINTMENTS.pending(state) if item.status == REPORTED]
        return any(due <= soon for due in windows)

    def _schedule_upgrade(self) -> None:
        version = self.ledger.schedule_upgrade()
        if version is not None:
            logger.info("runtime %s is active from block %d", describe_version(version), self.ledger.head_number + 1)

    async def _build(self) -> Layer:
        self._schedule_upgrade()
        milliseconds = time.time_ns() // 1_000_000
        author = self.config.author
        slot = Slot(milliseconds // system.parameters(self.ledger.state()).block.slot_milliseconds, author.public)
        builder = BlockBuilder(self.ledger, self.pool, slot, milliseconds, trio.current_time())
        await trio.lowlevel.checkpoint()
        is_over = slice_is_over()
        while builder.step():
            if is_over():
                await trio.lowlevel.checkpoint()
                is_over = slice_is_over()
        return builder.finish(author)

    def _dispatch(self, effects: list[Effect]) -> None:
        for effect in effects:
            match effect:
                case Commit(batch):
                    self._commit(batch)
                case NewBest(_, number, enacted, retracted):
                    self._on_new_best(number, enacted, retracted)
                case NewFinalized(hash_, number):
                    self.bell.ring()
                    logger.debug("finalized block %d 0x%s", number, hash_.hex())
                case ReportDefect(block, defect):
                    log_defect(block, defect)

    def _on_new_best(self, number: int, enacted: tuple[bytes, ...], retracted: tuple[bytes, ...]) -> None:
        for hash_ in enacted:
            block = self.ledger.block(hash_)
            if block is not None:
                self.pool.on_block(block.body, number)
        if retracted:
            blocks = [self.ledger.block(hash_) for hash_ in retracted]
            bodies = [raw for block in blocks if block is not None for raw in block.body]
            self.pool.on_reorganisation(bodies, number)

    def _unsigned(self, layer: Layer) -> list[bytes]:
        return [raw for raw in layer.block.body if not isinstance(decode_extrinsic(raw), Extrinsic)]

    def _report(self, layer: Layer, included: int, seconds: float) -> None:
        failed = sum(1 for receipt in layer.outcome.receipts if not receipt.ok)
        number = layer.header.number
        self._on_block(BlockReport(number, layer.hash, included, failed, len(self.pool), seconds))

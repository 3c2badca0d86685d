"""The base class of all nodes: database, ledger, transaction pool, blobs, RPC, startup and shutdown.

`solvent.node.service.Node` (a development chain) and `solvent.node.network_service.NetworkNode` (one of several) define
where blocks come from. Whatever changes the chain runs from its first line to its last effect without yielding to
another task, except for the execution of a block, which is done in slices, so that readers always see the last
committed block.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from functools import partial
from typing import Any

import trio

from solvent.chain.ledger import IsPrimary, Ledger, open_ledger
from solvent.chain.pool import Pool
from solvent.chain.rules import import_later_runtimes, rules_of_block
from solvent.chain.storage.db import Batch, Database, DatabaseError
from solvent.chain.sync.block_sync import SyncState
from solvent.node.blobs.bucket_store import BucketStore
from solvent.node.blobs.exchange import StoredBlob
from solvent.node.blobs.holder import BlobHolder
from solvent.node.blobs.pins import find_pinned, owes_states
from solvent.node.blobs.retention import Retention
from solvent.node.blobs.store import BlobStore
from solvent.node.config import VERSION, NodeConfig
from solvent.node.faucet import Faucet, require_test_network
from solvent.node.pending import restore_pending, save_pending
from solvent.node.session_keys import RotationRefused
from solvent.node.signals import get_stop_signals
from solvent.node.upgrades import warn_of_late_dates, warn_of_upgrades
from solvent.rpc.answers.node import OwnWorkerJson
from solvent.rpc.index.follower import Indexes, follow
from solvent.rpc.node_view import FoundBlob, PeerView, RelayCounts
from solvent.rpc.notifier import Notifier
from solvent.rpc.transport.server import PortUnavailable, Server, bind_socket, serve_metrics, serve_rpc
from solvent.rpc.views.scores import Scores
from solvent.runtime.block import Block, extrinsic_hash
from solvent.runtime.errors import SolventError
from solvent.runtime.genesis import planned_upgrades
from solvent.runtime.pallet import Defect
from solvent.runtime.pallets import balances, caps

logger = logging.getLogger("solvent.node")

SLICE_SECONDS = 0.004
"""How long block execution may keep the thread before others get their turn."""
OVERLOAD_SLICE_SECONDS = 0.02
"""The time slice while blocks arrive faster than they are executed: other work can then wait a little longer."""


class BaseNode:
    """The base class of nodes, without a source of blocks. Mutable; implements `solvent.rpc.node_view.NodeView`."""

    is_development = False

    def __init__(self, config: NodeConfig, is_primary: IsPrimary = lambda header, state: False) -> None:
        """Bind the RPC port and open the database, so that conflicts show before anything starts.

        Raises `PortUnavailable`, `DatabaseError`, `WrongGenesis`, `FaucetError`, or `UnknownRules` if the next block
        needs a newer release.
        """
        self.faucet, self.faucet_url = None, config.faucet_url
        if config.faucet is not None:
            require_test_network(config.genesis, config.faucet)
            self.faucet = Faucet(self, config.faucet, config.base_path / "faucet.json")
        self.config = config
        self.name, self.version = "solvent", VERSION
        self.genesis = config.genesis
        self.chain_name = str(config.genesis["name"])
        self._listener = bind_socket(config.rpc_host, config.rpc_port)
        self.rpc_port = int(self._listener.getsockname()[1])
        try:
            self._database = Database(config.database_path)
            try:
                self.ledger: Ledger = open_ledger(
                    self._database,
                    config.genesis,
                    config.state_window,
                    is_primary,
                    block_window=config.block_window,
                )
                rules_of_block(self.ledger.state(), self.ledger.head_number + 1, self.ledger.upgrades)
                import_later_runtimes(self.ledger.state())
                self.indexes = Indexes(config.index_path, self.ledger) if config.index else None
            except BaseException:
                self._database.close()
                raise
        except BaseException:
            self._listener.close()
            raise
        self.pool = Pool(self.ledger.validate, config.pool)
        holder = config.holder.public if config.holder else b""
        open_store: Callable[..., BlobStore] = BlobStore
        if config.bucket is not None:
            open_store = partial(BucketStore, config.bucket, config.blob_cache)
        self.blobs = open_store(
            config.blob_path,
            config.blob_capacity,
            config.blob_account_capacity,
            lambda owners: find_pinned(self.ledger.state(), owners, holder, self.session_keys()),
            lambda owner: owes_states(self.ledger.state(), owner),
            config.blobs_follow_disk and self.is_development,
        )
        self._retention = Retention(self.blobs, self.ledger)
        self.blobs.policy = self._retention
        self.scores = Scores(self)
        self.bell = Notifier()
        self.started_at = time.time()
        self._wake = trio.Event()
        self._stop = trio.Event()
        self._failure: SolventError | None = None
        """Why the node stopped by itself; `run` raises it, wherever it was caught on the way."""

    # --- what solvent.rpc.node_view.NodeView asks for

    def submit(self, raw: bytes) -> bytes:
        """Submit an extrinsic to the pool."""
        raise NotImplementedError

    def describe_workers(self) -> list[OwnWorkerJson]:
        """Describe the workers that the node runs itself."""
        return []

    def may_upload(self, account: bytes) -> bool:
        """Return whether an account may upload blobs. Any account or proxy key of the chain may, within its quota."""
        state = self.ledger.state()
        return balances.ACCOUNTS.contains(state, account) or caps.KEYS.contains(state, account)

    async def find_blob(self, root: bytes) -> FoundBlob:
        """Return a blob that this node stores."""
        return StoredBlob(self.blobs, root)

    async def find_owed_blob(self, root: bytes) -> FoundBlob:
        """Return a blob that this node is asked to hold."""
        return await self.find_blob(root)

    def peer_count(self) -> int:
        """Return the number of connected peers: 0 without a network."""
        return 0

    def peers(self) -> Sequence[PeerView]:
        """Return the connected peers: none without a network."""
        return ()

    def relay_counts(self) -> RelayCounts:
        """Return what the blob relay has done: nothing without a network."""
        return RelayCounts()

    def peer_id(self) -> str:
        """Return this node's peer id: empty without a network."""
        return ""

    def addresses(self) -> Sequence[str]:
        """Return this node's listen addresses: none without a network."""
        return ()

    def bootnodes(self) -> Sequence[str]:
        """Return the addresses that a new node should dial: none without a network."""
        return ()

    def session_keys(self) -> Collection[bytes]:
        """Return this node's session keys: none unless it is a validator."""
        return ()

    def rotate_keys(self, owner: bytes | None) -> tuple[bytes, bytes]:
        """Refuse to generate a session key, since this node is not a validator."""
        raise RotationRefused("this node is not a validator; start it with --validator")

    def rules_heard(self) -> Mapping[bytes, int]:
        """Return validators' off-chain readiness statements: none without a network."""
        return {}

    def now(self) -> float:
        """Return the pool's clock, in seconds."""
        return trio.current_time()

    def wall_time(self) -> float:
        """Return the time in Unix seconds."""
        return time.time()

    def is_syncing(self) -> bool:
        """Return whether this node is syncing: never without a network."""
        return False

    def clock_offset(self) -> float:
        """Return the clock's offset from the peers' clocks, in seconds: 0 without a network."""
        return 0.0

    def timing_problems(self) -> list[str]:
        """Return what keeps this node from acting in time: nothing without a network."""
        return []

    def sync_state(self) -> SyncState:
        """Return this node's sync progress."""
        head = self.ledger.head_number
        return SyncState(0, head, head, False, None, 0)

    def round_state(self) -> Any:
        """Return the state of the GRANDPA rounds: None without a voter."""
        return None

    # --- running

    def stop(self) -> None:
        """Shut down `run` gracefully."""
        self._stop.set()
        self._wake.set()

    async def run(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Serve until `stop`, Ctrl-C or SIGTERM. The database is closed when this returns."""
        warn_of_late_dates(self.ledger, planned_upgrades(self.genesis))
        warn_of_upgrades(self.ledger, self.rules_heard() or None)
        try:
            # Before any request is served, or a client could be given the nonce of a saved extrinsic.
            restore_pending(self._database, self.pool, self.ledger.head_number, self.now())
            async with trio.open_nursery() as nursery:
                # First, or a joining node could be served a genesis without this node's address.
                await self._start(nursery)
                self.server: Server = await nursery.start(
                    serve_rpc, self, self._listener, self._stop.wait, self.config.rpc
                )
                self._start_metrics(nursery)
                nursery.start_soon(self._run_until_stop, self.scores.run)
                nursery.start_soon(self._run_until_stop, partial(self._retention.run, self.bell))
                if self.config.holder is not None:
                    holder = BlobHolder(self, self.config.holder, self.config.holder_bond, self.config.base_command)
                    nursery.start_soon(self._run_until_stop, holder.run)
                if isinstance(self.blobs, BucketStore):
                    nursery.start_soon(self._run_until_stop, self.blobs.run)
                if self.indexes is not None:
                    nursery.start_soon(follow, self.indexes, self._stop)
                task_status.started()
        finally:
            save_pending(self._database, self.pool)
            if self.indexes is not None:
                self.indexes.close()
            self._database.close()
        if self._failure is not None:
            raise self._failure

    async def _run_until_stop(self, run: Callable[[], Awaitable[None]]) -> None:
        """Run a background task until `stop`."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(run)
            await self._stop.wait()
            nursery.cancel_scope.cancel()

    def _start_metrics(self, nursery: trio.Nursery) -> None:
        """Serve Prometheus metrics. If another node on this machine has the port, run without them."""
        port = self.config.metrics_port
        if port is None:
            return
        try:
            listener = bind_socket(self.config.metrics_host, port, "--prometheus-port")
        except PortUnavailable as error:
            logger.warning("metrics are disabled: %s", error)
            return
        self.metrics_port = int(listener.getsockname()[1])
        nursery.start_soon(serve_metrics, self, self.server.gate, listener, self._stop.wait)

    async def _start(self, nursery: trio.Nursery) -> None:
        """Start the tasks that produce or import blocks. They end after `stop`."""
        raise NotImplementedError

    async def stop_on_signals(
        self, before: Callable[[], None], task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
    ) -> None:
        """Turn the signals of `get_stop_signals` into `stop`, and call ``before`` while requests are still answered."""
        with trio.open_signal_receiver(*get_stop_signals()) as signals:
            task_status.started()
            async for _ in signals:
                await trio.to_thread.run_sync(before)
                self.stop()

    def _commit(self, batch: Batch) -> None:
        """Write a batch to disk, or stop the node: it must not continue if it cannot record what it did."""
        try:
            self._database.write(batch, sync=True)
        except DatabaseError as error:
            self.fail(error)
            raise

    def fail(self, error: SolventError) -> None:
        """Stop the node with an error, even one raised inside a peer's handler, which would contain it."""
        self._failure = self._failure or error
        self.stop()


def log_defect(block: Block, defect: Defect) -> None:
    """Log an internal error of the runtime with its traceback. The chain continued without that call's or hook's
    changes."""
    where = "a hook" if defect.extrinsic < 0 else f"extrinsic 0x{extrinsic_hash(block.body[defect.extrinsic]).hex()}"
    logger.error(
        "internal error in %s.%s, in %s of block %d; please report this bug",
        defect.pallet,
        defect.name,
        where,
        block.header.number,
        exc_info=defect.error,
    )


def slice_is_over(seconds: float = SLICE_SECONDS) -> Callable[[], bool]:
    """Return a function that reports whether the time slice starting now has ended."""
    deadline = time.perf_counter() + seconds
    return lambda: time.perf_counter() >= deadline


def run_node(
    node: BaseNode, on_start: Callable[[], None] = lambda: None, on_signal: Callable[[], None] = lambda: None
) -> None:
    """Run a node in this thread until a signal or an error, which is raised outside any exception group.

    ``on_start`` is called once the node serves requests and handles signals. ``on_signal`` is called in a thread on a
    signal, while requests are still served.
    """

    async def main() -> None:
        async with trio.open_nursery() as nursery:
            await nursery.start(node.stop_on_signals, on_signal)
            async with trio.open_nursery() as running:
                await running.start(node.run)
                on_start()
            nursery.cancel_scope.cancel()

    try:
        trio.run(main)
    except BaseExceptionGroup as group:
        raise _first_leaf(group) from None


def _first_leaf(error: BaseException) -> BaseException:
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return error

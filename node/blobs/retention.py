"""Which uploads a node keeps, so that finished work never blocks new work.

An upload is *claimed* while an open task needs it, or while it is recent and waits for its task. Only claimed uploads
count against a quota, and they stay. The rest is finished work, which is evicted in the order of `usage.Worth`.
Each account that offers a blob has its own claim, and the first of them is charged.

A node evicts copies from peers, then the uploader's finished work, then that of others, then models that were
continued, and runs' last models last.

- Before a run's last checkpoints are deleted, they get ten idle minutes, or a day in a submitter's newest task.
- A checkpoint that was uploaded on request may go once it was read, or idle for ten minutes: its solver uploads it
  again.
- Only paid work evicts another account's last model.
- A solver's result or demanded state may evict that solver's requested checkpoints, and unnamed uploads of accounts
  without an accepted task. A demanded state is exempt from the quota.
- A copy of an open task's start goes only if a result, a demanded state or another copy fits in no other way. Peers
  still have it, and a worker must be able to fetch more through its node than that can store.
- A private task's manifest is encrypted, so the solver's unnamed uploads during the task count as the task's.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Sequence

import trio

from solvent.chain.ledger import Ledger
from solvent.node.blobs.catalog import Catalog
from solvent.node.blobs.eviction import CACHED, EvictionPolicy, Purpose
from solvent.node.blobs.pins import find_delivered, find_starts
from solvent.node.blobs.store import BlobStore
from solvent.node.blobs.usage import Usage, Worth
from solvent.rpc.notifier import Notifier
from solvent.runtime.state import State

RECENT_SECONDS = 3600.0
"""How long an upload waits for a task to name it."""
IDLE_SECONDS = 600.0
"""How long an unread checkpoint waits for whoever wanted it."""
AWAITED_SECONDS = 24 * 3600.0
"""How long one of a submitter's newest task stays while there is space. A trainer evaluates them one by one."""
CHECKPOINTS_SHARE = 1 / 20
"""The part of the capacity that superseded states may take, even while there is space."""
MODELS_SHARE = 1 / 2
"""The part that all models may take. A new submitter cannot evict them before it pays, so it needs the rest."""
SWEEP_SECONDS = 60.0
"""The time between two sweeps while no task changes."""
PAUSE_FACTOR = 20
"""After a pass, the node does other work for this many times as long, but at most for `MAX_PAUSE_SECONDS`."""
MAX_PAUSE_SECONDS = 2.0

logger = logging.getLogger("solvent.blobs")


class Retention(EvictionPolicy):
    """The eviction policy of a node. Mutable; `run` must be running."""

    def __init__(self, store: BlobStore, ledger: Ledger) -> None:
        super().__init__(store.entries)
        self._store = store
        self._ledger = ledger
        self._catalog = Catalog(store)
        self._catalog.recover(ledger.state())
        self._head = b""
        self._delivered: set[bytes] = set()
        self._usage = Usage(self._catalog.tasks, self._entries)
        self._usage_version = self._catalog.version
        self._swept_version = -1
        self._swept_at = 0.0
        self._follow_chain()
        self._last_settlement = max(self._usage.settled_at.values(), default=0)

    # --- what the store asks

    def count_charged(self, owner: str) -> int:
        self._follow_chain()
        offered = (root for root, entry in self._entries.items() if entry.is_offered_by(owner))
        return sum(self._entries[root].size for root in offered if self._list_claimants(root)[:1] == [owner])

    def is_claimed(self, root: bytes) -> bool:
        self._follow_chain()
        return self._is_claimed(root)

    def list_claimants(self, root: bytes) -> list[str]:
        self._follow_chain()
        return self._list_claimants(root)

    def has_paid_work(self, owner: str) -> bool:
        self._follow_chain()
        return owner in self._usage.working

    def owes_result(self, owner: str) -> bool:
        self._follow_chain()
        return owner in self._usage.training

    def list_requested(self, owner: str) -> list[bytes]:
        self._follow_chain()
        requested = {root for root, entry in self._entries.items() if entry.owner == owner and entry.was_requested}
        checkpoints = (requested & self._usage.parties.keys()) - self._usage.essential
        return sorted(filter(self._is_claimed, checkpoints), key=lambda root: self._entries[root].used)

    def list_evictable(self, purpose: Purpose, uploader: str) -> list[bytes]:
        self._follow_chain()
        copies = self._list_copies()
        starts = find_starts(self._ledger.state()) if copies else set()
        unneeded = [root for root in copies if root not in starts]
        last_resort = [root for root in copies if root in starts] if purpose in (Purpose.FETCH, Purpose.OWED) else []
        return [*unneeded, *self._list_uploads(purpose, uploader), *last_resort]

    def _list_uploads(self, purpose: Purpose, uploader: str) -> list[bytes]:
        """Return the uploads that may be evicted, in the order of eviction."""
        uploaded = (root for root, entry in self._entries.items() if entry.owner != CACHED)
        evictable = (root for root in uploaded if self._may_evict(root, purpose, uploader))
        return sorted(evictable, key=lambda root: self._rank(root, uploader))

    def _is_claimed(self, root: bytes) -> bool:
        return self._entries[root].owner != CACHED and (self._is_needed(root) or bool(self._list_claimants(root)))

    def _is_needed(self, root: bytes) -> bool:
        """Return whether an open task of the catalog needs a blob."""
        if root in self._usage.essential:
            return True
        # A solver that has uploaded a checkpoint on request will do so again, and all of them may not fit at once.
        entry = self._entries[root]
        return root in self._usage.parties and not (entry.was_requested and (entry.was_served or self._is_idle(root)))

    def _list_claimants(self, root: bytes) -> list[str]:
        """Return who has offered a blob for an open task, or recently. A third party's task changes neither."""
        parties = self._usage.parties.get(root, ())
        recently = self._store.now() - RECENT_SECONDS
        return [
            account
            for account, offered_at in self._entries[root].offers.items()
            if (self._is_needed(root) if account in parties else offered_at > recently)
        ]

    def _is_idle(self, root: bytes) -> bool:
        return self._store.now() - self._entries[root].used_at >= IDLE_SECONDS

    def _is_abandoned(self, root: bytes) -> bool:
        patience = AWAITED_SECONDS if root in self._usage.awaited else IDLE_SECONDS
        return self._store.now() - self._entries[root].used_at >= patience

    def _may_evict(self, root: bytes, purpose: Purpose, uploader: str) -> bool:
        usage = self._usage
        if self._is_claimed(root):
            # Uploads are free, so they must not be a way to cost a solver its stake.
            is_unpaid = not self._is_needed(root) and usage.working.isdisjoint(self._list_claimants(root))
            return purpose is Purpose.OWED and is_unpaid
        if purpose is Purpose.FETCH and usage.get_worth(root) is Worth.UNKNOWN:
            return False
        return purpose in (Purpose.PAID, Purpose.OWED) or not usage.is_others_model(root, uploader)

    def _rank(self, root: bytes, uploader: str) -> tuple[int, ...]:
        usage = self._usage
        entry = self._entries[root]
        worth = usage.get_worth(root)
        is_model = worth >= Worth.EARLIER_MODEL
        if is_model:  # they go one by one, each with its largest blob first: its small ones would free nothing
            order = [worth, usage.is_others_model(root, uploader), usage.settled_at[root], -entry.size]
        else:
            order = [not entry.is_offered_by(uploader), worth, entry.used]
        return self._is_claimed(root), is_model, *order

    def _follow_chain(self) -> None:
        head = self._ledger.head + self._ledger.finalized
        if head != self._head and self._entries:
            self._head = head
            best = self._ledger.state()
            delivered = find_delivered(best)
            self._catalog.update(best, State(self._ledger.state_at(self._ledger.finalized)), delivered)
            self._release_delivered(delivered - self._delivered)
            self._delivered = delivered
        if self._usage_version != self._catalog.version:
            self._usage_version = self._catalog.version
            self._usage = Usage(self._catalog.tasks, self._entries)

    def _release_delivered(self, roots: set[bytes]) -> None:
        """Release demanded states once they are placed: else third parties could fill a node by demanding them all."""
        if not roots:
            return
        # A submitter may have uploaded the same tensors, for a task that is yet to come.
        solvers = {solver for record in self._catalog.tasks.values() for solver in record.solvers}
        for root in roots & self._entries.keys():
            for solver in solvers.intersection(self._entries[root].offers):
                self._store.release(root, solver)

    # --- deleting what is superseded, before its space is needed

    async def run(self, bell: Notifier) -> None:
        """Make a pass whenever the chain may have changed, until cancelled."""
        while True:
            notifications = bell.count
            began = time.thread_time()
            try:
                await self.tidy()
            except OSError as error:
                logger.warning("cannot delete superseded blobs: %s", error)
            except Exception:  # it reads what solvers wrote, which must not stop the node
                logger.exception("the blob catalog could not be updated; please report this bug")
                await trio.sleep(SWEEP_SECONDS)
            await trio.sleep(min(PAUSE_FACTOR * (time.thread_time() - began), MAX_PAUSE_SECONDS))
            await bell.wait(notifications)

    async def tidy(self) -> None:
        """Bring the catalog up to date, and delete the finished work that exceeds its share of the capacity."""
        self._follow_chain()
        await self._catalog.read_proofs()
        self._follow_chain()
        now = self._store.now()
        if self._swept_version != self._catalog.version or now - self._swept_at >= SWEEP_SECONDS:
            self._swept_version = self._catalog.version
            self._swept_at = now
            self._sweep()
            self._catalog.prune()

    def _sweep(self) -> None:
        usage = self._usage
        finished: dict[Worth, list[bytes]] = {worth: [] for worth in Worth}
        for root in self._list_uploads(Purpose.PAID, CACHED):
            finished[usage.get_worth(root)].append(root)

        abandoned = filter(self._is_abandoned, finished[Worth.CHECKPOINT])
        states = [*finished[Worth.SUPERSEDED], *abandoned]
        self._store.evict(self._list_excess(states, CHECKPOINTS_SHARE))
        if self._store.follows_disk:  # nothing else would evict them until the disk is full
            self._store.evict(self._list_excess([*finished[Worth.INPUT], *finished[Worth.UNKNOWN]], 1 - MODELS_SHARE))

        excess = self._list_excess([*finished[Worth.EARLIER_MODEL], *finished[Worth.MODEL]], MODELS_SHARE)
        self._store.evict([root for root in excess if usage.get_worth(root) is Worth.EARLIER_MODEL])

        # Only a new model displaces the last ones of other runs, and it stays however large it is.
        previous = self._last_settlement
        self._last_settlement = max(usage.settled_at.values(), default=0)
        if self._last_settlement > previous:
            excess = self._list_excess(finished[Worth.MODEL], MODELS_SHARE)
            self._store.evict([root for root in excess if usage.settled_at[root] <= previous])

    def _list_excess(self, roots: Sequence[bytes], share: float) -> list[bytes]:
        """Return the first of some blobs, without which the others fit into a share of the capacity."""
        size = sum(self._entries[root].size for root in roots)
        excess = []
        for root in roots:
            if size <= share * self._store.capacity:
                break
            excess.append(root)
            size -= self._entries[root].size
        return excess

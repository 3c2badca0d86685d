"""The ledger: a node's finalized chain in the database, and layers of executed but unfinalized blocks above it.

The *best* block is the one that `solvent.chain.consensus.fork_choice` prefers of those that descend from the finalized
head. An imported block (`solvent.chain.execution`) becomes a `Layer`, and finalizing a block folds its layers into the
database in one batch, so no change of the best chain ever touches what is stored. Methods that change anything return
effects.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import replace
from types import MappingProxyType
from typing import Any

from cachetools import FIFOCache

from solvent.chain.consensus.fork_choice import Rank
from solvent.chain.effects import Commit, Effect, NewBest, NewFinalized, ReportDefect
from solvent.chain.rules import Upgrades, resolve_schedule, rules_of_block
from solvent.chain.signature_cache import VerifiedSignatures
from solvent.chain.storage.db import Batch, Database
from solvent.chain.storage.store import (
    DEFAULT_WINDOW,
    JOURNAL,
    META,
    SCHEMA_VERSION,
    UPGRADED_SCHEMA,
    Finalized,
    Gap,
    Outcome,
    Store,
    schema_for,
)
from solvent.chain.storage.views import BlockState, Layer, entry_of, layer_of
from solvent.runtime import crypto, merkle
from solvent.runtime.block import Block, Header, genesis_header, header_hash
from solvent.runtime.codec import encode
from solvent.runtime.crypto import Verify
from solvent.runtime.errors import InvalidBlock, SolventError
from solvent.runtime.genesis import build_genesis, planned_upgrades
from solvent.runtime.known_answers import validate_library
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import system
from solvent.runtime.releases.versions import newest_sealed, newest_version
from solvent.runtime.state import State
from solvent.runtime.validity import Validity


class UnknownBlock(SolventError):
    """This node does not know the block."""


class StatePruned(SolventError):
    """The block is known, but its state is no longer kept."""


class WrongGenesis(SolventError):
    """The database holds another chain."""


IsPrimary = Callable[[Header, State], bool]
"""Whether a block's author won its slot outright, judged on the state of its parent."""


class Ledger:
    """Blocks and state of one node. Mutable: `open_ledger` makes one, `on_executed` and `finalize` grow it."""

    def __init__(
        self,
        store: Store,
        is_primary: IsPrimary = lambda header, state: False,
        verify: Verify = crypto.verify,
        upgrades: Upgrades = MappingProxyType({}),
    ) -> None:
        """Open the ledger of a database that holds a chain, and restore the layers of its journal.

        If ``is_primary`` finds no primaries, as on a chain with one author, the highest block is the best. Raises
        `WrongGenesis`, or `WrongLibrary` if the signature library disagrees with consensus.
        """
        validate_library()
        finalized = store.finalized()
        if finalized is None:
            raise WrongGenesis("the database contains no chain; start the node with its genesis file first")
        if finalized.schema not in (SCHEMA_VERSION, UPGRADED_SCHEMA):
            raise WrongGenesis(
                f"the database has schema version {finalized.schema}, but this release supports up to "
                f"{UPGRADED_SCHEMA}; run solvent purge-chain and sync again, or export its blocks with the release "
                "that wrote it"
            )
        self.store, self.verify = store, verify
        self.upgrades: dict[int, int] = {**upgrades, **store.upgrades()}
        self.genesis_hash = finalized.genesis
        self.finalized, self.finalized_number = finalized.hash, finalized.number
        self.head, self.head_number = finalized.hash, finalized.number
        self.verified = VerifiedSignatures()
        self._layers: dict[bytes, Layer] = {}
        self._headers: FIFOCache[bytes, Header] = FIFOCache(1024)
        self._is_primary = is_primary
        self._primaries: dict[bytes, int] = {self.finalized: 0}
        """For each layer, the primary blocks from some finalized block up to it."""
        self._stale_journal: list[bytes] = []
        """Journaled blocks to delete: their ancestors are missing, or they ran the wrong runtime for their height."""
        for hash_, entry in store.journal():
            is_rooted = entry.block.header.parent == self.finalized or entry.block.header.parent in self._layers
            layer = layer_of(hash_, entry)
            if is_rooted and self._follows_schedule(layer):
                self._add_layer(layer)
                if self._is_better(entry.block.header.number, hash_):
                    self.head, self.head_number = hash_, entry.block.header.number
            else:
                self._stale_journal.append(hash_)

    def _follows_schedule(self, layer: Layer) -> bool:
        """Return whether a journaled block upgraded the runtime exactly if it had to. An older release, or one with
        another upgrade height, may have built it differently."""
        state, number = State(self.state_at(layer.header.parent)), layer.header.number
        written, schedule = layer.state.get(system.RUNTIME_VERSION.key), resolve_schedule(state, self.upgrades)
        version = 0 if written is None else system.RUNTIME_VERSION.decode_value(written)
        is_missed = any(height == number and later > version for later, height in schedule.items())
        return not is_missed and schedule.get(version, number) == number

    def _add_layer(self, layer: Layer) -> None:
        primary = self._is_primary(layer.header, State(self.state_at(layer.header.parent)))
        self._primaries[layer.hash] = self._primaries[layer.header.parent] + int(primary)
        self._layers[layer.hash] = layer

    def _is_better(self, number: int, hash_: bytes) -> bool:
        head = Rank(self._primaries[self.head], self.head_number, self.head)
        return Rank(self._primaries[hash_], number, hash_).is_better_than(head)

    # --- reading

    def block(self, hash_: bytes) -> Block | None:
        """Return a block by its hash, or None if it is unknown."""
        layer = self._layers.get(hash_)
        return layer.block if layer else self.store.block(hash_)

    def header(self, hash_: bytes) -> Header | None:
        """Return a header by its block's hash, or None if it is unknown."""
        if hash_ in self._layers:
            return self._layers[hash_].header
        known = self._headers.get(hash_)
        if known is None:
            known = self.store.header(hash_)
            if known is None or known.number > self.finalized_number:
                return None  # of one that was only proved to be final the parent may be missing
            self._headers[hash_] = known
        return known

    def outcome(self, hash_: bytes) -> Outcome | None:
        """Return a block's receipts and events."""
        layer = self._layers.get(hash_)
        return layer.outcome if layer else self.store.outcome(hash_)

    def hash_at(self, number: int) -> bytes | None:
        """Return the hash of the best chain's block at a height."""
        if number <= self.finalized_number:
            return self.store.hash_at(number)
        if number > self.head_number:
            return None
        return next(layer.hash for layer in self._branch(self.head) if layer.header.number == number)

    def head_header(self) -> Header:
        """Return the best block's header."""
        header = self.header(self.head)
        assert header is not None
        return header

    def state_at(self, hash_: bytes) -> BlockState:
        """Return the state after a block. Raises `UnknownBlock` or `StatePruned`."""
        if hash_ in self._layers:
            return BlockState(self.store, self._branch(hash_))
        if hash_ == self.finalized:
            return BlockState(self.store, ())
        header = self.header(hash_)
        if header is None or self.store.hash_at(header.number) != hash_:
            raise UnknownBlock(f"block 0x{hash_.hex()} is unknown to this node")
        oldest = self.oldest_state()
        if header.number < oldest:
            raise StatePruned(
                f"the state of block {header.number} was pruned: this node's oldest state is at block {oldest}; use "
                "an archive node, or one with a larger --state-pruning"
            )
        return BlockState(self.store, (), header.number)

    def changed_by(self, hash_: bytes) -> Collection[bytes] | None:
        """Return the storage keys that a block changed; None where that is not known any more."""
        if hash_ in self._layers:
            return self._layers[hash_].state.keys()
        header = self.header(hash_)
        return None if header is None else self.store.columns.changed_by(header.number)

    def oldest_state(self) -> int:
        """Return the lowest finalized block whose state is kept."""
        return self.store.columns.oldest(self.finalized_number)

    def state(self) -> State:
        """Return a disposable overlay on the best block's state."""
        return State(self.state_at(self.head))

    def schedule_upgrade(self) -> int | None:
        """Upgrade a chain with one author to the newest runtime in its next block, and return that version.

        None where there is no newer one, or the genesis file has its own plan. A requested draft is taken only by a
        chain without blocks, or a copy that was kept for it: nobody loses a chain to a forgotten option.
        """
        state, target = self.state(), newest_version()
        if not system.has_one_author(state):
            return None
        if system.is_draft(target) and self.head_number > 0 and self.store.draft() != target:
            target = newest_sealed()
        is_scheduled = any(height > self.head_number for height in resolve_schedule(state, self.upgrades).values())
        if is_scheduled or target in self.upgrades or target <= system.RUNTIME_VERSION.get(state):
            return None
        self.upgrades[target] = self.head_number + 1
        return target

    def _branch(self, hash_: bytes) -> list[Layer]:
        """Return the layers from a block down to the finalized head, newest first."""
        branch = []
        while hash_ in self._layers:
            layer = self._layers[hash_]
            branch.append(layer)
            hash_ = layer.header.parent
        return branch

    def is_ancestor(self, ancestor: bytes, hash_: bytes) -> bool:
        """Return whether ``hash_`` is ``ancestor`` or descends from it; False when either is unknown or on a dead
        branch."""
        while hash_ in self._layers:
            if hash_ == ancestor:
                return True
            hash_ = self._layers[hash_].header.parent
        header, other = self.header(ancestor), self.header(hash_)
        if header is None or other is None or header.number > other.number:
            return False
        return self.store.hash_at(header.number) == ancestor and self.store.hash_at(other.number) == hash_

    def is_live(self, hash_: bytes) -> bool:
        """Return whether a block can still be built upon: it is the finalized block, or descends from it."""
        return hash_ == self.finalized or hash_ in self._layers

    def best_containing(self, hash_: bytes) -> bytes:
        """Return the best head of all branches through a block; the block itself when nothing follows it."""
        if self.is_ancestor(hash_, self.head):
            return self.head
        ranks = [self._rank(other) for other in self._layers if self.is_ancestor(hash_, other)]
        best = Rank(-1, -1, hash_)
        for rank in ranks:
            best = rank if rank.is_better_than(best) else best
        return best.hash

    def _rank(self, hash_: bytes) -> Rank:
        number = self._layers[hash_].header.number if hash_ in self._layers else self.finalized_number
        return Rank(self._primaries[hash_], number, hash_)

    def validate(self, raw: bytes) -> Validity:
        """Return an extrinsic's validity in the next block, for the pool. Raises `InvalidExtrinsic`."""
        state, head = self.state(), self.head_header()
        rules = rules_of_block(state, head.number + 1, self.upgrades)
        is_known = self.verified.knows(raw, state, head.number + 1, self.head)
        validity = rules.validate_extrinsic(state, head, raw, is_known)
        if not is_known:
            self.verified.remember(raw, state, head.number + 1, self.head)
        return validity

    def is_verified(self, context: Context, raw: bytes) -> bool:
        """Return whether `validate` has found the signature of a body's item good, on the fork of the block being
        executed."""
        return self.verified.knows(raw, context.state, context.number, context.parent_hash)

    # --- writing

    def on_executed(self, layer: Layer, finalize: bool = False, journal: bool = True) -> list[Effect]:
        """Add an executed block. With ``finalize`` it is final at once, as on a chain with one author.

        Without ``journal`` nothing is written: a restart loses the block, and fetches it again.
        """
        if layer.hash in self._layers or self.store.block(layer.hash) is not None:
            return []
        if layer.header.parent != self.finalized and layer.header.parent not in self._layers:
            raise InvalidBlock(f"block {layer.header.number} does not descend from the finalized block")
        self._add_layer(replace(layer, defects=()))  # a traceback holds on to all that the execution knew
        effects: list[Effect] = []
        if journal and not finalize:
            effects.append(Commit({JOURNAL + layer.hash: encode(entry_of(layer))}))
        effects += self._update_best(layer)
        if finalize:
            commit, *rest = self.finalize(layer.hash)
            effects = [commit, *effects, *rest]
        return [*effects, *(ReportDefect(layer.block, defect) for defect in layer.defects)]

    def _update_best(self, layer: Layer) -> list[NewBest]:
        if not self._is_better(layer.header.number, layer.hash):
            return []
        if layer.header.parent == self.head:
            self.head, self.head_number = layer.hash, layer.header.number
            return [NewBest(layer.hash, layer.header.number, (layer.hash,), ())]
        old = self._branch(self.head)
        self.head, self.head_number = layer.hash, layer.header.number
        return [self._describe_reorg(old, self._branch(layer.hash))]

    def finalize(self, hash_: bytes, justification: bytes = b"") -> list[Effect]:
        """Make a layer final: fold it and its ancestors into the database, drop every layer on another fork.

        ``justification`` is the voters' proof of it, where there are voters; it is kept for peers who catch up. The
        first effect is one batch; the ledger already answers as if it were committed, so commit it at once.
        """
        if hash_ not in self._layers:
            raise UnknownBlock(f"block 0x{hash_.hex()} is not among this node's unfinalized blocks")
        batch: Batch = {}
        branch = list(reversed(self._branch(hash_)))
        for layer in branch:
            self.store.stage_finalized(batch, layer, self.genesis_hash)
        if justification:
            self.store.stage_justification(batch, branch[-1].header, justification)
        number = branch[-1].header.number
        before = self._branch(self.head)
        kept: dict[bytes, Layer] = {}
        for other, layer in self._layers.items():  # parents come first
            if layer.header.parent == hash_ or layer.header.parent in kept:
                kept[other] = layer
        for dropped in (*(self._layers.keys() - kept.keys()), *self._stale_journal):
            batch[JOURNAL + dropped] = None
        self._stale_journal = []
        self._layers, self.finalized, self.finalized_number = kept, hash_, number
        self._primaries = {other: self._primaries[other] for other in (hash_, *kept)}
        effects: list[Effect] = [Commit(batch)]
        if self.head != hash_ and self.head not in kept:
            effects.append(self._leave_dead_branch(before, branch))
        return [*effects, NewFinalized(hash_, number)]

    def discard(self, is_unwanted: Callable[[int, bytes], bool]) -> list[Effect]:
        """Drop the unfinalized blocks whose height and hash are unwanted, with their descendants."""
        kept: dict[bytes, Layer] = {}
        for hash_, layer in self._layers.items():  # parents come first
            has_parent = layer.header.parent == self.finalized or layer.header.parent in kept
            if has_parent and not is_unwanted(layer.header.number, hash_):
                kept[hash_] = layer
        batch: Batch = {JOURNAL + dropped: None for dropped in self._layers.keys() - kept.keys()}
        if not batch:
            return []
        before = self._branch(self.head)
        self._layers = kept
        self._primaries = {hash_: self._primaries[hash_] for hash_ in (self.finalized, *kept)}
        if self.head == self.finalized or self.head in kept:
            return [Commit(batch)]
        return [Commit(batch), self._leave_dead_branch(before, [])]

    def jump(self, header: Header, batch: Batch) -> list[Effect]:
        """Finalize a block that was never executed here, and whose whole state is in the store's spare generation.

        Everything not final is dropped, and the blocks left out become a gap. ``batch`` is the caller's part of the one
        batch, which is the first effect; as with `finalize`, commit it at once.
        """
        hash_, store = header_hash(header), self.store
        for key, _ in store.database.range(JOURNAL):
            batch[key] = None
        store.stage_generation(batch)
        schema = schema_for(store.spare_columns.state.get(system.RUNTIME_VERSION.key))
        batch[META + b"finalized"] = encode(Finalized(schema, self.genesis_hash, header.number, hash_))
        before = store.gap()
        lowest = self.finalized_number + 1 if before is None else before.low
        store.stage_gap(batch, Gap(lowest, header.number, hash_))
        store.use_generation()
        self._layers, self._primaries = {}, {hash_: 0}
        self.finalized = self.head = hash_
        self.finalized_number = self.head_number = header.number
        return [Commit(batch), NewBest(hash_, header.number, (), ()), NewFinalized(hash_, header.number)]

    def _leave_dead_branch(self, before: list[Layer], finalized: list[Layer]) -> NewBest:
        """Make the finalized block's best descendant the best block, after the previous one's fork was abandoned."""
        self.head, self.head_number = self.finalized, self.finalized_number
        for hash_, layer in self._layers.items():
            if self._is_better(layer.header.number, hash_):
                self.head, self.head_number = hash_, layer.header.number
        return self._describe_reorg(before, [*self._branch(self.head), *reversed(finalized)])

    def _describe_reorg(self, old: list[Layer], new: list[Layer]) -> NewBest:
        """Return the change from one branch to the best one, both newest first and back to where they may part."""
        known, kept = {layer.hash for layer in old}, {layer.hash for layer in new}
        enacted = tuple(layer.hash for layer in reversed(new) if layer.hash not in known)
        retracted = [layer for layer in reversed(old) if layer.hash not in kept]
        returned = tuple(raw for layer in retracted for raw in layer.block.body)
        return NewBest(self.head, self.head_number, enacted, tuple(layer.hash for layer in retracted), returned)


def open_ledger(
    database: Database,
    config: dict[str, Any],
    window: int | None = DEFAULT_WINDOW,
    is_primary: IsPrimary = lambda header, state: False,
    verify: Verify = crypto.verify,
    block_window: int | None = None,
) -> Ledger:
    """Open the ledger of the chain that ``config`` (a genesis file) starts, initializing an empty database.

    ``window`` blocks of past state are kept, and ``block_window`` finalized blocks; None keeps all. Raises
    `WrongGenesis` when the database holds another chain.
    """
    store = Store(database, window, block_window)
    changes = build_genesis(config).changes()
    update = merkle.update(lambda path: None, changes)
    header = genesis_header(update.root)
    hash_ = header_hash(header)
    stored = store.finalized()
    if stored is None:
        batch: Batch = {}
        layer = Layer(hash_, Block(header, ()), Outcome((), ()), changes, update.nodes)
        store.stage_finalized(batch, layer, hash_)
        database.write(batch, sync=True)
    elif stored.genesis != hash_:
        raise WrongGenesis(
            f"{database.path} contains the chain with genesis 0x{stored.genesis.hex()[:16]}..., but the chosen chain "
            f"has 0x{hash_.hex()[:16]}...; pass the --chain that it was started with, or use another --base-path. "
            "To start over, delete its blocks and models with `solvent purge-chain --base-path DIR`"
        )
    return Ledger(store, is_primary, verify, planned_upgrades(config))

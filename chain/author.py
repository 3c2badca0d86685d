"""Block authoring: fill a block from the pool incrementally, then compute its state root and seal it.

The author runs the same executive as an importer. It relies on the pool for signatures, which checked each one once.

An extrinsic that does not fit never pays, so it must keep no other out, and cost the author next to nothing. The author
therefore goes through the whole pool, and compares the weight and length that the pool knows with the space that is
left. It decodes only what seems to fit. If that proves wrong, it corrects the pool, and makes the mistake only once.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Protocol

from solvent.chain.ledger import Ledger
from solvent.chain.pool import Pool, PoolEntry
from solvent.chain.rules import announced_version, rules_of_block
from solvent.chain.storage.store import read_outcome
from solvent.chain.storage.views import Layer, ReadCache
from solvent.runtime import merkle
from solvent.runtime.block import (
    BeaconOutput,
    Block,
    DigestItem,
    Header,
    Seal,
    Slot,
    extrinsics_root,
    header_hash,
    seal_message,
)
from solvent.runtime.errors import InvalidBlock, InvalidExtrinsic
from solvent.runtime.pallet import Defect
from solvent.runtime.pallets import session, system, timestamp
from solvent.runtime.state import State
from solvent.runtime.validity import Validity, class_limits

MAX_MISFITS = 16
"""After so many moves that failed their dry run and then did not fit, the author trusts the dry runs of the others."""


class Signer(Protocol):
    """An interface that signs for one account without exposing its secret key."""

    @property
    def public(self) -> bytes:
        """The account's public key."""

    def sign(self, message: bytes) -> bytes:
        """Return the account's signature of ``message``."""


class BlockBuilder:
    """Builds one block, as a job that can be paused between extrinsics. Mutable; call `step` until it returns False."""

    def __init__(
        self,
        ledger: Ledger,
        pool: Pool,
        slot: Slot,
        milliseconds: int,
        now: float,
        output: BeaconOutput | None = None,
        report: Callable[[State], bytes | None] = lambda state: None,
    ) -> None:
        """Start a block on the best one. Its time is ``milliseconds``, or just after its parent's if that is later.

        With several authors, ``output`` proves the slot claim, and ``report`` returns an inherent that reports an
        equivocation, if a block with that state can carry one.
        """
        self._pool, self._now = pool, now
        self._parent, self._genesis_hash = ledger.head_header(), ledger.genesis_hash
        self._view = ledger.state_at(ledger.head)
        self._state = State(ReadCache(self._view))
        self._digest: tuple[DigestItem, ...] = (slot, *(() if output is None else (output,)))
        time = max(milliseconds, timestamp.earliest_next(self._state))
        self._defects: list[Defect] = []
        self._rules = rules_of_block(self._state, self._parent.number + 1, ledger.upgrades, self._defects)
        self._context = self._rules.initialize_block(self._state, self._parent, self._digest)
        for raw in self._rules.build_inherents(time, None if output is None else self._noted_final(ledger)):
            self._rules.apply_extrinsic(self._context, raw)
        for inherent in (session.build_note(self._context, announced_version(self._state)), report(self._state)):
            if inherent is not None:
                self._rules.apply_extrinsic(self._context, inherent)
        self._candidates: Iterator[PoolEntry | None] = self._order_candidates()
        self._skipped: set[bytes] = set()
        self._demoted: set[bytes] = set()
        """Hashes of the operational extrinsics whose dry run has failed in this block."""
        self._demoted_misfits = 0
        self._block_limits = class_limits(self._state, operational=True)
        self._ordinary_limits = class_limits(self._state, operational=False)

    def _noted_final(self, ledger: Ledger) -> int:
        """Return the finalized height to note: this node's, or the chain's if that is higher."""
        return max(ledger.finalized_number, system.FINALIZED.get(self._state))

    def _order_candidates(self) -> Iterator[PoolEntry | None]:
        """Yield the pool's extrinsics, and None for a step that only postponed one.

        Operational calls that fail by now do not pause the clock, so they must not take space from those that succeed.
        They come after these, but still ahead of all tips, because their senders' next moves wait for them.
        """
        postponed: list[PoolEntry] = []
        postponed_tags: set[bytes] = set()
        for entry in self._pool.ready():
            if not entry.validity.operational:
                yield from postponed
                postponed.clear()
                postponed_tags.clear()
                yield entry
            elif not postponed_tags.isdisjoint(entry.validity.requires) or self._has_lost_class(entry):
                postponed.append(entry)
                postponed_tags.update(entry.validity.provides)
                yield None
            else:
                yield entry
        yield from postponed

    def _has_lost_class(self, entry: PoolEntry) -> bool:
        """Return whether an operational extrinsic is an ordinary one at this point of the block. If so the pool is
        told, so that it is not tried for free in every block."""
        if not self._is_worth_trying(entry):
            return False
        with suppress(InvalidExtrinsic):
            self._revalidate(entry)
            if entry.validity.operational:
                return False
        self._demoted.add(entry.hash)
        return True

    def _revalidate(self, entry: PoolEntry) -> None:
        """Tell the pool an extrinsic's weight and class at this point of the block. Raises `InvalidExtrinsic`."""
        validity = self._rules.validate_extrinsic(self._state, self._parent, entry.raw, verified=True)
        self._pool.reclassify(entry, validity)

    def _is_worth_trying(self, entry: PoolEntry) -> bool:
        """Return whether an extrinsic's predecessor is included, and it fits or the pool may be wrong about that."""
        if not self._skipped.isdisjoint(entry.validity.requires):
            return False
        # A dry run within a block is not exact, so the executive has the last word on a move that has failed one.
        may_succeed = entry.hash in self._demoted and self._demoted_misfits < MAX_MISFITS
        return entry.is_provisional or may_succeed or self._fits(entry.validity)

    def _fits(self, validity: Validity) -> bool:
        """Return whether this weight and length fit into the block, by the rule that all runtime versions have."""
        used = self._context
        weight_limit, length_limit = self._block_limits
        if used.weight + validity.weight > weight_limit or used.length + validity.length > length_limit:
            return False
        if validity.operational:
            return True
        weight_limit, length_limit = self._ordinary_limits
        has_weight = used.normal_weight + validity.weight <= weight_limit
        return has_weight and used.normal_length + validity.length <= length_limit

    def step(self) -> bool:
        """Apply the pool's next extrinsic, or pass over it. Return False once none is left."""
        try:
            entry = next(self._candidates)
        except StopIteration:
            return False
        if entry is None:
            return True
        is_included = self._is_worth_trying(entry) and self._try(entry)
        if not is_included:
            self._skipped.update(entry.validity.provides)
        return True

    def _try(self, entry: PoolEntry) -> bool:
        """Apply an extrinsic, and return whether it is included. If it is not, tell the pool why."""
        try:
            self._rules.apply_extrinsic(self._context, entry.raw, verified=True)
        except InvalidExtrinsic as error:
            if error.code == "block_full":
                self._on_misfit(entry)
            elif error.code != "future_nonce":
                self._pool.on_invalid(entry.hash, self._now, error.code)
            return False
        except InvalidBlock:
            # Only inherents raise this, and a pool holds none; dropping the entry keeps authoring alive regardless.
            self._pool.on_invalid(entry.hash, self._now)
            return False
        return True

    def _on_misfit(self, entry: PoolEntry) -> None:
        """Correct what the pool knows of an extrinsic that was tried and did not fit, or drop it if it is invalid."""
        if entry.hash in self._demoted:
            self._demoted_misfits += 1
        try:
            self._revalidate(entry)
        except InvalidExtrinsic as error:
            self._pool.on_invalid(entry.hash, self._now, error.code)

    def finish(self, signer: Signer) -> Layer:
        """Finalize the block's state and seal its header."""
        context = self._context
        receipts = self._rules.finalize_block(context)
        body = tuple(context.body)
        digest = (*self._digest, *context.logs)
        changes = self._state.changes()
        update = merkle.update(self._view.get_node, changes)
        header = Header(header_hash(self._parent), self._parent.number + 1, update.root, extrinsics_root(body), digest)
        seal = Seal(signer.sign(seal_message(header, self._genesis_hash)))
        sealed = Header(header.parent, header.number, update.root, header.extrinsics_root, (*digest, seal))
        outcome, defects = read_outcome(receipts, context, self._defects)
        return Layer(header_hash(sealed), Block(sealed, body), outcome, changes, update.nodes, defects)

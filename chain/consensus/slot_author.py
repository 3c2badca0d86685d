"""Slot-based authoring: evaluate the VRF at the start of each slot, and author a block if this node is eligible.

A block is made in pieces, like an import, and is full when its share of the slot is over. The slot is recorded with the
block, so a restarted node never seals a second block for it, with whichever of its keys. While finality lags behind,
authors slow down together: blocks that may all be thrown away help nobody. And an author that cannot keep up with
executing what the others make holds back until it has: on an old parent it would only add a fork, and everybody's load.
"""

from __future__ import annotations

from collections.abc import Callable

from solvent.chain.author import BlockBuilder
from solvent.chain.consensus.evidence import EvidenceBook
from solvent.chain.consensus.keyring import KeyInUse, Keyring
from solvent.chain.consensus.slots import SlotClock, SlotSigner, claim_slot, slot_of_header
from solvent.chain.effects import Commit, Effect, Publish
from solvent.chain.ledger import Ledger
from solvent.chain.network.messages import BLOCKS, Announce, encode_message
from solvent.chain.pool import Pool
from solvent.chain.storage.store import META
from solvent.chain.storage.views import Layer
from solvent.runtime.block import Header, Slot, slot_of
from solvent.runtime.codec import U63, decode, encode
from solvent.runtime.errors import InvalidBlock
from solvent.runtime.pallets import randomness, system
from solvent.runtime.pallets.staking.presence import LAG_LIMIT
from solvent.runtime.seals import validate_seal

AUTHORED = META + b"authored"
LAG_STEP = 8
"""Each so many unfinalized blocks beyond `LAG_LIMIT` make authors wait one slot more."""
MAX_PAUSE_SLOTS = 16
"""Longer than that nobody waits, whatever others do."""
BUILDING_SHARE = 3
"""One third of a slot is for filling the block; the rest is for everybody to get it."""


class SlotAuthor:
    """Authors blocks in this node's slots. Mutable; `on_time` starts a block, and `work` continues it while
    `has_work`."""

    def __init__(self, ledger: Ledger, pool: Pool, clock: SlotClock, keys: Keyring, evidence: EvidenceBook) -> None:
        self._evidence = evidence
        self._ledger, self._pool, self._clock, self._keys = ledger, pool, clock, keys
        stored = ledger.store.database.get(AUTHORED)
        self._authored: int = decode(stored, U63) if stored else -1
        self._last_slot = self._authored
        self._held_since = -1
        """The first slot in which this node held back because it could not keep up; -1 when it did not."""
        self._filled_slot = -1
        self._in_progress: tuple[BlockBuilder, SlotSigner, int] | None = None

    @property
    def has_work(self) -> bool:
        """Whether a block is being made."""
        return self._in_progress is not None

    def silent_until(self, now: float) -> float | None:
        """Return when this validator may author again, in Unix seconds, if it has signed a slot far ahead."""
        if not self._keys or self._clock.judge(self._authored, now) != "too early":
            return None
        return self._clock.milliseconds_of(self._authored + 1) / 1000

    def on_time(self, now: float, is_overloaded: bool = False) -> None:
        """Start authoring if the current slot is this node's. ``is_overloaded`` is the importer's state."""
        slot = self._clock.slot_at(now)
        # If the clock was set back, slots that only passed come again. Those up to the last signed one stay closed.
        if slot <= self._authored or slot == self._last_slot or self._in_progress is not None or not self._keys:
            return
        self._last_slot = slot
        if is_overloaded and not 0 <= self._held_since <= slot:
            self._held_since = slot
        if is_overloaded and slot - self._held_since < MAX_PAUSE_SLOTS:
            return
        self._held_since = -1
        ahead = slot - slot_of_header(self._ledger.head_header())
        if ahead < self._interval():
            return
        state = self._ledger.state()
        consensus = system.parameters(state).consensus
        epoch = randomness.epoch_at(state, slot)
        signer = self._keys.in_office(epoch.authorities)
        claim = None if signer is None else claim_slot(epoch, consensus, slot, signer)
        if signer is None or claim is None:
            return
        time, report = self._clock.milliseconds_of(slot), self._evidence.build_inherent
        builder = BlockBuilder(self._ledger, self._pool, Slot(slot, signer.public), time, now, claim.output, report)
        self._in_progress = (builder, signer, slot)

    def observe(self, header: Header) -> list[KeyInUse]:
        """Check an announced header for use of this node's key by another node, after the last block authored here."""
        try:
            claim = slot_of(header.digest)
            if claim.author not in self._keys or claim.slot <= self._authored:
                return []
            validate_seal(header, self._ledger.genesis_hash, self._ledger.verify)
        except InvalidBlock:
            return []
        return [KeyInUse(claim.author, f"block {header.number}")]

    def _interval(self) -> int:
        """Return the slots between two blocks: one, or more as finality lags."""
        excess = self._ledger.head_number - self._ledger.finalized_number - LAG_LIMIT
        return 1 if excess <= 0 else min(1 + excess // LAG_STEP, MAX_PAUSE_SLOTS)

    def work(self, now: float, out_of_time: Callable[[], bool]) -> tuple[Layer | None, list[Effect]]:
        """Continue or finish the block. Return it once it is done, and the effects."""
        assert self._in_progress is not None
        builder, signer, slot = self._in_progress
        deadline = self._clock.start_of(slot) + self._clock.slot_milliseconds / 1000 / BUILDING_SHARE
        # An overloaded node starts after the deadline. It still gets one time slice, or all its blocks would be empty.
        may_fill, self._filled_slot = now < deadline or self._filled_slot != slot, slot
        while may_fill and builder.step():
            if out_of_time():
                return None, []
        self._in_progress = None
        if signer.public not in self._keys:
            return None, []
        layer = builder.finish(signer)
        if not self._ledger.is_live(layer.header.parent):
            return None, []
        try:
            effects = self._ledger.on_executed(layer)
        except InvalidBlock:
            return None, []
        self._authored = slot
        announced = Publish(BLOCKS, encode_message(Announce(layer.header)))
        recorded = [
            Commit({**effect.batch, AUTHORED: encode(slot)}) if isinstance(effect, Commit) else effect
            for effect in effects
        ]
        return layer, [*recorded, announced]

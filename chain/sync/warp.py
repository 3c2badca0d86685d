"""Warp sync: join a long chain from proofs of its authority set changes and the state of one finalized block.

Each change of the authority set was made final by the set before it, so a chain of *steps*, one a change, leads from a
set that this node trusts to the present one. The last step is a final block; its state is downloaded
(`solvent.chain.sync.state_download`) and becomes this node's own. Blocks after it come as usual, those before it in the
background (`solvent.chain.sync.history`).

The set that a warp starts with should have stake that can still be slashed: members who have withdrawn theirs may sign
another history, and lose nothing. From genesis that is so for a young network only. Otherwise a *checkpoint* is needed,
a recent block that a person trusts: the change of authorities at or before it is the *anchor*, and the steps must lead
through it. The last block must be the checkpoint, or descend from it (`solvent.chain.sync.warp_descent`).

Below the anchor, a peer can serve validly signed steps of another history. So a peer continues an unanchored proof only
if it has served the last step itself. Otherwise the proof starts over, and nobody is blamed.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from solvent.chain.consensus.slots import SlotClock, slot_of_header
from solvent.chain.effects import Ask, Commit, Effect, Punish
from solvent.chain.ledger import Ledger
from solvent.chain.network.messages import (
    MAX_RESPONSE_BYTES,
    WARP,
    WarpRequest,
    WarpResponse,
    WarpStep,
    decode_message,
)
from solvent.chain.network.requests import Requests
from solvent.chain.storage.columns import height_key
from solvent.chain.storage.db import Batch
from solvent.chain.storage.store import HEADER, HEIGHT, JUSTIFICATION, META, changes_authorities
from solvent.chain.sync.block_sync import PeerState, SyncStage
from solvent.chain.sync.state_download import DOWNLOAD, StateDownload
from solvent.chain.sync.warp_anchor import AnchorSearch
from solvent.chain.sync.warp_descent import DescentCheck
from solvent.runtime.block import Authority, Header, header_hash
from solvent.runtime.codec import U63, Hash, Record, decode, encode, replace
from solvent.runtime.errors import CodecError, InvalidBlock, SolventError
from solvent.runtime.finality import InvalidJustification, TrustedSet, follow_step
from solvent.runtime.pallets import session, system
from solvent.runtime.state import State
from solvent.runtime.voters import InvalidAuthorities

PROVED = META + b"warp"
PASSED = META + b"passed checkpoint"
"""The checkpoint of the last finished warp. The block itself may be pruned, or not downloaded yet."""
MIN_GAP = 512
"""Fewer blocks than this are executed sooner than a state is downloaded."""
FRESH = 32
"""A final block is fresh enough while nobody claims one that is so much higher."""
FINAL_BELOW_BEST = 2
SETTLE_SECONDS = 3.0
"""After the first peer others may come: one alone does not decide that there is nothing to warp to."""
PAUSE_SECONDS = 10.0
FALSE_POINTS, MALFORMED_POINTS = 100, 50


class CheckpointNeeded(SolventError):
    """The authority set to start with may have withdrawn its stake: nothing that it signed can be relied on."""


@dataclass(frozen=True, slots=True)
class WarpOptions:
    """Warp sync options: the hash of a trusted block, and the minimum distance at which to warp."""

    checkpoint: bytes | None = None
    least_gap: int = MIN_GAP
    is_required: bool = True
    """Whether a checkpoint that is too old stops the node. Otherwise it executes the blocks that lead to it."""
    is_invited: bool = False
    """Whether the checkpoint comes later, by `Warp.restart`. It is the newest that there is, so it may have any age."""


@dataclass(frozen=True, slots=True)
class WarpRefused:
    """The requested warp sync is impossible. If that ``is_fatal``, the node cannot continue; else it syncs fully."""

    reason: str
    is_fatal: bool = True


class Proved(Record):
    """A warp proof's progress: a finalized block, the authority set after it, and its checkpoint (``anchored``)."""

    number: U63
    hash: Hash
    set_id: U63
    authorities: tuple[Authority, ...]
    checkpoint: bytes
    anchored: bool


@dataclass(frozen=True, slots=True)
class _Extension:
    """A warp proof after one more response, whose signatures are verified. ``batch`` stores its set changes."""

    proved: Proved
    last: tuple[Header, bytes]
    batch: Batch


def slashable_seconds(state: State) -> float:
    """Return for how many seconds after a block its set can still be slashed, even if the block ends its era.

    That is one era less than `session.punishable_slots`, which counts from the era's start. A network that unbonds in
    two eras guarantees no such time, and gets one era: otherwise no block would be recent enough.
    """
    network = system.parameters(state)
    era_slots = network.consensus.epoch_slots * network.consensus.era_sessions
    slots = max(session.punishable_slots(state) - era_slots, era_slots)
    return slots * network.block.slot_milliseconds / 1000


def choose_warp(ledger: Ledger, began: float | None, checkpoint: bytes | None, now: float) -> WarpOptions | None:
    """Plan a warp sync from what this node has; None if its finalized block is too recent for that to pay.

    ``began`` is when the network began, in Unix seconds, if its genesis file says so. Raises `CheckpointNeeded`.
    """
    state = State(ledger.state_at(ledger.finalized))
    session.require_sessions(state)
    header = ledger.header(ledger.finalized)
    assert header is not None
    clock = SlotClock(system.parameters(state).block.slot_milliseconds)
    since = clock.start_of(slot_of_header(header)) if header.number else began
    if header.number and clock.slot_at(now) - slot_of_header(header) < MIN_GAP:
        return None
    if checkpoint is not None and not has_passed(ledger, checkpoint):
        return WarpOptions(checkpoint)
    _require_recent(since, slashable_seconds(state), now)
    return WarpOptions()


def has_passed(ledger: Ledger, checkpoint: bytes) -> bool:
    """Return whether this node has finalized a checkpoint, or has warped by it."""
    header = ledger.header(checkpoint)
    is_final = header is not None and header.number <= ledger.finalized_number
    return is_final or ledger.store.database.get(PASSED) == checkpoint


def has_begun_sync(ledger: Ledger) -> bool:
    """Return whether an earlier start has finalized a block, or proved one to be final."""
    return ledger.finalized_number > 0 or ledger.store.database.get(PROVED) is not None


def discard_proofs(ledger: Ledger) -> Commit:
    """Delete the proofs of an unfinished warp. They may be of another chain, and peers would be served them."""
    store = ledger.store
    batch: Batch = {PROVED: None, DOWNLOAD: None}
    number = ledger.finalized_number
    while (kept := store.next_justification(number + 1)) is not None:
        number = kept[0]
        batch[JUSTIFICATION + height_key(number)] = None
        batch[HEIGHT + height_key(number)] = None
        if (hash_ := store.hash_at(number)) is not None:
            batch[HEADER + hash_] = None
    return Commit(batch)


def _require_recent(since: float | None, limit: float, now: float) -> None:
    advice = "pass the hash of a recent, trusted block with --checkpoint, or use --sync full"
    if since is None:
        raise CheckpointNeeded(f"the genesis file has no start time for the network; {advice}")
    if now - since >= limit:
        raise CheckpointNeeded(
            f"this node's validator set is {(now - since) / 3600:.1f} hours old. After {limit / 3600:.1f} hours, "
            f"validators can have unbonded and could sign a false history; {advice}"
        )


class Warp:
    """A warp sync. Mutable; call `advance` after each event while `is_active`. No blocks are imported until it ends."""

    def __init__(
        self,
        ledger: Ledger,
        clock: SlotClock,
        requests: Requests[Any],
        peers: dict[str, PeerState],
        options: WarpOptions,
    ) -> None:
        self._ledger, self._clock, self._requests, self._peers = ledger, clock, requests, peers
        self._options = options
        self.is_active = True
        self.download: StateDownload | None = None
        self._is_abandoned = False
        self._settled_at: float | None = None
        self._attempt = 0
        """Counts the restarts, so that answers to earlier requests are dropped."""
        self.restart(options.checkpoint)

    def restart(self, checkpoint: bytes | None) -> None:
        """Start with this checkpoint. Only what was proved and downloaded for the same one is kept."""
        self._drop_requests()
        self.checkpoint = checkpoint
        self._is_refused = False
        self._base: tuple[int, bytes] | None = None
        """The height and hash of the checkpoint, and later of its highest known descendant."""
        self._prover = ""
        """The peer that has served the last step."""
        self._last: tuple[Header, bytes] | None = None
        """The last final block, with its justification."""
        recalled = self._recall()
        self._proved = recalled or self._begin()
        self._anchor: tuple[int, bytes] | None = None
        self._search: AnchorSearch | None = None
        """The search for the anchor, while it lasts."""
        if checkpoint is not None:
            self._search = AnchorSearch(self._ledger.genesis_hash, self._requests, self._peers, checkpoint)
        self._exhausted: set[str] = set()
        """Peers that have nothing newer than what is proved."""
        self._paused: dict[str, float] = {}
        self._has_leftovers = recalled is None and checkpoint is not None
        if not self._has_leftovers and not self._awaits_checkpoint:
            self.download = StateDownload.resume(self._ledger, self._requests)

    def abandon(self) -> None:
        """End at the next `advance`, without a state, so that the node executes the blocks instead."""
        self._drop_requests()
        self._is_abandoned = True

    def _drop_requests(self) -> None:
        self._attempt += 1
        self._is_asking = False
        self._unconfirmed: tuple[_Extension, DescentCheck] | None = None
        self._drop_download()

    def _drop_download(self) -> None:
        if self.download is not None:
            self.download.is_cancelled = True
        self.download = None

    def _begin(self) -> Proved:
        """Start from the block that this node has finalized itself."""
        ledger = self._ledger
        state = State(ledger.state_at(ledger.finalized))
        header = ledger.header(ledger.finalized)
        assert header is not None
        members = session.authorities_of(session.MEMBERS.get(state))
        checkpoint = self.checkpoint or b""
        set_id = session.current(state).set_id
        return Proved(header.number, ledger.finalized, set_id, members, checkpoint, not checkpoint)

    def _recall(self) -> Proved | None:
        """Restore what was proven before a restart, unless it is obsolete."""
        store = self._ledger.store
        data = store.database.get(PROVED)
        known = None if data is None else decode(data, Proved)
        if known is None or known.number <= self._ledger.finalized_number:
            return None
        header, justification = store.header(known.hash), store.justification(known.number)
        if known.checkpoint != (self.checkpoint or b"") or header is None or justification is None:
            return None
        self._last = (header, justification)
        return known

    # --- reading

    @property
    def has_work(self) -> bool:
        """Whether `work` would do something."""
        return self.is_active and self.download is not None and (self.download.has_work or self.download.is_complete)

    @property
    def target(self) -> int:
        """The highest block that is known to be final."""
        return max(self._position(), 0 if self.download is None else self.download.target.number)

    @property
    def stage(self) -> SyncStage:
        """What is being asked for."""
        if self._awaits_checkpoint or self._search is not None:
            return "checkpoint"
        return "proofs" if self.download is None else "state"

    @property
    def progress(self) -> tuple[bytes, int, float]:
        """A value that changes whenever ancestors of the checkpoint, validator sets or state have arrived."""
        walk = self._search if self._unconfirmed is None else self._unconfirmed[1]
        wanted = b"" if walk is None else walk.wanted
        share = 0.0 if self.download is None else self.download.share
        return wanted, self._proved.set_id, share

    @property
    def unserved_checkpoint(self) -> bytes | None:
        """The checkpoint, while the peers that were asked for it have not served it."""
        is_unserved = self._search is not None and self._search.is_unserved
        return self.checkpoint if is_unserved else None

    @property
    def _awaits_checkpoint(self) -> bool:
        return self._options.is_invited and self.checkpoint is None

    @property
    def _has_checkpoint(self) -> bool:
        """Whether the proof has got as far as the checkpoint, if there is one."""
        return self._proved.anchored and (self._base is None or self._position() >= self._base[0])

    def _position(self) -> int:
        return max(self._proved.number, self._last[0].number if self._last else 0)

    # --- events

    def work(self) -> list[Effect]:
        """Clear space for a download, or adopt the state once it is complete."""
        download = self.download
        assert download is not None
        if download.has_work:
            return download.work()
        batch: Batch = {**download.finish(), PROVED: None}
        if self.checkpoint is not None:
            batch[PASSED] = self.checkpoint
        self._ledger.store.stage_proved(batch, download.target, download.justification)
        self.is_active, self.download = False, None
        return self._ledger.jump(download.target, batch)

    def advance(self, now: float) -> list[Effect | WarpRefused]:
        """Request the missing proofs or state."""
        if self._is_abandoned:
            self.is_active = False
            return [discard_proofs(self._ledger)]
        if self._settled_at is None and self._peers:
            self._settled_at = now + SETTLE_SECONDS
        if self._settled_at is None or now < self._settled_at or not self.is_active or self._is_refused:
            return []
        if self._awaits_checkpoint:
            return []
        if self._has_leftovers:
            self._has_leftovers = False
            return [discard_proofs(self._ledger)]
        if self._search is not None:
            return self._find_anchor(self._search, now)
        if self._unconfirmed is not None:
            return self._confirm(*self._unconfirmed, now)
        effects: list[Effect | WarpRefused] = []
        if self.download is not None:
            able = self._holders(self.download.target.number)
            effects += self.download.advance(able, now)
            if not self.download.is_stuck(able, now):
                return effects
            self._exhausted.clear()
        return [*effects, *self._ask_steps(now)]

    def _holders(self, number: int) -> list[str]:
        """Return the peers that should have that finalized block's state by now. A status is a few seconds old."""
        return [
            peer
            for peer, state in self._peers.items()
            if state.finalized_number >= number or state.best_number > number + FINAL_BELOW_BEST
        ]

    # --- the anchor

    def _find_anchor(self, search: AnchorSearch, now: float) -> list[Effect | WarpRefused]:
        """Judge what the search has found so far, and continue with the steps once it has the anchor."""
        if search.header is not None and not self._options.is_invited:
            try:
                age = now - self._clock.start_of(slot_of_header(search.header))
            except InvalidBlock as error:
                return self._refuse(f"the checkpoint is not a block of this network: {error}")
            limit = slashable_seconds(State(self._ledger.state_at(self._ledger.finalized)))
            if age >= limit:
                return self._on_old_checkpoint(age, limit)
        if search.anchor is None:
            return [*search.advance(now)]
        number, hash_ = search.anchor
        if number <= self._ledger.finalized_number:
            if self._ledger.store.hash_at(number) != hash_:
                advice = "check --checkpoint and --chain"
                return self._refuse(f"the checkpoint conflicts with this node's finalized blocks; {advice}")
            self._proved = replace(self._proved, anchored=True)
        assert search.header is not None
        self._anchor = search.anchor
        self._base = (search.header.number, header_hash(search.header))
        self._search = None
        return self.advance(now)

    def _on_old_checkpoint(self, age: float, limit: float) -> list[Effect | WarpRefused]:
        reason = (
            f"the checkpoint is {age / 3600:.1f} hours old; use a block from the last {limit / 3600:.1f} hours, "
            "as recent as possible"
        )
        if self._options.is_required:
            return self._refuse(reason)
        self.abandon()
        return [WarpRefused(reason, is_fatal=False)]

    def _refuse(self, reason: str) -> list[Effect | WarpRefused]:
        """Stop asking. An inviter's checkpoint does not stop the node, which tries another."""
        self._is_refused = True
        return [] if self._options.is_invited else [WarpRefused(reason)]

    # --- steps

    def _ask_steps(self, now: float) -> list[Ask]:
        """Request proofs from a peer that reports a higher block; if none has more, continue with the state."""
        position = self._position()
        distance = FRESH if self._has_checkpoint and (self._last or self.download) else 0
        ahead = [
            peer
            for peer, state in self._peers.items()
            if state.finalized_number > position + distance and peer not in self._exhausted
        ]
        if not ahead and not self._is_asking and self.download is None:
            self._conclude()
        able = [peer for peer in ahead if self._paused.get(peer, 0) <= now and self._requests.has_room(peer)]
        if self._is_asking or not able:
            return []
        self._is_asking, peer = True, min(able, key=self._rank)
        attempt = self._attempt
        must_repeat = not self._proved.anchored and self._last is not None and peer != self._prover

        def take(data: bytes | None, later: float) -> list[Effect]:
            if attempt != self._attempt:
                return []
            self._is_asking = False
            return self._on_steps(peer, data, must_repeat, later)

        request = WarpRequest(max(self._proved.number - 1, 0) if must_repeat else position)
        return [self._requests.ask(peer, WARP, request, MAX_RESPONSE_BYTES, now, take)]

    def _rank(self, peer: str) -> tuple[float, bool, int, str]:
        """Return a peer's place in line. One that makes progress keeps its turn, so that no other undoes its proof."""
        return self._paused.get(peer, 0), peer != self._prover, -self._peers[peer].finalized_number, peer

    def _conclude(self) -> None:
        """Download the last proven state once no peer has more proofs, unless executing the blocks is quicker."""
        if not self._has_checkpoint:
            self._exhausted.clear()  # nobody has got to the checkpoint yet
        elif self._last is None or self._last[0].number - self._ledger.finalized_number < self._options.least_gap:
            self.is_active = False
        else:
            self.download = StateDownload(self._ledger, self._requests, *self._last)

    def _on_steps(self, peer: str, data: bytes | None, must_repeat: bool, now: float) -> list[Effect]:
        """Handle a peer's steps. With ``must_repeat``, they were requested from the last proven set change on."""
        self._paused[peer] = now + PAUSE_SECONDS  # until they have extended the proof
        if data is None:
            return []
        try:
            answer = decode_message(WarpResponse, data)
            steps = answer.steps
            if must_repeat and steps:
                if header_hash(steps[0].header) != self._proved.hash:
                    return self._start_over(peer)
                self._prover, self._last = peer, (steps[0].header, steps[0].justification)
                steps = steps[1:]
            extension = self._follow(steps) if steps else None
        except (CodecError, InvalidJustification, InvalidAuthorities, InvalidBlock) as error:
            return [Punish(peer, FALSE_POINTS, f"an invalid warp proof: {error}")]
        if answer.complete or extension is None:
            self._exhausted.add(peer)
        if extension is None:
            return []
        if self._base is None or extension.last[0].number < self._base[0]:
            return self._extend(extension, peer)
        hashes = {step.header.number: header_hash(step.header) for step in steps if step.header.number > self._base[0]}
        self._unconfirmed = (extension, DescentCheck(self._requests, peer, dict([self._base]) | hashes))
        return []

    def _start_over(self, peer: str) -> list[Effect]:
        """Drop an unanchored proof that a peer contradicts, and give that peer the turn. Either may be the liar."""
        self._paused.pop(peer)
        self._prover, self._proved, self._last = peer, self._begin(), None
        return [discard_proofs(self._ledger)]

    def _follow(self, steps: Sequence[WarpStep]) -> _Extension:
        """Check each step with the set before it. Raises what `_on_steps` catches."""
        known, position = self._proved, self._position()
        batch: Batch = {}
        for step in steps:
            header, hash_ = step.header, header_hash(step.header)
            if header.number <= position:
                raise InvalidJustification(f"block {header.number} comes too late")
            if self._contradicts_checkpoint(known, header, hash_):
                raise InvalidJustification(f"block {header.number} is not on the checkpoint's chain")
            trusted = TrustedSet(known.number, known.hash, known.set_id, known.authorities)
            after = follow_step(trusted, header, step.justification, self._ledger.genesis_hash, self._ledger.verify)
            position = header.number
            if after.set_id != known.set_id:
                anchored = known.anchored or self._anchor == (header.number, hash_)
                known = Proved(header.number, hash_, after.set_id, after.authorities, known.checkpoint, anchored)
                self._ledger.store.stage_proved(batch, header, step.justification)
                batch[PROVED] = encode(known)
        return _Extension(known, (steps[-1].header, steps[-1].justification), batch)

    def _contradicts_checkpoint(self, known: Proved, header: Header, hash_: bytes) -> bool:
        """Return whether a step passes the anchor by, or leaves the chain between it and the checkpoint."""
        if self._anchor is None or self._base is None:
            return False
        if not known.anchored:
            return header.number >= self._anchor[0] and (header.number, hash_) != self._anchor
        number, base = self._base
        return hash_ != base if header.number == number else header.number < number and changes_authorities(header)

    def _confirm(self, extension: _Extension, check: DescentCheck, now: float) -> list[Effect | WarpRefused]:
        """Extend the proof past the checkpoint once its blocks are known to descend from it."""
        if not check.is_confirmed and not check.has_failed and check.peer in self._peers:
            return [*check.advance(now)]
        self._unconfirmed = None
        if not check.is_confirmed:
            self._exhausted.add(check.peer)
            return self.advance(now)
        self._base = (extension.last[0].number, header_hash(extension.last[0]))
        return [*self._extend(extension, check.peer)] or self.advance(now)

    def _extend(self, extension: _Extension, peer: str) -> list[Effect]:
        self._paused.pop(peer)
        self._prover, self._proved, self._last = peer, extension.proved, extension.last
        if peer in self._peers:
            self._peers[peer].finalized_number = max(self._peers[peer].finalized_number, self._position())
        if self.download is not None and self._position() > self.download.target.number:
            self._drop_download()
        return [Commit(extension.batch)] if extension.batch else []

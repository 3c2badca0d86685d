"""A chain that runs only the pallets: real fees, nonces and block limits, but no signatures and no state tree.

Validators author in turn, and each block notes its grandparent as final. Headers and VRF outputs follow from the seed
and the height alone. So a beacon can be read before the chain uses it, and is the same in every fork and replay.
"""

from __future__ import annotations

import copy
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import lru_cache
from hashlib import sha512
from typing import Any, NamedTuple

from solvent.bench.market.harness.accounts import Books, account
from solvent.bench.market.harness.rules import Rules, build_call
from solvent.bench.market.harness.storage import SortedBackend
from solvent.runtime.block import IMMORTAL, BeaconOutput, DigestItem, Extrinsic, Header, Slot, header_hash
from solvent.runtime.codec import Record, encode
from solvent.runtime.errors import InvalidExtrinsic
from solvent.runtime.executive import Failure
from solvent.runtime.pallet import Defect
from solvent.runtime.pallets import proxy, system
from solvent.runtime.state import PREFIX_BYTES, State

Act = tuple[str, Record]
"""An account's name, and the arguments of its call."""
NO_SIGNATURE, NO_PROOF = bytes(64), bytes(80)
NEVER = 2**62
POOL = "pool"
"""Stands for the pallet in the `Failure` of a call that no block would include."""


class Sent(NamedTuple):
    """A call and its result. One that no block would include has failed without a fee."""

    who: str
    call: Record
    error: Failure | None
    fee: int

    @property
    def ok(self) -> bool:
        return self.error is None

    @property
    def code(self) -> str:
        """The error's name; empty after a success."""
        return self.error.code if self.error else ""


class _Undo(Exception):
    """Rolls a storage transaction back."""


class MemoryChain(Books):
    """A chain whose head only moves forward. Mutable."""

    def __init__(self, rules: Rules, genesis: State, seed: int = 1) -> None:
        self.seed, self.number = seed, 0
        self.backend = SortedBackend()
        self.changed: set[bytes] = set()
        """Keys that were written, and their maps' prefixes, since somebody last cleared this."""
        self.defects: tuple[Defect, ...] = ()
        """Runtime bugs that the executive has contained so far."""
        self.sent: list[Sent] = []
        """The calls of the open block, or else of the last one."""
        self.refused: list[Sent] = []
        """The calls that this block has left out because they would fail."""
        self.proxy_keys: dict[str, str] = {}
        """Account -> the proxy key that signs all its calls. `Sent` still names the account and its own call."""
        self._ctx: Any = None
        self._first_due: dict[bytes, int] = {}
        """Prefix of a deadline queue's counts -> its earliest block."""
        self._adopt(rules, genesis)

    def upgrade(self, rules: Rules) -> None:
        """Run the migrations of a later runtime version, which executes all further blocks."""
        state = self.state
        rules.upgrade(state)
        self._adopt(rules, state)

    def _adopt(self, rules: Rules, state: State) -> None:
        self.rules = rules
        self._queues = {
            pallet.storage[name].prefix: (pallet.storage[name], pallet.storage[name.replace("_counts", "_cursor")])
            for pallet in rules.registry.PALLETS
            for name in pallet.storage
            if name.endswith("_counts") and name.replace("_counts", "_cursor") in pallet.storage
        }
        self.commit(state)

    @property
    def state(self) -> State:
        """A fresh view of the head's state; writes to it are lost unless they are given to `commit`."""
        return State(self.backend)

    @property
    def pending(self) -> State:
        """The state of the open block."""
        state: State = self._ctx.state
        return state

    @property
    def head(self) -> Header:
        return _header(self.seed, self.number)

    @property
    def clock(self) -> int:
        """The height that deadlines count."""
        return system.CLOCK.get(self.state)

    def events(self) -> list[Any]:
        """Return the events of the last block, as records of this runtime version."""
        return [self.rules.registry.decode_event(event) for event in self.rules.system.EVENTS.get(self.state)]

    def fork(self) -> MemoryChain:
        """Return an independent copy of the chain up to its head."""
        other = copy.copy(self)
        other.backend, other.changed, other.sent, other._ctx = self.backend.copy(), set(), [], None
        other._first_due = dict(self._first_due)
        other.proxy_keys = dict(self.proxy_keys)
        return other

    # --- blocks

    def step(self, calls: Iterable[Act] = ()) -> list[Sent]:
        """Make one block with these calls."""
        with self.block():
            for who, args in calls:
                self.send(who, args)
        return self.sent

    @contextmanager
    def block(self) -> Iterator[Any]:
        """Open the next block for `send`, and commit it at the end. Yields the block's first context."""
        executive, state, slot = self.rules.executive, self.state, self.number + 1
        limits = self.rules.system.parameters(state).block
        digest: tuple[DigestItem, ...]
        if limits.instant_finality:
            digest, finalized = (Slot(slot, system.AUTHORITIES.get(state)[0]),), None
        else:
            authors, finalized = self.rules.session.authorities_for(state, slot), max(self.number - 1, 0)
            digest = (Slot(slot, authors[slot % len(authors)].key), BeaconOutput(_output(self.seed, slot), NO_PROOF))
        self._ctx, self.sent = executive.initialize_block(state, self.head, digest), []
        self.refused = []
        for raw in executive.build_inherents(slot * limits.slot_milliseconds, finalized):
            executive.apply_extrinsic(self._ctx, raw)
        yield self._ctx
        executive.finalize_block(self._ctx)
        self.commit(state)
        self.defects += tuple(self._ctx.defects)
        self.number, self._ctx = slot, None

    def send(self, who: str, args: Record, unless_failing: bool = False, tip: int = 0) -> Sent:
        """Add a call to the open block. With ``unless_failing``, one that fails is left out and costs nothing, as with
        a client that makes a dry run first."""
        ctx = self._ctx
        if not unless_failing:
            self.sent.append(self._apply(ctx, who, args, tip))
            return self.sent[-1]
        with self.undone(lambda: not sent.ok):
            sent = self._apply(ctx, who, args, tip)
            self.sent.append(sent)
        if sent.ok:
            return sent
        self.refused.append(sent._replace(fee=0))
        return self.refused[-1]

    def fill(self) -> None:
        """Use up the open block's ordinary share, as calls with higher tips would. Nobody pays for that."""
        ctx = self._ctx
        weight_limit, _ = self.rules.module("validity").class_limits(ctx.state, operational=False)
        unused = max(weight_limit - ctx.normal_weight, 0)
        ctx.weight += unused
        ctx.normal_weight += unused

    @contextmanager
    def undone(self, condition: Callable[[], bool] = lambda: True) -> Iterator[None]:
        """Take the calls sent meanwhile out of the open block again, if ``condition`` holds at the end."""
        ctx, count = self._ctx, len(self.sent)
        before = {name: _shallow(getattr(ctx, name)) for name in ctx.__dataclass_fields__ if name != "defects"}
        with suppress(_Undo), ctx.state.transaction():
            yield
            if not condition():
                return
            raise _Undo
        del self.sent[count:]
        for name, value in before.items():
            setattr(ctx, name, value)

    def _apply(self, ctx: Any, who: str, args: Record, tip: int) -> Sent:
        signer = account(self.proxy_keys.get(who, who))
        call = build_call(args)
        if who in self.proxy_keys:
            call = build_call(proxy.Proxied(account(who), call))
        raw = encode(Extrinsic(call, signer, system.nonce(ctx.state, signer), IMMORTAL, tip, NO_SIGNATURE))
        try:
            receipt = self.rules.executive.apply_extrinsic(ctx, raw, verified=True)
        except InvalidExtrinsic as error:
            return Sent(who, args, Failure(POOL, error.code, str(error)), 0)
        failure = None if receipt.ok else Failure(receipt.error.pallet, receipt.error.code, receipt.error.message)
        return Sent(who, args, failure, receipt.fee)

    def dry_run(self, who: str, args: Record) -> Failure | None:
        """Return why a call would fail in the next block, if it would."""
        return self.fork().step([(who, args)])[0].error

    def commit(self, state: State) -> None:
        """Keep what was written to a view of the head's state."""
        changes = state.changes()
        self.backend.apply(changes)
        prefixes = {key[:PREFIX_BYTES] for key in changes}
        self.changed.update(changes, prefixes)
        for prefix in prefixes & self._queues.keys():
            counts = self._queues[prefix][0]
            self._first_due[prefix] = min(map(counts.decode_key, self.backend.keys(prefix)), default=NEVER)

    # --- idle blocks

    def next_deadline(self) -> int:
        """Return the first clock height at which a hook has work: a queued item, an election or a launch."""
        state, rules = self.state, self.rules
        votes = (rules.council.TERM_END.get(state), rules.democracy.NEXT_LAUNCH.get(state))
        return int(min(*self._first_due.values(), *votes))

    def jump(self, max_blocks: int) -> int:
        """Pass up to ``max_blocks`` empty blocks without executing them, and return how many.

        It stops before the next deadline and before the next session. The result differs from executed blocks only in
        how far the queues have looked ahead, in the slot lottery's randomness, and in that nobody has authored them.
        """
        state, rules = self.state, self.rules
        parameters, clock = rules.system.parameters(state), system.CLOCK.get(state)
        has_slots, epoch = not parameters.block.instant_finality, parameters.consensus.epoch_slots
        is_steady = self.number > 2 and clock == system.FINALIZED.get(state) < system.CLOCK_LIMIT.get(state)
        count = min(max_blocks, epoch - 1 - self.number % epoch) if has_slots else max_blocks
        count = min(count, self.next_deadline() - clock - 1) if is_steady and count > 0 else 0
        if count <= 0:
            return 0
        first, self.number = self.number, self.number + count
        self._link(state, first, has_slots, parameters.block.hash_count)
        for value in (system.NUMBER, system.FINALIZED, system.CLOCK, *([rules.session.SLOT] if has_slots else [])):
            value.put(state, value.get(state) + count)
        system.CLOCK_LIMIT.put(state, clock + count + system.FASTEST)
        system.EVENTS.put(state, ())
        rules.timestamp.NOW.put(state, self.number * parameters.block.slot_milliseconds)
        fees, multiplier = rules.transaction_payment, rules.transaction_payment.MULTIPLIER.get(state)
        fees.MULTIPLIER.put(state, _lower(fees.compute_next_multiplier, parameters.fees, multiplier, count))
        ahead = clock + count + rules.module("deadlines").AHEAD
        for prefix, (_, cursor) in self._queues.items():
            cursor.put(state, type(cursor.default)(min(self._first_due.get(prefix, NEVER), ahead), 0))
        self.commit(state)
        return count

    def _link(self, state: State, first: int, has_outputs: bool, kept: int) -> None:
        """Record the hashes and VRF outputs of the blocks after ``first``, and prune the oldest."""
        size = system.PAGE_LINKS
        for page in range(first // size, (self.number - 1) // size + 1):
            system.LINKS.put(state, page, _page(self.seed, page, has_outputs)[: self.number - page * size])
        for page in range(max(first - kept, 0) // size, max(self.number - kept, 0) // size):
            system.LINKS.delete(state, page)


def _shallow(value: Any) -> Any:
    return value.copy() if type(value) in (list, set, dict) else value


def _header(seed: int, number: int) -> Header:
    mark = seed.to_bytes(32, "big")
    return Header(mark, number, mark, mark, ())


def _output(seed: int, slot: int) -> bytes:
    return sha512(encode((seed, slot))).digest()


@lru_cache(maxsize=4096)
def _page(seed: int, page: int, has_outputs: bool) -> tuple[system.Link, ...]:
    parents = range(page * system.PAGE_LINKS, (page + 1) * system.PAGE_LINKS)
    return tuple(
        system.Link(header_hash(_header(seed, parent)), _output(seed, parent + 1) if has_outputs else b"")
        for parent in parents
    )


def _lower(compute_next: Any, prices: Any, multiplier: int, blocks: int) -> int:
    """Return the fee multiplier after a number of empty blocks."""
    for _ in range(blocks):
        if multiplier == prices.minimum_multiplier:
            break
        multiplier = compute_next(prices, multiplier, 0)
    return multiplier

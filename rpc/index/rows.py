"""The index rows of a block: they map an account, event kind, task, dispute or worker to a height and position.

A row's key is a letter, what it is looked up by, and the height and position as big-endian numbers, so that a range is
in the order of the chain. Rows hold no more than that: events and extrinsics are read from the blocks.

``x`` extrinsic hash, ``X`` the same by height, ``p`` pruned ones, ``Z`` the progress of
`solvent.rpc.index.hash_lookups`;
``b`` block hash; ``e`` signed extrinsics; ``k`` kind of event; ``a`` account, ``A`` accounts
that were seen; ``t`` task, ``T`` what is known of it, ``g`` its heartbeats, ``P`` its proofs, ``l`` all tasks, ``s``
by status, ``S`` by submitter, ``v`` those that continue one, ``m`` what any was called; ``d`` dispute, ``D`` disputes
of a task, ``C`` open ones of a challenger; ``n`` demands for states, ``N`` the last one of each segment; ``o``
placements of blobs, ``H`` what is known of one, ``h`` its events, ``r`` receipts of a holder; ``w`` what a worker
earned and lost, ``W`` the sums, ``R`` by role, ``y`` by day, with fees, from the day ``Y`` on;
``f`` what is held of an account by reason; ``I`` what the treasury received and paid, ``i`` after the blocks that
changed it; ``c`` counters; ``E`` the fees that a task's submitter paid, ``F`` those for a program that
awaits its task; ``z`` the progress of `solvent.rpc.index.seeding`.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import lru_cache
from typing import Any, NamedTuple

from solvent.chain.storage.store import Outcome
from solvent.rpc.causes import find_cause, unwrap
from solvent.rpc.index.daily_earnings import FIRST, NOTHING, Takings, takings_key
from solvent.rpc.index.earnings import DUTIES, EARNED_AS, FEE_ROLES, LOOKBACK, Earning, find_earnings
from solvent.rpc.index.income import EMPTY, Purse, count, count_as_fee
from solvent.rpc.index.task_fees import Fee, fees_key, find_fees, find_refunds, storing_key
from solvent.runtime import registry
from solvent.runtime.block import Block, Call, Extrinsic, decode_extrinsic, extrinsic_hash
from solvent.runtime.codec import U32, U63, Hash, Record, decode, encode, replace
from solvent.runtime.pallet import EventRecord
from solvent.runtime.pallets import balances, timestamp, transaction_payment
from solvent.runtime.pallets.tasks import TaskStatus
from solvent.runtime.pallets.tasks.stored_programs import DEPOSIT_PREFIX

STATUS_AFTER = {
    "ProfileSought": TaskStatus.PROFILING,
    "Pooled": TaskStatus.POOLED,
    "Assigned": TaskStatus.ASSIGNED,
    "Accepted": TaskStatus.TRAINING,
    "Settled": TaskStatus.SETTLED,
    "Failed": TaskStatus.FAILED,
    "Cancelled": TaskStatus.CANCELLED,
    "Expired": TaskStatus.EXPIRED,
}
"""Event of the tasks pallet -> the status it leaves the task in; `StatusChanged` says so itself."""
ACCOUNT_FIELDS = ("AccountId", "tuple[AccountId, ...]")
"""How a field is annotated that holds an account, or several."""
QUIET = ("treasury",)
"""Pallets whose events come with every block and do not belong into an account's history."""
SEEDED_POSITION = 2**31
"""Positions from here on belong to no event. Their rows come from the state, and their height is an upper bound."""

Get = Callable[[bytes], "bytes | None"]
Rows = dict[bytes, "bytes | None"]


class TaskRow(Record):
    """Where and when (milliseconds) a task was submitted, by whom, its status, and how often it was assigned."""

    height: U63
    position: U32
    time: U63
    submitter: bytes
    status: str
    attempt: U32


class PlacementRow(Record):
    """Where a placement was opened, and what it is: the state that ``segment`` of the task starts from, or its data
    where that is 0."""

    height: U63
    position: U32
    task: Hash
    segment: U32


class DemandRow(Record):
    """A demand for the state that a segment starts from: ``ended`` is the height at which it was ``delivered`` or
    ``withheld``, 0 while neither happened."""

    task: Hash
    segment: U32
    outcome: str
    ended: U63


class Heartbeat(Record):
    """A point of the loss curve: the solver's attempt, steps done, the loss as f32 bits, milliseconds."""

    attempt: U32
    step: U63
    loss_bits: U32
    time: U63


class Sums(Record):
    """What an account earned by working, and what slashes took."""

    earned: U63
    slashed: U63


class Mention(Record):
    """Why a position is in an account's history: it signed the extrinsic, or these events name it."""

    signed: bool
    events: tuple[U32, ...]


def place_key(height: int, position: int) -> bytes:
    """Return the last part of most keys. The position of what a hook does is -1."""
    return height.to_bytes(8, "big") + (position + 1).to_bytes(4, "big")


def place_of(key: bytes) -> tuple[int, int]:
    """Return the (height, position) at the end of a key."""
    return int.from_bytes(key[-12:-4], "big"), int.from_bytes(key[-4:], "big") - 1


def lookup_rows(hash_: bytes, place: bytes) -> Rows:
    """Return the row that finds an extrinsic by its hash, and its twin, which finds that row by height."""
    return {b"x" + hash_: place, b"X" + place: hash_}


def kind_prefix(pallet: str, name: str) -> bytes:
    return b"k" + f"{pallet}.{name}".encode() + b"\0"


def status_prefix(status: str) -> bytes:
    return b"s" + status.encode() + b"\0"


def name_prefix(beginning: str) -> bytes:
    """Return the key prefix of tasks whose names start so, in any case. The id follows the name and a zero byte."""
    return b"m" + beginning.lower().encode()


def purse_key(height: int) -> bytes:
    """Return the key of the treasury's totals after a block that changed them."""
    return b"i" + height.to_bytes(8, "big")


def counter_key(name: str) -> bytes:
    return b"c" + name.encode()


def dispute_key(number: int) -> bytes:
    return number.to_bytes(8, "big")


def demand_key(task: bytes, segment: int) -> bytes:
    """Return the key of the position of the last demand for a segment's start state."""
    return b"N" + task + segment.to_bytes(4, "big")


class Named(NamedTuple):
    """Which fields of an event say what it is about; empty where none does."""

    accounts: tuple[str, ...]
    task: str
    dispute: str
    placement: str


@lru_cache(maxsize=512)
def named_fields(kind: type[Record]) -> Named:
    """Return the fields of a record that name accounts, a task, a dispute, or a placement of blobs."""
    annotations: dict[str, Any] = {}
    for base in reversed(kind.__mro__):
        annotations.update(vars(base).get("__annotations__", {}))
    accounts = tuple(name for name in kind.__struct_fields__ if annotations.get(name) in ACCOUNT_FIELDS)
    task = next((name for name in ("task", "job") if annotations.get(name) == "Hash"), "")
    dispute = "dispute" if annotations.get("dispute") == "U63" else ""
    placement = "placement" if annotations.get("placement") == "Hash" else ""
    return Named(accounts, task, dispute, placement)


def _named_fields_of(record: Record) -> Named:
    return named_fields(type(record))


def proof_key(task: bytes, attempt: int) -> bytes:
    """Return the key of the position at which an attempt's proof was registered."""
    return b"P" + task + attempt.to_bytes(4, "big")


def build_rows(get: Get, hash_: bytes, block: Block, outcome: Outcome) -> Rows:
    """Build all rows of a block, on top of the index that ``get`` reads."""
    return _Builder(get, block.header.number).build(hash_, block, outcome)


class RowWriter:
    """Collects one batch of rows on top of the index that ``get`` reads. Mutable, used once."""

    def __init__(self, get: Get) -> None:
        self._get = get
        self._rows: Rows = {}
        self._counts: dict[str, int] = {}

    def _finish(self) -> Rows:
        for name, change in self._counts.items():
            self._rows[counter_key(name)] = encode(self._counter(name) + change)
        return self._rows

    def _add_task(self, task: bytes, row: TaskRow) -> None:
        here = place_key(row.height, row.position)
        self._rows[b"l" + here] = task
        self._rows[b"S" + row.submitter + here] = task
        self._count("tasks", 1)
        self._put_task(task, None, row)

    def _add_placement(self, placement: bytes, row: PlacementRow) -> None:
        self._rows[b"H" + placement] = encode(row)
        self._rows[b"o" + place_key(row.height, row.position)] = placement

    def _is_new(self, account: bytes) -> bool:
        """Return whether nothing before named the account; it is marked as seen."""
        mark = b"A" + account
        if self._read(mark) is not None:
            return False
        self._rows[mark] = b""
        return True

    def _task(self, task: bytes) -> TaskRow | None:
        data = self._read(b"T" + task)
        return None if data is None else decode(data, TaskRow)

    def _put_task(self, task: bytes, before: TaskRow | None, row: TaskRow) -> None:
        here = place_key(row.height, row.position)
        if before is not None:
            self._rows[status_prefix(before.status) + here] = None
            self._count("task:" + before.status, -1)
        self._rows[status_prefix(row.status) + here] = task
        self._rows[b"T" + task] = encode(row)
        self._count("task:" + row.status, 1)

    def _count(self, name: str, change: int) -> None:
        self._counts[name] = self._counts.get(name, 0) + change

    def _counter(self, name: str) -> int:
        data = self._get(counter_key(name))
        return 0 if data is None else decode(data, int)

    def _read(self, key: bytes) -> bytes | None:
        return self._rows[key] if key in self._rows else self._get(key)


class _Builder(RowWriter):
    """Collects the rows of one block. Mutable, used once."""

    def __init__(self, get: Get, height: int) -> None:
        super().__init__(get)
        self._height = height
        self._time = 0
        self._mentions: dict[tuple[bytes, int], Mention] = {}

    def build(self, hash_: bytes, block: Block, outcome: Outcome) -> Rows:
        self._time = block_time(block.body) or 0
        self._rows[b"b" + hash_] = place_key(self._height, -1)
        for index, raw in enumerate(block.body):
            item = decode_extrinsic(raw)
            if isinstance(item, Extrinsic):
                self._rows |= lookup_rows(extrinsic_hash(raw), place_key(self._height, index))
                self._rows[b"e" + place_key(self._height, index)] = b""
                self._mention(item.signer, index, None)
                if (real := unwrap(item.call)[0]) is not None:
                    self._mention(real, index, None)
                self._count("extrinsics", 1)
        data = self._get(b"I")
        purse = before = EMPTY if data is None else decode(data, Purse)
        earlier: list[Record] = []
        for position, event in enumerate(outcome.events):
            record = registry.decode_event(event)
            if event.pallet == "blobs" and event.name == "PlacementOpened":
                self._put_placement(position, record, find_cause(block.body, outcome.events, position))
            self._take(position, event, record)
            purse = count(purse, record)
            for earning in find_earnings(record, earlier[-LOOKBACK:]):
                self._sum(earning, place_key(self._height, position))
                if earning.role == DUTIES:
                    purse = count_as_fee(purse, earning.amount)
            earlier.append(record)
        for fee in find_fees(block.body, outcome, earlier):
            self._add_task_fee(fee)
        for refund, task in find_refunds(outcome, earlier):
            self._move_storing_fee(refund.account, refund.reason, task)
        if purse != before:
            self._rows[b"I"] = self._rows[purse_key(self._height)] = encode(purse)
        self._count("events", len(outcome.events))
        for (account, index), mention in self._mentions.items():
            self._count("accounts", self._is_new(account))
            self._rows[b"a" + account + place_key(self._height, index)] = encode(mention)
        return self._finish()

    def _take(self, position: int, event: EventRecord, record: Any) -> None:
        here = place_key(self._height, position)
        self._rows[kind_prefix(event.pallet, event.name) + here] = b""
        fields = _named_fields_of(record)
        if event.pallet not in QUIET:
            for name in fields.accounts:
                named = getattr(record, name)
                for account in named if isinstance(named, tuple) else (named,):
                    self._mention(account, event.extrinsic, position)
        if event.pallet == "tasks":
            self._take_task(position, event.name, record)
        task = getattr(record, fields.task) if fields.task else b""
        if fields.placement:
            task = self._take_placed(event.name, record, here) or task
        if task:
            row = self._task(task)
            self._rows[b"t" + task + here] = encode(row.attempt if row else 0)
        if fields.dispute:
            self._rows[b"d" + dispute_key(getattr(record, fields.dispute)) + here] = b""
        if event.pallet == "proofs" and event.name == "ProofRegistered":
            self._rows[proof_key(record.task, record.attempt)] = here
        if event.pallet == "disputes":
            self._take_dispute(event.name, record, here)
        elif event.pallet == "balances":
            self._take_hold(record)
        elif isinstance(record, transaction_payment.FeePaid):
            self._add_takings(record.payer, Takings(0, 0, record.fee))

    def _mention(self, account: bytes, index: int, position: int | None) -> None:
        before = self._mentions.get((account, index), Mention(False, ()))
        events = before.events if position is None or position in before.events else (*before.events, position)
        self._mentions[account, index] = Mention(before.signed or position is None, events)

    def _take_task(self, position: int, name: str, record: Any) -> None:
        if name == "Submitted":
            row = TaskRow(self._height, position, self._time, record.submitter, TaskStatus.POOLED, 0)
            self._add_task(record.task, row)
            self._rows[fees_key(record.task)] = encode(0)
        elif name == "Named":
            self._rows[name_prefix(record.name) + b"\0" + record.task] = b""
        elif name == "Continued":
            self._rows[b"v" + record.task + place_key(self._height, position)] = record.successor
        elif (before := self._task(record.task)) is not None:
            if name == "Progressed":
                beat = Heartbeat(before.attempt, record.step, record.loss_bits, self._time)
                self._rows[b"g" + record.task + place_key(self._height, position)] = encode(beat)
            elif name == "StatusChanged" or name in STATUS_AFTER:
                status = record.after if name == "StatusChanged" else STATUS_AFTER[name]
                attempt = record.attempt if name == "Assigned" else before.attempt
                self._put_task(record.task, before, replace(before, status=status, attempt=attempt))

    def _add_task_fee(self, fee: Fee) -> None:
        """Add a fee to its task's sum, if the submitter paid it. That for storing a program waits for its task."""
        if fee.subject.startswith(DEPOSIT_PREFIX):
            self._rows[storing_key(fee.account, fee.subject)] = encode(fee.amount)
            return
        placement = self._read(b"H" + fee.subject)
        task = fee.subject if placement is None else decode(placement, PlacementRow).task
        row = self._task(task)
        total = self._read(fees_key(task))
        if row is not None and row.submitter == fee.account and total is not None:
            self._rows[fees_key(task)] = encode(decode(total, int) + fee.amount)

    def _move_storing_fee(self, account: bytes, reason: bytes, task: bytes) -> None:
        """Add the fee for storing a program to the task that took it, or drop it if the deposit has expired."""
        paid = self._read(storing_key(account, reason))
        if paid is None:  # it was stored before the index began
            return
        self._rows[storing_key(account, reason)] = None
        if task:
            self._add_task_fee(Fee(account, task, decode(paid, int)))

    def _put_placement(self, position: int, record: Any, call: Call) -> None:
        """Note what a placement is: the call that opened it names the task and, for a state, the segment."""
        definition = registry.find_call(call.pallet, call.name)
        about: Any = decode(call.arguments, definition.arguments) if definition else None
        row = PlacementRow(
            self._height, position, getattr(about, "task", record.placement), getattr(about, "segment", 0)
        )
        self._add_placement(record.placement, row)

    def _take_placed(self, name: str, record: Any, here: bytes) -> bytes:
        """Add an event to a placement's own, and a receipt to its holder's; the task that it is about, if known."""
        self._rows[b"h" + record.placement + here] = b""
        if name == "ReceiptSigned":
            self._rows[b"r" + record.holder + here] = record.placement
        data = self._read(b"H" + record.placement)
        return b"" if data is None else decode(data, PlacementRow).task

    def _take_hold(self, record: Any) -> None:
        """Keep a sum of what is held of an account for each reason, as long as there is any."""
        match record:
            case balances.Held():
                change = record.amount
            case balances.Released() | balances.HeldMoved():
                change = -record.amount
            case _:
                return
        key = b"f" + record.account + record.reason
        data = self._read(key)
        amount = (0 if data is None else decode(data, int)) + change
        self._rows[key] = encode(amount) if amount > 0 else None

    def _take_demand(self, name: str, record: Any, here: bytes) -> None:
        pointer = demand_key(record.task, record.segment)
        if name == "StateDemanded":
            self._rows[pointer] = here
            self._rows[b"n" + here] = encode(DemandRow(record.task, record.segment, "", 0))
            return
        place = self._read(pointer)
        if place is not None:
            outcome = "delivered" if name == "StateDelivered" else "withheld"
            self._rows[b"n" + place] = encode(DemandRow(record.task, record.segment, outcome, self._height))

    def _take_dispute(self, name: str, record: Any, here: bytes) -> None:
        if name.startswith("State") or name == "VerifierWithheld":
            self._take_demand(name, record, here)
        elif name == "DisputeOpened":
            self._rows[b"D" + record.task + dispute_key(record.dispute)] = b""
            self._rows[b"C" + record.challenger + dispute_key(record.dispute)] = b""
            self._count("disputes", 1)
            self._count("dispute:open", 1)
        elif name == "DisputeDecided":
            self._rows[b"C" + record.challenger + dispute_key(record.dispute)] = None
            self._count("dispute:open", -1)
            self._count(f"dispute:{record.winner}_won", 1)

    def _sum(self, earning: Earning, here: bytes) -> None:
        """Add to what an account earned and lost."""
        earned, slashed = (0, earning.amount) if earning.is_slash else (earning.amount, 0)
        self._rows[b"w" + earning.account + here] = b""
        if earning.role in FEE_ROLES:
            self._add_takings(earning.account, Takings(0, 0, earning.amount))
            return
        self._count("paid", earned)
        self._count("slashed", slashed)
        role = EARNED_AS.get(earning.role, earning.role)
        for key in (b"W" + earning.account, b"R" + earning.account + role.encode()):
            data = self._read(key)
            sums = Sums(0, 0) if data is None else decode(data, Sums)
            self._rows[key] = encode(Sums(sums.earned + earned, sums.slashed + slashed))
        self._add_takings(earning.account, Takings(earned, slashed, 0))

    def _add_takings(self, account: bytes, more: Takings) -> None:
        key = takings_key(account, self._time)
        data = self._read(key)
        self._rows[key] = encode((NOTHING if data is None else decode(data, Takings)) + more)
        if self._read(FIRST) is None:
            self._rows[FIRST] = encode(self._time)


def block_time(body: Sequence[bytes]) -> int | None:
    """Return a block's time from its timestamp inherent, one of the first items of its body."""
    for raw in body[:4]:
        call = decode_extrinsic(raw).call
        if (call.pallet, call.name) == (timestamp.PALLET.name, "set"):
            return decode(call.arguments, timestamp.Set).now
    return None

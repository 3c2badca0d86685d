"""The executive: initialize a block, apply its inherents and extrinsics, and finalize it.

Authors and importers run the same three steps:

1. `initialize_block` runs every pallet's ``on_initialize`` hooks. Deadlines expire here.
2. `apply_extrinsic` applies each item of the body, inherents first.
3. `finalize_block` runs the ``on_finalize`` hooks, and stores the events.

An extrinsic has one of three outcomes:

- It is invalid. `InvalidExtrinsic` is raised, nothing is written, and the block may not contain it.
- Its call fails. The call's writes and events are undone, fee and nonce remain, and the receipt names the error. It
  counts as an ordinary call (`solvent.runtime.validity`).
- Its call succeeds.

`BlockExecution` imports a block one item at a time, so that a node stays responsive.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from solvent.runtime import crypto, registry
from solvent.runtime.block import (
    Block,
    DigestItem,
    Header,
    Inherent,
    decode_extrinsic,
    extrinsics_root,
    header_hash,
    logs_of,
    output_of,
    slot_of,
)
from solvent.runtime.codec import U63, Record, decode
from solvent.runtime.errors import (
    DEFECTS,
    CodecError,
    DispatchError,
    InvalidBlock,
    InvalidExtrinsic,
    ProgramError,
    SolventError,
    VmHalt,
)
from solvent.runtime.pallet import Context, Defect
from solvent.runtime.pallets import system, timestamp
from solvent.runtime.pallets.session import is_upgrade_due
from solvent.runtime.state import State
from solvent.runtime.validity import (
    CheckedExtrinsic,
    Validity,
    as_ordinary,
    check_extrinsic,
    class_limits,
    pay,
    signature_of,
    validate_extrinsic,
)
from solvent.runtime.weights import CALLS

__all__ = [
    "BlockExecution",
    "Failure",
    "Receipt",
    "Validity",
    "apply_extrinsic",
    "build_inherents",
    "execute_block",
    "finalize_block",
    "initialize_block",
    "is_upgrade_due",
    "signature_of",
    "upgrade",
    "validate_extrinsic",
]


class Failure(Record):
    """Why a call failed."""

    pallet: str
    """The pallet that declares the error. It is consensus data."""
    code: str
    """The error's name. It is consensus data."""
    message: str
    """The explanation. It is not consensus data, but nodes store it, and ``solvent check-block`` compares it."""


SUCCESS = Failure(pallet="", code="", message="")
"""The ``error`` in the receipt of a call that succeeded."""
MAX_MESSAGE = 1_000
"""Characters of a failure's message that are kept."""


class Receipt(Record):
    """The result of one inherent or extrinsic."""

    ok: bool
    """Whether the call succeeded."""
    error: Failure
    """Why it failed, or `SUCCESS`."""
    fee: U63
    """The units paid, tip included."""
    weight: U63
    """Its weight, in nanoseconds."""
    first_event: U63
    """The index of its first event among the block's."""
    event_count: U63
    """The number of its events."""


def upgrade(state: State) -> None:
    """Run the migrations that are newer than the state, oldest first; the next block is the first under this runtime.

    On a state of this version that is a rehearsal: it only ends the scheduled upgrade.
    """
    before = system.RUNTIME_VERSION.get(state)
    version = system.newest_known(state)
    if before > version:
        raise InvalidBlock(f"runtime version {version} cannot migrate a state of version {before}")
    migrations = [migration for pallet in registry.PALLETS for migration in pallet.upgraders]
    for migration in sorted(migrations, key=lambda one: one.version):
        if migration.version > before:
            migration.apply(state)
    if 0 < system.UPGRADE.get(state).version <= version:
        system.UPGRADE.delete(state)
    system.RUNTIME_VERSION.put(state, version)


def initialize_block(state: State, parent: Header, digest: tuple[DigestItem, ...]) -> Context:
    """Start the block after ``parent``, whose state this is. Raises `InvalidBlock` for an author without authority."""
    slot = slot_of(digest)
    if system.has_one_author(state) and slot.author not in system.AUTHORITIES.get(state):
        raise InvalidBlock(f"{crypto.to_ss58(slot.author)} is not an authority")
    if not system.UNCHANGED_SINCE <= system.RUNTIME_VERSION.get(state) <= system.newest_known(state):
        raise InvalidBlock(f"the chain runs runtime version {system.RUNTIME_VERSION.get(state)}, not this one")
    clock = system.next_clock(state, system.finalized(state, parent.number))
    ctx = Context(
        state=state, number=parent.number + 1, clock=clock, author=slot.author, parent_hash=header_hash(parent)
    )
    ctx.slot = slot.slot
    ctx.output = output_of(digest)
    for pallet in registry.PALLETS:
        _run_hooks(ctx, pallet.name, pallet.initializers)
    return ctx


def apply_extrinsic(ctx: Context, raw: bytes, verified: bool = False) -> Receipt:
    """Apply one item of the body. ``verified`` skips the signature, for a caller that checked exactly `signature_of`.

    Raises `InvalidExtrinsic` when it cannot be in this block (nothing is written then), and `InvalidBlock` when an
    inherent is wrong or comes too late.
    """
    limit = system.parameters(ctx.state).block.length_limit
    if len(raw) > limit:
        raise InvalidExtrinsic("too_long", f"the extrinsic has {len(raw)} bytes; the block length limit is {limit}")
    item = decode_extrinsic(raw)
    if isinstance(item, Inherent):
        return _apply_inherent(ctx, raw, item)
    _require_inherents(ctx)
    checked = check_extrinsic(ctx.state, ctx.number, ctx.parent_hash, raw, item, verified)
    if item.nonce > system.nonce(ctx.state, item.signer):
        raise InvalidExtrinsic(
            "future_nonce",
            f"nonce {item.nonce} is in the future; the account's next nonce is {system.nonce(ctx.state, item.signer)}",
        )
    first_event = len(ctx.events)
    weight_before = ctx.weight
    checked, failure = _execute(ctx, checked)
    ctx.weight += checked.weight
    ctx.length += checked.length
    if not checked.operational:
        # With the extra work that the call has consumed, which would otherwise count towards pausing the clock.
        ctx.normal_weight += ctx.weight - weight_before
        ctx.normal_length += checked.length
    if failure is SUCCESS:
        ctx.deposit(system.ExtrinsicSucceeded(weight=checked.weight, fee=checked.fee))
    else:
        ctx.deposit(
            system.ExtrinsicFailed(pallet=failure.pallet, code=failure.code, weight=checked.weight, fee=checked.fee)
        )
    return _record_receipt(ctx, raw, failure, checked.fee, checked.weight, first_event)


def finalize_block(ctx: Context) -> tuple[Receipt, ...]:
    """End the block: run the hooks and store the events. Returns a receipt for each item of the body."""
    _require_inherents(ctx)
    ctx.extrinsic = -1
    for pallet in registry.PALLETS:
        _run_hooks(ctx, pallet.name, pallet.finalizers)
    system.EVENTS.put(ctx.state, tuple(ctx.events))
    return tuple(ctx.receipts)


def _run_hooks(ctx: Context, pallet: str, hooks: Sequence[Callable[[Context], None]]) -> None:
    for hook in hooks:
        _run_hook(ctx, pallet, hook)


def _run_hook(ctx: Context, pallet: str, hook: Callable[[Context], None]) -> None:
    """Run a hook, and undo it if it fails: no bug in a market may halt the whole chain.

    If it fails at a deadline, only that deadline's handling is undone. The deadline is scheduled again, and the hook
    continues with the next one, until it has used up the weight for deadlines.
    """
    start = ctx.weight
    while True:
        ctx.retry_deadline = None
        try:
            with ctx.transaction_with_savepoints():
                hook(ctx)
            return
        except DEFECTS as error:
            ctx.defects.append(Defect(pallet=pallet, name=hook.__name__, extrinsic=ctx.extrinsic, error=error))
            # Which of its own errors Python raises may differ from version to version, and events are consensus.
            name = type(error).__name__ if isinstance(error, SolventError) else "Defect"
            ctx.deposit(system.HookFailed(pallet=pallet, hook=hook.__name__, error=name))
        if ctx.retry_deadline is None:
            return
        ctx.retry_deadline(ctx.state)
        ctx.consume(CALLS["system.stale"])
        if ctx.weight - start >= system.parameters(ctx.state).market.deadline_weight:
            return


class BlockExecution:
    """The import of one block as a job that can be paused between extrinsics. Mutable; call `step` until it is False.

    Everything in the block is checked but the state root and the seal. ``is_verified`` says of a body item whether its
    signature was already found good against exactly what `signature_of` returns.
    """

    def __init__(
        self, state: State, parent: Header, block: Block, is_verified: Callable[[Context, bytes], bool] | None = None
    ) -> None:
        _validate_header(state, parent, block)
        self.block = block
        self.receipts: tuple[Receipt, ...] = ()
        self.context = initialize_block(state, parent, block.header.digest)
        self._is_verified = is_verified
        self._finished = False

    def step(self) -> bool:
        """Apply the next item, or finish after the last. Returns whether there is more. Raises `InvalidBlock`."""
        position = len(self.context.body)
        if self._finished:
            return False
        if position == len(self.block.body):
            self.receipts = finalize_block(self.context)
            if logs_of(self.block.header.digest) != tuple(self.context.logs):
                raise InvalidBlock(
                    f"the digest of block {self.block.header.number} does not match the result of executing it"
                )
            self._finished = True
            return False
        raw = self.block.body[position]
        verified = self._is_verified is not None and self._is_verified(self.context, raw)
        try:
            apply_extrinsic(self.context, raw, verified)
        except InvalidExtrinsic as error:
            raise InvalidBlock(f"extrinsic {position} of the block is invalid ({error.code}): {error}") from error
        return True


def execute_block(state: State, parent: Header, block: Block) -> tuple[Receipt, ...]:
    """Execute a whole block on its parent's state, checking everything but the state root and the seal."""
    execution = BlockExecution(state, parent, block)
    while execution.step():
        pass
    return execution.receipts


class _PrivilegeLost(Exception):
    """An operational or free call has failed, after ``extra_weight`` nanoseconds of work beyond its weight."""

    def __init__(self, failure: Failure, extra_weight: int) -> None:
        self.failure = failure
        self.extra_weight = extra_weight


def _execute(ctx: Context, checked: CheckedExtrinsic) -> tuple[CheckedExtrinsic, Failure]:
    """Take the fee and run the call. Return the extrinsic with the class and fee that hold for it, and the result.

    Raises `InvalidExtrinsic`, with nothing written, if that class is full or it cannot pay that fee.
    """
    _require_capacity(ctx, checked)
    weight_before = ctx.weight
    try:
        with ctx.attempt():
            _begin(ctx, checked)
            failure = _dispatch(ctx, checked)
            if failure is not SUCCESS and checked.is_privileged:
                raise _PrivilegeLost(failure, ctx.weight - weight_before)
    except _PrivilegeLost as lost:
        # Charge it as an ordinary call. Failing calls could otherwise fill the reserved share, and pause the clock.
        ctx.extrinsic = -1
        ordinary = as_ordinary(ctx.state, checked)
        _require_capacity(ctx, ordinary)
        _begin(ctx, ordinary)
        ctx.consume(lost.extra_weight)
        return ordinary, lost.failure
    finally:
        ctx.proxy = None
        ctx.waived = 0
    return checked, failure


def _begin(ctx: Context, checked: CheckedExtrinsic) -> None:
    """Attribute the following events to this extrinsic, take its fee, and use up its nonce."""
    ctx.extrinsic = len(ctx.body)
    pay(ctx, checked)


def _require_capacity(ctx: Context, checked: CheckedExtrinsic) -> None:
    """Require that an extrinsic fits the block's limits, and a normal one also the limits of its class."""
    weight_limit, length_limit = class_limits(ctx.state, operational=True)
    fits = ctx.weight + checked.weight <= weight_limit and ctx.length + checked.length <= length_limit
    if not checked.operational:
        weight_limit, length_limit = class_limits(ctx.state, operational=False)
        fits = fits and ctx.normal_weight + checked.weight <= weight_limit
        fits = fits and ctx.normal_length + checked.length <= length_limit
    if not fits:
        raise InvalidExtrinsic(
            "block_full",
            f"the block is full: the extrinsic needs {checked.weight} ns of weight and {checked.length} bytes",
        )


def _dispatch(ctx: Context, checked: CheckedExtrinsic) -> Failure:
    """Dispatch the call in a storage transaction. Malformed data and bugs become failures, so no call can
    stop a node."""
    ctx.is_weighed = checked.definition.load is not None
    try:
        with ctx.transaction():
            checked.definition.handler(ctx, checked.extrinsic.signer, checked.arguments)
    except DispatchError as error:
        return _fail(error.pallet, error.code, error)
    except CodecError as error:
        return _fail("system", "Malformed", error)
    except ProgramError as error:
        return _fail("system", "InvalidProgram", error)
    except VmHalt as error:
        return _fail("system", "Halted", error)
    except DEFECTS as error:
        call = checked.definition
        ctx.defects.append(Defect(pallet=call.pallet, name=call.name, extrinsic=ctx.extrinsic, error=error))
        return _fail("system", "Defect", error)
    finally:
        ctx.is_weighed = False
    return SUCCESS


def _fail(pallet: str, code: str, error: Exception) -> Failure:
    """Return a failure with a shortened message, since it may quote the arguments and every node stores it."""
    message = str(error)
    if len(message) > MAX_MESSAGE:
        message = f"{message[:MAX_MESSAGE]}..."
    return Failure(pallet=pallet, code=code, message=message)


def _apply_inherent(ctx: Context, raw: bytes, item: Inherent) -> Receipt:
    """Apply an inherent. Inherents come before all extrinsics, at most once each, in the order of the pallets."""
    definition = registry.find_inherent(item.call.pallet, item.call.name)
    name = (item.call.pallet, item.call.name)
    if definition is None:
        raise InvalidExtrinsic("unknown_call", f"there is no inherent {item.call.pallet}.{item.call.name}"[:200])
    order = [(pallet.name, known) for pallet in registry.PALLETS for known in pallet.inherents]
    in_order = not ctx.inherents or order.index(ctx.inherents[-1]) < order.index(name)
    follows_extrinsic = len(ctx.inherents) < len(ctx.body)
    if not in_order or follows_extrinsic:
        raise InvalidBlock(f"the inherent {definition.pallet}.{definition.name} appears twice or out of order")
    ctx.extrinsic = len(ctx.body)
    first_event = len(ctx.events)
    try:
        arguments: Record = decode(item.call.arguments, definition.arguments)
        with ctx.transaction():
            definition.handler(ctx, arguments)
    except (DispatchError, CodecError) as error:
        raise InvalidBlock(f"the inherent {definition.pallet}.{definition.name} failed: {error}") from error
    weight = definition.compute_weight(ctx.state, arguments)
    ctx.inherents.append(name)
    ctx.weight += weight
    ctx.length += len(raw)
    return _record_receipt(ctx, raw, SUCCESS, 0, weight, first_event)


def _record_receipt(ctx: Context, raw: bytes, failure: Failure, fee: int, weight: int, first_event: int) -> Receipt:
    """Add an applied item to the block's body, and return its receipt."""
    receipt = Receipt(
        ok=failure is SUCCESS,
        error=failure,
        fee=fee,
        weight=weight,
        first_event=first_event,
        event_count=len(ctx.events) - first_event,
    )
    ctx.body.append(raw)
    ctx.receipts.append(receipt)
    ctx.extrinsic = -1
    return receipt


def _require_inherents(ctx: Context) -> None:
    """Raise `InvalidBlock` unless every mandatory inherent has been applied."""
    for pallet in registry.PALLETS:
        for definition in pallet.inherents.values():
            if definition.mandatory and (definition.pallet, definition.name) not in ctx.inherents:
                raise InvalidBlock(f"the block lacks the inherent {definition.pallet}.{definition.name}")


def _validate_header(state: State, parent: Header, block: Block) -> None:
    """Raise `InvalidBlock` unless the block follows ``parent``, and its body fits its header and the length limit."""
    header = block.header
    limit = system.parameters(state).block.length_limit
    if header.parent != header_hash(parent) or header.number != parent.number + 1:
        raise InvalidBlock(f"block {header.number} is not a child of block {parent.number}, on which it is executed")
    if sum(len(raw) for raw in block.body) > limit:
        raise InvalidBlock(f"the body of block {header.number} is longer than {limit} bytes")
    if header.extrinsics_root != extrinsics_root(block.body):
        raise InvalidBlock(f"the body of block {header.number} does not match the extrinsics root in its header")


def build_inherents(milliseconds: int, finalized: int | None = None) -> tuple[bytes, ...]:
    """Return a block's inherents, in order. With several authors, ``finalized`` is the author's finalized height."""
    noted = () if finalized is None else (system.build_inherent(finalized),)
    return (*noted, timestamp.build_inherent(milliseconds))

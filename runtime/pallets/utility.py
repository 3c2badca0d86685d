"""Utility pallet: `batch_all`, and the dispatch of a call that another call carries.

Nesting is bounded by kind, not by a counter: a proxy's call may be a batch, and a batch holds only plain calls.

The pallet has no storage. Start at `batch_all`, its only call.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cached_property

from solvent.runtime.block import Call
from solvent.runtime.codec import U32, AccountId, Record, decode, encode
from solvent.runtime.errors import CodecError, DispatchError
from solvent.runtime.pallet import CallDefinition, Context, Pallet
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS, LONGEST_ARGUMENTS, SHORT_ARGUMENTS

PALLET = Pallet("utility")
MAXIMUM_CALLS = 64
GROWTH = 1_000_000
"""Nanoseconds that a batch pays in advance, because its earlier calls can make the later ones heavier."""
BATCH = ("utility", "batch_all")
PROXY = ("proxy", "proxy")
FINDERS: list[Callable[[str, str], CallDefinition | None]] = []
"""Functions that look a call up by pallet and name. The registry, which imports this module, adds its own."""

Resolved = tuple[CallDefinition, Record]


@PALLET.event
class ItemCompleted(Record):
    """Call number ``index`` of a batch is done. The events since the previous such event are that call's."""

    index: U32
    """The call's index in the batch, from 0."""


@PALLET.error
class BadCall(DispatchError):
    """A batch or a proxy carries an unknown call, a nested batch or proxy call, no call, or too many."""


@PALLET.error
class Overweight(DispatchError):
    """Earlier calls of the batch made a later one heavier than was paid for. Send that one separately."""


class BatchAll(Record, dict=True):
    """Make up to 64 ``calls`` in order. If one fails, all are reverted."""

    calls: tuple[Call, ...]
    """The calls. None may be a batch or a proxy's call."""

    @cached_property
    def resolved(self) -> list[Resolved]:
        """The decoded calls. They are kept, because the weight of a byte covers decoding it only once."""
        return resolve_batch(self)


_HUGE_BATCH_PREFIX = encode(BatchAll(calls=()))[:-1] + b"\xdd"
"""How a batch of 65,536 calls or more begins: with MessagePack's header of such an array."""


def decode_arguments(definition: CallDefinition, data: bytes) -> Record:
    """Decode a call's arguments. Raises `CodecError`, without reading them if they are too long for that call."""
    if data.startswith(_HUGE_BATCH_PREFIX):
        raise CodecError(f"a batch has at most {MAXIMUM_CALLS} calls")
    longest = LONGEST_ARGUMENTS.get(f"{definition.pallet}.{definition.name}", SHORT_ARGUMENTS)
    arguments: Record = decode(data, definition.arguments, longest)
    return arguments


def resolve(call: Call) -> Resolved:
    """Return a carried call's declaration and arguments. Raises `BadCall` or `CodecError`."""
    if (call.pallet, call.name) == PROXY:
        raise BadCall("proxy.proxy must be an extrinsic's outermost call; put the batch inside it")
    for find in FINDERS:
        if (definition := find(call.pallet, call.name)) is not None:
            return definition, decode_arguments(definition, call.arguments)
    raise BadCall(f"there is no call {call.pallet}.{call.name}"[:200])


def resolve_batch(args: BatchAll) -> list[Resolved]:
    """Return the calls of a batch. Raises `BadCall` or `CodecError`."""
    if not 0 < len(args.calls) <= MAXIMUM_CALLS:
        raise BadCall(f"the batch has {len(args.calls)} calls; 1 to {MAXIMUM_CALLS} are allowed")
    if any((call.pallet, call.name) == BATCH for call in args.calls):
        raise BadCall("a batch cannot hold another batch")
    return [resolve(call) for call in args.calls]


def dispatch(ctx: Context, origin: bytes, definition: CallDefinition, args: Record) -> None:
    """Run a call as if it were the extrinsic's own."""
    ctx.is_weighed = definition.load is not None
    definition.handler(ctx, origin, args)


def _weigh_calls(state: State, args: BatchAll) -> int:
    return GROWTH + sum(definition.compute_weight(state, call_args) for definition, call_args in args.resolved)


def _weigh(args: BatchAll) -> int:
    return CALLS["utility.batch_all"] + CALLS["utility.batch_all.call"] * len(args.calls)


@PALLET.call(weight=_weigh, load=_weigh_calls)
def batch_all(ctx: Context, origin: AccountId, args: BatchAll) -> None:
    """Make several calls atomically. A batch is never operational or free: whether a call is depends on the state that
    the calls before it leave."""
    execute_batch(ctx, args, lambda definition, call_args: dispatch(ctx, origin, definition, call_args))


def execute_batch(ctx: Context, args: BatchAll, run: Callable[[CallDefinition, Record], None]) -> None:
    """``run`` each call of a batch, within the weight that was paid for."""
    weight_left = _weigh_calls(ctx.state, args)
    for index, (definition, call_args) in enumerate(args.resolved):
        weight_left -= definition.compute_weight(ctx.state, call_args)
        if weight_left < 0:
            raise Overweight(
                f"{definition.pallet}.{definition.name} has become {-weight_left} ns too heavy for its batch"
            )
        run(definition, call_args)
        ctx.deposit(ItemCompleted(index=index))

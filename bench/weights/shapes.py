"""Calls made of the bytes that are slowest to decode, to check that the weight of an extrinsic covers any content.

The shapes follow from the calls' argument types, so a new call has its own. Each fills one list, text or byte string
with the shortest items, to the most that the call accepts. It is sent alone, many times in a proxy's batch, and cut
short, so that it proves undecodable only at its end.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from types import UnionType
from typing import Annotated, Any, Literal, NamedTuple, Union, get_args, get_origin, get_type_hints

from solvent.bench.weights.weighing import World, account, spin, to_reference
from solvent.runtime.block import IMMORTAL, Call, Extrinsic
from solvent.runtime.codec import Record, encode, replace
from solvent.runtime.errors import InvalidExtrinsic
from solvent.runtime.executive import apply_extrinsic
from solvent.runtime.pallets import caps, proxy, system, utility
from solvent.runtime.parameters import TOKEN
from solvent.runtime.registry import PALLETS
from solvent.runtime.weights import LONGEST_ARGUMENTS, SHORT_ARGUMENTS, compute_extrinsic_weight

LENGTH = 1024 * 1024
"""Bytes of a shape at most. The time of a longer one grows as its weight does."""
OTHER_FIELDS = 1024
"""Bytes that a shape leaves for the fields that it does not fill."""
RUNS = 3
OWNER = account(20)
KEY = account(21)


class Shape(NamedTuple):
    """A call that has one field filled with that many ``items``; 0 for a text or a byte string."""

    name: str
    call: Call
    items: int


class Timing(NamedTuple):
    """What an extrinsic takes on the reference core, and what it weighs, in nanoseconds. One that ``is_refused`` has no
    weight, so that of its bytes stands in."""

    name: str
    cost: int
    weight: int
    is_refused: bool


def list_shapes(length: int) -> Iterator[Shape]:
    """Yield a shape of up to ``length`` bytes for every unbounded field of every call."""
    for pallet in PALLETS:
        for definition in pallet.calls.values():
            name = f"{pallet.name}.{definition.name}"
            capacity = min(LONGEST_ARGUMENTS.get(name, SHORT_ARGUMENTS), length) - OTHER_FIELDS
            for path, arguments, items in _fill(definition.arguments, capacity):
                yield Shape(name + path, Call(pallet.name, definition.name, encode(arguments)), items)


def _fill(kind: Any, capacity: int) -> Iterator[tuple[str, Any, int]]:
    """Yield each way to fill ``capacity`` bytes with a value of a type: the field's path, the value, and its items."""
    origin = get_origin(kind)
    inner = get_args(kind)
    if origin in (Union, UnionType):
        for choice in inner:
            yield from _fill(choice, capacity)
    elif origin is tuple:
        item = _build_shortest(inner[0])
        count = capacity // len(encode(item))
        yield "[]", (item,) * count, count
        for path, value, items in _fill(inner[0], capacity):
            yield f"[0]{path}", (value,), items
    elif kind is bytes:
        yield "", bytes(capacity), 0
    elif kind is str:
        # One wide character makes Python store four bytes for each of the others.
        yield "", "\x00" * capacity + "\U0001f600", 0
    elif isinstance(kind, type) and issubclass(kind, Record):
        for field, hint in _list_fields(kind).items():
            for path, value, items in _fill(hint, capacity):
                yield f".{field}{path}", replace(_build_shortest(kind), **{field: value}), items


def _build_shortest(kind: Any, length: int = 0) -> Any:
    """Return the value of a type that has the shortest encoding, given its least ``length``."""
    origin = get_origin(kind)
    inner = get_args(kind)
    if origin is Annotated:
        return _build_shortest(inner[0], inner[1].min_length or 0)
    if origin in (Union, UnionType):
        return min(map(_build_shortest, inner), key=lambda value: len(encode(value)))
    if origin is Literal:
        return inner[0]
    if origin is tuple:
        return (_build_shortest(inner[0]),) * length
    if issubclass(kind, Record):
        return kind(*map(_build_shortest, _list_fields(kind).values()))
    return bytes(length) if kind is bytes else kind()


def _list_fields(kind: type[Record]) -> dict[str, Any]:
    hints = get_type_hints(kind, include_extras=True)
    return {field: hints[field] for field in kind.__struct_fields__}


def time_shapes(world: World, only: str = "") -> Iterator[Timing]:
    """Time the shapes whose names, after "shape.", begin with ``only``."""
    keys = (caps.Proxy(KEY, caps.WORKER, 10**5 * TOKEN, 0),)
    world.write(lambda state: caps.PROXIES.put(state, OWNER, keys))
    for shape in list_shapes(LENGTH):
        name = f"shape.{shape.name}"
        if not name.startswith(only):
            continue
        call = shape.call
        yield _time(world, name, OWNER, call)
        yield _time(world, f"{name}, undecodable", OWNER, replace(call, arguments=call.arguments[:-1]))
        copies = min(LENGTH // len(call.arguments), utility.MAXIMUM_CALLS)
        batch = Call(*utility.BATCH, encode(utility.BatchAll((call,) * copies)))
        if proxy.is_permitted(caps.WORKER, call.pallet, call.name):
            yield _time(world, f"{name}, nested", KEY, Call(*utility.PROXY, encode(proxy.Proxied(OWNER, batch))))
        else:
            yield _time(world, f"{name}, nested", OWNER, batch)


def _time(world: World, name: str, signer: bytes, call: Call) -> Timing:
    nonce = system.nonce(world.context().state, signer)
    raw = encode(Extrinsic(call, signer, nonce, IMMORTAL, 0, bytes(64)))
    weight = 0
    costs = []
    before = spin()
    for _ in range(RUNS):
        ctx = world.context()
        start = time.thread_time_ns()
        try:
            weight = apply_extrinsic(ctx, raw, verified=True).weight
        except InvalidExtrinsic:
            weight = 0
        costs.append(time.thread_time_ns() - start)
    cost = to_reference(min(costs), before, spin())
    return Timing(name, cost, weight or compute_extrinsic_weight(len(raw), 0), is_refused=not weight)

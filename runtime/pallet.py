"""The pallet framework, Solvent's counterpart of FRAME: declarations of a pallet, and the context that it runs in.

A *pallet* is a module with one `Pallet` object. Its storage, events, errors, calls and hooks register themselves on
that object, so the executive, the RPC metadata and the tests all read the same declarations::

    PALLET = Pallet("counter")
    TOTAL = PALLET.value("total", U63, 0)

    class Add(Record):
        amount: U63

    @PALLET.call(weight=10_000)
    def add(ctx: Context, origin: AccountId, args: Add) -> None:
        TOTAL.put(ctx.state, TOTAL.get(ctx.state) + args.amount)
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, replace
from typing import Any, TypeVar, get_type_hints

from solvent.runtime.block import DigestItem
from solvent.runtime.codec import Record, decode, encode
from solvent.runtime.errors import DispatchError, SolventError
from solvent.runtime.state import Map, State, Value

T = TypeVar("T")
R = TypeVar("R", bound=Record)
E = TypeVar("E", bound=DispatchError)


class InvariantBroken(SolventError):
    """A pallet's `check` found a state that no sequence of blocks may lead to: a bug in the runtime."""


class EventRecord(Record):
    """One event of a block."""

    extrinsic: int
    """The index in the block's body of what caused it, or -1 for a hook."""
    pallet: str
    """The pallet that declares the event."""
    name: str
    """The event's class name."""
    data: bytes
    """The encoded event."""


@dataclass(frozen=True, slots=True)
class Defect:
    """A bug in a call or hook, which the executive contained. It is not consensus data."""

    pallet: str
    """The pallet of the call or hook."""
    name: str
    """The name of the call or hook."""
    extrinsic: int
    """The call's index in the block's body, or -1 for a hook."""
    error: Exception
    """The exception, with its traceback."""


@dataclass(slots=True)
class Context:
    """The execution context of a block, as pallets see it. Mutable: it collects events, weight and fees."""

    state: State
    """The chain's storage, with this block's writes so far."""
    number: int
    """The block's height."""
    clock: int
    """The height that deadlines count (`system.CLOCK`)."""
    author: bytes
    """The account that earns the fees. Until the session pallet's hook has run, the key that seals the block."""
    parent_hash: bytes
    """The parent block's hash."""
    events: list[EventRecord] = field(default_factory=list)
    """The block's events so far."""
    extrinsic: int = -1
    """The index in the body of what runs now, or -1 in a hook."""
    body: list[bytes] = field(default_factory=list)
    """The encoded inherents and extrinsics applied so far."""
    receipts: list[Any] = field(default_factory=list)
    """An `executive.Receipt` for each item of ``body``."""
    inherents: list[tuple[str, str]] = field(default_factory=list)
    """The (pallet, name) of each inherent applied so far."""
    weight: int = 0
    """The nanoseconds of weight that the block has used."""
    length: int = 0
    """The bytes that the block has used."""
    normal_weight: int = 0
    """The part of ``weight`` that counts against the share of ordinary calls."""
    normal_length: int = 0
    """The part of ``length`` that counts against the share of ordinary calls."""
    fees: int = 0
    """The fees and tips taken so far, which the treasury pallet pays out when the block ends."""
    programs: set[bytes] = field(default_factory=set)
    """The programs whose reading this block's weight already includes."""
    is_weighed: bool = False
    """Whether the running call has a ``load``, which has counted its state-dependent work in advance."""
    retry_deadline: Callable[[State], None] | None = None
    """Reschedules the deadline that a hook is handling. The executive calls it if the hook fails."""
    slot: int = 0
    """The block's slot, from its digest."""
    output: bytes = b""
    """The author's VRF output, from the digest."""
    logs: list[DigestItem] = field(default_factory=list)
    """The items that hooks add to the digest."""
    defects: list[Defect] = field(default_factory=list)
    """The bugs contained in this block, for the node to log."""
    unbacked: list[bytes] = field(default_factory=list)
    """The accounts that lost pledged tokens in this block. Governance reduces their votes when it ends."""
    lowest_asks: dict[str, int] = field(default_factory=dict)
    """Role -> the workers' lowest ask, cached for this block."""
    proxy: tuple[bytes, bytes] | None = None
    """The account and the budget (`caps`) that pay for the running extrinsic, if a proxy signed it."""
    waived: int = 0
    """The fee, without tip, that the running extrinsic was spared as a free call."""
    savepoint: Callable[[], None] = lambda: None
    """Keeps what the running hook has done so far, even if it fails later."""

    def deposit(self, event: Record) -> None:
        """Add an event, declared with ``@PALLET.event``, to the block."""
        owner = _event_owners[type(event)]
        self.events.append(
            EventRecord(extrinsic=self.extrinsic, pallet=owner, name=type(event).__name__, data=encode(event))
        )

    def consume(self, weight: int) -> None:
        """Add ``weight`` nanoseconds to the block, for a hook's or a call's extra work. No failure undoes it."""
        self.weight += weight

    def consume_normal(self, weight: int) -> None:
        """Like `consume`, for a hook's work that takes the block's ordinary share, and so cannot pause the clock."""
        self.weight += weight
        self.normal_weight += weight

    @contextmanager
    def transaction(self) -> Iterator[None]:
        """Undo writes, events and additions to the digest when an exception leaves it."""
        event_count = len(self.events)
        log_count = len(self.logs)
        try:
            with self.state.transaction():
                yield
        except BaseException:
            del self.events[event_count:]
            del self.logs[log_count:]
            raise

    @contextmanager
    def transaction_with_savepoints(self) -> Iterator[None]:
        """Like `transaction`, but undo only what was done since the last call of ``savepoint``."""
        outside = self.savepoint
        with ExitStack() as current:

            def savepoint() -> None:
                current.close()
                current.enter_context(self.transaction())

            savepoint()
            self.savepoint = savepoint
            try:
                yield
            finally:
                self.savepoint = outside

    @contextmanager
    def attempt(self) -> Iterator[None]:
        """Like `transaction`, but also undo all that the block has counted, for an extrinsic that is left out after it
        has run. Importers never see that one, so any trace of it would make the author's block invalid."""
        weight = self.weight
        fees = self.fees
        programs = set(self.programs)
        unbacked = list(self.unbacked)
        lowest_asks = dict(self.lowest_asks)
        try:
            with self.transaction():
                yield
        except BaseException:
            self.weight = weight
            self.fees = fees
            self.programs = programs
            self.unbacked = unbacked
            self.lowest_asks = lowest_asks
            raise


_event_owners: dict[type[Record], str] = {}

Weight = int | Callable[[Any], int]
Load = Callable[[State, Any], int]
Operational = bool | Callable[[State, bytes, Any], bool]


@dataclass(frozen=True, slots=True)
class CallDefinition:
    """The declaration of a call or an inherent. `Pallet.call` explains the options."""

    pallet: str
    """The pallet's name."""
    name: str
    """The call's name on chain."""
    arguments: type[Record]
    """The record of its arguments."""
    handler: Callable[..., None]
    """The function that executes it."""
    weight: Weight
    """Its nanoseconds, or a function of the arguments that gives them."""
    operational: Operational
    """Whether it may use a block's reserved share, or a predicate that decides this."""
    mandatory: bool = False
    """Whether every block must have this inherent."""
    load: Load | None = None
    """Gives the part of its weight that depends on the state."""
    free: Callable[[State, bytes, Any], bool] | None = None
    """Decides whether it pays no fee."""

    def compute_weight(self, state: State, args: Record) -> int:
        """Return the call's weight, in nanoseconds on the reference core."""
        stated = self.weight(args) if callable(self.weight) else self.weight
        return stated if self.load is None else stated + self.load(state, args)

    def is_operational(self, state: State, origin: bytes, args: Record) -> bool:
        """Return whether this use of the call is in the operational class, which may use a block's reserved share."""
        return self.operational(state, origin, args) if callable(self.operational) else self.operational

    def is_free(self, state: State, origin: bytes, args: Record) -> bool:
        """Return whether this use of the call pays no fee, provided that it succeeds."""
        return self.free is not None and self.free(state, origin, args)


@dataclass(frozen=True, slots=True)
class Migration:
    """A storage migration."""

    version: int
    """The runtime version that introduces it."""
    apply: Callable[[State], None]
    """The function that rewrites the state."""


class Pallet:
    """The declarations of one pallet. Mutable only while its module is being imported."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.storage: dict[str, Value[Any] | Map[Any, Any]] = {}
        self.events: dict[str, type[Record]] = {}
        self.errors: dict[str, type[DispatchError]] = {}
        self.calls: dict[str, CallDefinition] = {}
        self.inherents: dict[str, CallDefinition] = {}
        self.initializers: list[Callable[[Context], None]] = []
        self.finalizers: list[Callable[[Context], None]] = []
        self.upgraders: list[Migration] = []
        self.checks: list[Callable[[State], None]] = []
        self.builders: list[Callable[[State, dict[str, Any]], None]] = []

    def value(self, name: str, kind: Any, default: T) -> Value[T]:
        """Declare a storage value."""
        descriptor = Value(self.name, name, kind, default)
        _add(self.storage, name, descriptor)
        return descriptor

    def map(self, name: str, key_kind: Any, value_kind: Any) -> Map[Any, Any]:
        """Declare a storage map; annotate the variable as ``Map[Key, Value]`` to give readers its types."""
        descriptor: Map[Any, Any] = Map(self.name, name, key_kind, value_kind)
        _add(self.storage, name, descriptor)
        return descriptor

    def event(self, cls: type[R]) -> type[R]:
        """Declare an event record."""
        _add(self.events, cls.__name__, cls)
        _event_owners[cls] = self.name
        return cls

    def error(self, cls: type[E]) -> type[E]:
        """Declare an error; its code is the class name."""
        cls.pallet = self.name
        cls.code = cls.__name__
        _add(self.errors, cls.__name__, cls)
        return cls

    def call(
        self,
        weight: Weight,
        operational: Operational = False,
        name: str = "",
        load: Load | None = None,
        free: Callable[[State, bytes, Any], bool] | None = None,
    ) -> Callable[[Callable[..., None]], Callable[..., None]]:
        """Declare a call ``f(ctx, origin, args)``; it is named after the function unless ``name`` is given.

        ``operational`` calls may use the share of every block that tips cannot buy. Give a predicate (state, origin,
        args) rather than True, so that only those whose move it is get in and the share cannot be spammed.

        Give ``load`` (state, args) where a call does more the more the state holds, such as checking a program that a
        task names: the caller pays for that, too, whether the call succeeds or not.

        ``free`` (state, origin, args) waives the fee.

        A call that fails is neither operational nor free, whatever these say. One that succeeds must not be repeatable
        at will, nor accept bytes that it does not need: operational calls can pause the clock (`system.pace_clock`).
        """

        def register(handler: Callable[..., None]) -> Callable[..., None]:
            definition = self._definition(handler, name, weight, operational, mandatory=False, load=load)
            definition = replace(definition, free=free)
            if any(other.arguments is definition.arguments for other in self.calls.values()):
                raise TypeError(f"{self.name}.{definition.name} shares its argument record with another call")
            _add(self.calls, definition.name, definition)
            return handler

        return register

    def inherent(self, weight: Weight, mandatory: bool = False) -> Callable[[Callable[..., None]], Callable[..., None]]:
        """Declare an inherent ``f(ctx, args)``; every block must hold a ``mandatory`` one."""

        def register(handler: Callable[..., None]) -> Callable[..., None]:
            definition = self._definition(handler, name="", weight=weight, operational=False, mandatory=mandatory)
            _add(self.inherents, definition.name, definition)
            return handler

        return register

    def _definition(
        self,
        handler: Callable[..., None],
        name: str,
        weight: Weight,
        operational: Operational,
        mandatory: bool,
        load: Load | None = None,
    ) -> CallDefinition:
        arguments = get_type_hints(handler)["args"]
        return CallDefinition(
            pallet=self.name,
            name=name or handler.__name__,
            arguments=arguments,
            handler=handler,
            weight=weight,
            operational=operational,
            mandatory=mandatory,
            load=load,
        )

    def on_initialize(self, hook: Callable[[Context], None]) -> Callable[[Context], None]:
        """Declare a hook that runs before the block's body, in the order of the pallets.

        A hook's function name is consensus data: the event `system.HookFailed` has it.
        """
        self.initializers.append(hook)
        return hook

    def on_finalize(self, hook: Callable[[Context], None]) -> Callable[[Context], None]:
        """Declare a hook that runs after the block's body, in the order of the pallets."""
        self.finalizers.append(hook)
        return hook

    def on_upgrade(self, version: int) -> Callable[[Callable[[State], None]], Callable[[State], None]]:
        """Declare a migration of the pallet's state to runtime ``version``. It runs once, between two blocks, when a
        chain reaches that version, and emits no events. What it does not touch is read as it was written."""

        def declare(migration: Callable[[State], None]) -> Callable[[State], None]:
            self.upgraders.append(Migration(version, migration))
            return migration

        return declare

    def check(self, checker: Callable[[State], None]) -> Callable[[State], None]:
        """Declare the pallet's invariants: raises `InvariantBroken`; run after every block in tests."""
        self.checks.append(checker)
        return checker

    def genesis(self, builder: Callable[[State, dict[str, Any]], None]) -> Callable[[State, dict[str, Any]], None]:
        """Declare how the pallet's part of the genesis state follows from the genesis file."""
        self.builders.append(builder)
        return builder

    def call_of(self, args: Record) -> CallDefinition:
        """Return the call that takes this argument record. Raises `KeyError`."""
        for definition in self.calls.values():
            if definition.arguments is type(args):
                return definition
        raise KeyError(f"pallet {self.name} has no call with arguments {type(args).__name__}")

    def decode_event(self, event: EventRecord) -> Record:
        """Decode an `EventRecord` of this pallet."""
        return decode(event.data, self.events[event.name])


def _add(table: dict[str, Any], name: str, item: Any) -> None:
    if name in table:
        raise TypeError(f"{name} is declared twice")
    table[name] = item

"""A whole chain in memory for tests: genesis, authored blocks, replay of each block, and every pallet's invariants.

::

    chain = TestChain()
    chain.submit("//Alice", balances.Transfer(account("//Bob"), 5))           # a block with one extrinsic; must succeed
    chain.reject("//Bob", balances.Transfer(account("//Alice"), 10**30), "InsufficientBalance")
    receipts = chain.author(("//Alice", balances.Transfer(...)), ("//Bob", ...))  # one block
    chain.skip(10)                                                             # empty blocks
"""

from __future__ import annotations

from functools import cache
from pathlib import Path
from typing import Any, TypeVar

import pytest

from solvent.bench.market.harness.accounts import account as account
from solvent.bench.market.harness.accounts import secret_key_of as secret_key_of
from solvent.bench.market.harness.invariants import Invariants
from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.harness.storage import SortedBackend
from solvent.runtime import crypto, merkle, registry
from solvent.runtime.block import (
    IMMORTAL,
    Block,
    Call,
    DigestItem,
    Era,
    Header,
    Slot,
    extrinsics_root,
    genesis_header,
    header_hash,
    sign_extrinsic,
)
from solvent.runtime.codec import Record, decode, encode, replace
from solvent.runtime.errors import InvalidExtrinsic
from solvent.runtime.executive import (
    BlockExecution,
    Receipt,
    apply_extrinsic,
    build_inherents,
    finalize_block,
    initialize_block,
    upgrade,
    validate_extrinsic,
)
from solvent.runtime.genesis import build_genesis, parse_genesis
from solvent.runtime.pallet import Context, Pallet
from solvent.runtime.pallets import balances, blobs, disputes, proofs, system, tasks
from solvent.runtime.state import PREFIX_BYTES, Map, State
from tests.support.untouched import assert_only_fee_and_nonce_changed

R = TypeVar("R", bound=Record)
VALIDATORS = ("//Alice", "//Bob", "//Charlie", "//Dave")
GENESIS_FILE = Path(__file__).resolve().parent.parent.parent / "genesis.json"


def pallet_of(args: Record) -> Pallet:
    """The pallet that declares a call with this argument record."""
    for pallet in registry.PALLETS:
        if any(definition.arguments is type(args) for definition in pallet.calls.values()):
            return pallet
    raise KeyError(f"no pallet has a call with arguments {type(args).__name__}")


def build_call(args: Record) -> Call:
    """The call that takes this argument record."""
    pallet = pallet_of(args)
    return Call(pallet.name, pallet.call_of(args).name, encode(args))


@cache
def find_descriptor(prefix: bytes) -> Any:
    """The map or value that a pallet declares under this prefix."""
    for pallet in registry.PALLETS:
        for descriptor in pallet.storage.values():
            if prefix == (descriptor.prefix if isinstance(descriptor, Map) else descriptor.key):
                return descriptor
    raise KeyError(f"no pallet declares the storage prefix {prefix.hex()}")


class TestChain:
    """A chain whose head only moves forward. ``backend`` holds the head's state, ``head`` its header."""

    __test__ = False
    is_defective = False
    """Whether a test has put a mistake into the runtime itself; elsewhere one that is contained fails the test."""
    places_models = False
    """Whether a proof waits for its model's placement. Nobody has the tensors of made-up roots, so by default the
    submitter releases the model in the block of a proof that `author` signs."""

    places_data = False
    """Whether a test places its tasks' data itself. By default, where validators keep data, the submitter does so in
    the block of a submission that `author` signs, and they sign at once."""

    def __init__(
        self, balances: dict[str, int] | None = None, parameters: dict[str, dict[str, Any]] | None = None
    ) -> None:
        """``balances`` adds development accounts (suri to units); ``parameters`` overrides fields, group by group."""
        config = parse_genesis(GENESIS_FILE.read_text())
        config["parameters"] = parameters or {}
        for suri, units in (balances or {}).items():
            config["balances"][crypto.to_ss58(account(suri))] = str(units)
        self.configure(config)
        self.backend = SortedBackend()
        self._suris = {account(suri): suri for suri in ("//Alice", "//Bob", *(balances or ()))}
        self._invariants = Invariants()
        self._checked: dict[bytes, bytes] = {}
        """The storage as the last `check` saw it."""
        self.nodes: dict[bytes, bytes] = {}
        state = build_genesis(config)
        upgrade(state)
        root = self._commit(state.changes())
        self.head: Header = genesis_header(root)
        self.genesis_hash = header_hash(self.head)
        self.blocks: list[Block] = []
        self.receipts: tuple[Receipt, ...] = ()
        self.check()

    @property
    def state(self) -> State:
        """A fresh view of the head's state; writes to it are lost."""
        return State(self.backend)

    @property
    def number(self) -> int:
        return self.head.number

    def nonce(self, suri: str) -> int:
        return system.nonce(self.state, account(suri))

    def sign(
        self, suri: str, args: Record | Call, tip: int = 0, nonce: int | None = None, era: Era = IMMORTAL
    ) -> bytes:
        """The bytes of an extrinsic for the next block."""
        call = args if isinstance(args, Call) else build_call(args)
        used = self.nonce(suri) if nonce is None else nonce
        birth = era.birth(self.number + 1)
        era_hash = self.genesis_hash if era.period == 0 else self.hash_of(birth)
        return encode(sign_extrinsic(secret_key_of(suri), call, used, tip, era, self.genesis_hash, era_hash, 1))

    def hash_of(self, number: int) -> bytes:
        """The hash of a block of this chain; zeros for one that does not exist yet."""
        if number > self.number:
            return bytes(32)
        if number == 0:
            return self.genesis_hash
        return header_hash(self.blocks[number - 1].header)

    def start_block(self, author: str = "//Alice") -> Context:
        """Begin the next block by hand, its inherents applied; finish it with `finish_block`."""
        ctx = initialize_block(self.state, self.head, self.state_digest(author))
        for raw in self.build_inherents():
            apply_extrinsic(ctx, raw)
        return ctx

    def configure(self, config: dict[str, Any]) -> None:
        """Change the genesis file's content, for chains of another preset."""

    def state_digest(self, author: str) -> tuple[DigestItem, ...]:
        """What the next block's author states in its header."""
        return (Slot(self.number + 1, account(author)),)

    def build_inherents(self) -> tuple[bytes, ...]:
        """The first items of the next block's body."""
        return build_inherents((self.number + 1) * 1000)

    def finish_block(self, ctx: Context, author: str = "//Alice") -> tuple[Receipt, ...]:
        """End a block, replay it on a copy as an importer would, commit it, and run every pallet's check."""
        receipts = finalize_block(ctx)
        changes = ctx.state.changes()
        digest = (*self.state_digest(author), *ctx.logs)
        parent, hash_of_parent = self.head, header_hash(self.head)
        draft = Header(hash_of_parent, ctx.number, bytes(32), extrinsics_root(ctx.body), digest)
        replay = BlockExecution(self.state, parent, Block(draft, tuple(ctx.body)))
        while replay.step():
            pass
        assert replay.context.state.changes() == changes, "an importer reached another state than the author"
        assert replay.receipts == receipts, "an importer reached other receipts than the author"
        root = self._commit(changes)
        self.head = Header(hash_of_parent, ctx.number, root, draft.extrinsics_root, digest)
        self.blocks.append(Block(self.head, tuple(ctx.body)))
        self.receipts = receipts
        if not self.is_defective:
            assert not self.events(system.HookFailed), "a hook met a mistake in its own code"
            assert all(receipt.error.code != "Defect" for receipt in receipts), "a call met a mistake in its own code"
        self.check()
        return receipts

    def author(self, *extrinsics: tuple[str, Record] | bytes) -> list[Receipt]:
        """Make one block of (suri, argument record) pairs or signed bytes; returns their receipts."""
        ctx = self.start_block()
        first, nonces, checked = len(ctx.body), dict[str, int](), set(ctx.programs)
        for extrinsic in extrinsics:
            if isinstance(extrinsic, bytes):
                apply_extrinsic(ctx, extrinsic)
                continue
            suri, args = extrinsic
            used = nonces.get(suri, self.nonce(suri))
            nonces[suri] = used + 1
            apply_extrinsic(ctx, self.sign(suri, args, nonce=used))
        assert ctx.programs == checked, "a call had a program checked that its `load` does not count"
        if not self.places_data:
            self.store_data(ctx)
        if not self.places_models:
            self.release_models(ctx, [extrinsic[1] for extrinsic in extrinsics if isinstance(extrinsic, tuple)])
        return list(self.finish_block(ctx)[first : first + len(extrinsics)])

    def store_data(self, ctx: Context) -> None:
        """Add the placements, and the validators' receipts, for the tasks that were submitted in this block."""
        state = ctx.state
        if blobs.is_on(state) or not blobs.places_data(state):
            return
        keys = {account(f"{suri}//session"): f"{suri}//session" for suri in VALIDATORS}
        for event in [registry.decode_event(event) for event in ctx.events]:
            if isinstance(event, tasks.Submitted):
                self._add_call(ctx, self._suris[event.submitter], tasks.PlaceData(event.task, 1))
                for member in blobs.asked_validators(state, event.task):
                    self._add_call(ctx, keys[member.key], blobs.SignReceipt(event.task))

    def _add_call(self, ctx: Context, suri: str, args: Record) -> None:
        apply_extrinsic(ctx, self.sign(suri, args, nonce=system.nonce(ctx.state, account(suri))))

    def release_models(self, ctx: Context, calls: list[Record]) -> None:
        """Add the submitters' releases for the proofs that ``calls`` have registered in this block."""
        for call in calls:
            if isinstance(call, proofs.RegisterProof) and tasks.awaits_model(ctx.state, call.task):
                submitter, proof = (
                    tasks.require_task(ctx.state, call.task).submitter,
                    proofs.PROOFS.get(ctx.state, call.task),
                )
                assert proof is not None
                release = disputes.ReleaseModel(call.task, proof.checkpoints[-1])
                apply_extrinsic(
                    ctx, self.sign(self._suris[submitter], release, nonce=system.nonce(ctx.state, submitter))
                )

    def submit(self, suri: str, args: Record) -> Receipt:
        """A block with one extrinsic, which must succeed."""
        (receipt,) = self.author((suri, args))
        assert receipt.ok, receipt.error
        return receipt

    def reject(self, suri: str, args: Record, code: str) -> Receipt:
        """A block with one extrinsic, which must fail with that code and change nothing but fee, nonce and events."""
        before = dict(self.backend.entries)
        hooks = self._changes_of_empty_block()
        (receipt,) = self.author((suri, args))
        assert not receipt.ok, "the call succeeded"
        assert receipt.error.code == code, receipt.error
        assert_only_fee_and_nonce_changed(before, self.backend.entries, account(suri), receipt.fee, hooks)
        return receipt

    def refuse(self, raw: bytes, code: str, in_pool: bool = True) -> None:
        """The next block, and unless told otherwise the pool, refuse the bytes with that code and write nothing."""
        ctx = self.start_block()
        before = (ctx.state.changes(), list(ctx.events), len(ctx.body), ctx.fees, ctx.weight)
        with pytest.raises(InvalidExtrinsic) as caught:
            apply_extrinsic(ctx, raw)
        assert caught.value.code == code, caught.value
        assert (ctx.state.changes(), ctx.events, len(ctx.body), ctx.fees, ctx.weight) == before
        if in_pool:
            with pytest.raises(InvalidExtrinsic) as caught:
                validate_extrinsic(self.state, self.head, raw)
            assert caught.value.code == code, caught.value

    def _changes_of_empty_block(self) -> set[bytes]:
        """Keys that the hooks of the next block write even when its body is empty."""
        ctx = self.start_block()
        finalize_block(ctx)
        return set(ctx.state.changes())

    def skip(self, blocks: int) -> None:
        """Make empty blocks."""
        for _ in range(blocks):
            self.author()

    def narrow_blocks(self, **limits: int) -> None:
        """Give the blocks from now on other limits (`BlockParameters`), as a release of other rules could."""
        state = self.state
        parameters = system.parameters(state)
        system.PARAMETERS.put(state, replace(parameters, block=replace(parameters.block, **limits)))
        self._commit(state.changes())

    def events(self, kind: type[R] | None = None) -> list[Any]:
        """The event records of the head block, all or those of one class."""
        records = [registry.decode_event(event) for event in system.EVENTS.get(self.state)]
        return [record for record in records if kind is None or isinstance(record, kind)]

    def check(self) -> None:
        """Every pallet's invariants; that storage decodes as declared; and that nobody wrote outside a declaration."""
        entries = self.backend.entries
        changed = {key for key, _ in entries.items() ^ self._checked.items()}
        for key in sorted(changed & entries.keys()):
            descriptor = find_descriptor(key[:PREFIX_BYTES])
            if isinstance(descriptor, Map):
                assert descriptor.key(descriptor.decode_key(key)) == key
                descriptor.decode_value(entries[key])
            else:
                decode(entries[key], descriptor.kind)
        self._checked.clear()  # in place, since a shallow copy of this chain shares `_invariants` too
        self._checked.update(entries)
        changed |= {key[:PREFIX_BYTES] for key in changed}
        if errors := self._invariants.list_broken(Rules.of(system.RULES_VERSION), self.backend, changed):
            raise errors[0]

    def _commit(self, changes: dict[bytes, bytes | None]) -> bytes:
        self.backend.apply(changes)
        tree = merkle.update(self.nodes.get, changes)
        for path, node in tree.nodes.items():
            if node is None:
                self.nodes.pop(path, None)
            else:
                self.nodes[path] = node
        return tree.root


class CountedChain(TestChain):
    """A chain on which no block makes or loses money."""

    __test__ = False
    issuance = 0
    """Of the last block; negative where a test burns money on purpose."""

    def check(self) -> None:
        super().check()
        issued = balances.ISSUANCE.get(self.state)
        assert self.issuance <= 0 or self.issuance == issued, f"{issued - self.issuance} units came from nowhere"
        self.issuance = self.issuance or issued

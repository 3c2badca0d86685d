"""A chain in memory that plays fast, under any version of the rules: no signatures, no fees of extrinsics, no state
tree.

Its figures are those of a live network, with a hundredth of every time: nobody computes here, so that an hour of
whistleblowers takes eighteen blocks. The time to look for workers is even shorter. Sealed rules are modules of their
own, so everything of a pallet is asked of `Rules`, and nothing is imported from today's.
"""

from __future__ import annotations

from functools import cache
from importlib import import_module
from typing import Any

from solvent.runtime import crypto
from solvent.runtime.block import Header, Slot
from solvent.runtime.codec import Record, encode
from solvent.runtime.errors import CodecError, DispatchError
from solvent.runtime.pallets import system
from solvent.runtime.releases import DIGESTS
from solvent.runtime.releases.versions import import_runtime
from solvent.runtime.state import MemoryBackend, State

TOKEN = 10**9
AUTHOR = "//Alice"
FASTER = 100
SIGNED_BYTES = 160
"""Of an extrinsic besides the call's arguments: who signs, for which chain, and so on."""
NEVER = 2**31
"""Rarity of forced errors that is none: what they pay is counted as expected, so that luck decides nothing."""


@cache
def account(name: str) -> bytes:
    """The account of somebody who plays."""
    return crypto.public_key(crypto.derive_seed(name))


VERSIONS = tuple(sorted({*DIGESTS, system.RULES_VERSION}))
"""The runtimes that can be played: the sealed ones, and the code in `solvent.runtime`."""


class Rules:
    """One version of the rules: ``rules.tasks`` is its pallet of tasks, ``rules.module("vm.check")`` any module. Times
    are so many times ``faster`` than on a live network."""

    def __init__(self, version: int, faster: int = FASTER) -> None:
        self.version, self.faster = version, faster
        self.calls = {
            call.arguments: call for pallet in self.module("registry").PALLETS for call in pallet.calls.values()
        }

    def module(self, name: str) -> Any:
        """A module of the runtime."""
        if self.version == system.RULES_VERSION:
            return import_module(f"solvent.runtime.{name}")
        return import_runtime(self.version, name)

    def __getattr__(self, pallet: str) -> Any:
        """A pallet, kept for the next time."""
        found = self.module(f"pallets.{pallet}")
        setattr(self, pallet, found)
        return found

    def live_parameters(self) -> Any:
        """What a live network has under these rules, which may have changed figures when they took over."""
        first = self.module("parameters").MAINNET
        return self.system.parameters(self.found(figures_of(first), {}))

    def found(self, parameters: dict[str, Any], balances: dict[str, int]) -> Any:
        """The state in which a network begins that these rules have taken over."""
        config = {
            "id": "profit",
            "name": "Profit",
            "preset": "dev",
            "parameters": parameters,
            "authorities": [crypto.to_ss58(account(AUTHOR))],
            "balances": {crypto.to_ss58(account(name)): str(units) for name, units in balances.items()},
        }
        state = self.module("genesis").build_genesis(config)
        if self.version > system.FIRST_RULES:
            self.module("executive").upgrade(state)  # from version 1, with all migrations
        return state

    def figures(self, is_available: bool) -> dict[str, dict[str, Any]]:
        """The parameters of a live network as a genesis file gives them, with a part of every time."""
        figures = {
            group: {name: max(value // self.faster, 1) if is_time(name) else value for name, value in known.items()}
            for group, known in figures_of(self.live_parameters()).items()
        }
        figures["market"] |= {"forced_rarity": NEVER, "pool_blocks": 24, "verifier_search_blocks": 12}
        if not is_available:
            figures["blobs"]["receipts"] = 0
        return figures


def figures_of(parameters: Any) -> dict[str, dict[str, Any]]:
    """The parameters of the market as a genesis file gives them."""
    groups = {name: getattr(parameters, name) for name in ("market", "disputes", "blobs")}
    return {group: {name: getattr(one, name) for name in one.__struct_fields__} for group, one in groups.items()}


def is_time(name: str) -> bool:
    """Whether a parameter is a number of blocks; retries stay as they are, since a block is the least there is."""
    return name.endswith("_blocks") and name != "retry_blocks"


class Chain:
    """A chain whose head only moves forward. Mutable."""

    def __init__(self, rules: Rules, entries: dict[bytes, bytes], head: Header) -> None:
        self.rules, self.backend, self.head = rules, MemoryBackend(), head
        self.backend.entries.update(entries)
        self.state = State(self.backend)

    def act(self, ctx: Any, who: str, args: Record) -> bool:
        """Let somebody make a call in this block; returns whether it succeeded."""
        try:
            with ctx.transaction():
                self.rules.calls[type(args)].handler(ctx, account(who), args)
        except (DispatchError, CodecError):
            return False
        return True

    def fee(self, ctx: Any, args: Record) -> int:
        """What a call would cost as a signed extrinsic."""
        weight, length = self.rules.calls[type(args)].compute_weight(ctx.state, args), len(encode(args)) + SIGNED_BYTES
        return int(self.rules.transaction_payment.compute_fee(ctx.state, length, weight, 0))

    def begin(self) -> Any:
        """Begin the next block."""
        executive = self.rules.module("executive")
        ctx = executive.initialize_block(self.state, self.head, (Slot(self.head.number + 1, account(AUTHOR)),))
        for raw in executive.build_inherents((self.head.number + 1) * 1000):
            executive.apply_extrinsic(ctx, raw)
        return ctx

    def end(self, ctx: Any) -> None:
        """End a block, and move on to it."""
        self.rules.module("executive").finalize_block(ctx)
        self.backend.apply(ctx.state.changes())
        self.state = State(self.backend)
        self.head = Header(self.head.extrinsics_root, ctx.number, self.head.state_root, self.head.extrinsics_root, ())


def found_chain(rules: Rules, seed: int, balances: dict[str, int], is_available: bool) -> Chain:
    """A new chain. Its draws follow from the ``seed`` and the number of the block, whatever people do."""
    state = rules.found(rules.figures(is_available), balances)
    entries = {key: data for key, data in state.changes().items() if data is not None}
    mark = seed.to_bytes(32, "big")
    return Chain(rules, entries, Header(bytes(32), 0, mark, mark, ()))

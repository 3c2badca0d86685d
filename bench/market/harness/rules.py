"""One version of the runtime, sealed or the draft, and the state in which a network begins under it."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache
from importlib import import_module
from types import ModuleType
from typing import Any, TypeVar

from solvent.bench.market.harness.accounts import account
from solvent.runtime import registry
from solvent.runtime.block import Call
from solvent.runtime.codec import Record, encode, replace
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import system
from solvent.runtime.parameters import PRESETS, TOKEN
from solvent.runtime.releases import DIGESTS
from solvent.runtime.releases.versions import draft_version, import_runtime, is_draft_requested, newest_sealed
from solvent.runtime.state import State

R = TypeVar("R", bound=Record)
Overrides = Mapping[str, Mapping[str, Any]]
"""Parameters by group and name, as in a genesis file."""

VERSIONS = tuple(sorted({newest_sealed(), system.RULES_VERSION}))
"""The runtimes that benchmarks run: the newest sealed one, and the draft."""
VALIDATORS = ("//Validator0", "//Validator1", "//Validator2")
"""The validators of a new network. If one author makes every block, it is the first."""
VALIDATOR_STAKE = 20_000 * TOKEN
UNSCALED = ("retry_blocks", "minimum_training_blocks", "maximum_training_blocks")
SHORTEST_WAIT = 8
"""Blocks below which no wait is scaled: finality and the answer itself take a few."""

_CALLS = {call.arguments: call for pallet in registry.PALLETS for call in pallet.calls.values()}
"""Argument record -> its call, of the draft and of every sealed runtime that has been loaded."""


def build_call(args: Record) -> Call:
    """Return the call that takes this argument record, whichever runtime version declares the record."""
    return Call(_CALLS[type(args)].pallet, _CALLS[type(args)].name, encode(args))


def check_invariants(pallets: ModuleType, state: State) -> None:
    """Run the invariants of every pallet in a runtime's registry. Raises `InvariantBroken`."""
    for pallet in pallets.PALLETS:
        for checker in pallet.checks:
            checker(state)


class Rules:
    """One version of the runtime: ``rules.tasks`` is its tasks pallet, ``rules.module("vm.check")`` any module."""

    def __init__(self, version: int) -> None:
        self.version = version
        self.executive, self.registry = self.module("executive"), self.module("registry")
        _CALLS.update({call.arguments: call for pallet in self.registry.PALLETS for call in pallet.calls.values()})

    @staticmethod
    @cache
    def of(version: int) -> Rules:
        """Return the shared instance for a version."""
        return Rules(version)

    def module(self, name: str) -> Any:
        """Return a module of the runtime."""
        if self.version == system.RULES_VERSION:
            return import_module(f"solvent.runtime.{name}")
        return import_runtime(self.version, name)

    def __getattr__(self, pallet: str) -> Any:
        """Return a pallet. Raises `AttributeError` where this version has none of that name."""
        if pallet.startswith("_") or pallet not in self.registry.BY_NAME:
            raise AttributeError(f"runtime version {self.version} has no pallet {pallet}")
        module = self.module(f"pallets.{pallet}")
        setattr(self, pallet, module)
        return module

    def check(self, state: State) -> None:
        """Run every pallet's invariants. Raises `InvariantBroken`."""
        check_invariants(self.registry, state)

    def upgrade(self, state: State) -> None:
        """Migrate a state of an earlier version to this one."""
        self.executive.upgrade(state)
        if self.version == system.RULES_VERSION and (is_draft_requested() or self.version not in DIGESTS):
            system.RUNTIME_VERSION.put(state, draft_version())  # workers declare the draft only under its own number

    def genesis(
        self, preset: str, balances: Mapping[str, int], faster: int = 1, parameters: Overrides | None = None
    ) -> State:
        """Return the first state of a network of that preset, after all migrations up to this version.

        Its waits are ``faster`` times shorter than the preset's; ``parameters`` replaces fields after that.
        """
        funded = dict.fromkeys(VALIDATORS, 2 * VALIDATOR_STAKE) | dict(balances)
        config = {
            "id": "market",
            "name": "Market",
            "preset": preset,
            "parameters": {},
            "authorities": _authorities(PRESETS[preset].block.instant_finality),
            "balances": {to_ss58(account(name)): str(units) for name, units in funded.items()},
        }
        state: State = self.module("genesis").build_genesis(config)
        self.upgrade(state)
        self.governance.FIGURES.put(state, _scale(self.governance.FIGURES.get(state), faster))
        network = self.system.parameters(state)
        scaled = {group: _scale(getattr(network, group), faster) for group in ("market", "disputes", "blobs")}
        network = replace(network, **scaled)
        chosen = {group: replace(getattr(network, group), **fields) for group, fields in (parameters or {}).items()}
        self.system.PARAMETERS.put(state, replace(network, **chosen))
        return state


def _authorities(has_one_author: bool) -> list[Any]:
    if has_one_author:
        return [to_ss58(account(VALIDATORS[0]))]
    keys = ((to_ss58(account(name)), to_ss58(account(f"{name}//session"))) for name in VALIDATORS)
    return [{"account": owner, "session_key": key, "stake": str(VALIDATOR_STAKE)} for owner, key in keys]


def _scale(group: R, faster: int) -> R:
    names = (name for name in group.__struct_fields__ if name.endswith("_blocks") and name not in UNSCALED)
    waits = {name: getattr(group, name) for name in names}
    return replace(group, **{name: max(wait // faster, min(wait, SHORTEST_WAIT)) for name, wait in waits.items()})

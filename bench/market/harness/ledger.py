"""A development chain on a node's real ledger and pool, in memory, that makes a block for each call."""

from __future__ import annotations

import os
from collections.abc import Mapping
from typing import Any

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.connection import InstantConnection
from solvent.chain.author import BlockBuilder
from solvent.chain.effects import Commit, Effect, NewBest
from solvent.chain.ledger import Ledger, open_ledger
from solvent.chain.pool import Pool
from solvent.chain.storage.db import Database
from solvent.chain.storage.views import Layer
from solvent.client import Outcome
from solvent.node.config import development_genesis
from solvent.node.keystore import development_signer
from solvent.node.simulation.disk import MemoryDatabase
from solvent.runtime.block import Header, Slot
from solvent.runtime.codec import Record
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import system
from solvent.runtime.releases import DRAFT_VARIABLE
from solvent.runtime.releases.versions import draft_version, is_released
from solvent.runtime.state import State


def apply_effects(effects: list[Effect], database: Database, ledger: Ledger, pool: Pool) -> None:
    """Do what a node does with a ledger's effects: commit its batches, and notify the pool of included calls."""
    for effect in effects:
        if isinstance(effect, Commit):
            database.write(effect.batch)
        elif isinstance(effect, NewBest):
            for hash_ in effect.enacted:
                block = ledger.block(hash_)
                assert block is not None
                pool.on_block(block.body, effect.number)


class LedgerConnection(InstantConnection):
    """A ledger, and everybody's connection to it. Mutable."""

    began = 1_000_000
    """When block 0 would have been, in milliseconds."""

    def __init__(
        self,
        balances: Mapping[str, int],
        parameters: dict[str, dict[str, Any]] | None = None,
        rules: int = system.RULES_VERSION,
    ) -> None:
        """``parameters`` overrides fields of the preset, group by group; ``rules`` is the version from block 1 on.

        As in `Rules.of`, a version that is not sealed yet means the draft. That requests it for the whole process.
        """
        super().__init__()
        if rules == system.RULES_VERSION and not is_released(rules):
            os.environ[DRAFT_VARIABLE] = "1"
            rules = draft_version()
        genesis = development_genesis() | {"parameters": parameters or {}}
        genesis |= {"upgrades": {str(rules): 1}} if rules > system.FIRST_RULES else {}
        genesis["balances"] |= {to_ss58(account(name)): str(units) for name, units in balances.items()}
        self.database = MemoryDatabase("ledger")
        self.ledger: Ledger = open_ledger(self.database, genesis, None)
        self.pool = Pool(self.ledger.validate)

    @property
    def state(self) -> State:
        return self.ledger.state()

    def state_at(self, block: bytes) -> State:
        return State(self.ledger.state_at(block))

    def head(self) -> Header:
        return self.ledger.head_header()

    def submit(self, secret_key: bytes, pallet: str, args: Record, *, anchor: Header | None = None) -> Outcome:
        self.pool.submit(self.sign(secret_key, args), self.ledger.head_number, 0.0)
        receipt = self.seal().outcome.receipts[-1]
        error = None if receipt.ok else receipt.error
        return Outcome(self.ledger.head_number, self.ledger.head, 1, receipt.ok, error, receipt.fee, [])

    def skip(self, blocks: int) -> None:
        for _ in range(blocks):
            self.seal()

    def seal(self, finalize: bool = True) -> Layer:
        """Make a block of what the pool has, and import it."""
        number = self.ledger.head_number + 1
        builder = BlockBuilder(self.ledger, self.pool, Slot(number, account("Alice")), self.began + 1000 * number, 0.0)
        while builder.step():
            pass
        layer = builder.finish(development_signer("Alice"))
        apply_effects(self.ledger.on_executed(layer, finalize), self.database, self.ledger, self.pool)
        return layer

"""A development chain on a real database, without a node: make blocks, restart, replay."""

from __future__ import annotations

from pathlib import Path

from solvent.bench.market.harness.ledger import apply_effects
from solvent.chain.author import BlockBuilder
from solvent.chain.effects import Effect
from solvent.chain.execution import Execution
from solvent.chain.ledger import Ledger, open_ledger
from solvent.chain.pool import Pool
from solvent.chain.storage.db import Database
from solvent.chain.storage.views import Layer
from solvent.node.config import development_genesis
from solvent.node.keystore import development_signer
from solvent.runtime.block import IMMORTAL, Block, Call, Era, Slot, sign_extrinsic
from solvent.runtime.codec import encode
from solvent.runtime.crypto import derive_seed, public_key
from solvent.runtime.pallets import balances, system
from solvent.runtime.releases.versions import newest_version
from solvent.runtime.state import State

ALICE, BOB, CHARLIE = (derive_seed(f"//{name}") for name in ("Alice", "Bob", "Charlie"))


class DevChain:
    """One ledger and pool over a database in ``folder``."""

    def __init__(self, folder: Path, window: int | None = 256, upgrades: dict[str, int] | None = None) -> None:
        """``upgrades`` are those of the genesis file; by default today's rules make every block."""
        self.database = Database(folder)
        genesis = development_genesis() | {"upgrades": {str(newest_version()): 1} if upgrades is None else upgrades}
        self.ledger: Ledger = open_ledger(self.database, genesis, window)
        self.pool = Pool(self.ledger.validate)
        self.time = 1_000_000 + 1000 * self.ledger.head_number

    def __enter__(self) -> DevChain:
        return self

    def __exit__(self, *_: object) -> None:
        self.database.close()

    def extrinsic(
        self, seed: bytes, to: bytes, amount: int, nonce: int | None = None, tip: int = 0, era: Era = IMMORTAL
    ) -> bytes:
        """A signed transfer with the next nonce that pool and state leave."""
        account = public_key(seed)
        if nonce is None:
            nonce = self.pool.next_nonce(account, system.nonce(self.ledger.state(), account))
        genesis = self.ledger.genesis_hash
        era_hash = genesis if era == IMMORTAL else self.ledger.hash_at(era.birth(self.ledger.head_number + 1))
        assert era_hash is not None
        call = Call("balances", "transfer", encode(balances.Transfer(to, amount)))
        return encode(sign_extrinsic(seed, call, nonce, tip, era, genesis, era_hash, system.SPEC_VERSION))

    def transfer(self, seed: bytes, to: bytes, amount: int, **options: int) -> bytes:
        return self.pool.submit(self.extrinsic(seed, to, amount, **options), self.ledger.head_number, 0.0)

    def build(self) -> Layer:
        """A block from the pool on the best one, not imported."""
        self.time += 1000
        builder = BlockBuilder(self.ledger, self.pool, Slot(self.time // 1000, public_key(ALICE)), self.time, 0.0)
        while builder.step():
            pass
        return builder.finish(development_signer("Alice"))

    def seal(self, finalize: bool = True) -> Layer:
        """Make a block and take it in."""
        layer = self.build()
        self.dispatch(self.ledger.on_executed(layer, finalize))
        return layer

    def dispatch(self, effects: list[Effect]) -> None:
        apply_effects(effects, self.database, self.ledger, self.pool)

    def execute(self, block: Block) -> Layer:
        execution = Execution(self.ledger, block)
        while execution.step():
            pass
        return execution.finish()

    def free(self, seed: bytes, at: bytes | None = None) -> int:
        state = State(self.ledger.state_at(at or self.ledger.head))
        return balances.free(state, public_key(seed))

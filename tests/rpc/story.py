"""A whole market on a real ledger, block by block, for tests of what a node tells about it."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from solvent.chain.author import BlockBuilder
from solvent.chain.effects import Effect
from solvent.chain.ledger import Ledger, open_ledger
from solvent.chain.pool import Pool
from solvent.client import Outcome
from solvent.node.config import development_genesis
from solvent.node.keystore import development_signer
from solvent.node.simulation.disk import MemoryDatabase
from solvent.runtime.block import IMMORTAL, Header, Slot, sign_extrinsic
from solvent.runtime.codec import Record, encode
from solvent.runtime.crypto import public_key, to_ss58
from solvent.runtime.pallets import balances, blobs, jackpot, proofs, system, treasury
from solvent.runtime.pallets.proofs.storage import WINDOW
from solvent.runtime.parameters import TOKEN
from solvent.runtime.state import Map
from tests.rpc.view import View, ask
from tests.scenarios.market import BALANCE, EVER, HOLDERS, RICH, SUBMITTER, BlobsInMemory, Market
from tests.scenarios.tiny import tiny_task
from tests.support.chain import account, build_call, seed
from tests.support.ledger import carry_out


class LedgerChain(BlobsInMemory):
    """What the workers of `tests.scenarios.market` use, over a ledger. Mutable: every submission makes a block."""

    began = 1_000_000
    """When block 0 would have been, in milliseconds."""

    def __init__(self, parameters: dict[str, dict[str, Any]] | None = None, rules: int = system.FIRST_RULES) -> None:
        """``parameters`` overrides fields of the preset, group by group; ``rules`` is the version from block 1 on."""
        super().__init__()
        genesis = development_genesis() | {"parameters": parameters or {}}
        genesis |= {"upgrades": {str(rules): 1}} if rules > system.FIRST_RULES else {}
        for suri in (SUBMITTER, *RICH, *HOLDERS):
            genesis["balances"][to_ss58(account(suri))] = str(BALANCE)
        self.database = MemoryDatabase("ledger")
        self.ledger: Ledger = open_ledger(self.database, genesis, None)
        self.pool = Pool(self.ledger.validate)
        self.chain = self

    @property
    def state(self) -> Any:
        return self.ledger.state()

    def read(self, descriptor: Any, key: Any = EVER, at: bytes | None = None) -> Any:
        return descriptor.get(self.state) if key is EVER else descriptor.get(self.state, key)

    def items(self, descriptor: Map[Any, Any]) -> Any:
        return list(descriptor.items(self.state))

    def head(self) -> Header:
        return self.ledger.head_header()

    def submit(
        self, key: bytes | str, pallet: str | Record, args: Record | None = None, anchor: Header | None = None
    ) -> Outcome:
        """As ``solvent.Client`` (seed, pallet, args), and as a test chain (suri, args)."""
        seed32 = seed(key) if isinstance(key, str) else key
        record = args if args is not None else pallet
        assert isinstance(record, Record)
        nonce = system.nonce(self.state, public_key(seed32))
        genesis = self.ledger.genesis_hash
        raw = encode(
            sign_extrinsic(seed32, build_call(record), nonce, 0, IMMORTAL, genesis, genesis, system.SPEC_VERSION)
        )
        self.pool.submit(raw, self.ledger.head_number, 0.0)
        receipt = self.seal().outcome.receipts[-1]
        error = None if receipt.ok else receipt.error
        return Outcome(self.ledger.head_number, self.ledger.head, 1, receipt.ok, error, receipt.fee, [])

    def foresee(self, seed32: bytes, pallet: str, args: Record, anchor: object = None) -> None:
        """Whoever asks is to find out."""

    def wait(self, submitted: Outcome, timeout: float = 60.0) -> Outcome:
        return submitted

    def skip(self, blocks: int) -> None:
        for _ in range(blocks):
            self.seal()

    def seal(self, finalize: bool = True) -> Any:
        number = self.ledger.head_number + 1
        slot = Slot(number, account("//Alice"))
        builder = BlockBuilder(self.ledger, self.pool, slot, self.began + 1000 * number, 0.0)
        while builder.step():
            pass
        layer = builder.finish(development_signer("Alice"))
        self.dispatch(self.ledger.on_executed(layer, finalize))
        return layer

    def dispatch(self, effects: list[Effect]) -> None:
        carry_out(effects, self.database, self.ledger, self.pool)


class Story:
    """A settled task with one dispute on its way."""

    def __init__(self, folder: Path) -> None:
        market: Any = Market(folder, chain=LedgerChain())  # type: ignore[arg-type]
        market.verifier("//Verifier1")
        market.solver("//Mallory", "corrupt")
        self.name = market.submit(tiny_task())
        market.run_until(self.name, "training", "proved")
        market.verifier("//Verifier2")
        market.solver("//Solver1")
        self.record = market.run_until(self.name, "settled")
        self.chain = market.chain
        self.task = "0x" + self.name.hex()
        self.view = View(market.chain, folder)

    def result(self, method: str, *params: Any) -> Any:
        response = ask(self.view, method, *params)
        assert "result" in response, response
        return response["result"]


class GuardedStory:
    """What a market shows whose holders keep what others might withhold, and whose pot pays for errors that are found.

    The ``first`` task settles, with a verifier that had to err and a whistleblower that found out, and with a holder
    that cannot show what it signed for. Of the ``second`` one a solver withholds a state and loses it; the next one's
    proof is in its window when the story stops, and the whistleblower has bet on its witness.
    """

    def __init__(self, folder: Path) -> None:
        asked = {"receipts": 3, "placement_blocks": 30, "answer_blocks": 30, "challenge_blocks": 3}
        self.chain = LedgerChain({"blobs": asked, "market": {"forced_rarity": 1}, "disputes": {"clock_blocks": 40}})
        market: Any = Market(folder, chain=self.chain)  # type: ignore[arg-type]
        self.chain.submit(SUBMITTER, balances.Transfer(treasury.POT, 1_000 * TOKEN))
        for number, suri in enumerate(HOLDERS[:5]):
            market.holder(suri, "honest" if number else "deaf")
        market.verifier("//Verifier1")
        market.solver("//Solver1")
        market.whistleblower("//Whistle", extra_segments=0)
        self.first = market.submit(tiny_task())
        market.run(lambda: all(seat.signed for seat in self._seats(self.first)))
        self.chain.submit(SUBMITTER, blobs.ChallengeChunk(self.first, account(HOLDERS[0]), 0, 0))
        market.run_until(self.first, "settled")
        market.leave("//Solver1")
        market.solver("//Mallory", "withhold")
        self.second = market.submit(tiny_task(1))
        market.run(lambda: bool(market.slashes(self.second)))
        market.leave("//Mallory")
        market.solver("//Solver1")
        market.verifier("//Verifier2")
        market.run(lambda: self._has_bet(self.second))
        self.view = View(self.chain, folder)
        while self.view.indexes.advance():
            pass

    def _seats(self, name: bytes) -> tuple[blobs.Seat, ...]:
        placement = self.chain.read(blobs.PLACEMENTS, name)
        return placement.seats or (blobs.Seat(bytes(32), False),)

    def _has_bet(self, name: bytes) -> bool:
        board = self.chain.read(proofs.AUDITS, name)
        return board is not None and board.phase == WINDOW and bool(self.chain.items(jackpot.ROUNDS))

    def result(self, method: str, *params: Any) -> Any:
        response = ask(self.view, method, *params)
        assert "result" in response, response
        return response["result"]

"""A whole market on a real ledger, block by block, for tests of a node's responses about it."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from solvent.bench.market.harness.ledger import LedgerConnection
from solvent.client import Outcome
from solvent.runtime.block import Header
from solvent.runtime.codec import Record
from solvent.runtime.pallets import balances, blobs, jackpot, proofs, system, treasury
from solvent.runtime.pallets.proofs.storage import WINDOW
from solvent.runtime.parameters import TOKEN
from tests.rpc.view import View, ask
from tests.scenarios.market import BALANCES, HOLDERS, SUBMITTER, Market
from tests.scenarios.tiny import tiny_task
from tests.support.chain import account, secret_key_of


class LedgerChain(LedgerConnection):
    """A ledger on which the people of `tests.scenarios.market` are rich. Mutable."""

    def __init__(self, parameters: dict[str, dict[str, Any]] | None = None, rules: int = system.RULES_VERSION) -> None:
        super().__init__(BALANCES, parameters, rules)
        self.chain = self

    def submit(
        self, key: bytes | str, pallet: str | Record, args: Record | None = None, anchor: Header | None = None
    ) -> Outcome:
        """As ``solvent.Client`` (seed, pallet, args), and as a test chain (suri, args)."""
        record = args if args is not None else pallet
        assert isinstance(record, Record)
        return super().submit(secret_key_of(key) if isinstance(key, str) else key, "", record)


class DisputedTaskChain:
    """A settled task with one dispute on its way."""

    def __init__(self, folder: Path) -> None:
        market: Any = Market(folder, chain=LedgerChain())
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
        while self.view.indexes.advance():
            pass

    def result(self, method: str, *params: Any) -> Any:
        response = ask(self.view, method, *params)
        assert "result" in response, response
        return response["result"]


class HolderAndJackpotChain:
    """What a market shows whose holders keep what others might withhold, and whose pot pays for errors that are found.

    The ``first`` task settles, with a verifier that had to err and a whistleblower that found out, and with a holder
    that cannot show what it signed for. Of the ``second`` one a solver withholds a state and loses it; the next one's
    proof is in its window when the story stops, and the whistleblower has bet on its witness.
    """

    def __init__(self, folder: Path) -> None:
        asked = {"receipts": 3, "placement_blocks": 30, "answer_blocks": 30, "challenge_blocks": 3}
        self.chain = LedgerChain({"blobs": asked, "market": {"forced_rarity": 1}, "disputes": {"clock_blocks": 40}})
        market: Any = Market(folder, chain=self.chain)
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
        market.holder(HOLDERS[0], "deaf")  # it was dismissed, and registers again when its node is restarted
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

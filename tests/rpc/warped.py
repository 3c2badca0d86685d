"""The view that a warp-synced node has of a finished test chain."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

from solvent.chain.ledger import Ledger
from solvent.chain.storage.store import Outcome
from solvent.runtime.state import State
from tests.rpc.view import View, ask


class WarpedLedger:
    """An archive's ledger up to some height, without the outcomes of the ``skipped`` blocks. Mutable."""

    def __init__(self, archive: Ledger, skipped: range) -> None:
        self._archive = archive
        self._skipped = skipped

    def __getattr__(self, name: str) -> Any:
        return getattr(self._archive, name)

    def move_to(self, height: int, unfinalized: int = 0) -> None:
        self.head_number = height
        self.head = self._archive.hash_at(height)
        self.finalized_number = height - unfinalized
        self.finalized = self._archive.hash_at(self.finalized_number)

    def state(self) -> State:
        return State(self._archive.state_at(self.head))

    def outcome(self, hash_: bytes) -> Outcome | None:
        is_skipped = self._archive.header(hash_).number in self._skipped
        return None if is_skipped else self._archive.outcome(hash_)


class WarpedView(View):
    """A node that has downloaded the ``skipped`` blocks of a chain, and executed the others."""

    def __init__(self, chain: Any, folder: Path, skipped: range) -> None:
        super().__init__(SimpleNamespace(ledger=WarpedLedger(chain.ledger, skipped), pool=chain.pool), folder)

    def sync_to(self, height: int, unfinalized: int = 0) -> None:
        self.ledger.move_to(height, unfinalized)
        while self.indexes.advance():
            pass

    def result(self, method: str, *params: Any) -> Any:
        response = ask(self, method, *params)
        assert "result" in response, response
        return response["result"]

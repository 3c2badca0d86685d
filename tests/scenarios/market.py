"""The harness's in-process market as tests use it: on a `CountedChain`, which replays every block, checks every
pallet's invariants and counts the money."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from solvent.bench.market.harness.connection import BlobsInMemory, InstantConnection
from solvent.bench.market.harness.in_process import SUBMITTER, InProcessMarket
from solvent.bench.market.harness.market import BALANCE, BOND, InlineJobs
from solvent.client import NO_KEY as EVER
from solvent.client import Outcome
from solvent.downloads.url_policy import PUBLIC_ONLY, Reach
from solvent.runtime.block import Header
from solvent.runtime.codec import Record
from solvent.runtime.state import State
from tests.support.chain import CountedChain

__all__ = ["BALANCE", "BOND", "EVER", "SUBMITTER", "BlobsInMemory", "DirectChain", "InlineJobs", "Market"]

RICH = ("//Solver1", "//Solver2", "//Mallory", "//Verifier1", "//Verifier2", "//Whistle")
HOLDERS = ("//Holder1", "//Holder2", "//Holder3", "//Holder4", "//Holder5", "//Holder6")
BALANCES = dict.fromkeys((SUBMITTER, *RICH, *HOLDERS), BALANCE)
SHORT_CLOCKS = {"disputes": {"clock_blocks": 60}}
"""Parameters for scenarios in which a player stays silent: its clock runs out after 60 blocks instead of 600."""


def support_own_runtime(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let workers take all tasks of a `DirectChain`, such as full audits, although its runtime may not be sealed."""
    for module in ("registration", "inputs.task_inputs"):
        monkeypatch.setattr(f"solvent.ml.workers.{module}.worker_version", lambda version: version)


class DirectChain(InstantConnection):
    """A `CountedChain`, and everybody's connection to it. Mutable."""

    def __init__(self, parameters: dict[str, dict[str, Any]] | None = None) -> None:
        super().__init__()
        self.chain = CountedChain(balances=BALANCES, parameters=parameters)

    @property
    def state(self) -> State:
        return self.chain.state

    def head(self) -> Header:
        return self.chain.head

    def submit(self, secret_key: bytes, pallet: str, args: Record, *, anchor: Header | None = None) -> Outcome:
        (receipt,) = self.chain.author(self.sign(secret_key, args))
        return Outcome(self.chain.number, b"", 1, receipt.ok, receipt.error, receipt.fee, [])

    def skip(self, blocks: int) -> None:
        self.chain.skip(blocks)


class Market(InProcessMarket[Any]):
    """By default on a new `DirectChain`. Mutable."""

    def __init__(self, folder: Path, chain: InstantConnection | None = None, reach: Reach = PUBLIC_ONLY) -> None:
        super().__init__(folder, chain or DirectChain(), reach)

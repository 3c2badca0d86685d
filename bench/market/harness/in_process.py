"""The in-process harness back end: signatures and a state tree but no network, and one block for each call."""

from __future__ import annotations

from pathlib import Path
from typing import Generic, TypeVar, cast

from solvent.bench.market.harness.accounts import secret_key_of
from solvent.bench.market.harness.connection import InstantConnection
from solvent.bench.market.harness.market import Market
from solvent.bench.market.harness.receipts import list_due_receipts
from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.harness.tasks import TinyTask, build_order
from solvent.client import Client
from solvent.downloads.url_policy import PUBLIC_ONLY, Reach
from solvent.ml.submitter.tasks.results import fetch_final_state
from solvent.ml.training.tensors import Tensors
from solvent.runtime.pallets import system
from solvent.runtime.state import State

C = TypeVar("C", bound=InstantConnection)
SUBMITTER = "//Submitter"


class InProcessMarket(Market, Generic[C]):
    """Workers that share one connection, such as a `solvent.bench.market.harness.ledger.LedgerConnection`. Mutable."""

    run_until = Market.run_to_status

    def __init__(self, folder: Path, chain: C, reach: Reach = PUBLIC_ONLY) -> None:
        super().__init__(folder, reach)
        self.chain = chain

    @property
    def state(self) -> State:
        return self.chain.state

    def connection(self, name: str) -> C:
        return self.chain

    def pass_block(self) -> None:
        self.chain.skip(1)

    def _sign_receipts(self) -> bool:
        due = list(list_due_receipts(self.chain))
        for secret_key, receipt in due:
            self.chain.submit(secret_key, "blobs", receipt)
        return bool(due)

    def submit(self, tiny: TinyTask, uploaded: Tensors | None = None) -> bytes:
        """Put a task on the market as `SUBMITTER`, with the state that it starts from; return its id."""
        start = self.final_state(tiny.spec.base) if tiny.spec.base else uploaded or {}
        order = build_order(Rules.of(system.RULES_VERSION), self.state, SUBMITTER, tiny, start)
        for blob in order.blobs:
            self.chain.put_blob(blob, secret_key_of(SUBMITTER))
        for call in order.calls:
            self.session(SUBMITTER, "submitter").call("tasks", call)
        return order.task

    def final_state(self, task: bytes) -> Tensors:
        """Return the state in which a settled task ended."""
        return fetch_final_state(cast(Client, self.chain), task)

"""Markets with holders of blobs, and private tasks on them."""

from __future__ import annotations

from dataclasses import dataclass
from functools import cached_property
from types import SimpleNamespace
from typing import Any, cast

import numpy as np

from solvent.client import Client
from solvent.machine.atomic_files import write_atomically
from solvent.ml.submitter.engine.submission import submit_bundle
from solvent.ml.submitter.tasks.private_tasks import Allowlist
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.tensors import Tensors
from solvent.runtime.codec import encode
from solvent.runtime.pallets.tasks.programs import check_steps
from solvent.runtime.parameters import TOKEN
from tests.scenarios.market import HOLDERS, SUBMITTER, DirectChain, Market
from tests.scenarios.tiny import TinyTask, program_bytes
from tests.support.chain import account, secret_key_of

LOCK = 10 * TOKEN
BLOBS = {"receipts": 3, "lock": LOCK, "placement_blocks": 30, "answer_blocks": 30, "challenge_blocks": 20}
CHOSEN = ("//Solver1", "//Mallory", "//Verifier1", "//Verifier2")


def bundle_of(market: Market, tiny: TinyTask) -> Bundle:
    """What the command line has of a task before it puts that on the market."""
    file = market.folder / "data.safetensors"
    write_atomically(file, tiny.data_blob)
    init = program_bytes(tiny.init_program) if tiny.spec.init_program else b""
    record = SimpleNamespace(train=program_bytes(tiny.program), init=init)
    files = {"data_file": file, "scalars": tiny.scalars_blob}
    return cast(Bundle, SimpleNamespace(**files, record=record, programs=check_steps(record.train), start_layout={}))


def submit_for(market: Market, tiny: TinyTask, state: Tensors | None = None) -> bytes:
    """Put a task on the market for those who are chosen alone."""
    client, chosen = cast(Client, market.chain), Allowlist("", tuple(map(account, CHOSEN)))
    return submit_bundle(client, secret_key_of(SUBMITTER), bundle_of(market, tiny), tiny.spec, (), state, chosen)


@dataclass
class NodeOperator:
    """Somebody with a whole node: its blobs, every entry of its state, and every block that there was."""

    market: Market

    @cached_property
    def everything(self) -> bytes:
        chain = self.market.chain
        blocks = (encode(block) for block in chain.chain.blocks)
        return b"\n".join((*chain.blobs.values(), *chain.chain.backend.entries.values(), *blocks))

    def finds(self, rows: np.ndarray) -> list[int]:
        """The samples whose bytes stand anywhere in that."""
        return [number for number, row in enumerate(rows) if row.tobytes() in self.everything]

    def finds_weights(self, state: dict[str, Any]) -> list[str]:
        return [name for name, array in state.items() if array.tobytes()[:64] in self.everything]


def market_with_holders(market: Market) -> Market:
    """The same, on a network that has states placed."""
    found = Market(market.folder, DirectChain({"blobs": BLOBS}))
    for suri in HOLDERS:
        found.holder(suri)
    found.verifier("//Verifier1")
    return found

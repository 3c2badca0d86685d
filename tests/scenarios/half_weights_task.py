"""A task that trains adapters on a bfloat16 model, and a market for it."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any, cast

import solvent
from solvent.bench.market.harness.ledger import LedgerConnection
from solvent.bench.market.shard_faults import REQUEST, TurnTakingClient
from solvent.client import Client
from solvent.ml.submitter import Request
from solvent.ml.submitter.tasks.task_files import capture
from solvent.ml.training.bundle import Bundle
from solvent.runtime.releases.versions import draft_version
from tests.scenarios.market import BALANCES, SUBMITTER, Market
from tests.support.chain import secret_key_of

SOURCE = """
import numpy as np, torch
from torch import nn, optim
def DATA():
    x = np.sin(np.arange(40 * 128, dtype="float32")).reshape(40, 128)
    y = (x[:, 0] > 0).astype("int32")
    return {"x": x, "y": y}, {"x": x[::2], "y": y[::2]}
BATCH_SIZE, STEPS, IS_FROZEN = 8, 6, True
def build():
    model = nn.Sequential(nn.Linear(128, 512, bias=False), nn.Tanh(), nn.Linear(512, 2)).bfloat16()
    model[0].load_state_dict({"weight": (torch.arange(512 * 128) * 37 % 255 - 127).view(512, 128) / 2048})
    model[0].requires_grad_(not IS_FROZEN)
    return model, nn.CrossEntropyLoss(), optim.Adam(model.parameters(), lr=0.05)
"""
STORED = "model.0.weight:bf16"


def compile_source(folder: Path, source: str = SOURCE) -> Bundle:
    (folder / "model.py").write_text(source)
    return capture(folder / "model.py", folder / "out")


def start_market(folder: Path) -> Market:
    chain = LedgerConnection(BALANCES, {"market": {"challenge_blocks": 4}}, draft_version())
    chain.skip(2)
    return Market(folder / "market", chain)


def client_of(market: Any) -> Client:
    def turn() -> None:
        later = market.number + 1
        assert later < 500, "the run does not end"
        market.run(lambda: market.number >= later)

    return cast(Client, TurnTakingClient(market.chain, turn))


def submit(market: Any, source: Any, request: Request = REQUEST, **more: Any) -> solvent.Run:
    request = replace(request, seed=None if request.start.continues else 1)
    return solvent.submit(
        source, budget=50, request=request, account=secret_key_of(SUBMITTER), node=client_of(market), **more
    )

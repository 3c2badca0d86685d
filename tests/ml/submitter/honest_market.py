"""A market with honest workers, as a submitter sees it."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from solvent.bench.market.shard_faults import TurnTakingClient
from solvent.ml.adversaries.solvers import SolverStrategy
from tests.scenarios.direct_stages import DirectStage
from tests.scenarios.holder_markets import BLOBS
from tests.scenarios.market import HOLDERS, DirectChain, Market

SHORT_BATCHES = """
import torch
from torch import nn, optim
from torch.utils.data import DataLoader, TensorDataset
torch.manual_seed(0)
x = torch.randn(19, 6)
DATA = DataLoader(TensorDataset(x, (x[:, 0] > 0).long()), 8)
STEPS = 12
def build():
    model = nn.Sequential(nn.Linear(6, 8, bias=False), nn.BatchNorm1d(8), nn.ReLU(), nn.Linear(8, 2))
    return model, nn.CrossEntropyLoss(), optim.SGD(model.parameters(), lr=0.05)
"""
"""A task file with two step programs: every third batch is short."""


def open_market(folder: Path, has_holders: bool = False, has_validator: bool = False) -> Any:
    """Return the submitter's client of a market with honest workers. Only a validator can hold a demanded state."""
    market = Market(folder, DirectChain({"blobs": BLOBS | {"placement_blocks": 200}} if has_holders else None))
    for suri in HOLDERS if has_holders else ():
        market.holder(suri)
    if has_validator:
        market.validator("//Alice")
    stage = DirectStage(folder, market)
    stage.enter("Solver1", SolverStrategy(), 4)
    return TurnTakingClient(market.chain, stage.turn)

"""A task that trains adapters on a frozen model."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import cast

from solvent.bench.market.harness.market import CAPACITY
from solvent.bench.market.shard_faults import REQUEST
from solvent.client import Client
from solvent.downloads.url_policy import PUBLIC_ONLY, Reach
from solvent.ml.adversaries.solvers import SolverStrategy
from solvent.ml.submitter.engine.submission import prepare, submit_bundle
from solvent.ml.submitter.request import Request
from solvent.ml.submitter.tasks.private_tasks import resolve_allowlist
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.proof import READS_PARTIAL
from solvent.ml.workers.registration import Offer
from solvent.ml.workers.solver import Solver
from solvent.runtime import codec
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import workers
from tests.scenarios.holder_markets import CHOSEN
from tests.scenarios.market import BOND, SHORT_CLOCKS, SUBMITTER, DirectChain, Market
from tests.support.chain import account, secret_key_of

SOURCE = """
import numpy as np, torch
from torch import nn, optim
def DATA():
    x = np.sin(np.arange(40 * 128, dtype="float32")).reshape(40, 128)
    y = (x[:, 0] > 0).astype("int32")
    return {"x": x, "y": y}, {"x": x[::2], "y": y[::2]}
BATCH_SIZE, STEPS = 8, 6
def build():
    model = nn.Sequential(nn.Linear(128, 256, bias=False), nn.Tanh(), nn.Linear(256, 2))
    model[0].weight.data = torch.cos(torch.arange(256 * 128.0)).reshape(256, 128) / 16
    model[0].requires_grad_(False)
    return model, nn.CrossEntropyLoss(), optim.Adam(model[2].parameters(), lr=0.05)
"""
FOR_ALL, FOR_SOME = (), tuple(to_ss58(account(who)) for who in (*CHOSEN, "//Solver2"))


def submit(market: Market, given: Bundle, readers: tuple[str, ...] = FOR_ALL, audits: int = 3) -> bytes:
    client = cast(Client, market.chain)
    offer, _, state = prepare(client, given, replace(REQUEST, audits=audits, seed=1))
    # In some orders of the samples a cheat's error is rounded away.
    data = codec.replace(offer.spec.data, order_seed=bytes(32))
    spec = codec.replace(offer.spec, salt=READS_PARTIAL + bytes(24), data=data)
    return submit_bundle(
        client, secret_key_of(SUBMITTER), offer.bundle, spec, (), state, resolve_allowlist(client, readers)
    )


def with_small_placements(folder: Path, maximum_bytes: int, reach: Reach = PUBLIC_ONLY) -> Market:
    """Return a market without holders, whose block author holds demanded states of up to so many bytes."""
    parameters = {"blobs": {"maximum_bytes": maximum_bytes, "answer_blocks": 20}} | SHORT_CLOCKS
    market = Market(folder, DirectChain(parameters), reach)
    market.validator("//Alice")
    return market


def enrol_solver(market: Market, name: str, strategy: SolverStrategy) -> Solver:
    """Enrol a solver with a strategy that has no name, and let it declare its runtime version."""
    offer = Offer(market.price, BOND, CAPACITY)
    solver = market.enrol(name, workers.SOLVER, partial(Solver, offer=offer, strategy=strategy))
    solver.turn()
    return solver


def submit_offer(market: Market, given: Bundle, request: Request = REQUEST) -> bytes:
    """Submit a task with all that its offer chose."""
    client = cast(Client, market.chain)
    offer, _, state = prepare(client, given, replace(request, seed=1))
    return submit_bundle(
        client,
        secret_key_of(SUBMITTER),
        offer.bundle,
        offer.spec,
        state=state,
        allowlist=resolve_allowlist(client, request.readers),
        options=offer.options,
        requirements=offer.guarantee.requirements,
        omits_frozen=offer.guarantee.omits_frozen,
    )

"""Running task commands, and settling a small task that others can continue."""

from __future__ import annotations

import dataclasses
from typing import cast

from click import Command
from click.testing import CliRunner

from solvent.client import Client
from solvent.ml.backend.inputs.start_state import Start
from solvent.ml.submitter.engine.submission import submit_bundle
from solvent.ml.submitter.inputs.start_state import choose_start, fetch_start
from solvent.ml.submitter.pricing.task_terms import spec_of
from solvent.ml.submitter.request import Request
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.proof import fetch_manifest, fetch_state, state_layout
from solvent.ml.training.tensors import Tensors
from solvent.runtime.codec import replace
from solvent.runtime.pallets import proofs, tasks
from solvent.runtime.pallets.tasks import Task
from solvent.runtime.vm.check import check_program, decode_program
from tests.scenarios.market import SUBMITTER, Market
from tests.support.chain import secret_key_of

SOURCE = """
import numpy as np
from torch import nn, optim
def DATA():
    x = np.arange(240, dtype="float32").reshape(40, 6) / 240
    y = (np.arange(40) % 3).astype("int32")
    return {"x": x[:30], "y": y[:30]}, {"x": x[30:], "y": y[30:]}
BATCH_SIZE, STEPS = 10, 6
def LEARNING_RATES(step):
    return 0.01 / (1 + step)
def build():
    model = nn.Sequential(nn.Linear(6, 4), nn.ReLU(), nn.Dropout(0.5), nn.Linear(4, 3))
    return model, nn.CrossEntropyLoss(), optim.AdamW(model.parameters(), lr=0.01)
"""
"""Everything that goes on from step to step: averages, bias corrections, a schedule, random numbers, half an epoch."""
REQUEST = Request(seed=5, checkpoint_interval=2, training_blocks=200)


def settle(market: Market, bundle: Bundle, start: Start, order: bytes = b"", seed_of_weights: int | None = 5) -> Task:
    """Submit a bundle and have it trained; ``order`` takes the place of a random order of the samples."""
    client, request = cast(Client, market.chain), dataclasses.replace(REQUEST, start=start, seed=seed_of_weights)
    bundle = choose_start(client, bundle, start)
    spec = spec_of(client, bundle, request)
    spec = replace(spec, data=replace(spec.data, order_seed=order or spec.data.order_seed))
    name = submit_bundle(client, secret_key_of(SUBMITTER), bundle, spec, state=fetch_start(client, bundle, spec))
    return market.run_until(name, "settled")


def fetch_checkpoint(market: Market, proof: proofs.Proof, task: Task, number: int) -> Tensors:
    """One of the states of a proof."""
    program = check_program(decode_program(market.chain.read(tasks.PROGRAMS, task.spec.program)))
    blobs = cast(Client, market.chain)
    manifest = fetch_manifest(blobs, proof.manifest, proof.task, task.spec, proof.checkpoints)
    return fetch_state(blobs, manifest.states[number], state_layout(program))


def invoke(command: Command, *arguments: str) -> str:
    """What a command says, on one line."""
    result = CliRunner().invoke(command, arguments)
    return " ".join((result.output + str(result.exception or "")).split())

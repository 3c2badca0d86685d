"""Calls in several threads take turns, except while they wait for a network."""

from __future__ import annotations

import threading
from collections.abc import Generator
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace
from typing import Any

import pytest
import torch
from torch import nn

import solvent
from solvent.errors import WaitTimedOut
from solvent.ml.backend.objects.digests import digest_weights
from solvent.ml.capture.frontends.trainers.random_streams import RandomStreams
from solvent.ml.patching import assigning
from solvent.ml.submitter.retry import repeat
from solvent.ml.turns import leaving_turn, taking_turn

ROWS = torch.arange(64.0).reshape(16, 4) / 64, torch.arange(16) % 2
DEADLOCK_SECONDS = 300


@pytest.mark.extended
@pytest.mark.thorough
def test_local_calls_in_two_threads_give_the_serial_results() -> None:
    def build() -> nn.Module:
        torch.manual_seed(0)
        return nn.Sequential(nn.Linear(4, 8), nn.Dropout(0.2), nn.Linear(8, 2))

    def train(model: nn.Module, rate: float) -> Any:
        optimizer = torch.optim.Adam(model.parameters(), rate)
        terms: dict[str, Any] = {"local": True, "request": solvent.Request(seed=0)}
        solvent.train(model, nn.CrossEntropyLoss(), optimizer, ROWS, steps=8, batch_size=4, **terms)
        return digest_weights(model), solvent.evaluate(model, ROWS, local=True).metrics

    serial = [train(build(), rate) for rate in (0.1, 0.2)]
    with ThreadPoolExecutor(2) as pool:
        assert list(pool.map(train, [build(), build()], (0.1, 0.2))) == serial


def test_calls_wait_for_a_network_together_and_keep_their_patches_and_random_numbers() -> None:
    class Library:
        owner = 0

    both_wait = threading.Barrier(2, timeout=DEADLOCK_SECONDS)

    def await_block(_: float) -> None:
        both_wait.wait()
        raise WaitTimedOut("no block")

    subscription = SimpleNamespace(next_within=await_block, close=lambda: None)
    client: Any = SimpleNamespace(subscribe=lambda _: subscription)

    def call(seed: int) -> list[Any]:
        seen: list[Any] = []

        def step() -> Generator[None, None, bool]:
            yield from ()
            seen.append((Library.owner, torch.rand(1).item()))
            return len(seen) == 3

        with taking_turn(), assigning(Library, owner=seed), RandomStreams().of_loop(seed, is_quiet=True):
            list(repeat(client, step))
        return seen

    state = torch.get_rng_state()
    with ThreadPoolExecutor(2) as pool:
        results = list(pool.map(call, (1, 2)))
    for seed, seen in enumerate(results, 1):
        generator = torch.Generator().manual_seed(seed)
        assert seen == [(seed, torch.rand(1, generator=generator).item()) for _ in range(3)]
    assert Library.owner == 0
    assert torch.equal(torch.get_rng_state(), state)


def test_a_nested_call_keeps_the_outer_ones_patches_and_then_frees_the_turn() -> None:
    class Library:
        owner = 0

    with taking_turn(), assigning(Library, owner=1), taking_turn(), leaving_turn():
        assert Library.owner == 1
    with ThreadPoolExecutor(1) as pool:
        assert pool.submit(taking_turn()(lambda: Library.owner)).result(DEADLOCK_SECONDS) == 0

"""What moving a task's states takes follows from what one of them takes."""

from __future__ import annotations

import os
from pathlib import Path
from typing import cast

from solvent.bench.process_usage import Spent
from solvent.bench.training.frozen import measure_frozen
from solvent.bench.training.states import DRAWN, SEGMENTS, compare, compare_frozen
from solvent.client import Client
from tests.scenarios.market import BlobsInMemory


def test_the_wait_for_states_covers_those_transferred_after_the_last_step() -> None:
    one = {"save": 9.0, "name": 1.0, "send": 10.0, "fetch": 5.0, "read": 2.0}
    strategies = compare(100, {name: Spent(seconds, 0.5) for name, seconds in one.items()})
    states = SEGMENTS + 1
    assert strategies["all"].waited == 1 + states * 10 + DRAWN * 5
    assert strategies["needed"].waited == 1 + 10 + DRAWN * (10 + 5), "the model, and what verifiers ask for"
    assert strategies["shared disk"].waited == 1 + 10 + DRAWN * 2
    assert [cost.bytes for cost in strategies.values()] == [1400, 700, 100]
    assert strategies["needed"].processor == 0.5 * (states + 1 + 2 * DRAWN), "all are named while the task is trained"


def test_partial_checkpoints_of_adapters_on_a_frozen_model_transfer_a_small_fraction(tmp_path: Path) -> None:
    node = BlobsInMemory()
    found = measure_frozen(cast(Client, node), os.getpid(), 10**6, tmp_path)
    strategies = compare_frozen(found)
    assert len(node.blobs) == len(found) == 4
    assert strategies["whole"].bytes == (1 + 2 * DRAWN) * found["whole"][0] > 50 * strategies["lean"].bytes
    assert strategies["whole, sealed"].bytes == 2 * strategies["whole"].bytes
    assert strategies["lean, the result whole"].bytes == strategies["lean"].bytes + found["whole"][0]
    assert strategies["lean, sealed"].bytes == strategies["lean"].bytes

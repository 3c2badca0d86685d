"""What an estimate says about a task that would wait for workers."""

from __future__ import annotations

from types import SimpleNamespace
from unittest import mock

import pytest

from solvent.ml.submitter.matching import market
from solvent.runtime.pallets import workers


@pytest.mark.parametrize(("count", "words"), [(0, "0 are"), (1, "1 is"), (2, "2 are")])
def test_too_few_verifiers_are_counted(count: int, words: str, monkeypatch: pytest.MonkeyPatch) -> None:
    verifiers = list(enumerate([SimpleNamespace(role=workers.VERIFIER, bond=1, capacity=1)] * count))
    client = mock.Mock(items=lambda item: verifiers if item is workers.WORKERS else [])
    monkeypatch.setattr(market, "_count_by_role", lambda _: {workers.VERIFIER: 3})
    unused = mock.Mock()
    obstacle = market.find_obstacle(client, unused, unused, unused, unused)
    assert obstacle == f"It would wait for a verifier: it needs 3, and {words} registered."


@pytest.mark.parametrize("may_draw_smaller", [False, True])
def test_a_task_whose_memory_the_chain_undercounts_is_not_said_to_wait(
    may_draw_smaller: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    verifier = SimpleNamespace(role=workers.VERIFIER, bond=1, capacity=1, price=1)
    records = {id(workers.WORKERS): verifier, id(workers.LIMITS): workers.Limits(2**20, 2**20)}
    client = mock.Mock(items=lambda item: [(0, records[id(item)])])
    monkeypatch.setattr(market, "_count_by_role", lambda _: {workers.VERIFIER: 1})
    monkeypatch.setattr(market, "compute_reservation", lambda *_: SimpleNamespace(total=1))
    size = mock.Mock(of=lambda _: workers.Limits(2**30, 2**20))
    task = mock.Mock(price_limit=1)
    obstacle = market.find_obstacle(client, task, task, task, size, may_draw_smaller)
    assert "it needs 1,024 MiB of memory" in obstacle
    assert ("which decline" in obstacle, "would wait" in obstacle) == (may_draw_smaller, not may_draw_smaller)

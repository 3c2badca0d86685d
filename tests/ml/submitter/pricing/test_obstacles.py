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

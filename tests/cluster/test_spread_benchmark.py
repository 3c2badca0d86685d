"""``solvent bench spread`` on a model so small that its times mean nothing."""

from __future__ import annotations

import pytest

from solvent.bench.report import silent
from solvent.bench.training import spread
from solvent.ml.workers.cluster import split_costs
from tests.bench.reports import require_document
from tests.cluster.accumulating import UPDATES, compile_bundle

pytestmark = pytest.mark.story


def test_the_critical_path_is_that_of_the_busiest_worker_and_the_serial_time() -> None:
    update = spread.Update(9, 0.0, 0.0, 0.0, worker_cpu_seconds=18.0, serial_cpu_seconds=0.5)
    assert [update.compute_critical_path(workers) for workers in (2, 4, 8)] == [10.5, 6.5, 4.5]


@pytest.mark.thorough
@pytest.mark.usefixtures("scheduler")  # for its TLS settings
def test_every_update_but_the_first_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(split_costs, "require_gain", lambda *_: 0.1)
    monkeypatch.setattr(spread, "require_libraries", lambda *_: None)
    monkeypatch.setattr(spread, "_compile", lambda *given: compile_bundle("dropout", given[-1] / "task"))
    figures = require_document(spread.run(False, silent), "spread")
    assert [update["steps"] for update in figures["updates"]] == list(UPDATES[1:])
    assert list(figures["critical_path_speedups"]) == ["2", "4", "8"]

"""The simulation of workers that are off 16 hours a day."""

from __future__ import annotations

import pytest

from solvent.bench.market import homes
from solvent.bench.report import silent
from tests.bench.reports import require_document

pytestmark = [pytest.mark.extended, pytest.mark.thorough]


def test_homes_settle_a_days_tasks_and_every_submitter_gets_its_model() -> None:
    report = homes.run(quick=True, progress=silent)
    require_document(report, "homes")
    assert report.figures["faults"] == []
    assert [row["models"] for row in report.figures["trainings"].values()] == [3, 1]


def test_an_unfinished_task_and_a_loss_are_faults(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(homes, "LAST_DAYS", 0)
    monkeypatch.setattr(homes, "HOURS_ON", 0)
    *unfinished, loss = homes.run(quick=True, progress=silent).figures["faults"]
    assert [fault.endswith("is unfinished") for fault in unfinished] == [True] * homes.TASKS_PER_DAY
    assert loss.startswith("the homes earned no more")

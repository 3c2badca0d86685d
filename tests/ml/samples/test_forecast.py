"""A recording states its size, and is refused early only if it cannot fit."""

from __future__ import annotations

from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any

import pytest
import torch
from torch.utils.data import DataLoader, Dataset, IterableDataset

from solvent.machine.sizes import format_size
from solvent.ml.progress import Progress, reporting
from solvent.ml.samples import forecast
from solvent.ml.samples.forecast import RecordingTooLarge
from solvent.ml.samples.loaders import record_loader

FREE_BYTES = 120_000
ROW_BYTES = 1024


class Augmented(Dataset[Any]):
    reads = 0

    def __len__(self) -> int:
        return 20

    def __getitem__(self, row: int) -> torch.Tensor:
        self.reads += 1
        return torch.rand(ROW_BYTES // 4)


class ShortStream(IterableDataset[Any]):
    def __len__(self) -> int:
        return 10_000

    def __iter__(self) -> Iterator[torch.Tensor]:
        return iter(torch.rand(20, ROW_BYTES // 4))


@pytest.fixture(autouse=True)
def _small_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(forecast, "shutil", SimpleNamespace(disk_usage=lambda _: SimpleNamespace(free=FREE_BYTES)))
    monkeypatch.setattr(forecast, "LARGE", 0)


def test_too_many_epochs_are_refused_at_the_first_batch_with_a_length_that_fits() -> None:
    data = Augmented()
    size = format_size(4000 * ROW_BYTES)
    with pytest.raises(RecordingTooLarge, match=f"2,000 updates take at least {size}.*about 19 updates would fit"):
        record_loader(DataLoader(data, 2, shuffle=True), 0, None, 200)
    assert data.reads == 2


def test_a_recording_that_just_fits_states_its_estimate_once(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(forecast, "NOTABLE_BYTES", 50_000)
    monkeypatch.setattr("solvent.ml.progress.INTERVAL", 0)
    steps = FREE_BYTES // (2 * ROW_BYTES)
    reports: list[Progress] = []
    with reporting(reports.append):
        record_loader(DataLoader(Augmented()), 0, steps, None)
    estimate = f"about {format_size(steps * ROW_BYTES)}"
    assert capsys.readouterr().out.count(estimate) == 1
    assert reports[forecast.SAMPLED_UPDATES].note.startswith(estimate)


@pytest.mark.parametrize(
    "data",
    [ShortStream(), [{"input_ids": torch.ones(length, dtype=torch.int64)} for length in (4000, *[2] * 19)]],
    ids=["a stream that ends early", "tokens that may be packed"],
)
def test_an_estimate_refuses_nothing(data: Any) -> None:
    recording, _ = record_loader(DataLoader(data), 0, None, 1)
    assert len(recording.updates) == 20

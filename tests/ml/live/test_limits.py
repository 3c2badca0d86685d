"""A step that a task, or the disk, has no room for is refused at once, and the earlier ones can be certified."""

from __future__ import annotations

import shutil
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest
import torch
from torch import Tensor, nn

from solvent.ml.capture.batches import step_shapes
from solvent.ml.errors import InvalidRequest
from solvent.ml.live import journal, limits, training
from solvent.ml.live.interface import DiskTooSmall, LiveBatch, TaskTooLarge, TooManyPrograms
from tests.ml.live.loops import LABELS, ROWS, Loop, batch_at, classify, take

pytestmark = pytest.mark.extended


@pytest.mark.parametrize("most", [2, pytest.param(training.MAX_PROGRAMS, marks=pytest.mark.thorough)])
def test_one_program_too_many_is_refused(most: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(training, "MAX_PROGRAMS", most)
    loop = Loop.of()
    for rows in range(1, most + 1):
        loop.update(take(range(rows)))

    with pytest.raises(TooManyPrograms, match=rf"at most {most} programs, and this step, with x \[20, 40\]"):
        loop.live.step(take(range(20)))

    loop.update(take(range(2))._replace(key="the same program"))
    assert len(loop.finish().result.bundle.programs.programs) == most


def test_a_long_order_must_repeat(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MAX_ORDER", 7)
    monkeypatch.setattr(step_shapes, "MAX_ORDER", 7)
    loop = Loop.of()
    loop.run(range(14))

    with pytest.raises(TaskTooLarge, match="do not repeat within 7 steps"):
        loop.live.step(batch_at(0))

    monkeypatch.setattr(limits, "MAX_FILE_BYTES", 14 * 4 * 3)
    with pytest.raises(TaskTooLarge, match="at most 14 steps"):
        loop.live.step(batch_at(14))
    assert loop.finish().result.bundle.programs.order == b"\0\0\1"


def test_too_many_fields_are_refused() -> None:
    batch = batch_at(0)
    numbers = {f"number{index}": np.array(1.0) for index in range(63)}

    with pytest.raises(TaskTooLarge, match="read 65 tensors and numbers"):
        Loop.of().live.step(batch._replace(fields={**batch.fields, **numbers}))


def test_new_rows_stop_while_the_disk_has_room_for_the_folder(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    size = 400_000

    def measure_disk(_: object) -> SimpleNamespace:
        return SimpleNamespace(free=size - sum(path.stat().st_size for path in tmp_path.rglob("*") if path.is_file()))

    monkeypatch.setattr(shutil, "disk_usage", measure_disk)
    monkeypatch.setattr(limits, "SPARE_BYTES", 60_000)
    monkeypatch.setattr(journal, "BLOCK_STEPS", 4)
    loop = Loop.of(certify=tmp_path / "model", include_data=True)

    def augment() -> None:
        for step in range(1000):
            loop.live.step(LiveBatch("classify", classify, {"x": ROWS[:8] + step / 1000, "y": LABELS[:8]}))

    with pytest.raises(DiskTooSmall, match="only rows that return unchanged are stored once"):
        augment()

    forecast = int("".join(capsys.readouterr()).partition("room for about ")[2].split()[0])
    assert abs(forecast - loop.live.steps) < 10
    loop.finish(folder=tmp_path / "model")
    assert 0 < measure_disk(None).free < size / 4


def test_a_program_with_rows_of_private_data_is_refused_at_its_first_step(tmp_path: Path) -> None:
    anchor = torch.from_numpy(ROWS[0])

    def pull(model: nn.Module, batch: dict[str, Tensor]) -> Tensor:
        return model(batch["x"] - anchor).square().mean()

    with pytest.raises(InvalidRequest, match="It has rows of the data"):
        Loop.of(certify=tmp_path / "model").live.step(LiveBatch("pull", pull, {"x": ROWS[:8]}))

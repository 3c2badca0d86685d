"""A trainer's call shows one bar, which follows the solver's reports."""

from __future__ import annotations

import io
import re
import time
from pathlib import Path
from typing import Any
from unittest import mock

import lightning
import pytest
from lightning.pytorch.callbacks import RichProgressBar, TQDMProgressBar
from torch.utils.data import DataLoader, TensorDataset

import solvent
from solvent.ml import progress
from solvent.ml.progress import transferring
from solvent.ml.submitter.events import CURSOR_TO_PREVIOUS_LINE, TaskProgress
from solvent.ml.submitter.train_call.training_bar import TrainingBar
from tests.finetuning.trainers_in_parts import EVERY_TWO, Lit, Reporter, X, Y, make
from tests.support.notebook import Notebook

pytestmark = pytest.mark.usefixtures("library_warnings", "elsewhere")


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True

    def list_visible_lines(self) -> list[str]:
        lines: list[str] = []
        for piece in re.split(f"({re.escape(CURSOR_TO_PREVIOUS_LINE)})", self.getvalue()):
            if piece == CURSOR_TO_PREVIOUS_LINE:
                lines.pop()
            else:
                lines += piece.replace("\x1b[K", "").splitlines()
        return lines


def test_one_bar_counts_the_updates_of_all_parts_and_overwrites_no_log(
    notebook: Notebook, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    trainer = make(tmp_path, Reporter(), disable_tqdm=False, **EVERY_TWO | {"max_steps": 4})
    with monkeypatch.context() as patch:
        patch.setattr("sys.stdout", terminal := Terminal())
        solvent.train(trainer, **notebook.terms)
    assert re.search(r"2/4  loss \d\.\d+  part 1 of 2", terminal.getvalue())
    lines = terminal.list_visible_lines()
    (bar,) = [line for line in lines if "━" in line or "─" in line]
    assert "4/4  loss" in bar
    assert sum("'loss'" in line for line in lines) == 4
    assert sum("'eval_loss'" in line for line in lines) == 2
    assert "/4 [" not in capsys.readouterr().err  # the trainer's own bar


def test_a_part_that_waits_for_an_earlier_one_counts_none_of_its_own_updates(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(progress, "REPEAT_SECONDS", 0.0)
    bar = TrainingBar("net", range(1, 5), output := io.StringIO())
    bar.begin_task(2, "part 2 of 2", ["net.1"])
    snapshot = mock.Mock(steps_done=2, has_training_loss=False, stage="auditing", time_left="")
    with mock.patch("solvent.ml.submitter.events._describe_cost", return_value=""):
        for name in ("net.1", "net.2"):
            bar(TaskProgress(name, "", snapshot))
    assert output.getvalue().splitlines() == [
        "net: 2/4  part 2 of 2 waits for an earlier one: auditing",
        "net: 4/4  part 2 of 2: auditing",
    ]


@pytest.mark.thorough(except_cases=["TQDMProgressBar"])
@pytest.mark.parametrize("bar_class", [TQDMProgressBar, RichProgressBar])
def test_the_bar_of_lightning_is_replaced_by_a_line_of_its_metrics(
    notebook: Notebook, capsys: pytest.CaptureFixture[str], bar_class: Any
) -> None:
    class Showing(Lit):
        def validation_step(self, batch: Any, _: int) -> None:
            self.log("val_loss", self.net(*batch)["loss"], prog_bar=True)

    bar = bar_class()
    trainer = lightning.Trainer(max_epochs=2, logger=False, enable_checkpointing=False, callbacks=[bar])
    loader = DataLoader(TensorDataset(X, Y), batch_size=8)
    solvent.train(trainer, Showing(), loader, loader, **notebook.terms)
    output = capsys.readouterr().out
    assert re.search(f"Epoch 1: .*val_loss={trainer.callback_metrics['val_loss']:.4g}\n", output)
    assert "it/s" not in output
    assert bar.is_enabled


def test_a_run_that_reports_nothing_gets_a_line_now_and_then(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(progress, "LOG_PATIENCE", 15.0)
    monkeypatch.setattr(progress, "REPEAT_SECONDS", 45.0)
    bar = TrainingBar("net", range(1, 5), log := io.StringIO())
    began = time.monotonic()
    for seconds in range(1, 100):
        bar.tick(began + seconds)
    assert log.getvalue() == "net: waiting for the network\n" * 2


def test_the_bar_does_not_call_an_upload_a_wait_for_the_network(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(progress, "LOG_PATIENCE", 15.0)
    bar = TrainingBar("net", range(1, 5), log := io.StringIO())
    began = time.monotonic()
    with transferring("uploading", 100):
        bar.tick(began + 20)
    bar.tick(began + 21)
    assert log.getvalue() == ""
    bar.tick(began + 40)
    assert log.getvalue() == "net: waiting for the network\n"

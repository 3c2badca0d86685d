"""`solvent.train(trainer)` on a market: the library's loop evaluates, saves, logs and stops between tasks."""

from __future__ import annotations

import math
from contextlib import nullcontext
from pathlib import Path
from typing import Any
from unittest import mock

import lightning
import pytest
import torch
from click.testing import CliRunner
from datasets import Dataset
from safetensors.torch import load_file
from tensorboard.backend.event_processing.event_accumulator import EventAccumulator
from torch.utils.data import DataLoader, TensorDataset
from transformers import EarlyStoppingCallback, Trainer, TrainerCallback, TrainingArguments
from trl import DPOConfig, DPOTrainer

import solvent
from solvent.cli.ports import reserve_port
from solvent.cli.task.result import result
from solvent.ml.capture.frontends.trainers.loop import UnsupportedTrainer
from solvent.ml.submitter.accounting.journal import list_runs
from solvent.ml.submitter.accounting.task_names import find_task
from solvent.ml.submitter.errors import BudgetExceeded, InvalidRequest
from solvent.ml.submitter.tasks.snapshots import take_snapshot
from solvent.ml.submitter.train_call.trainers import paid_parts
from solvent.runtime.pallets import proofs, tasks, workers
from tests.finetuning import tiny
from tests.finetuning.trainers_in_parts import (
    CONTRARY_ROWS,
    EVERY_TWO,
    QUIET,
    Lit,
    Net,
    Reporter,
    X,
    Y,
    assert_alike,
    list_logged,
    make,
)
from tests.support.notebook import Notebook
from tests.support.restarts import restart_process
from tests.support.submitting import fetch_model


def test_parts_and_a_second_call_log_and_train_as_the_trainer_does_and_a_rerun_pays_nothing(
    notebook: Notebook, tmp_path: Path
) -> None:
    settings = EVERY_TWO | {"max_steps": 4}
    plain = make(tmp_path / "plain", **settings)
    wanted = plain.train()
    notebook.wait_for(lambda: len(list(notebook.client.items(workers.KNOWLEDGE))) == 2)  # else no part is cut
    trainer = make(tmp_path / "ours", reporter := Reporter(), **settings)
    output = solvent.train(trainer, name="net", **notebook.terms)
    assert (output.global_step, output.training_loss) == (4, pytest.approx(wanted.training_loss, rel=1e-3))
    assert reporter.losses == list_logged(trainer, "loss")
    assert_alike(trainer, plain)
    saved = (load_file(tmp_path / who / "checkpoint-2" / "model.safetensors") for who in ("ours", "plain"))
    torch.testing.assert_close(*saved, rtol=1e-3, atol=1e-5)

    plain.train()
    solvent.train(trainer, name="net", **notebook.terms)
    assert_alike(trainer, plain)
    first, second, _, _ = notebook.tasks
    assert [spec.base for spec in notebook.tasks.values()] == [b"", b"", second, b""]
    assert [origin.base for origin in notebook.client.read(proofs.ORIGINS, second)] == [first]
    assert [notebook.client.read(tasks.NAMES, task) for task in notebook.tasks][:2] == ["net.1", "net.2"]

    again = make(tmp_path / "again", **settings)
    for _ in range(2):
        solvent.train(again, name="net", **notebook.terms)
    assert_alike(again, plain)
    assert len(notebook.tasks) == 4


def test_a_refusal_says_whether_a_part_is_paid(notebook: Notebook, tmp_path: Path) -> None:
    def read_notes(event: str) -> list[str]:
        def change(*_: Any, model: Any, **__: Any) -> None:
            next(model.parameters()).data.mul_(0.5)

        trainer = make(tmp_path, type("Shrink", (TrainerCallback,), {event: change}), **EVERY_TWO)
        with pytest.raises(UnsupportedTrainer, match="a hook or callback changes") as refusal:
            solvent.train(trainer, name="shrunk", **notebook.terms)
        return getattr(refusal.value, "__notes__", [])

    assert (read_notes("on_train_begin"), len(notebook.tasks)) == ([], 0)
    (note,) = read_notes("on_evaluate")
    assert (note.startswith("The run 'shrunk' has paid for 2 of 6 updates"), len(notebook.tasks)) == (True, 1)


@pytest.mark.thorough
def test_a_resumed_call_names_a_best_part_from_before_its_checkpoint(
    notebook: Notebook, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    options = EVERY_TWO | {"held_out": CONTRARY_ROWS, "load_best_model_at_end": True}
    solvent.train(make(tmp_path, **options), **notebook.terms)
    capsys.readouterr()

    solvent.train(make(tmp_path, **options), resume_from_checkpoint=tmp_path / "checkpoint-4", **notebook.terms)

    assert "The model is the best part's: `solvent task result` fetches it as 'Net.1'" in capsys.readouterr().out


def test_the_name_of_a_run_that_stopped_early_gives_its_best_part(
    notebook: Notebook, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def build(who: str, patience: int) -> Any:
        stopping = EarlyStoppingCallback(patience)
        return make(tmp_path / who, stopping, held_out=CONTRARY_ROWS, load_best_model_at_end=True, **EVERY_TWO)

    solvent.train(trainer := build("ours", 1), compare=False, **notebook.terms)
    assert [run.is_finished for run in list_runs().values()] == [True]
    best, last = notebook.tasks
    assert [find_task("Net", notebook.client, for_weights) for for_weights in (True, False)] == [best, last]
    assert solvent.Run.open("Net", notebook.me.seed, notebook.client).result().name == best
    monkeypatch.setattr("solvent.cli.task.result.Client", lambda _: nullcontext(notebook.client))
    fetched = CliRunner().invoke(
        result, ["Net", "--out", str(tmp_path / "out"), "--url", f"http://127.0.0.1:{reserve_port()}"]
    )
    assert fetched.exit_code == 0, fetched.output
    torch.testing.assert_close(load_file(tmp_path / "out"), dict(trainer.model.state_dict()), rtol=0, atol=0)

    solvent.train(build("patient", 2), compare=False, **notebook.terms)
    assert len(notebook.tasks) == 3
    assert find_task("Net", notebook.client, for_weights=True) == best


def test_the_limit_covers_all_parts(notebook: Notebook, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    trainer = make(tmp_path, Reporter(), **EVERY_TWO)
    with pytest.raises(InvalidRequest, match="`batch_size` is for a plain model"):
        solvent.train(trainer, batch_size=2, **notebook.terms)
    with pytest.raises(BudgetExceeded, match=r"^it may cost .* more than `budget` 0.001 SOLV"):
        solvent.train(trainer, **notebook.terms | {"budget": 0.001})
    assert "agree" not in capsys.readouterr().out
    assert not notebook.tasks
    torch.testing.assert_close(trainer.model.state_dict(), Net().state_dict(), rtol=0, atol=0)


@pytest.mark.thorough
def test_tensorboard_receives_the_losses_and_a_masked_batch_is_logged_as_the_trainer_does(
    notebook: Notebook, tmp_path: Path
) -> None:
    tokens = torch.arange(4, 36).view(4, 8)
    rows = [{"input_ids": row, "labels": row if at in (0, 2) else row * 0 - 100} for at, row in enumerate(tokens)]

    def read_events(who: str, train: Any) -> list[tuple[int, float]]:
        settings = {"report_to": "tensorboard", "train_sampling_strategy": "sequential", "save_strategy": "no"}
        arguments = TrainingArguments(
            str(tmp_path / who), per_device_train_batch_size=1, max_steps=4, **QUIET | settings
        )
        train(Trainer(tiny.build_llama(), arguments, train_dataset=rows))
        (file,) = (tmp_path / who).rglob("events.out.*")
        return [(one.step, one.value) for one in EventAccumulator(str(file)).Reload().Scalars("train/loss")]

    ours = read_events("ours", lambda trainer: solvent.train(trainer, **notebook.terms))
    assert take_snapshot(notebook.client, *notebook.tasks).loss == pytest.approx(ours[2][1], rel=1e-4)
    torch.testing.assert_close(ours, read_events("plain", Trainer.train), rtol=1e-4, atol=0)
    assert [step for step, _ in ours] == [1, 2, 3, 4]


def test_a_step_without_a_loss_gets_the_nearest(monkeypatch: pytest.MonkeyPatch) -> None:
    client: Any = None
    monkeypatch.setattr(paid_parts, "fetch_losses", lambda *_: {2: 0.2, 7: 0.7})
    assert paid_parts.read_losses(client, b"", [1, 4, 5, 9]) == ([0.2, 0.2, 0.7, 0.7], False)
    assert paid_parts.read_losses(client, b"", [2, 7]) == ([0.2, 0.7], True)
    monkeypatch.setattr(paid_parts, "fetch_losses", lambda *_: {})
    assert math.isnan(paid_parts.read_losses(client, b"", [1])[0][0])


@pytest.mark.filterwarnings("ignore")  # Lightning's advice on loaders
def test_lightning_validates_between_parts_and_an_interrupted_call_pays_once(notebook: Notebook) -> None:
    def train_twice(trainer: Any, module: Lit, *loaders: Any, **terms: Any) -> None:
        second_fails = [([1.0, 1.0], True), ZeroDivisionError]
        with (
            mock.patch.object(paid_parts, "read_losses", side_effect=second_fails),
            pytest.raises(ZeroDivisionError),
        ):
            solvent.train(trainer, module, *loaders, **terms)
        solvent.train(trainer, module, *loaders, **terms)

    def fit(train: Any, **terms: Any) -> Any:
        trainer = lightning.Trainer(max_epochs=2, logger=False, enable_checkpointing=False, enable_progress_bar=False)
        loader = DataLoader(TensorDataset(X, Y), batch_size=8)
        train(trainer, module := Lit(), loader, loader, **terms)
        return module.state_dict(), trainer.callback_metrics["val_loss"], trainer.optimizers[0].state_dict()["state"]

    for train in (train_twice, solvent.train):
        ours, theirs = fit(train, **notebook.terms), fit(lightning.Trainer.fit)
        torch.testing.assert_close(ours, theirs, rtol=1e-3, atol=1e-5)
        assert len(notebook.tasks) == 1
        restart_process()


@pytest.mark.thorough
def test_the_folder_of_dpo_has_no_reference_model(notebook: Notebook, tmp_path: Path) -> None:
    arguments = DPOConfig(str(tmp_path), max_steps=2, per_device_train_batch_size=1, save_strategy="no", **QUIET)
    rows = Dataset.from_list(tiny.list_rows("preferences", 1))
    model, reference, tokenizer = tiny.build_llama(), tiny.build_llama(), tiny.build_tokenizer()
    solvent.train(
        DPOTrainer(model, reference, arguments, train_dataset=rows, processing_class=tokenizer), **notebook.terms
    )
    (task,) = notebook.tasks
    fetch_model(notebook.me, task).certify(tmp_path / "model", notebook.site.client)
    torch.testing.assert_close(load_file(tmp_path / "model" / "model.safetensors"), dict(model.state_dict()))
    assert (tmp_path / "model" / "config.json").exists()

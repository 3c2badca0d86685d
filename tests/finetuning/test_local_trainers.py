"""`solvent.train(trainer, local=True)`: one task, whatever the trainer's callbacks and checkpoints do."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
import torch
from accelerate import Accelerator
from click.testing import CliRunner
from torch import Tensor, nn
from torch.utils.data import DataLoader, TensorDataset
from transformers import EarlyStoppingCallback, TrainerCallback

import solvent
from solvent.cli.verify import command as verify
from solvent.ml.submitter.errors import NoResult
from solvent.ml.submitter.local.saved_states import prune_states, states_folder
from solvent.ml.submitter.train_call.local.results import find_held
from solvent.ml.submitter.train_call.user_objects import digest_weights
from tests.finetuning.callback_trainers import make_callback
from tests.finetuning.trainers_in_parts import (
    EVERY_TWO,
    Data,
    Lit,
    Reporter,
    X,
    Y,
    assert_alike,
    assert_same_bits,
    build_lightning,
    make,
)
from tests.support.local_runs import watch_steps
from tests.support.notebook import Notebook
from tests.support.seeds import start_unseeded

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings", "elsewhere")]
LOCAL: dict[str, Any] = {"local": True, "compare": False}


@pytest.fixture
def steps_run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[int]:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "home"))
    return watch_steps(monkeypatch)


def make_with_dropout(folder: Path, *callbacks: Any, **options: Any) -> Any:
    trainer = make(folder, *callbacks, **options)
    trainer.model.layer = nn.Sequential(nn.Dropout(0.3), trainer.model.layer)
    return trainer


def assert_replays(folder: Path) -> None:
    result = CliRunner().invoke(verify, [str(folder), "--replay", "all", "--json"], catch_exceptions=False)
    assert json.loads(result.stdout)["verdict"] == "verified", result.stdout


def test_stops_change_no_bit_of_the_one_task_on_a_chain(notebook: Notebook, tmp_path: Path) -> None:
    paid = make_with_dropout(tmp_path / "paid", save_strategy="no")
    solvent.train(paid, compare=False, **notebook.terms)
    local = make_with_dropout(tmp_path / "local", Reporter(), **EVERY_TWO)
    solvent.train(local, **LOCAL)
    assert len(notebook.tasks) == 1
    assert digest_weights(local.model) == digest_weights(paid.model)
    assert sorted(path.name for path in (tmp_path / "local").glob("check*")) == [f"checkpoint-{n}" for n in (2, 4, 6)]


@pytest.mark.thorough
def test_callbacks_read_each_updates_weights_and_no_step_runs_twice(tmp_path: Path, steps_run: list[int]) -> None:
    def build(seen: list[Tensor]) -> Any:
        def read(*_: Any, model: Any, **__: Any) -> None:
            seen.append(model.layer.weight.detach().clone())

        hooks = dict.fromkeys(("on_step_begin", "on_substep_end", "on_pre_optimizer_step", "on_step_end"), read)
        return make(tmp_path, make_callback(TrainerCallback, **hooks), **EVERY_TWO | {"eval_steps": 4, "save_steps": 4})

    our_reads: list[Tensor] = []
    their_reads: list[Tensor] = []
    ours, theirs = build(our_reads), build(their_reads)
    solvent.train(ours, **LOCAL)
    theirs.train()
    assert_alike(ours, theirs)
    torch.testing.assert_close(our_reads, their_reads, rtol=1e-3, atol=1e-5)
    assert steps_run == sorted(set(steps_run))


@pytest.mark.thorough
def test_early_stopping_ends_the_work_and_the_best_checkpoint_is_certified(
    tmp_path: Path, steps_run: list[int], capsys: pytest.CaptureFixture[str]
) -> None:
    options = {"load_best_model_at_end": True, "greater_is_better": True, "metric_for_best_model": "loss"}
    trainer = make(tmp_path / "out", EarlyStoppingCallback(1), **EVERY_TWO | options, max_steps=20)
    solvent.train(trainer, certify=tmp_path / "model", include_data=True, **LOCAL)
    held = find_held(trainer.model)
    assert held is not None
    task, bundle = held.lineage[0]
    assert (trainer.state.global_step, trainer.state.best_global_step) == (4, 2)
    assert "The model has the weights after 2 of 20 updates, and the digest is of those" in capsys.readouterr().out
    assert (len(steps_run), task.spec.steps) == (bundle.update_ends[3], bundle.update_ends[1])
    assert_replays(tmp_path / "model")


@pytest.mark.thorough(except_cases=["True"])
@pytest.mark.parametrize("from_checkpoint", [False, True])
def test_an_interrupted_trainer_resumes_to_the_same_bits(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, steps_run: list[int], from_checkpoint: bool
) -> None:
    with pytest.raises(KeyboardInterrupt):
        solvent.train(make_with_dropout(tmp_path / "out", Reporter(interrupts=5), **EVERY_TWO), **LOCAL)
    done = len(steps_run)
    resumed = make_with_dropout(tmp_path / "out", Reporter(), **EVERY_TWO)
    folder = tmp_path / "model"
    solvent.train(resumed, resume_from_checkpoint=from_checkpoint, certify=folder, include_data=True, **LOCAL)
    repeated = [step for step in steps_run[done:] if step < done]
    assert len(repeated) <= done // 5, "at most the first update, which gives the optimizer its tensors"
    assert_replays(folder)

    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "other home"))
    whole = make_with_dropout(tmp_path / "whole", Reporter(), **EVERY_TWO)
    solvent.train(whole, **LOCAL)
    assert_same_bits(resumed, whole)


@pytest.mark.thorough
def test_a_checkpoint_of_the_library_starts_a_new_run(
    tmp_path: Path, steps_run: list[int], capsys: pytest.CaptureFixture[str]
) -> None:
    theirs = make(tmp_path / "theirs", **EVERY_TWO)
    theirs.train()
    ours = make(tmp_path / "ours", **EVERY_TWO)
    solvent.train(make(tmp_path / "earlier", **EVERY_TWO), **LOCAL)
    checkpoint = str(tmp_path / "theirs" / "checkpoint-2")
    solvent.train(ours, resume_from_checkpoint=checkpoint, certify=tmp_path / "model", include_data=True, **LOCAL)
    assert "a new run starts from it" in capsys.readouterr().out
    assert_alike(ours, theirs)
    assert_replays(tmp_path / "model")


def test_more_steps_from_a_checkpoint_continue_the_lineage(tmp_path: Path, steps_run: list[int]) -> None:
    def train(steps: int, folder: str = "model", **keywords: Any) -> list[bytes]:
        trainer = make(tmp_path / "out", max_steps=steps, lr_scheduler_type="constant", **EVERY_TWO)
        solvent.train(trainer, certify=tmp_path / folder, include_data=True, **keywords, **LOCAL)
        assert_replays(tmp_path / folder)
        held = find_held(trainer.model)
        assert held is not None
        return [task.id for task, _ in held.lineage]

    first = train(2)
    second = train(4, resume_from_checkpoint=True)
    third = train(6, resume_from_checkpoint=True)
    assert (len(third), third[:1], third[:2]) == (3, first, second)
    assert train(6, "again", resume_from_checkpoint=True) == third

    prune_states(0)
    assert not any(states_folder().iterdir())
    assert len(train(8, "pruned", resume_from_checkpoint=True)) == 1


@pytest.mark.thorough
def test_one_more_epoch_of_unseeded_lightning_continues_the_lineage(tmp_path: Path, steps_run: list[int]) -> None:
    start_unseeded(1)
    solvent.train(build_lightning(tmp_path / "out", 2), Lit(), datamodule=Data(shuffle=True), **LOCAL)
    (checkpoint,) = (tmp_path / "out").glob("epoch=1*")
    keywords = {"ckpt_path": checkpoint, "certify": tmp_path / "model", "include_data": True, **LOCAL}
    solvent.train(build_lightning(tmp_path / "out", 3), module := Lit(), datamodule=Data(shuffle=True), **keywords)
    held = find_held(module)
    assert held is not None
    assert [task.spec.steps for task, _ in held.lineage] == [4, 2]
    assert_replays(tmp_path / "model")


@pytest.mark.thorough
def test_the_last_checkpoint_of_a_run_is_certified_without_training(tmp_path: Path, steps_run: list[int]) -> None:
    solvent.train(make(tmp_path / "out", **EVERY_TWO), **LOCAL)
    steps_run.clear()
    folder = tmp_path / "model"
    again = make(tmp_path / "out", **EVERY_TWO)
    solvent.train(again, resume_from_checkpoint=True, certify=folder, include_data=True, **LOCAL)
    assert not steps_run
    assert_replays(folder)


@pytest.mark.thorough
def test_weights_that_a_callback_changes_at_the_end_are_not_certified(tmp_path: Path, steps_run: list[int]) -> None:
    def change(*_: Any, model: Any, **__: Any) -> None:
        model.layer.bias.data.zero_()

    trainer = make(tmp_path / "out", make_callback(TrainerCallback, on_train_end=change))
    with pytest.raises(NoResult, match="no local run has its weights"):
        solvent.train(trainer, certify=tmp_path / "model", **LOCAL)
    assert not (tmp_path / "model").exists()


@pytest.mark.thorough
def test_lightning_resumes_its_run_from_a_checkpoint(
    tmp_path: Path, steps_run: list[int], capsys: pytest.CaptureFixture[str]
) -> None:
    whole, resumed, theirs = Lit(), Lit(), Lit()
    torch.manual_seed(0)
    solvent.train(build_lightning(tmp_path / "whole", 3), whole, datamodule=Data(shuffle=True), **LOCAL)
    (checkpoint,) = (tmp_path / "whole").glob("epoch=0*")
    torch.manual_seed(0)
    trainer = build_lightning(tmp_path / "resumed", 3)
    solvent.train(trainer, resumed, datamodule=Data(shuffle=True), ckpt_path=checkpoint, **LOCAL)
    assert "a new run" not in capsys.readouterr().out
    assert digest_weights(resumed) == digest_weights(whole) != digest_weights(theirs)


@pytest.mark.thorough
def test_objects_that_accelerate_has_prepared_train_as_on_a_chain(notebook: Notebook) -> None:
    def train(**keywords: Any) -> str:
        torch.manual_seed(0)
        model = nn.Linear(6, 3)
        objects = (model, torch.optim.SGD(model.parameters(), 0.1), DataLoader(TensorDataset(X, Y), 4, shuffle=True))
        model, optimizer, loader = Accelerator(cpu=True).prepare(*objects)
        solvent.train(model, nn.CrossEntropyLoss(), optimizer, loader, epochs=2, advance=True, **keywords)
        return digest_weights(model)

    assert train(**LOCAL) == train(compare=False, **notebook.terms)

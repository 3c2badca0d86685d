"""Only the states that a trainer keeps stay on disk, and a repeated call does without the others."""

from __future__ import annotations

import random
import re
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import lightning
import numpy as np
import pytest
import torch
from lightning.pytorch.callbacks import EarlyStopping, ModelCheckpoint
from safetensors.torch import load_file
from torch import Tensor, nn
from torch.utils.data import DataLoader
from transformers import EarlyStoppingCallback, Trainer, TrainerCallback, TrainingArguments

import solvent
from solvent.client import BlobFailed
from solvent.ml.submitter import Request
from solvent.ml.submitter.errors import BudgetExceeded, NoResult
from solvent.ml.submitter.outputs import checkpoints
from solvent.ml.submitter.tasks import results
from solvent.ml.submitter.train_call import disk_space
from solvent.ml.submitter.train_call.model_origin import is_state_deleted
from solvent.ml.submitter.train_call.trainers import division
from solvent.ml.submitter.train_call.trainers.kept_states import KeptStates
from solvent.runtime.pallets import workers
from tests.support.notebook import Notebook

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings", "elsewhere")]
EVALUATED: dict[str, Any] = {"eval_strategy": "steps", "eval_steps": 2}
BEST: dict[str, Any] = EVALUATED | {"load_best_model_at_end": True}
PARTS = 6


def build_rows(target: float, count: int = 2) -> list[dict[str, Tensor]]:
    return [{"x": torch.ones(1), "labels": torch.tensor([target])}] * count


class Slope(nn.Module):
    """One weight, which starts at 1 and gains about 0.2 in each part. So a held-out target chooses the best part."""

    def __init__(self) -> None:
        super().__init__()
        self.weight = nn.Parameter(torch.ones(1, 1))

    def forward(self, x: Tensor, labels: Tensor) -> dict[str, Tensor]:
        return {"loss": nn.functional.mse_loss(x @ self.weight, labels), "logits": x}


def build(folder: str, *callbacks: Any, best_part: int = 3, **settings: Any) -> Any:
    usual = {"max_steps": 2 * PARTS, "save_steps": 2, "save_total_limit": 2, "lr_scheduler_type": "constant"}
    arguments = TrainingArguments(folder, learning_rate=0.1, use_cpu=True, disable_tqdm=True, **usual | settings)
    held_out = build_rows(1.05 + 0.2 * best_part)
    return Trainer(Slope(), arguments, None, build_rows(9.0, 96), held_out, callbacks=list(callbacks))


def on(event: str, act: Callable[[int, Any], object]) -> Any:
    """Return a callback that calls ``act`` with the step and the model."""

    def hook(_: Any, __: Any, state: Any, *___: Any, model: Any, **____: Any) -> None:
        act(state.global_step, model)

    return type("Own", (TrainerCallback,), {event: hook})()


def describe(trainer: Any) -> dict[str, Any]:
    files = Path(trainer.args.output_dir).glob("*/model.safetensors")
    return {
        "weight": trainer.model.weight.detach(),
        "losses": {entry["step"]: entry["eval_loss"] for entry in trainer.state.log_history if "eval_loss" in entry},
        "saved": {path.parent.name: load_file(path) for path in files},
    }


def assert_as_in_library(trainer: Any, plain: Any) -> None:
    plain.train()
    torch.testing.assert_close(describe(trainer), describe(plain), rtol=1e-3, atol=1e-5)


def list_kept_parts(notebook: Notebook) -> list[int]:
    return [part for part, task in enumerate(notebook.tasks, 1) if (results.kept_folder() / task.hex()).exists()]


@pytest.fixture(autouse=True)
def forgetful_node(notebook: Notebook, monkeypatch: pytest.MonkeyPatch) -> None:
    """Serve no state that the submitter has deleted."""

    def read_blob(blobs: Any, *arguments: Any) -> Any:
        if is_state_deleted(blobs.task_id):
            raise BlobFailed(404, "it was evicted")
        return own_read(blobs, *arguments)

    own_read = results._CachedBlobs.read_blob
    monkeypatch.setattr(results._CachedBlobs, "read_blob", read_blob)
    read_kept = results.read_kept  # the validators' copy has ended too
    monkeypatch.setattr(
        results, "read_kept", lambda client, task: None if is_state_deleted(task) else read_kept(client, task)
    )
    notebook.wait_for(lambda: len(list(notebook.client.items(workers.KNOWLEDGE))) == 2)  # else no part is cut


@pytest.fixture
def local_training() -> Iterator[mock.Mock]:
    """Is called whenever the submitter computes a task's steps."""
    with mock.patch.object(checkpoints, "StepExecutor", wraps=checkpoints.StepExecutor) as executor:
        yield executor


@pytest.mark.thorough
def test_the_first_the_best_and_the_last_state_stay_and_suffice_for_a_repeated_call(
    notebook: Notebook, local_training: mock.Mock, capsys: pytest.CaptureFixture[str]
) -> None:
    counts: list[int] = []
    counting = on("on_save", lambda *_: counts.append(len(list_kept_parts(notebook))))
    solvent.train(build("first", counting, **BEST), **notebook.terms)
    assert max(counts) == 4

    for folder in ("first", "other"):
        solvent.train(trainer := build(folder, **BEST), certify="model", **notebook.terms)
        assert_as_in_library(trainer, build(f"plain-{folder}", **BEST))
        assert torch.equal(load_file("model/model.safetensors")["weight"], trainer.model.weight)
        assert list_kept_parts(notebook) == [1, 3, 6]
    assert len(notebook.tasks) == PARTS
    assert not local_training.called
    assert capsys.readouterr().out.count("its metrics are that call's") == 2


@pytest.mark.thorough
@pytest.mark.parametrize(("settings", "downloads", "kept"), [({}, 1, 1), (EVALUATED, 5, 2)], ids=["saved", "evaluated"])
def test_one_task_downloads_only_checkpoints_that_are_read(
    settings: dict[str, Any], downloads: int, kept: int, notebook: Notebook, local_training: mock.Mock
) -> None:
    with mock.patch.object(checkpoints, "read_hashed", wraps=checkpoints.read_hashed) as checked:
        for folder in ("first", "other"):
            solvent.train(trainer := build(folder, **settings), **notebook.terms)
            assert_as_in_library(trainer, build(f"plain-{folder}", **settings))
    assert (len(notebook.tasks), checked.call_count) == (1, downloads)
    assert len(list(results.kept_folder().glob("*/attempt-*/step-*"))) == kept
    assert not local_training.called


@pytest.mark.thorough
@pytest.mark.parametrize("checkpoint", [None, True])
def test_an_interrupted_call_continues(checkpoint: bool | None, notebook: Notebook, local_training: mock.Mock) -> None:
    def interrupt(step: int, _: Any) -> None:
        if step == 10:
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        solvent.train(build("out", on("on_evaluate", interrupt), **BEST), **notebook.terms)
    solvent.train(trainer := build("out", **BEST), resume_from_checkpoint=checkpoint, certify="model", **notebook.terms)
    assert_as_in_library(trainer, build("plain", **BEST))
    assert (len(notebook.tasks), list_kept_parts(notebook)) == (PARTS, [1, 3, 6])
    assert not local_training.called


@pytest.mark.thorough
def test_a_trainer_that_ends_with_only_its_best_checkpoint_resumes_from_its_latest(
    notebook: Notebook, local_training: mock.Mock
) -> None:
    settings = BEST | {"save_total_limit": 1}
    interrupt = mock.Mock(side_effect=[None] * 4 + [KeyboardInterrupt])
    with pytest.raises(KeyboardInterrupt):
        solvent.train(build("out", on("on_evaluate", interrupt), **settings), **notebook.terms)
    for attempt in range(2):  # the second finds only the best checkpoint
        solvent.train(trainer := build("out", **settings), resume_from_checkpoint=True, **notebook.terms)
        assert_as_in_library(trainer, build(f"plain-{attempt}", **settings))
    assert len(notebook.tasks) == PARTS
    assert not local_training.called


@pytest.mark.thorough
def test_a_repeated_call_leaves_the_random_generators_as_the_first_did(notebook: Notebook) -> None:
    def draw() -> tuple[float, ...]:
        return torch.rand(50).sum().item(), np.random.rand(), random.random()

    def train_and_draw() -> tuple[float, ...]:
        trainer = build("out", **EVALUATED)
        trainer.eval_dataset = type("Noisy", (list,), {"__getitem__": lambda *_: build_rows(sum(draw()))[0]})([0])
        solvent.train(trainer, **notebook.terms)
        return draw()

    assert train_and_draw() == train_and_draw()


@pytest.mark.thorough
def test_early_stopping_ends_a_repeated_call_at_the_same_part(notebook: Notebook, local_training: mock.Mock) -> None:
    for folder in ("first", "other"):
        solvent.train(trainer := build(folder, EarlyStoppingCallback(2), **BEST), **notebook.terms)
    assert_as_in_library(trainer, build("plain", EarlyStoppingCallback(2), **BEST))
    assert (len(notebook.tasks), list_kept_parts(notebook)) == (5, [1, 3, 5])
    assert not local_training.called


@pytest.mark.thorough
@pytest.mark.parametrize("event", ["on_evaluate", "on_step_end", "on_pre_optimizer_step"])
def test_a_new_hook_gets_deleted_weights_which_then_stay(event: str, notebook: Notebook) -> None:
    seen: list[float] = []
    reader = on(event, lambda step, model: step == 8 and seen.append(model.weight.item()))
    solvent.train(build("first", **BEST), **notebook.terms)
    solvent.train(trainer := build("other", reader, **BEST), **notebook.terms)
    assert_as_in_library(trainer, build("plain", reader, **BEST))
    ours, librarys = seen
    assert ours == pytest.approx(librarys)
    assert 4 in list_kept_parts(notebook)


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("change", "is_cut"), [({"best_part": 4}, True), ({"save_total_limit": 4}, False)], ids=["evaluation", "limit"]
)
def test_a_changed_script_gets_its_own_metrics_and_checkpoints(
    change: dict[str, Any], is_cut: bool, notebook: Notebook, monkeypatch: pytest.MonkeyPatch, local_training: mock.Mock
) -> None:
    monkeypatch.setattr(division, "_can_start_unsettled", lambda *_: is_cut)
    solvent.train(build("first", **BEST), **notebook.terms)
    solvent.train(trainer := build("other", **BEST | change), certify="model", **notebook.terms)
    assert_as_in_library(trainer, build("plain", **BEST | change))
    assert (len(notebook.tasks), local_training.call_count) == (PARTS, 3)


@pytest.mark.thorough
def test_other_rows_get_their_own_metrics_although_the_first_ones_agree(notebook: Notebook) -> None:
    def build_with(folder: str, target: float) -> Any:
        trainer = build(folder, **EVALUATED)
        trainer.eval_dataset = build_rows(target)
        return trainer

    solvent.train(first := build_with("first", 0.2), **notebook.terms)
    solvent.train(other := build_with("other", 2.2), **notebook.terms)
    assert describe(other)["losses"][2] == pytest.approx(describe(first)["losses"][2], rel=1e-3)
    assert_as_in_library(other, build_with("plain", 2.2))
    assert len(notebook.tasks) == 1


@pytest.mark.thorough
def test_a_changed_metric_is_computed_although_its_first_value_agrees(notebook: Notebook) -> None:
    def train(threshold: float) -> list[float]:
        trainer = build("out", **EVALUATED)
        model = trainer.model
        trainer.compute_metrics = lambda _: {"above": float(model.weight.item() > threshold)}
        solvent.train(trainer, **notebook.terms)
        return [entry["eval_above"] for entry in trainer.state.log_history if "eval_above" in entry]

    assert train(9.0) == [0] * PARTS
    assert train(1.5) == [0, 0, 1, 1, 1, 1]
    assert len(notebook.tasks) == 1


@pytest.mark.thorough
def test_undoing_a_changed_evaluation_avoids_the_local_training(notebook: Notebook, local_training: mock.Mock) -> None:
    solvent.train(build("out", **BEST), **notebook.terms)
    for best_part in (4, 5):
        with (
            mock.patch.object(checkpoints, "StepExecutor", side_effect=KeyboardInterrupt),
            pytest.raises(KeyboardInterrupt),
        ):
            solvent.train(build("out", best_part=best_part, **BEST), **notebook.terms)
    solvent.train(trainer := build("out", **BEST), **notebook.terms)
    assert_as_in_library(trainer, build("plain", **BEST))
    assert not local_training.called


@pytest.mark.thorough
def test_evaluating_before_a_repeated_call_changes_nothing(notebook: Notebook, local_training: mock.Mock) -> None:
    solvent.train(build("out", **BEST), **notebook.terms)
    trainer = build("out", **BEST)
    trainer.evaluate()  # from now on it also reports the time that preparing the model took
    solvent.train(trainer, **notebook.terms)
    assert not local_training.called


@pytest.mark.thorough
def test_a_deleted_state_of_a_tolerant_task_is_not_made_up(notebook: Notebook) -> None:
    terms = notebook.terms | {"request": Request(price_limit=10, mode="tolerant")}
    solvent.train(build("first", **BEST), **terms)
    with pytest.raises(NoResult, match="tolerant task cannot be computed again"):
        solvent.train(build("other", best_part=4, **BEST), **terms)
    solvent.train(trainer := build("first", **BEST), **terms)
    assert_as_in_library(trainer, build("plain", **BEST))


@pytest.mark.thorough
def test_a_call_never_ends_with_a_best_checkpoint_that_it_has_skipped(notebook: Notebook) -> None:
    def build_stopping(folder: str) -> Any:
        def stop(step: int, _: Any) -> None:
            trainer.control.should_training_stop = step == 4

        trainer = build(folder, on("on_epoch_end", stop), **BEST)
        trainer.train_dataset = build_rows(9.0, 16)
        return trainer

    complete = build("first", **BEST)
    complete.train_dataset = build_rows(9.0, 16)
    solvent.train(complete, **notebook.terms)
    with pytest.raises(NoResult, match="checkpoint-4 among its best checkpoints"):
        solvent.train(build_stopping("other"), **notebook.terms)
    solvent.train(trainer := build_stopping("other"), **notebook.terms)
    assert_as_in_library(trainer, build_stopping("plain"))
    assert len(notebook.tasks) == PARTS


@pytest.mark.thorough
def test_a_copy_of_a_deleted_checkpoint_starts_another_training_once(notebook: Notebook) -> None:
    copying = on("on_save", lambda step, _: step == 8 and shutil.copytree("first/checkpoint-8", "copy"))
    solvent.train(build("first", copying, **BEST), **notebook.terms)
    for _ in range(2):
        solvent.train(trainer := build("other", max_steps=9), resume_from_checkpoint="copy", **notebook.terms)
    assert trainer.model.weight.item() == pytest.approx(1.9, abs=1e-3)
    assert len(notebook.tasks) == PARTS + 1


@pytest.mark.thorough
def test_a_run_without_records_is_pruned_when_it_is_repeated(notebook: Notebook, local_training: mock.Mock) -> None:
    with mock.patch.multiple(KeptStates, prune=mock.DEFAULT, _save=mock.DEFAULT):  # as in 0.6.0
        solvent.train(build("out", **BEST), **notebook.terms)
    assert len(list_kept_parts(notebook)) == PARTS
    solvent.train(build("out", **BEST), **notebook.terms)
    assert list_kept_parts(notebook) == [1, 3, 6]
    assert not local_training.called


@pytest.mark.thorough(except_cases=["limited"])
@pytest.mark.parametrize(
    ("settings", "parts", "gigabytes"),
    [
        pytest.param(EVALUATED, " in 6 parts", [14, 8, 6, 20], id="limited"),
        pytest.param({"save_total_limit": None}, "", [24, 12, 12, 20], id="unlimited"),
    ],
)
def test_large_states_are_announced_before_paying_and_not_piled_up_in_one_task(
    settings: dict[str, Any],
    parts: str,
    gigabytes: list[int],
    notebook: Notebook,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    for module in (disk_space, division):
        monkeypatch.setattr(module, "measure_run", lambda _: mock.Mock(result=2 * 10**9))
    usage = shutil.disk_usage(".")._replace(free=20 * 10**9)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: usage)
    monkeypatch.setattr("builtins.input", lambda _: "no")
    with pytest.raises(BudgetExceeded, match="nothing was submitted"):
        solvent.train(build("out", **settings), **notebook.terms | {"budget": None})
    output = capsys.readouterr().out
    assert f"on recorded batches{parts} cost at most" in output
    assert [float(size) for size in re.findall(r"([\d.]+) GB", output)] == gigabytes
    assert ("Free some space" in output) == (gigabytes[0] > 20)


class LitSlope(lightning.LightningModule):  # type: ignore[misc]
    def __init__(self) -> None:
        super().__init__()
        self.slope = Slope()

    def training_step(self, batch: dict[str, Tensor]) -> Any:
        return self.slope(**batch)["loss"]

    def validation_step(self, batch: dict[str, Tensor]) -> None:
        self.log("error", self.slope(**batch)["loss"], prog_bar=True)

    def configure_optimizers(self) -> Any:
        return torch.optim.Adam(self.parameters(), lr=0.1)


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("saving", "kept"),
    [({"save_last": True}, [1, 3, 5]), ({"filename": "best", "save_top_k": 2}, [1, 3, 4, 5])],
    ids=["last", "one-name"],
)
def test_lightning_keeps_and_repeats_alike(
    saving: dict[str, Any], kept: list[int], notebook: Notebook, local_training: mock.Mock
) -> None:
    def fit(folder: str, train: Callable[..., Any]) -> Any:
        torch.manual_seed(0)  # an unseeded call is not repeated within one process
        callbacks = [ModelCheckpoint(folder, monitor="error", **saving), EarlyStopping("error", patience=2)]
        trainer = lightning.Trainer(max_epochs=PARTS, callbacks=callbacks, accelerator="cpu")
        loaders: list[Any] = [DataLoader(build_rows(target)) for target in (9.0, 1.65)]  # type: ignore[arg-type]
        with mock.patch.object(type(trainer.logger), "log_metrics") as log:
            train(trainer, module := LitSlope(), *loaders)
        logged = [call.kwargs for call in log.call_args_list if "error" in call.kwargs.get("metrics", ())]
        assert len(logged) == 5
        saved = {path.name: torch.load(path)["state_dict"] for path in Path(folder).glob("*.ckpt")}
        return module.state_dict(), logged, saved

    expected = fit("plain", lightning.Trainer.fit)
    for folder in ("first", "other"):
        ours = fit(folder, lambda *objects: solvent.train(*objects, **notebook.terms))
        torch.testing.assert_close(ours, expected, rtol=1e-3, atol=1e-5)
        assert (len(notebook.tasks), list_kept_parts(notebook)) == (5, kept)
    assert not local_training.called

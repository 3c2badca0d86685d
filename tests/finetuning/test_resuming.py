"""`solvent.train` with the keywords of ``trainer.train`` and ``fit``, compared with the libraries' own resumed runs."""

from __future__ import annotations

import shutil
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest import mock

import lightning
import pytest
import torch
import trl
from datasets import Dataset
from lightning.pytorch.callbacks import ModelCheckpoint
from peft import LoraConfig
from sentence_transformers import SentenceTransformer, SentenceTransformerTrainer, SentenceTransformerTrainingArguments
from sentence_transformers.sentence_transformer.losses import MultipleNegativesRankingLoss
from transformers import Trainer, TrainerCallback

import solvent
from solvent.ml.backend.objects.digests import digest_weights
from solvent.ml.backend.objects.optimizer_state import digest_optimizer_state
from solvent.ml.capture.frontends.trainers import find_loop
from solvent.ml.capture.frontends.trainers.loop import UnsupportedTrainer
from solvent.ml.submitter.accounting.journal import list_runs
from solvent.ml.submitter.accounting.task_names import read_note, write_note
from solvent.ml.submitter.errors import BudgetExceeded, InvalidRequest
from solvent.ml.submitter.train_call import call
from solvent.ml.training import compiler_version
from tests.finetuning import tiny
from tests.finetuning.trainers_in_parts import (
    THREE_AN_EPOCH,
    Data,
    Lit,
    Net,
    Reporter,
    build_lightning,
    make,
    read_result,
)
from tests.support.notebook import Notebook

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings", "elsewhere")]
SMALL: dict[str, Any] = {
    "use_cpu": True,
    "per_device_train_batch_size": 4,
    "num_train_epochs": 2,
    "save_steps": 2,
    "learning_rate": 1e-3,
    "adam_epsilon": 1e-4,  # or Adam makes rounding errors as large as updates
}


def test_a_refusal_of_the_price_leaves_the_model_without_the_checkpoints_weights(
    notebook: Notebook, tmp_path: Path
) -> None:
    make(tmp_path, **THREE_AN_EPOCH | {"max_steps": 2}).train()
    trainer = make(tmp_path, **THREE_AN_EPOCH)
    with pytest.raises(BudgetExceeded):
        solvent.train(trainer, resume_from_checkpoint=True, **notebook.terms | {"budget": 1e-9})
    torch.testing.assert_close(trainer.model.state_dict(), Net().state_dict(), rtol=0, atol=0)


@pytest.mark.thorough
def test_a_changed_script_does_not_continue_the_run_of_its_checkpoint(notebook: Notebook, tmp_path: Path) -> None:
    terms = notebook.terms | {"compare": False}
    with pytest.raises(KeyboardInterrupt):
        solvent.train(make(tmp_path, Reporter(interrupts=3), **THREE_AN_EPOCH), **terms)
    changed = make(tmp_path / "changed", max_grad_norm=0.1, **THREE_AN_EPOCH)
    with pytest.raises(BudgetExceeded, match="train for fewer updates"):  # only a new run is priced
        solvent.train(changed, resume_from_checkpoint=tmp_path / "checkpoint-2", **terms | {"budget": 1e-9})


def test_a_checkpoint_with_the_digests_that_0_4_0_stored_continues_its_run_once_confirmed(
    notebook: Notebook, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    remember_result = call.remember_result

    def remember_as_released(task_id: bytes, model: Any, *digests: Any) -> None:
        remember_result(task_id, model, *digests)
        write_note(task_id, replace(read_note(task_id), model=digest_weights(model)))

    trainer = make(tmp_path, Reporter(interrupts=3), **THREE_AN_EPOCH)
    with monkeypatch.context() as release:
        release.setattr(
            "solvent.ml.backend.call.digest_optimizer_roots", lambda state, _: digest_optimizer_state(state)
        )
        release.setattr(compiler_version, "CURRENT", 1)
        release.setattr(call, "remember_result", remember_as_released)
        with pytest.raises(KeyboardInterrupt):
            solvent.train(trainer, **notebook.terms)

    first_task = f"0x{next(iter(notebook.tasks)).hex()}"
    with pytest.raises(InvalidRequest, match=f"name='{first_task}' continues"):
        solvent.train(trainer, resume_from_checkpoint=tmp_path / "checkpoint-2", **notebook.terms)
    solvent.train(trainer, resume_from_checkpoint=tmp_path / "checkpoint-2", name=first_task, **notebook.terms)
    assert (len(notebook.tasks), len(list_runs())) == (3, 1)


def test_lightning_resumes_the_last_checkpoint_as_it_does_locally(notebook: Notebook, tmp_path: Path) -> None:
    build_lightning(tmp_path / "plain", 1).fit(Lit(), Data(shuffle=False))
    shutil.copytree(tmp_path / "plain", tmp_path / "ours")
    (plain := build_lightning(tmp_path / "plain", 2)).fit(Lit(), Data(shuffle=False), ckpt_path="last")
    trainer = build_lightning(tmp_path / "ours", 2)
    solvent.train(trainer, model=Lit(), datamodule=Data(shuffle=False), ckpt_path="last", **notebook.terms)
    torch.testing.assert_close(read_result(trainer), read_result(plain), rtol=1e-3, atol=1e-5)
    assert [spec.steps for spec in notebook.tasks.values()] == [2]


def test_lightning_saves_no_checkpoint_with_the_weights_of_a_later_update(tmp_path: Path) -> None:
    def list_saved(folder: Path, epochs: int, **options: Any) -> list[int]:
        steps: list[int] = []
        saving = ModelCheckpoint(folder, **options)
        trainer = lightning.Trainer(max_epochs=epochs, logger=False, enable_progress_bar=False, callbacks=[saving])
        with mock.patch.object(lightning.Trainer, "save_checkpoint", lambda own, *_: steps.append(own.global_step)):
            tiny.train_locally(trainer, Lit(), Data(shuffle=False).train_dataloader())
        return steps

    assert list_saved(tmp_path / "latest", 2) == [4]
    assert list_saved(tmp_path / "rare", 5, every_n_epochs=2) == [8]


def test_a_finished_script_pays_nothing_if_it_ended_in_the_middle_of_an_epoch(
    notebook: Notebook, tmp_path: Path
) -> None:
    options = {"per_device_train_batch_size": 2, "max_steps": 3}
    make(tmp_path, **options).train()
    trainer = make(tmp_path, **options)
    assert solvent.train(trainer, resume_from_checkpoint=True, **notebook.terms).global_step == 3
    (plain := make(tmp_path, **options)).train(resume_from_checkpoint=True)
    torch.testing.assert_close(trainer.model.state_dict(), plain.model.state_dict(), rtol=0, atol=0)
    assert not notebook.tasks


def build_adapter(folder: Path) -> Any:
    arguments = trl.SFTConfig(str(folder), bf16=False, **SMALL)
    chats = Dataset.from_list(tiny.list_rows("chats", 12))
    model = tiny.build_llama()
    lora = LoraConfig(task_type="CAUSAL_LM")
    return trl.SFTTrainer(model, arguments, None, chats, processing_class=tiny.build_tokenizer(), peft_config=lora)


def build_embedder(folder: Path) -> Any:
    tiny.build_bert("BertModel", hidden_dropout_prob=0.0, attention_probs_dropout_prob=0.0).save_pretrained("base")
    tiny.build_tokenizer().save_pretrained("base")
    model = SentenceTransformer("base")
    arguments = SentenceTransformerTrainingArguments(str(folder), **SMALL)
    pairs = Dataset.from_list(tiny.list_rows("pairs", 12))
    return SentenceTransformerTrainer(model, arguments, pairs, loss=MultipleNegativesRankingLoss(model))


@pytest.mark.slow
@pytest.mark.parametrize("build", [build_adapter, build_embedder])
def test_subclasses_that_load_their_own_way_resume_locally_made_and_own_checkpoints(
    build: Any, notebook: Notebook, tmp_path: Path
) -> None:
    build(tmp_path / "first").train()
    checkpoint = str(tmp_path / "first" / "checkpoint-2")
    (plain := build(tmp_path / "plain")).train(checkpoint)
    for resumed in (checkpoint, str(tmp_path / "ours" / "checkpoint-4")):
        trainer = build(tmp_path / "ours")
        solvent.train(trainer, resume_from_checkpoint=resumed, **notebook.terms)
        torch.testing.assert_close(trainer.model.state_dict(), plain.model.state_dict(), rtol=0, atol=1e-5)
        assert len(notebook.tasks) == 1


def test_loaders_are_taken_by_name(tmp_path: Path) -> None:
    data = Data(shuffle=False)
    keywords = {"val_dataloaders": data.val_dataloader(), "train_dataloaders": data.train_dataloader()}
    loop = find_loop(build_lightning(tmp_path, 2), Lit(), keywords=keywords | {"ckpt_path": None})
    assert (loop.find_checkpoint(), loop.record().steps, loop.stops) == (None, 4, (2, 4))
    with pytest.raises(UnsupportedTrainer, match="`train_dataloaders` is given both by position and by name"):
        find_loop(build_lightning(tmp_path, 2), Lit(), data.train_dataloader(), keywords=keywords)


def test_keywords_are_those_of_the_trainers_own_method(tmp_path: Path) -> None:
    class Wrapping(Trainer):
        def train(self, *args: Any, note: str = "", **kwargs: Any) -> Any:
            assert note == "passed on"
            return super().train(*args, **kwargs)

    base = make(tmp_path, TrainerCallback())
    trainer = Wrapping(base.model, base.args, train_dataset=base.train_dataset)
    loop = find_loop(trainer, keywords={"note": "passed on", "trial": None, "resume_from_checkpoint": False})
    assert (loop.find_checkpoint(), loop.record().steps) == (None, 6)
    with pytest.raises(InvalidRequest, match=r"no argument `ckpt_path`.* Wrapping\.train note, resume_from_checkpoint"):
        solvent.train(trainer, ckpt_path="last")

"""Vision-language models end in the library's own weights, or are refused with the setting of their processor."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import torch
from datasets import Dataset
from peft import LoraConfig
from transformers import Trainer, TrainingArguments
from trl import SFTConfig, SFTTrainer

import solvent
from solvent.ml.capture.evaluation.config import split_trainer
from solvent.ml.capture.evaluation.images import scoring_images
from solvent.ml.capture.frontends.trainers import find_loop
from solvent.ml.capture.frontends.trainers.errors import UnsupportedTrainer
from solvent.ml.samples.sample_fields import build_fields
from solvent.ml.submitter.tasks import task_files
from solvent.runtime.errors import SolventError
from tests.finetuning import tiny, tiny_vision
from tests.finetuning.model_folders import capture_here
from tests.finetuning.tiny_vision import list_chats
from tests.solvent.certificates.verifying import verify
from tests.support.evaluations import evaluate_locally
from tests.support.notebook import Notebook

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings", "elsewhere")]
MODELS: dict[str, Callable[[], tuple[Any, Any]]] = {
    "llava": tiny_vision.build_llava,
    "llava_next": tiny_vision.build_llava_next,
    "gemma": tiny_vision.build_gemma,
    "idefics": partial(tiny_vision.build_smolvlm, "Idefics3"),
    "smolvlm": tiny_vision.build_smolvlm,
    "qwen": tiny_vision.build_qwen,
    "windowed_qwen": tiny_vision.build_windowed_qwen,
}
ARGUMENTS: dict[str, Any] = {
    "per_device_train_batch_size": 3,
    "gradient_accumulation_steps": 2,
    "num_train_epochs": 1,
    "learning_rate": 1e-2,
    "adam_epsilon": 1e-4,  # or Adam would turn the rounding errors of a zero gradient into whole steps
    "remove_unused_columns": False,
    "use_cpu": True,
    "save_strategy": "no",
    "disable_tqdm": True,
}
CHATS = 11
"""Four batches, of which the last is short."""


def build_trainer(name: str, chats: list[Any], **processing: Any) -> Any:
    """Train all weights, with a collator that calls the processor."""
    model, processor = MODELS[name]()

    def collate(rows: list[Any]) -> Any:
        texts = [processor.apply_chat_template(row["messages"]) for row in rows]
        images = [row["images"] for row in rows]
        batch = processor(text=texts, images=images, padding=True, return_tensors="pt", **processing)
        is_ignored = (batch["attention_mask"] == 0) | (batch["input_ids"] == tiny_vision.IMAGE_TOKEN)
        batch["labels"] = batch["input_ids"].masked_fill(is_ignored, -100)
        return batch

    return Trainer(model, TrainingArguments("out", **ARGUMENTS), collate, chats)


def build_sft_trainer(name: str, chats: list[Any]) -> Any:
    """Train a LoRA, as in TRL's guide to vision-language models."""
    model, processor = MODELS[name]()
    trainer = SFTTrainer(
        model,
        SFTConfig("out", max_length=None, bf16=False, **ARGUMENTS),
        train_dataset=Dataset.from_list(chats),
        processing_class=processor,
        peft_config=LoraConfig(task_type="CAUSAL_LM", target_modules="all-linear"),
    )
    tiny.as_pretrained(trainer.model)
    return trainer


def assert_ends_in_the_librarys_weights(build: Callable[[], Any], train: Callable[[Any], Any]) -> None:
    theirs = build()
    start = torch.nn.utils.parameters_to_vector(theirs.model.parameters()).detach()
    expected = theirs.train()
    ours = build()
    assert train(ours).training_loss == pytest.approx(expected.training_loss, rel=1e-5)
    wanted, found = (torch.nn.utils.parameters_to_vector(side.model.parameters()).detach() for side in (theirs, ours))
    assert (found - wanted).norm() < 1e-3 * (wanted - start).norm()


@pytest.mark.thorough(except_cases=["qwen"])
@pytest.mark.parametrize("name", ["llava", "gemma", "smolvlm", "qwen"])
def test_a_lora_of_sft_ends_in_the_librarys_weights_and_verifies(name: str, notebook: Notebook, tmp_path: Path) -> None:
    train = partial(solvent.train, certify=tmp_path / "model", **notebook.terms)
    assert_ends_in_the_librarys_weights(lambda: build_sft_trainer(name, list_chats(CHATS)), train)
    assert verify(notebook.site, tmp_path / "model")["verdict"] == "verified"


@pytest.mark.thorough
def test_a_task_file_confirms_the_training_of_qwen(
    notebook: Notebook, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(task_files, "run_capture", capture_here)
    file = tmp_path / "task.py"
    file.write_text(f"from {__name__} import *\ndef build(): return build_sft_trainer('qwen', list_chats(CHATS))")
    solvent.train(build_sft_trainer("qwen", list_chats(CHATS)), certify=tmp_path / "model", **notebook.terms)
    assert verify(notebook.site, tmp_path / "model", "--task", file, "--replay", "all")["verdict"] == "verified"


@pytest.mark.thorough
@pytest.mark.parametrize("name", MODELS)
def test_a_trainer_ends_in_the_librarys_weights(name: str) -> None:
    assert_ends_in_the_librarys_weights(lambda: build_trainer(name, list_chats(CHATS)), tiny.train_locally)


@pytest.mark.thorough
@pytest.mark.parametrize("name", ["gemma", "qwen"])
def test_rows_with_two_images_end_in_the_librarys_weights(name: str) -> None:
    assert_ends_in_the_librarys_weights(lambda: build_trainer(name, list_chats(CHATS, images=2)), tiny.train_locally)


@pytest.mark.thorough
def test_smolvlm_ends_in_the_librarys_weights_with_any_number_of_tiles() -> None:
    chats = list_chats(CHATS, [(8, 32), (32, 8), (32, 32), (8, 32)])
    assert_ends_in_the_librarys_weights(lambda: build_trainer("smolvlm", chats), tiny.train_locally)


PAN_AND_SCAN = {
    "do_pan_and_scan": True,
    "pan_and_scan_min_crop_size": 8,
    "pan_and_scan_max_num_crops": 4,
    "pan_and_scan_min_ratio_to_activate": 1.2,
}


@pytest.mark.parametrize(
    ("name", "processing", "message"),
    [
        ("qwen", {}, "depend on the data, because image_grid_thw is .* min_pixels and max_pixels"),
        ("llava_next", {}, "depend on the data, because image_sizes is .* resize all images"),
        ("gemma", PAN_AND_SCAN, "depend on the data, because a batch of 3 rows has .* do_pan_and_scan=False"),
    ],
    ids=["qwen", "llava_next", "gemma"],
)
def test_images_of_several_shapes_are_refused_with_the_processors_setting(
    name: str, processing: dict[str, Any], message: str
) -> None:
    chats = list_chats(CHATS, [(16, 16)] * (CHATS - 1) + [(16, 32)])
    loop = find_loop(build_trainer(name, chats, **processing))
    assert loop is not None
    with pytest.raises(UnsupportedTrainer, match=message):
        loop.record()


def test_a_late_batch_that_lacks_image_tokens_is_refused_as_the_library_would() -> None:
    trainer = build_trainer("llava", list_chats(CHATS))
    collate = trainer.data_collator

    def truncate_short_batch(rows: list[Any]) -> Any:
        batch = collate(rows)
        if len(rows) < 3:
            batch.update({name: batch[name][:, :16] for name in ("input_ids", "attention_mask", "labels")})
        return batch

    trainer.data_collator = truncate_short_batch
    loop = find_loop(trainer)
    assert loop is not None
    with pytest.raises(UnsupportedTrainer, match=r"image tokens for 2 images, but the first has 16 .*max_length=None"):
        loop.record()
    with pytest.raises(ValueError, match="Image features and image tokens do not match"):
        trainer.train()


@pytest.mark.thorough
@pytest.mark.parametrize("name", ["smolvlm", "idefics", "llava", "gemma"])
def test_a_score_has_the_librarys_loss(name: str) -> None:
    chats = list_chats(2) + list_chats(2, images=2 if name in ("smolvlm", "idefics") else 1)
    trainer = build_trainer(name, chats)
    model, loader, _ = split_trainer(trainer, chats)
    expected = model.eval()(**trainer.data_collator(chats)).loss.item()
    assert evaluate_locally(model, loader).metrics["loss"] == pytest.approx(expected, rel=1e-5)


@pytest.mark.thorough(except_cases=["qwen"])
@pytest.mark.parametrize("name", ["qwen", "windowed_qwen", "llava_next"])
def test_a_model_that_cannot_be_scored_is_refused_by_name(name: str) -> None:
    chats = list_chats(5)
    with pytest.raises(SolventError, match="Qwen-VL and LLaVA-NeXT do, can be trained but not scored"):
        evaluate_locally(*split_trainer(build_trainer(name, chats), chats)[:2])


def test_a_row_that_lacks_an_image_token_is_not_scored() -> None:
    chats = list_chats(3)
    trainer = build_trainer("smolvlm", chats)
    batch = {name: tensor.numpy() for name, tensor in trainer.data_collator(chats).items()}
    tokens = batch["input_ids"][2]
    tokens[(tokens == tiny_vision.IMAGE_TOKEN).argmax()] = tokens[0]
    data = build_fields(batch, of_torch=True)
    with pytest.raises(SolventError, match=r"row 2 has \d+ image tokens"), scoring_images(trainer.model, data):
        pass

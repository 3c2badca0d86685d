"""The encoders of Transformers and Sentence Transformers skip their padding, and what 0.4.0 trained stays valid."""

from __future__ import annotations

import runpy
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from unittest import mock

import numpy as np
import pytest
import torch
import transformers
from datasets import Dataset
from peft import LoraConfig, get_peft_model
from sentence_transformers import SentenceTransformer, SentenceTransformerTrainer, SentenceTransformerTrainingArguments
from sentence_transformers.sentence_transformer.losses import MultipleNegativesRankingLoss

import solvent
from solvent.ml.capture import compiler
from solvent.ml.capture.frontends.trainers import find_loop
from solvent.ml.capture.stages import passes as passes_stage
from solvent.ml.submitter import Request, Start
from solvent.ml.submitter.inputs import continued_format
from solvent.ml.submitter.tasks import task_files
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.local import run_locally
from tests.finetuning import tiny
from tests.finetuning.model_folders import capture_here
from tests.solvent.certificates.verifying import verify
from tests.support.notebook import Notebook
from tests.support.submitting import submit_task

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings", "elsewhere")]
SETTINGS: dict[str, Any] = {
    "output_dir": "out",
    "use_cpu": True,
    "per_device_train_batch_size": 4,
    "num_train_epochs": 1,
    "optim": "sgd",  # unlike Adam, it shows a gradient of the wrong size
    "learning_rate": 0.05,
    "save_strategy": "no",
    "disable_tqdm": True,
}
LENGTHS = [3, 4, 5, 20, 4, 6, 3, 5, 9, 3, 4, 7]
TASK = f"""
from transformers import AutoModelForSequenceClassification, AutoTokenizer, Trainer, TrainingArguments

def build():
    rows = [{{"input_ids": list(range(6, 6 + size)), "label": size % 2}} for size in {LENGTHS}]
    model = AutoModelForSequenceClassification.from_pretrained("bert")
    arguments = TrainingArguments(**{SETTINGS})
    return Trainer(model, arguments, train_dataset=rows, processing_class=AutoTokenizer.from_pretrained("bert"))
"""


def compile_compared(trainer: Any, folder: Path) -> Bundle:
    loop = find_loop(trainer)
    assert loop is not None
    bundle = compiler.compile_task(loop.record(), folder)
    assert bundle.compared_steps
    return bundle


def assert_unpadded(trainer: Any, folder: Path, gas_share: float = 0.8) -> Bundle:
    """The comparison with the trainer's own loop has confirmed the program, and the padded one ends alike."""
    bundle = compile_compared(trainer, folder)
    assert bundle.operations < gas_share * bundle.padded.operations
    _, state = run_locally(bundle, 0, 1, lambda *_: None)
    _, padded_state = run_locally(bundle.padded, 0, 1, lambda *_: None)
    for name, tensor in state.items():
        np.testing.assert_allclose(tensor, padded_state[name], atol=1e-6, err_msg=name)
    return bundle


def build_trainer(family: str, task: str, **options: Any) -> Any:
    sizes = tiny.SHAPE | {"hidden_dim": 64, "vocab_size": len(tiny.WORDS), "pad_token_id": 0}
    config = getattr(transformers, f"{family}Config")(**sizes, **options)
    model = tiny.as_pretrained(getattr(transformers, f"{family}For{task}")(config))
    tokenizer = tiny.build_tokenizer()
    rows: list[dict[str, Any]] = [{"input_ids": list(range(6, 6 + size))} for size in LENGTHS[:-1]]
    collator: Any = transformers.DataCollatorForLanguageModeling(tokenizer, mlm_probability=0.5)
    if task == "SequenceClassification":
        rows = [row | {"label": number % 2} for number, row in enumerate(rows)]
        collator = transformers.DataCollatorWithPadding(tokenizer)
    elif task == "TokenClassification":
        rows = [row | {"labels": [token % 2 for token in row["input_ids"]]} for row in rows]
        collator = transformers.DataCollatorForTokenClassification(tokenizer)
    return transformers.Trainer(model, transformers.TrainingArguments(**SETTINGS), collator, rows)


@pytest.mark.thorough(except_cases=["Bert-MaskedLM-eager"])
@pytest.mark.parametrize(
    ("family", "task", "attention"),
    [
        ("Bert", "MaskedLM", "eager"),
        ("DistilBert", "TokenClassification", "sdpa"),
        ("Roberta", "SequenceClassification", "sdpa"),
        ("Electra", "TokenClassification", "sdpa"),
        ("MPNet", "SequenceClassification", "eager"),
    ],
)
def test_encoders_skip_their_padding(tmp_path: Path, family: str, task: str, attention: str) -> None:
    assert_unpadded(build_trainer(family, task, attn_implementation=attention), tmp_path / "task")


@pytest.mark.thorough
def test_deberta_with_relative_positions_skips_some_of_its_padding(tmp_path: Path) -> None:
    as_version_3 = {"relative_attention": True, "position_buckets": 8, "pos_att_type": ["p2c", "c2p"]}
    trainer = build_trainer("DebertaV2", "SequenceClassification", pooler_hidden_size=64, **as_version_3)
    assert_unpadded(trainer, tmp_path / "task", gas_share=0.9)


@pytest.mark.thorough
def test_an_encoder_whose_padding_cannot_be_skipped_trains_with_it(tmp_path: Path) -> None:
    tokens = {"bos_token_id": 1, "eos_token_id": 2, "cls_token_id": 1, "sep_token_id": 2}
    bundle = compile_compared(build_trainer("ModernBert", "SequenceClassification", **tokens), tmp_path / "task")
    assert bundle.record.train == bundle.padded.record.train


@pytest.mark.thorough
def test_an_adapter_on_half_precision_weights_skips_padding_without_dropout(tmp_path: Path) -> None:
    trainer = build_trainer("Bert", "SequenceClassification", attention_probs_dropout_prob=0.0)
    model = get_peft_model(trainer.model.bfloat16(), LoraConfig(r=2, init_lora_weights=False))
    adapted = transformers.Trainer(model, trainer.args, trainer.data_collator, trainer.train_dataset)
    assert assert_unpadded(adapted, tmp_path / "task").halves


def save_bert(kind: str) -> None:
    tiny.build_bert(kind).save_pretrained("bert")
    tiny.build_tokenizer().save_pretrained("bert")


@pytest.mark.thorough
@pytest.mark.parametrize(("pooling", "pairs", "programs"), [("mean", 11, 2), ("cls", 12, 1)])
def test_both_texts_of_a_pair_skip_their_own_padding(tmp_path: Path, pooling: str, pairs: int, programs: int) -> None:
    save_bert("BertModel")
    model = SentenceTransformer("bert")
    model[1].pooling_mode = pooling
    texts = [" ".join(f"w{number + word}" for word in range(size)) for number, size in enumerate(LENGTHS)]
    rows = Dataset.from_dict({"anchor": texts, "positive": texts[::-1]}).select(range(pairs))
    arguments = SentenceTransformerTrainingArguments(**SETTINGS)
    trainer = SentenceTransformerTrainer(model, arguments, rows, loss=MultipleNegativesRankingLoss(model))
    bundle = assert_unpadded(trainer, tmp_path / "task")
    assert len(bundle.programs.programs) == programs
    train = bundle.programs.first
    matmuls = [node for node in train.program.nodes if node.op == "matmul"]
    assert matmuls
    assert all(train.values[node.inputs[0]].shape[0] != 4 * max(LENGTHS) for node in matmuls)


@contextmanager
def compiling_as_released() -> Iterator[None]:
    with mock.patch.object(passes_stage, "unpad_program", return_value=None):
        yield


@pytest.fixture
def task_file(monkeypatch: pytest.MonkeyPatch, elsewhere: None) -> Path:
    monkeypatch.setattr(task_files, "run_capture", capture_here)
    save_bert("BertForSequenceClassification")
    Path("task.py").write_text(TASK)
    return Path("task.py").resolve()


@pytest.mark.thorough
def test_a_script_that_paid_for_the_padded_program_pays_nothing_again(
    notebook: Notebook, task_file: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    build = runpy.run_path(str(task_file))["build"]
    first = build()
    with compiling_as_released():
        solvent.train(first, certify="padded", **notebook.terms)
    again = build()
    solvent.train(again, **notebook.terms)
    assert len(notebook.tasks) == 1
    assert "of the computation" not in capsys.readouterr().out
    torch.testing.assert_close(again.model.state_dict(), first.model.state_dict(), rtol=0, atol=0)

    solvent.train(build(), name="another", certify="unpadded", **notebook.terms)
    assert len({spec.program for spec in notebook.tasks.values()}) == 2
    assert "Padding is skipped except in attention" in capsys.readouterr().out
    for folder in ("padded", "unpadded"):
        report = verify(notebook.site, Path(folder), "--task", task_file)
        assert report["verdict"] == "verified"
        assert any("compiles to the certified program" in line for line in report["established"])


@pytest.mark.thorough
def test_a_schedule_that_began_with_the_padded_program_continues_with_it(
    notebook: Notebook, task_file: Path, tmp_path: Path
) -> None:
    with compiling_as_released():
        padded = task_files.capture(task_file, tmp_path / "padded")
    submit_task(notebook.me, padded, Request(price_limit=10, start=Start(until=1))).result()
    (first,) = notebook.tasks
    unpadded = task_files.capture(task_file, tmp_path / "unpadded")
    assert unpadded.record.train != padded.record.train
    with (
        mock.patch.object(continued_format, "compare_formats", return_value=["config.json"]),
        mock.patch.object(
            continued_format, "_read_library_versions", side_effect=[{"config.json": "1"}, {"config.json": "2"}]
        ),
    ):
        # It is the same training, and a newer library has written the files.
        assert not continued_format.list_outdated_files(notebook.me.client, unpadded, first)
    submit_task(notebook.me, unpadded, Request(price_limit=10, start=Start(continues=first))).result()
    began, resumed = notebook.tasks.values()
    assert (resumed.program, resumed.first_step) == (began.program, 1)

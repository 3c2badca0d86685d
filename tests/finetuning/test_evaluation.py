"""Certified scores of Hugging Face models equal the library's own, and its loader refuses false ones."""

from __future__ import annotations

import math
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

import numpy as np
import pytest
import torch
import transformers
from datasets import Dataset
from peft import LoraConfig, get_peft_model

import solvent
from solvent.certificates.scores import name_results, name_statement
from solvent.ml.backend.inputs.kept_bundles import kept_bundle
from solvent.ml.capture.evaluation.config import as_evaluated, describe_evaluation, split_trainer
from solvent.ml.capture.evaluation.programs import build_step, build_task_step
from solvent.ml.certificates.loading import CannotLoad, load_with_library
from solvent.ml.submitter import Hosting
from solvent.ml.submitter.errors import KnownDifference
from solvent.ml.submitter.evaluate_call import evaluator
from solvent.runtime.pallets import tasks
from solvent.runtime.vm.check import check_program
from tests.finetuning import tiny
from tests.scenarios.hub_tasks import list_uploaded
from tests.solvent.certificates.chains import SOLVER, VERIFIER
from tests.solvent.certificates.local_folders import read_verdict
from tests.solvent.certificates.verifying import verify
from tests.support.evaluations import copying_labels, evaluate_locally, terms_of
from tests.support.hub import REPOSITORY, running_hub
from tests.support.notebook import Notebook
from tests.support.verdicts import verify_accepting

pytestmark = pytest.mark.usefixtures("library_warnings", "elsewhere")
OPTIONS = {"use_cpu": True, "save_strategy": "no", "disable_tqdm": True, "report_to": [], "output_dir": "out"}


def make_reviews(count: int) -> Any:
    """Tokenized texts of several lengths. Every fourth label is wrong, so that no model scores 1."""
    tokenizer = tiny.build_tokenizer()
    rows = [row | {"label": row["label"] ^ (at % 4 == 0)} for at, row in enumerate(tiny.list_rows("reviews", count))]
    return Dataset.from_list([row | dict(tokenizer(row["text"])) for row in rows])


def make_trainer(model: Any, rows: Any, **options: Any) -> Any:
    arguments = transformers.TrainingArguments(**OPTIONS, max_steps=6, learning_rate=0.003)
    return transformers.Trainer(
        model, arguments, train_dataset=rows, eval_dataset=rows, processing_class=tiny.build_tokenizer(), **options
    )


def compute_accuracy(prediction: Any) -> dict[str, float]:
    return {"accuracy": float((prediction.predictions.argmax(-1) == prediction.label_ids).mean())}


def test_a_fine_tuned_classifier_has_the_trainers_accuracy_and_its_loader_refuses_false_scores(
    notebook: Notebook, tmp_path: Path
) -> None:
    rows = make_reviews(45)
    rows.save_to_disk("rows")
    trainer = make_trainer(tiny.build_bert(), rows, compute_metrics=compute_accuracy)
    solvent.train(trainer, certify="model", **notebook.terms)
    evaluation = solvent.evaluate(trainer, certify="model", **terms_of(notebook))

    own = trainer.evaluate()
    (score,) = verify_accepting("model", notebook.site.genesis).scores
    assert score.metrics["accuracy"] == own["eval_accuracy"] < 1
    assert score.metrics["loss"] == pytest.approx(own["eval_loss"], abs=1e-5)
    assert score.task.spec.base in notebook.tasks
    spot_check = ("--data", "rows", "--spot-check", 45)
    document = verify(notebook.site, Path("model"), *spot_check)
    assert document["ok"]
    assert "that its library loads from this folder" in " ".join(document["established"])

    with copying_labels():
        solvent.evaluate(trainer, certify="copied", **terms_of(notebook))
    assert "differs from PyTorch" in verify(notebook.site, Path("copied"), *spot_check)["error"]
    changed = rows.remove_columns("label").add_column("label", evaluation.rows["predicted"].tolist())
    assert solvent.evaluate(trainer, changed, certify="changed", **terms_of(notebook)).metrics["accuracy"] == 1
    assert "Other rows than yours" in verify(notebook.site, Path("changed"), *spot_check)["error"]


@pytest.mark.thorough
def test_a_local_adapter_has_the_networks_score_and_a_spot_check_does_not_confirm_it(notebook: Notebook) -> None:
    tiny.build_llama().bfloat16().save_pretrained("base")
    rows = make_reviews(9).remove_columns("label")
    rows.save_to_disk("rows")
    base = transformers.AutoModelForCausalLM.from_pretrained("base", dtype=torch.bfloat16)
    collator = transformers.DataCollatorForLanguageModeling(tiny.build_tokenizer(), mlm=False)
    trainer = make_trainer(get_peft_model(base, LoraConfig(task_type="CAUSAL_LM")), rows, data_collator=collator)
    solvent.train(trainer, local=True)
    local = solvent.evaluate(trainer, local=True, certify="model", include_data=True)
    settled = solvent.evaluate(trainer, certify="model", include_data=True, **terms_of(notebook))
    assert all(local.rows[name].tobytes() == column.tobytes() for name, column in settled.rows.items())

    verdict = read_verdict(Path("model"), "--replay", "all", "--base", "base")
    assert verdict["verdict"] == "verified", verdict["unconfirmed"]
    assert verdict["replayed"] > 1
    checked = read_verdict(Path("model"), "--data", "rows", "--spot-check", 9)
    (claim,) = (claim for claim in checked["claims"] if claim["subject"] == name_statement(local.task, is_local=True))
    assert "only a replay can confirm it" in claim["unconfirmed"][0]


@pytest.mark.thorough
def test_a_language_model_has_the_same_bits_in_any_batch_and_the_librarys_loss() -> None:
    model = tiny.build_llama()
    rows = make_reviews(19).remove_columns("label")
    first, *others = (evaluate_locally(model, rows, batch_size=size) for size in (1, 4, 9))
    for other in others:
        assert all(other.rows[name].tobytes() == first.rows[name].tobytes() for name in first.rows)
    texts = [torch.tensor([tokens]) for tokens in rows["input_ids"]]
    losses = [model(text, labels=text).loss.item() * (text.numel() - 1) for text in texts]
    np.testing.assert_allclose(first.rows["log_likelihood"], -np.array(losses), 1e-5)
    assert first.metrics["perplexity"] == pytest.approx(math.exp(sum(losses) / first.rows["tokens"].sum()), 1e-5)

    collator = transformers.DataCollatorForLanguageModeling(tiny.build_tokenizer(), mlm=False)
    _, loader, _ = split_trainer(make_trainer(model, rows, data_collator=collator))
    assert evaluate_locally(model, loader).metrics == first.metrics


MODEL_FILE = """
from datasets import load_from_disk
from transformers import AutoModelForCausalLM

DATA = load_from_disk("rows")

def build():
    return AutoModelForCausalLM.from_pretrained("llama")
"""


@pytest.mark.thorough
def test_a_false_configuration_fails_without_the_evaluation_that_fixed_it(notebook: Notebook) -> None:
    tiny.build_llama().save_pretrained("llama")
    rows = make_reviews(4).remove_columns("label")
    rows.save_to_disk("rows")
    Path("task.py").write_text(MODEL_FILE)
    model = transformers.AutoModelForCausalLM.from_pretrained("llama")
    other = transformers.AutoModelForCausalLM.from_pretrained("llama", hidden_act="relu")
    first = name_statement(solvent.evaluate(other, rows, certify="model", **terms_of(notebook)).task)
    solvent.evaluate(model, rows, certify="model", **terms_of(notebook))
    for name in (first, name_results(first), "README.md"):
        Path("model", name).unlink()
    assert "hidden_act" in verify(notebook.site, Path("model"), "--task", "task.py")["error"]

    # A class of another model type would be checked in place of the model that users load.
    verified = verify_accepting("model", notebook.site.genesis)
    assert type(load_with_library(verified)) is type(model)
    configuration = Path("model/config.json")
    configuration.write_text(configuration.read_text().replace("LlamaForCausalLM", "MistralForCausalLM"))
    with pytest.raises(CannotLoad, match="not of its model type"):
        load_with_library(verified)


ADAPTER_FILE = """
import torch
from datasets import load_from_disk
from peft import PeftModel
from transformers import AutoModelForCausalLM

DATA = load_from_disk("rows")

def build():
    return PeftModel.from_pretrained(AutoModelForCausalLM.from_pretrained("llama"), "adapter")
"""


@pytest.mark.thorough
def test_an_adapter_on_a_half_precision_base_is_scored_and_another_base_is_noticed(notebook: Notebook) -> None:
    tiny.build_llama().bfloat16().save_pretrained("llama")
    settings = LoraConfig(r=2, task_type="CAUSAL_LM", init_lora_weights=False)
    model = get_peft_model(transformers.AutoModelForCausalLM.from_pretrained("llama"), settings)
    model.save_pretrained("adapter")
    rows = make_reviews(9).remove_columns("label")
    rows.save_to_disk("rows")
    Path("task.py").write_text(ADAPTER_FILE)
    solvent.evaluate(model, rows, certify="model", **terms_of(notebook))

    assert any(name.endswith(":bf16") for name in verify_accepting("model", notebook.site.genesis).weights.omitted)
    checks = [("--task", "task.py"), ("--data", "rows", "--spot-check", 9)]
    documents = [verify(notebook.site, Path("model"), *check) for check in checks]
    assert [document.get("error") for document in documents] == [None, None]

    other = tiny.build_llama()
    other.lm_head.weight.data *= 2
    other.bfloat16().save_pretrained("llama")
    documents = [verify(notebook.site, Path("model"), *check) for check in checks]
    assert [document["verdict"] for document in documents] == ["unconfirmed", "unconfirmed"]
    assert "lm_head.weight" in documents[0]["error"]


@pytest.mark.thorough
def test_workers_fetch_a_hub_model_by_reference(notebook: Notebook, tmp_path: Path, monkeypatch: Any) -> None:
    tiny.build_llama().bfloat16().save_pretrained("saved")
    with running_hub(tmp_path / "hub", monkeypatch) as hub:
        hub.publish({path.name: path.read_bytes() for path in Path("saved").iterdir()})
        market = notebook.site.market
        market.reach = hub.reach
        market.solver(SOLVER)
        market.verifier(VERIFIER)
        model = transformers.AutoModelForCausalLM.from_pretrained(REPOSITORY, local_files_only=True)
        request = replace(notebook.terms["request"], hosting=Hosting(reach=hub.reach))
        evaluate = partial(solvent.evaluate, model, make_reviews(4), **terms_of(notebook) | {"request": request})
        with (
            mock.patch.object(evaluator, "follow_evaluation", side_effect=KeyboardInterrupt),
            pytest.raises(KeyboardInterrupt),
        ):
            evaluate()
        (task_id,) = notebook.tasks
        assert all("rotary" in name for name in list_uploaded(market, kept_bundle(task_id)))
        assert evaluate().task == task_id
    assert REPOSITORY in notebook.client.read(tasks.OPTIONS, task_id).base_url
    assert next(model.parameters()).dtype == torch.bfloat16


def build_t5() -> Any:
    sizes = {"d_model": 16, "d_kv": 8, "d_ff": 16, "num_layers": 1, "num_heads": 2, "decoder_start_token_id": 0}
    return transformers.T5ForConditionalGeneration(transformers.T5Config(vocab_size=len(tiny.WORDS), **sizes))


@pytest.mark.thorough(except_cases=["regression"])
@pytest.mark.parametrize(
    ("build", "make_labels", "collator"),
    [
        (partial(tiny.build_bert, num_labels=1), lambda tokens: len(tokens) / 4, "DataCollatorWithPadding"),
        (
            partial(tiny.build_bert, "BertForTokenClassification"),
            lambda tokens: [token % 2 for token in tokens],
            "DataCollatorForTokenClassification",
        ),
        (build_t5, lambda tokens: tokens[1:], "DataCollatorForSeq2Seq"),
    ],
    ids=["regression", "tagging", "translation"],
)
def test_other_heads_have_the_trainers_loss(build: Any, make_labels: Any, collator: str) -> None:
    rows = [
        {"input_ids": tokens, "attention_mask": [1] * len(tokens), "labels": make_labels(tokens)}
        for tokens in make_reviews(8)["input_ids"]
    ]
    trainer = make_trainer(build(), rows, data_collator=getattr(transformers, collator)(tiny.build_tokenizer()))
    model, loader, _ = split_trainer(trainer)
    metrics = evaluate_locally(model, loader).metrics
    assert metrics.get("loss", metrics.get("mse")) == pytest.approx(trainer.evaluate()["eval_loss"], 1e-5)


@pytest.mark.thorough
def test_an_encoder_skips_padding_and_keeps_its_bits() -> None:
    model = tiny.build_bert()
    rows = make_reviews(45)
    config = describe_evaluation(model, rows, batch_size=16)
    with as_evaluated(model):
        assert check_program(build_task_step(config)).gas < 0.9 * check_program(build_step(config, 45, 16)).gas
    first, *others = (evaluate_locally(model, rows, batch_size=size) for size in (1, 16, 22))
    for other in others:
        assert all(other.rows[name].tobytes() == first.rows[name].tobytes() for name in first.rows)


def test_a_trainer_that_predicts_otherwise_than_its_model_on_single_rows_is_refused() -> None:
    class Adjusting(transformers.Trainer):
        def prediction_step(self, *arguments: Any, **options: Any) -> Any:
            loss, logits, labels = super().prediction_step(*arguments, **options)
            return loss, logits + torch.tensor([0.0, 1.0]), labels

    rows = make_reviews(12)
    plain = make_trainer(tiny.build_bert(), rows)
    with pytest.raises(KnownDifference, match=r'prediction_step is not called.*accept="step"'):
        solvent.evaluate(Adjusting(plain.model, plain.args, plain.data_collator, eval_dataset=rows), local=True)

    assert not describe_evaluation(*split_trainer(plain)[:2]).doubt
    on_the_left = tiny.build_tokenizer()
    on_the_left.padding_side = "left"
    plain.data_collator = transformers.DataCollatorWithPadding(on_the_left)
    assert "pad on the left" in describe_evaluation(*split_trainer(plain)[:2]).doubt

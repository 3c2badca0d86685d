"""A trainer's certified folder has its tokenizer, and gives the trained model's outputs for raw text."""

from __future__ import annotations

import json
import warnings
from collections.abc import Callable
from dataclasses import replace
from functools import partial, wraps
from pathlib import Path
from typing import Any
from unittest import mock

import lightning
import pytest
import torch
import transformers
from datasets import Dataset
from huggingface_hub import ModelCard
from peft import AutoPeftModelForCausalLM, LoraConfig, PeftModel, get_peft_model
from safetensors.torch import load_file, save_file
from sentence_transformers import (
    CrossEncoder,
    MultiVectorEncoder,
    SentenceTransformer,
    SentenceTransformerTrainer,
    SentenceTransformerTrainingArguments,
    SparseEncoder,
)
from sentence_transformers.sentence_transformer.losses import MultipleNegativesRankingLoss
from sentence_transformers.sentence_transformer.modules import Dense, Normalize, Pooling, Router, Transformer
from torch.utils.data import DataLoader
from transformers import AutoModelForCausalLM, AutoModelForSequenceClassification, AutoTokenizer, Trainer
from trl import SFTConfig, SFTTrainer

import solvent
from solvent.certificates import Unconfirmed
from solvent.downloads.url_policy import Reach
from solvent.formats.model_format import read_format
from solvent.ml.backend.inputs.kept_bundles import kept_bundle
from solvent.ml.capture import compiler
from solvent.ml.capture.frontends.trainers import find_loop
from solvent.ml.capture.stages import write as write_stage
from solvent.ml.submitter.accounting.task_names import read_notes
from solvent.ml.submitter.engine import pay_once
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.tasks.task_files import fetch_bundle
from solvent.ml.train import unsaved_changes
from solvent.ml.training.saved_models.companions import read_companions
from solvent.ml.training.saved_models.model_folder import explain_unfixed_files
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import tasks
from tests.finetuning import tiny
from tests.finetuning.model_folders import fix, save_base
from tests.solvent.certificates.chains import SOLVER, VERIFIER
from tests.support.chain import account
from tests.support.notebook import Notebook
from tests.support.printed import join_lines
from tests.support.submitting import fetch_model
from tests.support.verdicts import verify_accepting

pytestmark = pytest.mark.usefixtures("library_warnings", "elsewhere")
TEXTS = ["w0 w2 w4", "w1 w3 w5 w1 w3"]
ARGUMENTS: dict[str, Any] = {
    "output_dir": "out",
    "max_steps": 2,
    "per_device_train_batch_size": 4,
    "learning_rate": 0.01,
    "logging_steps": 1,
    "save_strategy": "no",
    "use_cpu": True,
    "bf16": False,
    "disable_tqdm": True,
    "report_to": [],
}


def train(notebook: Notebook, *objects: Any, **keywords: Any) -> None:
    solvent.train(*objects, **{"compare": False, **notebook.terms, **keywords})


def build_classifier(*callbacks: Any, **options: Any) -> Any:
    tokenizer = tiny.build_tokenizer()
    rows = [{**tokenizer(row["text"]), "label": row["label"]} for row in tiny.list_rows("reviews", 8)]
    contrary = [row | {"label": 1 - row["label"]} for row in rows]
    return Trainer(
        tiny.build_bert(hidden_dropout_prob=0, attention_probs_dropout_prob=0),
        transformers.TrainingArguments(**ARGUMENTS | options),
        train_dataset=rows,
        eval_dataset=contrary,
        processing_class=tokenizer,
        callbacks=list(callbacks),
    )


def predict(model: Any, tokenizer: Any) -> torch.Tensor:
    with torch.no_grad():
        logits: torch.Tensor = model.eval()(**tokenizer(TEXTS, padding=True, return_tensors="pt")).logits
    return logits


def assert_predicts_alike(notebook: Notebook, folder: str, loader: Any, trainer: Any) -> None:
    verify_accepting(folder, notebook.site.genesis)
    loaded = predict(loader.from_pretrained(folder), AutoTokenizer.from_pretrained(folder))
    torch.testing.assert_close(loaded, predict(trainer.model, trainer.processing_class), rtol=1e-5, atol=1e-6)


def test_the_best_part_is_certified_with_its_tokenizer_here_and_for_a_third_party(notebook: Notebook) -> None:
    every_part = {"eval_strategy": "steps", "eval_steps": 4, "save_strategy": "steps", "save_steps": 4}
    options = {"max_steps": 8, "learning_rate": 0.002, "load_best_model_at_end": True, **every_part}
    with pytest.raises(InvalidRequest, match="saves its checkpoints in"):
        train(notebook, build_classifier(**options), certify="out")
    trainer = build_classifier(**options)
    train(notebook, trainer, certify="model")
    best, last = notebook.tasks
    assert trainer.state.best_global_step == 4
    assert verify_accepting("model", notebook.site.genesis).certified.last.id == best
    assert_predicts_alike(notebook, "model", AutoModelForSequenceClassification, trainer)
    card = ModelCard.load(Path("model", "README.md"))
    assert (card.data.library_name, card.data.base_model) == ("transformers", None)
    losses = {entry["step"]: entry["loss"] for entry in trainer.state.log_history if "loss" in entry}
    assert f"Final loss: {losses[4]:.4g} " in card.text
    assert "Learning rate, peak of the schedule: 0.002\n" in card.text
    assert "Batch size of an update: 4\n" in card.text

    notebook.move_to("elsewhere")
    trained = fetch_model(notebook.me, last)  # this part has no init program of its own
    trained.certify("fetched", notebook.client)
    verify_accepting("fetched", notebook.site.genesis)
    companions = trained.model_format.companions
    assert companions.keys() == {"chat_template.jinja", "tokenizer.json", "tokenizer_config.json"}
    assert all(Path("fetched", path).read_bytes() == Path("model", path).read_bytes() for path in companions)

    del notebook.client.blobs[bytes.fromhex(trained.model_format.companions_blob)]  # type: ignore[attr-defined]
    with pytest.warns(UserWarning, match=r"lacks chat_template.jinja, tokenizer.json, .* unusable without"):
        trained.certify("evicted", notebook.client)
    assert "unusable without" in Path("evicted", "README.md").read_text()
    with warnings.catch_warnings(action="error"):
        trained.certify("fetched", notebook.client)  # the folder's own files still serve
    verify_accepting("fetched", notebook.site.genesis)


@pytest.mark.parametrize("has_adapter", [False, True], ids=["causal", "adapter"])
def test_a_language_models_folder_reads_raw_text_and_chats(notebook: Notebook, has_adapter: bool) -> None:
    save_base(tiny.build_llama())
    tokenizer = AutoTokenizer.from_pretrained("base")
    tokenizer.padding_side = "left"
    trainer = SFTTrainer(
        AutoModelForCausalLM.from_pretrained("base"),
        SFTConfig(**ARGUMENTS, gradient_checkpointing=False),
        train_dataset=Dataset.from_list(tiny.list_rows("chats", 8)),
        processing_class=tokenizer,
        peft_config=LoraConfig(r=2, task_type="CAUSAL_LM") if has_adapter else None,
    )
    train(notebook, trainer, certify="model")
    assert_predicts_alike(notebook, "model", AutoPeftModelForCausalLM if has_adapter else AutoModelForCausalLM, trainer)
    assert AutoTokenizer.from_pretrained("model").chat_template == tiny.TEMPLATE
    card = ModelCard.load(Path("model", "README.md")).data
    assert (card.library_name, card.base_model) == (("peft", "base") if has_adapter else ("transformers", None))


@pytest.mark.thorough
@pytest.mark.parametrize("is_frozen_later", [False, True], ids=["once", "frozen later"])
def test_an_adapters_folder_has_the_statistics_that_training_changed_in_its_base(
    notebook: Notebook, is_frozen_later: bool
) -> None:
    torch.manual_seed(0)
    shape = transformers.ResNetConfig(embedding_size=4, hidden_sizes=[4], depths=[1], layer_type="basic")
    transformers.ResNetForImageClassification(shape).save_pretrained("base")
    load = transformers.AutoModelForImageClassification.from_pretrained
    model = get_peft_model(load("base"), LoraConfig(r=2, target_modules=["convolution"])).train()
    samples = {"pixel_values": torch.randn(8, 3, 8, 8) + 1, "labels": torch.arange(8) % 2}
    optimizer = torch.optim.SGD(model.parameters(), lr=0.1)
    if is_frozen_later:
        train(notebook, model, None, optimizer, samples, steps=2, batch_size=4)
        for module in model.modules():
            if isinstance(module, torch.nn.BatchNorm2d):
                module.eval()
    train(notebook, model, None, optimizer, samples, steps=2, batch_size=4, certify="model")
    verify_accepting("model", notebook.site.genesis)
    assert any(name.endswith("running_mean") for name in load_file("model/adapter_model.safetensors"))
    for loaded in (PeftModel.from_pretrained(load("base"), "model"), load("model")):
        torch.testing.assert_close(loaded(**samples).logits, model.eval()(**samples).logits)


@pytest.mark.thorough
def test_a_folder_without_the_weights_of_a_routers_transformer_is_not_verified(notebook: Notebook) -> None:
    save_base(tiny.build_bert("BertModel"))
    shared = Transformer("base")
    router = Router.for_query_document([shared, Pooling(64, "cls")], [shared, Pooling(64, "mean")])
    model = SentenceTransformer(modules=[router])
    rows = Dataset.from_list(tiny.list_rows("pairs", 8))
    routes = {"anchor": "query", "positive": "document"}
    arguments = SentenceTransformerTrainingArguments(**ARGUMENTS, router_mapping=routes)
    trainer = SentenceTransformerTrainer(model, arguments, rows, loss=MultipleNegativesRankingLoss(model))
    train(notebook, trainer, certify="model", accept="folder")
    with pytest.raises(Unconfirmed, match="query_0_Transformer/model"):
        verify_accepting("model", notebook.site.genesis)


@pytest.mark.thorough(except_cases=["dense"])
@pytest.mark.parametrize("has_dense", [False, True], ids=["pooling", "dense"])
def test_a_sentence_transformers_folder_gives_its_embeddings_to_a_third_party(
    notebook: Notebook, has_dense: bool
) -> None:
    save_base(tiny.build_bert("BertModel"))
    model = SentenceTransformer("base", prompts={"query": "w7 "}, default_prompt_name="query")
    model.max_seq_length = 4
    for module in [Dense(64, 16), Dense(16, 8, bias=False), Normalize()] if has_dense else []:
        model.append(module)
    rows = Dataset.from_list(tiny.list_rows("pairs", 8))
    arguments = SentenceTransformerTrainingArguments(**ARGUMENTS)
    train(notebook, SentenceTransformerTrainer(model, arguments, rows, loss=MultipleNegativesRankingLoss(model)))
    (task_id,) = notebook.tasks
    notebook.move_to("elsewhere")
    fetch_model(notebook.me, task_id).certify("model", notebook.client)
    assert "1_Pooling/config.json" in verify_accepting("model", notebook.site.genesis).weights.model_format.companions
    torch.testing.assert_close(SentenceTransformer("model").encode(TEXTS), model.encode(TEXTS), rtol=1e-5, atol=1e-6)
    assert ModelCard.load(Path("model", "README.md")).data.library_name == "sentence-transformers"


def test_a_private_task_publishes_nothing_of_its_tokenizer(notebook: Notebook) -> None:
    readers = tuple(to_ss58(account(who)) for who in (SOLVER, VERIFIER))
    notebook.site.market.run(lambda: notebook.site.market.number > 6)  # until the workers have registered
    trainer = build_classifier()
    train(notebook, trainer, certify="model", request=replace(notebook.terms["request"], readers=readers))
    ((task_id, spec),) = notebook.tasks.items()
    public, bundle = read_format(notebook.client.read(tasks.PROGRAMS, spec.init_program)), kept_bundle(task_id)
    assert public is not None
    assert bundle is not None
    assert (public.companions, public.companions_blob) == ({}, "")
    assert not notebook.client.is_served(bytes.fromhex(bundle.model_format.companions_blob))  # type: ignore[attr-defined]
    assert AutoTokenizer.from_pretrained("model")(TEXTS) == trainer.processing_class(TEXTS)
    assert explain_unfixed_files(Path("model")) == ""
    replace(fetch_model(notebook.me, task_id), bundle=None).certify("elsewhere", notebook.client)
    assert "only on the submitter's machine, and it is unusable" in explain_unfixed_files(Path("elsewhere"))


class Interrupting(transformers.TrainerCallback):
    def on_evaluate(self, *_: Any, **__: Any) -> None:
        raise KeyboardInterrupt


def interrupt(*_: Any, **__: Any) -> None:
    raise KeyboardInterrupt


@pytest.mark.thorough(except_cases=["finished"])
@pytest.mark.parametrize("end", ["finished", "between parts", "while sending"])
def test_a_training_that_was_paid_without_a_fixed_tokenizer_is_not_paid_again(
    notebook: Notebook, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], end: str
) -> None:
    options = {"eval_strategy": "steps", "eval_steps": 1}
    with monkeypatch.context() as patch:  # as release 0.4.0 compiled it
        patch.setattr(write_stage, "fix_companions", lambda _model, _processor, _names, model_format, _: model_format)
        if end == "finished":
            train(notebook, build_classifier(**options))
        else:
            if end == "while sending":
                patch.setattr(pay_once, "submit_bundle", interrupt)
            with pytest.raises(KeyboardInterrupt):
                train(notebook, build_classifier(Interrupting(), **options))
    earlier = {task_id for task_id, _ in read_notes()}
    assert earlier
    train(notebook, build_classifier(**options), certify="model")
    assert len(notebook.tasks) == 2
    if end == "while sending":  # that task has never arrived, so the one that is paid has the tokenizer
        assert verify_accepting("model", notebook.site.genesis).weights.model_format.companions
        return
    assert earlier <= notebook.tasks.keys()
    assert not verify_accepting("model", notebook.site.genesis).weights.model_format.companions
    assert "The task fixed no tokenizer" in capsys.readouterr().out


def read_unsaved_changes(capsys: pytest.CaptureFixture[str]) -> str:
    """Return what the last line of output says that the user's model differs in; empty if it says nothing."""
    last_line = join_lines(capsys.readouterr().out).splitlines()[-1]
    return last_line.partition("which differs in ")[2].partition(". ")[0]


def relabel(trainer: Any) -> None:
    trainer.model.config.id2label = {0: "bad", 1: "good"}


def replace_tokenizer(trainer: Any) -> None:
    trainer.processing_class = tiny.build_tokenizer()
    trainer.processing_class.add_tokens(["w0 w2"])


def replace_activation(trainer: Any) -> None:
    trainer.model.bert.pooler.activation = torch.nn.ReLU()


@pytest.mark.thorough
def test_a_repeated_call_with_other_files_pays_nothing_and_says_that_the_folder_has_the_first_ones(
    notebook: Notebook, capsys: pytest.CaptureFixture[str]
) -> None:
    first = build_classifier()
    train(notebook, first, certify="model")
    assert read_unsaved_changes(capsys) == ""
    for change, folder, difference in ((relabel, None, "config.json"), (replace_tokenizer, "model", "tokenizer.json")):
        repeated = build_classifier()
        change(repeated)
        train(notebook, repeated, certify=folder)
        assert read_unsaved_changes(capsys) == difference
    assert len(notebook.tasks) == 1
    assert_predicts_alike(notebook, "model", AutoModelForSequenceClassification, first)


@pytest.mark.thorough(except_cases=["relabel-config.json"])
@pytest.mark.parametrize(
    ("change", "difference"),
    [
        (relabel, "config.json"),
        (replace_tokenizer, "tokenizer.json"),
        (replace_activation, "code or settings that are not saved"),
    ],
)
def test_a_call_says_that_the_folder_lacks_what_a_callback_changed_after_training(
    notebook: Notebook, capsys: pytest.CaptureFixture[str], change: Callable[[Any], None], difference: str
) -> None:
    trained = []

    class Changing(transformers.TrainerCallback):
        def on_train_end(self, *_: Any, **__: Any) -> None:
            trained.append(predict(trainer.model, trainer.processing_class))
            change(trainer)

    trainer = build_classifier(Changing())
    train(notebook, trainer, certify="model")
    assert read_unsaved_changes(capsys) == difference
    verify_accepting("model", notebook.site.genesis)
    loaded = AutoModelForSequenceClassification.from_pretrained("model")
    torch.testing.assert_close(predict(loaded, AutoTokenizer.from_pretrained("model")), trained[-1])


@pytest.mark.thorough
@pytest.mark.parametrize("place", ["compute_metrics", "partial", "patched class", "subclass"])
def test_a_call_says_that_the_folder_lacks_what_an_evaluation_changed(
    notebook: Notebook, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, place: str
) -> None:
    def compute_metrics(_: Any) -> dict[str, float]:
        replace_activation(trainer)
        return {}

    original = Trainer.prediction_step

    @wraps(original)
    def prediction_step(self: Any, *arguments: Any, **keywords: Any) -> Any:
        replace_activation(self)
        return original(self, *arguments, **keywords)

    trainer = build_classifier(eval_strategy="steps", eval_steps=2)
    if place == "compute_metrics":
        trainer.compute_metrics = compute_metrics
    elif place == "partial":
        trainer.prediction_step = partial(prediction_step, trainer)
    elif place == "patched class":
        monkeypatch.setattr(Trainer, "prediction_step", prediction_step)
    else:
        trainer.__class__ = type("Changing", (Trainer,), {"prediction_step": prediction_step})
    train(notebook, trainer)
    assert read_unsaved_changes(capsys) == "code or settings that are not saved"


@pytest.mark.thorough
def test_a_call_without_callbacks_repeats_the_trial_load_only_if_it_trains_what_is_not_saved(
    notebook: Notebook, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    repeat = mock.Mock(wraps=unsaved_changes.check_reloading)
    monkeypatch.setattr(unsaved_changes, "check_reloading", repeat)
    train(notebook, build_classifier())
    assert (read_unsaved_changes(capsys), repeat.call_count) == ("", 0)

    torch.manual_seed(0)
    model = transformers.ResNetForImageClassification(
        transformers.ResNetConfig(embedding_size=2, hidden_sizes=[2], depths=[1], layer_type="basic")
    )
    norm = model.resnet.embedder.embedder.normalization
    norm.register_buffer("running_mean", norm.running_mean, persistent=False)
    rows = [{"pixel_values": torch.randn(3, 8, 8), "labels": row % 2} for row in range(8)]
    train(notebook, Trainer(model, transformers.TrainingArguments(**ARGUMENTS), train_dataset=rows))
    assert (read_unsaved_changes(capsys), repeat.call_count) == ("code or settings that are not saved", 1)


def test_lightning_writes_the_folder(notebook: Notebook) -> None:
    class Mean(lightning.LightningModule):
        def __init__(self) -> None:
            super().__init__()
            self.value = torch.nn.Parameter(torch.zeros(1))

        def training_step(self, batch: Any, _: int) -> Any:
            return (self.value - batch).square().mean()

        def configure_optimizers(self) -> Any:
            return torch.optim.SGD(self.parameters(), lr=0.1)

    trainer = lightning.Trainer(max_epochs=1, logger=False, enable_checkpointing=False, enable_progress_bar=False)
    module, samples = Mean(), torch.arange(8.0)[:, None]
    train(notebook, trainer, module, DataLoader(samples, batch_size=2), certify="model")  # type: ignore[arg-type]
    verify_accepting("model", notebook.site.genesis)
    assert load_file("model/model.safetensors")["value"] == module.value != 0


def test_the_saved_tokenizer_depends_neither_on_its_last_call_nor_on_its_path(tmp_path: Path) -> None:
    model = tiny.build_bert()
    save_base(model)
    used = AutoTokenizer.from_pretrained(tmp_path / "base", local_files_only=True, merges_file=str(tmp_path / "m.txt"))
    used(TEXTS, truncation=True, padding="max_length", max_length=7)
    state = used.backend_tokenizer.to_str(), dict(used.init_kwargs)
    assert fix(model, used, "used") == fix(model, AutoTokenizer.from_pretrained("base"), "fresh")
    saved = read_companions(Path("used"))
    assert "tokenizer_config.json" in saved
    assert not any(bytes(tmp_path) in data for data in saved.values())
    assert (used.backend_tokenizer.to_str(), used.init_kwargs) == state


def test_a_hosted_task_brings_the_tokenizer_files_that_its_url_has(tmp_path: Path) -> None:
    loop = find_loop(build_classifier())
    assert loop is not None
    hosted = compiler.compile_task(loop.record(compare=False), tmp_path / "hosted").folder
    (hosted / "companions" / "chat_template.jinja").unlink()
    fetched = fetch_bundle(hosted.as_uri(), tmp_path / "fetched", Reach(allowed=(hosted.as_uri(),))).folder
    assert read_companions(fetched / "companions") == read_companions(hosted / "companions") != {}


def test_an_image_processor_and_a_cross_encoders_files_are_fixed() -> None:
    processor = transformers.ViTImageProcessorPil(size={"height": 16, "width": 16})
    assert fix(tiny.build_vit(), processor, "images").companions.keys() == {"preprocessor_config.json"}
    assert json.loads(Path("images/preprocessor_config.json").read_text())["size"] == {"height": 16, "width": 16}
    save_base(tiny.build_bert(num_labels=1))
    assert {"modules.json", "tokenizer.json"} <= fix(CrossEncoder("base"), None, "pairs").companions.keys()


@pytest.mark.parametrize(
    ("kind", "base"), [(SparseEncoder, "BertForMaskedLM"), (MultiVectorEncoder, "BertModel")], ids=["sparse", "multi"]
)
def test_the_files_of_the_other_encoders_load_as_they_were(kind: Any, base: str) -> None:
    save_base(tiny.build_bert(base))
    model = kind("base")
    model_format = fix(model, None, "model")
    assert "modules.json" in model_format.companions
    files: dict[str, dict[str, torch.Tensor]] = {}
    for key, tensor in model_format.select_saved(dict([*model.named_parameters(), *model.named_buffers()])).items():
        path, name = model_format.locate(key)
        files.setdefault(path, {})[name] = tensor
    for path, tensors in files.items():
        assert not Path("model", path).exists()
        save_file(tensors, Path("model", path))
    Path("model/config.json").write_text(model_format.files["config.json"])
    torch.testing.assert_close(kind("model").encode_document(TEXTS), model.encode_document(TEXTS))


def test_code_is_not_fixed_and_a_tokenizer_that_cannot_be_saved_does_not_stop_the_training() -> None:
    class Custom:
        def __init__(self, afterwards: Callable[[], object]) -> None:
            self.afterwards = afterwards

        def save_pretrained(self, folder: str) -> None:
            Path(folder).mkdir()
            for name in ("tokenization.py", "vocab.txt"):
                Path(folder, name).write_text("")
            self.afterwards()

    assert fix(tiny.build_bert(), Custom(lambda: None), "custom").companions.keys() == {"vocab.txt"}
    with pytest.warns(UserWarning, match="cannot be saved"):
        assert not fix(tiny.build_bert(), Custom(lambda: 1 / 0), "broken").companions

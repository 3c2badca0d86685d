"""Each trainer of TRL and Sentence Transformers ends in the library's own weights, or is refused by its name."""

from __future__ import annotations

import ast
import copy
import random
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import sentence_transformers
import torch
import transformers
import trl
from datasets import Dataset
from peft import LoraConfig
from sentence_transformers.sparse_encoder import losses as sparse_losses

import solvent
from solvent.ml.capture.frontends.trainers import find_loop
from solvent.ml.capture.frontends.trainers.libraries.unsupported_trainers import ONLINE_TRAINERS, REFUSED_TRAINERS
from solvent.ml.capture.frontends.trainers.loop import UnsupportedTrainer
from solvent.ml.training.datasets.errors import DataMalformed
from tests.finetuning import tiny
from tests.finetuning.trl_trainers import NO_DROPOUT, SETTINGS, build_trl
from tests.support.notebook import Notebook

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings", "elsewhere")]
ROWS = 7
"""The second batch has 3 of 4 rows, which no repetition fills."""


def assert_same_weights(build: Callable[[], Any]) -> None:
    theirs = build()
    before = copy.deepcopy(theirs.model.state_dict())
    theirs.train()
    expected = theirs.model.state_dict()
    ours = build()
    tiny.train_locally(ours)
    assert max(float((expected[name] - before[name]).abs().max()) for name in before) > 1e-4
    torch.testing.assert_close(ours.model.state_dict(), expected, rtol=0, atol=1e-6)


def build_kto(options: dict[str, Any], **keywords: Any) -> Any:
    rows = [
        {"prompt": row["prompt"], "completion": row["chosen" if number % 4 else "rejected"], "label": number % 4 > 0}
        for number, row in enumerate(tiny.list_rows("preferences", ROWS))
    ]
    return build_trl("KTO", tiny.build_llama(), rows, options, **keywords)


def build_other_llama() -> Any:
    """A reference that differs from the model at once, so that KTO's estimate of the KL divergence is not 0."""
    model = tiny.build_llama()
    model.lm_head.weight.data *= 3
    return model


def build_pairs(method: str, **options: Any) -> Any:
    return build_trl(method, tiny.build_llama(), tiny.list_rows("preferences", ROWS), options)


def build_reward() -> Any:
    config = tiny.build_llama().config
    config.num_labels = 1
    model = tiny.as_pretrained(transformers.LlamaForSequenceClassification(config))
    return build_trl("Reward", model, tiny.list_rows("preferences", ROWS), {"center_rewards_coefficient": 0.1})


def build_gkd(**options: Any) -> Any:
    rows = tiny.list_rows("chats", ROWS)
    return build_trl("GKD", tiny.build_llama(), rows, options, teacher_model=build_other_llama())


def build_packed(**options: Any) -> Any:
    chance = random.Random(0)
    rows = [{"input_ids": chance.choices(range(6, 60), k=chance.randint(2, 9))} for _ in range(45)]
    return build_trl("SFT", tiny.build_llama(), rows, {"num_train_epochs": 1, **options})


def build_encoder(kind: str, architecture: str, build_loss: Callable[[Any], Any] = lambda _: None) -> Any:
    tiny.build_bert(architecture, **NO_DROPOUT).save_pretrained("base")
    tiny.build_tokenizer().save_pretrained("base")
    model = tiny.as_pretrained(getattr(sentence_transformers, kind)("base"))
    arguments = getattr(sentence_transformers, f"{kind}TrainingArguments")(**SETTINGS)
    rows = Dataset.from_list(tiny.list_rows("pairs", 8))
    return getattr(sentence_transformers, f"{kind}Trainer")(model, arguments, rows, loss=build_loss(model))


def build_sparse(keeps_schedule: bool) -> Any:
    def build_loss(model: Any) -> Any:
        ranking = sparse_losses.SparseMultipleNegativesRankingLoss(model)
        return sparse_losses.SpladeLoss(model, ranking, document_regularizer_weight=0.01, query_regularizer_weight=0.01)

    trainer = build_encoder("SparseEncoder", "BertForMaskedLM", build_loss)
    if not keeps_schedule:
        trainer.remove_callback(trainer.callback_handler.callbacks[1])
    return trainer


QUICK = {
    "orpo": lambda: build_pairs("ORPO"),
    "packing": lambda: build_packed(packing=True, max_length=24),
}
THOROUGH = {
    "kto": lambda: build_kto({"undesirable_weight": 1.5}, ref_model=build_other_llama()),
}
SLOW = {
    "kto with lora": lambda: build_kto({"learning_rate": 0.5}, peft_config=LoraConfig(task_type="CAUSAL_LM")),
    "kto precomputed": lambda: build_kto({"precompute_ref_log_probs": True}, ref_model=build_other_llama()),
    "apo": lambda: build_kto({"loss_type": "apo_zero_unpaired"}, ref_model=build_other_llama()),
    "cpo": lambda: build_pairs("CPO"),
    "simpo": lambda: build_pairs("CPO", loss_type="simpo", cpo_alpha=0.0),
    "reward": build_reward,
    "gkd": lambda: build_gkd(lmbda=0),
    "padding-free": lambda: build_packed(padding_free=True, max_length=None, per_device_train_batch_size=18),
    "sparse": lambda: build_sparse(keeps_schedule=False),
    "multi-vector": lambda: build_encoder("MultiVectorEncoder", "BertModel"),
}


@pytest.mark.parametrize(
    "name",
    [
        *QUICK,
        *(pytest.param(name, marks=pytest.mark.thorough) for name in THOROUGH),
        *(pytest.param(name, marks=pytest.mark.slow) for name in SLOW),
    ],
)
def test_the_weights_are_the_librarys_own(name: str) -> None:
    assert_same_weights((QUICK | THOROUGH | SLOW)[name])


def test_packing_is_refused_if_the_model_needs_the_bounds_of_sequences() -> None:
    def read_bounds(_: Any, args: Any, kwargs: dict[str, Any]) -> Any:
        return args, kwargs | {"input_ids": kwargs["input_ids"] + kwargs.get("seq_idx", 0) % 2}

    trainer = build_packed(packing=True, max_length=24)
    trainer.model.register_forward_pre_hook(read_bounds, with_kwargs=True)
    with pytest.raises(DataMalformed, match=r"the model needs .*seq_idx"):
        find_loop(trainer).record()


@pytest.mark.parametrize(
    ("build", "message"),
    [
        (build_gkd, "^GKDTrainer is not supported: unless lmbda=0"),
        (lambda: build_sparse(keeps_schedule=True), "^SparseEncoderTrainer: .*SpladeRegularizerWeightScheduler"),
    ],
    ids=["gkd", "splade"],
)
def test_a_refusal_names_the_trainer_before_anything_is_paid(
    build: Callable[[], Any], message: str, notebook: Notebook
) -> None:
    with pytest.raises(UnsupportedTrainer, match=message):
        solvent.train(build(), **notebook.terms)
    assert not notebook.tasks


def test_a_subclass_of_a_refused_trainer_is_refused_with_both_names() -> None:
    class Mine(trl.DistillationTrainer):
        def __init__(self) -> None:
            self.model = tiny.build_llama()
            self.args = transformers.TrainingArguments("out")
            self.state = transformers.TrainerState()
            self.processing_class = tiny.build_tokenizer()

    with pytest.raises(UnsupportedTrainer, match=r"^Mine, a DistillationTrainer, is not supported: .* generates"):
        find_loop(Mine()).record()


def test_every_trainer_of_the_tested_versions_is_tested_or_refused() -> None:
    """The sources are read, since some experimental trainers need packages that are not installed."""
    bases: dict[str, set[str]] = {}
    for library in (trl, sentence_transformers):
        for path in Path(library.__file__).parent.rglob("*.py"):
            source = path.read_bytes()
            for node in ast.parse(source).body if b"Trainer(" in source else ():
                if isinstance(node, ast.ClassDef) and node.name.endswith("Trainer"):
                    bases.setdefault(node.name, set()).update(map(ast.unparse, node.bases))
    refused = {name for name in bases if REFUSED_TRAINERS.keys() & {name, *bases[name]}}
    methods = "_Base Base SFT DPO KTO ORPO CPO Reward SentenceTransformer CrossEncoder SparseEncoder MultiVectorEncoder"
    online = {name for name in bases if {name, *bases[name]} & set(ONLINE_TRAINERS)}  # overrides are refused
    assert bases.keys() - refused - online == {f"{method}Trainer" for method in methods.split()}
    assert REFUSED_TRAINERS.keys() - bases.keys() == {"PPOTrainer", "A2POTrainer", "SSDTrainer"}  # of earlier releases

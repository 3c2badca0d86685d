"""Cached losses, cross-encoders and several datasets end in the weights of Sentence Transformers, or are refused."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import sentence_transformers
from datasets import Dataset
from sentence_transformers.cross_encoder import losses as cross_losses
from sentence_transformers.multi_vector_encoder import losses as token_losses
from sentence_transformers.sentence_transformer import losses
from sentence_transformers.sparse_encoder import losses as sparse_losses

import solvent
from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.frontends.trainers import find_loop
from solvent.ml.capture.frontends.trainers.loop import UnsupportedTrainer
from tests.finetuning import tiny
from tests.finetuning.comparisons import assert_certified_as_trained
from tests.finetuning.trl_trainers import NO_DROPOUT, SETTINGS
from tests.support.notebook import Notebook

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings", "elsewhere")]
PAIRS = Dataset.from_list(tiny.list_rows("pairs", 8))
TRIPLETS = PAIRS.add_column("negative", PAIRS["positive"][::-1])
RENAMED = Dataset.from_dict({"question": TRIPLETS["negative"], "answer": PAIRS["anchor"][:]})
SCORED = PAIRS.add_column("label", [number % 3 / 2 for number in range(8)])
CACHED = partial(losses.CachedMultipleNegativesRankingLoss, mini_batch_size=3)
RANKING = losses.MultipleNegativesRankingLoss


def build(build_loss: Callable[[Any], Any], rows: Any = PAIRS, kind: str = "SentenceTransformer", **config: Any) -> Any:
    architectures = {"CrossEncoder": "BertForSequenceClassification", "SparseEncoder": "BertForMaskedLM"}
    config = {"num_labels": 1, **NO_DROPOUT, **config}
    tiny.build_bert(architectures.get(kind, "BertModel"), **config).save_pretrained("base")
    tiny.build_tokenizer().save_pretrained("base")
    model = tiny.as_pretrained(getattr(sentence_transformers, kind)("base"))
    arguments = getattr(sentence_transformers, f"{kind}TrainingArguments")(**SETTINGS)
    trainer = getattr(sentence_transformers, f"{kind}Trainer")(model, arguments, rows, loss=build_loss(model))
    if kind == "SparseEncoder":  # it changes the regularizer's weight
        trainer.remove_callback(trainer.callback_handler.callbacks[1])
    return trainer


def build_guided(model: Any, **attributes: Any) -> Any:
    guide = sentence_transformers.SentenceTransformer("base")
    guide[1].pooling_mode = "cls"
    loss = losses.CachedGISTEmbedLoss(model, guide, temperature=0.1, mini_batch_size=3)
    vars(loss).update(attributes)
    return loss


def build_splade(model: Any) -> Any:
    ranking = sparse_losses.SparseMultipleNegativesRankingLoss(model)
    return sparse_losses.CachedSpladeLoss(model, ranking, 0.01, 0.01, mini_batch_size=3)


def build_cross(build_loss: Callable[[Any], Any], rows: Any = SCORED, **config: Any) -> Any:
    return build(build_loss, rows, "CrossEncoder", **config)


def share(build_loss: Callable[[Any], Any]) -> Callable[[Any], Any]:
    return lambda model: dict.fromkeys("ab", build_loss(model))


RECIPES: dict[str, Callable[[], Any]] = {
    "cached": lambda: build(CACHED, TRIPLETS),
    "in-batch negatives with a short last batch": lambda: build(RANKING, PAIRS.select(range(7))),
    "cached with a short last batch": lambda: build(CACHED, PAIRS.select(range(7))),
    "cached by tokens": lambda: build(partial(CACHED, mini_batch_num_tokens=16)),
    "cached symmetric": lambda: build(partial(losses.CachedMultipleNegativesSymmetricRankingLoss, mini_batch_size=3)),
    "cached matryoshka": lambda: build(lambda model: losses.MatryoshkaLoss(model, CACHED(model), [64, 16], [1, 0.5])),
    "cached gist": lambda: build(share(build_guided), {"a": PAIRS, "b": RENAMED}),
    "cached splade": lambda: build(build_splade, kind="SparseEncoder"),
    "cached multi-vector": lambda: build(
        partial(token_losses.CachedMultiVectorMultipleNegativesRankingLoss, mini_batch_size=3),
        kind="MultiVectorEncoder",
    ),
    "mega-batch": lambda: build(partial(losses.MegaBatchMarginLoss, mini_batch_size=3)),
    "reranker": lambda: build_cross(cross_losses.BinaryCrossEntropyLoss, SCORED.select(range(7))),
    "pair classes": lambda: build_cross(
        cross_losses.CrossEntropyLoss, PAIRS.add_column("label", [0, 1, 2, 1] * 2), num_labels=3
    ),
    "pair scores": lambda: build_cross(share(cross_losses.MSELoss), {"a": SCORED, "b": SCORED.select(range(4))}),
    "margins": lambda: build_cross(cross_losses.MarginMSELoss, TRIPLETS.add_column("label", [[1.0, 0.25]] * 8)),
    "datasets with one loss": lambda: build(RANKING, {"a": PAIRS, "b": RENAMED}),
    "datasets that share a loss": lambda: build(share(CACHED), {"a": PAIRS, "b": RENAMED}),
}
QUICK = ["reranker", "datasets that share a loss", "in-batch negatives with a short last batch"]


@pytest.mark.thorough(except_cases=["reranker"])
@pytest.mark.parametrize(
    "name", [name if name in QUICK else pytest.param(name, marks=pytest.mark.slow) for name in RECIPES]
)
def test_a_recipe_ends_in_the_librarys_weights_and_verifies(name: str, notebook: Notebook) -> None:
    assert_certified_as_trained(RECIPES[name], notebook)


@pytest.mark.thorough
def test_a_cached_loss_with_dropout_passes_the_comparison(tmp_path: Path) -> None:
    config = find_loop(build(CACHED, hidden_dropout_prob=0.2)).record()
    assert compile_task(config, tmp_path / "task").compared_steps == 4


@pytest.mark.thorough(except_cases=["two losses"])
@pytest.mark.parametrize(
    ("build_trainer", "message"),
    [
        pytest.param(
            lambda: build(
                lambda model: {"a": RANKING(model), "b": losses.CoSENTLoss(model)}, {"a": PAIRS, "b": SCORED}
            ),
            "^SentenceTransformerTrainer: the dataset '.' has one .*Loss and '.' has one .*the same loss object",
            id="two losses",
        ),
        pytest.param(
            lambda: build(RANKING, {"a": PAIRS, "b": TRIPLETS}),
            "'a' has anchor, positive; 'b' has anchor, positive, negative.* the same number of columns",
            id="other columns",
        ),
        pytest.param(
            lambda: build(partial(build_guided, must_retokenize=True)),
            "CachedGISTEmbedLoss tokenizes the texts again .* use a guide with the model's tokenizer",
            id="other guide",
        ),
        pytest.param(
            lambda: build_cross(cross_losses.CachedMultipleNegativesRankingLoss, PAIRS),
            "^CrossEncoderTrainer: CachedMultipleNegativesRankingLoss chooses .* BinaryCrossEntropyLoss",
            id="sampled pairs",
        ),
    ],
)
def test_a_refusal_names_the_loss_or_the_datasets_before_anything_is_paid(
    build_trainer: Callable[[], Any], message: str, notebook: Notebook
) -> None:
    with pytest.raises(UnsupportedTrainer, match=message):
        solvent.train(build_trainer(), **notebook.terms)
    assert not notebook.tasks

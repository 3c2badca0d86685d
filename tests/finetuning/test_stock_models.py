"""Stock models of Transformers beyond text classification work, or are refused for their real cause."""

from __future__ import annotations

from typing import Any

import pytest
import torch
import transformers
from datasets import Dataset
from sentence_transformers import SentenceTransformer, SentenceTransformerTrainer
from tokenizers import Tokenizer, models

import solvent
from solvent.ml.capture.evaluation.config import split_trainer
from solvent.ml.capture.frontends.trainers.errors import UnsupportedTrainer
from solvent.runtime.errors import SolventError
from tests.finetuning import tiny
from tests.finetuning.trl_trainers import build_trl
from tests.support.evaluations import evaluate_locally
from tests.support.notebook import Notebook

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings", "elsewhere")]
library: Any = transformers
SIZES = {"hidden_size": 16, "num_hidden_layers": 1, "num_attention_heads": 2, "intermediate_size": 16}


def build_trainer(model: Any, rows: list[Any], collator: Any = None) -> Any:
    arguments = library.TrainingArguments("out", per_device_train_batch_size=4, use_cpu=True, save_strategy="no")
    return library.Trainer(model, arguments, collator, rows, rows)


def test_a_speech_model_is_refused_for_spec_augment(notebook: Notebook) -> None:
    convolutions = {"conv_dim": (8, 8), "conv_stride": (5, 2), "conv_kernel": (10, 3)}
    config = library.Wav2Vec2Config(**SIZES, **convolutions, num_conv_pos_embeddings=8, num_conv_pos_embedding_groups=2)
    clips = [{"input_values": torch.rand(300), "labels": number % 2} for number in range(8)]
    with pytest.raises(UnsupportedTrainer, match="apply_spec_augment=False") as caught:
        solvent.train(build_trainer(library.Wav2Vec2ForSequenceClassification(config), clips), **notebook.terms)
    assert "hook" not in str(caught.value)


def test_a_detector_is_refused_for_its_matching(notebook: Notebook) -> None:
    def collate(rows: list[Any]) -> dict[str, Any]:
        pixels = torch.stack([row["pixel_values"] for row in rows])
        return {"pixel_values": pixels, "labels": [row["labels"] for row in rows]}

    config = library.YolosConfig(**SIZES, image_size=[16, 16], patch_size=8, num_detection_tokens=3)
    labels = {"class_labels": torch.tensor([1]), "boxes": torch.full((1, 4), 0.3)}
    photos = [{"pixel_values": torch.rand(3, 16, 16), "labels": labels} for _ in range(8)]
    with pytest.raises(UnsupportedTrainer, match="matches predictions to targets with HungarianMatcher") as caught:
        solvent.train(build_trainer(library.YolosForObjectDetection(config), photos, collate), **notebook.terms)
    assert caught.value.__cause__ is None


def test_multiple_choice_is_scored_as_by_its_trainer() -> None:
    words = Tokenizer(models.WordLevel({"pad": 0}, "pad"))
    tokenizer = library.PreTrainedTokenizerFast(tokenizer_object=words, pad_token="pad")
    model = library.BertForMultipleChoice(library.BertConfig(vocab_size=20, initializer_range=0.5, **SIZES))
    tokens = [torch.randint(1, 20, (4, length)) for length in range(3, 11)]
    rows = [
        {"input_ids": ids.tolist(), "attention_mask": torch.ones_like(ids).tolist(), "label": number % 4}
        for number, ids in enumerate(tokens)
    ]
    trainer = build_trainer(model, rows, library.DataCollatorForMultipleChoice(tokenizer))
    metrics = evaluate_locally(*split_trainer(trainer)[:2]).metrics
    assert metrics["loss"] == pytest.approx(trainer.evaluate()["eval_loss"], rel=1e-5)


def test_preference_pairs_are_refused_by_name() -> None:
    config = library.LlamaConfig(vocab_size=len(tiny.build_tokenizer()), pad_token_id=0, num_labels=1, **SIZES)
    pairs = Dataset.from_list([{"chosen": "good good", "rejected": "bad"}] * 4)
    trainer = build_trl("Reward", library.LlamaForSequenceClassification(config), pairs, {})
    with pytest.raises(SolventError, match="RewardTrainer, can be trained but not scored"):
        evaluate_locally(*split_trainer(trainer, trainer.train_dataset)[:2])


def test_sentence_pairs_are_refused_by_name() -> None:
    tokenizer = tiny.build_tokenizer()
    tokenizer.save_pretrained("encoder")
    library.BertModel(library.BertConfig(vocab_size=len(tokenizer), **SIZES)).save_pretrained("encoder")
    pairs = Dataset.from_list([{"first": "good", "second": "bad", "score": 0.5}] * 4)
    trainer = SentenceTransformerTrainer(SentenceTransformer("encoder"), train_dataset=pairs)
    with pytest.raises(SolventError, match="SentenceTransformer on pairs of texts can be trained but not scored"):
        evaluate_locally(*split_trainer(trainer, pairs)[:2])

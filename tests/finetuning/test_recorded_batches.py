"""Batches of Hugging Face models, of unequal lengths and sizes, train as in PyTorch once they are packed or padded."""

import pytest
import torch
import trl
from datasets import Dataset
from torch import nn
from torch.nn.utils.rnn import pad_sequence
from torch.utils.data import DataLoader
from transformers import (
    BertConfig,
    BertForMaskedLM,
    BertForSequenceClassification,
    BertModel,
    GPT2Config,
    GPT2LMHeadModel,
    LlamaConfig,
    LlamaForCausalLM,
)

from solvent.ml.capture.batches import trials
from solvent.ml.capture.batches.packing import build_cost, choose_packing, find_cheapest_packing
from solvent.ml.capture.batches.probe import probing
from solvent.ml.capture.frontends.objects import from_objects
from solvent.ml.capture.frontends.recordings import from_recording
from solvent.ml.capture.frontends.trainers import find_loop
from tests.finetuning import tiny
from tests.ml.capture.batches.recorded import assert_same_training, given, record, train_in_pytorch

pytestmark = pytest.mark.extended
SIZES = {"vocab_size": 30, "hidden_size": 16, "intermediate_size": 32, "num_hidden_layers": 1, "num_attention_heads": 2}
BERT = BertConfig(**SIZES, hidden_dropout_prob=0, attention_probs_dropout_prob=0, initializer_range=0.2)
LENGTHS = [5, 9, 4, 40, 7, 6, 12, 3, 8, 5, 21, 6, 4, 10, 7]
TEXTS = [torch.randint(1, 30, (size,), generator=torch.Generator().manual_seed(size)) for size in LENGTHS]


def llama():
    return LlamaForCausalLM(LlamaConfig(**SIZES, initializer_range=0.2))


def gpt2():
    sizes = {"n_embd": 16, "n_layer": 1, "n_head": 2, "n_positions": 40}
    return GPT2LMHeadModel(GPT2Config(vocab_size=30, resid_pdrop=0, embd_pdrop=0, attn_pdrop=0, **sizes))


def tokenize(texts, side="right"):
    tokens = pad_sequence(texts, batch_first=True, padding_side=side)
    return {"input_ids": tokens, "attention_mask": (tokens != 0).long()}


def chats(texts, side="right"):
    """Collate texts whose first two tokens are a prompt."""
    batch = tokenize(texts, side)
    is_answer = batch["attention_mask"].cumsum(1) * batch["attention_mask"] > 2
    return batch | {"labels": batch["input_ids"].where(is_answer, -100)}


def group(collate, size, accumulated, counts_tokens=False):
    """Return the updates of one epoch, which ends with a short batch in a short group."""
    batches = [collate(TEXTS[first : first + size]) for first in range(0, len(TEXTS), size)]
    groups = [batches[first : first + accumulated] for first in range(0, len(batches), accumulated)]
    if not counts_tokens:
        return [[(batch, 1 / len(some)) for batch in some] for some in groups]
    counts = [sum((batch["labels"] != -100).sum() for batch in some) for some in groups]
    return [[(one | {"num_items_in_batch": n}, 1) for one in some] for some, n in zip(groups, counts, strict=True)]


def own_loss(model, batch):
    return model(**batch).loss


def list_changes(arrangement):
    """Return the notes on what trains differently, without that on the cost of the long text."""
    return [note for note in arrangement.notes if "max_length" not in note]


def train(folder, model, loss, updates):
    optimizer = torch.optim.SGD(given(model).parameters(), lr=0.1)
    config = from_recording(record(updates), model, loss, optimizer, clip_norm=1.0, compare=False)
    assert_same_training(config, folder, train_in_pytorch(model, loss, optimizer, updates, 1.0))
    assert not list_changes(config.arrangement)
    return config.arrangement


@pytest.mark.parametrize(("build", "counts_tokens"), [(llama, True), (gpt2, False)])
def test_chats_are_packed(tmp_path, build, counts_tokens):
    model = build()
    arranged = train(tmp_path, model, own_loss, group(chats, 2, 3, counts_tokens))
    assert arranged.is_packed
    assert arranged.data.fields["input_ids"].shape[1] < 2 * max(LENGTHS)
    assert model.config.use_cache


def test_rows_are_longer_for_int8_whose_steps_each_quantize_the_weights():
    model, updates = LlamaForCausalLM(LlamaConfig(**SIZES | {"hidden_size": 256})), record(group(chats, 15, 1)).updates
    assert (
        find_cheapest_packing(updates, model, True, int8=True).lengths[-1]
        > find_cheapest_packing(updates, model, True).lengths[-1]
    )


def test_a_long_outlier_in_batches_of_one_is_named_with_its_remedy():
    def list_notes(longest, short_rows=39):
        rows = [torch.arange(length) % 9 + 1 for length in [8] * short_rows + [longest]]
        model, loader = llama(), DataLoader(rows, 1, collate_fn=chats)
        config = from_objects(model, None, torch.optim.SGD(model.parameters(), lr=0.1), loader, epochs=1)
        return " ".join(config.arrangement.notes)

    assert "a max_length of 8 would cut at most 5%" in list_notes(40)
    assert not list_notes(9)
    assert "max_length" not in list_notes(40, short_rows=2)  # it would cut a third of them


def test_chats_are_padded_if_packing_moves_their_positions(tmp_path):
    updates = group(lambda texts: chats(texts, "left"), 4, 2, counts_tokens=True)
    assert not train(tmp_path, gpt2(), own_loss, updates).is_packed


def test_a_loader_of_chats_is_packed_with_its_held_out_samples(tmp_path):
    model, loader = given(llama()), DataLoader(TEXTS, 4, collate_fn=chats)
    optimizer = torch.optim.SGD(model.parameters(), lr=0.1)
    config = from_objects(model, None, optimizer, loader, epochs=1, validation=loader)
    bundle = assert_same_training(config, tmp_path, train_in_pytorch(model, own_loss, optimizer, group(chats, 4, 1)))
    assert "packed into rows of" in bundle.comparison_note
    assert bundle.record.test_samples == len(TEXTS)


def test_classification(tmp_path):
    updates = group(lambda texts: tokenize(texts) | {"labels": torch.tensor([len(one) % 2 for one in texts])}, 4, 3)
    assert len(train(tmp_path, BertForSequenceClassification(BERT), own_loss, updates).steps) == 4


def test_masked_language_model(tmp_path):
    assert not train(tmp_path, BertForMaskedLM(BERT), own_loss, group(chats, 4, 3)).is_packed


def test_preference_pairs_stay_together(tmp_path):
    def prefer(model, batch):
        scores = model(**batch).logits[:, :-1].log_softmax(-1).gather(2, batch["input_ids"][:, 1:, None])[..., 0]
        chosen, rejected = (scores * batch["attention_mask"][:, 1:]).sum(1).chunk(2)
        return -nn.functional.logsigmoid(0.1 * (chosen - rejected)).mean()

    updates = group(lambda texts: tokenize([*texts, *(one.flip(0)[1:] for one in texts)]), 4, 3)
    assert len(train(tmp_path, llama(), prefer, updates).steps) == 5, "3 pairs are 2 and 1"


def test_in_batch_negatives_are_padded_exactly_and_a_short_batch_keeps_its_rows():
    def contrast(model, batch):
        first, second = (model(batch[f"{x}_input_ids"], batch[f"{x}_attention_mask"])[0][:, 0] for x in "ab")
        return nn.functional.cross_entropy(first @ second.T, torch.arange(len(first)))

    def pair(texts):
        sides = {"a": texts, "b": [one[1:] for one in texts]}
        return {f"{side}_{name}": one for side, some in sides.items() for name, one in tokenize(some).items()}

    model = BertModel(BERT)
    config = from_recording(record(group(pair, 4, 1)), model, contrast, torch.optim.SGD(model.parameters()))
    arranged = config.arrangement
    assert (arranged.shape_of_step.tolist(), arranged.length_count) == ([0, 0, 0, 1], 1)
    assert (arranged.inexact, arranged.notes) == (set(), ())


@pytest.mark.usefixtures("library_warnings", "elsewhere")
def test_the_batches_of_trl_are_packed_or_filled_exactly():
    options = {"use_cpu": True, "bf16": False, "per_device_train_batch_size": 4, "num_train_epochs": 1}
    named = {"processing_class": tiny.build_tokenizer()}
    chats = Dataset.from_list([{"text": " ".join(f"w{word}" for word in text.tolist())} for text in TEXTS])
    wanted = trl.SFTConfig("out", gradient_accumulation_steps=2, **options)
    arranged = find_loop(trl.SFTTrainer(tiny.build_llama(), wanted, None, chats, **named)).record().arrangement
    assert arranged.is_packed
    named |= {"ref_model": tiny.build_llama(), "train_dataset": Dataset.from_list(tiny.list_rows("preferences", 7))}
    trainer = trl.DPOTrainer(tiny.build_llama(), args=trl.DPOConfig("out", **options), **named)
    arranged = find_loop(trainer).record().arrangement
    assert (list_changes(arranged), arranged.steps.updates.tolist()) == ([], [0, 1, 1])


@pytest.mark.parametrize("layers", [0, 1])
def test_a_longer_step_costs_more_also_without_layers(layers):
    cost = build_cost(LlamaForCausalLM(LlamaConfig(**SIZES | {"num_hidden_layers": layers})))
    assert 0 < cost(1, 8) < cost(1, 16)


LONG_TEXTS = [torch.arange(size) * 7 % 29 + 1 for size in (70, 200, 95, 120, 400, 64, 81, 150)]


def record_long_texts(epochs=1):
    return record([[(chats(LONG_TEXTS[first : first + 2]), 1.0)] for first in range(0, len(LONG_TEXTS), 2)] * epochs)


def average_over_rows(model, batch):
    labels = batch.pop("labels")[:, 1:]
    losses = nn.functional.cross_entropy(model(**batch).logits[:, :-1].mT, labels, reduction="none")
    return (losses.sum(1) / (labels != -100).sum(1)).mean()


def penalise_all_logits(model, batch):
    output = model(**batch)
    return output.loss + (output.logits.abs() - 30).relu().mean()


def ignore_positions(model, batch):
    batch.pop("position_ids", None)
    return own_loss(model, batch)


@pytest.mark.parametrize("loss", [own_loss, average_over_rows, penalise_all_logits, ignore_positions])
def test_a_few_tokens_of_long_texts_show_whether_they_may_be_packed(loss):
    widths = []

    def watched(model, batch):
        widths.append(batch["input_ids"].shape[1])
        return loss(model, batch)

    model, recording = llama(), record_long_texts()
    with probing(recording, model, watched, torch.optim.SGD(model.parameters())) as probe:
        packing = choose_packing(recording.updates, probe.with_generic_weights())
        assert max(widths) < min(map(len, LONG_TEXTS))  # the block's end restores the list
    assert (packing is not None) == (loss is own_loss)


def test_a_model_that_refuses_short_rows_is_packed():
    def needs_long_rows(model, batch):
        assert batch["input_ids"].shape[1] > 60
        return own_loss(model, batch)

    model = llama()
    config = from_recording(record_long_texts(), model, needs_long_rows, torch.optim.SGD(model.parameters()))
    assert config.arrangement.is_packed


@pytest.mark.parametrize("max_cost", [trials.MAX_COST, 0])
def test_real_lengths_are_tried_however_short_the_training_and_large_the_model(monkeypatch, max_cost):
    def counts_late_columns(model, batch):
        output = model(**batch)
        return output.loss + output.logits[:, 100:].pow(2).sum()

    monkeypatch.setattr(trials, "LEAST_ALLOWANCE", 0)
    monkeypatch.setattr(trials, "MAX_COST", max_cost)
    model = llama()
    config = from_recording(record_long_texts(), model, counts_late_columns, torch.optim.SGD(model.parameters()))
    assert not config.arrangement.is_packed


def test_a_longer_training_pays_for_more_trials(monkeypatch):
    monkeypatch.setattr(trials, "LEAST_ALLOWANCE", 0)
    model = BertForMaskedLM(BERT)
    optimizer = torch.optim.SGD(model.parameters())
    short, long = (from_recording(record_long_texts(epochs), model, own_loss, optimizer) for epochs in (1, 500))
    assert len(short.arrangement.trials) == 3, "the choice of the padding, the most padded update and the last"
    assert len(long.arrangement.trials) > 3


def test_a_short_training_shows_that_class_weights_do_not_add_up_over_rows(monkeypatch):
    def weigh_classes(model, batch):
        labels = batch.pop("labels")[:, 1:]
        return nn.functional.cross_entropy(model(**batch).logits[:, :-1].mT, labels, torch.arange(30.0) + 1)

    monkeypatch.setattr(trials, "LEAST_ALLOWANCE", 0)
    uniform = [[(chats([torch.full((size,), 5) for size in sizes]), 1.0)] for sizes in ((20, 30), (25, 35))]
    recording = record([*uniform, [(chats(LONG_TEXTS), 1.0)]])  # the two that choose the packing have one class
    model = llama()
    optimizer = torch.optim.SGD(model.parameters())
    assert from_recording(recording, model, own_loss, optimizer).arrangement.is_packed
    assert not from_recording(recording, model, weigh_classes, optimizer).arrangement.is_packed

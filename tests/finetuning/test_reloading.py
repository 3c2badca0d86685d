"""A format is marked exactly if the model's library would load its folder as another model."""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
import tokenizers
import torch
import transformers
from huggingface_hub import constants
from peft import LoraConfig, get_peft_model
from sentence_transformers import SentenceTransformer
from sentence_transformers.sentence_transformer.modules import Dense
from torch import nn
from transformers import AutoModelForCausalLM, AutoModelForSequenceClassification

from solvent.formats.model_format import ALTERED_MODEL
from solvent.ml.capture.init.lazy_weights import find_stored
from solvent.ml.capture.model_folder import reloading
from solvent.ml.capture.model_folder.reloading import check_reloading
from solvent.ml.capture.user_step.wrappers import disabling_wrappers
from tests.finetuning import tiny
from tests.finetuning.model_folders import fix

pytestmark = pytest.mark.usefixtures("library_warnings", "elsewhere")


def load_llama(**options: Any) -> Any:
    tiny.build_llama().save_pretrained("llama")
    return AutoModelForCausalLM.from_pretrained("llama", **options)


def load_classifier(base: Any, **options: Any) -> Any:
    base.save_pretrained("base")
    return AutoModelForSequenceClassification.from_pretrained("base", **options)


def load_encoder(activation: nn.Module) -> Any:
    tiny.build_bert("BertModel").save_pretrained("bert")
    tiny.build_tokenizer().save_pretrained("bert")
    return SentenceTransformer("bert").append(Dense(64, 8, activation_function=activation))


def adapt(model: Any, **options: Any) -> Any:
    return get_peft_model(model, LoraConfig(r=2, **options))


def assign(model: Any, path: str, value: Any) -> Any:
    """Set the attribute at a dotted path, and return the model."""
    *parents, name = path.split(".")
    owner = model
    for parent in parents:
        owner = getattr(owner, parent)
    setattr(owner, name, value)
    return model


def prepare_for_training() -> Any:
    model = assign(load_llama(), "config.pad_token_id", 2)
    model.gradient_checkpointing_enable()
    model.resize_token_embeddings(70)
    return model


def tie_head() -> Any:
    model = load_llama()
    return assign(model, "lm_head.weight", model.model.embed_tokens.weight)


def add_hook(model: Any, layer: str) -> Any:
    model.get_submodule(layer).register_forward_hook(lambda _layer, _inputs, outputs: 2 * outputs)
    return model


def wrap_forward(decorate: Callable[[Any], Any]) -> Any:
    model = load_llama()
    forward = model.model.norm.forward
    return assign(model, "model.norm.forward", decorate(wraps(forward)(lambda states: 2 * forward(states))))


class AlwaysDropping(nn.Dropout):
    def forward(self, states: torch.Tensor) -> torch.Tensor:
        return nn.functional.dropout(states, self.p, training=True)


def build_other_llama() -> Any:
    model = tiny.build_llama()
    model.model.norm.weight.data += 1
    return model


def name_other_base() -> Any:
    build_other_llama().save_pretrained("other")
    model = adapt(load_llama())
    model.peft_config["default"].base_model_name_or_path = "other"
    return model


def disable_one_adapter() -> Any:
    model = adapt(load_llama())
    model.base_model.model.model.layers[0].self_attn.q_proj.enable_adapters(False)
    return model


def check(model: Any, tokenizer: Any = None) -> str:
    generator_state = torch.get_rng_state()
    model_format, warning = check_reloading(model, tokenizer, fix(model, tokenizer, "files"), Path("files"))
    assert torch.equal(torch.get_rng_state(), generator_state)
    assert model_format is not None
    assert model_format.unfixed == ([ALTERED_MODEL] if warning else [])
    return warning


SAME: dict[str, Callable[[], Any]] = {
    "prepared for training": prepare_for_training,
    "a loss of its own": lambda: assign(load_llama(), "loss_function", lambda logits, **_: logits.sum()),
    "without dropout": lambda: assign(tiny.build_bert(), "dropout", nn.Identity()),
    "weight normalization": lambda: transformers.Wav2Vec2Model(
        transformers.Wav2Vec2Config(**tiny.SHAPE, conv_dim=[8] * 7)
    ),
    "half precision": lambda: load_llama().bfloat16(),
    "a new head": lambda: load_classifier(tiny.build_bert("BertForMaskedLM"), num_labels=3),
    "an adapter with a head": lambda: adapt(load_classifier(tiny.build_llama(), num_labels=3), task_type="SEQ_CLS"),
    "an adapter on a larger vocabulary": lambda: adapt(prepare_for_training()),
    "an adapter on an unnamed base": lambda: adapt(tiny.build_llama(), use_dora=True),
    "an adapter that repeats its change of the base": lambda: adapt(load_llama(), init_lora_weights="pissa"),
    "a sentence model": lambda: load_encoder(nn.Tanh()),
}
DIFFERENT: dict[str, Callable[[], Any]] = {
    "layer classifier.0": lambda: assign(tiny.build_bert(), "classifier", nn.Sequential(nn.Linear(64, 2))),
    "layer bert.encoder.layer.0": lambda: assign(tiny.build_bert(), "bert.encoder.layer", nn.ModuleList()),
    "loads as a ReLU": lambda: assign(load_llama(), "config.hidden_act", "relu"),
    "variance_epsilon": lambda: assign(load_llama(), "config.rms_norm_eps", 0.1),
    "inv_freq": lambda: assign(load_llama(), "model.rotary_emb.inv_freq", torch.ones(16)),
    "does not take lm_head.weight": tie_head,
    "lm_head has a hook": lambda: add_hook(load_llama(), "lm_head"),
    "dropout has a hook": lambda: add_hook(tiny.build_bert(), "dropout"),
    "norm has a hook": lambda: wrap_forward(lambda forward: forward),
    "model.norm has a hook": lambda: wrap_forward(torch.enable_grad()),
    "layer.0 has a hook": lambda: assign(tiny.build_bert(), "bert.encoder.layer.0.feed_forward_chunk", lambda x: x),
    "the layer dropout": lambda: assign(tiny.build_bert(), "dropout", AlwaysDropping()),
    "the model type 'roberta'": lambda: transformers.BertForSequenceClassification(
        transformers.RobertaConfig(**tiny.SHAPE, vocab_size=64)
    ),
    "pooler.dense": lambda: adapt(load_classifier(tiny.build_bert("BertForMaskedLM")), task_type="SEQ_CLS"),
    "pad_token_id=2": lambda: adapt(load_classifier(tiny.build_llama(), pad_token_id=2), task_type="SEQ_CLS"),
    "q_proj.base_layer.weight": lambda: adapt(adapt(load_llama(), init_lora_weights=False).merge_and_unload()),
    "has no base_model.model.model.norm.weight": name_other_base,
    "_disable_adapters is True": disable_one_adapter,
    "model has another configuration": lambda: assign(load_llama(), "model.config", transformers.LlamaConfig()),
    "negative_slope": lambda: load_encoder(nn.LeakyReLU(0.5)),
}


@pytest.mark.parametrize("case", SAME)
def test_a_model_that_loads_as_it_is_stays_unmarked(case: str) -> None:
    assert check(SAME[case](), tiny.build_tokenizer()) == ""


@pytest.mark.parametrize("cause", DIFFERENT)
def test_a_model_that_loads_as_another_is_marked_with_the_cause(cause: str) -> None:
    assert cause in check(DIFFERENT[cause]())


def test_a_hook_is_unmarked_if_it_only_makes_an_output_require_gradients() -> None:
    def require_gradient(module: nn.Module, inputs: Any, states: torch.Tensor) -> None:
        states.requires_grad_(True)

    def also_scale(module: nn.Module, inputs: Any, states: torch.Tensor) -> None:
        states.mul_(2).requires_grad_(True)

    model = adapt(load_llama())
    model.get_input_embeddings().register_forward_hook(require_gradient)
    assert check(model) == ""
    model.get_input_embeddings().register_forward_hook(also_scale)
    assert "embed_tokens has a hook" in check(model)


def test_a_tokenizer_whose_class_rebuilds_it_differently_is_marked() -> None:
    words = ["[PAD]", "[UNK]", "[CLS]", "[SEP]", "[MASK]", "quick"]
    tokenizer = transformers.BertTokenizer({word: index for index, word in enumerate(words)}, do_lower_case=False)
    assert check(tiny.build_bert(), tokenizer) == ""
    tokenizer.backend_tokenizer.normalizer = tokenizers.normalizers.Lowercase()
    assert "encodes" in check(tiny.build_bert(), tokenizer)


@pytest.mark.parametrize(
    ("cause", "attribute", "value"),
    [("decodes", "backend_tokenizer.decoder", tokenizers.decoders.Fuse()), ("pads", "_pad_token_type_id", 1)],
)
def test_a_tokenizer_that_decodes_or_pads_differently_is_marked(cause: str, attribute: str, value: Any) -> None:
    words = ["[PAD]", "[UNK]", "[CLS]", "[SEP]", "[MASK]", "quick"]
    tokenizer = transformers.BertTokenizer({word: index for index, word in enumerate(words)})
    assert cause in check(tiny.build_bert(), assign(tokenizer, attribute, value))


def test_an_adapter_is_marked_unless_it_names_the_revision_of_its_base(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(constants, "HF_HUB_CACHE", str(Path("hub").absolute()))
    monkeypatch.setattr(constants, "HF_HUB_OFFLINE", True)
    repository = Path("hub/models--me--llama")
    (repository / "refs").mkdir(parents=True)
    for branch, commit, model in (("main", "a" * 40, tiny.build_llama()), ("early", "b" * 40, build_other_llama())):
        model.save_pretrained(repository / "snapshots" / commit)
        (repository / "refs" / branch).write_text(commit)

    def load_early() -> Any:
        return AutoModelForCausalLM.from_pretrained("me/llama", revision="early")

    assert "norm.weight" in check(adapt(load_early()))
    assert check(adapt(load_early(), revision="early")) == ""


def test_a_model_that_is_only_priced_is_not_loaded() -> None:
    shape = {"hidden_size": 2**16, "intermediate_size": 2**20, "num_hidden_layers": 4}  # terabytes
    with torch.device("meta"):
        model = transformers.LlamaForCausalLM(transformers.LlamaConfig(**shape))
    assert check(model) == ""


def test_the_trial_makes_no_copy_of_a_base_that_memory_could_not_hold(monkeypatch: pytest.MonkeyPatch) -> None:
    model = adapt(load_llama())
    monkeypatch.setattr(reloading, "available_memory", lambda: 1000)
    with mock.patch.object(transformers.LlamaForCausalLM, "from_pretrained") as from_pretrained:
        assert check(model) == ""
    from_pretrained.assert_not_called()


def test_the_trial_does_not_widen_the_base_of_a_sentence_models_adapter() -> None:
    tiny.build_bert("BertModel").bfloat16().save_pretrained("bert")
    tiny.build_tokenizer().save_pretrained("bert")
    model = SentenceTransformer("bert")
    model.add_adapter(LoraConfig(r=2))
    with mock.patch.object(reloading, "compare_layers", wraps=reloading.compare_layers) as compare_layers:
        assert check(model) == ""
    _, loaded = compare_layers.call_args.args
    assert next(loaded.parameters()).dtype == torch.bfloat16


@pytest.mark.parametrize("is_changed", [False, True])
def test_the_trial_of_a_task_file_makes_no_float32_copy_of_a_half_precision_base(is_changed: bool) -> None:
    tiny.build_llama().bfloat16().save_pretrained("llama")
    build_other_llama().bfloat16().save_pretrained("other")
    with disabling_wrappers() as seen:
        model = adapt(AutoModelForCausalLM.from_pretrained("llama", dtype=torch.bfloat16))
        seen.is_building = False
        if is_changed:
            model.peft_config["default"].base_model_name_or_path = "other"
        with mock.patch.object(reloading, "_compare_settings", return_value=()) as compare:
            assert bool(check(model)) == is_changed
        assert not seen.is_building
    _, loaded = compare.call_args.args
    assert find_stored(loaded.lm_head.weight) is not None


@pytest.mark.parametrize("options", [{}, {"truncation": True, "padding": "max_length", "max_length": 5}])
def test_the_trial_leaves_a_tokenizer_as_its_last_call_did(options: dict[str, Any]) -> None:
    tokenizer = tiny.build_tokenizer()
    tokenizer("w1 w2", **options)
    before = tokenizer.backend_tokenizer.to_str()
    assert not check(load_llama(), tokenizer)
    assert tokenizer.backend_tokenizer.to_str() == before

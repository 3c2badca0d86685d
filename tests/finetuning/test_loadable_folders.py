"""A model's format either has all that its library loads, or lists what it lacks."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
import torch
import transformers
from peft import LoraConfig, PeftModel, get_peft_model
from safetensors.torch import save_file
from sentence_transformers import SentenceTransformer
from sentence_transformers.sentence_transformer.modules import Dense, Router

from solvent.certificates.redirects import find_redirects, has_vocabulary_path, is_configuration
from solvent.certificates.stamps import find_malformed_stamps
from solvent.formats.model_format import MAX_COMPANIONS
from solvent.ml.training.saved_models.companions import read_companions
from tests.finetuning import tiny
from tests.finetuning.model_folders import fix, save_base

pytestmark = pytest.mark.usefixtures("library_warnings")


@pytest.fixture(autouse=True)
def _own_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def reload_adapter(model: Any, base: Any) -> Any:
    model_format = fix(model, None, "adapter")
    Path("adapter").mkdir()
    Path("adapter/adapter_config.json").write_text(model_format.files["adapter_config.json"])
    tensors = dict([*model.named_parameters(), *model.named_buffers()])
    save_file(model_format.select_saved(tensors), Path("adapter", model_format.weights_file))
    return PeftModel.from_pretrained(base, "adapter")


def test_patterns_that_match_the_same_layer_keep_their_order() -> None:
    overlapping = {"self_attn.q_proj": 64, "q_proj": 1}
    settings = LoraConfig(alpha_pattern=overlapping, rank_pattern={"v_proj": 4, "q_proj": 2}, init_lora_weights=False)
    model = get_peft_model(tiny.build_llama(), settings)
    tokens = torch.arange(4)[None]
    assert torch.equal(reload_adapter(model, tiny.build_llama())(tokens).logits, model(tokens).logits)
    saved = json.loads(Path("adapter/adapter_config.json").read_text())
    assert list(saved["rank_pattern"]) == ["q_proj", "v_proj"]  # as release 0.4.0 wrote it


def test_an_adapter_has_the_buffers_that_an_earlier_training_changed_in_its_base() -> None:
    def build_base(value: float) -> Any:
        base = tiny.build_llama()
        base.model.norm.register_buffer("average", torch.full((2,), value))
        return base

    loaded = reload_adapter(get_peft_model(build_base(3), LoraConfig(r=2)), build_base(0))
    assert loaded.get_base_model().model.norm.average.tolist() == [3, 3]


def test_an_adapter_that_peft_would_load_as_another_model_lacks_its_configuration() -> None:
    with_base = get_peft_model(tiny.build_llama(), LoraConfig(r=2))
    with_base.get_base_model().model.norm.requires_grad_(True)
    stacked = get_peft_model(tiny.build_llama(), LoraConfig(r=2))
    stacked.add_adapter("style", LoraConfig(r=2))
    stacked.base_model.set_adapter(["default", "style"])
    stacked.set_requires_grad("style", False)
    for model in (with_base, stacked):
        assert fix(model, None, "model").unfixed == ["adapter_config.json"]


def test_a_sentence_transformer_that_is_saved_as_a_state_dict_lacks_its_modules() -> None:
    save_base(tiny.build_bert("BertModel"))
    model = SentenceTransformer("base")
    model.append(Router.for_query_document([Dense(64, 8)], [Dense(64, 8)]))
    assert fix(model, None, "model").unfixed == ["modules.json"]


def test_classes_that_are_not_the_librarys_are_listed_as_unfixed() -> None:
    class Lowering(transformers.PreTrainedTokenizerFast):
        pass

    class Scaled(transformers.LlamaForCausalLM):
        pass

    save_base(tiny.build_llama())
    model_format = fix(Scaled.from_pretrained("base"), Lowering.from_pretrained("base"), "model")
    assert model_format.unfixed == ["Lowering.py", "Scaled.py"]


@pytest.mark.parametrize(
    "names", [["tokenization.py"], [f"{number:02}.txt" for number in range(MAX_COMPANIONS + 1)]], ids=["code", "many"]
)
def test_files_that_a_task_cannot_fix_are_listed_as_unfixed(names: list[str]) -> None:
    class Custom:
        def save_pretrained(self, folder: str) -> None:
            Path(folder).mkdir()
            for name in names:
                Path(folder, name).touch()

    model_format = fix(tiny.build_bert(), Custom(), "model")
    assert set(names) <= set(model_format.unfixed)
    assert "config.json" in model_format.files


@pytest.mark.parametrize(
    ("kind", "sizes", "processor"),
    [
        ("bert", tiny.SHAPE, "BertTokenizer"),
        ("llama", tiny.SHAPE | {"vocab_size": 8}, "LlamaTokenizer"),
        ("gpt2", {"n_embd": 8, "n_layer": 1, "n_head": 1}, "GPT2Tokenizer"),
        ("t5", {"d_model": 8, "d_ff": 8, "num_layers": 1, "num_heads": 1}, "T5Tokenizer"),
        ("vit", tiny.SHAPE, "ViTImageProcessorPil"),
    ],
)
def test_ordinary_models_raise_no_doubt(kind: str, sizes: dict[str, int], processor: str) -> None:
    model = transformers.AutoModel.from_config(transformers.AutoConfig.for_model(kind, **sizes))
    model_format = fix(model, getattr(transformers, processor)(), "model")
    assert model_format.unfixed == []
    files = read_companions(Path("model")) | {name: text.encode() for name, text in model_format.files.items()}
    assert not has_vocabulary_path(files.get("tokenizer.json", b""))
    for name in filter(is_configuration, files):
        settings = json.loads(files[name])
        assert find_redirects(name, settings) == find_malformed_stamps(settings) == []

"""A model of ``from_pretrained`` refers to its hub, and what was changed after loading is uploaded."""

from __future__ import annotations

import warnings
from functools import partial
from pathlib import Path

import peft
import pytest
import torch
import transformers

from solvent.formats.four_bit import find_codes
from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.frontends.objects import from_objects
from solvent.ml.submitter.tasks.results import fetch_trained
from tests.scenarios.hub_tasks import INDEX, ask, list_uploaded, submit
from tests.scenarios.market import Market
from tests.support.hub import REPOSITORY, running_hub

SIZES = {"vocab_size": 64, "hidden_size": 32, "intermediate_size": 48, "num_hidden_layers": 1, "num_attention_heads": 2}


@pytest.mark.usefixtures("sealed_only")
def test_lora_on_a_sharded_model_uploads_only_its_resized_embeddings(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "home"))
    torch.manual_seed(0)
    published = transformers.LlamaForCausalLM(transformers.LlamaConfig(**SIZES, tie_word_embeddings=True))
    published.to(torch.bfloat16).save_pretrained(tmp_path / "saved", max_shard_size="8KB")
    with running_hub(tmp_path / "hub", monkeypatch) as hub:
        hub.publish({path.name: path.read_bytes() for path in (tmp_path / "saved").iterdir()})
        base = transformers.AutoModelForCausalLM.from_pretrained(REPOSITORY, local_files_only=True)
        base.resize_token_embeddings(66, mean_resizing=False)
        model = peft.get_peft_model(base, peft.LoraConfig(task_type="CAUSAL_LM", r=2))
        optimizer = torch.optim.AdamW([one for one in model.parameters() if one.requires_grad], lr=0.01)
        tokens = torch.randint(66, (8, 6))
        data = {"input_ids": tokens, "labels": tokens}
        config = from_objects(model, None, optimizer, data, steps=4, batch_size=2, compare=False)
        bundle, market = compile_task(config, tmp_path / "task"), Market(tmp_path, reach=hub.reach)
        market.solver("//Solver1").turn()
        market.verifier("//Verifier1").turn()
        name = submit(market.chain, bundle, ask(hub))
        uploaded = [one for one in list_uploaded(market, bundle) if "lora_" not in one and "rotary" not in one]
        assert uploaded == ["model.base_model.model.model.embed_tokens.weight:bf16"]
        market.run_until(name, "settled")
        assert hub.count(INDEX) == 3, "the submitter's test, the solver and the verifier"
    fetch_trained(market.chain, name, bundle).load_into(model)
    assert [bool(one.any()) for key, one in model.named_parameters() if "lora_B" in key] == [True, True]


@pytest.mark.thorough
@pytest.mark.parametrize("is_published_packed", [True, False])
def test_workers_never_download_a_4_bit_base_unpacked(
    is_published_packed: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "home"))
    sizes = SIZES | {"hidden_size": 128, "intermediate_size": 128}
    transformers.LlamaForCausalLM(transformers.LlamaConfig(**sizes)).bfloat16().save_pretrained(tmp_path / "plain")
    four_bits = {"quantization_config": transformers.BitsAndBytesConfig(load_in_4bit=True), "device_map": "cpu"}
    load = partial(transformers.AutoModelForCausalLM.from_pretrained, local_files_only=True, **four_bits)
    load(tmp_path / "plain").save_pretrained(tmp_path / "packed")
    published = tmp_path / ("packed" if is_published_packed else "plain")
    with running_hub(tmp_path / "hub", monkeypatch) as hub, warnings.catch_warnings(action="ignore"):
        hub.publish({path.name: path.read_bytes() for path in published.iterdir()})
        model = peft.get_peft_model(load(REPOSITORY), peft.LoraConfig(task_type="CAUSAL_LM", r=2))
        optimizer = torch.optim.AdamW([one for one in model.parameters() if one.requires_grad], lr=0.01)
        tokens = torch.randint(64, (8, 6))
        data = {"input_ids": tokens, "labels": tokens}
        config = from_objects(model, None, optimizer, data, steps=2, batch_size=2, compare=False)
        bundle = compile_task(config, tmp_path / "task")
        market = Market(tmp_path, reach=hub.reach)
        market.solver("//Solver1").turn()
        market.verifier("//Verifier1").turn()
        name = submit(market.chain, bundle, ask(hub))
        assert find_codes(bundle.start).keys().isdisjoint(list_uploaded(market, bundle)) == is_published_packed
        market.run_until(name, "settled")
        assert bool(hub.count("model.safetensors")) == is_published_packed

"""``solvent verify --task`` with the unmodified scripts of the libraries' trainers."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import closing, nullcontext
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from safetensors.torch import load_file, save_file
from transformers.models.llama.modeling_llama import LlamaRotaryEmbedding

from solvent.ml import harness
from tests.finetuning import tiny
from tests.solvent.certificates.scripts import check, describe_claim, publish
from tests.solvent.certificates.verifying import list_standings
from tests.support.notebook import Notebook

pytestmark = pytest.mark.usefixtures("library_warnings")
LORA = """
import sys, torch, solvent
from peft import LoraConfig, get_peft_model
from transformers import AutoModelForCausalLM, AutoTokenizer, Trainer, TrainingArguments, set_seed

set_seed(0)
model = AutoModelForCausalLM.from_pretrained(sys.argv[1])
# base
model = get_peft_model(model, LoraConfig(r=2, task_type="CAUSAL_LM"))
rows = [{"input_ids": [row, 7, 8, 9], "labels": [row, 7, 8, 9]} for row in range(6, 22)]
arguments = TrainingArguments("out", max_steps=2, use_cpu=True, save_strategy="no", disable_tqdm=True)
tokenizer = AutoTokenizer.from_pretrained(sys.argv[1])
trainer = Trainer(model, arguments, train_dataset=rows[4:], eval_dataset=rows[:4], processing_class=tokenizer)
# earlier
result = solvent.train(trainer, budget=50, certify="model", compare=False)
"""
SCORE = """
trainer.log_metrics("train", result.metrics)
trainer.evaluate()
solvent.evaluate(trainer, budget=50, certify="model")
"""
HARNESS = """
from lm_eval.api.instance import Instance
from solvent.ml.harness import SolventLM

model = SolventLM("llama", budget=50, certify="model")
answers = model.loglikelihood([Instance("loglikelihood", {}, ("w1 w2", f" w{row}"), row) for row in range(4)])
assert all(likelihood < 0 for likelihood, _ in answers)
model.generate_until([Instance("generate_until", {}, (f"w{row}", {"max_gen_toks": 2}), row) for row in range(2)])
"""


@pytest.fixture
def notebook(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Notebook]:
    monkeypatch.chdir(tmp_path)
    tiny.build_llama().save_pretrained("llama")
    tiny.build_tokenizer().save_pretrained("llama")
    with closing(Notebook(tmp_path, monkeypatch)) as notebook:
        yield notebook


@pytest.mark.thorough
def test_an_adapter_and_its_score_are_confirmed_although_a_rotary_frequency_rounds(notebook: Notebook) -> None:
    publish(notebook, LORA + SCORE, "llama")
    compute = LlamaRotaryEmbedding.compute_default_rope_parameters

    def compute_on_another_cpu(*arguments: Any, **options: Any) -> Any:
        frequencies, scaling = compute(*arguments, **options)
        return frequencies * (1 + 2e-7), scaling

    with mock.patch.object(LlamaRotaryEmbedding, compute.__name__, staticmethod(compute_on_another_cpu)):
        document = check(notebook, LORA + SCORE, "--replay", "all", "--", "llama")
    assert document["ok"], document["error"]
    assert list(list_standings(document).values()) == ["chain", *["checked"] * 4]
    assert "up to rounding" in describe_claim(document)


@pytest.mark.thorough
def test_another_seed_path_or_release_is_no_forgery_but_another_base_is(notebook: Notebook) -> None:
    publish(notebook, LORA, "llama")
    shutil.copytree("llama", "moved")
    newer = "vars(model.peft_config['default']).update(peft_version='99.0', inference_mode=False, eva_config={})"
    for text, base, words in (
        (LORA.replace("set_seed(0)", ""), "llama", "needs a seed"),
        (LORA, "moved", "`base_model_name_or_path`"),
        (LORA.replace("# earlier", newer), "llama", "another version of its library"),
    ):
        document = check(notebook, text, "--replay", "all", "--", base)
        assert (document["verdict"], list_standings(document)["computation"]) == ("unconfirmed", "checked"), document
        assert words in document["error"]
    other_base = LORA.replace("# base", "for weight in model.parameters(): weight.data = 2 * weight.data")
    assert check(notebook, other_base, "--", "llama")["verdict"] == "failed"
    weights = {name: tensor.clone() for name, tensor in load_file("llama/model.safetensors").items()}
    weights["model.layers.0.mlp.up_proj.weight"][0] += 1
    save_file(weights, "llama/model.safetensors")
    assert check(notebook, LORA, "--", "llama")["verdict"] == "failed"


@pytest.mark.thorough
def test_a_trainer_that_trains_twice_is_confirmed(notebook: Notebook) -> None:
    text = LORA.replace("# earlier", "solvent.train(trainer, budget=50, compare=False)")
    publish(notebook, text, "llama")
    document = check(notebook, text, "--", "llama")
    assert describe_claim(document).startswith("checked"), document


@pytest.mark.thorough
def test_a_bare_model_confirms_a_trainers_score(notebook: Notebook) -> None:
    text = LORA.replace("model = get_peft", "# ").replace("result =", "#")
    publish(notebook, text + "solvent.evaluate(trainer, budget=50, certify='model')", "llama")
    document = check(notebook, text + "model.config.use_cache = True; solvent.evaluate(trainer)", "--", "llama")
    assert document["ok"], document


@pytest.mark.thorough
def test_the_harness_gets_the_certified_answers(notebook: Notebook) -> None:
    with mock.patch.object(harness, "connected", return_value=nullcontext((notebook.me.seed, notebook.client))):
        publish(notebook, HARNESS)
    document = check(notebook, HARNESS)
    assert list(list_standings(document).values()) == ["checked", "checked", "publisher", "checked", "checked"], (
        document
    )


@pytest.mark.thorough
def test_a_lightning_script_is_confirmed(notebook: Notebook) -> None:
    text = (Path(__file__).parents[2] / "examples/finetuning/lightning_module.py").read_text()
    text = text.replace("spirals(1000)", "spirals(64)").replace("budget=10", "budget=50, certify='model'")
    publish(notebook, text)
    document = check(notebook, text)
    assert describe_claim(document).startswith("checked"), document


@pytest.mark.thorough
def test_a_baseline_without_the_adapter_is_not_the_folders_score(notebook: Notebook) -> None:
    text = f"{LORA}with model.disable_adapter(): solvent.evaluate(trainer, budget=50){SCORE}"
    publish(notebook, text, "llama")
    document = check(notebook, text, "--", "llama")
    assert document["ok"], document["error"]
    assert list(list_standings(document).values())[-1] == "checked"
    assert "No callback ran" not in str(document["warnings"])
    callback = "from transformers import TrainerCallback; trainer.add_callback(TrainerCallback())"
    assert "No callback ran" in str(check(notebook, LORA.replace("# earlier", callback), "--", "llama")["warnings"])

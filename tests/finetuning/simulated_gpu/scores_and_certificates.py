"""`solvent.evaluate`, `SolventLM` and task files with a GPU. `test_simulated_gpu.py` runs this."""

from __future__ import annotations

import runpy
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from click.testing import CliRunner
from lm_eval.api.instance import Instance
from lm_eval.models.huggingface import HFLM
from torch import nn
from transformers import Trainer, TrainingArguments

import solvent
from solvent.cli.verify import command as verify
from solvent.ml.capture.compile_file import capture_file
from solvent.ml.harness import SolventLM
from solvent.ml.training.bundle import Bundle
from tests.finetuning import tiny
from tests.finetuning.simulated_gpu.device import GPU
from tests.finetuning.simulated_gpu.placement import require_on_gpu
from tests.support.evaluations import terms_of
from tests.support.notebook import Notebook
from tests.support.verdicts import ACCEPTING

pytestmark = pytest.mark.usefixtures("library_warnings", "elsewhere")
PLAIN = """
import torch
from torch import nn

torch.manual_seed(0)
rows = torch.rand(32, 6).to(DEVICE), (torch.arange(32) % 2).to(DEVICE)
DATA, STEPS, BATCH_SIZE = (rows, rows), 3, 8
class_weights = torch.tensor([1.0, 2.0], device=DEVICE)

def build():
    model = nn.Sequential(nn.Linear(6, 16), nn.ReLU(), nn.Linear(16, 2))
    nn.init.xavier_normal_(model[0].weight)
    loss = lambda logits, labels: nn.functional.cross_entropy(logits, labels, class_weights)
    return model.to(DEVICE), loss, torch.optim.Adam(model.parameters())
"""
STEP = """
def step(model, loss, optimizer, x, y):
    optimizer.zero_grad()
    value = loss(model(x.to(DEVICE) + torch.randn(8, 6, device=DEVICE)), y.to(DEVICE))
    value.backward()
    optimizer.step()
    return value
"""
HALF_LORA = """
import peft, torch, transformers

def build():
    torch.manual_seed(0)
    base = transformers.AutoModelForCausalLM.from_pretrained("base", dtype=torch.bfloat16)
    model = peft.get_peft_model(base, peft.LoraConfig(task_type="CAUSAL_LM"))
    rows = [{"input_ids": [6, 7, row], "labels": [6, 7, row]} for row in range(8, 24)]
    arguments = transformers.TrainingArguments("out", max_steps=2, use_cpu=DEVICE == "cpu")
    trainer = transformers.Trainer(model, arguments, train_dataset=rows)
    assert model.device.type == DEVICE
    return trainer
"""
FILES = {"plain": PLAIN, "step": PLAIN + STEP, "half-lora": HALF_LORA}


def write_file(text: str, device: str) -> Path:
    path = Path(f"on_{device}.py").absolute()
    simulation = "" if device == "cpu" else "import tests.finetuning.simulated_gpu.device\n"
    path.write_text(f"{simulation}DEVICE = {device!r}\n{text}")
    return path


@pytest.mark.parametrize("as_script", [False, True])
@pytest.mark.parametrize("kind", FILES)
def test_a_task_file_compiles_as_on_the_cpu(kind: str, as_script: bool) -> None:
    tiny.build_llama().bfloat16().save_pretrained("base")
    for device in ("cpu", "mps"):
        capture_file(write_file(FILES[kind], device), Path(device), as_script=as_script)
    assert Bundle.open(Path("mps")).record == Bundle.open(Path("cpu")).record


def test_a_script_and_its_score_are_verified_with_and_without_a_gpu(notebook: Notebook) -> None:
    script = runpy.run_path(str(write_file(PLAIN, "mps")))
    model, *others = script["build"]()
    solvent.train(model, *others, script["DATA"], steps=3, batch_size=8, certify="model", **notebook.terms)
    solvent.evaluate(model, script["rows"], certify="model", **terms_of(notebook))
    for device in ("mps", "cpu"):
        notebook.move_to(f"reader with {device}")
        checks = ["--task", str(write_file(PLAIN, device)), "--replay", "all", "--accept", "overlap", "--json"]
        result = CliRunner().invoke(verify, ["model", "--genesis", notebook.site.genesis.hex(), *ACCEPTING, *checks])
        assert result.exit_code == 0, result.output
        assert "compiles to the certified program" in result.stdout


def test_an_evaluation_is_the_same_task_as_on_the_cpu(notebook: Notebook) -> None:
    def evaluate(device: Any) -> bytes:
        torch.manual_seed(0)
        model = nn.Sequential(nn.Linear(6, 2), nn.BatchNorm1d(2)).to(device).eval()
        x = torch.rand(16, 6).to(device)
        mean = x.mean(0)
        model(x).sum().backward()
        labels = (torch.arange(16) % 2).to(device)
        score = solvent.evaluate(model, (x, labels), preprocess=lambda rows: rows - mean, **terms_of(notebook))
        model(x - mean).sum().backward()
        return score.task

    assert evaluate(GPU) == evaluate("cpu")


def test_a_trainer_gets_the_score_of_its_own_evaluation(notebook: Notebook) -> None:
    rows = [{"input_ids": list(range(6, 9 + row % 5)), "label": row % 2} for row in range(20)]
    model = tiny.build_bert()
    trainer = Trainer(model, TrainingArguments("out"), eval_dataset=rows, processing_class=tiny.build_tokenizer())
    score = solvent.evaluate(trainer, certify="model", **terms_of(notebook))
    require_on_gpu(model)
    assert score.metrics["loss"] == pytest.approx(trainer.evaluate()["eval_loss"], 1e-4)


def test_the_harness_gets_its_own_answers(notebook: Notebook) -> None:
    model = tiny.build_llama().eval().to(GPU)
    own = HFLM(model, tokenizer=tiny.build_tokenizer())
    proven = SolventLM(model, tokenizer=tiny.build_tokenizer(), certify="model", **terms_of(notebook))
    pairs = [Instance("loglikelihood", {}, (context, " w3"), 0) for context in ("w1", "w2 w9")]
    prompts = [Instance("generate_until", {}, (text, {"until": [], "max_gen_toks": 4}), 0) for text in ("w1", "w2 w9")]
    np.testing.assert_allclose(proven.loglikelihood(pairs), own.loglikelihood(pairs), atol=1e-4)
    assert proven.generate_until(prompts) == own.generate_until(prompts)
    require_on_gpu(model)

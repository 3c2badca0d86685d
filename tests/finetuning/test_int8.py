"""int8 with Transformers: a trainer's switch, and ``solvent bench int8``."""

import json

import numpy as np
import pytest
import torch
import transformers
from peft import LoraConfig, get_peft_model

import solvent
from solvent.bench.report import silent
from solvent.bench.training import int8
from solvent.bench.training.int8_variants import Variant, multiply
from solvent.ml.exact.definition import apply_once
from solvent.ml.exact.devices import open_backend
from solvent.ml.exact.selftest import compute_node
from solvent.runtime.vm.types import TensorType


def apply(op, attributes, *arrays):
    types = [TensorType("u8" if array.dtype == np.uint8 else "f32", array.shape) for array in arrays]
    return compute_node(open_backend(), apply_once(op, attributes, types), arrays)


def test_the_emulation_that_compares_definitions_rounds_as_the_kernels_do():
    a, b = np.random.default_rng(0).normal(size=(2, 40, 320)).astype(np.float32)
    (exact,) = apply("matmul_int8", (40, 40), *apply("quantize_int8", (0,), a), *apply("quantize_int8", (0,), b))
    emulated = multiply(torch.tensor(a), torch.tensor(b), Variant()).numpy()
    assert np.linalg.norm(emulated - exact) < 0.05 * np.linalg.norm(a @ b.T - exact)


@pytest.mark.thorough
def test_the_benchmark_trains_in_each_mode_and_resumes(tmp_path, monkeypatch):
    monkeypatch.setattr(torch, "set_num_threads", lambda _: None)
    report = int8.run(True, silent, results=tmp_path / "results.json")
    (losses,) = report.figures["held_out_losses"].values()
    assert losses["float32"][0] < 5 < np.log(256)
    assert losses["float32"] != losses["int8"] == pytest.approx(losses["float32"], rel=0.005)
    assert losses["float32"] != losses["bfloat16"] == pytest.approx(losses["float32"], rel=0.005)
    assert len(json.loads((tmp_path / "results.json").read_text())) == 3
    monkeypatch.setattr(int8, "train", lambda *_: pytest.fail("it trains again"))
    assert int8.run(True, silent, results=tmp_path / "results.json").figures == report.figures


@pytest.mark.usefixtures("library_warnings", "elsewhere")
def test_a_trainer_with_lora_on_bfloat16_weights_trains_in_int8(notebook, capsys):
    def build(dtype):
        torch.manual_seed(0)
        sizes = {"hidden_size": 384, "intermediate_size": 512, "num_hidden_layers": 1, "num_attention_heads": 6}
        base = transformers.LlamaForCausalLM(transformers.LlamaConfig(vocab_size=512, **sizes)).bfloat16().to(dtype)
        rows = [{"input_ids": row, "labels": row} for row in torch.randint(20, (24, 64)).tolist()]
        arguments = transformers.TrainingArguments(max_steps=3, learning_rate=0.01, report_to="none", use_cpu=True)
        return transformers.Trainer(
            get_peft_model(base, LoraConfig(target_modules="all-linear")), arguments, None, rows
        )

    wanted = build(torch.float32).train().training_loss
    found = solvent.train(build(torch.bfloat16), matmul="int8", **notebook.terms).training_loss
    assert wanted != found == pytest.approx(wanted, rel=0.002)
    # Seven layers and the output layer, forward and backward; nothing needs the gradient of the embeddings.
    assert "int8 replaces 13 matmuls" in (printed := capsys.readouterr().out)
    assert "in the median layer" in printed

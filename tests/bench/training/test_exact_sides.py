"""The sides of ``solvent bench exact``: which are measured, what they compute, and how they are compared."""

from dataclasses import replace

import pytest
import torch

from solvent.bench.process_usage import Spent
from solvent.bench.training.architectures import (
    ARCHITECTURES,
    CHATS,
    IGNORED_LABEL,
    LLAMA,
    PADDING_TOKEN,
    QWEN3,
    RESNET18,
    build_chats,
)
from solvent.bench.training.exact import _remarks, choose_models, choose_sides, compare
from solvent.bench.training.exact_sides import open_side
from solvent.bench.training.lora_llama import LoraLlama
from solvent.bench.training.torch_matmuls import name_library


@pytest.mark.parametrize(("gflops", "autocast"), [(190.0, {"bfloat16", "bfloat16_compiled"}), (1.5, set())])
def test_autocast_is_left_out_where_bfloat16_is_emulated(gflops, autocast):
    matmuls = {"float32": {"gflops": 75.0}, "bfloat16": {"gflops": gflops}}
    assert set(choose_sides(False, matmuls)) == {"exact", "int8", "eager", "compiled"} | autocast
    assert set(choose_sides(True, matmuls)) == {"exact", "int8", "eager"} | autocast - {"bfloat16_compiled"}


def test_a_quick_run_measures_a_fine_tuned_model_only_if_it_is_named():
    assert choose_models(quick=True, only="") == list(ARCHITECTURES)
    assert choose_models(quick=True, only="resnet-18") == [RESNET18]
    assert RESNET18 in choose_models(quick=False, only="")


@pytest.mark.extended
def test_resnet_18_and_the_layers_of_qwen3_have_their_published_sizes():
    with torch.device("meta"):
        assert sum(one.numel() for one in RESNET18.build().parameters()) == 11_689_512
        assert sum(one.numel() for one in QWEN3.build().blocks[0].parameters() if not one.requires_grad) == 15_730_944


def test_the_remarks_state_no_development_targets():
    matmuls = {"float32": {"gflops": 75.0}, "bfloat16": {"gflops": 190.0}}
    figures = {"models": [], "device": "cpu", "kernels": "avx2", "pytorch_matmuls": matmuls}
    assert "target" not in " ".join(_remarks(figures, quick=False, busy=False)).lower()


@pytest.mark.parametrize(("setting", "advised"), [("", True), ("0", True), ("1", False)])
def test_the_remarks_advise_keeping_activations_only_if_that_is_off(monkeypatch, setting, advised):
    monkeypatch.setenv("SOLVENT_KEEP_ACTIVATIONS", setting)
    matmuls = {"float32": {"gflops": 75.0}, "bfloat16": {"gflops": 190.0}}
    gas = {"gas": 100, "work_gas": 112, "int8_gas": 80, "int8_work_gas": 92}
    models = [{"model": "Llama", "times": [gas], "failures": {}}]
    figures = {"models": models, "device": "cpu", "kernels": "avx2", "pytorch_matmuls": matmuls}
    remarks = " ".join(_remarks(figures, quick=False, busy=False))
    assert "1.12 times the gas" in remarks
    assert ("SOLVENT_KEEP_ACTIVATIONS=1 keeps" in remarks) == advised


def test_sides_that_were_measured_under_different_load_are_compared_through_their_eager_neighbours():
    seconds = {"exact": (7, 10), "int8": (10, 20), "bfloat16": (24, 30)}
    row = compare({name: [(Spent(ours, ours), Spent(eager, eager))] for name, (ours, eager) in seconds.items()})
    assert (row["eager_ratio"], row["int8_eager_cpu_ratio"]) == (0.7, 0.5)
    assert row["int8_bfloat16_cpu_ratio"] == pytest.approx(0.5 / 0.8)


@pytest.mark.parametrize(
    ("trace", "named"),
    [
        (
            "onednn_verbose,v1,primitive,exec,cpu,matmul,brg:avx512_core,undef",
            ("oneDNN", "brg:avx512_core"),
        ),
        ("MKL_VERBOSE Intel(R) Architecture processors\nMKL_VERBOSE SGEMM(N,N)", ("MKL", "not reported")),
        ("MKL_VERBOSE Extensions 2 (Intel(R) AVX2) enabled processors\nMKL_VERBOSE SGEMM(N,N)", ("MKL", "AVX2")),
    ],
)
def test_the_library_is_read_from_its_verbose_output(trace, named):
    assert name_library(trace) == named


@pytest.mark.extended
@pytest.mark.parametrize(("side", "dtype"), [("eager", torch.float32), ("bfloat16", torch.bfloat16)])
def test_only_autocast_computes_in_bfloat16(side, dtype):
    seen = []
    model = replace(ARCHITECTURES[0], batch=2, loss=lambda logits, _: seen.append(logits.dtype) or logits.sum())
    open_side(side, model, "cpu").step(0)
    assert seen == [dtype]


@pytest.mark.extended
@pytest.mark.thorough
def test_the_llama_has_the_parameters_of_smollm2_and_trains_only_adapters():
    with torch.device("meta"):
        assert sum(one.numel() for one in LLAMA.build().parameters() if not one.requires_grad) == 134_515_008
    side = open_side("int8", replace(LLAMA, build=lambda: LoraLlama(49152, 64, 64, 1, 1), batch=2), "cpu")
    side.use(1)
    side.step(0)
    changed = [name for name, array in side.executor.state().items() if (array != side.state[name]).any()]
    assert changed
    assert all(".down.weight" in name or ".up.weight" in name for name in changed)


@pytest.mark.extended
def test_both_sides_compute_the_same_loss_of_padded_chats_with_masked_prompts():
    chats = replace(CHATS, build=lambda: LoraLlama(50, 64, 16, 1, 1, PADDING_TOKEN), data=lambda: build_chats(64, 50))
    ours, theirs = (open_side(side, chats, "cpu") for side in ("exact", "eager"))
    ours.use(1)
    batch = ours.inputs.batch(0)
    assert PADDING_TOKEN in batch["tokens"]
    assert 0.5 <= (batch["next"] == IGNORED_LABEL).mean() < 0.6
    wanted = theirs.loss_of(torch.tensor(batch["tokens"]), torch.tensor(batch["next"]).long())
    loss = ours.executor.advance(ours.job, 0, batch, ours.inputs.scalars(0))["loss"]
    assert loss == pytest.approx(wanted.item(), rel=1e-5)

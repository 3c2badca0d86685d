"""A base that bitsandbytes loaded in 4 bits trains the adapter that bitsandbytes trains, and stays packed."""

from __future__ import annotations

import runpy
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest import mock

import bitsandbytes
import pytest
import torch
import transformers
import trl
from bitsandbytes.nn.parametrize import replace_parameter_4bit
from datasets import Dataset
from lm_eval.api.instance import Instance
from peft import (
    LoraConfig,
    PeftModel,
    get_peft_model,
    get_peft_model_state_dict,
    prepare_model_for_kbit_training,
    set_peft_model_state_dict,
)
from safetensors.torch import load_file
from torch import nn
from torch.utils.data import DataLoader
from transformers import AutoModelForCausalLM, BitsAndBytesConfig, Trainer, TrainingArguments

import solvent
from solvent.formats.four_bit import find_codes
from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.frontends.objects import from_objects
from solvent.ml.capture.frontends.trainers import find_loop
from solvent.ml.capture.user_step import wrappers
from solvent.ml.capture.user_step.four_bit_layers import exposing_scales, list_four_bit_layers
from solvent.ml.capture.user_step.other_quantizations import UnsupportedQuantization
from solvent.ml.harness import SolventLM
from solvent.ml.submitter.errors import BudgetExceeded, InvalidRequest
from solvent.ml.submitter.tasks import task_files
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.precision.four_bit_levels import LEVELS
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.vm.check import CheckedProgram
from tests.finetuning import tiny
from tests.finetuning.model_folders import capture_here
from tests.solvent.certificates.verifying import list_standings, verify
from tests.support.notebook import Notebook
from tests.support.submitting import fetch_model
from tests.support.verdicts import ACCEPTED

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings", "elsewhere")]
TOKENS = (torch.arange(20)[:, None] * 3 + torch.arange(8)) % 50 + 6
ROWS = [{"input_ids": row, "labels": row} for row in TOKENS.tolist()]
OPTIONS: dict[str, Any] = {
    "output_dir": "out",
    "use_cpu": True,
    "per_device_train_batch_size": 4,
    "gradient_accumulation_steps": 2,
    "num_train_epochs": 2,
    "learning_rate": 3e-3,
    "save_strategy": "no",
    "disable_tqdm": True,
}
TASK_FILE = """
import torch
from peft import LoraConfig, get_peft_model
from transformers import AutoModelForCausalLM, BitsAndBytesConfig, Trainer, TrainingArguments

SOLVENT_COMPARE = False

def load():
    settings = BitsAndBytesConfig(
        load_in_4bit=True, bnb_4bit_quant_type="nf4", bnb_4bit_use_double_quant=True, bnb_4bit_compute_dtype="{dtype}"
    )
    return AutoModelForCausalLM.from_pretrained("base", quantization_config=settings, dtype="{dtype}", device_map="cpu")

def build():
    base = load()
    torch.manual_seed(0)
    model = get_peft_model(base, LoraConfig(r=2, lora_alpha=64, task_type="CAUSAL_LM"))
    rows = [{{"input_ids": row, "labels": row}} for row in (torch.arange(8)[:, None] + torch.arange(6, 10)).tolist()]
    options = {{"per_device_train_batch_size": 4, "learning_rate": 0.01, "save_strategy": "no", "disable_tqdm": True}}
    return Trainer(model, TrainingArguments("out", max_steps=2, use_cpu=True, **options), train_dataset=rows)
"""
WITHOUT_LIBRARIES = """
import pathlib, sys
sys.modules.update(bitsandbytes=None, torch=None)
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.local import run_locally
_, state = run_locally(Bundle.open(pathlib.Path(sys.argv[1])), 0, 1, lambda *_: None)
learned = [abs(state[name]).max() for name in state if name.startswith("model.") and "lora_B" in name]
assert 0 < min(learned) <= max(learned) < 1
"""


def save_base(dtype: torch.dtype = torch.float32, **sizes: int) -> None:
    """Save a Qwen2, which has layers with and without a bias."""
    torch.manual_seed(0)
    shape: dict[str, Any] = tiny.SHAPE | {"num_key_value_heads": 1} | sizes
    settings = transformers.Qwen2Config(**shape, vocab_size=len(tiny.WORDS), pad_token_id=0, eos_token_id=2)
    model = transformers.Qwen2ForCausalLM(settings)
    for name, parameter in model.named_parameters():
        parameter.data = torch.randn_like(parameter) / 10 + ("norm" in name)
    model.to(dtype).save_pretrained("base")


def load_base(dtype: torch.dtype = torch.float32, folder: str = "base", **options: Any) -> Any:
    options = {"quant_type": "nf4", "compute_dtype": dtype} | options
    settings = BitsAndBytesConfig(load_in_4bit=True, **{f"bnb_4bit_{name}": value for name, value in options.items()})
    return AutoModelForCausalLM.from_pretrained(folder, quantization_config=settings, dtype=dtype, device_map="cpu")


def adapt(base: Any, **options: Any) -> Any:
    torch.manual_seed(0)
    return get_peft_model(base, LoraConfig(r=4, task_type="CAUSAL_LM", target_modules="all-linear", **options))


def build_trainer(model: Any, **options: Any) -> Trainer:
    return Trainer(model, TrainingArguments(**OPTIONS | options), train_dataset=ROWS, eval_dataset=ROWS)


def compile_trainer(trainer: Trainer, folder: Path, **settings: Any) -> Bundle:
    return compile_task(find_loop(trainer).record(**settings), folder)


def read_trained(model: nn.Module) -> torch.Tensor:
    return torch.cat([tensor.detach().float().flatten() for tensor in model.parameters() if tensor.requires_grad])


def assert_same_adapter(ours: nn.Module, theirs: nn.Module, start: torch.Tensor) -> None:
    moved = (read_trained(theirs) - start).norm()
    assert moved > 0.1
    assert (read_trained(ours) - read_trained(theirs)).norm() < 1e-4 * moved


def assert_trains_as_bitsandbytes(build: Callable[[], Any], notebook: Notebook) -> None:
    theirs = build()
    start = read_trained(theirs.model)
    for layer in list_four_bit_layers(theirs.model).values():
        # On a CPU with AVX512-BF16, an evaluation repacks the weights, and bitsandbytes then fails to train.
        layer.support_avx512bf16_for_cpu = False
    theirs.train()
    ours = build()
    solvent.train(ours, **notebook.terms)
    assert_same_adapter(ours.model, theirs.model, start)


@pytest.mark.parametrize("quant_type", LEVELS)
def test_the_table_is_that_of_the_librarys_kernel(quant_type: str) -> None:
    codes = torch.arange(256, dtype=torch.uint8)[:, None]
    theirs = torch.ops.bitsandbytes.dequantize_4bit(codes, torch.ones(8), 64, quant_type, (8, 64), torch.float32)
    levels = torch.tensor(LEVELS[quant_type])
    assert torch.equal(theirs.view(256, 2), torch.cartesian_prod(levels, levels))


@pytest.mark.thorough(except_cases=["nf4-True"])
@pytest.mark.parametrize("is_double", [False, True])
@pytest.mark.parametrize("quant_type", LEVELS)
def test_a_trainer_ends_with_the_adapter_of_bitsandbytes(
    quant_type: str, is_double: bool, notebook: Notebook, capsys: pytest.CaptureFixture[str]
) -> None:
    def build() -> Trainer:
        base = prepare_model_for_kbit_training(load_base(quant_type=quant_type, use_double_quant=is_double))
        return build_trainer(adapt(base), eval_strategy="epoch")

    save_base()
    assert_trains_as_bitsandbytes(build, notebook)
    output = "".join(capsys.readouterr())
    assert "would train the same as trainer.train()" in output
    assert "another model" not in output


def build_trl_trainer(kind: str, bf16: bool = False) -> Any:
    trainer_class, settings_class, rows = {
        "sft": (trl.SFTTrainer, trl.SFTConfig, "chats"),
        "dpo": (trl.DPOTrainer, trl.DPOConfig, "preferences"),
    }[kind]
    base = load_base(use_double_quant=True)
    torch.manual_seed(0)
    return trainer_class(
        base,
        args=settings_class(**OPTIONS, bf16=bf16),
        train_dataset=Dataset.from_list(tiny.list_rows(rows, 20)),
        processing_class=tiny.build_tokenizer(),
        peft_config=LoraConfig(r=4, task_type="CAUSAL_LM", target_modules="all-linear"),
    )


@pytest.mark.thorough
@pytest.mark.parametrize("kind", ["sft", "dpo"])
def test_trl_ends_with_the_adapter_of_bitsandbytes(kind: str, notebook: Notebook) -> None:
    save_base()
    assert_trains_as_bitsandbytes(lambda: build_trl_trainer(kind), notebook)


@pytest.mark.thorough
def test_trls_bfloat16_adapter_gets_the_float32_result_rounded_once(notebook: Notebook) -> None:
    save_base()
    ours = build_trl_trainer("sft", bf16=True)
    theirs = build_trl_trainer("sft")
    set_peft_model_state_dict(theirs.model, get_peft_model_state_dict(ours.model))  # whose start TRL has rounded
    theirs.train()
    solvent.train(ours, **notebook.terms)
    assert {tensor.dtype for tensor in ours.model.parameters() if tensor.requires_grad} == {torch.bfloat16}
    torch.testing.assert_close(read_trained(ours.model), read_trained(theirs.model), rtol=2**-8, atol=1e-5)


@pytest.mark.thorough
@pytest.mark.parametrize("variant", ["dora", "float storage", "saved in 4 bits", "a short last block"])
def test_variants_end_with_the_adapter_of_bitsandbytes(variant: str, notebook: Notebook) -> None:
    def build() -> Trainer:
        if variant == "saved in 4 bits":
            return build_trainer(adapt(AutoModelForCausalLM.from_pretrained("packed", device_map="cpu")))
        base = load_base(quant_storage=torch.float32 if variant == "float storage" else torch.uint8)
        return build_trainer(adapt(base, use_dora=variant == "dora"))

    save_base(**{"hidden_size": 36, "intermediate_size": 50} if variant == "a short last block" else {})
    load_base(use_double_quant=True).save_pretrained("packed")
    assert_trains_as_bitsandbytes(build, notebook)


@pytest.mark.thorough
def test_a_plain_loop_trains_further_with_each_call_and_a_repeated_one_is_free(notebook: Notebook) -> None:
    def build() -> tuple[Any, torch.optim.Optimizer]:
        model = adapt(load_base(quant_type="fp4")).train()
        return model, torch.optim.AdamW([tensor for tensor in model.parameters() if tensor.requires_grad], lr=3e-3)

    save_base()
    loader = DataLoader([{"input_ids": row, "labels": row} for row in TOKENS], batch_size=4)
    theirs, optimizer = build()
    start = read_trained(theirs)
    for batch in [*loader, *loader]:
        optimizer.zero_grad()
        theirs(**batch).loss.backward()
        optimizer.step()
    for _ in ("the script", "and its restart"):
        ours, optimizer = build()
        for _ in range(2):
            solvent.train(ours, None, optimizer, loader, epochs=1, advance=True, **notebook.terms)
        assert_same_adapter(ours, theirs, start)
        assert len(notebook.tasks) == 2
    loaded = fetch_model(notebook.me, list(notebook.tasks)[-1]).load_into(build()[0])
    assert torch.equal(read_trained(loaded), read_trained(ours))


@pytest.mark.thorough
def test_bases_that_differ_only_in_their_scales_are_two_trainings(notebook: Notebook) -> None:
    save_base()
    for is_double in (False, True):
        solvent.train(build_trainer(adapt(load_base(use_double_quant=is_double)), max_steps=1), **notebook.terms)
    assert len({spec.start for spec in notebook.tasks.values()}) == 2


@pytest.mark.thorough
def test_bfloat16_settings_train_as_float32_with_a_note(notebook: Notebook, capsys: pytest.CaptureFixture[str]) -> None:
    save_base(torch.bfloat16)
    theirs = build_trainer(adapt(load_base()))
    start = read_trained(theirs.model)
    theirs.train()
    base = prepare_model_for_kbit_training(load_base(torch.bfloat16))
    for layer in list_four_bit_layers(base).values():
        layer.support_avx512bf16_for_cpu = True  # there, an evaluation would repack the weights
    ours = build_trainer(adapt(base), bf16=True, eval_strategy="epoch")
    # PEFT has rounded the new adapter to the compute dtype.
    set_peft_model_state_dict(ours.model, get_peft_model_state_dict(adapt(load_base())))
    solvent.train(ours, **notebook.terms)
    output = "".join(capsys.readouterr())
    assert "bitsandbytes would compute the 4-bit layers in bfloat16" in output
    assert "would train the same" not in output
    assert_same_adapter(ours.model, theirs.model, start)


@pytest.mark.thorough
def test_a_call_leaves_the_model_as_the_library_would(notebook: Notebook) -> None:
    def describe(model: nn.Module) -> Any:
        attributes = [(name, "forward" in vars(layer), [*layer._buffers]) for name, layer in model.named_modules()]
        return attributes, {name: (tensor.dtype, tensor.shape) for name, tensor in model.state_dict().items()}

    def build(folder: str) -> Trainer:
        model = adapt(load_base(use_double_quant=True, quant_storage=torch.float32))
        return build_trainer(model, output_dir=folder, max_steps=2, save_strategy="steps", save_steps=2)

    save_base()
    theirs = build("theirs")
    theirs.train()
    ours = build("ours")
    with pytest.raises(BudgetExceeded):
        solvent.train(ours, **notebook.terms | {"budget": 1e-6})
    assert describe(ours.model) == describe(theirs.model)
    solvent.train(ours, **notebook.terms)
    assert describe(ours.model) == describe(theirs.model)

    ours.model.save_pretrained("after")
    expected = load_file("theirs/checkpoint-2/adapter_model.safetensors")
    for folder in ("ours/checkpoint-2", "after"):
        torch.testing.assert_close(load_file(f"{folder}/adapter_model.safetensors"), expected, atol=1e-5, rtol=0)
    our_text, their_text = (trainer.model.train().generate(TOKENS[:2], max_new_tokens=3) for trainer in (ours, theirs))
    assert torch.equal(our_text, their_text)
    assert describe(ours.model.merge_and_unload()) == describe(theirs.model.merge_and_unload())


def count_live_weights(checked: CheckedProgram) -> int:
    """Return the most 4-bit weights of which a step holds a larger form than their codes at one time."""
    program = checked.program
    codes = find_codes(source.name for source in program.inputs)
    weight_of = {value: value for value, source in enumerate(program.inputs) if source.name in codes}
    spans: dict[int, list[int]] = {}
    for index, node in enumerate(program.nodes):
        for value in weight_of.keys() & set(node.inputs):
            is_unpacking = node.op == "cast"
            span = checked.node_starts[index] if is_unpacking else weight_of[value]
            spans.setdefault(span, []).append(index)
            if node.op not in ("matmul", "batch_matmul"):
                weight_of[checked.node_starts[index]] = span
    return max(sum(span[0] <= index <= span[-1] for span in spans.values()) for index in range(len(program.nodes)))


def test_weights_are_uploaded_packed_and_dequantized_one_at_a_time(tmp_path: Path) -> None:
    """The model is an encoder, so that its program is also rewritten to skip padding."""
    tiny.build_bert().save_pretrained("base")
    settings = BitsAndBytesConfig(
        load_in_4bit=True, bnb_4bit_use_double_quant=True, llm_int8_skip_modules=["classifier"]
    )
    base = transformers.BertForSequenceClassification.from_pretrained(
        "base", quantization_config=settings, device_map="cpu"
    )
    model = get_peft_model(base, LoraConfig(r=2, task_type="SEQ_CLS"))
    rows = [
        {"input_ids": list(range(6, 6 + size)), "label": size % 2} for size in [3, 4, 5, 20, 4, 6, 3, 5, 9, 3, 4, 7]
    ]
    trainer = Trainer(model, TrainingArguments(**OPTIONS), train_dataset=rows, processing_class=tiny.build_tokenizer())
    bundle = compile_trainer(trainer, tmp_path / "task", compare=False)

    layers = list_four_bit_layers(model)
    weights = sum(layer.in_features * layer.out_features for layer in layers.values())
    packed = [
        array for name, array in bundle.start.items() if name.endswith("_scales") or name in find_codes(bundle.start)
    ]
    assert sum(array.nbytes for array in packed) / weights == 0.5 + 4 / 64
    assert bundle.padded.record.train != bundle.unpadded.record.train
    for form in (bundle.padded, bundle.unpadded):
        assert count_live_weights(check_bytes(form.record.train)) == 1
    subprocess.run([sys.executable, "-c", WITHOUT_LIBRARIES, bundle.folder], check=True)


@pytest.mark.slow
def test_36_layers_with_accumulation_fit_the_limits_of_a_program(tmp_path: Path) -> None:
    save_base(num_hidden_layers=36)
    model = adapt(load_base(torch.bfloat16, use_double_quant=True), lora_dropout=0.05)
    bundle = compile_trainer(build_trainer(model), tmp_path / "task", compare=False)
    checked = check_bytes(bundle.record.train)
    assert len(find_codes(name for name, _, _ in checked.state)) == 36 * 7
    assert count_live_weights(checked) == 1
    assert check_bytes(bundle.record.init).state
    assert not bundle.model_format.unfixed


@pytest.mark.thorough
@pytest.mark.parametrize("dtype", ["float32", "bfloat16"])
def test_a_certified_adapter_verifies_and_loads_onto_the_quantized_base(
    dtype: str, notebook: Notebook, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(task_files, "run_capture", capture_here)
    save_base(getattr(torch, dtype), num_hidden_layers=2)
    file = Path("task.py").absolute()
    file.write_text(TASK_FILE.format(dtype=dtype))
    names = runpy.run_path(str(file))
    trainer = names["build"]()
    folder = Path("model").absolute()
    solvent.train(trainer, certify=folder, **notebook.terms)

    loaded = PeftModel.from_pretrained(names["load"](), folder)
    with torch.no_grad():
        logits = loaded.train()(TOKENS).logits
        assert torch.equal(logits, trainer.model.train()(TOKENS).logits)
        assert not torch.allclose(logits, names["load"]().train()(TOKENS).logits, atol=0.05)

    document = verify(notebook.site, folder)
    assert document["ok"], document
    assert any("in NF4 with double quantization" in sentence for sentence in document["assumed"])
    assert "without its 4-bit base" in document["claims"][0]["how"]
    assert any("hold for a base in 4 bits" in warning for warning in document["warnings"])
    document = verify(notebook.site, folder, "--task", file, "--replay", "all")
    assert document["ok"], document
    assert list_standings(document)["training"] == "checked"
    (task_id,) = notebook.tasks
    fetch_model(notebook.me, task_id).certify(folder, notebook.client, include_data=True)
    notebook.move_to("elsewhere")
    assert verify(notebook.site, folder, "--replay", "all")["ok"]

    file.write_text(file.read_text().replace('"nf4"', '"fp4"'))
    assert "base model is not the one" in verify(notebook.site, folder, "--task", file)["error"]


@pytest.mark.thorough
def test_a_trained_model_is_evaluated_from_its_task(notebook: Notebook) -> None:
    save_base()
    trainer = build_trainer(adapt(load_base()), max_steps=1)
    solvent.train(trainer, **notebook.terms)
    rows = {"input_ids": TOKENS, "labels": TOKENS}
    result = solvent.evaluate(trainer.model, rows, budget=50, account=notebook.me, request=notebook.terms["request"])
    training, evaluation = notebook.tasks
    assert notebook.tasks[evaluation].base == training
    assert result.metrics["loss"] == pytest.approx(trainer.model.train()(**rows).loss.item(), rel=1e-5)


@pytest.mark.thorough
def test_a_spot_check_quantizes_the_base(notebook: Notebook) -> None:
    save_base()
    rows = {"input_ids": TOKENS, "labels": TOKENS}
    Dataset.from_list(ROWS).save_to_disk("rows")
    folder = Path("model").absolute()
    request = notebook.terms["request"]
    solvent.evaluate(adapt(load_base()), rows, budget=50, account=notebook.me, request=request, certify=folder)
    document = verify(notebook.site, folder, "--data", "rows", "--spot-check", "20")
    assert document["ok"], document["error"]

    Path("task.py").write_text(f"from {__name__} import adapt, load_base\ndef build(): return adapt(load_base())")
    document = verify(notebook.site, folder, "--data", "rows", "--task", "task.py")
    assert document["ok"], document["error"]


@pytest.mark.thorough
@pytest.mark.parametrize("dtype", [torch.float32, torch.bfloat16])
def test_the_harness_reads_an_adapters_texts_from_its_folder(dtype: torch.dtype, notebook: Notebook) -> None:
    is_half = dtype == torch.bfloat16
    save_base(dtype, tie_word_embeddings=is_half)
    model = adapt(load_base(dtype, use_double_quant=is_half, quant_type="nf4" if is_half else "fp4"))
    requests = [Instance("generate_until", {}, (f"w{word}", {"until": [], "max_gen_toks": 3}), 0) for word in range(4)]
    terms: dict[str, Any] = {"budget": 50, "account": notebook.me, "request": notebook.terms["request"]}
    texts = SolventLM(model, tokenizer=tiny.build_tokenizer(), certify="model", **terms).generate_until(requests)
    assert SolventLM.from_folder("model", notebook.site.genesis, accept=ACCEPTED).generate_until(requests) == texts


@pytest.mark.thorough
def test_a_whole_model_is_certified_only_dequantized(notebook: Notebook) -> None:
    save_base()
    model = load_base()
    rows = {"input_ids": TOKENS, "labels": TOKENS}
    terms: dict[str, Any] = {"budget": 50, "account": notebook.me, "request": notebook.terms["request"]}
    with pytest.raises(InvalidRequest, match="cannot hold a whole 4-bit model"):
        solvent.evaluate(model, rows, certify="model", **terms)
    assert not notebook.tasks
    solvent.evaluate(model.dequantize(), rows, certify="model", **terms)
    document = verify(notebook.site, Path("model"))
    assert document["ok"], document["error"]


@pytest.mark.thorough
@pytest.mark.parametrize("has_files", [True, False])
def test_the_trial_load_tells_a_quantized_base_from_an_altered_one(has_files: bool, tmp_path: Path) -> None:
    save_base()
    models = [adapt(load_base()) for _ in range(2)]
    if has_files:
        next(iter(list_four_bit_layers(models[1]).values())).weight.quant_state.absmax[0] *= 2
    else:
        Path("base").rename("moved")
        models[1].get_base_model().model.norm.variance_epsilon = 0.1
    plain, altered = (
        compile_trainer(build_trainer(model), tmp_path / str(index), compare=False)
        for index, model in enumerate(models)
    )
    assert not plain.model_format.unfixed, plain.comparison_note
    assert "as another model" in altered.comparison_note


def assert_refused(model: nn.Module, message: str) -> None:
    """No node is needed: the refusal comes before the call connects."""
    optimizer = torch.optim.SGD([nn.Parameter(torch.zeros(1))], lr=0.1)
    with pytest.raises(UnsupportedQuantization, match=message):
        solvent.train(model, nn.MSELoss(), optimizer, (torch.zeros(4, 64), torch.zeros(4, 64)), account=object())


def test_8_bits_are_refused_by_name() -> None:
    save_base()
    settings = BitsAndBytesConfig(load_in_8bit=True)
    base = AutoModelForCausalLM.from_pretrained("base", quantization_config=settings, device_map="cpu")
    assert_refused(adapt(base), r"q_proj.base_layer \(Linear8bitLt\) is quantized with .*load_in_8bit.*load_in_4bit")


def test_other_layers_of_bitsandbytes_and_pytorch_are_refused_by_name() -> None:
    assert_refused(nn.Sequential(bitsandbytes.nn.EmbeddingNF4(64, 64).to("cpu")), r"\(EmbeddingNF4\) is quantized")
    assert_refused(nn.Sequential(torch.ao.nn.quantized.dynamic.Linear(64, 64)), "with torch.ao.quantization")
    parametrized = nn.Linear(64, 64)
    replace_parameter_4bit(parametrized, "weight")
    assert_refused(parametrized, "is quantized with bitsandbytes")


@pytest.mark.parametrize(
    ("method", "dtype", "name"),
    [("gptq", torch.int32, "GPTQ"), ("awq", torch.int32, "AWQ"), ("fp8", torch.float8_e4m3fn, "FP8")],
)
def test_a_configured_quantization_is_refused_unless_it_was_undone(method: str, dtype: torch.dtype, name: str) -> None:
    model = tiny.build_llama()
    model.config.quantization_config = {"quant_method": method}
    with exposing_scales(model):
        model.lm_head.register_buffer("qweight", torch.zeros(8, 64, dtype=dtype))
    assert_refused(model, f"lm_head .* is quantized with {name}, .*: load the unquantized checkpoint")


def test_code_that_dequantizes_a_weight_itself_is_refused(tmp_path: Path) -> None:
    class Scaled(nn.Module):
        def __init__(self) -> None:
            super().__init__()
            self.base = bitsandbytes.nn.LinearNF4(64, 64, bias=False).to("cpu")
            self.scale = nn.Parameter(torch.ones(64))

        def forward(self, x: torch.Tensor) -> torch.Tensor:
            weight = self.base.weight
            return x @ bitsandbytes.functional.dequantize_4bit(weight, weight.quant_state) * self.scale

    model = Scaled()
    data = (torch.randn(4, 64), torch.randn(4, 64))
    config = from_objects(model, nn.MSELoss(), torch.optim.SGD([model.scale], lr=0.1), data, steps=1, batch_size=4)
    with pytest.raises(UnsupportedQuantization, match=r"test_qlora.py.* dequantizes a 4-bit weight itself"):
        compile_task(config, tmp_path)


def test_a_tensor_of_torchao_is_refused_by_name() -> None:
    layer = nn.Linear(64, 64)
    subclass = type("Int8Tensor", (torch.Tensor,), {"__module__": "torchao.quantization"})
    layer.weight = nn.Parameter(layer.weight.detach().as_subclass(subclass), requires_grad=False)
    assert_refused(layer, "the model .* is quantized with torchao")


def test_4_bit_layers_that_cannot_train_are_refused() -> None:
    class Doubling(bitsandbytes.nn.LinearNF4):
        def forward(self, x: torch.Tensor) -> torch.Tensor:
            return 2 * super().forward(x)

    assert_refused(nn.Sequential(Doubling(64, 64).to("cpu")), "has another forward")
    assert_refused(nn.Sequential(bitsandbytes.nn.LinearNF4(64, 64)), "has no quantized weights")
    layer = bitsandbytes.nn.LinearNF4(64, 64).to("cpu")
    weight = layer.weight
    weight.data, _ = bitsandbytes.functional._convert_weight_packed_for_cpu(weight.data, weight.quant_state)
    assert_refused(nn.Sequential(layer), "has repacked 0 for inference")


def test_a_task_file_releases_each_weight_that_it_quantizes(monkeypatch: pytest.MonkeyPatch) -> None:
    save_base(torch.bfloat16)
    monkeypatch.setattr(wrappers, "MIN_RELEASED_ELEMENTS", 0)
    with (
        mock.patch.object(wrappers, "page_out_tensor", wraps=wrappers.page_out_tensor) as page_out,
        mock.patch.object(wrappers, "release_memory") as release,
        wrappers.disabling_wrappers(),
    ):
        layers = list_four_bit_layers(load_base(torch.bfloat16)).values()
    stored_bytes = sum(2 * layer.in_features * layer.out_features for layer in layers)
    assert sum(call.args[0].nbytes for call in page_out.call_args_list) == stored_bytes
    assert release.call_count == len(layers) > 0

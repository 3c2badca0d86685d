"""LoRA on experts, DPO on an adapter, NEFTune, prompts and Liger: the library's weights, in folders that verify."""

from __future__ import annotations

import runpy
import sys
from functools import partial
from pathlib import Path
from types import MethodType, ModuleType
from typing import Any

import pytest
import torch
from click.testing import CliRunner
from peft.tuners.lora.layer import ParamWrapper
from transformers import Trainer
from transformers.models.llama import modeling_llama

import solvent
from solvent.cli import verify
from solvent.ml.capture import compiler
from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.frontends.trainers import find_loop
from solvent.ml.capture.frontends.trainers.libraries import hugging_face, neftune
from solvent.ml.capture.frontends.trainers.loop import UnsupportedTrainer
from solvent.ml.capture.validate.comparison import DifferentTraining
from solvent.ml.capture.validate.constant_rng import ConstantRandomNumbers, with_constant_draws
from solvent.ml.submitter.errors import KnownDifference
from solvent.ml.submitter.train_call import backend as network_backend
from solvent.ml.submitter.train_call.trainers import paid_parts
from solvent.ml.train import stages
from solvent.ml.training.bundle import Bundle
from solvent.runtime import codec
from solvent.runtime.errors import SolventError
from solvent.runtime.vm.program import Program
from tests.finetuning import tiny
from tests.finetuning.public_recipes import (
    NOISY,
    RECIPES,
    adapt_experts,
    adapt_llama,
    build_preferences,
    build_prompted,
    build_sft,
)
from tests.finetuning.transformers_trainers import ROWS, assert_trains_alike, build_trainer
from tests.solvent.certificates.scripts import check, publish
from tests.support.notebook import Notebook
from tests.support.object_states import describe_model
from tests.support.verdicts import verify_accepting

pytestmark = [pytest.mark.extended, pytest.mark.thorough, pytest.mark.usefixtures("library_warnings", "elsewhere")]
SCRIPT = """
import solvent
from tests.finetuning.public_recipes import NOISY, RECIPES

trainer = (RECIPES | NOISY)[{name!r}]()
solvent.train(trainer, {terms}, certify="model")
"""


def compile_trainer(trainer: Any, folder: str = "bundle") -> Bundle:
    return compile_task(find_loop(trainer).record(), Path(folder))


@pytest.mark.parametrize("name", RECIPES)
def test_a_recipe_ends_in_the_librarys_weights_and_its_folder_verifies(name: str, notebook: Notebook) -> None:
    theirs = RECIPES[name]()
    before = {key: tensor.clone() for key, tensor in theirs.model.state_dict().items()}
    theirs.train()
    expected = theirs.model.state_dict()
    assert max(float((expected[key] - before[key]).abs().max()) for key in before) > 1e-4
    ours = RECIPES[name]()
    solvent.train(ours, certify="model", **notebook.terms)
    torch.testing.assert_close(ours.model.state_dict(), expected, rtol=0, atol=5e-6)
    assert verify_accepting(Path("model"), notebook.site.genesis).ok


@pytest.mark.parametrize("name", ["experts", "dpo on an adapter", "prompts that are not pooled", "neftune"])
def test_a_recipes_script_confirms_its_folder(name: str, notebook: Notebook) -> None:
    script = SCRIPT.format(name=name, terms="budget=50")
    publish(notebook, script)
    document = check(notebook, script, "--replay", "all")
    assert document["ok"], document["error"]


@pytest.mark.parametrize("name", ["experts", "dpo on an adapter", "prompts that are not pooled", "neftune"])
def test_a_recipe_trains_locally_and_a_replay_confirms_it(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    Path("train.py").write_text(SCRIPT.format(name=name, terms="local=True"))
    runpy.run_path("train.py", run_name="__main__")
    assert "Anybody can check" in capsys.readouterr().out
    result = CliRunner().invoke(verify.command, ["model", "--task", "train.py", "--replay", "all"])
    assert result.exit_code == 0, result.output


def test_experts_in_half_precision_are_evaluated_between_parts(notebook: Notebook) -> None:
    trainer = build_sft(partial(adapt_experts, torch.bfloat16), eval_steps=2)
    trainer.eval_dataset = trainer.train_dataset
    trainer.args.eval_strategy = "steps"
    solvent.train(trainer, certify="model", **notebook.terms)
    assert any("eval_loss" in entry for entry in trainer.state.log_history)
    assert verify_accepting(Path("model"), notebook.site.genesis).ok


def test_dpo_continues_an_adapter_that_the_network_has_trained(notebook: Notebook) -> None:
    first = build_sft(adapt_llama)
    solvent.train(first, **notebook.terms)
    solvent.train(build_preferences(lambda: first.model), certify="model", include_data=True, **notebook.terms)
    assert verify_accepting(Path("model"), notebook.site.genesis).ok


def test_a_base_that_holds_the_second_adapter_is_not_called_checkable(capsys: pytest.CaptureFixture[str]) -> None:
    trainer = build_preferences(adapt_llama, max_steps=1)
    layer = trainer.model.base_model.model.model.layers[0].self_attn.q_proj
    layer.base_layer.weight.data += layer.get_delta_weight("ref")
    with pytest.raises(KnownDifference, match="as another model"):
        solvent.train(trainer, local=True, certify="model")
    solvent.train(trainer, local=True, certify="model", accept="folder")
    output = " ".join(capsys.readouterr().out.split())
    assert "its certificate. `solvent verify` will not confirm the folder" in output
    assert "Anybody can check" not in output


@pytest.mark.parametrize("name", NOISY)
def test_neftune_has_the_librarys_magnitude_in_every_batch(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    theirs = NOISY[name]()
    own_loss = theirs.compute_loss

    def with_constant_noise(*args: Any, **kwargs: Any) -> Any:
        with ConstantRandomNumbers():
            return own_loss(*args, **kwargs)

    theirs.compute_loss = with_constant_noise
    theirs.train()

    def compile_with_constant_noise(*args: Any) -> Bundle:
        bundle = compile_task(*args)
        program = codec.decode(bundle.record.train, Program)
        assert with_constant_draws(program) != program
        return Bundle(bundle.folder, codec.replace(bundle.record, train=codec.encode(with_constant_draws(program))))

    monkeypatch.setattr(tiny, "compile_task", compile_with_constant_noise)
    ours = NOISY[name]()
    tiny.train_locally(ours)
    torch.testing.assert_close(ours.model.state_dict(), theirs.model.state_dict(), rtol=0, atol=2e-6)
    hooks = ours.model.get_input_embeddings()._forward_hooks.values()
    assert not any("neftune" in hook.__module__ for hook in hooks)


def test_the_comparison_notices_noise_of_another_magnitude(monkeypatch: pytest.MonkeyPatch) -> None:
    def measure_longer(*args: Any) -> dict[str, torch.Tensor]:
        return {name: length + 4 for name, length in neftune.measure_lengths(*args).items()}

    monkeypatch.setattr(hugging_face, "measure_lengths", measure_longer)
    with pytest.raises(DifferentTraining):
        compile_trainer(NOISY["neftune"]())


def test_neftune_is_refused_if_the_loss_embeds_other_tokens() -> None:
    class Cutting(Trainer):
        def compute_loss(self, model: Any, inputs: Any, **_: Any) -> Any:
            return model(inputs["input_ids"][:, :5], labels=inputs["labels"]).loss

    with pytest.raises(UnsupportedTrainer, match="Pass input_ids to the model as they are"):
        find_loop(build_trainer(Cutting, neftune_noise_alpha=5.0)).record()


def test_prompts_of_different_lengths_are_refused_with_their_field() -> None:
    trainer = build_prompted(prompts={"a": "w1 ", "b": "w1 w2 w3 "}, datasets="ab")
    with pytest.raises(SolventError, match=r"anchor_prompt_length varies between batches \(from 1 to 3\)"):
        compile_trainer(trainer)


class Slicing(Trainer):
    def compute_loss(self, model: Any, inputs: Any, **_: Any) -> Any:
        loss = model(inputs["input_ids"][:, : inputs["kept"] + 1], labels=inputs["labels"]).loss
        return loss * inputs["weight"] if inputs["mode"] == "weighted" else loss


def test_a_loss_slices_by_a_constant_number_and_is_weighted_by_one_that_varies() -> None:
    def collate(rows: list[dict[str, Any]]) -> dict[str, Any]:
        batch = torch.utils.data.default_collate(rows)
        return batch | {"kept": 4, "weight": 1 + int(batch["input_ids"][0, 0]) / len(ROWS), "mode": "weighted"}

    def build() -> Any:
        trainer = build_trainer(Slicing, num_train_epochs=1)
        trainer.data_collator = collate
        return trainer

    assert_trains_alike(build)


@pytest.mark.parametrize("is_patched", [False, True])
def test_liger_changes_no_program_and_need_not_be_installed(is_patched: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    def kernel(*_: Any, **__: Any) -> None:
        raise AssertionError("a Triton kernel has run")

    expected = compile_trainer(build_sft(adapt_llama), "plain").record
    trainer = build_sft(adapt_llama, use_liger_kernel=True)
    norm = trainer.model.base_model.model.model.norm
    if is_patched:  # in the ways of Liger's monkey_patch.py
        kernel.__module__ = "liger_kernel.transformers"
        monkeypatch.setitem(sys.modules, "liger_kernel", ModuleType("liger_kernel"))
        monkeypatch.setattr(modeling_llama, "apply_rotary_pos_emb", kernel)
        monkeypatch.setattr(modeling_llama, "LlamaRMSNorm", kernel)
        norm.forward = MethodType(kernel, norm)
    record = compile_trainer(trainer).record
    assert (record.train, record.init) == (expected.train, expected.init)
    assert (norm.forward.__func__ is kernel) == (modeling_llama.apply_rotary_pos_emb is kernel) == is_patched
    tiny.train_locally(trainer)
    assert trainer.args.use_liger_kernel


@pytest.mark.parametrize("stage", ["dry run", "trace", "comparison", "price", "replay"])
def test_an_interrupt_leaves_a_trainer_and_its_experts_as_they_were(
    stage: str, notebook: Notebook, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupt(*_: Any, **__: Any) -> None:
        raise KeyboardInterrupt

    def interrupt_experts(run: Any, *args: Any, **kwargs: Any) -> Any:
        monkeypatch.setattr(ParamWrapper, "_remove_parametrizations", interrupt)
        return run(*args, **kwargs)

    owner, name = {
        "dry run": (stages, "run_stages"),
        "trace": (compiler, "trace_step"),
        "comparison": (compiler, "compare_with_pytorch"),
        "price": (network_backend, "open_run"),
        "replay": (paid_parts, "await_round"),
    }[stage]
    runs_model = stage not in ("price", "replay")
    monkeypatch.setattr(owner, name, partial(interrupt_experts, getattr(owner, name)) if runs_model else interrupt)
    trainer = build_sft(adapt_experts, neftune_noise_alpha=5.0, max_steps=1)
    trainer.model.eval()
    for parameter in trainer.model.parameters():
        parameter.grad = torch.ones_like(parameter)

    def describe() -> Any:
        return describe_model(trainer.model), dict(vars(trainer)), trainer.model.config.to_dict()

    before = describe()
    with pytest.raises(KeyboardInterrupt):
        solvent.train(trainer, **notebook.terms)
    assert describe() == before

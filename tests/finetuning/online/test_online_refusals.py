"""What an online trainer cannot do as in TRL is refused, with its name."""

from __future__ import annotations

import dataclasses
import inspect
from collections.abc import Callable
from pathlib import Path
from typing import Any

import datasets
import pytest
import torch
import transformers
import trl

import solvent
from solvent.ml.capture.frontends.trainers import find_loop
from solvent.ml.capture.frontends.trainers.errors import UnsupportedTrainer
from solvent.ml.capture.frontends.trainers.libraries import training_arguments
from solvent.ml.errors import InvalidRequest, NoResult
from solvent.ml.online import guard, step, support
from solvent.ml.rollouts.sampler import Sampler
from tests.finetuning.online.online_trainers import build, build_lora, build_model, build_prompts, flatten

pytestmark = pytest.mark.usefixtures("library_warnings")
MIXTURE = {"num_local_experts": 2, "num_experts_per_tok": 1, "router_aux_loss_coef": 0.1}


def test_every_argument_of_the_configurations_is_decided_once() -> None:
    names = {
        field.name for kind in (trl.GRPOConfig, trl.RLOOConfig) for field in dataclasses.fields(kind) if field.init
    }
    common = {*training_arguments.HONOURED, *training_arguments.HARMLESS, *training_arguments.REFUSED}
    assert names - common == support.ACCEPTED | (support.REFUSED.keys() - common)
    assert not support.ACCEPTED & support.REFUSED.keys()


def test_every_argument_of_the_constructors_is_decided() -> None:
    honoured = """
        model reward_funcs args train_dataset eval_dataset processing_class reward_processing_classes callbacks
        optimizers quantization_config peft_config
    """
    names = {name for kind in (trl.GRPOTrainer, trl.RLOOTrainer) for name in inspect.signature(kind).parameters}
    assert names == {*honoured.split(), "tools", "rollout_func", "environment_factory"}


def with_lora() -> dict[str, Any]:
    return {"peft_config": build_lora()}


def with_setting(name: str, value: Any) -> dict[str, Any]:
    model = build_model()
    setattr(model.generation_config, name, value)
    return {"model": model}


def with_column(name: str) -> dict[str, Any]:
    return {"train_dataset": build_prompts().add_column(name, ["cat.png"] * 8)}


def with_override(name: str) -> dict[str, Any]:
    own = getattr(trl.GRPOTrainer, name)
    return {"kind": type("Mine", (trl.GRPOTrainer,), {name: lambda *args, **kwargs: own(*args, **kwargs)})}


BEFORE_TRAINING: dict[str, dict[str, Any]] = {
    "num_iterations=2": {"num_iterations": 2},
    "repetition_penalty=1.1": {"repetition_penalty": 1.1},
    "top_entropy_quantile=0.2": {"top_entropy_quantile": 0.2},
    "use_adaptive_entropy=True": {"use_adaptive_entropy": True},
    "neftune_noise_alpha=5": {"neftune_noise_alpha": 5},
    "steps_per_generation=2 .* earlier weights": {"steps_per_generation": 2},
    'loss_type="bnpo" .*"dapo"': {"loss_type": "bnpo", "gradient_accumulation_steps": 2},
    "entropy_coef=0.1 averages": {"entropy_coef": 0.1, "gradient_accumulation_steps": 2},
    "max_completion_length=None": {"max_completion_length": None},
    "min_new_tokens=3": {"generation_kwargs": {"min_new_tokens": 3}},
    "do_sample=False": {"generation_kwargs": {"do_sample": False}},
    "temperature 0.5, and scored at 1.0": {"generation_kwargs": {"temperature": 0.5}},
    "end tokens": {"generation_kwargs": {"eos_token_id": 5}},
    r"suppress_tokens=\[5\]": {"parts": lambda: with_setting("suppress_tokens", [5])},
    "no_repeat_ngram_size=2": {"parts": lambda: with_setting("no_repeat_ngram_size", 2)},
    "column `image`": {"parts": lambda: with_column("image")},
    "column `prompt`": {"parts": lambda: {"train_dataset": datasets.Dataset.from_dict({"text": ["w1"] * 4})}},
    "`rollout_func`": {"parts": lambda: {"rollout_func": print}},
    "router_aux_loss_coef=0": {"parts": lambda: {"model": build_model("Mixtral", **MIXTURE)}},
    "gpt2. has absolute positions": {"parts": lambda: {"model": build_model("GPT2")}},
    "Mine overrides _compute_loss": {"parts": lambda: with_override("_compute_loss")},
    "Mine overrides _generate_single_turn": {"parts": lambda: with_override("_generate_single_turn")},
    "Mine overrides training_step": {"parts": lambda: with_override("training_step")},
    "normalize_advantages=True": {"method": "RLOO", "parts": with_lora, "normalize_advantages": True},
    "a step needs all completions of a prompt": {
        "method": "RLOO",
        "parts": with_lora,
        "per_device_train_batch_size": 2,
        "gradient_accumulation_steps": 2,
    },
}


@pytest.mark.parametrize("message", BEFORE_TRAINING)
def test_a_setting_is_refused_before_training(message: str, tmp_path: Path) -> None:
    trainer = build(tmp_path, **BEFORE_TRAINING[message])
    with pytest.raises(UnsupportedTrainer, match=message):
        solvent.train(trainer, local=True)
    assert trainer.optimizer is None


@pytest.mark.parametrize(
    ("owner", "name", "value", "message"),
    [
        ("args", "use_vllm", True, "use_vllm=True"),
        ("args", "sync_ref_model", True, "sync_ref_model=True"),
        ("", "num_iterations", 2, "num_iterations"),
        ("", "tools", [print], "`tools`"),
        ("", "environment_factories", {None: object}, "`environment_factory`"),
        ("model", "generate", print, "a `generate` of its own"),
        ("", "compute_loss", print, "overrides compute_loss"),
    ],
)
def test_a_setting_of_a_built_trainer_is_refused(
    owner: str, name: str, value: Any, message: str, tmp_path: Path
) -> None:
    trainer = build(tmp_path)
    setattr(getattr(trainer, owner, trainer), name, value)
    with pytest.raises(UnsupportedTrainer, match=message):
        solvent.train(trainer, local=True)


def test_rloo_without_an_adapter_is_told_to_set_beta(tmp_path: Path) -> None:
    build_model().save_pretrained(tmp_path / "base")
    trainer = build(tmp_path, "RLOO", lambda: {"model": str(tmp_path / "base")})
    with pytest.raises(UnsupportedTrainer, match=r"^RLOOTrainer: beta=0\.05 .* set beta=0, or pass a peft_config"):
        solvent.train(trainer, local=True)


def test_an_argument_of_a_later_release_must_keep_its_default(tmp_path: Path) -> None:
    later = dataclasses.make_dataclass("Later", [("novelty", float, 0.0)], bases=(trl.GRPOConfig,))
    later.__module__ = "trl.trainer.later"
    trainer = build(tmp_path)
    trainer.args.__class__ = later
    support.validate_trainer(trainer)
    trainer.args.novelty = 0.5
    with pytest.raises(UnsupportedTrainer, match=r"novelty=0\.5 is not supported: Solvent does not know"):
        solvent.train(trainer, local=True)


def test_keywords_for_other_trainings_are_refused(tmp_path: Path) -> None:
    with pytest.raises(InvalidRequest, match="`matmul`"):
        solvent.train(build(tmp_path), local=True, matmul="int8")


def test_a_task_file_is_pointed_to_the_call(tmp_path: Path) -> None:
    with pytest.raises(UnsupportedTrainer, match=r"^GRPOTrainer samples while it trains.* solvent\.train"):
        find_loop(build(tmp_path)).record()


def clamp_weights(trainer: Any) -> None:
    trainer.model.lm_head.weight.data.clamp_(-0.1, 0.1)


def clip_by_value(trainer: Any) -> None:
    try:  # noqa: SIM105 - as callbacks guard themselves
        torch.nn.utils.clip_grad_value_(trainer.model.parameters(), 0.1)
    except Exception:
        pass


CHANGES: dict[str, tuple[str, Callable[[Any], Any]]] = {
    "changed lm_head.weight by update 2": ("on_step_end", clamp_weights),
    "changed trainer.epsilon_low": ("on_step_end", lambda trainer: setattr(trainer, "epsilon_low", 0.1)),
    "lm_head.weight.requires_grad": ("on_step_end", lambda trainer: trainer.model.lm_head.requires_grad_(False)),
    "changed trainer.compute_loss": ("on_train_begin", lambda trainer: setattr(trainer, "compute_loss", print)),
    "generation settings change": ("on_step_end", lambda trainer: setattr(trainer.generation_config, "top_k", 5)),
    "lr of parameter group 0": (
        "on_pre_optimizer_step",
        lambda trainer: trainer.optimizer.param_groups[0].update(lr=1),
    ),
    r"uses \.grad": ("on_pre_optimizer_step", clip_by_value),
}


@pytest.mark.thorough
@pytest.mark.parametrize("message", CHANGES)
def test_a_callback_that_changes_the_training_is_refused(message: str, tmp_path: Path) -> None:
    event, change = CHANGES[message]
    trainer = build(tmp_path / "out")

    def hook(*_: Any, **__: Any) -> None:
        change(trainer)

    trainer.add_callback(type("Changing", (transformers.TrainerCallback,), {event: hook}))
    with pytest.raises(UnsupportedTrainer, match=message):
        solvent.train(trainer, local=True, certify=tmp_path / "model")
    assert not (tmp_path / "model").exists()
    assert "generate" not in vars(trainer.model)


@pytest.mark.thorough
def test_the_first_foreign_token_stops_the_training(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    own_sample = Sampler.sample

    def sample(*args: Any) -> Any:
        completions = own_sample(*args)
        completions[0, 0] = 2 if completions[0, 0] != 2 else 63
        return completions

    monkeypatch.setattr(Sampler, "sample", sample)
    trainer = build(tmp_path)
    start = flatten(trainer.model)
    with pytest.raises(NoResult, match="update 1 has 1 tokens"):
        solvent.train(trainer, local=True)
    assert torch.equal(flatten(trainer.model), start)


@pytest.mark.thorough
def test_a_step_that_scores_otherwise_than_trl_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    own = step.scoring.compute_log_probabilities
    monkeypatch.setattr(step.scoring, "compute_log_probabilities", lambda logits, tokens: own(logits * 1.1, tokens))
    with pytest.raises(UnsupportedTrainer, match="update 1 is not the one that TRL computes"):
        solvent.train(build(tmp_path), local=True)


def test_truncated_completions_that_are_masked_do_not_use_up_the_comparison() -> None:
    def has_signal(mask: list[list[int]]) -> bool:
        inputs = {"advantages": torch.tensor([1.0, 0.0]), "completion_mask": torch.tensor(mask)}
        return guard.Batch(inputs, *torch.zeros(3, 2, 2)).has_signal

    assert has_signal([[1, 0], [0, 0]])
    assert not has_signal([[0, 0], [1, 1]])


@pytest.mark.thorough
def test_a_loop_that_weighs_its_loss_otherwise_is_refused(tmp_path: Path) -> None:
    trainer = build(tmp_path, gradient_accumulation_steps=2)
    trainer.loss_is_scaled_for_ga = False
    with pytest.raises(UnsupportedTrainer, match="the trainer's loss is not that of the step program"):
        solvent.train(trainer, local=True)

"""An online trainer evaluates, saves, resumes and stops on the exact weights, and its folder replays."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Any

import pytest
import torch
import transformers
import trl

import solvent
from solvent.ml.errors import KnownDifference, NoResult
from solvent.ml.online import shapes
from tests.finetuning.online import online_trainers as online
from tests.finetuning.online.online_trainers import build, build_lora, build_model, build_prompts, flatten, variety

pytestmark = pytest.mark.usefixtures("library_warnings")
SAVING = {"save_strategy": "steps", "save_steps": 1, "optim": "adamw_torch", "learning_rate": 0.01, "max_steps": 5}


def build_saving(folder: Path, reward: Any = variety, is_stream: bool = False, **arguments: Any) -> Any:
    """Two updates are an epoch, unless the prompts are a stream."""
    prompts = build_prompts(16).to_iterable_dataset() if is_stream else build_prompts(4)
    parts = {"train_dataset": prompts, "peft_config": build_lora(), "reward_funcs": reward}
    return build(folder, parts=lambda: parts, gradient_accumulation_steps=2, **SAVING | arguments)


@pytest.mark.thorough(except_cases=["table"])
@pytest.mark.parametrize("data", ["table", "stream", "lengths"])
def test_a_resumed_training_has_the_task_of_an_uninterrupted_one(
    data: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    arguments: dict[str, Any] = {"is_stream": data == "stream"}
    if data == "lengths":
        monkeypatch.setattr(shapes, "OPERATIONS_PER_LAYER", 4 * 300 * build_model().num_parameters())
        arguments["max_completion_length"] = 48
    whole = build_saving(tmp_path / "out", **arguments)
    result = solvent.train(whole, local=True, certify=tmp_path / "whole", include_data=True)
    assert result.global_step == 5
    online.assert_replays(tmp_path / "whole")

    for step in (4, 5):
        shutil.rmtree(tmp_path / "out" / f"checkpoint-{step}")
    resumed = build_saving(tmp_path / "out", **arguments)
    solvent.train(resumed, resume_from_checkpoint=True, local=True, certify=tmp_path / "resumed", include_data=True)
    assert torch.equal(flatten(resumed.model), flatten(whole.model))
    assert online.read_task(tmp_path / "resumed") == online.read_task(tmp_path / "whole")
    assert resumed.state.num_input_tokens_seen == whole.state.num_input_tokens_seen


@pytest.mark.thorough
def test_a_finished_script_runs_again_from_its_last_checkpoint(tmp_path: Path) -> None:
    solvent.train(build_saving(tmp_path / "out", max_steps=3), local=True, certify=tmp_path / "model")
    task = online.read_task(tmp_path / "model")
    again = build_saving(tmp_path / "out", max_steps=3)
    assert solvent.train(again, resume_from_checkpoint=True, local=True, certify=tmp_path / "model").global_step == 3
    assert online.read_task(tmp_path / "model") == task


@pytest.mark.thorough
def test_resuming_notices_an_edited_reward(tmp_path: Path) -> None:
    def edited(**columns: Any) -> list[float]:
        return [-reward for reward in variety(**columns)]

    solvent.train(build_saving(tmp_path, max_steps=2), local=True)
    keywords = {"resume_from_checkpoint": tmp_path / "checkpoint-1", "local": True}
    with pytest.raises(KnownDifference, match=r'a reward function has changed.*accept="data"'):
        solvent.train(build_saving(tmp_path, edited, max_steps=2), **keywords)
    assert solvent.train(build_saving(tmp_path, edited, max_steps=2), **keywords, accept="data").global_step == 2


@pytest.mark.thorough
@pytest.mark.parametrize(("schedule", "is_told"), [("linear", True), ("constant", False)])
def test_resuming_for_more_steps_says_if_the_script_no_longer_gives_the_earlier_rates(
    schedule: str, is_told: bool, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    solvent.train(build_saving(tmp_path, max_steps=1, lr_scheduler_type=schedule), local=True)
    longer = build_saving(tmp_path, max_steps=2, lr_scheduler_type=schedule)
    assert solvent.train(longer, resume_from_checkpoint=True, local=True).global_step == 2
    assert ("another schedule" in " ".join("".join(capsys.readouterr()).split())) == is_told


@pytest.mark.thorough
def test_another_reward_leaves_the_earlier_folder_and_gets_its_own(tmp_path: Path) -> None:
    solvent.train(build(tmp_path / "out", max_steps=1), local=True, certify=tmp_path / "model")
    task = online.read_task(tmp_path / "model")
    with pytest.raises(NoResult, match=r"not this training.* has a local certificate in .*model-until-update-1"):
        solvent.train(build(tmp_path / "out", max_steps=1, reward_weights=[-1]), local=True, certify=tmp_path / "model")
    assert online.read_task(tmp_path / "model") == task != online.read_task(tmp_path / "model-until-update-1")


@pytest.mark.thorough
def test_qlora_with_bfloat16_adapters_resumes_and_is_certified(tmp_path: Path) -> None:
    build_model(hidden_size=64, intermediate_size=64).save_pretrained(tmp_path / "base")

    def train(**keywords: Any) -> Any:
        four_bits = transformers.BitsAndBytesConfig(load_in_4bit=True, bnb_4bit_quant_type="nf4")
        loading = {"quantization_config": four_bits, "device_map": "cpu", "dtype": torch.bfloat16}
        model = transformers.AutoModelForCausalLM.from_pretrained(tmp_path / "base", **loading)
        parts = {"model": model, "peft_config": build_lora()}
        trainer = build(tmp_path / "out", parts=lambda: parts, bf16=True, **SAVING | {"max_steps": 2})
        solvent.train(trainer, local=True, **keywords)
        return online.read_task(keywords["certify"])

    whole = train(certify=tmp_path / "whole")
    assert train(certify=tmp_path / "resumed", resume_from_checkpoint=tmp_path / "out" / "checkpoint-1") == whole


@pytest.mark.thorough
def test_a_checkpoint_of_trl_starts_a_new_task_with_its_optimizer(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    build_saving(tmp_path / "out", max_steps=3).train()
    checkpoint = str(tmp_path / "out" / "checkpoint-1")
    own = build_saving(tmp_path / "own", max_steps=3)
    start = flatten(own.model)
    rounds = online.watch_completions(own)
    solvent.train(own, resume_from_checkpoint=checkpoint, local=True, certify=tmp_path / "model", include_data=True)
    assert "so a new one starts from it" in "".join(capsys.readouterr())
    online.assert_replays(tmp_path / "model")

    reference = build_saving(tmp_path / "reference", max_steps=3)
    online.give_completions(reference, rounds)
    reference.train(checkpoint)
    assert (flatten(own.model) - flatten(reference.model)).norm() < 1e-3 * (flatten(own.model) - start).norm()


@pytest.mark.thorough
def test_evaluations_change_no_update_and_the_best_checkpoint_is_certified(tmp_path: Path) -> None:
    class Mine(trl.GRPOTrainer):
        def evaluation_loop(self, *args: Any, **kwargs: Any) -> Any:
            output = super().evaluation_loop(*args, **kwargs)
            output.metrics["eval_distance"] = abs(self.state.global_step - 2)
            return output

    best = {"load_best_model_at_end": True, "metric_for_best_model": "distance", "greater_is_better": False}
    evaluating = {"eval_strategy": "steps", "eval_steps": 1, "per_device_eval_batch_size": 4, "log_completions": True}
    stopping = [transformers.EarlyStoppingCallback()]
    parts = {"kind": Mine, "eval_dataset": build_prompts(2), "callbacks": stopping}
    trainer = build(tmp_path / "out", parts=lambda: parts, lr_scheduler_type="constant", **SAVING, **best, **evaluating)
    result = solvent.train(trainer, local=True, certify=tmp_path / "best", include_data=True)
    assert result.global_step == 3
    assert sum("eval_reward" in logs for logs in trainer.state.log_history) == 3
    online.assert_replays(tmp_path / "best")

    short = build(tmp_path / "short", lr_scheduler_type="constant", **SAVING | {"max_steps": 2})
    solvent.train(short, local=True)
    assert torch.equal(flatten(trainer.model), flatten(short.model))
    assert torch.equal(
        flatten(transformers.AutoModelForCausalLM.from_pretrained(tmp_path / "best")), flatten(short.model)
    )


@pytest.mark.thorough
def test_weights_that_a_callback_changes_at_the_end_are_not_certified(tmp_path: Path) -> None:
    class Shrinking(transformers.TrainerCallback):
        def on_train_end(self, *_: Any, model: Any, **__: Any) -> None:
            model.lm_head.weight.data /= 2

    trainer = build(tmp_path / "out", parts=lambda: {"callbacks": [Shrinking()]}, max_steps=1)
    with pytest.raises(NoResult, match="no update has its weights"):
        solvent.train(trainer, local=True, certify=tmp_path / "model")

"""Tiny trainers of GRPO and RLOO, and TRL's own loop on given completions."""

from __future__ import annotations

import random
from collections.abc import Callable
from pathlib import Path
from typing import Any

import datasets
import peft
import pytest
import torch
import transformers
import trl

import solvent
from solvent.certificates.verifying import verify_unanchored
from solvent.runtime.vm.plan import unpack_steps
from tests.finetuning import tiny

END_TOKENS = [2, *range(58, 64)]
"""So many that about half of the completions end within 8 tokens."""
DEFAULTS = {
    "max_completion_length": 8,
    "per_device_train_batch_size": 4,
    "num_generations": 4,
    "max_steps": 3,
    "optim": "sgd",
    "learning_rate": 0.3,
    "logging_steps": 1,
    "use_cpu": True,
    "bf16": False,
    "report_to": [],
    "save_strategy": "no",
    "disable_tqdm": True,
}
OF_THE_CLOCK = ("step_time", "train_runtime", "train_samples_per_second", "train_steps_per_second")


def variety(completion_ids: list[list[int]], **_: Any) -> list[float]:
    return [sum(token % 7 for token in tokens) / 20 for tokens in completion_ids]


def build_model(kind: str = "Llama", **options: Any) -> Any:
    torch.manual_seed(0)
    shape = {**tiny.SHAPE, "hidden_size": 16, "intermediate_size": 16, "num_key_value_heads": 1, "head_dim": 8}
    tokens = {"vocab_size": len(tiny.WORDS), "pad_token_id": 0, "eos_token_id": END_TOKENS, "bos_token_id": None}
    config = getattr(transformers, f"{kind}Config")(**{**shape, **tokens, "initializer_range": 0.2, **options})
    return transformers.AutoModelForCausalLM.from_config(config)


def build_lora(**options: Any) -> peft.LoraConfig:
    """An adapter that is not 0, so that the reference model differs from the first update on."""
    return peft.LoraConfig(r=2, target_modules=["q_proj", "v_proj", "up_proj"], init_lora_weights=False, **options)


def build_prompts(count: int = 8, is_chat: bool = False) -> datasets.Dataset:
    chance = random.Random(0)
    texts = [tiny.write_text(chance, number % 2) for number in range(count)]
    prompts = [[{"role": "user", "content": text}] for text in texts] if is_chat else texts
    return datasets.Dataset.from_dict({"prompt": prompts, "number": list(range(count))})


def build(folder: Path, method: str = "GRPO", parts: Callable[[], dict[str, Any]] = dict, **arguments: Any) -> Any:
    """Build a trainer. ``parts`` returns arguments of its constructor, and may name its class as ``kind``."""
    given = {"reward_funcs": variety, "train_dataset": build_prompts(), "processing_class": tiny.build_tokenizer()}
    given |= parts()
    kind = given.pop("kind", getattr(trl, f"{method}Trainer"))
    model = given.pop("model", None) or build_model()
    return kind(model, args=getattr(trl, f"{method}Config")(str(folder), **DEFAULTS | arguments), **given)


def watch_completions(trainer: Any) -> list[list[list[int]]]:
    """Return a list that gets the completions of each round of training, as the rewards see them."""
    rounds: list[list[list[int]]] = []
    own = trainer._calculate_rewards

    def calculate(inputs: Any, prompts: Any, completions: Any, tokens: list[list[int]]) -> Any:
        if trainer.model.training:
            rounds.append(tokens)
        return own(inputs, prompts, completions, tokens)

    trainer._calculate_rewards = calculate
    return rounds


def give_completions(trainer: Any, rounds: list[list[list[int]]]) -> None:
    """Make the model of a trainer generate these completions. Nothing else of TRL changes."""
    remaining = iter(rounds)

    def generate(input_ids: torch.Tensor, **_: Any) -> torch.Tensor:
        rows = [torch.tensor(row) for row in next(remaining)]
        return torch.cat([input_ids, torch.nn.utils.rnn.pad_sequence(rows, batch_first=True)], 1)

    trainer.model.generate = generate


def flatten(model: torch.nn.Module) -> torch.Tensor:
    return torch.cat([parameter.detach().float().flatten() for parameter in model.parameters()])


def train_both(make: Callable[[], Any], **keywords: Any) -> tuple[Any, Any, float]:
    """Train with Solvent, and with TRL on the same completions. Also return their distance, over the movement."""
    own = make()
    start = flatten(own.model)
    rounds = watch_completions(own)
    solvent.train(own, local=True, **keywords)
    reference = make()
    give_completions(reference, rounds)
    reference.train()
    gap = (flatten(own.model) - flatten(reference.model)).norm() / (flatten(reference.model) - start).norm()
    return own, reference, float(gap)


def read_task(folder: Path) -> Any:
    return verify_unanchored(folder).certified.last


def read_programs(folder: Path) -> tuple[bytes, ...]:
    certified = verify_unanchored(folder).certified
    return unpack_steps(certified.pack_steps(certified.last.spec)).programs


def assert_replays(folder: Path) -> None:
    assert solvent.verify_by_replay(folder, threads=1).ok


def assert_equal_logs(own: Any, reference: Any, absent: tuple[str, ...] = ()) -> None:
    for logged, expected in zip(own.state.log_history, reference.state.log_history, strict=True):
        assert logged.keys() == expected.keys() - set(absent)
        for name in logged.keys() - set(OF_THE_CLOCK):
            close = None if expected[name] is None else pytest.approx(expected[name], rel=2e-3, abs=2e-5)
            assert logged[name] == close, name

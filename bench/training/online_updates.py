"""``solvent bench rollouts --updates N``: the CPU time of GRPO's updates with `solvent.train`, compared with TRL's.

Both train SmolLM2-135M-Instruct with LoRA in float32, on one thread, without activation checkpointing. TRL generates as
many tokens as Solvent's longest completion has, and then trains on Solvent's completions.
"""

from __future__ import annotations

import tempfile
import time
from collections.abc import Callable, Sequence
from importlib import import_module
from itertools import pairwise
from pydoc_data.topics import topics
from typing import Any, NamedTuple

import torch

import solvent
from solvent.bench.report import Progress, Report, Table
from solvent.bench.training import rollouts
from solvent.ml.online.shapes import Shape, ShapeChooser
from solvent.ml.patching import assigning

SHORT_TOKENS = 37
SHORT_UPDATES = 8
"""Enough for a shorter program to pay, and to run again."""
SENTENCE_ENDS = (".", "\n")
Round = list[list[int]]


class Timed(NamedTuple):
    """The CPU seconds of a training and of each of its updates, and each update's completions."""

    total: float
    updates: list[float]
    rounds: list[Round]


def run(quick: bool, progress: Progress, updates: int) -> Report:
    """Train on completions of full length, and unless ``quick``, on ones that end with their first sentence."""
    torch.set_num_threads(1)
    progress(f"{updates} updates with Solvent")
    own = _time(updates, (), _train_exactly)
    progress(f"{updates} updates with TRL")
    theirs = _time(updates, (), _train_with_trl(own.rounds))
    figures = {
        "an update with full completions": (min(own.updates[1:]), min(theirs.updates[1:])),
        f"{updates} updates, with compiling": (own.total, theirs.total),
    }
    if not quick:
        progress("short completions")
        figures |= _compare_short_update()
    rows = tuple(rollouts.format_row(label, *sides) for label, sides in figures.items())
    title = f"CPU seconds of GRPO with {rollouts.ROWS} completions of up to {rollouts.COMPLETION_TOKENS} tokens"
    results = {label: {"solvent": sides[0], "trl": sides[1]} for label, sides in figures.items()}
    return Report("rollouts", results, (Table(title, ("", ">Solvent", ">TRL", ">ratio"), rows),))


def _compare_short_update() -> dict[str, tuple[float, float]]:
    """Compare the update whose longest completion is nearest to `SHORT_TOKENS`, of those that compile nothing."""
    shapes: list[Shape] = []
    own_choose = ShapeChooser.choose

    def choose(chooser: ShapeChooser, needed: Shape) -> Shape:
        shapes.append(own_choose(chooser, needed))
        return shapes[-1]

    with assigning(ShapeChooser, choose=choose):
        own = _time(SHORT_UPDATES, SENTENCE_ENDS, _train_exactly)
    longest = [max(map(len, completions)) for completions in own.rounds]
    settled = [update for update, shape in enumerate(shapes) if shape in shapes[:update]]
    shorter = [update for update in settled if shapes[update] != shapes[0]]
    chosen = min(shorter or settled, key=lambda update: abs(longest[update] - SHORT_TOKENS))
    theirs = _time(2, SENTENCE_ENDS, _train_with_trl([own.rounds[chosen]] * 2))
    label = f"an update whose longest completion has {longest[chosen]} tokens, in a program of {shapes[chosen].length}"
    return {label: (own.updates[chosen], theirs.updates[-1])}


def _train_exactly(trainer: Any) -> None:
    solvent.train(trainer, local=True)


def _train_with_trl(rounds: Sequence[Round]) -> Callable[[Any], None]:
    def train(trainer: Any) -> None:
        remaining = iter(rounds)
        own_generate = trainer.model.generate

        def generate(input_ids: torch.Tensor, generation_config: Any, **inputs: Any) -> torch.Tensor:
            completions = torch.nn.utils.rnn.pad_sequence(list(map(torch.tensor, next(remaining))), batch_first=True)
            length = completions.shape[1]
            with assigning(generation_config, max_new_tokens=length, min_new_tokens=length):
                own_generate(input_ids=input_ids, generation_config=generation_config, **inputs)
            return torch.cat([input_ids, completions], 1)

        with assigning(trainer.model, generate=generate):
            trainer.train()

    return train


def _time(updates: int, end_texts: Sequence[str], train: Callable[[Any], None]) -> Timed:
    transformers, trl = import_module("transformers"), import_module("trl")
    rounds: list[Round] = []
    stamps = []

    def variety(completion_ids: Round, **_: Any) -> list[float]:
        rounds.append(completion_ids)
        return [float(len(set(tokens))) for tokens in completion_ids]

    model = rollouts.load_model()
    tokenizer = transformers.AutoTokenizer.from_pretrained(rollouts.MODEL)
    model.generation_config.eos_token_id = [tokenizer.eos_token_id, *(tokenizer.encode(end)[0] for end in end_texts)]
    prompt = tokenizer.decode(tokenizer.encode(topics["assert"])[: rollouts.PROMPT_TOKENS])
    prompts = import_module("datasets").Dataset.from_dict({"prompt": [prompt] * updates})
    clock = transformers.TrainerCallback()
    clock.on_step_end = lambda *_, **__: stamps.append(time.process_time())
    with tempfile.TemporaryDirectory(prefix="solvent-") as folder:
        arguments = trl.GRPOConfig(
            folder,
            max_steps=updates,
            per_device_train_batch_size=rollouts.ROWS,
            num_generations=rollouts.ROWS,
            max_completion_length=rollouts.COMPLETION_TOKENS,
            bf16=False,
            gradient_checkpointing=False,
            use_cpu=True,
            save_strategy="no",
            report_to=[],
        )
        trainer = trl.GRPOTrainer(model, variety, arguments, prompts, processing_class=tokenizer, callbacks=[clock])
        trainer.remove_callback(transformers.ProgressCallback)
        began = time.process_time()
        train(trainer)
        total = time.process_time() - began
    return Timed(total, [later - earlier for earlier, later in pairwise([began, *stamps])], rounds)

"""``solvent bench rollouts``: the CPU time of sampling on the exact kernels, compared with Transformers' ``generate``.

Both run SmolLM2-135M-Instruct with LoRA in float32, on one thread. They take turns, and the fastest round counts.
"""

from __future__ import annotations

import time
from importlib import import_module
from itertools import pairwise
from pydoc_data.topics import topics
from statistics import fmean
from typing import Any, NamedTuple

import numpy as np
import torch

from solvent.bench.report import Progress, Report, Table
from solvent.ml.capture.evaluation.programs import list_tensors
from solvent.ml.patching import assigning
from solvent.ml.rollouts.programs import CachedPass
from solvent.ml.rollouts.sampler import Sampler
from solvent.ml.rollouts.settings import Sampling

MODEL = "HuggingFaceTB/SmolLM2-135M-Instruct"
ROWS = 8
PROMPT_TOKENS = 48
COMPLETION_TOKENS = 128
QUICK_COMPLETION_TOKENS = 16
ROUNDS = 2


class Times(NamedTuple):
    """The CPU seconds of one batch of completions."""

    step: float
    """The mean time from one token to the next."""
    total: float
    """With reading the prompt."""


def load_model() -> Any:
    """Load the model in float32, with adapters of rank 8 on all linear layers."""
    peft, transformers = import_module("peft"), import_module("transformers")
    transformers.set_seed(0)
    base = transformers.AutoModelForCausalLM.from_pretrained(MODEL, dtype="float32")
    return peft.get_peft_model(base, peft.LoraConfig(task_type="CAUSAL_LM", r=8, target_modules="all-linear"))


def run(quick: bool, progress: Progress) -> Report:
    """Complete one prompt in 8 rows, as GRPO does."""
    length = QUICK_COMPLETION_TOKENS if quick else COMPLETION_TOKENS
    torch.set_num_threads(1)
    model = load_model().eval()
    tokenizer = import_module("transformers").AutoTokenizer.from_pretrained(MODEL)
    prompt = np.array([tokenizer(topics["assert"])["input_ids"][:PROMPT_TOKENS]])
    sampler = Sampler(model, Sampling(PROMPT_TOKENS, length, end_tokens=(), pad_token=0), ROWS)
    state = {f"model.{name}": tensor.detach().numpy() for name, tensor in list_tensors(model).items()}

    own, theirs = [], []
    for number in range(1, ROUNDS + 1):
        progress(f"round {number} of {ROUNDS}")
        own.append(_time_sampler(sampler, state, prompt))
        theirs.append(_time_generate(model, prompt, length))
    figures = {
        "step_ms": {"solvent": 1e3 * min(own).step, "transformers": 1e3 * min(theirs).step},
        "batch_seconds": {"solvent": own[-1].total, "transformers": theirs[-1].total},
        "first_batch_seconds": {"solvent": own[0].total, "transformers": theirs[0].total},
    }
    labels = ("a decoding step, ms", "a batch with its prompt, s", "the first batch, with compiling, s")
    rows = tuple(format_row(label, **sides) for label, sides in zip(labels, figures.values(), strict=True))
    title = f"CPU time of {ROWS} completions of {length} tokens, for a prompt of {PROMPT_TOKENS}"
    return Report("rollouts", figures, (Table(title, ("", ">Solvent", ">Transformers", ">ratio"), rows),))


def format_row(label: str, solvent: float, transformers: float) -> tuple[str, ...]:
    return label, f"{solvent:.1f}", f"{transformers:.1f}", f"{solvent / transformers:.2f}"


def _time_sampler(sampler: Sampler, state: dict[str, np.ndarray], prompt: np.ndarray) -> Times:
    stamps = []
    advance = CachedPass.advance

    def advance_and_stamp(self: CachedPass, start: int, **batch: np.ndarray) -> dict[str, np.ndarray]:
        drawn = advance(self, start, **batch)
        if drawn:
            stamps.append(time.process_time())
        return drawn

    began = time.process_time()
    with assigning(CachedPass, advance=advance_and_stamp):
        sampler.sample(state, prompt, np.ones_like(prompt), seed=0, steps=range(1))
    return _summarize(began, stamps)


def _time_generate(model: Any, prompt: np.ndarray, length: int) -> Times:
    stamps = []

    def stamp(_tokens: torch.Tensor, logits: torch.Tensor) -> torch.Tensor:
        stamps.append(time.process_time())
        return logits

    prompts = torch.from_numpy(prompt).repeat(ROWS, 1)
    began = time.process_time()
    model.generate(
        input_ids=prompts,
        attention_mask=torch.ones_like(prompts),
        do_sample=True,
        top_k=0,
        max_new_tokens=length,
        eos_token_id=None,
        logits_processor=[stamp],
    )
    return _summarize(began, stamps)


def _summarize(began: float, stamps: list[float]) -> Times:
    return Times(fmean(later - earlier for earlier, later in pairwise(stamps)), time.process_time() - began)

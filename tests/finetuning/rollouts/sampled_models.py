"""Tiny language models of many architectures, and a training step's view of their completions."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import numpy as np
import peft
import torch
import transformers
from torch import Tensor, nn

from solvent.formats.half_precision import find_halves, join_name
from solvent.ml.capture.evaluation.config import as_evaluated
from solvent.ml.capture.evaluation.programs import list_tensors
from solvent.ml.capture.graph.builder import Builder, Ref
from solvent.ml.capture.init.lazy_weights import as_state_array
from solvent.ml.capture.trace.functional_call import with_tensors
from solvent.ml.capture.trace.standard_step import state_inputs
from solvent.ml.capture.trace.tracer import lower_function
from solvent.ml.exact.executor import Executor
from solvent.ml.rollouts import scoring
from solvent.ml.rollouts.drawing import draw_numbers
from solvent.ml.rollouts.settings import Sampling
from solvent.ml.training.job import standalone_job
from solvent.ml.training.precision.half_programs import narrow_program
from solvent.ml.training.tensors import Tensors, dtype_name, layout_of
from solvent.runtime import codec
from solvent.runtime.vm.check import check_program
from solvent.runtime.vm.program import Input

VOCABULARY = 50
PAD = 0
END = 2
SIZES = {
    "vocab_size": VOCABULARY,
    "hidden_size": 32,
    "intermediate_size": 48,
    "num_hidden_layers": 2,
    "num_attention_heads": 4,
    "pad_token_id": PAD,
    "bos_token_id": 1,
    "eos_token_id": END,
    "initializer_range": 0.2,  # so that a wrong mask changes the logits by much
}
GROUPED = {"num_key_value_heads": 2, "head_dim": 8}
WINDOWED = GROUPED | {"sliding_window": 4}
MIXED_LAYERS = {"layer_types": ["sliding_attention", "full_attention"]}
ARCHITECTURES: dict[str, dict[str, Any]] = {
    "llama": GROUPED,
    "qwen2": GROUPED,
    "qwen3": GROUPED,
    "gpt2": {},
    "gemma3_text": WINDOWED | MIXED_LAYERS,
    "mistral": WINDOWED,
    "phi": {},
    "phi3": {"num_key_value_heads": 2, "sliding_window": 5},
    "gemma2": WINDOWED | MIXED_LAYERS | {"attn_implementation": "eager"},
    "gpt_neox": {},
    "bloom": {},
    "smollm3": GROUPED,
    "qwen3_moe": GROUPED | {"num_experts": 4, "num_experts_per_tok": 2, "moe_intermediate_size": 16},
}


def build_model(kind: str, lora: bool = False, dtype: torch.dtype = torch.float32, **options: Any) -> Any:
    """Build a random model. Its adapters are random too, so that they change its logits."""
    torch.manual_seed(0)
    config = transformers.AutoConfig.for_model(kind, **(SIZES | ARCHITECTURES.get(kind, {}) | options))
    model = transformers.AutoModelForCausalLM.from_config(config).to(dtype)
    if lora:
        adapter = peft.LoraConfig(task_type="CAUSAL_LM", r=2, target_modules="all-linear", init_lora_weights=False)
        model = peft.get_peft_model(model, adapter)
    return model.eval()


def read_state(model: nn.Module) -> Tensors:
    """Return the state of a training that begins with this model."""
    state = {}
    for name, tensor in list_tensors(model).items():
        if tensor.dtype == torch.bfloat16 and isinstance(tensor, nn.Parameter):
            state[join_name(f"model.{name}", "bf16")] = as_state_array(tensor.detach())
        else:
            state[f"model.{name}"] = (tensor.float() if tensor.is_floating_point() else tensor.int()).detach().numpy()
    return state


def make_prompts(lengths: list[int], width: int) -> tuple[np.ndarray, np.ndarray]:
    """Return random prompts of these lengths, padded on the left, and their mask."""
    is_prompt = (np.arange(width) >= width - np.array(lengths)[:, None]).astype(np.int32)
    tokens = np.random.default_rng(0).integers(END + 1, VOCABULARY, is_prompt.shape, np.int32)
    return tokens * is_prompt, is_prompt


class ExactFunction:
    """A function of a model's tensors and of a batch's fields, as an exact program for batches like ``example``."""

    def __init__(self, model: nn.Module, function: Callable[..., dict[str, Tensor]], example: Tensors) -> None:
        names: list[str] = []

        def traced(tensors: dict[str, Tensor], *batch: Tensor) -> list[Tensor]:
            results = function(tensors, *(field[0] for field in batch))
            names[:] = results
            return list(results.values())

        fields = [Input("batch", name, dtype_name(array), (1, *array.shape)) for name, array in example.items()]
        with as_evaluated(model):
            tensors = list_tensors(model)
            weights = state_inputs(tensors, {})
            builder = Builder([*weights, *fields, Input("key", "key", "u32", (2,))])
            refs = {spec.name: Ref(value) for value, spec in enumerate(builder.inputs)}
            results = lower_function(model, builder, traced, tensors, [], fields, refs)
        metrics = {name: builder.materialise(ref).value for name, ref in zip(names, results, strict=True)}
        program = check_program(builder.program({spec.name: refs[spec.name].value for spec in weights}, metrics))
        state = read_state(model)
        self._executor = Executor(check_program(narrow_program(program, find_halves(layout_of(state)))))
        self._executor.load(state)

    def run(self, batch: Tensors, seed: int = 0, step: int = 0) -> Tensors:
        job = codec.replace(standalone_job(self._executor.checked), seed=seed)
        return self._executor.advance(job, step, {name: array[None] for name, array in batch.items()}, [])


class ExactScorer:
    """What a training step computes of batches of one shape."""

    def __init__(self, model: nn.Module, sampling: Sampling, groups: int, width: int, shape: tuple[int, int]) -> None:
        def score(tensors: dict[str, Tensor], prompts: Tensor, is_prompt: Tensor, tokens: Tensor) -> dict[str, Tensor]:
            numbers = draw_numbers(tokens)
            logits = scoring.compute_logits(with_tensors(model, tensors), sampling, prompts, is_prompt, tokens)
            return {
                "logits": logits,
                "log_probabilities": scoring.compute_log_probabilities(logits, tokens),
                "foreign": scoring.count_foreign(sampling, logits, tokens, numbers),
            }

        shapes = {"prompts": (groups, width), "is_prompt": (groups, width), "completions": shape}
        self._function = ExactFunction(model, score, {name: np.zeros(own, np.int32) for name, own in shapes.items()})

    def run(self, prompts: np.ndarray, is_prompt: np.ndarray, completions: np.ndarray, seed: int, step: int) -> Tensors:
        return self._function.run({"prompts": prompts, "is_prompt": is_prompt, "completions": completions}, seed, step)


def compute_plain_logits(model: Any, prompt: np.ndarray, completion: np.ndarray) -> np.ndarray:
    """Return the logits of a completion's tokens by the model's own pass over one unpadded row, in float32."""
    with as_evaluated(model), torch.no_grad():
        row = torch.from_numpy(np.concatenate([prompt, completion])).long()[None]
        logits: np.ndarray = model(input_ids=row, use_cache=False).logits[0, len(prompt) - 1 : -1].numpy()
    return logits

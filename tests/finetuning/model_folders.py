"""Saved models and adapters, requests to score them on, and compiling their task files in this process."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import peft
import transformers
from lm_eval.api.instance import Instance

from solvent.formats.model_format import ModelFormat
from solvent.ml.capture.compile_file import capture_file
from solvent.ml.capture.model_folder.companions import fix_companions
from solvent.ml.capture.model_folder.saving import describe_format
from tests.finetuning import tiny

REQUESTS = [Instance("loglikelihood", {}, (f"w{n} w{n + 1} w{n + 7} w3", f" w{2 * n} w5"), 0) for n in range(8)]


def save_base(model: Any) -> None:
    model.save_pretrained("base")
    tiny.build_tokenizer().save_pretrained("base")


def fix(model: Any, processor: Any, folder: str) -> ModelFormat:
    names = [name for name, _ in (*model.named_parameters(), *model.named_buffers())]
    model_format = fix_companions(model, processor, names, describe_format(model, names), Path(folder))
    assert model_format is not None
    return model_format


def capture_here(file: Path, arguments: list[str]) -> None:
    """Stand in for the subprocess that compiles a task file, which would import the libraries again each time."""
    steps = int(arguments[arguments.index("--steps") + 1]) if "--steps" in arguments else None
    assert "--batch-size" not in arguments
    as_script = "--as-script" in arguments
    for_verification = "--for-verification" in arguments
    capture_file(file, Path(arguments[0]), steps, as_script=as_script, for_verification=for_verification)


def save_gemma(vocabulary: int = 64) -> Any:
    """Gemma rounds the scale of its embedding, the root of its width, to the dtype in which it is loaded."""
    sizes = {"hidden_size": 40, "intermediate_size": 8, "num_hidden_layers": 1, "head_dim": 8}
    heads = {"num_attention_heads": 2, "num_key_value_heads": 1}
    config = transformers.Gemma3TextConfig(vocab_size=vocabulary, initializer_range=0.3, **sizes, **heads)
    transformers.Gemma3ForCausalLM(config).bfloat16().save_pretrained("base")
    tiny.build_tokenizer().save_pretrained("base")
    return transformers.AutoModelForCausalLM.from_pretrained("base")


def save_adapter(base: Any, **options: Any) -> None:
    settings = peft.LoraConfig(task_type="CAUSAL_LM", r=2, init_lora_weights=False, target_modules=["q_proj"])
    peft.get_peft_model(base, settings).save_pretrained("lora", **options)

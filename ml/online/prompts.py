"""Reading how an online trainer samples: its generation settings, and the longest of its prompts."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from typing import Any

import numpy as np
import torch

from solvent.ml.capture.evaluation.config import as_evaluated
from solvent.ml.capture.frontends.trainers.errors import UnsupportedTrainer
from solvent.ml.capture.user_step.liger import without_liger
from solvent.ml.capture.user_step.wrappers import unwrap
from solvent.ml.progress import stage
from solvent.ml.rollouts.models import TOLERANCE, validate_model
from solvent.ml.rollouts.settings import Sampling
from solvent.ml.samples.recording import seeded

HONOURED = ("max_new_tokens", "eos_token_id", "pad_token_id", "temperature", "top_k", "top_p", "min_p")
_HARMLESS = """
    bos_token_id decoder_start_token_id max_length use_cache cache_implementation cache_config compile_config
    disable_compile prefill_chunk_size renormalize_logits output_attentions output_hidden_states length_penalty
    early_stopping transformers_version
"""
HARMLESS = frozenset(_HARMLESS.split())
"""The generation settings that change no token's chance, once ``max_new_tokens`` is set and there is one beam."""
IMAGE_COLUMNS = ("image", "images")
ROWS_AT_ONCE = 1000


def prepare_sampling(trainer: Any) -> Sampling:
    """Return how a trainer samples. Raises `UnsupportedTrainer` or `CannotSample` if its model or prompts cannot."""
    read_sampling(trainer, 1)  # before the prompts, which take longer
    lengths = _measure_prompts(trainer)
    sampling = read_sampling(trainer, max(lengths, default=1))
    model = unwrap(trainer.model)
    with stage("checking the model's cache"), without_liger([model]):
        validate_model(model, sampling)
        if (len(lengths) > 1 or trainer.pad_to_multiple_of) and _counts_padding(model):
            raise UnsupportedTrainer(
                f"the model ({model.config.model_type}) has absolute positions. For a padded prompt, TRL's loss counts "
                "the padding and its generation does not, so it trains on other logits than it samples from: use "
                "prompts of one length without pad_to_multiple_of, or a model with rotary positions"
            )
    return sampling


def _counts_padding(model: Any) -> bool:
    """Return whether padding on the left changes a model's logits, if it is given no positions."""
    tokens = torch.tensor([[0, 0, 0, 1, 0]])
    mask = torch.tensor([[0, 0, 0, 1, 1]])
    with as_evaluated(model), torch.no_grad():
        padded = model(input_ids=tokens, attention_mask=mask, use_cache=False).logits[0, -1]
        plain = model(input_ids=tokens[:, 3:], attention_mask=mask[:, 3:], use_cache=False).logits[0, -1]
    return bool((padded - plain).norm() > TOLERANCE * (plain - plain.mean()).norm())


def read_sampling(trainer: Any, prompt_width: int) -> Sampling:
    """Return how ``generate`` would sample for a trainer now. Raises `UnsupportedTrainer` or `CannotSample`."""
    config = trainer.generation_config
    neutral = config._get_default_generation_params() | {"do_sample": True}
    # As in `generate`, the model's own settings fill the gaps in the trainer's.
    settings = neutral | _list_set(trainer.model.generation_config) | _list_set(config)
    read_by_generate = vars(type(config)())
    for name, value in settings.items():
        is_known = name in HONOURED or name in HARMLESS or name.startswith("_")
        is_neutral = value == neutral[name] if name in neutral else not value
        if name in read_by_generate and not is_known and not is_neutral:
            raise UnsupportedTrainer(
                f"the generation setting {name}={value!r:.60} is not supported: the sampler has only temperature, "
                "top_k, top_p and min_p. Remove it from generation_kwargs, or from model.generation_config"
            )
    if settings["temperature"] != trainer.temperature:
        raise UnsupportedTrainer(
            f"the completions would be drawn at temperature {settings['temperature']}, and scored at "
            f"{trainer.temperature}: set it only as the argument `temperature`"
        )
    if "max_new_tokens" not in settings:
        raise UnsupportedTrainer("max_completion_length=None is not supported: set the most tokens of a completion")
    end_tokens = sorted(set(np.ravel(settings.get("eos_token_id", [])).tolist()))
    if set(end_tokens) != set(trainer.eos_token_ids):
        raise UnsupportedTrainer(
            f"the generation's end tokens are {end_tokens}, and the loss's {trainer.eos_token_ids}: set them in "
            "model.generation_config before building the trainer"
        )
    return Sampling(
        prompt_width=prompt_width,
        max_length=settings["max_new_tokens"],
        end_tokens=tuple(end_tokens),
        pad_token=trainer.processing_class.pad_token_id,
        temperature=float(settings["temperature"]),
        top_k=settings["top_k"],
        top_p=float(settings["top_p"]),
        min_p=float(settings.get("min_p", 0)),
    )


def _list_set(config: Any) -> dict[str, Any]:
    return {name: value for name, value in vars(config).items() if value is not None}


def _measure_prompts(trainer: Any) -> set[int]:
    """Return the lengths of the prompts that a trainer can reach, in tokens."""
    lengths: set[int] = set()
    with stage("measuring the prompts"), seeded(trainer.args.seed):
        for rows in _read_rows(trainer):
            validate_rows(rows)
            tokens, *_ = trainer._tokenize_prompts([row["prompt"] for row in rows])
            lengths.update(map(len, tokens))
    return lengths


def validate_rows(rows: list[dict[str, Any]]) -> None:
    """Raise `UnsupportedTrainer` unless each row has a prompt, and no image."""
    for row in rows:
        if "prompt" not in row:
            raise UnsupportedTrainer(f"the training data needs a column `prompt`; it has {', '.join(row)}")
        for name in IMAGE_COLUMNS:
            if row.get(name) not in (None, []):
                raise UnsupportedTrainer(f"the column `{name}` is not supported: prompts must be text")


def _read_rows(trainer: Any) -> Iterator[list[dict[str, Any]]]:
    """Yield all rows of a table, or those of a stream that the training reaches."""
    dataset = trainer.train_dataset
    arguments = trainer.args
    if hasattr(dataset, "__len__"):
        rows = iter(dataset)
        while chunk := list(islice(rows, ROWS_AT_ONCE)):
            yield chunk
        return
    steps = max(0, arguments.max_steps) * arguments.gradient_accumulation_steps
    for batch in islice(unwrap_loader(trainer.get_train_dataloader()), 0, steps, arguments.steps_per_generation):
        yield batch[:: trainer.num_generations]


def unwrap_loader(loader: Any) -> Any:
    """Return the loader within Accelerate's, which would take any pass over it for an epoch of the training."""
    return getattr(loader, "base_dataloader", loader)

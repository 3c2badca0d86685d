"""`Prompt`: what a request of lm-eval asks for, and where its answer ends. Only greedy decoding is accepted."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import torch
from lm_eval.models.utils_hf import MultiTokenEOSCriteria
from transformers import GenerationConfig

from solvent.certificates.texts import Tokens
from solvent.ml.capture.evaluation.config import CannotEvaluate
from solvent.ml.rollouts.models import find_rotary_limit

STOP_SETTINGS = {"max_length", "max_new_tokens", "eos_token_id"}
SAMPLING_SETTINGS = {"temperature", "top_k", "top_p", "top_h", "min_p", "typical_p", "epsilon_cutoff", "eta_cutoff"}
BEAM_SETTINGS = {"early_stopping", "length_penalty"}
SPEED_SETTINGS = {"use_cache", "cache_implementation", "cache_config", "compile_config", "disable_compile"}
MODEL_DETAILS = {"bos_token_id", "pad_token_id", "decoder_start_token_id", "transformers_version"}
ACCEPTED_SETTINGS = STOP_SETTINGS | SAMPLING_SETTINGS | BEAM_SETTINGS | SPEED_SETTINGS | MODEL_DETAILS
"""Settings that `Prompt` applies, or that do not change which token is the best. Any other must be off."""
OFF_AT_ONE = {
    "num_beams",
    "num_beam_groups",
    "num_return_sequences",
    "repetition_penalty",
    "encoder_repetition_penalty",
    "guidance_scale",
}


class StopString(NamedTuple):
    """A string that ends an answer once it occurs in the text of the answer's last ``lookback`` tokens."""

    string: str
    lookback: int


@dataclass(frozen=True, order=True)
class Prompt:
    """A prompt's tokens, and the rules by which ``HFLM`` ends its answer in a batch of one."""

    tokens: Tokens
    max_new_tokens: int
    eos_tokens: Tokens
    stop_strings: tuple[StopString, ...]
    tokenizer: Any = field(compare=False, repr=False)

    @property
    def max_positions(self) -> int:
        """The tokens that a model reads for the longest answer."""
        return len(self.tokens) + self.max_new_tokens - 1

    def is_stop(self, answer: Tokens) -> bool:
        """Return whether generation stops at the last token of an answer."""
        if not answer:
            return False
        if len(answer) >= self.max_new_tokens or answer[-1] in self.eos_tokens:
            return True
        return any(stop.string in self.tokenizer.decode(list(answer[-stop.lookback :])) for stop in self.stop_strings)

    def cut_at_stop(self, answer: Tokens) -> Tokens | None:
        """Return an answer up to its first stop; None if it has none."""
        beginnings = (answer[:length] for length in range(1, len(answer) + 1))
        return next(filter(self.is_stop, beginnings), None)


def build_prompt(
    model: Any, tokenizer: Any, tokens: Tokens, until: Sequence[str], requested: Mapping[str, Any]
) -> Prompt:
    """Return the prompt for which ``HFLM`` would call ``model.generate`` with the ``requested`` settings.

    :raises CannotEvaluate: if that would not be greedy decoding, or could generate nothing.
    """
    settings = {**get_model_settings(model), **requested}
    refused = [name for name, value in settings.items() if name not in ACCEPTED_SETTINGS and _is_on(name, value)]
    if refused:
        sources = {name: "a request" if name in requested else "the model's generation_config" for name in refused}
        causes = " and ".join(f"{source} has {name}={settings[name]!r}" for name, source in sources.items())
        remedy = {name: get_off_value(name) for name in refused}
        raise CannotEvaluate(
            f"only plain greedy decoding can be certified, but {causes}: pass gen_kwargs={remedy} to lm-eval"
        )
    if not tokens:
        raise CannotEvaluate("a prompt has no tokens: give it some text, or pass add_bos_token=True")

    # As in Transformers, the model's own max_new_tokens takes precedence over the length that HFLM asks for.
    max_new_tokens = settings.get("max_new_tokens") or settings["max_length"] - len(tokens)
    if max_new_tokens < 1:
        raise CannotEvaluate(
            f"a request allows no token after its prompt of {len(tokens):,}: raise its max_gen_toks or max_length"
        )
    eos = settings.get("eos_token_id")
    eos_tokens = () if eos is None else tuple(torch.as_tensor(eos).flatten().tolist())
    stops = (StopString(string, MultiTokenEOSCriteria(string, tokenizer, 0, 1).sequence_id_len) for string in until)
    return Prompt(tokens, max_new_tokens, eos_tokens, tuple(stops), tokenizer)


def validate_positions(model: Any, positions: int) -> None:
    """Raise `CannotEvaluate` if a model rescales its rotary embedding for rows of this length.

    A text's logits would then depend on the longest text of its evaluation.
    """
    limit = find_rotary_limit(model)
    if limit is not None and positions > limit:
        raise CannotEvaluate(
            f"a text may have {positions:,} positions, and beyond {limit:,} the model rescales its rotary "
            f"embedding, so one forward pass cannot confirm it: pass max_length={limit}"
        )


def get_model_settings(model: Any) -> dict[str, Any]:
    """Return what a model's ``generation_config`` sets, without custom entries, which Transformers does not apply."""
    names = [name for name in vars(GenerationConfig()) if not name.startswith("_")]
    settings = {name: getattr(model.generation_config, name, None) for name in names}
    return {name: value for name, value in settings.items() if value is not None}


def get_off_value(name: str) -> int | None:
    """Return the value that turns a generation setting off."""
    if name == "do_sample":  # with None, lm-eval would sample at any temperature above 0
        return False
    return 1 if name in OFF_AT_ONE else None


def _is_on(name: str, value: Any) -> bool:
    if value is None:
        return False
    if name in OFF_AT_ONE:
        return bool(value != 1)
    return bool(value) or name.endswith("_token_id")  # 0 is a token too

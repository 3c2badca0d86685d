"""`Sampling`: everything besides the weights, the prompts and the seed that decides which tokens are drawn."""

from __future__ import annotations

import math
from dataclasses import dataclass

from solvent.runtime.errors import SolventError


class CannotSample(SolventError):
    """The model, its prompts or its generation settings cannot be sampled from exactly."""


@dataclass(frozen=True)
class Sampling:
    """How completions are drawn. The filters act as in Transformers, and in its order. Raises `CannotSample`."""

    prompt_width: int
    """The tokens of the longest prompt of the whole training."""
    max_length: int
    """The most tokens of a completion."""
    end_tokens: tuple[int, ...]
    pad_token: int
    temperature: float = 1.0
    top_k: int = 0
    """0 keeps all tokens."""
    top_p: float = 1.0
    min_p: float = 0.0

    def __post_init__(self) -> None:
        rules = {
            "prompt_width": (self.prompt_width >= 1, "at least 1"),
            "max_length": (self.max_length >= 1, "at least 1"),
            "temperature": (0 < self.temperature < math.inf, "above 0 and finite"),
            "top_k": (self.top_k >= 0, "at least 0"),
            "top_p": (0 < self.top_p <= 1, "above 0 and at most 1"),
            "min_p": (0 <= self.min_p <= 1, "between 0 and 1"),
        }
        for name, (is_met, rule) in rules.items():
            if not is_met:
                raise CannotSample(f"{name} is {getattr(self, name)}, but must be {rule}")

    @property
    def context_width(self) -> int:
        """The positions before a prompt's last token, whose logits give the first token of the completion."""
        return max(1, self.prompt_width - 1)

    def validate_prompts(self, shape: tuple[int, ...], rows: int) -> None:
        """Raise `CannotSample` unless prompts of this shape fit, and each can have an equal share of ``rows``."""
        groups, width = shape
        if not 1 <= width <= self.prompt_width:
            raise CannotSample(f"the prompts have {width:,} tokens, but must have 1 to {self.prompt_width:,}")
        if not groups or rows % groups:
            raise CannotSample(f"{rows:,} completions cannot be divided equally among {groups:,} prompts")

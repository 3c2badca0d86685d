"""Drafting answers with ``model.generate``, in float32. A draft may be wrong, since PyTorch rounds in its own way."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from typing import Any

import torch
from torch import Tensor, nn

from solvent.certificates.texts import Tokens
from solvent.ml.capture.evaluation.programs import list_tensors
from solvent.ml.capture.evaluation.reference import find_best
from solvent.ml.capture.host.threads import using_idle_cores
from solvent.ml.capture.user_step.four_bit_layers import exposing_scales
from solvent.ml.capture.user_step.modes import keeping_modes
from solvent.ml.generation.prompts import MODEL_DETAILS, Prompt, get_model_settings, get_off_value
from solvent.ml.progress import stage


@dataclass
class Draft:
    """An answer that nothing has confirmed yet. Mutable."""

    prompt: Prompt
    answer: Tokens
    is_finished: bool
    has_near_tie: bool = False
    """Whether rounding may have decided between the best logits of a drafted token."""

    @property
    def tokens(self) -> Tokens:
        """The prompt's tokens and the answer's."""
        return self.prompt.tokens + self.answer


def draft_answers(model: Any, beginnings: Mapping[Prompt, Tokens], batch_size: int) -> list[Draft]:
    """Continue the beginning of each prompt's answer up to its stop, on the model's device."""
    drafts = [Draft(prompt, answer, prompt.is_stop(answer)) for prompt, answer in beginnings.items()]
    drafts.sort(key=lambda draft: len(draft.tokens), reverse=True)  # similar lengths need little padding
    with _as_drafted(model), stage("drafting", len(drafts), "texts") as advance:
        while unfinished := [draft for draft in drafts if not draft.is_finished]:
            advance(len(drafts) - len(unfinished))
            _extend_batch(model, unfinished[:batch_size])
    return drafts


@contextmanager
def _as_drafted(model: nn.Module) -> Iterator[None]:
    """Widen a model to float32 once. The lazy weights of `as_evaluated` would be widened again for every token."""
    # Left to itself, bitsandbytes would repack 4-bit weights in eval() mode on some CPUs.
    with exposing_scales(model), ExitStack() as stack, keeping_modes(model), using_idle_cores():
        model.eval()
        for tensor in list_tensors(model).values():
            if tensor.is_floating_point() and tensor.dtype != torch.float32:
                stack.callback(setattr, tensor, "data", tensor.data)
                tensor.data = tensor.data.float()
        yield


def _extend_batch(model: Any, drafts: Sequence[Draft]) -> None:
    """Add at least one token to each draft."""
    width = max(len(draft.tokens) for draft in drafts)
    tokens = torch.zeros(len(drafts), width, dtype=torch.int64)
    mask = torch.zeros_like(tokens)
    for row, draft in enumerate(drafts):
        tokens[row, -len(draft.tokens) :] = torch.tensor(draft.tokens)
        mask[row, -len(draft.tokens) :] = 1

    def record_tokens(_tokens: Tensor, logits: Tensor) -> Tensor:
        best_tokens = logits.argmax(-1).tolist()
        candidate_counts = find_best(logits).sum(-1).tolist()
        for draft, token, candidates in zip(drafts, best_tokens, candidate_counts, strict=True):
            if not draft.is_finished:
                draft.answer += (token,)
                draft.has_near_tie |= candidates != 1
                draft.is_finished = draft.prompt.is_stop(draft.answer)
        return logits

    def list_finished(tokens: Tensor, _logits: Any, **_: Any) -> Tensor:
        return torch.tensor([draft.is_finished for draft in drafts], device=tokens.device)

    # The prompts apply the model's own stops, and have refused or overridden whatever else would change a token.
    settings = {name: get_off_value(name) for name in get_model_settings(model).keys() - MODEL_DETAILS}
    settings["use_cache"] = True
    # A finished row runs on with its batch, and must not reach a position that the model may lack.
    settings["max_length"] = max(draft.prompt.max_positions for draft in drafts) + 1
    model.generate(
        input_ids=tokens.to(model.device),
        attention_mask=mask.to(model.device),
        logits_processor=[record_tokens],
        stopping_criteria=[list_finished],
        **settings,
    )

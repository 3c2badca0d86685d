"""TRL's fused language-model head, by its definition.

To save memory, TRL computes log-probabilities in tiles of the vocabulary, with a backward pass of its own. A trace of
that has hundreds of operators, so it is replaced by one matmul and a cross-entropy. The comparison runs TRL's version.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from types import SimpleNamespace
from typing import Any

import torch
from torch import Tensor
from torch.nn import functional

from solvent.ml.capture.graph.builder import Refused
from solvent.ml.capture.user_step.objective import IGNORED
from solvent.ml.patching import assigning


@contextmanager
def with_plain_heads() -> Iterator[None]:
    """Replace the library's functions in this block, if it is loaded. Which of them it has depends on its release."""
    replacements = (
        ("trl.trainer.utils", "_ChunkedLogProbFunction", SimpleNamespace(apply=compute_log_probabilities)),
        ("trl.trainer.sft_trainer", "_chunked_cross_entropy_loss", compute_chunked_nll),
    )
    with ExitStack() as stack:
        for module, name, replacement in replacements:
            if hasattr(sys.modules.get(module), name):
                stack.enter_context(assigning(sys.modules[module], **{name: replacement}))
        yield


def compute_log_probabilities(
    hidden: Tensor, weight: Tensor, bias: Tensor | None, targets: Tensor, *options: Any
) -> tuple[Tensor | None, ...]:
    """Hidden states [N, H] and targets [N] give the targets' log-probabilities [N], and the statistics TRL asks for."""
    temperature, _, cap, scale, wanted, *later_options = options
    if any(option is not None for option in later_options):
        raise Refused("support_ids, score_ids and unpadded_vocab_size of TRL's fused head are not supported")
    logits = _compute_logits(hidden, weight, bias, scale, cap)
    logits = logits if temperature == 1 else logits / temperature
    statistics: dict[str, Callable[[], Tensor]] = {
        "entropy": lambda: _compute_entropy(logits),
        "log_sum_sq_probs": lambda: (2 * logits.detach().log_softmax(-1)).logsumexp(-1),
        "mean_logits": lambda: logits.detach().mean(-1),
        "is_top1": lambda: logits.argmax(-1) == targets,
    }
    results = (compute() if name in wanted else None for name, compute in statistics.items())
    scores = [None] if later_options else []  # the result for score_ids, in releases that take them
    return -functional.cross_entropy(logits, targets, reduction="none"), *results, *scores


def compute_chunked_nll(hidden: Tensor, weight: Tensor, _chunk_size: int, **options: Any) -> tuple[Tensor, ...]:
    """Compute ``loss_type="chunked_nll"`` as TRL defines it up to 1.14, from hidden states [B, S, H].

    Returns the loss, the number of right predictions, the sum of the entropies, and the number of labels.
    """
    labels = options.get("shift_labels")
    if labels is None:
        hidden = hidden[..., :-1, :]
        labels = options["labels"][..., 1:]
    labels = labels.flatten()
    scale = options["logit_scale"]
    cap = options["final_logit_softcapping"]
    logits = _compute_logits(hidden.flatten(0, -2), weight, options["lm_head_bias"], scale, cap)

    is_labelled = labels != IGNORED
    label_count = is_labelled.sum()
    correct = (logits.argmax(-1) == labels).sum().float()
    entropy = (_compute_entropy(logits) * is_labelled).sum()
    divisor = options["num_items_in_batch"]
    if divisor is None:
        divisor = label_count.clamp(min=1)
    return functional.cross_entropy(logits, labels, reduction="sum") / divisor, correct, entropy, label_count


def _compute_logits(hidden: Tensor, weight: Tensor, bias: Tensor | None, scale: float, cap: float | None) -> Tensor:
    logits = functional.linear(hidden, weight, bias).float()
    logits = logits if scale == 1 else logits * scale
    return logits if cap is None else cap * torch.tanh(logits / cap)


def _compute_entropy(logits: Tensor) -> Tensor:
    return -(logits.softmax(-1) * logits.log_softmax(-1)).sum(-1)

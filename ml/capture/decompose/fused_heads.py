"""TRL's fused language-model head, by its definition.

To save memory, TRL computes log-probabilities in tiles of the vocabulary, with a backward pass of its own. A trace of
that has hundreds of operators, so it is replaced by one matmul and a cross-entropy. The comparison runs TRL's version.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import SimpleNamespace
from typing import Any
from unittest import mock

import torch
from torch import Tensor
from torch.nn import functional

from solvent.ml.capture.builder import Refused

LIBRARY, FUNCTION = "trl.trainer.utils", "_ChunkedLogProbFunction"


@contextmanager
def with_plain_heads() -> Iterator[None]:
    """Replace the library's function in this block, if it is loaded."""
    if not hasattr(sys.modules.get(LIBRARY), FUNCTION):
        yield
        return
    with mock.patch.object(sys.modules[LIBRARY], FUNCTION, SimpleNamespace(apply=compute_log_probabilities)):
        yield


def compute_log_probabilities(
    hidden: Tensor, weight: Tensor, bias: Tensor | None, targets: Tensor, *options: Any
) -> tuple[Tensor | None, ...]:
    """Hidden states [N, H] and targets [N] give the targets' log-probabilities [N], and the statistics TRL asks for."""
    temperature, _, cap, scale, wanted, *candidates = options
    if any(candidate is not None for candidate in candidates):
        raise Refused("support_ids and score_ids of TRL's fused head are not supported")
    logits = functional.linear(hidden, weight, bias).float()
    logits = logits if scale == 1 else logits * scale
    logits = logits if cap is None else cap * torch.tanh(logits / cap)
    logits = logits if temperature == 1 else logits / temperature
    statistics: dict[str, Callable[[], Tensor]] = {
        "entropy": lambda: -(logits.softmax(-1) * logits.log_softmax(-1)).sum(-1),
        "log_sum_sq_probs": lambda: (2 * logits.detach().log_softmax(-1)).logsumexp(-1),
        "mean_logits": lambda: logits.detach().mean(-1),
        "is_top1": lambda: logits.argmax(-1) == targets,
    }
    results = (compute() if name in wanted else None for name, compute in statistics.items())
    return -functional.cross_entropy(logits, targets, reduction="none"), *results, None

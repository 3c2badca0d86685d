"""Composite definitions of PyTorch functions that are single operators or inspect values.

They are written in simpler operators, so autograd derives their gradients.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import wraps
from typing import Any

import torch
from torch import Tensor
from torch.distributions import Distribution
from torch.nn import functional

from solvent.ml.capture.data_dependent.selections import Selection
from solvent.ml.capture.decompose.gamma import draw_dirichlet, draw_gamma
from solvent.ml.capture.decompose.quantiles import Float32Quantiles
from solvent.ml.capture.graph.builder import Refused
from solvent.ml.capture.user_step.unrolling import SequenceLoop, count_unrolled
from solvent.ml.patching import assigning

POOLS = "max_pool", "avg_pool", "adaptive_avg_pool", "adaptive_max_pool"
NEVER = -1e30
"""The logarithm of a probability of 0: infinity would make gradients NaN."""


@contextmanager
def by_definition() -> Iterator[None]:
    """Patch in the composite definitions while tracing."""
    own = {
        "bilinear": bilinear,
        "ctc_loss": ctc_loss,
        "gaussian_nll_loss": _without_looking(functional.gaussian_nll_loss),
        "multi_margin_loss": multi_margin_loss,
        "pdist": pdist,
        "_no_grad_embedding_renorm_": shorten_rows,
    }
    for rank, name in ((rank, f"{kind}{rank}d") for rank in (1, 2, 3) for kind in POOLS):
        own[name] = _in_batches(getattr(functional, name), rank)
    of_torch: dict[str, Any] = {"_standard_gamma": draw_gamma, "_sample_dirichlet": draw_dirichlet, "istft": istft}
    of_torch["logcumsumexp"] = log_cumulative_sum_exp
    with ExitStack() as stack:
        stack.enter_context(assigning(Distribution, _validate_args=False))
        stack.enter_context(Float32Quantiles())
        stack.enter_context(assigning(Tensor, masked_fill_=fill_masked_in_place))
        stack.enter_context(assigning(torch, **of_torch))
        stack.enter_context(assigning(functional, **own))
        yield


def fill_masked_in_place(target: Tensor, mask: Tensor, value: Any) -> Tensor:
    """``masked_fill_`` that keeps the layout of a permuted view, such as the result of ``einsum``.

    PyTorch's decomposition returns a contiguous tensor, which the trace cannot always view as the base again.
    """
    if not isinstance(target, Selection) and target._is_view():
        strides = [stride for stride, size in zip(target.stride(), target.shape, strict=True) if size > 1]
        if strides != sorted(strides, reverse=True):
            return target.copy_(target.masked_fill(mask, value))
    filled: Tensor = torch._C.TensorBase.masked_fill_(target, mask, value)
    return filled


def log_cumulative_sum_exp(source: Tensor, dim: int) -> Tensor:
    """Compute each prefix's ``logsumexp`` on its own, in memory that is quadratic in the length."""
    rows = source.transpose(dim, -1).unsqueeze(-2)
    places = torch.arange(source.shape[dim])
    return torch.where(places <= places.unsqueeze(1), rows, NEVER).logsumexp(-1).transpose(dim, -1)


def _without_looking(original: Any) -> Any:
    """Wrap a function to skip its range check of tensor values."""

    @wraps(original)
    def run(*args: Any, **named: Any) -> Any:
        with assigning(torch, any=lambda *_, **__: False):
            return original(*args, **named)

    return run


def _in_batches(original: Any, rank: int) -> Any:
    """Wrap a pooling function to accept an unbatched sample too."""

    @wraps(original)
    def run(source: Tensor, *args: Any, **named: Any) -> Any:
        if source.dim() != rank + 1:
            return original(source, *args, **named)
        result = original(source.unsqueeze(0), *args, **named)
        return tuple(output.squeeze(0) for output in result) if isinstance(result, tuple) else result.squeeze(0)

    return run


def shorten_rows(weight: Tensor, places: Tensor, max_norm: float, norm_type: float) -> None:
    """Rescale the indexed rows of a table whose norm exceeds ``max_norm`` to that norm."""
    rows = weight.detach()
    size = rows.norm(norm_type, 1, keepdim=True)
    is_asked = torch.zeros(len(rows), dtype=torch.int32).index_fill(0, places.flatten(), 1).unsqueeze(1) > 0
    rows.copy_(torch.where(is_asked & (size > max_norm), rows * (max_norm / (size + 1e-7)), rows))


def istft(  # noqa: PLR0913 - PyTorch has so many
    input: Tensor,
    n_fft: int,
    hop_length: int | None = None,
    win_length: int | None = None,
    window: Tensor | None = None,
    center: bool = True,
    normalized: bool = False,
    onesided: bool | None = None,
    length: int | None = None,
    return_complex: bool = False,
) -> Tensor:
    """Invert an STFT [..., frequencies, frames] by overlap-add, normalised by the summed windows."""
    if return_complex or onesided is False:
        raise Refused("istft with return_complex=True is not supported")
    hop, width = hop_length or n_fft // 4, win_length or n_fft
    curve = torch.ones(width) if window is None else window
    curve = functional.pad(curve, ((n_fft - width) // 2, (n_fft - width + 1) // 2))
    pieces = torch.fft.irfft(input, n_fft, dim=-2, norm="ortho" if normalized else "backward") * curve.unsqueeze(1)
    count = pieces.shape[-1]
    size = n_fft + hop * (count - 1)

    def add_up(windows: Tensor) -> Tensor:
        return functional.fold(windows, (1, size), (1, n_fft), stride=(1, hop)).flatten(1)

    first = n_fft // 2 if center else 0
    last = size - first if length is None else min(first + length, size)
    summed = add_up(pieces.reshape(-1, n_fft, count))[:, first:last]
    weights = add_up((curve**2).reshape(1, n_fft, 1).expand(1, n_fft, count))[:, first:last]
    return functional.pad(summed / weights, (0, (length or 0) and first + length - last)).reshape(*input.shape[:-2], -1)


def bilinear(first: Tensor, other: Tensor, weight: Tensor, bias: Tensor | None = None) -> Tensor:
    """x1^T A x2 + b for each A of the weights [outputs, x1, x2]."""
    result = torch.einsum("...i,oij,...j->...o", first, weight, other)
    return result if bias is None else result + bias


def pdist(rows: Tensor, p: float = 2.0) -> Tensor:
    """Distances of all pairs of rows, each pair once."""
    first, other = torch.triu_indices(len(rows), len(rows), 1)
    return torch.cdist(rows, rows, p)[first, other]


def _reduced(loss: Tensor, reduction: str) -> Tensor:
    if reduction == "mean":
        return loss.mean()
    return loss.sum() if reduction == "sum" else loss


def multi_margin_loss(
    scores: Tensor,
    target: Tensor,
    p: int = 1,
    margin: float = 1.0,
    weight: Tensor | None = None,
    reduction: str = "mean",
    **_: Any,
) -> Tensor:
    """Return the mean over all other classes of max(0, margin - x[target] + x[class])^p."""
    classes = scores.shape[-1]
    own = scores.gather(-1, target.unsqueeze(-1))
    beyond = (margin - own + scores).clamp(min=0) ** p
    if weight is not None:
        beyond = beyond * weight[target].unsqueeze(-1)
    others = torch.arange(classes) != target.unsqueeze(-1)
    return _reduced(torch.where(others, beyond, 0).sum(-1) / classes, reduction)


# -- Connectionist temporal classification (Graves et al. 2006) -------------------------------------------------------


def ctc_loss(
    log_probs: Tensor,
    targets: Tensor,
    input_lengths: Any,
    target_lengths: Any,
    blank: int = 0,
    reduction: str = "mean",
    zero_infinity: bool = False,
) -> Tensor:
    """Return the negative log-probability of all alignments of the targets [N, S] with ``log_probs`` [T, N, C]."""
    if log_probs.dim() == 2:
        return ctc_loss(
            log_probs.unsqueeze(1), targets.unsqueeze(0), _row(input_lengths), _row(target_lengths), blank, reduction
        )
    steps, count, _ = log_probs.shape
    inputs, sizes = _row(input_lengths), _row(target_lengths)
    labels = _between_blanks(_in_rows(targets, sizes, count), blank)
    label_log_probs = log_probs.gather(2, labels.expand(steps, -1, -1))
    is_other = (labels != blank) & (labels != _late(labels, 2, blank))
    place = torch.arange(labels.shape[1])
    ways = torch.where((place < 2) & (place <= 2 * sizes.unsqueeze(1)), label_log_probs[0], NEVER)
    for step in range(1, count_unrolled(SequenceLoop("CTC loss", steps))):
        near = torch.logaddexp(ways, _late(ways, 1, NEVER))
        new = torch.logaddexp(near, torch.where(is_other, _late(ways, 2, NEVER), NEVER)) + label_log_probs[step]
        ways = torch.where((step < inputs).unsqueeze(1), new, ways)
    ends = 2 * sizes.unsqueeze(1)
    last = torch.where(sizes > 0, ways.gather(1, (ends - 1).clamp(min=0)).squeeze(1), NEVER)
    loss = -torch.logaddexp(ways.gather(1, ends).squeeze(1), last)
    loss = torch.where(loss > -NEVER / 2, 0.0 if zero_infinity else float("inf"), loss)
    return (loss / sizes.clamp(min=1)).mean() if reduction == "mean" else _reduced(loss, reduction)


def _row(lengths: Any) -> Tensor:
    return torch.as_tensor(lengths).reshape(-1).long()


def _in_rows(targets: Tensor, sizes: Tensor, count: int) -> Tensor:
    """Return targets as [N, S]. They may come concatenated, or as the selection of a mask [N, S]."""
    if isinstance(targets, Selection):
        mask = targets.mask.reshape(count, -1)
        first = torch.sort((~mask).long(), dim=1, stable=True).indices
        return targets.rows.reshape(count, -1).long().gather(1, first)
    if targets.dim() == 2:
        return targets.long()
    first = (sizes.cumsum(0) - sizes).unsqueeze(1)
    places = (first + torch.arange(len(targets))).clamp(max=len(targets) - 1)
    return targets.long().expand(count, -1).gather(1, places)


def _between_blanks(targets: Tensor, blank: int) -> Tensor:
    """blank, first label, blank, second label, ..., blank."""
    blanks = torch.full_like(targets, blank)
    return torch.cat([torch.stack([blanks, targets], 2).flatten(1), blanks[:, :1]], 1)


def _late(rows: Tensor, places: int, start: float) -> Tensor:
    """Shift rows to later positions."""
    return functional.pad(rows[:, :-places], (places, 0), value=start)

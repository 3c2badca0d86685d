"""The losses of Sentence Transformers that cache gradients (Gao et al. 2021), by their definition.

To save memory, they embed a batch in pieces without gradients, and embed each piece again in the backward pass. That
gives the gradient of the plain loss, which is what is traced. The comparison runs the library's version.
"""

from __future__ import annotations

import functools
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from typing import Any

import torch
from torch import Tensor, nn

from solvent.ml.capture.frontends.trainers.callers import is_users_hook
from solvent.ml.capture.frontends.trainers.errors import UnsupportedTrainer
from solvent.ml.capture.frontends.trainers.libraries.cross_encoders import is_cross_encoder
from solvent.ml.capture.frontends.trainers.patching import surrounding
from solvent.ml.capture.host.user_code import is_users
from solvent.ml.patching import assigning

Columns = Iterable[dict[str, Any]]
"""For each column of texts, the inputs of the model."""
CACHES = "uses_gradient_cache"
"""The attribute that marks a cached loss, and the losses that wrap one, such as ``MatryoshkaLoss``."""
REPLACED_METHODS = ("forward", "forward_cached", "embed_minibatch", "embed_minibatch_iter")
WHOLE_BATCH = {"mini_batch_size": sys.maxsize, "show_progress_bar": False}


def _list_losses(trainer: Any) -> list[Any]:
    """Return the loss modules of a trainer of Sentence Transformers, with those that they wrap."""
    attribute = getattr(trainer, "loss", None)
    losses = attribute.values() if isinstance(attribute, dict) else [attribute]
    layers = (layer for loss in losses if isinstance(loss, nn.Module) for layer in loss.modules())
    return [layer for layer in dict.fromkeys(layers) if "Loss" in _name_library_class(layer)]


def validate_cached_losses(trainer: Any) -> None:
    """Raise `UnsupportedTrainer` for a cached loss whose plain form is not known, or cannot be traced."""
    if is_cross_encoder(trainer):  # its losses are checked with its batches
        return
    for loss in _list_losses(trainer):
        name = type(loss).__name__
        library_name = _name_library_class(loss)
        if not library_name.startswith("Cached") and not _embeds_in_pieces(loss):
            continue
        plain_name = library_name.removeprefix("Cached")
        advice = f"use {plain_name}" if plain_name.endswith("Loss") else "use a loss without a gradient cache"
        if library_name not in PLAIN_FORWARDS or not _embeds_in_pieces(loss):
            raise UnsupportedTrainer(f"{name} has a backward pass of its own, to save memory; {advice}")
        for method in REPLACED_METHODS:
            if hasattr(loss, method) and is_users_hook(loss, method):
                raise UnsupportedTrainer(
                    f"{name} overrides {method}, but a task embeds whole batches at once; {advice}"
                )
        if getattr(loss, "must_retokenize", False):
            raise UnsupportedTrainer(
                f"{name} tokenizes the texts again for its guide, but a task's batches must be tensors; use a guide "
                "with the model's tokenizer and max_seq_length"
            )


@contextmanager
def without_gradient_cache(trainer: Any) -> Iterator[None]:
    """Make a trainer's cached losses, and those that wrap them, compute the plain loss in this block."""
    with ExitStack() as stack:
        for loss in _list_losses(trainer):
            if _embeds_in_pieces(loss):
                forward = functools.partial(PLAIN_FORWARDS[_name_library_class(loss)], loss)
                stack.enter_context(assigning(loss, forward=forward, **WHOLE_BATCH))
            elif getattr(loss, CACHES, False):
                stack.enter_context(assigning(loss, **{CACHES: False}))
        yield


@contextmanager
def surrounding_pieces(trainer: Any, context: Callable[[], AbstractContextManager[None]]) -> Iterator[None]:
    """Embed each piece of a batch within a ``context`` in this block, in the backward pass too."""
    with ExitStack() as stack:
        for loss in filter(_embeds_in_pieces, _list_losses(trainer)):
            stack.enter_context(surrounding(loss, "embed_minibatch", context))
        yield


def list_guide_parameters(trainer: Any) -> list[Tensor]:
    """Return the parameters of GIST's guides. The library's optimizer holds them, but they never get a gradient."""
    guides = [loss.guide for loss in _list_losses(trainer) if _name_library_class(loss).endswith("GISTEmbedLoss")]
    return [parameter for guide in guides for parameter in guide.parameters()]


def _name_library_class(loss: Any) -> str:
    return next(kind.__name__ for kind in type(loss).__mro__ if not is_users(kind.__module__))


def _embeds_in_pieces(loss: Any) -> bool:
    return getattr(loss, CACHES, False) and hasattr(loss, "embed_minibatch")


# -- The plain forms. They call the class's `calculate_loss`, since a wrapper replaces the instance's ------------------


def _embed(model: Any, columns: Columns) -> list[list[Tensor]]:
    """Return each column's embeddings as one piece. The model gets a copy, to which it adds its outputs."""
    return [[model(dict(column))["sentence_embedding"]] for column in columns]


def _of_embeddings(loss: Any, columns: Columns, labels: Tensor | None = None) -> Any:
    return type(loss).calculate_loss(loss, _embed(loss.model, columns), labels)


def _with_guide(loss: Any, columns: Columns, labels: Tensor | None = None) -> Any:
    columns = list(columns)
    with torch.no_grad():
        guides = _embed(loss.guide, columns)
    return type(loss).calculate_loss(loss, _embed(loss.model, columns), guides)


def _of_tokens(loss: Any, columns: Columns, labels: Tensor | None = None) -> Any:
    embeddings = []
    masks = []
    for index, column in enumerate(columns):
        task = column.get("task", "document" if index else "query")
        outputs = loss.model({**column, "task": task}, task=task)
        embeddings.append([outputs["token_embeddings"]])
        masks.append([outputs["attention_mask"].bool()])
    return type(loss).calculate_loss(loss, embeddings, masks)


def _as_splade(loss: Any, columns: Columns, labels: Tensor | None = None) -> Any:
    plain: Any = next(kind for kind in type(loss).__mro__ if kind.__name__ == "SpladeLoss")
    return plain.forward(loss, columns, labels)


PLAIN_FORWARDS = {
    "CachedMultipleNegativesRankingLoss": _of_embeddings,
    "CachedMultipleNegativesSymmetricRankingLoss": _of_embeddings,
    "MegaBatchMarginLoss": _of_embeddings,
    "CachedGISTEmbedLoss": _with_guide,
    "CachedMultiVectorMultipleNegativesRankingLoss": _of_tokens,
    "CachedSpladeLoss": _as_splade,
}

"""NEFTune (Jain et al. 2023, arXiv:2310.05914) on batches of one shape.

Transformers adds uniform noise of at most alpha / sqrt(length x width) to the embeddings in training. The length is
that of the batch as its collator padded it. A task pads or packs batches further, so each records its own lengths, and
the traced hook reads those. The comparison runs the library's hook.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

import torch
from torch import Tensor, nn

from solvent.ml.capture.batches.packing import LABELS, TOKENS
from solvent.ml.capture.frontends.trainers.errors import UnsupportedTrainer
from solvent.ml.capture.frontends.trainers.libraries.preference_losses import joins_pairs
from solvent.ml.patching import assigning

LENGTH = "_padded_length"
"""Follows a field's name in that of its recorded length."""
UNKNOWN_LENGTH = (
    "neftune_noise_alpha is not supported with this loss: the noise depends on the length of the tokens that the model "
    "embeds, and those are not a field of the batch. Pass input_ids to the model as they are, or remove the argument"
)
CHANGED_NOISE = (
    "a hook or callback {change}, and the trainer has neftune_noise_alpha={alpha}. All steps add the same noise: "
    "change it between two calls"
)


def validate_noise(trainer: Any) -> None:
    """Raise `UnsupportedTrainer` unless the running loop's hook adds the noise that `adding_noise` does."""
    alpha = trainer.neftune_noise_alpha
    handle = getattr(trainer, "neftune_hook_handle", None)
    if alpha is None or handle is None:
        return
    embeddings = trainer.model.get_input_embeddings()
    if handle.id not in embeddings._forward_hooks:
        raise UnsupportedTrainer(CHANGED_NOISE.format(change="removes NEFTune's hook", alpha=alpha))
    if embeddings.neftune_noise_alpha != alpha:  # the library's hook reads this copy
        change = f"gives the embeddings a neftune_noise_alpha of {embeddings.neftune_noise_alpha}"
        raise UnsupportedTrainer(CHANGED_NOISE.format(change=change, alpha=alpha))


def measure_lengths(trainer: Any, batch: Mapping[str, Any]) -> dict[str, Tensor]:
    """Return the further fields that a batch needs for NEFTune; none if the trainer does not use that."""
    if trainer.neftune_noise_alpha is None:
        return {}
    names = [name for name in batch if name.endswith(TOKENS) or (name == LABELS and _has_decoder(trainer))]
    return {name + LENGTH: torch.tensor(batch[name].shape[-1]) for name in names}


@contextmanager
def adding_noise(trainer: Any, batch: dict[str, Any]) -> Iterator[None]:
    """Add NEFTune's noise in this block, in place of the library's hook. Takes the lengths out of the batch."""
    if trainer.neftune_noise_alpha is None:
        yield
        return
    lengths = {name.removesuffix(LENGTH): batch.pop(name) for name in list(batch) if name.endswith(LENGTH)}
    fields = {name: batch[name] for name in lengths}

    def add_noise(layer: nn.Module, inputs: tuple[Tensor, ...], output: Tensor) -> Tensor:
        if not layer.training:
            return output
        sources = _find_sources(trainer, fields, inputs[0])
        length = torch.stack([lengths[name] for name in sources]).float().max()
        magnitude = trainer.neftune_noise_alpha / torch.sqrt(length * output.size(2))
        noisy: Tensor = output + (2 * torch.rand_like(output) - 1) * magnitude
        return noisy

    embeddings = trainer.model.get_input_embeddings()
    handle = getattr(trainer, "neftune_hook_handle", None)
    hooks = embeddings._forward_hooks.copy()
    hooks.pop(getattr(handle, "id", None), None)
    with assigning(embeddings, _forward_hooks=hooks), embeddings.register_forward_hook(add_noise):
        yield


def remove_noise(trainer: Any) -> None:
    """Remove the library's hook, which a loop that raises leaves on the model. The next loop would add a second."""
    if handle := getattr(trainer, "neftune_hook_handle", None):
        handle.remove()


def _find_sources(trainer: Any, fields: Mapping[str, Tensor], tokens: Tensor) -> list[str]:
    """Return the fields whose longest gives some embedded tokens their length. Raises `UnsupportedTrainer`."""
    if same := [name for name, field in fields.items() if field is tokens]:
        return same[:1]
    sources = list(fields)
    if LABELS in fields:  # from which the model has made its decoder's input
        sources = [LABELS]
    elif joins_pairs(trainer):
        sources = [name for name in fields if name.startswith(("chosen", "rejected"))]
    elif len(fields) != 1:
        raise UnsupportedTrainer(UNKNOWN_LENGTH)
    if tokens.shape[-1] != max(fields[name].shape[-1] for name in sources):
        raise UnsupportedTrainer(UNKNOWN_LENGTH)
    return sources


def _has_decoder(trainer: Any) -> bool:
    return bool(getattr(getattr(trainer.model, "config", None), "is_encoder_decoder", False))

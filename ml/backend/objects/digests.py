"""Digests of the user's model and settings. They are stored, and seeds follow from them, so they must never change."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

import torch
from torch import Tensor, nn

from solvent.ml.backend.objects.user_objects import UserObjects
from solvent.ml.capture.init.initializers import locate_fresh
from solvent.ml.capture.user_step.eager import Training
from solvent.ml.capture.user_step.operation_digest import bytes_of
from solvent.runtime.commitments import tensor_root

ROOTS_PREFIX = "roots:"
"""How a result of `digest_weight_roots` begins, which tells it from one of `digest_weights`."""
RANKED_VALUES = 16
"""So many values of a tensor tell two draws apart by their order."""


def digest_weights(model: nn.Module) -> str:
    """Return a digest of the bytes of a model's weights and buffers. It is stored, so it must never change.

    It identifies the start of a loop's later call.
    """
    return _digest_tensors(model, bytes_of)


def digest_weight_roots(model: nn.Module, known: Mapping[int, bytes] | None = None) -> str:
    """Return a digest of the roots of a model's weights and buffers. It is stored, so it must never change.

    :param known: the roots that need not be computed, by the identity of their tensors.
    """
    return ROOTS_PREFIX + _digest_tensors(model, partial(find_root, known or {}))


def find_root(known: Mapping[int, bytes], tensor: Tensor) -> bytes:
    """Return the Merkle root of a tensor's bytes. It is computed unless it is ``known`` by the tensor's identity."""
    return known.get(id(tensor)) or tensor_root(bytes_of(tensor))


def _digest_tensors(model: nn.Module, read: Callable[[Tensor], bytes | memoryview]) -> str:
    digest = hashlib.blake2b(digest_size=32)
    for name, tensor in sorted((*model.named_parameters(), *model.named_buffers())):
        digest.update(f"{name} {tuple(tensor.shape)} {tensor.dtype}".encode())
        digest.update(read(tensor))
    return digest.hexdigest()


def digest_draws(objects: UserObjects) -> str:
    """Return the `digest_random_weights` of a training, without running its model."""
    with objects.as_captured():
        samples, _ = objects.fit_data()
        training = objects.build_training(samples)
        return digest_random_weights(training, locate_fresh(training.model), objects.config.initial)


def digest_random_weights(training: Training, fresh: Mapping[str, int], initial: Any) -> str:
    """Return a digest of a model's random weights, but not of their values: those depend on the CPU.

    ``fresh`` ones count by their position in PyTorch's stream, and those in ``initial`` by their signs and order.
    """
    if fresh:
        return digest_json([torch.initial_seed(), *sorted(fresh.values())])
    names = sorted(training.tensors.keys() & dict(initial or {}).keys())
    samples = [training.tensors[name].detach().flatten()[:RANKED_VALUES] for name in names]
    return digest_json([[values > 0, values.argsort(stable=True)] for values in samples]) if samples else ""


def digest_json(value: Any) -> str:
    """Hash JSON values, arrays and tensors. Any other object is hashed by its ``repr``."""
    text = json.dumps(value, sort_keys=True, default=_to_json)
    return hashlib.blake2b(text.encode(), digest_size=32).hexdigest()


def _to_json(value: Any) -> Any:
    return value.tolist() if hasattr(value, "tolist") else repr(value)

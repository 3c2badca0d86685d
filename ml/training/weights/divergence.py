"""Finding the weights that a training has made NaN or infinite."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

import numpy as np

from solvent.ml.training.bundle import Bundle
from solvent.ml.training.large_arrays import page_out
from solvent.ml.training.tensors import ArtifactError, Tensors
from solvent.ml.training.weights.start_weights import find_untouched
from solvent.runtime.pallets.tasks.programs import check_bytes

MODEL = "model."
INFINITIES = (0x7F800000, 0xFF800000)
"""Their bits in float32."""


def list_diverged(
    state: Tensors, bundle: Bundle | None, was_infinite: Callable[[str], bool] | None = None
) -> list[str]:
    """Return the PyTorch names of the tensors that have become NaN or infinite.

    A mask, or a table of log-probabilities, may be infinite from the start.

    :param was_infinite: tells that by a tensor's name. By default the ``bundle`` does; without one, only NaN counts.
    """
    frozen = find_untouched(bundle.programs.first) if bundle else frozenset()
    diverged = []
    for name, array in state.items():
        if not name.startswith(MODEL) or name in frozen or array.dtype.kind != "f" or not array.size:
            continue
        extremes = np.array([array.min(), array.max()])
        page_out(array)
        if np.isfinite(extremes).all():
            continue
        own_name = name.removeprefix(MODEL)
        if np.isnan(extremes).any() or not (was_infinite(own_name) if was_infinite else _starts_infinite(bundle, name)):
            diverged.append(own_name)
    return diverged


def _starts_infinite(bundle: Bundle | None, name: str) -> bool:
    """Return whether a tensor may have an infinite value before the first step."""
    if bundle is None or not bundle.record.init:
        return True
    if name not in bundle.start_layout:
        nodes = check_bytes(bundle.record.init).program.nodes
        return any(node.op == "fill" and node.attributes[0] in INFINITIES for node in nodes)
    with suppress(ArtifactError, OSError):  # the start is another task's state, or was pruned from the cache
        return bool(np.isinf(bundle.start[name]).any())
    return True

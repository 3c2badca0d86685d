"""KV caches of static shapes, and the call of a model with one.

A cache tells the model where its queries lie among the keys. The model builds its attention masks from that, so
sliding windows and other patterns are its own.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

import torch
from torch import Tensor
from torch.nn import functional
from transformers import Cache
from transformers.generation.utils import ALL_CACHE_NAMES

from solvent.ml.rollouts.settings import CannotSample

Model = Callable[..., Any]
"""A causal language model, or a functional call of one."""
Entries = Mapping[str, Tensor]
"""The keys [rows, heads, size, positions] and the values [rows, heads, positions, size] of each layer, by name.

The keys are transposed, so that both of attention's matmuls read their right operand along its rows."""
KEYS = "keys"
VALUES = "values"
ARGUMENT = ALL_CACHE_NAMES[0]
"""The argument by which a model takes its cache: ``cache``, or ``past_key_values`` in older releases."""


def get_position_axis(name: str) -> int:
    """Return the axis along which one of the `Entries` has its positions."""
    return 3 if name.endswith(KEYS) else 2


class _ShapedCache(Cache):  # type: ignore[misc]
    """A cache for one forward pass. Mutable: the pass fills `entries`.

    :param start: the index of the first query among the keys.
    :param is_token: [rows, keys], 0 for padding.
    """

    is_compileable = True

    def __init__(self, start: int | Tensor, is_token: Tensor) -> None:
        super().__init__(layers=[])
        self._start = start
        self._is_token = is_token
        self.entries: dict[str, Tensor] = {}

    def run(self, model: Model, tokens: Tensor, positions: Tensor) -> Tensor:
        """Return the logits [rows, N, V] of tokens [rows, N]. Raises `CannotSample`."""
        inputs = {"input_ids": tokens, "attention_mask": self._is_token, "position_ids": positions, ARGUMENT: self}
        logits: Tensor = model(**inputs, use_cache=True).logits
        if not self.entries:
            raise CannotSample("the model did not use its KV cache")
        return logits

    def get_seq_length(self, layer_idx: int = 0) -> int | Tensor:
        return self._start

    def get_mask_sizes(self, *_: Any, **__: Any) -> tuple[int, int]:
        return self._is_token.shape[1], 0

    def update(
        self, key_states: Tensor, value_states: Tensor, layer_idx: int, *_: Any, **__: Any
    ) -> tuple[Tensor, ...]:
        keys = self._add(f"{layer_idx}.{KEYS}", key_states.transpose(2, 3))
        values = self._add(f"{layer_idx}.{VALUES}", value_states)
        # The strides decide which attention PyTorch traces. The program copies nothing for this.
        return keys.transpose(2, 3).contiguous(), values.contiguous()

    def _add(self, name: str, new: Tensor) -> Tensor:
        if name in self.entries:
            raise CannotSample("the model writes twice to one layer of its KV cache, which is not supported")
        self.entries[name] = self._join(name, new)
        return self.entries[name]

    def _join(self, name: str, new: Tensor) -> Tensor:
        raise NotImplementedError


class FreshCache(_ShapedCache):
    """Has ``start`` empty positions, and then the queries' own."""

    def _join(self, name: str, new: Tensor) -> Tensor:
        later_axes = 3 - get_position_axis(name)
        return functional.pad(new, (0, 0) * later_axes + (int(self._start), 0)) if self._start else new


class AppendingCache(_ShapedCache):
    """Has the ``earlier`` entries, each row of them for several neighbouring rows, and then the queries' own."""

    def __init__(self, start: int, is_token: Tensor, earlier: Entries) -> None:
        super().__init__(start, is_token)
        self._earlier = earlier

    def _join(self, name: str, new: Tensor) -> Tensor:
        earlier = self._earlier[name]
        repeated = earlier.repeat_interleave(len(new) // len(earlier), 0)
        return torch.cat([repeated, new], get_position_axis(name))


class WritingCache(_ShapedCache):
    """Has the ``stored`` entries, with the ``count`` queries' own written over them from ``start`` on.

    ``count`` must divide both ``start`` and the number of positions.
    """

    def __init__(self, start: Tensor, is_token: Tensor, stored: Entries, count: int) -> None:
        super().__init__(start, is_token)
        self._stored = stored
        self._count = count
        places = torch.arange(is_token.shape[1])
        self._is_written = (places >= start) & (places < start + count)

    def _join(self, name: str, new: Tensor) -> Tensor:
        axis = get_position_axis(name)
        if self._count > 1:
            new = new.repeat([len(self._is_written) // self._count if other == axis else 1 for other in range(4)])
        is_written = self._is_written if axis == 3 else self._is_written[:, None]
        return torch.where(is_written, new, self._stored[name])

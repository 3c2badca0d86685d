"""`MirroredThresholds`: shows the terms of a loss that a threshold keeps at 0.

A hinge, or a loss on confident predictions only, may be 0 at every point that is probed, and yet count padding in the
middle of the training. Mirroring changes the loss, but each element still depends on the same inputs. So two forms of a
batch disagree under it if their padding reaches the loss through a threshold.
"""

from __future__ import annotations

from typing import Any
from weakref import WeakSet

import torch
from torch import Tensor
from torch.utils._python_dispatch import TorchDispatchMode

CLIPS = frozenset(
    {"relu", "clamp", "clamp_min", "clamp_max", "hardtanh", "threshold", "maximum", "minimum", "fmax", "fmin"}
)
COMPARISONS = frozenset({"gt", "ge", "lt", "le"})
MASKED = 1e3
"""The distance from a threshold beyond which a value is taken for a mask, such as -1e4 or -inf, and left alone."""


class MirroredThresholds(TorchDispatchMode):
    """Mirrors the values that a threshold cuts off, so that ``relu`` is ``abs``, and inverts comparisons. Mutable.

    That concerns only floats that are computed from trained weights: the others do not change in training. It changes
    only the ``mirrored`` operators, and notes whether it ``has_met`` any such threshold.
    """

    def __init__(self, mirrored: frozenset[str] = frozenset()) -> None:
        super().__init__()  # type: ignore[no-untyped-call]
        self.mirrored = mirrored
        self.has_met = False
        self._computed: WeakSet[torch.UntypedStorage] = WeakSet()  # storages, since `detach` hides a tensor's origin

    def __torch_dispatch__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        kwargs = kwargs or {}
        if self.has_met and not self.mirrored:  # nothing is left to find
            return func(*args, **kwargs)
        changing = [tensor for tensor in _list_floats(args) if self._changes_in_training(tensor)]
        if not changing:
            return func(*args, **kwargs)

        name = func._schema.name.removeprefix("aten::").removesuffix("_")
        self.has_met |= name in CLIPS or name in COMPARISONS
        if name in self.mirrored and name in CLIPS:
            values = changing[0].clone()  # the operation may be in place
            result = func(*args, **kwargs)
            cut_off = result - values
            result.add_(torch.where(cut_off.abs() < MASKED, cut_off, 0))
        elif name in self.mirrored:
            distance = (args[0] - args[1]).abs()
            # A value that is 0, or equals its threshold, has usually been masked, as in `(x * mask) > 0.9`.
            can_cross = (distance > 0) & (distance < MASKED)
            if len(changing) == 1:  # and not against a learned threshold, which could pass 0
                can_cross &= changing[0] != 0
            result = func(*args, **kwargs).logical_xor_(can_cross)
        else:
            result = func(*args, **kwargs)

        # `ones_like(x)` and `x.new_zeros(...)` read only the shape.
        if not name.endswith("_like") and not name.startswith("new_"):
            self._computed.update(tensor.untyped_storage() for tensor in _list_floats(result))
        return result

    def _changes_in_training(self, tensor: Tensor) -> bool:
        return tensor.requires_grad or tensor.untyped_storage() in self._computed


def _list_floats(values: Any) -> list[Tensor]:
    """Return the dense float tensors in an operator's arguments or results. ``tree_leaves`` would be slower."""
    if isinstance(values, Tensor):
        return [values] if values.is_floating_point() and values.layout == torch.strided else []
    return [tensor for value in values for tensor in _list_floats(value)] if isinstance(values, list | tuple) else []

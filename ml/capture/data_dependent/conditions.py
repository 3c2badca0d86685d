"""Conditions on whether a mask selects anything, as in ``if mask.any(): out[mask] = expert(x[mask])``.

A program has no branches, so it always runs the guarded code. If nothing is selected, nothing changes, and an empty
mean is 0. `solvent.ml.capture.validate.diagnosis.find_frozen` checks against PyTorch that the condition has no other
effect.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from functools import partial
from typing import Any, NamedTuple

import torch
from torch import Tensor
from torch.overrides import TorchFunctionMode

from solvent.ml.capture.data_dependent.masks import Selecting, is_mask
from solvent.ml.capture.data_dependent.selections import Selection
from solvent.ml.capture.user_step.side_effects import UnreadItem


class Question(NamedTuple):
    """Whether a mask selects something, or nothing. A `Selection` stands for its mask."""

    mask: Tensor
    is_some: bool


BOUNDS = {
    ("max", "gt"): (torch.gt, True),
    ("max", "ge"): (torch.ge, True),
    ("max", "lt"): (torch.ge, False),
    ("max", "le"): (torch.gt, False),
    ("min", "lt"): (torch.lt, True),
    ("min", "le"): (torch.le, True),
    ("min", "gt"): (torch.le, False),
    ("min", "ge"): (torch.lt, False),
}
"""What a comparison of the largest or the smallest number asks of all: whether it holds for some, or for none."""


class Count(int):
    """The number of rows that a mask selects. Comparing it with 0 is a `Question`."""

    ask: Callable[[], bool]

    def __bool__(self) -> bool:
        return self.ask()

    def __eq__(self, other: object) -> bool:
        return not self.ask() if type(other) is int and other == 0 else int(self) == other

    def __ne__(self, other: object) -> bool:
        return not self == other

    def __gt__(self, other: int) -> bool:
        return self.ask() if type(other) is int and other == 0 else int(self) > other

    def __hash__(self) -> int:
        return int.__hash__(self)


class MaskBranchMode(TorchFunctionMode):
    """Calls ``answer(mask)`` wherever Python branches on whether a mask selects anything.

    Mutable: it tracks by identity the tensors that hold such an answer, the masks of selections, and the source of each
    maximum or minimum.
    """

    def __init__(self, answer: Callable[[Tensor], bool]) -> None:
        super().__init__()
        self.answer = answer
        self.questions: dict[int, tuple[Tensor, Question]] = {}
        self.selected: dict[int, tuple[Tensor, Tensor]] = {}
        self.extremes: dict[int, tuple[Tensor, Tensor, str]] = {}

    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        _, known = self.questions.get(id(args[0]), (None, None)) if args else (None, None)
        if known and (func is Tensor.__bool__ or (func is Tensor.item and args[0].dtype == torch.bool)):
            return self.answer(known.mask) == known.is_some
        if known and func is Tensor.item:
            return self.count(args[0], known.mask)
        result = func(*args, **(kwargs or {}))
        name = getattr(func, "__name__", "").strip("_")
        if name in ("numel", "size") or func == Tensor.shape.__get__:  # type: ignore[attr-defined]
            return self._count(args[0], result)
        if name in ("max", "min", "amax", "amin") and len(args) == 1 and not kwargs and args[0].dim():
            self.extremes[id(result)] = result, args[0], name[-3:]
        question = None if kwargs else _asked_by(name, args, known) or self._asked_by_extreme(name, args)
        if question is not None:
            self.questions[id(result)] = result, question
        mask = self._mask_behind(name, args)
        if mask is not None:
            outputs = result if isinstance(result, tuple) else (result,)
            self.selected |= {id(output): (output, mask) for output in outputs}
        return result

    def _asked_by_extreme(self, name: str, args: tuple[Any, ...]) -> Question | None:
        """Interpret a bound on a maximum or minimum, as in the label checks of libraries, as a question."""
        known = self.extremes.get(id(args[0])) if len(args) == 2 else None
        compare, is_some = BOUNDS.get((known[2], name), (None, False)) if known else (None, False)
        return Question(compare(known[1], args[1]), is_some) if known and compare else None

    def _mask_behind(self, name: str, args: tuple[Any, ...]) -> Tensor | None:
        """Return the mask that selects what a function gives."""
        if name == "getitem" or name == "masked_select":
            index = args[1][0] if isinstance(args[1], tuple) and args[1] else args[1]
            return index if is_mask(index) else None
        if name in ("where", "nonzero") and len(args) == 1:
            return args[0] if is_mask(args[0]) else None
        return self.selected.get(id(args[0]), (None, None))[1] if name in ("squeeze", "flatten") else None

    def count(self, number: Tensor, mask: Tensor) -> Any:
        """Return the value of a tensor that counts what a mask selects."""
        return self._as_count(int(number), mask)

    def _as_count(self, number: int, mask: Tensor) -> Count:
        count = Count(number)
        count.ask = partial(self._answer_alone, mask)
        return count

    def _answer_alone(self, mask: Tensor) -> bool:
        """An answer outside of a function of PyTorch, which is no question itself."""
        with torch._C.DisableTorchFunction():
            return self.answer(mask)

    def _count(self, rows: Tensor, sizes: Any) -> Any:
        """Return the size of rows, whose first number may be asked about."""
        first, *rest = sizes or (0,) if isinstance(sizes, tuple) else (sizes,)
        if isinstance(rows, Selection) and isinstance(first, UnreadItem):
            self.questions[id(first.tensor)] = first.tensor, Question(rows, True)
        elif id(rows) in self.selected:
            first = self._as_count(first, self.selected[id(rows)][1])
        else:
            return sizes
        return (first, *rest) if isinstance(sizes, tuple) else first


def _asked_by(name: str, args: tuple[Any, ...], known: Question | None) -> Question | None:
    """What a function of a mask, or of such an answer, asks."""
    if name in ("any", "sum", "count_nonzero") and len(args) == 1 and is_mask(args[0]):
        return Question(args[0], True)
    if known is None:
        return None
    if name == "detach" or (name, *args[1:]) in (("gt", 0), ("ne", 0), ("ge", 1)):
        return known
    if name in ("logical_not", "invert") or (name, *args[1:]) in (("eq", 0), ("lt", 1)):
        return Question(known.mask, not known.is_some)
    return None


class AssumeNonEmptyMasks(MaskBranchMode):
    """Assumes that every mask selects something, except in the ``denied`` questions, by number. Mutable.

    A question is denied if its branch raises an error, as a check for NaN does.
    """

    def __init__(self, selecting: Selecting, denied: Collection[int] = ()) -> None:
        super().__init__(self._assume)
        self.selecting = selecting
        self.denied = denied
        self.asked = 0

    def _assume(self, mask: Tensor) -> bool:
        self.asked += 1
        if self.asked in self.denied:
            return False
        self.selecting.assume(mask)
        return True

    def count(self, number: Tensor, mask: Tensor) -> Any:
        return UnreadItem(number)

"""`ScheduleGuard`: finds a callback's change of later learning rates before the part with them is paid.

The transcript has a scheduler's state. That leaves out the functions of ``LambdaLR`` and ``MultiplicativeLR``, which
may read any variable.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from solvent.ml.capture.frontends.trainers.errors import UnsupportedTrainer
from solvent.ml.capture.frontends.trainers.variables import SavedVariables, keeping_variables


class ScheduleGuard:
    """The guard of a loop's schedule functions. Mutable.

    :param list_schedulers: returns the running loop's schedulers.
    """

    def __init__(self, list_schedulers: Callable[[], Sequence[Any]]) -> None:
        self._list_schedulers = list_schedulers
        self._last_positions: list[int] = []
        """For each scheduler with functions, the last argument whose result the training uses."""
        self._refusal = ""

    def note_positions(self) -> None:
        """Note how far the schedulers have come at a batch of the dry run."""
        schedulers = _find_with_functions(self._list_schedulers())
        self._last_positions = [scheduler.last_epoch for scheduler in schedulers]

    @contextmanager
    def watching(self, hook: str) -> Iterator[None]:
        """Watch a callback's ``hook``, which runs in this block."""
        schedulers = list(_find_with_functions(self._list_schedulers()))
        before = SavedVariables(schedulers)
        yield
        if not before.has_changed():
            return
        for scheduler, last_position in zip(schedulers, self._last_positions, strict=False):
            positions = range(scheduler.last_epoch + 1, last_position + 1)
            with before.going_back():
                recorded_factors = _compute_factors(scheduler, positions)
            if _compute_factors(scheduler, positions) != recorded_factors:
                self._refusal = (
                    f"the callback {hook} changes what the function of {type(scheduler).__name__} returns, but "
                    "learning rates must be known in advance: make it a function of its argument alone"
                )

    def validate(self) -> None:
        """Raise `UnsupportedTrainer` if a callback has changed a learning rate that is yet to be used."""
        if self._refusal:
            raise UnsupportedTrainer(self._refusal)


def _find_with_functions(schedulers: Iterable[Any]) -> Iterator[Any]:
    for scheduler in schedulers:
        unwrapped = getattr(scheduler, "scheduler", scheduler)  # within Accelerate's wrapper
        if hasattr(unwrapped, "lr_lambdas"):
            yield unwrapped
        yield from _find_with_functions(getattr(unwrapped, "_schedulers", ()))  # those of a chain or a sequence


def _compute_factors(scheduler: Any, positions: range) -> list[float] | None:
    """Return what the functions give at some positions, or None if one of them cannot tell yet."""
    with keeping_variables([scheduler]):
        try:
            return [float(function(position)) for position in positions for function in scheduler.lr_lambdas]
        except Exception:  # whatever the user's code raises, as for a list that a hook has yet to extend
            return None

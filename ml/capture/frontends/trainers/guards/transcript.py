"""`Transcript`: the events of a dry run with their settings, which the replay has to repeat one by one."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from torch.optim import Optimizer
from torch.utils._pytree import tree_leaves

from solvent.ml.capture.frontends.trainers.errors import UnsupportedTrainer

Settings = Mapping[str, Any]
"""Plain values, by the words that name them in a refusal."""
EVENT = "the next step of the loop"
RATE = "the learning rate"


class Transcript:
    """The events of a dry run. Mutable. Each entry holds only the settings that differ from the entry before."""

    def __init__(self) -> None:
        self._entries: list[dict[str, Any]] = []
        self._settings: dict[str, Any] = {}
        self._position = 0

    def add(self, event: str, settings: Settings) -> None:
        """Add an event of the dry run."""
        entry = {
            name: value
            for name, value in {EVENT: event, **settings}.items()
            if name not in self._settings or self._settings[name] != value
        }
        self._entries.append(entry)
        self._settings.update(entry)

    def rewind(self) -> None:
        """Expect the first event next."""
        self._settings = {}
        self._position = 0

    def validate(self, event: str, settings: Settings, update: int) -> None:
        """Raise `UnsupportedTrainer` unless this is the dry run's next event."""
        if self._position < len(self._entries):
            self._settings.update(self._entries[self._position])
        else:
            self._settings[EVENT] = "none"
        self._position += 1
        for name, value in {EVENT: event, **settings}.items():
            recorded = self._settings.get(name)
            if value != recorded:
                advice = "use a scheduler" if name == RATE else "set it before the call, or between two calls"
                raise UnsupportedTrainer(
                    f"a callback changes {name}: in update {update} it is {value!r:.80}, but the task has "
                    f"{recorded!r:.80}; {advice}"
                )


def read_options(optimizer: Optimizer) -> dict[str, Any]:
    """Return an optimizer's hyperparameters, each with its value in every parameter group."""
    groups = optimizer.param_groups
    options = {RATE: [float(group["lr"]) for group in groups]}
    for name in optimizer.defaults:
        # `load_state_dict` adds defaults that no group has, such as `differentiable` for Adafactor.
        if name != "lr" and any(name in group for group in groups):
            options[f"the optimizer's {name}"] = [_as_plain(group.get(name)) for group in groups]
    return options


def read_schedules(schedulers: Iterable[Any]) -> dict[str, Any]:
    """Return the state of some schedulers, which decides the later learning rates."""
    states = [(type(scheduler).__name__, scheduler.state_dict()) for scheduler in schedulers]
    plain = [leaf for leaf in tree_leaves(states) if isinstance(leaf, int | float | str)]
    return {"the learning rate schedule": repr(plain)}


def _as_plain(value: Any) -> Any:
    if isinstance(value, tuple | list):
        return tuple(map(_as_plain, value))
    return value.tolist() if hasattr(value, "tolist") else value

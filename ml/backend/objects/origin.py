"""Where the weights of a model come from: what earlier calls have done with it."""

from __future__ import annotations

from dataclasses import dataclass
from weakref import WeakKeyDictionary, WeakSet

from torch import nn

_ADVANCED = WeakSet[nn.Module]()
"""The models that a call has advanced in this process. They train further even if the user has edited them since."""
_LOADED = WeakKeyDictionary[nn.Module, bytes]()
"""The task whose result a model got last. A seeded script has the same result under every name and account."""


@dataclass(frozen=True)
class Origin:
    """Where a model's weights come from."""

    weights: str
    """Their `digest_weight_roots`."""
    tasks: tuple[bytes, ...]
    """The settled tasks that produced them: the one that they were loaded from, and then the latest first."""
    is_trained: bool
    """Whether an earlier call has trained this model."""

    @property
    def task(self) -> bytes | None:
        """The first of the `tasks`, if there is one."""
        return self.tasks[0] if self.tasks else None


@dataclass(frozen=True)
class StateDigests:
    """The digests of a model's ``weights`` and of its ``optimizer``'s state. The fields' names are stored."""

    weights: str
    optimizer: str


def remember_loaded(model: nn.Module, task_id: bytes) -> None:
    """Note that a model has got the result of a paid task."""
    _LOADED[model] = task_id


def get_loaded(model: nn.Module) -> bytes | None:
    """Return the task of the latest `remember_loaded` with a model."""
    return _LOADED.get(model)


def was_advanced(model: nn.Module) -> bool:
    """Return whether `remember_advanced` was called with a model."""
    return model in _ADVANCED


def was_trained_by_this_process(model: nn.Module) -> bool:
    """Return whether a call has trained this very object."""
    return model in _ADVANCED or model in _LOADED


def remember_advanced(model: nn.Module) -> None:
    """Make the next call with this model train further."""
    _ADVANCED.add(model)

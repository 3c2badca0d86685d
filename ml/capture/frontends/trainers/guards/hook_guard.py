"""Running the hooks of callbacks, modules and trainers under the guards."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from functools import partial
from typing import Any

from solvent.ml.capture.frontends.trainers.callers import EVALUATED_BATCH, TRAINED_BATCH, is_users_hook
from solvent.ml.capture.frontends.trainers.guards.comparisons import (
    handling_conditions,
    warning_of_unknown_comparisons,
)
from solvent.ml.capture.frontends.trainers.guards.guard import Guard
from solvent.ml.capture.frontends.trainers.guards.wrapper_guard import WrapperGuard
from solvent.ml.capture.frontends.trainers.patching import surrounding
from solvent.ml.capture.frontends.trainers.random_streams import RandomStreams


class HookGuard:
    """Surrounds the hooks of one run of the loop. Mutable.

    :param count_updates: returns how many updates the run has made.
    :param warn: is told why the replay may not be the library's own training. It may raise.
    """

    def __init__(
        self,
        guard: Guard,
        wrappers: WrapperGuard,
        streams: RandomStreams,
        count_updates: Callable[[], int],
        warn: Callable[[str], None],
    ) -> None:
        self._guard = guard
        self._wrappers = wrappers
        self._streams = streams
        self._count_updates = count_updates
        self._warn = warn
        self._warned_hooks: set[str] = set()
        """The hooks of the running loop that have compared an unknown value."""

    def surround(self, callback: Any, hook: str) -> AbstractContextManager[None]:
        """Guard a callback's ``hook`` in this block."""
        name = f"{type(callback).__name__}.{hook}"
        is_users_code = is_users_hook(callback, hook)
        is_of_step = bool(TRAINED_BATCH.search(hook)) and not EVALUATED_BATCH.match(hook)

        @contextmanager
        def calling() -> Iterator[None]:
            with ExitStack() as stack:
                stack.enter_context(self._streams.of_script())
                if is_users_code:
                    self._guard.note_callback()
                    stack.enter_context(self._wrappers.watching())
                    if not EVALUATED_BATCH.match(hook):
                        stack.enter_context(self._guard.watching_callback(name, is_of_step))
                    stack.enter_context(self.following_seeds(name))
                    stack.enter_context(self._running_hook(name))
                else:  # a library's hook decides by what it compares, also if a hook of the user's calls it
                    stack.enter_context(handling_conditions(None))
                yield

        return surrounding(callback, hook, calling)

    def surround_own(self, owner: Any, hook: str) -> AbstractContextManager[None]:
        """Guard a ``hook`` of the module or the trainer in this block. The dry run has seen what it changes."""
        name = f"{type(owner).__name__}.{hook}"
        return surrounding(owner, hook, partial(self._running_hook, name))

    def following_seeds(self, hook: str) -> AbstractContextManager[None]:
        """Have the loop follow a seed that ``hook`` sets in this block.

        A seed before the first update is like one before the call: the batches follow the trainer's own seed.
        """
        return self._streams.following_seeds(hook) if self._count_updates() else nullcontext()

    @contextmanager
    def _running_hook(self, name: str) -> Iterator[None]:
        """Let a hook of the user's read the weights and compare unknown values in this block."""

        def warn_once(message: str) -> None:
            if name not in self._warned_hooks:
                self._warned_hooks.add(name)
                self._warn(message)

        with self._guard.running_hook(), warning_of_unknown_comparisons(name, warn_once):
            yield

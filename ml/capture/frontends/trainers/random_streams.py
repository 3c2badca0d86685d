"""`RandomStreams`: separate random numbers for a loop's batches and for all that runs between them.

The dry run has no callbacks and no evaluation. If these drew from the loop's stream in the replay, it would shuffle and
augment differently, and its batches could not be compared with the recorded ones. So where the loop evaluates, every
run takes only the draws of the evaluation's loaders from its stream, as the library's own loop does.

The loop's stream starts from a seed and a position in PyTorch's stream, not from the script's state. So a journal can
keep it: a restarted script may have drawn more or less by then, and other batches would be another training to pay for.

Afterwards each of PyTorch's generators has advanced as far as with a single stream. A script may draw the data of its
next call from it. A run that fails advances nothing, so that the repeated call has the same batches.

A callback's draws would only make the library take another, equally random order. Seeding is different: it can make
every epoch alike. So a seed reaches the loop's stream too, and the batches then show whether they depend on it.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from functools import lru_cache, partial
from typing import Any

import numpy as np
import torch
from torch import Tensor

from solvent.ml.capture.frontends.trainers.stream_positions import count_words, skip_words
from solvent.ml.patching import assigning
from solvent.ml.samples.global_generators import GeneratorStates
from solvent.ml.samples.recording import seeded
from solvent.ml.turns import suspended_by

SEEDING = ((0, torch, "manual_seed"), (0, torch.random, "manual_seed"), (1, np.random, "seed"), (2, random, "seed"))
"""The functions that seed a global generator, each with that generator's position in a state."""
RESTORING = ((0, torch, "set_rng_state"), (1, np.random, "set_state"), (2, random, "setstate"))
"""The functions that restore a global generator, as `torch.random.fork_rng` does."""


class RandomStreams:
    """Switches the global generators of PyTorch, NumPy and Python between two states. Mutable."""

    def __init__(self) -> None:
        self._script_state: GeneratorStates | None = None
        """The state of the script's own stream, while the loop's is in use."""
        self._marks: dict[Hashable, GeneratorStates] = {}
        self._reached: set[Hashable] = set()
        """The marks that the current run has passed."""
        self._loop_start = torch.get_rng_state()
        """PyTorch's state when the loop's stream was last switched to."""
        self._is_quiet = True
        self._owed_words = Counter[torch.Generator]()
        """How far each generator has yet to advance, outside of the loop's stream."""
        self._seeded_states: dict[int, Any] = {}
        """By their position, the states that the loop's generators are to continue from."""
        self.borrowed: list[torch.Generator] = []
        """The generators of the current `borrowing` block."""
        self.seeder = ""
        """The latest hook that has seeded a generator of the running loop."""

    @contextmanager
    def of_loop(self, seed: int, is_quiet: bool, position: int = 0) -> Iterator[None]:
        """Draw from the loop's stream in this block, from a ``position``. A quiet run does not advance the script's."""
        self._is_quiet = is_quiet
        self._owed_words.clear()
        self._reached.clear()
        self.seeder = ""
        self._script_state = before = GeneratorStates.read()
        try:
            with seeded(seed), suspended_by(self.of_script):
                self._loop_start = _state_at(seed, position)
                torch.default_generator.set_state(self._loop_start)
                yield
                self._note_loop_draws()
        except BaseException:
            self._script_state = before
            raise
        finally:
            self._script_state.restore()
            self._script_state = None
        if not is_quiet:
            self.advance_script()

    def advance_script(self) -> None:
        """Advance the script's generators as far as the latest run has drawn from them."""
        while self._owed_words:
            skip_words(*self._owed_words.popitem())

    def align(self, mark: Hashable) -> None:
        """Give the loop's stream the state that it had when the first run reached this ``mark``. Once in each run.

        A module's own hooks draw from the loop's stream, and not always as much: one may sample from the model.
        """
        if mark not in self._reached and not self.seeder:
            self._reached.add(mark)
            self._note_loop_draws()
            self._switch_to_loop(self._marks.setdefault(mark, GeneratorStates.read()))

    @contextmanager
    def of_script(self) -> Iterator[None]:
        """Draw from the script's own stream in this block, and leave the loop's where it is."""
        if self._script_state is None:
            yield
            return
        self._note_loop_draws()
        loop_state = GeneratorStates.read()
        self._script_state.restore()
        self._script_state = None
        try:
            yield
        finally:
            self._script_state = GeneratorStates.read()
            states = [self._seeded_states.pop(position, state) for position, state in enumerate(loop_state)]
            self._switch_to_loop(GeneratorStates(*states))

    @contextmanager
    def following_seeds(self, hook: str) -> Iterator[None]:
        """Within `of_script`: if this block leaves a global generator seeded, have the loop continue from there."""
        positions: set[int] = set()

        def call(note: Callable[[], None], original: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
            note()
            return original(*args, **kwargs)

        before = GeneratorStates.read()
        with ExitStack() as stack:
            for functions, note in ((SEEDING, positions.add), (RESTORING, positions.discard)):
                for position, module, name in functions:
                    noting = partial(call, partial(note, position), getattr(module, name))
                    stack.enter_context(assigning(module, **{name: noting}))
            yield
        for position in positions:
            state = GeneratorStates.read()[position]
            if not _is_same_state(state, before[position]):  # or the block has restored it in another way
                self._seeded_states[position] = state
                self.seeder = hook

    @contextmanager
    def borrowing(self, generators: Iterable[torch.Generator]) -> Iterator[None]:
        """Note how far this block advances some of the loop's ``generators``, which the caller then resets."""
        states = {generator: generator.get_state() for generator in generators}
        with assigning(self, borrowed=list(states)):
            yield
        for generator, state in states.items():
            self._owed_words[generator] += count_words(state, generator.get_state())

    @contextmanager
    def anticipating(self, generators: Iterable[torch.Generator]) -> Iterator[None]:
        """Draw from the loop's stream and ``generators`` in this block what an evaluation then draws again."""
        states = {generator: generator.get_state() for generator in (torch.default_generator, *generators)}
        yield
        if not self._is_quiet:
            for generator, state in states.items():
                self._owed_words[generator] -= count_words(state, generator.get_state())

    def _switch_to_loop(self, state: GeneratorStates) -> None:
        state.restore()
        self._loop_start = state.cpu

    def _note_loop_draws(self) -> None:
        self._owed_words[torch.default_generator] += count_words(self._loop_start, torch.get_rng_state())


@lru_cache(maxsize=1)
def _state_at(seed: int, position: int) -> Tensor:
    generator = torch.Generator().manual_seed(seed)
    skip_words(generator, position)
    return generator.get_state()


def _is_same_state(first: Any, second: Any) -> bool:
    if isinstance(first, Tensor):
        return torch.equal(first, second)
    return all(map(np.array_equal, first, second))

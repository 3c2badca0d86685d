"""The *fast step*: a placement's step with its shortcuts. The C kernels run it when no value on the way is wanted."""

from __future__ import annotations

from solvent.ml.exact.backend import Instruction, Placement


def append_fast_step(placement: Placement, threads: int) -> tuple[list[Instruction], range]:
    """Return the schedule, followed by the fast step if that differs from the plain one, and the fast step's range."""
    fast = _take_shortcuts(placement, threads)
    if fast == placement.schedule[placement.setup :]:
        return placement.schedule, placement.step
    both = [*placement.schedule, *fast]
    return both, range(len(placement.schedule), len(both))


def _take_shortcuts(placement: Placement, threads: int) -> list[Instruction]:
    fast: list[Instruction] = []
    done = placement.setup
    for shortcut in sorted(placement.shortcuts, key=lambda shortcut: shortcut.first):
        if shortcut.most_threads is None or threads <= shortcut.most_threads:
            fast += [*placement.schedule[done : shortcut.first], *shortcut.instructions]
            done = shortcut.last
    return fast + placement.schedule[done:]

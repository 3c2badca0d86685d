"""Calls in several threads take turns, since PyTorch's tracer, its generator and Solvent's patches are the process's.

A call gives up its turn while it waits for a network. What it has changed in the process is undone for that time.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager

from solvent.ml.progress import stage

Suspension = Callable[[], AbstractContextManager[object]]
"""Returns a context in which one change of the process is undone."""
_TURN = threading.Lock()


class _ThreadState(threading.local):
    def __init__(self) -> None:
        self.depth = 0
        """The number of nested calls that have the turn in this thread."""
        self.suspensions: list[Suspension] = []


_THREAD = _ThreadState()


@contextmanager
def taking_turn() -> Iterator[None]:
    """Keep the calls of other threads waiting in this block. A nested block joins the outer one."""
    _enter()
    try:
        yield
    finally:
        if _THREAD.depth:  # or an interrupt has ended the wait in `leaving_turn`
            _leave()


@contextmanager
def leaving_turn() -> Iterator[None]:
    """Let other threads' calls run in this block, which must not trace or draw. A nested call keeps the turn."""
    if _THREAD.depth != 1:
        yield
        return
    with ExitStack() as stack:
        for suspend in _THREAD.suspensions[::-1]:
            stack.enter_context(suspend())
        _leave()
        stack.callback(_enter)
        yield


@contextmanager
def suspended_by(suspension: Suspension) -> Iterator[None]:
    """Have `leaving_turn` undo a change of the process that lasts for this block."""
    suspensions = _THREAD.suspensions
    suspensions.append(suspension)
    try:
        yield
    finally:
        suspensions.remove(suspension)


def _enter() -> None:
    if not _THREAD.depth and not _TURN.acquire(blocking=False):
        with stage("waiting for a call in another thread"):
            _TURN.acquire()
    _THREAD.depth += 1


def _leave() -> None:
    _THREAD.depth -= 1
    if not _THREAD.depth:
        _TURN.release()

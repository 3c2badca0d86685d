"""Finding comparisons of an unknown value, also once it has become a plain NaN, as by ``float()`` or ``numpy.mean``.

Such a comparison is false, so the code would never decide what it might decide in the library's own loop. A step or a
wrapper is refused for that, and so is a hook that can stop the training. Any other hook is reported to the call.

Python does not report comparisons of floats. So the code is traced, and the operands are found in its source: the
variables that they name, and the results of the Python functions that they call.
"""

from __future__ import annotations

import ast
import functools
import inspect
import itertools
import linecache
import sys
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager
from types import CodeType, FrameType
from typing import Any

import numpy as np

from solvent.ml.capture.frontends.trainers.callers import list_frames
from solvent.ml.capture.frontends.trainers.errors import UnsupportedTrainer
from solvent.ml.capture.frontends.trainers.guards.caught_refusals import make_refusal
from solvent.ml.capture.frontends.trainers.guards.unknown_values import DEPENDS, ON_CONDITION
from solvent.ml.capture.host.user_code import is_script
from solvent.ml.capture.user_step.side_effects import is_unread

ORDERINGS = (ast.Lt, ast.LtE, ast.Gt, ast.GtE)
STOP_FLAGS = frozenset({"should_training_stop", "should_epoch_stop", "should_stop"})
TESTS = frozenset({"isnan", "isinf", "isfinite", "isclose", "min", "max"})
"""The functions that compare too. Code that only logs calls them often, so they count only beside the `STOP_FLAGS`."""
HOOK_ENTRY = "surrounding.<locals>.call"
"""The function that calls a guarded hook."""
IS_FALSE = (
    "{hook} ({place}) compares a value that only the task has, such as entropy. That comparison is always false "
    "here, so the hook may not act as it does in the library's own loop. Compute the value in the evaluation."
)


@contextmanager
def refusing_unknown_comparisons(caller: str) -> Iterator[None]:
    """Raise `UnsupportedTrainer` after this block if the user's code in it has compared an unknown value."""
    tracer = _Tracer()
    with _tracing(tracer), handling_conditions(None):
        yield
    if tracer.place:
        raise UnsupportedTrainer(DEPENDS.format(caller=f"{caller} ({tracer.place})"))


@contextmanager
def warning_of_unknown_comparisons(hook: str, warn: Callable[[str], None]) -> Iterator[None]:
    """Let a user's ``hook`` compare unknown values in this block, and ``warn`` afterwards if it has.

    :raises UnsupportedTrainer: after the block, if the hook has done so and can stop the training.
    """
    tracer = _Tracer()
    try:
        with _tracing(tracer), handling_conditions(tracer.on_condition):
            yield
    finally:  # the comparison may be why the hook fails, as in an `assert`
        if tracer.place and not tracer.can_stop:
            warn(IS_FALSE.format(hook=hook, place=tracer.place))
    if tracer.place and tracer.can_stop:
        raise make_refusal(DEPENDS.format(caller=f"{hook} ({tracer.place})"))


@contextmanager
def handling_conditions(on_condition: Callable[[], None] | None) -> Iterator[None]:
    """Set `ON_CONDITION` in this block. With None, a condition on an `Unknown` is refused, also within a hook."""
    token = ON_CONDITION.set(on_condition)
    try:
        yield
    finally:
        ON_CONDITION.reset(token)


@contextmanager
def _tracing(tracer: _Tracer | None) -> Iterator[None]:
    """Trace this block, in place of an outer hook's tracer. A debugger keeps its own."""
    outer = sys.gettrace()
    if outer is not None and not isinstance(getattr(outer, "__self__", None), _Tracer):
        yield
        return
    sys.settrace(tracer.on_call if tracer else None)
    try:
        yield
    finally:
        sys.settrace(outer)


@contextmanager
def refusing_comparisons_after_read() -> Iterator[Callable[[Iterable[FrameType], Any], None]]:
    """Do as `refusing_unknown_comparisons` for a whole step, which tracing would slow down from its start.

    Yields the function that starts the trace. It gets the frames that are reading an unknown value, the innermost
    first, and that value as they will get it.
    """
    tracer = _Tracer()
    try:
        yield tracer.on_read
    finally:
        if sys.gettrace() == tracer.on_call:
            sys.settrace(None)
    if tracer.place:
        raise UnsupportedTrainer(DEPENDS.format(caller=f"the comparison at {tracer.place}"))


def untraced() -> AbstractContextManager[None]:
    """Do not look for comparisons in this block, which is Solvent's own code that a traced hook calls."""
    return _tracing(None)


class _Tracer:
    """The trace functions for `sys.settrace`. Mutable."""

    def __init__(self) -> None:
        self.place = ""
        """The first line that has compared an unknown value, as ``file:line``."""
        self.can_stop = False
        """Whether a function that has run names one of the `STOP_FLAGS`."""

    def on_condition(self) -> None:
        """Note that the running hook takes an `Unknown` as a condition. This works under a debugger too."""
        frames = list(list_frames(HOOK_ENTRY))
        self.can_stop |= any(_can_stop(frame.f_code) for frame in frames)
        for frame in filter(is_script, frames):
            self._note(frame)
        self._note(frames[-1])

    def on_call(self, frame: FrameType, *_: Any) -> Any:
        frame.f_trace_lines = is_script(frame)
        self.can_stop |= frame.f_trace_lines and _can_stop(frame.f_code)
        if frame.f_trace_lines or _is_in_operand(frame.f_back):
            return self._on_event
        return None

    def on_read(self, frames: Iterable[FrameType], value: Any) -> None:
        scripts = list(filter(is_script, frames))
        if not scripts:
            return
        if not isinstance(value, list) and _is_in_operand(scripts[0]):  # a list may be asked only for its length
            self._note(scripts[0])
        if sys.gettrace() is None:
            sys.settrace(self.on_call)
            for frame in scripts:
                frame.f_trace = self._on_event

    def _on_event(self, frame: FrameType, event: str, result: Any) -> Any:
        if event == "line":
            operands = _find_operands(frame.f_code).get(frame.f_lineno, ())
            if any(_holds_unread(value) for operand in operands for value in _list_values(operand, frame)):
                self._note(frame)
        elif event == "return" and frame.f_back and _holds_unread(result) and _is_in_operand(frame.f_back):
            self._note(frame.f_back)
        return self._on_event

    def _note(self, frame: FrameType) -> None:
        self.place = self.place or f"{frame.f_code.co_filename}:{frame.f_lineno}"


def _can_stop(code: CodeType) -> bool:
    return not STOP_FLAGS.isdisjoint(code.co_names)


def _holds_unread(value: Any) -> bool:
    return any(map(is_unread, value)) if type(value) in (list, tuple, deque) else is_unread(value)


def _is_in_operand(frame: FrameType | None) -> bool:
    """Return whether a frame is the user's, and is computing an operand of a comparison."""
    if frame is None or not is_script(frame):
        return False
    operands = _find_operands(frame.f_code).get(frame.f_lineno)
    if not operands:
        return False
    line, _, column, _ = next(itertools.islice(frame.f_code.co_positions(), frame.f_lasti // 2, None))
    position = (line or 0, column or 0)
    return any((node.lineno, node.col_offset) <= position < (node.end_lineno, node.end_col_offset) for node in operands)


def _list_values(node: ast.AST, frame: FrameType) -> Iterator[Any]:
    """Yield the values of the variables that an expression names. No code of the user's runs for that."""
    if isinstance(node, ast.Name | ast.Attribute | ast.Subscript):
        yield _look_up(node, frame)
    elif _name_function(node) != "len":
        for child in ast.iter_child_nodes(node):
            yield from _list_values(child, frame)


def _look_up(node: ast.AST, frame: FrameType) -> Any:
    """Return the value of an expression such as ``self.losses[-1]``; None if it takes more than looking."""
    match node:
        case ast.Constant(value):
            return value
        case ast.UnaryOp(ast.USub(), ast.Constant(int(value))):
            return -value
        case ast.Name(name):
            return frame.f_locals.get(name, frame.f_globals.get(name))
        case ast.Attribute(owner, name):
            return inspect.getattr_static(_look_up(owner, frame), name, None)
        case ast.Subscript(owner, index):
            return _look_up_item(_look_up(owner, frame), _look_up(index, frame))
    return None


def _look_up_item(container: Any, key: Any) -> Any:
    if isinstance(container, dict):
        return dict.get(container, key) if isinstance(key, str | int) else None
    if isinstance(container, list | tuple | deque) or (isinstance(container, np.ndarray) and container.ndim == 1):
        is_inside = isinstance(key, int) and -len(container) <= key < len(container)
        return container[key] if is_inside else list(container)  # a slice or a computed index may be any of them
    return None


def _name_function(node: ast.AST) -> str:
    """Return the name of the function that an expression calls; empty if it is no call."""
    match node:
        case ast.Call(ast.Name(name) | ast.Attribute(attr=name)):
            return name
    return ""


@functools.lru_cache(maxsize=1024)
def _find_operands(code: CodeType) -> dict[int, list[ast.expr]]:
    """Return the operands of a function's comparisons, by each line that they cover."""
    own_lines = {line for _, _, line in code.co_lines() if line is not None}
    can_stop = _can_stop(code)
    by_line: dict[int, list[ast.expr]] = {}
    for node in parse_file(code.co_filename):
        operands = []
        if isinstance(node, ast.Compare) and (can_stop or any(isinstance(kind, ORDERINGS) for kind in node.ops)):
            is_of_presence = isinstance(node.ops[0], ast.Is | ast.IsNot | ast.In | ast.NotIn)
            operands = [] if is_of_presence else [node.left, *node.comparators]
        elif isinstance(node, ast.Call) and can_stop and _name_function(node) in TESTS:
            operands = node.args
        for operand in operands:
            for line in own_lines.intersection(range(operand.lineno, (operand.end_lineno or 0) + 1)):
                by_line.setdefault(line, []).append(operand)
    return by_line


def parse_file(filename: str) -> Iterator[ast.AST]:
    """Yield the nodes of a file or a notebook's cell; none if its source is not known."""
    try:
        yield from ast.walk(ast.parse("".join(linecache.getlines(filename))))
    except SyntaxError:  # the file has been edited since
        return

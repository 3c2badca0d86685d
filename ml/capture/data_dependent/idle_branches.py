"""Tracing of branches that change nothing in a step, as ``if torch.isnan(loss): print("NaN")``.

The step is traced once for each path through its branches. If all paths compute the same and leave the same Python
state, any of them is the step. A path that the user's code ends with an error is an assertion, and is ignored.
"""

from __future__ import annotations

import logging
import math
import sys
import traceback
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, redirect_stderr, redirect_stdout
from functools import partial
from io import StringIO
from typing import Any

import torch
from torch import SymBool, SymFloat, SymInt, Tensor, nn
from torch._subclasses.fake_tensor import DataDependentOutputException, DynamicOutputShapeException
from torch.fx import GraphModule, Node
from torch.fx.experimental.symbolic_shapes import GuardOnDataDependentSymNode
from torch.overrides import TorchFunctionMode, _get_current_function_mode_stack

from solvent.ml.capture.graph.builder import Refused, UnsupportedOperator
from solvent.ml.capture.host.python_state import LEAVES, Place, PythonState
from solvent.ml.capture.host.source_lines import is_model_code
from solvent.ml.capture.host.user_code import is_script
from solvent.ml.capture.user_step.objective import ObjectiveError
from solvent.ml.patching import assigning, do_nothing

DATA_DEPENDENT_ERRORS = GuardOnDataDependentSymNode, DataDependentOutputException, DynamicOutputShapeException
"""The exceptions that PyTorch raises for data-dependent control flow or shapes."""
MAX_BRANCHES = 4
"""The most branches on one path through a step. Each may double the traces."""
SHOWN_AS = "nan"
"""How a traced number is formatted."""

Step = Callable[..., Any]


class _Path(TorchFunctionMode):
    """Mutable: one path through a step. Branches on traced values get the ``answers``, and then False."""

    def __init__(self, answers: Sequence[bool]) -> None:
        super().__init__()
        self.answers = answers
        self.taken: list[bool] = []

    def run(self, step: Step, *arguments: Any) -> Any:
        self.taken = []  # the tracer may start again
        with self._reading_numbers(), self:
            return step(*arguments)

    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        if func is Tensor.__bool__:
            return self._decide(func, args[0])
        if func is Tensor.__format__:
            return SHOWN_AS
        return func(*args, **(kwargs or {}))

    def _decide(self, read: Callable[[Any], bool], condition: Any) -> bool:
        try:
            return read(condition)
        except DATA_DEPENDENT_ERRORS:
            position = len(self.taken)
            if position == MAX_BRANCHES:
                raise
        self.taken.append(position < len(self.answers) and self.answers[position])
        return self.taken[-1]

    @contextmanager
    def _reading_numbers(self) -> Iterator[None]:
        """Let the user's code test and format the results of ``item()``. Any other use of them still fails."""
        read_bool: Callable[[Any], bool] = SymBool.__bool__

        def decide(condition: SymBool) -> bool:
            if is_model_code(sys._getframe(1).f_code.co_filename):
                return self._decide(read_bool, condition)
            return read_bool(condition)  # PyTorch asks about a size

        def test(own_test: Callable[[Any], bool], number: Any) -> bool:
            return self._decide(own_test, number) if isinstance(number, Tensor | SymFloat) else own_test(number)

        with ExitStack() as stack:
            stack.enter_context(assigning(SymBool, __bool__=decide))
            for kind in (SymFloat, SymInt):
                stack.enter_context(assigning(kind, __format__=lambda *_: SHOWN_AS))
            for name in ("isnan", "isinf", "isfinite"):
                stack.enter_context(assigning(math, **{name: partial(test, getattr(math, name))}))
            yield


def trace_idle_branches(trace: Callable[[Step], GraphModule], step: Step, objects: Sequence[Any]) -> GraphModule | None:
    """Return the graph that all paths through a step share; None if they differ, or one is untraceable.

    :param objects: the user's objects, from which the step's Python state can be reached.
    """
    state = _find_state(objects)
    before = state.read()
    shared_graph = None
    shared_effects = None
    pending: list[list[bool]] = [[]]
    while pending:
        path = _Path(pending.pop())
        try:
            with state.restoring(), _without_output():
                graph = trace(partial(path.run, step))
                effects = _describe_graph(graph), _describe_changes(before, state.read())
        except (UnsupportedOperator, ObjectiveError) as error:
            if not _is_assertion(error.__cause__):
                return None
        except SystemExit:  # which ends a training as an assertion does
            pass
        else:
            if shared_graph is None:
                shared_graph = graph
                shared_effects = effects
            elif effects != shared_effects:
                return None
        pending += [[*path.taken[:position], True] for position in range(len(path.answers), len(path.taken))]
    return shared_graph


def _find_state(objects: Sequence[Any]) -> PythonState:
    """Find the user's variables, and those of PyTorch that a branch may set: learning rates and the layers' modes."""
    variables = [value for place in PythonState(objects).read().values() for value in place.values()]
    optimizers = [value for value in (*objects, *variables) if isinstance(value, torch.optim.Optimizer)]
    state = PythonState([*objects, *(optimizer.param_groups for optimizer in optimizers)])
    for model in objects:
        if isinstance(model, nn.Module):
            state.places += [Place(vars(layer), "{}", only=frozenset({"training"})) for layer in model.modules()]
    return state


def refuse_idle_branches() -> None:
    """Make `trace_idle_branches` fail, if it runs the caller. Any other trace continues."""
    modes = _get_current_function_mode_stack()  # type: ignore[no-untyped-call]
    if any(isinstance(mode, _Path) for mode in modes):
        raise Refused("a branch on a tensor sets a variable")


@contextmanager
def _without_output() -> Iterator[None]:
    """Hide the warnings of the paths, since nothing that they report has happened."""
    with redirect_stdout(StringIO()), redirect_stderr(StringIO()), assigning(logging.Logger, handle=do_nothing):
        yield


def _is_assertion(error: BaseException | None) -> bool:
    """Return whether the user's code raised an error on purpose, and not because its tensors have no values."""
    if error is None or isinstance(error, TypeError | AttributeError | LookupError):
        return False
    *_, (frame, _) = traceback.walk_tb(error.__traceback__)
    return is_model_code(frame.f_code.co_filename) and is_script(frame)


def _describe_graph(traced: GraphModule) -> list[str]:
    """Drop the nodes that no result needs, such as a branch's condition, and describe the others without names."""
    traced.graph.eliminate_dead_code()
    positions: dict[Node, int] = {}
    lines = []
    for position, node in enumerate(traced.graph.nodes):
        positions[node] = position
        target = node.target
        if node.op == "get_attr":
            constant = getattr(traced, target)
            target = (constant.dtype, constant.tolist()) if type(constant) is Tensor else id(constant)
        operands = torch.fx.map_arg((node.args, node.kwargs), lambda operand: f"%{positions[operand]}")
        lines.append(repr((node.op, target, operands)))
    return lines


def _describe_changes(before: Mapping[Place, Mapping[Any, Any]], after: Mapping[Place, Mapping[Any, Any]]) -> list[str]:
    """Describe the variables that a trace has set or removed. Objects are new in each trace, so their types count."""
    changes = []
    for place, variables in after.items():
        earlier = before[place]
        changes += [f"{place.name(key)} is removed" for key in earlier if key not in variables]
        for key, value in variables.items():
            if key not in earlier or earlier[key] is not value:
                changes.append(f"{place.name(key)} = {_describe_value(value)}")
    return changes


def _describe_value(value: Any) -> str:
    if isinstance(value, dict):
        return _describe_value(list(value.items()))
    if isinstance(value, list | tuple):
        return repr([_describe_value(part) for part in value])
    return repr(value if type(value) in LEAVES else type(value))

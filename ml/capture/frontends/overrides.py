"""Other figures for a task file, without editing it: its constants, and the options of its optimizer.

``BATCH_SIZE=32`` takes the place of what the file assigns to that name, also in all that it makes of it. ``lr=0.001``
is what the optimizer has in place of the option that ``build`` gives it.
"""

from __future__ import annotations

import ast
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from types import ModuleType
from typing import Any
from unittest import mock

from torch.optim import Optimizer

from solvent.ml.samples.sources import TaskFileError

VARIABLES = ("BATCH_SIZE", "STEPS", "EPOCHS", "CLIP_NORM", "TARGET", "QUICK_GELU")
"""What a file may leave out, and still be given."""
MODULE = "__solvent_task__"


def read_figures(given: Sequence[str]) -> dict[str, Any]:
    """``NAME=VALUE`` texts. A value is what Python reads in it, such as a number or a tuple, else text."""
    found = {}
    for one in given:
        name, is_there, value = one.partition("=")
        if not is_there or not name.isidentifier():
            raise TaskFileError(f"expected NAME=VALUE, such as lr=0.001 or BATCH_SIZE=32, got {one!r}")
        try:
            found[name] = ast.literal_eval(value)
        except (ValueError, SyntaxError):
            found[name] = value
    return found


def run_with(path: Path, figures: Mapping[str, Any]) -> dict[str, Any]:
    """What a task file defines with other constants. Raises `TaskFileError` for one that it does not have."""
    tree = ast.parse(path.read_bytes(), str(path))
    assigned = dict(found for node in tree.body for found in _assigned(node))
    for name, value in figures.items():
        if name in assigned:
            assigned[name](ast.parse(repr(value), mode="eval").body)
        elif name not in VARIABLES:
            raise TaskFileError(f"{path} does not define {name}; its constants are {', '.join(assigned) or 'none'}")
    module = ModuleType(MODULE)
    module.__file__ = str(path)
    sys.modules[MODULE] = module
    exec(compile(ast.fix_missing_locations(tree), str(path), "exec", dont_inherit=True), vars(module))
    return {**vars(module), **figures}


def _assigned(node: ast.stmt) -> Iterator[tuple[str, Callable[[ast.expr], None]]]:
    """The names in capitals that a line of a file assigns something to, and what puts another value in its place."""
    if not isinstance(node, ast.Assign | ast.AnnAssign):
        return
    targets = node.targets if isinstance(node, ast.Assign) else [node.target]
    if len(targets) != 1:
        return
    found: list[tuple[ast.expr, Callable[[ast.expr], None]]] = [(targets[0], partial(setattr, node, "value"))]
    if isinstance(targets[0], ast.Tuple) and isinstance(node.value, ast.Tuple):
        values = node.value.elts
        places = enumerate(targets[0].elts) if len(values) == len(targets[0].elts) else ()
        found = [(target, partial(values.__setitem__, place)) for place, target in places]
    yield from ((target.id, put) for target, put in found if isinstance(target, ast.Name) and target.id.isupper())


@contextmanager
def choosing_options(options: Mapping[str, Any]) -> Iterator[None]:
    """Give every optimizer that is made meanwhile these options in place of its own. Raises `TaskFileError` where it
    has no such option, or one for each group of parameters."""
    begin = Optimizer.__init__

    def begin_with(self: Optimizer, params: Any, defaults: dict[str, Any]) -> None:
        groups = list(params)
        for name in options:
            if name not in defaults:
                raise TaskFileError(
                    f"{type(self).__name__} has no option {name!r}; its options are {', '.join(defaults)}"
                )
            if any(isinstance(group, dict) and name in group for group in groups):
                raise TaskFileError(
                    f"cannot override {name!r}, because every parameter group sets its own; make it a constant in the "
                    "task file"
                )
        begin(self, groups, {**defaults, **options})

    with mock.patch.object(Optimizer, "__init__", begin_with):
        yield

"""Hyperparameter overrides: change a task file's constants and optimizer options without editing it.

``BATCH_SIZE=32`` replaces the value that the file assigns to that name, including in values derived from it.
``lr=0.001`` replaces the option that ``build`` passes to the optimizer.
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

from torch.optim import Optimizer

from solvent.ml.patching import assigning
from solvent.ml.samples.sources import TaskFileError

VARIABLES = ("BATCH_SIZE", "STEPS", "EPOCHS", "CLIP_NORM", "TARGET", "QUICK_GELU", "SOLVENT_MATMUL")
"""Settings that can be overridden even if the file does not define them."""
MODULE = "__solvent_task__"


def parse_overrides(assignments: Sequence[str]) -> dict[str, Any]:
    """Parse ``NAME=VALUE`` strings. A value is a Python literal, such as a number or a tuple, or else text."""
    overrides = {}
    for assignment in assignments:
        name, separator, value = assignment.partition("=")
        if not separator or not name.isidentifier():
            raise TaskFileError(f"expected NAME=VALUE, such as lr=0.001 or BATCH_SIZE=32, got {assignment!r}")
        try:
            overrides[name] = ast.literal_eval(value)
        except (ValueError, SyntaxError):
            overrides[name] = value
    return overrides


def run_with(path: Path, figures: Mapping[str, Any]) -> dict[str, Any]:
    """Run a task file with overridden constants. Raises `TaskFileError` if it does not define one of them."""
    tree = ast.parse(path.read_bytes(), str(path))
    setters = {name: setter for node in tree.body for name, setter in _find_constants(node)}
    for name, value in figures.items():
        if name in setters:
            setters[name](ast.parse(repr(value), mode="eval").body)
        elif name not in VARIABLES:
            raise TaskFileError(f"{path} does not define {name}; its constants are {', '.join(setters) or 'none'}")
    module = ModuleType(MODULE)
    module.__file__ = str(path)
    sys.modules[MODULE] = module
    exec(compile(ast.fix_missing_locations(tree), str(path), "exec", dont_inherit=True), vars(module))
    return {**vars(module), **figures}


def _find_constants(node: ast.stmt) -> Iterator[tuple[str, Callable[[ast.expr], None]]]:
    """Yield the upper-case names that a statement assigns to, each with a function that replaces its value."""
    if not isinstance(node, ast.Assign | ast.AnnAssign):
        return
    targets = node.targets if isinstance(node, ast.Assign) else [node.target]
    if len(targets) != 1:
        return
    target = targets[0]
    if isinstance(target, ast.Name) and target.id.isupper():
        yield target.id, partial(setattr, node, "value")
    elif isinstance(target, ast.Tuple) and isinstance(node.value, ast.Tuple):
        values = node.value.elts
        if len(values) != len(target.elts):
            return
        for index, element in enumerate(target.elts):
            if isinstance(element, ast.Name) and element.id.isupper():
                yield element.id, partial(values.__setitem__, index)


@contextmanager
def choosing_options(options: Mapping[str, Any]) -> Iterator[None]:
    """Override these options in every optimizer that is created in this block.

    Raises `TaskFileError` if the optimizer has no such option, or every parameter group sets its own.
    """
    original_init = Optimizer.__init__

    def init_with_options(self: Optimizer, params: Any, defaults: dict[str, Any]) -> None:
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
        original_init(self, groups, {**defaults, **options})

    with assigning(Optimizer, __init__=init_with_options):
        yield

"""Task-file settings: decides which top-level names are Solvent's, and which are the user's own.

A task file is a program, so a name that Solvent begins to read may mean something else in files that exist. New
settings therefore start with ``SOLVENT_``; the capture sees no other name than those and the ones listed here.

The `SHARED` names are settings without that prefix. A value that is invalid for the setting is the user's own, and any
other is the setting. ``SOLVENT_EPOCHS = 3`` is unambiguous and leaves ``EPOCHS`` to the user; so does
``SOLVENT_EPOCHS = None``, which sets nothing.
"""

from __future__ import annotations

import ast
import reprlib
from collections.abc import Callable, Mapping
from difflib import get_close_matches
from pathlib import Path
from typing import Any

from torch import nn
from torch.optim import Optimizer

from solvent.ml.capture.frontends.task_syntax import may_define_build
from solvent.ml.capture.passes.features import find_first_layers
from solvent.ml.capture.user_step.objective import ObjectiveError
from solvent.ml.capture.user_step.step_arguments import bind_step, find_all
from solvent.ml.capture.user_step.wrappers import unwrap
from solvent.ml.samples.sources import TaskFileError

PREFIX = "SOLVENT_"
RESERVED = (
    "build",
    "DATA",
    "BATCH_SIZE",
    "EVALUATION_BATCH",
    "STEPS",
    "LEARNING_RATES",
    "CLIP_NORM",
    "PREPROCESS",
    "INITIAL",
)
"""The names that are always settings."""
SHARED = ("EPOCHS", "SCHEDULE_INTERVAL", "TARGET", "COMPARE", "QUICK_GELU", "MAPPED", "FEATURES", "step")
"""The names that a file may also use for its own purposes."""
IF_IGNORED = {
    "EPOCHS": "the length of training is STEPS",
    "SCHEDULE_INTERVAL": "schedulers step after every step",
    "COMPARE": "the program is compared with PyTorch",
    "QUICK_GELU": "GELU is not approximated",
    "MAPPED": "the samples are uploaded unchanged",
    "FEATURES": "all layers train, and the samples are uploaded",
    "step": "the training step is loss(model(x), y)",
}
"""The effect on a training if a name is not taken as the setting."""


class TaskFile:
    """The settings in a task file's namespace. Mutable: ``names`` is complete after `read_built`.

    ``warn`` gets a sentence for each name that could be read in two ways. ``has_steps``: the caller sets their number.
    """

    def __init__(self, namespace: Mapping[str, Any], warn: Callable[[str], None], has_steps: bool = False) -> None:
        self.names = {
            name: value
            for name, value in namespace.items()
            if name in (*RESERVED, "__file__") or name.startswith(PREFIX)
        }
        self._warn = warn
        self._effects = dict(IF_IGNORED)
        if has_steps:
            self._effects["EPOCHS"] = "the length of training is as requested"
        self._undecided: dict[str, Any] = {}
        """The `SHARED` names that the file defines without the prefix, which may be settings or the user's own."""
        for name in SHARED:
            if _prefixed(name) in namespace:
                if namespace[_prefixed(name)] is not None:
                    self.names[name] = namespace[_prefixed(name)]
            elif namespace.get(name) is not None:
                self._undecided[name] = namespace[name]
        self._read_plain(has_steps)

    def _read_plain(self, has_steps: bool) -> None:
        """Resolve the names that can be decided from their value alone."""
        for name, value in self._undecided.items():
            match name, value:
                case ("MAPPED" | "QUICK_GELU" | "FEATURES", False) | ("COMPARE", True):
                    pass  # the default, under either reading
                case ("TARGET", str()) | ("SCHEDULE_INTERVAL", str("step" | "epoch")):
                    self.names[name] = value
                case ("MAPPED" | "QUICK_GELU", True) | ("COMPARE", int()):
                    self.names[name] = value
                case ("EPOCHS", int() | float()) if has_steps or (type(value) is int and value > 0):
                    self.names[name] = value
                    if "STEPS" in self.names and not has_steps:
                        self._warn_taken(name, "training lasts that many epochs, and STEPS is ignored")
                case ("EPOCHS" | "SCHEDULE_INTERVAL" | "COMPARE" | "MAPPED" | "QUICK_GELU", _):
                    self._ignore(name)

    def read_built(self, built: Any, fields: list[str]) -> Mapping[str, Any]:
        """Decide ``FEATURES`` and ``step`` by what ``build`` returned and the fields of the data; returns `names`."""
        features = self._undecided.get("FEATURES", False)
        if any(_may_name_layers(unwrap(model), features) for model in find_all(built, nn.Module)):
            self.names["FEATURES"] = features
            if isinstance(features, int):
                self._warn_taken("FEATURES", "that first part of the model is frozen and runs locally")
        elif features is not False:
            self._ignore("FEATURES")
        if callable(self._undecided.get("step")):
            if _is_plain(built) and not self._may_step(built, fields):
                self._ignore("step")
            else:
                self.names["step"] = self._undecided["step"]
        return self.names

    def _may_step(self, built: Any, fields: list[str]) -> bool:
        """Return whether ``step`` has the signature of a training step."""
        try:
            _, data = bind_step(self._undecided["step"], len(built), fields)
        except (ObjectiveError, TypeError, ValueError):  # the last two: it has no signature
            return False
        return bool(data)

    def _warn_taken(self, name: str, effect: str) -> None:
        self._warn(
            f"{self._show(name)} is read as a Solvent setting: {effect}. If the name is your own, add "
            f"{_prefixed(name)} = None to the file; if you mean the setting, add {_prefixed(name)} = {name}."
        )

    def _ignore(self, name: str) -> None:
        self._warn(
            f"{self._show(name)} is not valid as a Solvent setting, so it is treated as your own name: "
            f"{self._effects[name]}. If you mean the setting, call it {_prefixed(name)}; if not, add "
            f"{_prefixed(name)} = None to the file."
        )

    def _show(self, name: str) -> str:
        value = self._undecided[name]
        if callable(value):
            return f"The function {name}"
        one_line = " ".join(reprlib.repr(value).split())
        return f"{name} = {one_line}"


def _prefixed(name: str) -> str:
    return PREFIX + name.upper()


def refuse_script(path: Path) -> None:
    """Raise `TaskFileError` for a script that is no task file. Running it to find out would train, and pay."""
    try:
        nodes = list(ast.walk(ast.parse(path.read_bytes())))
    except (SyntaxError, ValueError):
        return  # running it reports that, with the line
    names = _list_names_of_train(nodes)
    calls_train = any(isinstance(node, ast.Call) and ast.unparse(node.func) in names for node in nodes)
    if calls_train and not any(map(may_define_build, nodes)):
        raise TaskFileError(
            f"{path} is a script that calls solvent.train, and no task file, which has DATA and a function build() -> "
            "(model, loss, optimizer); see examples/mnist.py"
        )


def _list_names_of_train(nodes: list[ast.AST]) -> set[str]:
    """Return the names that a file's imports give to `solvent.train`."""
    names = {"solvent.train"}
    for node in nodes:
        if isinstance(node, ast.Import):
            names |= {f"{alias.asname}.train" for alias in node.names if alias.name == "solvent" and alias.asname}
        elif isinstance(node, ast.ImportFrom) and node.module == "solvent":
            names |= {alias.asname or alias.name for alias in node.names if alias.name == "train"}
    return names


def _is_plain(built: Any) -> bool:
    """Return whether ``build`` returned (model, loss, optimizer[, scheduler]), which trains without a ``step``."""
    if not isinstance(built, tuple | list) or len(built) not in (3, 4):
        return False
    has_one_optimizer = len(list(find_all(built, Optimizer))) == 1 and isinstance(built[2], Optimizer)
    return has_one_optimizer and isinstance(built[0], nn.Module) and callable(built[1])


def _may_name_layers(model: nn.Module, first: Any) -> bool:
    """Return whether a value is a count or a name of layers.

    A misspelt name counts, and is rejected later: ignoring it would upload samples that were meant to stay local.
    """
    is_misspelt = isinstance(first, str) and get_close_matches(first, dict(model.named_modules()), cutoff=0.8)
    return bool(is_misspelt or find_first_layers(model, first))

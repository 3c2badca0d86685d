"""Telling the user's hooks from a library's, naming the running one, and refusing step hooks that name the weights.

A callback's *step hook* is one that training calls for each batch or update (`TRAINED_BATCH`). `find_use_of_weights`
holds the rule that refuses one by its code, before anything is paid.
"""

from __future__ import annotations

import inspect
import re
import sys
from collections.abc import Iterable, Iterator
from types import CodeType, FrameType

LIBRARIES = frozenset(
    {"torch", "transformers", "accelerate", "peft", "datasets", "trl", "sentence_transformers"}
    | {"lightning", "lightning_fabric", "lightning_utilities", "pytorch_lightning", "torchmetrics"}
    | sys.stdlib_module_names
)
OWN_AND_WRAPPERS = ("solvent.", "kernels._internals.layer.")
"""Prefixes of other modules that are not the user's. If Hugging Face's ``kernels`` is installed, it wraps the attention
of models such as Llama. Its name alone does not identify it: a user may have a ``kernels.py``."""
LOOP_MODULE = re.compile(r"(transformers|lightning\.pytorch|pytorch_lightning)\.(trainer|loops|strategies)")
"""The modules that call hooks. Some of their own functions are named like hooks."""
ENTRY = "LibraryLoop._run"
"""The function above which the stack is the script's, and not the loop's."""
EVALUATED_BATCH = re.compile(r"on_(prediction_step|(validation|test|predict)_batch)")
"""The hooks that an evaluation calls for each of its batches."""
TRAINED_BATCH = re.compile(r"step|batch|backward|zero_grad")
"""Of the other hooks, those that training calls for each batch or update."""
OF_WEIGHTS = frozenset({"parameters", "named_parameters", "update_parameters", "state_dict", "grad"})
"""The attributes by which code usually reaches a model's weights or gradients."""
OF_LAYERS = frozenset({"weight", "bias"})
IN_PLACE = frozenset({"add_", "clamp_", "clip_", "copy_", "div_", "fill_", "masked_fill_", "mul_", "sub_", "zero_"})
"""Code that names one of these, ``data`` and one of `OF_LAYERS` usually writes to a weight."""
COMPREHENSIONS = ("<genexpr>", "<listcomp>", "<dictcomp>", "<setcomp>")


def list_frames(entry: str = ENTRY, skipped: int = 0) -> Iterator[FrameType]:
    """Yield the frames below the function ``entry`` that are not Solvent's, the innermost first.

    :param skipped: how many of the innermost frames are known to be Solvent's.
    """
    frame: FrameType | None = sys._getframe(1 + skipped)
    while frame is not None and frame.f_code.co_qualname != entry:
        if not get_module(frame).startswith("solvent."):
            yield frame
        frame = frame.f_back


def get_module(frame: FrameType) -> str:
    """Return the name of the module whose code a frame runs."""
    return str(frame.f_globals.get("__name__"))


def is_users(module: str) -> bool:
    """Return whether a module is neither Python's, nor Solvent's, nor of one of the `LIBRARIES`."""
    return module.partition(".")[0] not in LIBRARIES and not module.startswith(OWN_AND_WRAPPERS)


def is_users_hook(owner: object, name: str) -> bool:
    """Return whether an object's method is code of the user's."""
    hook = getattr(owner, name)
    return callable(hook) and is_users(getattr(hook, "__module__", None) or "")


def find_use_of_weights(callback: object, hooks: Iterable[str]) -> str | None:
    """Return a refusal if one of a callback's ``hooks`` runs in every step, and its code names the weights.

    The guard refuses every real use, but only once a task is paid. This saves the fee in the usual cases.
    """
    for hook in filter(TRAINED_BATCH.search, hooks):
        code = getattr(inspect.unwrap(getattr(callback, hook)), "__code__", None)
        if code is None:
            continue
        all_names = set(_list_names(code))
        names = all_names & OF_WEIGHTS
        if "data" in all_names and all_names & IN_PLACE:
            names |= all_names & OF_LAYERS
        if names:
            return (
                f"{type(callback).__name__}.{hook} uses .{min(names)}, but during a task only the worker has the "
                "weights and gradients: use the weights at the end of an epoch or of an evaluation"
            )
    return None


def _list_names(code: CodeType) -> Iterator[str]:
    yield from code.co_names
    for constant in code.co_consts:
        if isinstance(constant, CodeType):  # a comprehension or an inner function
            yield from _list_names(constant)


def name_caller() -> str | None:
    """Return the name of the running hook, or else of the user's innermost function; None within the library's loop."""
    frames = list(list_frames())
    hooks = [
        frame for frame in frames if frame.f_code.co_name.startswith("on_") and not LOOP_MODULE.match(get_module(frame))
    ]
    functions = [frame for frame in frames if is_users(get_module(frame))]
    callers = hooks or [frame for frame in functions if frame.f_code.co_name not in COMPREHENSIONS] or functions
    return callers[0].f_code.co_qualname.rpartition("<locals>.")[2] if callers else None

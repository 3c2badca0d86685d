"""Source locations for errors: the user's line that ran an operator, or that created its layer.

A layer inside ``nn.Sequential`` runs without any line of the user's on the stack. So while a task file builds its
model, `recording_layer_lines` notes the line on which each layer was put into its parent.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from traceback import StackSummary, format_exception, walk_tb
from types import FrameType
from weakref import WeakKeyDictionary

from torch import nn
from torch.fx.proxy import TracerBase
from torch.nn.modules.module import register_module_module_registration_hook

from solvent.ml.capture.host.user_code import get_module, is_users
from solvent.ml.patching import assigning

CAPTURE = ("/ml/capture/trace/standard_step.py", "/ml/capture/trace/tracer.py", "/ml/capture/trace/custom_step.py")
INSIDE = (
    f"{Path(nn.__file__).parents[1]}/",
    "/unittest/",
    "<frozen ",
    f"{Path(__file__).parents[1]}/",
    "<eval_with_key>",
    "<string>",
)
"""Parts of paths whose lines do not help to locate an error."""
BACKWARD = "the backward pass"
WRITES_OUTSIDE = (
    "it writes to a tensor outside the model, and a task returns only the model's tensors: make that tensor a buffer "
    "of the model, with register_buffer"
)
OF_TRACING = re.compile(
    r"Fake ?Tensor|FakeTensorMode|Functional ?Tensor|Proxy|Sym(Int|Float|Bool|Node)|UnreadItem|[Uu]nbacked|symbolic"
    r"|[Mm]eta tensor|tensor subclass|_tensor_constant|\barg\d+_\d+\b|\bz?uf?\d+\b"
)
"""The names of PyTorch's tracer, which mean nothing to a user."""
NEEDS_VALUES = (
    "it needs the values or the memory of a tensor, but a training step must be a static graph; compute with "
    "PyTorch's functions on tensors of fixed shapes, and not with NumPy or Python numbers"
)
MATCHES_OBJECTS = (
    "the loss matches predictions to targets with {}, as in DETR's object detection. That matching depends on the "
    "data and runs outside PyTorch, so this loss is not supported"
)
BIRTHPLACES: WeakKeyDictionary[nn.Module, str] = WeakKeyDictionary()
"""Layer -> ``file:line`` that put it into its parent. Mutable: filled by `recording_layer_lines`."""


def is_model_code(path: str) -> bool:
    """Return whether a source file may define a model or a loss: the user's or a library's, but not PyTorch's."""
    return not any(fragment in path for fragment in INSIDE)


@contextmanager
def recording_layer_lines() -> Iterator[None]:
    """Record the user's line that attaches each layer to its parent in this block."""

    def note(parent: nn.Module, name: str, layer: nn.Module | None) -> None:
        frame: FrameType | None = sys._getframe(1)
        while frame is not None and not is_model_code(frame.f_code.co_filename):
            frame = frame.f_back
        if frame is not None and layer is not None:
            BIRTHPLACES.setdefault(layer, f"{frame.f_code.co_filename}:{frame.f_lineno}")

    handle = register_module_module_registration_hook(note)
    try:
        yield
    finally:
        handle.remove()


@contextmanager
def keeping_whole_stacks() -> Iterator[None]:
    """Make traced nodes keep their whole stack. PyTorch keeps only the frames of functions called forward."""

    def after_the_capture(tracer: TracerBase, summary: StackSummary) -> StackSummary:
        last = max((place for place, frame in enumerate(summary) if frame.filename.endswith(CAPTURE)), default=-1)
        return StackSummary.from_list(summary[last + 1 :])

    with assigning(TracerBase, _filter_traceback_frames=after_the_capture):
        yield


def locate_error(error: BaseException, model: nn.Module) -> str:
    """Locate an error in the model: the user's innermost line, or else the innermost layer that was running."""
    lines = []
    layer = ""
    names = {id(module): name for name, module in model.named_modules() if name or not module._modules}
    traceback = error.__traceback__
    while traceback is not None:
        path = traceback.tb_frame.f_code.co_filename
        runner = traceback.tb_frame.f_locals.get("self")
        lines.append((path, traceback.tb_lineno))
        if isinstance(runner, nn.Module) and id(runner) in names:
            layer = _describe(names[id(runner)], runner)
        traceback = traceback.tb_next
    own = [f"{path}:{line}" for path, line in lines if is_model_code(path)]
    # What runs a traced graph tells in its message which line the operation came from.
    return own[-1] if own else layer or locate(str(error), model)


def explain_error(error: BaseException) -> str:
    """Return the type and first line of an error of traced code, or its cause in plain words if that is the tracer."""
    reason = str(error).partition("\n")[0]
    if OF_TRACING.search(reason):
        return f"it cannot be traced: {NEEDS_VALUES}"
    if "mutating a non-functional tensor" in reason:
        return WRITES_OUTSIDE
    summary = f"{type(error).__name__}: {reason}".removesuffix(": ")
    *_, (frame, _) = walk_tb(error.__traceback__)
    if is_users(get_module(frame)):
        return f"this line raised {summary}"
    # Within a library, a bug such as a wrong layer size looks the same as a limit of the tracer.
    return f"tracing it raised {summary.removesuffix('.')}. Check that it runs in plain PyTorch"


def explain_matching(error: BaseException) -> str | None:
    """Explain an error within a detector's matcher, whose own message would blame boxes that the trace made up."""
    owners = (frame.f_code.co_qualname.partition(".")[0] for frame, _ in walk_tb(error.__traceback__))
    return next((MATCHES_OBJECTS.format(owner) for owner in owners if owner.endswith("HungarianMatcher")), None)


def locate(stack_trace: str, model: nn.Module) -> str:
    """Return the user's innermost line of a stack trace; without one, the layer that ran and the line that made it."""
    frames = re.findall(r'File "([^"]+)", line (\d+)', stack_trace)
    own = [f"{path}:{line}" for path, line in frames if is_model_code(path)]
    if own:
        return own[-1]
    for path, _ in reversed(frames):
        layers = [(name, layer) for name, layer in model.named_modules() if name and _defined_in(layer, path)]
        if layers:
            return " or ".join(_describe(name, layer) for name, layer in layers)
    if not frames or any("/torch/autograd/" in path for path, _ in frames):
        return BACKWARD
    return f"{frames[-1][0]}:{frames[-1][1]}"


def _defined_in(layer: nn.Module, path: str) -> bool:
    return getattr(sys.modules.get(type(layer).__module__), "__file__", None) == path


def _describe(name: str, layer: nn.Module) -> str:
    if not name:
        return f"the model ({type(layer).__name__})"
    what = f"layer {name} ({type(layer).__name__})"
    return f"{BIRTHPLACES[layer]}, {what}" if layer in BIRTHPLACES else what


def describe_error(error: BaseException, path: Path) -> str:
    """Format an exception of the user's code as a traceback that starts in the user's file."""
    trace = error.__traceback__
    while trace is not None and Path(trace.tb_frame.f_code.co_filename) != path:
        trace = trace.tb_next
    return "".join(format_exception(type(error), error, trace, chain=False)).rstrip()

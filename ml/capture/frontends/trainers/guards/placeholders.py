"""`Dataflow`: runs PyTorch code without its arithmetic, and gives every result a digest of how it was computed.

A *placeholder* is a tensor that has only a shape and a dtype. Weights, batches and random numbers are placeholders, and
so is all that is computed from them. Any other tensor is a constant: it is really computed, and enters a digest by its
values. So two results have the same digest if they are the same function of weights, batch and random numbers, whatever
else the code computes on the side, for example to log it.

PyTorch's fake tensors would serve too, but they cost several times as much for each operator.
"""

from __future__ import annotations

import functools
import math
import mmap
import sys
import weakref
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Sequence
from types import CodeType, FrameType
from typing import Any, NamedTuple

import torch
from torch import Tensor
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils._pytree import tree_leaves, tree_map_only

from solvent.ml.capture.frontends.trainers.callers import list_frames
from solvent.ml.capture.frontends.trainers.guards.checksums import hex_digest
from solvent.ml.capture.host.user_code import get_module, is_users
from solvent.ml.capture.user_step.float32_models import map_zeros
from solvent.ml.capture.user_step.operation_digest import bytes_of
from solvent.ml.capture.user_step.side_effects import UNREAD_NAN

UNINITIALIZED = ("empty", "empty_strided", "empty_like", "new_empty", "new_empty_strided")
FILLED = ("zeros_like", "ones_like", "full_like", "new_zeros", "new_ones", "new_full")
"""The operators that give a constant, since they read only the shape or the dtype of their argument."""
RUNNING_STATISTICS = ((3, "running_mean"), (4, "running_var"))
"""The arguments that batch norm writes to, although its schema does not say so."""
MAX_CACHED_LAYOUTS = 20_000
ENTRY = "StepDigester._run"
"""The function above which the stack is not the step's."""


class Layout(NamedTuple):
    """The dtype, shape and strides of a tensor, which are all that a placeholder has."""

    dtype: torch.dtype
    shape: tuple[int, ...]
    stride: tuple[int, ...]


class Operation(NamedTuple):
    """One call of an operator on placeholders."""

    inputs: tuple[str, ...]
    """The digests of the placeholders that it read."""
    signature: tuple[Any, ...]
    """The operator with its other arguments: numbers, options, and the digests of constants."""
    code: CodeType | None
    line: int


class Placeholders:
    """Makes placeholders, and remembers the layouts of operators' results. Mutable."""

    def __init__(self) -> None:
        self._zeros = map_zeros(mmap.PAGESIZE)
        self._results: dict[str, Any] = {}

    def make(self, layout: Layout) -> Tensor:
        """Return a tensor with a storage of its own. All storages are the same unwritten pages, and take no memory."""
        count = 1 + sum(max(size - 1, 0) * step for size, step in zip(layout.shape, layout.stride, strict=True))
        if count * layout.dtype.itemsize > len(self._zeros):
            self._zeros = map_zeros(2 * count * layout.dtype.itemsize)
        return torch.frombuffer(self._zeros, dtype=layout.dtype, count=count).as_strided_(layout.shape, layout.stride)

    def make_contiguous(self, dtype: torch.dtype, shape: Sequence[int]) -> Tensor:
        """Return a placeholder in C order."""
        stride = tuple(math.prod(shape[dimension + 1 :]) for dimension in range(len(shape)))
        return self.make(Layout(dtype, tuple(shape), stride))

    def call(self, key: str, func: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        """Return placeholders for the results of a call, which ``key`` describes but for the values of tensors."""
        if key not in self._results:
            if len(self._results) >= MAX_CACHED_LAYOUTS:
                self._results.clear()
            self._results[key] = _infer_results(func, args, kwargs)
        return self._fill(self._results[key], args, kwargs)

    def _fill(self, result: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        if isinstance(result, Layout):
            return self.make(result)
        if isinstance(result, _Argument):
            return (*args, *kwargs.values())[result.position]
        if isinstance(result, tuple | list):
            return type(result)(self._fill(item, args, kwargs) for item in result)
        return result


class _Argument(NamedTuple):
    """The result of an operator that works in place."""

    position: int


def _infer_results(func: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
    """Run an operator on the meta device, and return its results with a `Layout` or `_Argument` for each tensor."""

    def to_meta(tensor: Tensor) -> Tensor:
        if tensor.layout != torch.strided:
            return torch.empty(tensor.shape, dtype=tensor.dtype, device="meta")
        return torch.empty_strided(tensor.shape, tensor.stride(), dtype=tensor.dtype, device="meta")

    meta_args, meta_kwargs = tree_map_only(Tensor, to_meta, (args, kwargs))
    positions = {id(value): position for position, value in enumerate((*meta_args, *meta_kwargs.values()))}
    if any(argument.name == "device" and argument.kwarg_only for argument in func._schema.arguments):
        meta_kwargs["device"] = torch.device("meta")

    def describe(result: Any) -> Any:
        if isinstance(result, tuple | list):
            items = [describe(item) for item in result]
            return items if isinstance(result, list) else tuple(items)
        if not isinstance(result, Tensor):
            return result
        if id(result) in positions:
            return _Argument(positions[id(result)])
        return Layout(result.dtype, tuple(result.shape), result.stride())

    return describe(func(*meta_args, **meta_kwargs))


class _Operator(NamedTuple):
    """What an operator's schema and tags say."""

    name: str
    is_view: bool
    is_random: bool
    is_source: bool
    """Whether its result is a placeholder whatever its arguments are."""
    is_filled: bool
    reads_values: bool
    """Whether it may hand values to Python, or make a shape of them."""
    written: tuple[tuple[int, str], ...]
    """The position and the name of each argument that it writes to."""


@functools.cache
def _inspect(func: Any) -> _Operator:
    arguments = enumerate(func._schema.arguments)
    written = tuple((position, arg.name) for position, arg in arguments if arg.alias_info and arg.alias_info.is_write)
    name = func._schema.name.removeprefix("aten::")
    is_random = torch.Tag.nondeterministic_seeded in func.tags
    return _Operator(
        name=str(func),
        is_view=func.is_view or torch.Tag.inplace_view in func.tags or func.namespace == "profiler",
        is_random=is_random,
        is_source=is_random or name in UNINITIALIZED,
        is_filled=name in FILLED,
        reads_values=torch.Tag.data_dependent_output in func.tags or torch.Tag.dynamic_output_shape in func.tags,
        written=RUNNING_STATISTICS if name == "native_batch_norm" else written,
    )


class Dataflow(TorchDispatchMode):
    """One run of some code on placeholders. Mutable.

    A digest belongs to a storage, so a write through one view changes all of them.

    :param assertions: the user's lines at which a placeholder is true, since they raise otherwise.
    """

    def __init__(self, placeholders: Placeholders, assertions: Collection[str]) -> None:
        super().__init__()  # type: ignore[no-untyped-call]
        self.operations: dict[str, Operation] = {}
        """By the digest of a result, the operation that gave it, in the order in which they ran."""
        self.results: list[weakref.ref[Tensor]] = []
        """Every tensor that should have got values, and has not."""
        self.has_branched = False
        """Whether Python has asked for the truth of a placeholder, and was told False."""
        self.last_branching_code: CodeType | None = None
        """The function that has asked last."""
        self.users_branches: set[str] = set()
        """The user's lines that have asked, as ``file:line``."""
        self.has_drawn_scalar = False
        self.has_run_users_code = False
        self.has_users_saving_hooks = False
        """Whether the user's ``saved_tensors_hooks`` have got what an operator keeps for the backward pass."""
        self._placeholders = placeholders
        self._assertions = assertions
        self._digests: dict[torch.UntypedStorage, str] = {}
        self._draws = Counter[str]()

    @classmethod
    def _should_skip_dynamo(cls) -> bool:
        return False  # nothing is compiled meanwhile, and PyTorch's wrapper would slow down every operator

    def name(self, placeholder: Tensor, name: str) -> None:
        """Declare an input."""
        self._digests[placeholder.untyped_storage()] = name

    def note_result(self, tensor: Tensor) -> None:
        """Add a tensor to ``results``."""
        self.results.append(weakref.ref(tensor))

    def find_digest(self, tensor: Tensor) -> str | None:
        """Return the digest of a placeholder's storage; None for a constant."""
        return self._digests.get(tensor.untyped_storage()) if tensor.layout == torch.strided else None

    def describe(self, tensor: Tensor) -> tuple[Any, ...]:
        """Return what identifies the value of a tensor."""
        with torch._C._DisableTorchDispatch():
            digest = self.find_digest(tensor)
            return (_digest_constant(tensor),) if digest is None else (digest, *_describe_view(tensor))

    def list_live(self, digests: Iterable[str]) -> list[Operation]:
        """Return the operations that some results depend on, in order."""
        needed = set(digests)
        live = []
        for digest, operation in reversed(self.operations.items()):
            if digest in needed:
                needed.update(operation.inputs)
                live.append(operation)
        return live[::-1]

    def __torch_dispatch__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        kwargs = kwargs or {}
        operator = _inspect(func)
        with torch._C.DisableTorchFunction():
            if operator.is_view:
                result = func(*args, **kwargs)
                for view in _list_tensors(result):
                    if self.find_digest(view) is not None:
                        self.note_result(view)
                return result
            return self._call(operator, func, args, kwargs)

    def _call(self, operator: _Operator, func: Any, args: Any, kwargs: dict[str, Any]) -> Any:
        tensors: list[Tensor] = []
        options = _without_tensors((args, *kwargs.items()), tensors.append)
        digests = [self.find_digest(tensor) for tensor in tensors]
        if operator.is_filled or not (operator.is_source or any(digests)):
            return func(*args, **kwargs)
        if func is torch.ops.aten._local_scalar_dense.default:
            return self._read_scalar(args[0])

        layouts = repr((operator.name, options, [_describe_view(tensor) for tensor in tensors]))
        if operator.reads_values and _needs_values(func, args):
            result = func(*args, **kwargs)
        else:
            result = self._placeholders.call(layouts, func, args, kwargs)

        constants = [_digest_constant(tensor) for tensor, known in zip(tensors, digests, strict=True) if not known]
        digest = hex_digest(f"{layouts} {digests} {constants}".encode())
        if operator.is_random:  # two equal calls draw different numbers
            self._draws[digest] += 1
            digest += f"/{self._draws[digest]}"
            self.has_drawn_scalar |= isinstance(result, Tensor) and result.numel() == 1
        self.has_users_saving_hooks = self.has_users_saving_hooks or _has_users_saving_hooks()
        signature = (operator.name, repr(options), *constants)
        operation = Operation(tuple(filter(None, digests)), signature, *self._find_caller())
        written = [args[index] if index < len(args) else kwargs.get(name) for index, name in operator.written]
        for position, tensor in enumerate(_list_tensors((result, written) if written else result)):
            self._digests[tensor.untyped_storage()] = f"{digest}.{position}"
            self.operations.setdefault(f"{digest}.{position}", operation)
            self.note_result(tensor)
        return result

    def _find_caller(self) -> tuple[CodeType | None, int]:
        """Return the innermost line that is neither PyTorch's nor Solvent's. Note any of the user's code."""
        # This runs for every operator, on a stack of a hundred frames. `list_frames` would take a fifth of the step.
        caller: tuple[CodeType | None, int] = (None, 0)
        frame: FrameType | None = sys._getframe(1)
        while frame is not None and frame.f_code.co_qualname != ENTRY:
            module = _classify_module(frame.f_globals.get("__name__"))
            if not module.is_skipped and caller[0] is None:
                caller = frame.f_code, frame.f_lineno
            if module.is_users:
                self.has_run_users_code = True
                break
            frame = frame.f_back
        return caller

    def _read_scalar(self, placeholder: Tensor) -> bool | int | float:
        if placeholder.dtype == torch.bool:
            caller = next(frame for frame in list_frames() if not get_module(frame).startswith("torch."))
            line = f"{caller.f_code.co_filename}:{caller.f_lineno}"
            if line in self._assertions:
                return True
            self.has_branched = True
            self.last_branching_code = caller.f_code
            if is_users(get_module(caller)):
                self.users_branches.add(line)
            return False
        return UNREAD_NAN if placeholder.is_floating_point() else 0


class _ModuleKind(NamedTuple):
    """Whose code a module has."""

    is_skipped: bool
    """Whether it is PyTorch's or Solvent's, whose lines are not named as an operator's caller."""
    is_users: bool


@functools.cache
def _classify_module(name: str | None) -> _ModuleKind:
    return _ModuleKind(str(name).startswith(("torch.", "solvent.")), is_users(str(name)))


def _has_users_saving_hooks() -> bool:
    hooks = torch._C._autograd._top_saved_tensors_default_hooks(True)
    return hooks is not None and any(is_users(getattr(hook, "__module__", None) or "") for hook in hooks)


def _needs_values(func: Any, args: Any) -> bool:
    """Indexing is tagged as dependent on values, but only a mask makes it so."""
    if func is torch.ops.aten.index.Tensor:
        return any(index.dtype in (torch.bool, torch.uint8) for index in _list_tensors(args[1]))
    return True


def _without_tensors(value: Any, collect: Callable[[Tensor], None]) -> Any:
    """Return arguments in a form that their ``repr`` describes, and hand the tensors among them to ``collect``."""
    if isinstance(value, Tensor):
        collect(value)
        return ...
    if isinstance(value, tuple | list):
        return [_without_tensors(item, collect) for item in value]
    return type(value) if isinstance(value, torch.Generator | torch.device) else value


def _list_tensors(value: Any) -> Sequence[Tensor]:
    if isinstance(value, Tensor):
        return (value,)
    return [leaf for leaf in tree_leaves(value) if isinstance(leaf, Tensor)]


def _describe_view(tensor: Tensor) -> tuple[Any, ...]:
    if tensor.layout != torch.strided:
        return tensor.dtype, tuple(tensor.shape)
    is_tracked = tensor.requires_grad and torch.is_grad_enabled()
    return tensor.dtype, tuple(tensor.shape), tensor.stride(), tensor.storage_offset(), is_tracked, tensor.is_conj()


def _digest_constant(tensor: Tensor) -> str:
    return hex_digest(bytes_of(tensor.detach().to_dense().resolve_conj().clone(memory_format=torch.contiguous_format)))

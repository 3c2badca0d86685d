"""The tracer: traces a PyTorch function, and lowers its graph to the nodes of a program.

The function runs on fake tensors, so nothing is computed. The rules in ``solvent.ml.capture.lowering`` translate each
operator. One without a rule is rejected with the user's line that called it.
"""

from __future__ import annotations

import copy
import logging
import operator
import re
import warnings
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from dataclasses import dataclass
from functools import partial
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn
from torch._functorch._aot_autograd.functional_utils import from_fun, has_data_mutation, to_fun
from torch._subclasses.fake_tensor import FakeTensor
from torch.func import functionalize
from torch.fx import traceback as fx_traceback
from torch.fx._lazy_graph_module import _use_lazy_graph_module
from torch.fx.experimental.proxy_tensor import make_fx

from solvent.ml.capture.data_dependent.branches import without_branches
from solvent.ml.capture.data_dependent.coin_flips import DrawDetector, flipping_coins
from solvent.ml.capture.data_dependent.conditions import AssumeNonEmptyMasks
from solvent.ml.capture.data_dependent.experts import asking_every_expert
from solvent.ml.capture.data_dependent.idle_branches import DATA_DEPENDENT_ERRORS, trace_idle_branches
from solvent.ml.capture.data_dependent.masks import Selecting
from solvent.ml.capture.data_dependent.packed_sequences import packing
from solvent.ml.capture.decompose.composites import by_definition
from solvent.ml.capture.decompose.decompositions import find_decompositions
from solvent.ml.capture.graph.builder import Builder, Ref, Refused, UnsupportedOperator, WrittenParameter
from solvent.ml.capture.host.garbage import pausing_collection
from solvent.ml.capture.host.python_state import PythonState
from solvent.ml.capture.host.source_lines import (
    explain_error,
    explain_matching,
    keeping_whole_stacks,
    locate,
    locate_error,
)
from solvent.ml.capture.init.initializers import list_numbers
from solvent.ml.capture.lowering import RULES, Application, spread
from solvent.ml.capture.lowering.complex_numbers import is_complex, lower_complex
from solvent.ml.capture.lowering.views import OF_DTYPE
from solvent.ml.capture.trace.functionalizing import functionalizing
from solvent.ml.capture.trace.program_size import LongLoops, stopping_at_long_loops, validate_loops
from solvent.ml.capture.trace.repeated_calls import reusing_equal_calls
from solvent.ml.capture.trace.reported_tensors import find_reported
from solvent.ml.capture.trace.rewinding import refusing_rewinds
from solvent.ml.capture.user_step.objective import ObjectiveError
from solvent.ml.patching import assigning
from solvent.ml.progress import stage
from solvent.runtime.vm.operators_layout import DTYPE_CODES
from solvent.runtime.vm.program import Input, Program

TORCH_DTYPES = {"f32": torch.float32, "i32": torch.int32, "u8": torch.uint8}
DTYPE_NAMES = {dtype: name for name, dtype in TORCH_DTYPES.items()}
STATE_DTYPES = {**DTYPE_NAMES, torch.int64: "i32", torch.bool: "i32"}
"""How buffers are kept: counters and masks as i32."""
MAX_CONSTANT = 4096
"""The most elements of a tensor outside the model, such as a noise schedule. Each is a node of the program."""


@pausing_collection()  # until the graph is dropped, so that the collector visits its nodes only once
def lower_function(  # noqa: PLR0913 - the function, its inputs, and whose it is
    model: nn.Module,
    builder: Builder,
    function: Callable[..., list[Tensor]],
    tensors: Mapping[str, Tensor],
    trained: Sequence[str],
    batch: Sequence[Input],
    numbers: Mapping[str, Ref],
    objects: Sequence[Any] = (),
) -> list[Ref]:
    """Trace function(state dict, *batch), lower its graph, and return one `Ref` per result.

    If the fast trace fails or rejects something, the thorough trace runs, which records the user's lines.

    :param objects: the user's objects that the function runs besides the model, such as the loss.
    :raises ProgramTooLarge: if its recurrent layers or its CTC loss cannot fit into a program.
    """
    lowering = Lowering(model, function, tensors, trained, batch, numbers, objects)
    variables = PythonState([model, *objects]).read()
    with suppress(LongLoops):
        return lowering.run(builder, stopping_at_long_loops)
    for place, before in variables.items():  # a layer may have cached a tensor of the abandoned trace
        place.restore(before)
    lowering.validate_loops(builder)
    return lowering.run(builder)


@dataclass(frozen=True)
class Lowering:
    """A function to lower, with the arguments of `lower_function`."""

    model: nn.Module
    function: Callable[..., list[Tensor]]
    tensors: Mapping[str, Tensor]
    trained: Sequence[str]
    batch: Sequence[Input]
    numbers: Mapping[str, Ref]
    objects: Sequence[Any] = ()

    def run(self, builder: Builder, around: Callable[[], AbstractContextManager[Any]] = nullcontext) -> list[Ref]:
        """Lower it into ``builder``. The fast trace and the thorough one each run in a context from ``around``."""
        names = [*(f"model.{name}" for name in sorted(self.tensors)), *(source.name for source in self.batch)]
        arguments = [self.numbers[name] for name in names]
        traced = (self.model, self.function, self.tensors, self.trained, self.batch)
        before = {name: copy.copy(value) for name, value in vars(builder).items()}  # their items are immutable
        try:
            with around():
                return Walk(self.model, builder, _trace_quickly(*traced)).run(arguments)
        except UnsupportedOperator:
            vars(builder).update(before)
        with around():
            return Walk(self.model, builder, trace_function(*traced, self.objects)).run(arguments)

    def validate_loops(self, builder: Builder) -> None:
        """Raise `ProgramTooLarge` if its loops cannot fit into a program. The builder is not changed."""

        def build_program() -> Program:
            trial = copy.deepcopy(builder)
            with PythonState([self.model, *self.objects]).restoring():
                results = self.run(trial)
            values = {str(number): result.value for number, result in enumerate(results)}
            return trial.program({}, values)

        with stage("measuring the program"), suppress(UnsupportedOperator):  # the whole trace reports that
            validate_loops(build_program)


def trace_function(
    model: nn.Module,
    function: Callable[..., list[Tensor]],
    tensors: Mapping[str, Tensor],
    trained: Sequence[str],
    batch: Sequence[Input],
    objects: Sequence[Any] = (),
) -> torch.fx.GraphModule:
    """Trace function(state dict, *batch) to a graph without in-place writes.

    Its inputs are the tensors, sorted by name, and then the batch.
    """
    names, _, examples = _arguments(tensors, trained, batch)
    graph = _trace_branches(model, _flatten(function, tensors), examples, objects)
    _refuse_writes(model, graph, dict(zip(graph.graph.find_nodes(op="placeholder"), names, strict=False)), trained)
    if any(_mutates(node) for node in graph.graph.nodes):
        again = torch.fx.Interpreter(graph)
        with fx_traceback.preserve_node_meta(), torch.no_grad():  # the graph has the gradients already
            graph = _trace(model, functionalize(again.run, remove="mutations"), examples)
    return graph


def _trace_branches(
    model: nn.Module, function: Callable[..., Any], examples: list[Tensor], objects: Sequence[Any]
) -> torch.fx.GraphModule:
    """Trace with the branches that a program can do without: on masks, on random numbers, and those that only log."""
    draws = DrawDetector()
    try:
        return _trace_conditions(model, examples, partial(draws.run, function))
    except UnsupportedOperator as error:
        if not isinstance(error.__cause__, DATA_DEPENDENT_ERRORS):
            raise
        refusal = error
    graph = trace_idle_branches(partial(_trace_conditions, model, examples, flips=True), function, [model, *objects])
    if graph is None:
        why = DEPENDS_ON_DRAWS if draws.has_drawn_scalar else DEPENDS_ON_DATA
        raise UnsupportedOperator(refusal.operator, refusal.source, why) from refusal.__cause__
    return graph


def _trace_conditions(
    model: nn.Module, examples: list[Tensor], function: Callable[..., Any], flips: bool = False
) -> torch.fx.GraphModule:
    """Trace with masks assumed non-empty, except where that branch raises an error."""
    denied: list[int] = []
    while True:
        with Selecting() as selecting, packing(selecting), AssumeNonEmptyMasks(selecting, denied) as assuming:
            try:
                with flipping_coins() if flips else nullcontext():
                    return _trace(model, function, examples)
            except UnsupportedOperator as error:
                if isinstance(error.__cause__, DATA_DEPENDENT_ERRORS) and not flips:  # perhaps a random branch
                    flips = True
                elif assuming.asked in (0, *denied) or isinstance(error.__cause__, (Refused, *DATA_DEPENDENT_ERRORS)):
                    raise
                else:
                    denied.append(assuming.asked)


def _trace_quickly(
    model: nn.Module,
    function: Callable[..., list[Tensor]],
    tensors: Mapping[str, Tensor],
    trained: Sequence[str],
    batch: Sequence[Input],
) -> torch.fx.GraphModule:
    """Trace as `trace_function` does, but in one pass instead of two and without the user's lines.

    Raises `UnsupportedOperator` for cases that only `trace_function` can decide.
    """
    _, flags, examples = _arguments(tensors, trained, batch)
    flat = _flatten(function, tensors)
    written = False

    def functional(*arguments: Tensor) -> list[Any]:
        nonlocal written
        # PyTorch's C++ functionalization is faster, but gives other programs, and certificates depend on their bytes.
        with reusing_equal_calls(), functionalizing():
            wrapped = [to_fun(argument) for argument in arguments]
            results = flat(*wrapped)
            written = any(has_data_mutation(tensor) for tensor, flag in zip(wrapped, flags, strict=False) if flag)
            return [from_fun(tensor) for tensor in results]

    graph = _trace(model, functional, examples, is_quick=True)
    if written:
        raise UnsupportedOperator("the training step", "an unknown line", "it modifies a parameter in place")
    return graph


def _arguments(
    tensors: Mapping[str, Tensor], trained: Sequence[str], batch: Sequence[Input]
) -> tuple[list[str], list[bool], list[Tensor]]:
    """Return the tensors' names in order, which are trained, and examples of a traced function's arguments."""
    names = sorted(tensors)
    flags = [name in trained for name in names]
    sizes = (tensor.numel() * TORCH_DTYPES[STATE_DTYPES[tensor.dtype]].itemsize for tensor in tensors.values())
    room = np.empty(max(sizes, default=0), np.uint8)
    examples = [_example(tensors[name], room).requires_grad_(flag) for name, flag in zip(names, flags, strict=True)]
    return names, flags, examples + [torch.zeros(spec.shape, dtype=TORCH_DTYPES[spec.dtype]) for spec in batch]


def _flatten(function: Callable[..., list[Tensor]], tensors: Mapping[str, Tensor]) -> Callable[..., list[Tensor]]:
    """Return the function with its state as single arguments."""
    names = sorted(tensors)

    def flat(*arguments: Tensor) -> list[Tensor]:
        state = {name: tensor.to(tensors[name].dtype) for name, tensor in zip(names, arguments, strict=False)}
        return function(state, *arguments[len(names) :])

    return flat


def _example(tensor: Tensor, room: np.ndarray) -> Tensor:
    """Return a tensor of the type that the state holds.

    The trace reads no values. So each example has a storage of its own, but all are in the same ``room``: even memory
    that is never written counts against a process's limit.
    """
    dtype = TORCH_DTYPES[STATE_DTYPES[tensor.dtype]]
    if tensor.layout != torch.strided:
        return tensor.detach().to(dtype, copy=True)
    dense = torch.empty_like(torch.empty_strided(tensor.shape, tensor.stride(), device="meta"))
    storage = torch.from_numpy(room[: tensor.numel() * dtype.itemsize]).untyped_storage()
    return torch.empty(0, dtype=dtype, device="cpu").set_(storage, 0, dense.shape, dense.stride())


def _trace(
    model: nn.Module, function: Callable[..., Any], examples: list[Tensor], is_quick: bool = False
) -> torch.fx.GraphModule:
    decompositions = find_decompositions(*RULES, *WHY)
    if is_quick:  # gradients are traced above it, and a third of a recurrent layer's operations are one of these
        unchanged = torch.ops.aten.detach.default, torch.ops.aten.alias.default
        decompositions = decompositions | dict.fromkeys(unchanged, lambda tensor: tensor)
    # mkldnn has recurrent layers of its own; without it they are traced step by step.
    with (
        _quiet(),
        pausing_collection(),
        _use_lazy_graph_module(True),  # only the graph is read, so its Python code need not be generated
        keeping_whole_stacks(),
        asking_every_expert(),
        without_branches(),
        by_definition(),
        refusing_rewinds(model),
        assigning(FakeTensor, tolist=_list_items),
        torch.backends.mkldnn.flags(enabled=False),
    ):
        try:
            tracer = make_fx(
                function,
                decompositions,
                "fake",
                record_stack_traces=not is_quick,
                _allow_non_fake_inputs=True,
            )
            return tracer(*examples)
        except ObjectiveError:
            raise
        except Exception as error:  # whatever the user's code raises
            source = locate_error(error, model)
            if matching := explain_matching(error):
                raise UnsupportedOperator("the training step", source, matching) from None
            if isinstance(error, Refused):
                raise UnsupportedOperator("an operation", source, str(error)) from error
            if OF_ANOTHER_TRACE.search(str(error)):
                raise UnsupportedOperator(EARLIER, source, KEPT) from error
            if isinstance(error, DATA_DEPENDENT_ERRORS):
                raise UnsupportedOperator("a branch or shape", source, DEPENDS_ON_DATA) from error
            raise UnsupportedOperator("the training step", source, explain_error(error)) from error


def _list_items(tensor: Tensor) -> Any:
    """Return ``tensor.tolist()`` by calls of ``item``, which the capture's modes answer. PyTorch 2.16 bypasses them."""
    return [_list_items(row) for row in tensor] if tensor.dim() else tensor.item()


@contextmanager
def _quiet() -> Iterator[None]:
    """Stop PyTorch from logging what the exception already reports."""
    log = logging.getLogger("torch._subclasses.fake_tensor")
    before, log.disabled = log.disabled, True
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            yield
    finally:
        log.disabled = before


OF_ANOTHER_TRACE = re.compile(r"^.*FunctionalTensor(?!\))")
"""The errors about a tensor of an earlier trace. One about data pointers only lists this class among others."""
DEPENDS_ON_DATA = (
    "it depends on the data, but a training step must be a static graph; use torch.where or x[mask]. A branch may "
    "print or raise, if it changes no result and no variable"
)
DEPENDS_ON_DRAWS = (
    "it depends on the data or on random numbers, but a training step must be a static graph; use torch.where or "
    "x[mask], and set options that skip layers at random, such as layerdrop, to 0. A random flip is "
    "torch.where(torch.rand(len(x), 1, 1, 1) < 0.5, x.flip(-1), x)"
)
INTO_THE_MODEL = (
    "make the loss or teacher that holds it a submodule of the model, or return it from build() and use a step() "
    "function"
)
OUTSIDE = (
    f"it was created outside the model, where only float32, integer and bool tensors of up to {MAX_CONSTANT:,} values "
    f"are supported; use register_buffer, or {INTO_THE_MODEL}"
)
EARLIER = "a tensor from an earlier call"
KEPT = "a layer caches it in an attribute, but only buffers persist between steps; use register_buffer"
DECOMPOSES = (
    "Cholesky is the only supported matrix decomposition: decompose a constant matrix in build(), or use solve() for "
    "a pseudo-inverse and spectral_norm for the largest singular value"
)
DENSE = "sparse tensors are not supported; call to_dense() in build(), or use index_add over the edges"
WHY = {
    **dict.fromkeys(
        (
            "aten._local_scalar_dense.default",
            "aten.nonzero.default",
            "aten.masked_select.default",
            "aten._unique2.default",
            "aten.repeat_interleave.Tensor",
        ),
        (DEPENDS_ON_DATA,),
    ),
    **dict.fromkeys(
        (
            "aten._linalg_svd.default",
            "aten._linalg_eigh.default",
            "aten.linalg_eig.default",
            "aten.linalg_qr.default",
            "aten.geqrf.default",
            "aten.linalg_lstsq.default",
        ),
        (DECOMPOSES,),
    ),
    "aten._sparse_addmm.default": (DENSE,),
}
"""Explanations for operators that a program cannot support."""
SAYS_WHY = ("aten.index.Tensor", "aten.index_put.default")
"""Operators whose rules give a better error for a data-dependent shape."""
SILENT_WRITES = {"aten.native_batch_norm.default": ((3, 3), (4, 4))}
"""Operators that write to arguments though their schema does not say so: (argument, position of its new value)."""


def _mutates(node: torch.fx.Node) -> bool:
    return isinstance(node.target, torch._ops.OpOverload) and node.target._schema.is_mutable


def _refuse_writes(
    model: nn.Module, graph: torch.fx.GraphModule, inputs: Mapping[torch.fx.Node, str], trained: Sequence[str]
) -> None:
    """Raise `UnsupportedOperator` where the step writes into a parameter that the optimizer updates."""
    owner = dict(inputs)
    for node in graph.graph.nodes:
        if not isinstance(node.target, torch._ops.OpOverload):
            continue
        for place, argument in enumerate(node.target._schema.arguments):
            operand = node.args[place] if place < len(node.args) else None
            if argument.alias_info is None or not isinstance(operand, torch.fx.Node) or operand not in owner:
                continue
            if argument.alias_info.is_write and owner[operand] in trained:
                parameter = owner[operand]
                why = f"it modifies the parameter {parameter} in place, which only the optimizer may do; use a buffer"
                raise WrittenParameter(str(node.target), locate(node.stack_trace or "", model), why)
            owner[node] = owner[operand]


def _memory(node: torch.fx.Node) -> tuple[bool, bool]:
    """Return whether the first argument is contiguous in PyTorch's memory, and whether its offset is 0."""
    argument = node.args[0] if node.args else None
    source = argument.meta.get("val") if isinstance(argument, torch.fx.Node) else None
    return (source.is_contiguous(), source.storage_offset() == 0) if isinstance(source, Tensor) else (False, False)


class Walk:
    """Mutable: one pass over a traced graph that lowers node after node."""

    def __init__(self, model: nn.Module, builder: Builder, graph: torch.fx.GraphModule) -> None:
        self.model = model
        self.builder = builder
        self.graph = graph
        self.results: dict[torch.fx.Node, Any] = {}

    def run(self, arguments: Sequence[Ref]) -> list[Ref]:
        remaining = iter(arguments)
        # The capture's modes are for the user's code. They would be asked for every shape and dtype that is read here.
        with stage("lowering", len(self.graph.graph.nodes), "operators") as advance, torch._C.DisableTorchFunction():
            for done, node in enumerate(self.graph.graph.nodes, 1):
                advance(done)
                if node.op == "placeholder":
                    self.results[node] = next(remaining)
                elif node.op == "output":
                    if self.builder.has_reports:
                        self._lower_reports()
                    return list(self._resolve(node.args[0]))
                elif node.op == "get_attr":
                    self.results[node] = self.constant(node)
                elif node.users:
                    self.results[node] = self.lower(node)
        raise AssertionError("a traced graph ends in an output")

    def _lower_reports(self) -> None:
        """Give the builder all the tensors that the step has marked, or none if one cannot be lowered."""
        builder = self.builder
        reports = {}
        with builder.aside(), suppress(UnsupportedOperator, Refused):
            for name, node in find_reported(self.graph.graph).items():
                ref = self.results[node] if node in self.results else self.lower(node)
                if builder.dtype(ref) != "f32":
                    ref = builder.emit("cast", [ref], [DTYPE_CODES.index("f32")])
                reports[name] = builder.materialise(ref).value
            builder.reports |= reports

    def _resolve(self, argument: Any) -> Any:
        return torch.fx.map_arg(argument, lambda node: self.results[node])

    def lower(self, node: torch.fx.Node) -> Any:
        """Lower a node to a `Ref`, or a tuple of them. Raises `UnsupportedOperator`."""
        args, kwargs = self._resolve(node.args), self._resolve(node.kwargs)
        if node.target is operator.getitem:
            return args[0][args[1]]
        name = str(node.target)
        result = node.meta.get("val")
        complex_result = isinstance(result, Tensor) and result.dtype.is_complex
        with_complex = complex_result or any(map(is_complex, args))
        if name not in RULES and not with_complex:
            raise UnsupportedOperator(name, locate(node.stack_trace or "", self.model), *WHY.get(name, ()))
        shape, dtype = (tuple(result.shape), result.dtype) if isinstance(result, Tensor) else ((), None)
        several = result if isinstance(result, tuple | list) else ()
        shapes = tuple(tuple(output.shape) for output in several if isinstance(output, Tensor))
        if name not in SAYS_WHY and any(not isinstance(size, int) for sizes in (shape, *shapes) for size in sizes):
            raise UnsupportedOperator(name, locate(node.stack_trace or "", self.model), DEPENDS_ON_DATA)
        application = Application(name, tuple(args), dict(kwargs), shape, dtype, shapes, *_memory(node))
        try:
            lowered = (lower_complex if with_complex else RULES[name])(self.builder, application)
        except Refused as refusal:
            raise UnsupportedOperator(name, locate(node.stack_trace or "", self.model), str(refusal)) from None
        for argument, position in SILENT_WRITES.get(name, ()):
            written = node.args[argument]
            if isinstance(written, torch.fx.Node):
                self.results[written] = lowered[position]
        if isinstance(result, Tensor) and not complex_result:
            if result.dtype not in OF_DTYPE:
                why = f"it returns {result.dtype}; only float32, integers of up to 32 bits and bool are supported"
                raise UnsupportedOperator(name, locate(node.stack_trace or "", self.model), why)
            lowered = spread(self.builder, lowered, shape)
            actual = self.builder.dtype(lowered), self.builder.shape(lowered)
            assert actual == (OF_DTYPE[result.dtype], shape), (
                f"{name} returns shape {shape}, but its lowering rule returns {actual}"
            )
        return lowered

    def constant(self, node: torch.fx.Node) -> Ref:
        """Lower a constant tensor of the traced code. Raises `UnsupportedOperator`."""
        value = getattr(self.graph, str(node.target))
        if isinstance(value, FakeTensor):
            raise UnsupportedOperator(EARLIER, locate(node.stack_trace or "", self.model), KEPT)
        if isinstance(value, Tensor) and value.requires_grad:
            why = f"it does not belong to the model; {INTO_THE_MODEL}"
            raise UnsupportedOperator("a parameter", locate(node.stack_trace or "", self.model), why)
        if isinstance(value, torch.Generator):
            why = "random numbers come from the task's seed; remove the generator= argument"
            raise UnsupportedOperator("a generator", locate(node.stack_trace or "", self.model), why)
        if isinstance(value, Tensor) and value.dtype == torch.float32 and value.numel() == 0:
            return spread(self.builder, self.builder.constant(0.0), tuple(value.shape))
        if isinstance(value, Tensor) and value.dtype == torch.float32 and value.numel() > 0:
            first = value.reshape(-1)[0]
            if bool((value == first).all()):
                return self.builder.constant(float(first), tuple(value.shape))
        if isinstance(value, Tensor) and value.dtype in STATE_DTYPES and 0 < value.numel() <= MAX_CONSTANT:
            listed = list_numbers(self.builder, value)
            return self.builder.note_bool(listed) if value.dtype == torch.bool else listed
        what = f"a {type(value).__name__}"
        if isinstance(value, Tensor):
            what = f"a {str(value.dtype).removeprefix('torch.')} tensor of shape {list(value.shape)}"
        raise UnsupportedOperator(what, locate(node.stack_trace or "", self.model), OUTSIDE)

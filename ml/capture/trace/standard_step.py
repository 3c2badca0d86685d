"""Capture of the standard training step: from ordinary PyTorch code to the programs of a task.

`capture_task` traces one training step of an unmodified ``nn.Module`` with its loss (forward and backward, under fake
tensors, nothing is computed) and lowers it by the rules of ``solvent.ml.capture.lowering``. The optimizer's update is
written down directly, one node per parameter, with the learning rate read from the table of step scalars. The result is
three programs: initialisation, one training step, and evaluation (logits of a batch).

State names: ``model.<name>`` for parameters and buffers, ``momentum.<name>`` for the momentum of SGD and RMSprop,
``mean.<name>`` and ``square.<name>`` for running means of gradients and of their squares, ``largest.<name>`` for
AMSGrad's largest mean of squares and Adamax's largest gradient, ``sum.<name>`` for Adagrad's sum of squares,
``rows.<name>`` and ``columns.<name>`` for what Adafactor keeps of a matrix, ``accumulated.<name>`` for the sum of
an update's gradients so far, ``step.<name>`` for the number of updates of a parameter that some updates skip.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Container, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn
from torch.utils._python_dispatch import TorchDispatchMode

from solvent.formats.step_programs import pack_steps
from solvent.ml.capture.data_dependent.masks import find_use
from solvent.ml.capture.graph.builder import Builder, Ref, Shape, UnsupportedOperator
from solvent.ml.capture.init.distributions import Draw, Normal, Uniform
from solvent.ml.capture.init.initializers import UnsupportedInitialiser, choose_init
from solvent.ml.capture.init.lazy_weights import (
    as_state_array,
    find_stored,
)
from solvent.ml.capture.optim.accumulation import MicroSteps, emit_update, list_accumulators
from solvent.ml.capture.optim.initial_state import get_moment
from solvent.ml.capture.optim.optimizers import Momenta, Optimizer, Rates, read_optimizer
from solvent.ml.capture.optim.updates import Group
from solvent.ml.capture.trace.functional_call import substituting_tensors, with_tensors
from solvent.ml.capture.trace.program_size import validate_size
from solvent.ml.capture.trace.tracer import (
    STATE_DTYPES,
    TORCH_DTYPES,
    lower_function,
)
from solvent.ml.capture.user_step.modes import keeping_modes, training_mode
from solvent.ml.capture.user_step.objective import Loss, Objective, Preprocess, find_logits, find_objective, own_loss
from solvent.ml.capture.user_step.side_effects import TraceableAssignments
from solvent.ml.torch_version import warn_if_torch_is_untested
from solvent.ml.training.checkpoints.metric_log import REPORT
from solvent.ml.training.updates import ACCUMULATED, ENDS
from solvent.runtime.codec import encode
from solvent.runtime.vm.check import CheckedProgram, check_program
from solvent.runtime.vm.job import Field
from solvent.runtime.vm.plan import StepPrograms
from solvent.runtime.vm.program import Input, Program

NO_EVALUATION = -1
"""The ``evaluation_batch`` of a capture that is never scored, and so need not trace the model again."""


@dataclass(frozen=True, slots=True)
class CapturedTask:
    """What a submitter needs of a captured model. ``model_tensors`` maps state names to names of torch's state_dict."""

    train: Program
    init: Program
    evaluation: Program
    scalar_names: tuple[str, ...]
    scalars: np.ndarray
    """f32 table of shape (steps, len(scalar_names))."""
    model_tensors: dict[str, str]
    brought: dict[str, np.ndarray] = field(default_factory=dict)
    """The uploaded weights that ``init`` reads, by state name. Some share memory with the model, and a lazy
    weight in half precision is given as its bytes (`solvent.ml.capture.trace.half_weights.build_start`)."""
    groups: tuple[Group, ...] = ()
    """The parameter groups that read the step scalars."""
    reporting: Program | None = None
    """``train`` as it was traced, followed by the nodes of its reports (`solvent.ml.capture.passes.reports`)."""
    conditional: frozenset[str] = frozenset()
    """The parameters that a step of ``train`` may or may not update."""
    others: tuple[Program, ...] = ()
    """The programs for further shapes of a batch, with the interface of ``train`` (`passes.joining`)."""
    order: bytes = b"\0"
    """Which of the `programs` each step runs, as in a `StepPlan`."""

    @property
    def programs(self) -> tuple[Program, ...]:
        """All step programs."""
        return self.train, *self.others

    def rewritten(self, rewrite: Callable[[Program], Program]) -> CapturedTask:
        """Return the task with a function applied to each step program."""
        return replace(self, train=rewrite(self.train), others=tuple(map(rewrite, self.others)))

    def check_steps(self) -> StepPrograms:
        """Return the checked step programs. Unlike those of a plan, two may be equal."""
        return StepPrograms(tuple(map(check_program, self.programs)), self.order)

    def encode_steps(self) -> bytes:
        """Return the step programs as a bundle stores them."""
        return pack_steps([encode(program) for program in self.programs], self.order)

    def running_only(self, updates: Sequence[int]) -> CapturedTask:
        """Return the task with the step scalars of a training that makes only these updates, in this order.

        They keep their learning rates, but count as the first ones in bias corrections, as they would in PyTorch.
        """
        scalars = self.scalars.copy()
        update_of_step = np.arange(len(scalars))
        if ENDS in self.scalar_names:
            ends = scalars[:, self.scalar_names.index(ENDS)] != 0
            update_of_step = np.cumsum(ends) - ends
        steps_of = [np.flatnonzero(update_of_step == update) for update in updates]
        for group in {id(group): group for group in self.groups}.values():
            assert group.compute_scalars is not None
            for column, numbers in group.compute_scalars(updates).items():
                for steps, number in zip(steps_of, numbers, strict=True):
                    scalars[steps, self.scalar_names.index(group.columns[column])] = number
        return replace(self, scalars=scalars)

    def check(self) -> tuple[CheckedProgram, CheckedProgram, CheckedProgram]:
        """(train, init, evaluation) as the chain sees them."""
        validate_size(self.train, self.init)
        return check_program(self.train), check_program(self.init), check_program(self.evaluation)


def capture_task(  # noqa: PLR0913 - the parts of a training step
    model: nn.Module,
    loss: Loss | Objective | None,
    optimizer: torch.optim.Optimizer,
    fields: Sequence[Field],
    *,
    batch_size: int,
    steps: int,
    learning_rates: Rates | None = None,
    preprocess: Preprocess | None = None,
    initial: Mapping[str, tuple[float, float] | Draw] | None = None,
    evaluation_batch: int | None = None,
    clip_norm: float | None = None,
    types: Mapping[str, torch.dtype] | None = None,
    momenta: Momenta | None = None,
    micro_steps: MicroSteps | None = None,
    has_reports: bool = False,
    reinitialize: bool = True,
    skippable: Collection[str] = (),
) -> CapturedTask:
    """Capture the training of ``model`` on batches of ``fields``.

    Of two fields, the first is the input and the second the target. `find_objective` assigns more.

    :param loss: None if the model returns its own.
    :param learning_rates: a rate per step, or per step and parameter group; by default the optimizer's.
    :param preprocess: turns a batch of the input field into the model's input; by default u8 becomes f32 times 1/255.
    :param initial: by parameter name, uniform bounds (low, high) or a `Normal`, instead of the module's default.
    :param clip_norm: the limit of the global gradient norm.
    :param types: the fields that the model takes in another dtype than the program's, such as int64 or bool.
    :param momenta: rows of scheduled momenta or beta1.
    :param micro_steps: the steps of the program, if the ``steps`` updates weigh or accumulate batches.
    :param has_reports: whether to also build `CapturedTask.reporting`.
    :param reinitialize: whether the init program draws the fresh weights, or keeps their values.
    :param skippable: parameters that count as conditional in any case, since the step of another shape may skip them.
    :raises UnsupportedOperator: with the operator and the line that calls it.
    :raises UnsupportedOptimizer: if the optimizer or one of its options is not supported.
    :raises UnsupportedInitialiser: if an initial tensor cannot be represented.
    :raises ObjectiveError: if model, loss and fields do not match.
    """
    warn_if_torch_is_untested()

    def read_settings(conditional: Container[str]) -> Optimizer:
        settings = read_optimizer(optimizer, model, clip_norm, steps, learning_rates, momenta, conditional)
        return settings if micro_steps is None else replace(settings, columns=micro_steps.spread(settings.columns))

    settings = read_settings(skippable)
    objective = find_objective(model, loss, [field.name for field in fields], preprocess, types)
    tensors = {**dict(model.named_parameters()), **dict(model.named_buffers())}
    build_step = partial(_train_program, model, objective, fields, batch_size, tensors, has_reports, skippable)
    train, reporting, conditional = build_step(settings)
    # Only the trace shows which parameters need counters, and those are inputs of the program that it builds.
    if conditional and (counting := read_settings(conditional)).buffers() != settings.buffers():
        settings = counting
        train, reporting, _ = build_step(settings)
    sums = {
        spec.name: spec.shape for spec in train.inputs if spec.kind == "state" and spec.name.startswith(ACCUMULATED)
    }
    init, brought = init_program(model, settings, tensors, as_draws(initial), sums, train, reinitialize)
    evaluation = no_evaluation()
    if evaluation_batch != NO_EVALUATION and not computes_on_switch(model):
        evaluation = _evaluation_program(model, objective, fields, evaluation_batch or batch_size, tensors)
    return CapturedTask(
        train=train,
        init=init,
        evaluation=evaluation,
        scalar_names=tuple(settings.columns),
        scalars=settings.table(),
        model_tensors={f"model.{name}": name for name in sorted(tensors)},
        brought=brought,
        groups=tuple(settings.groups.values()),
        reporting=reporting,
        conditional=frozenset(conditional),
    )


def as_draws(initial: Mapping[str, tuple[float, float] | Draw] | None) -> dict[str, Draw]:
    """Convert ``initial`` to distributions. A pair of bounds means a uniform one."""
    distributions = (initial or {}).items()
    return {name: draw if isinstance(draw, Uniform | Normal) else Uniform(*draw) for name, draw in distributions}


# -- Programs ---------------------------------------------------------------------------------------------------------


KEY = Input(kind="key", name="key", dtype="u32", shape=(2,))


def state_inputs(tensors: Mapping[str, Tensor], kept: Mapping[str, Shape]) -> list[Input]:
    """Inputs for the model's tensors and for the optimizer's, of which state names and shapes are given, sorted."""
    entries = [_state_input(f"model.{name}", tensor) for name, tensor in tensors.items()]
    entries += [Input(kind="state", name=name, dtype="f32", shape=shape) for name, shape in kept.items()]
    return sorted(entries, key=lambda entry: entry.name)


def _state_input(name: str, tensor: Tensor) -> Input:
    if tensor.dtype not in STATE_DTYPES:
        raise UnsupportedInitialiser(
            f"{name} is {tensor.dtype}, but parameters and buffers must be float32, integer or bool: return "
            "model.float() from build()"
        )
    return Input(kind="state", name=name, dtype=STATE_DTYPES[tensor.dtype], shape=tuple(tensor.shape))


def batch_input(field: Field, batch_size: int) -> Input:
    """Return the input that holds a batch of a field."""
    return Input(kind="batch", name=field.name, dtype=field.dtype, shape=(batch_size, *field.shape))


def _train_program(  # noqa: PLR0913 - the parts of a training step
    model: nn.Module,
    objective: Objective,
    fields: Sequence[Field],
    batch_size: int,
    tensors: Mapping[str, Tensor],
    has_reports: bool,
    skippable: Collection[str],
    settings: Optimizer,
) -> tuple[Program, Program | None, set[str]]:
    """Build a step's program, and that with its reports. Also returns the parameters that a condition may skip."""
    trained = settings.trained
    parameters = dict(model.named_parameters())
    untouched: set[str] = set()
    conditional: list[str] = []
    buffers = sorted(name for name, _ in model.named_buffers())
    # A step may write into these as into buffers. A bool is converted for the trace, which would look like a write.
    frozen = sorted(name for name in parameters.keys() - trained if parameters[name].dtype != torch.bool)

    batch = [batch_input(field, batch_size) for field in fields if field.name in objective.fields]

    def step(state: dict[str, Tensor], *values: Tensor) -> list[Tensor]:
        """Return the loss, the gradients, the untrained tensors, and whether conditional parameters were used."""
        state = state | {name: state[name].clone() for name in buffers}
        for name in trained:
            for hook in (parameters[name]._backward_hooks or {}).values():
                state[name].register_hook(hook)  # type: ignore[no-untyped-call]
        # The loss gets the traced tensors too, since it may have a penalty on weights.
        with substituting_tensors(model, state), TraceableAssignments() as assignments:
            value = objective.compute(model, _named(batch, values))
        with assignments.explaining_backward():
            gradients = torch.autograd.grad(value, [state[name] for name in trained], allow_unused=True)
        gradient_of = dict(zip(trained, gradients, strict=True))
        untouched.update(name for name in trained if gradient_of[name] is None)
        zeros = {name: torch.zeros_like(state[name]) for name in untouched}
        uses = {name: use for name in trained if (use := find_use(state[name])) is not None}
        for name in trained:
            if name in skippable and (name in untouched or name not in uses):
                uses[name] = torch.full((), name not in untouched)
                untouched.discard(name)
        conditional[:] = uses
        return [
            value,
            *(zeros.get(name, gradient_of[name]) for name in trained),
            *(state[name] for name in (*buffers, *frozen)),
            *(use.int() for use in uses.values()),
        ]

    scalars = [Input(kind="scalar", name=name, dtype="f32", shape=()) for name in settings.columns]
    sums = list_accumulators(settings) if ENDS in settings.columns else {}
    builder = Builder([*state_inputs(tensors, settings.buffers() | sums), *batch, *scalars, KEY], has_reports)
    places = list(enumerate(builder.inputs))  # a field may be called as a step scalar is, or the key
    numbers = {source.name: Ref(value) for value, source in places if source.kind in ("state", "batch")}
    kept = {source.name: Ref(value) for value, source in places if source.kind in ("state", "scalar")}
    users_objects = objective.loss, objective.prepare
    with training_mode(model):
        loss_ref, *results = lower_function(model, builder, step, tensors, trained, batch, numbers, users_objects)
    if builder.shape(loss_ref) != ():
        raise UnsupportedOperator(
            "loss",
            "the loss function",
            f"expected a scalar loss, got shape {builder.shape(loss_ref)}; reduce it with .mean() or .sum()",
        )
    state = {f"model.{name}": numbers[f"model.{name}"].value for name in tensors}
    results, others = results[: len(trained)], results[len(trained) :]
    for name, ref in zip(buffers, others, strict=False):
        state[f"model.{name}"] = builder.materialise(ref).value
    for name, ref in zip(frozen, others[len(buffers) :], strict=False):
        state[f"model.{name}"] = builder.materialise(ref).value
    gradients = dict(zip(trained, results, strict=True))
    uses = dict(zip(conditional, others[len(buffers) + len(frozen) :], strict=True))
    loss_ref, updated = emit_update(builder, settings, kept, loss_ref, gradients, untouched, uses)
    program, renumbered = builder.build_numbered(state | updated, {"loss": builder.materialise(loss_ref).value}, sums)
    reporting = builder.extend_with_reports(program, renumbered, REPORT) if builder.reports else None
    return program, reporting, set(conditional) - untouched


def _named(batch: Sequence[Input], values: Sequence[Tensor]) -> dict[str, Tensor]:
    return {source.name: value for source, value in zip(batch, values, strict=True)}


def no_evaluation() -> Program:
    """Build the evaluation program of a model that predicts nothing."""
    builder = Builder([])
    return builder.program({}, {"outputs": builder.constant(0.0).value})


def computes_on_switch(model: nn.Module) -> bool:
    """Return whether ``eval()`` itself computes with tensors, as when a layer merges its LoRA.

    An evaluation program would lack that computation, and so give a false accuracy. The values do not show it, since an
    adapter starts at zero.
    """
    counter = _OperationCounter()  # type: ignore[no-untyped-call]
    with training_mode(model), counter:
        model.eval()
    return counter.count > 0


class _OperationCounter(TorchDispatchMode):  # type: ignore[no-untyped-call]
    """Counts the operations that give more than a view. Mutable."""

    count = 0

    def __torch_dispatch__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        self.count += not func.is_view
        return func(*args, **(kwargs or {}))


def _evaluation_program(
    model: nn.Module, objective: Objective, fields: Sequence[Field], batch_size: int, tensors: Mapping[str, Tensor]
) -> Program:
    """Build the evaluation program from the inputs alone, or with the labels if a model such as T5 needs them."""
    try:
        return _prediction_program(model, objective, fields, batch_size, tensors)
    except UnsupportedOperator:
        if not objective.hints:
            raise
        return _prediction_program(model, replace(objective, hints=frozenset()), fields, batch_size, tensors)


def _prediction_program(
    model: nn.Module, objective: Objective, fields: Sequence[Field], batch_size: int, tensors: Mapping[str, Tensor]
) -> Program:
    """Build a program that outputs ``logits`` for the target, or ``outputs`` if only the model can score them."""
    batch = [batch_input(field, batch_size) for field in fields if field.name in objective.evidence]

    def forward(state: dict[str, Tensor], *values: Tensor) -> list[Tensor]:
        # No weight asks for a gradient, but a model may predict by that of its input.
        with torch.enable_grad(), TraceableAssignments():
            output = objective.output(with_tensors(model, state), _named(batch, values))
            logits = find_logits(output)
            return [own_loss(output) if logits is None else logits]

    builder = Builder([*state_inputs(tensors, {}), *batch, KEY])
    numbers = {source.name: Ref(value) for value, source in enumerate(builder.inputs) if source != KEY}
    with keeping_modes(model):
        model.eval()
        (logits,) = lower_function(model, builder, forward, tensors, [], batch, numbers)
    shifted = any(field.shape for field in fields if field.name in objective.hints)
    name = "outputs" if shifted or builder.shape(logits) == () else "logits"
    return builder.program({}, {name: builder.materialise(logits).value})


def init_program(
    model: nn.Module,
    settings: Optimizer,
    tensors: Mapping[str, Tensor],
    initial: Mapping[str, Draw],
    zeros: Mapping[str, Shape] | None = None,
    train: Program | None = None,
    reinitialize: bool = True,
) -> tuple[Program, dict[str, np.ndarray]]:
    """Build the init program, which also makes ``zeros``. Also returns the uploaded weights that it reads.

    With ``reinitialize``, fresh tensors are redrawn, unless the program ``train`` never changes them.
    """
    same = {(source.name, value) for value, source in enumerate(train.inputs)} if train else set()
    frozen = (
        {entry.name.removeprefix("model.") for entry in train.state if (entry.name, entry.value) in same}
        if train
        else ()
    )
    beginning = choose_init(model, tensors, initial, tensors.keys() - frozen if reinitialize else ())
    brought = {name: tensors[name] for name in beginning.brought}
    moments = {name: moment for name in settings.buffers() if (moment := get_moment(name)) is not None}
    builder = Builder([KEY, *state_inputs(brought, {name: tuple(moment.shape) for name, moment in moments.items()})])
    state = {source.name: value for value, source in enumerate(builder.inputs) if source.kind == "state"}
    for name in sorted(beginning.made):
        state[f"model.{name}"] = builder.materialise(beginning.made[name](builder)).value
    counters = settings.counters()
    for name, shape in settings.buffers().items():
        if name not in moments:
            state[name] = builder.constant(counters.get(name, settings.start), shape).value
    state |= {name: builder.constant(0.0, shape).value for name, shape in (zeros or {}).items()}
    uploads = {f"model.{name}": _as_kept(name, tensor) for name, tensor in brought.items()}
    uploads |= {name: moment.detach().cpu().float().contiguous().numpy() for name, moment in moments.items()}
    return builder.program(state, {}), uploads


def _as_kept(name: str, tensor: Tensor) -> np.ndarray:
    """Convert a tensor to its dtype in the state. Raises `UnsupportedInitialiser` if integers overflow."""
    if (stored := find_stored(tensor)) is not None:
        return as_state_array(stored)
    kept = tensor.detach().to(TORCH_DTYPES[STATE_DTYPES[tensor.dtype]])
    if tensor.dtype == torch.int64 and not torch.equal(kept.long(), tensor):
        raise UnsupportedInitialiser(
            f"{name} holds integers that do not fit in 32 bits; keep them within the range of int32"
        )
    return kept.contiguous().numpy()

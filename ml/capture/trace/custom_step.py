"""Tracing of a task file's custom ``step``: its forward passes, backward passes and optimizer updates.

While it runs, models and optimizers hold traced tensors. ``optimizer.step()`` leaves placeholder nodes in the graph,
which are lowered to the exact updates of `solvent.ml.capture.optim.updates`. Everything else is ordinary PyTorch.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Container, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn

from solvent.ml.capture.data_dependent.masks import find_use
from solvent.ml.capture.graph.builder import Builder, Ref, UnsupportedOperator
from solvent.ml.capture.init.distributions import Draw
from solvent.ml.capture.lowering.base import Application, lowers
from solvent.ml.capture.optim.optimizers import Optimizer, join_optimizers, read_groups
from solvent.ml.capture.optim.updates import Columns, Group
from solvent.ml.capture.trace.functional_call import substituting_tensors
from solvent.ml.capture.trace.standard_step import (
    KEY,
    NO_EVALUATION,
    CapturedTask,
    as_draws,
    batch_input,
    computes_on_switch,
    init_program,
    no_evaluation,
    state_inputs,
)
from solvent.ml.capture.trace.tracer import lower_function
from solvent.ml.capture.user_step.eager_step import Loop, Stepped, answering_steps, shown_loss, suppressing_output
from solvent.ml.capture.user_step.modes import keeping_modes, training_mode
from solvent.ml.capture.user_step.objective import ObjectiveError, find_logits, find_objective
from solvent.ml.capture.user_step.side_effects import TraceableAssignments, TraceableSideEffects, UnreadItem
from solvent.runtime.codec import replace
from solvent.runtime.vm.job import Field
from solvent.runtime.vm.program import Input, Program

torch.library.define("solvent::update", "(int place, Tensor[] tensors, Tensor[] numbers) -> Tensor[]")


# Not `register_fake`, which resolves the path of every imported module to find its caller.
@torch.library.impl("solvent::update", "Meta")
def _fake_update(place: int, tensors: list[Tensor], numbers: list[Tensor]) -> list[Tensor]:
    parameter, _, *kept = tensors
    return [torch.empty_like(tensor) for tensor in (*kept, parameter)]


class UpdatingBuilder(Builder):
    """A builder for a program with optimizer updates. ``groups`` has each update's group, by index."""

    groups: Sequence[Group]


@lowers("solvent.update.default")
def _update(builder: Builder, node: Application) -> Any:
    place, tensors, numbers = node.args
    assert isinstance(builder, UpdatingBuilder)
    group = builder.groups[place]
    refs = [builder.materialise(ref) for ref in tensors]
    named = dict(zip(group.columns.values(), numbers, strict=True))
    return group.definition.update(builder, group, refs, named, None)


@lowers("profiler._record_function_enter_new.default")
def _ignore_annotation(builder: Builder, node: Application) -> None:
    """Ignore profiler annotations."""


@dataclass
class Updates:
    """What optimizers do in a step. Mutable while it is read. ``groups``: by optimizer, for each of its updates in a
    step, the groups of its parameters."""

    columns: Columns = field(default_factory=dict)
    groups: list[list[dict[str, Group]]] = field(default_factory=list)

    @classmethod
    def read(cls, loop: Loop, steps: int, conditional: Container[str] = ()) -> Updates:
        """Read a loop's updates, which may skip the ``conditional`` parameters. Raises `UnsupportedOptimizer`."""
        updates = cls()
        for place, (optimizer, course) in enumerate(zip(loop.optimizers, loop.courses, strict=True)):
            in_a_step = loop.updates(place)
            groups_by_update: list[dict[str, Group]] = [{} for _ in range(in_a_step)]
            if in_a_step:
                count = (steps * in_a_step, in_a_step)
                momenta = course.changing_momenta
                for name, parameter_group in read_groups(
                    optimizer, loop.model, updates.columns, count, course.rates, momenta, conditional
                ):
                    for groups, group in zip(groups_by_update, parameter_group, strict=True):
                        groups[name] = group
            updates.groups.append(groups_by_update)
        return updates


def capture_loop(  # noqa: PLR0913 - as `capture_task`
    loop: Loop,
    fields: Sequence[Field],
    *,
    batch_size: int,
    steps: int,
    initial: Mapping[str, tuple[float, float] | Draw] | None = None,
    evaluation_batch: int | None = None,
    reinitialize: bool = True,
    skippable: Collection[str] = (),
) -> CapturedTask:
    """Capture a training whose step is the user's own, after `Loop.follow`. Raises what `capture_task` does."""
    updates = Updates.read(loop, steps, skippable)
    settings = _join_updates(loop, updates, steps)
    train, conditional = _train_program(loop, fields, batch_size, updates, settings)
    if conditional:  # only the trace shows which parameters need counters, as in `capture_task`
        updates = Updates.read(loop, steps, conditional.union(skippable))
        counting = _join_updates(loop, updates, steps)
        if counting.buffers() != settings.buffers():
            settings = counting
            train, _ = _train_program(loop, fields, batch_size, updates, settings)
    init, brought = init_program(loop.model, settings, loop.tensors, as_draws(initial), None, train, reinitialize)
    return CapturedTask(
        train=train,
        init=init,
        evaluation=evaluation_program(loop, fields, evaluation_batch or batch_size),
        scalar_names=tuple(settings.columns),
        scalars=settings.table(),
        model_tensors={f"model.{name}": name for name in sorted(loop.own_tensors)},
        brought=brought,
        groups=tuple(group for of_optimizer in updates.groups for groups in of_optimizer for group in groups.values()),
        conditional=frozenset(conditional),
    )


def _join_updates(loop: Loop, updates: Updates, steps: int) -> Optimizer:
    """Return the state and the step scalars of all optimizers. Raises `ObjectiveError` if they share a parameter."""
    owners = [groups[0] for groups in updates.groups if groups]
    twice = {
        name for place, owner in enumerate(owners) for other in owners[:place] for name in owner.keys() & other.keys()
    }
    if twice:
        raise ObjectiveError(f"{min(twice)} belongs to two optimizers, each with its own state; pass it to only one")
    joined = {name: group for groups in owners for name, group in groups.items()}
    columns = updates.columns or {"lr": np.zeros(steps)}  # a table has one at least
    return join_optimizers(loop.model, joined, columns, loop.optimizers)


def _train_program(
    loop: Loop, fields: Sequence[Field], batch_size: int, updates: Updates, settings: Optimizer
) -> tuple[Program, set[str]]:
    """Build the program of a step. Also returns the parameters that a condition may keep it from updating."""
    tensors = loop.tensors
    shapes = settings.buffers()
    batch = [batch_input(spec, batch_size) for spec in fields if spec.name in loop.built.fields]
    scalars = [Input(kind="scalar", name=name, dtype="f32", shape=()) for name in settings.columns]
    builder = UpdatingBuilder([*state_inputs(tensors, shapes), *batch, *scalars, KEY])
    places = [
        (optimizer, update)
        for optimizer, its_updates in enumerate(updates.groups)
        for update in range(len(its_updates))
    ]
    flat = {(*place, name): group for place in places for name, group in updates.groups[place[0]][place[1]].items()}
    builder.groups = list(flat.values())
    numbers = {f"{source.kind}:{source.name}": Ref(value) for value, source in enumerate(builder.inputs)}
    numbers |= {source.name: Ref(value) for value, source in enumerate(builder.inputs) if source.kind == "state"}
    kept = [spec for spec in builder.inputs if spec.kind == "state" and spec.name in shapes]
    named_inputs = [replace(spec, name=f"{spec.kind}:{spec.name}") for spec in (*batch, *kept, *scalars)]
    order = sorted(tensors)
    conditional: set[str] = set()
    scheduled: list[int] = []  # a variable of the step, so that a branch around a scheduler's step is not idle

    def step(state: dict[str, Tensor], *values: Tensor) -> list[Tensor]:
        named = {source.name: value for source, value in zip(named_inputs, values, strict=True)}
        tracing = _Tracing(loop, list(flat), builder.groups, named)
        loss = tracing.run(state, {spec.name: named[f"batch:{spec.name}"] for spec in batch})
        conditional.clear()  # an earlier trace may have been discarded
        conditional.update(tracing.conditional)
        scheduled[:] = tracing.scheduled
        return [loss, *(tracing.state[name] for name in order), *(tracing.kept[spec.name] for spec in kept)]

    with training_mode(loop.model):
        loss, *after = lower_function(
            loop.model, builder, step, tensors, (), named_inputs, numbers, [*loop.objects, scheduled]
        )
    names = [*(f"model.{name}" for name in order), *(spec.name for spec in kept)]
    state = {name: builder.materialise(ref).value for name, ref in zip(names, after, strict=True)}
    return builder.program(state, {"loss": builder.materialise(loss).value}), conditional


class _Tracing:
    """One traced step. Mutable: ``state`` and ``kept`` have the tensors as they are so far."""

    def __init__(
        self, loop: Loop, places: list[tuple[int, int, str]], groups: Sequence[Group], named: Mapping[str, Tensor]
    ) -> None:
        self.loop = loop
        self.places = {place: number for number, place in enumerate(places)}
        self.groups = groups
        self.named = named
        self.state: dict[str, Tensor] = {}
        self.kept = {name.removeprefix("state:"): tensor for name, tensor in named.items() if name.startswith("state:")}
        self.done = [0] * len(loop.optimizers)
        self.conditional: set[str] = set()
        self.scheduled: list[int] = []
        """The identity of each scheduler whose ``step`` has been called."""

    def run(self, state: Mapping[str, Tensor], batch: Mapping[str, Tensor]) -> Tensor:
        own = self.loop.tensors
        self.state = {
            name: tensor.clone().detach().requires_grad_(own[name].requires_grad) for name, tensor in state.items()
        }
        traced = {id(tensor): self.state[name] for name, tensor in own.items()}
        model = {name: self.state[name] for name in self.loop.own_tensors}
        outside = {id(own[name]): tensor for name, tensor in self.state.items() if name not in model}
        arguments, named = self.loop.built.arguments(batch)
        stepped = [*self.loop.optimizers, *self.loop.built.schedulers]
        with ExitStack() as stack:
            stack.enter_context(_giving(self.loop.optimizers, traced))
            stack.enter_context(answering_steps(stepped, self._answer))
            stack.enter_context(substituting_tensors(self.loop.model, model))
            stack.enter_context(TraceableSideEffects(outside))
            stack.enter_context(suppressing_output())
            returned = self.loop.function(*arguments, **named)
            loss = shown_loss(returned.tensor if isinstance(returned, UnreadItem) else returned)
        self.state |= model  # in which layers may have other tensors by now
        return loss

    def _answer(self, stepped: Stepped) -> Callable[..., Any]:
        place = next((place for place, other in enumerate(self.loop.optimizers) if other is stepped), None)
        if place is None:
            return lambda *_, **__: self.scheduled.append(id(stepped))

        optimizer = self.loop.optimizers[place]

        def step(closure: Callable[[], Any] | None = None) -> Any:
            value = closure() if closure is not None else None
            for before in optimizer._optimizer_step_pre_hooks.values():
                before(optimizer, (), {})
            with torch.no_grad():
                self._update(place)
            for after in optimizer._optimizer_step_post_hooks.values():
                after(optimizer, (), {})
            return value

        return step

    def _update(self, optimizer: int) -> None:
        """Update all parameters that have a gradient."""
        for name, parameter in self.state.items():
            place = self.places.get((optimizer, self.done[optimizer], name))
            if place is None or parameter.grad is None:
                continue
            group = self.groups[place]
            kept = [f"{prefix}.{name}" for prefix in group.kept(tuple(parameter.shape))]
            tensors = [parameter, parameter.grad, *(self.kept[state_name] for state_name in kept)]
            numbers = [self.named[f"scalar:{column}"] for column in group.columns.values()]
            *after, new = torch.ops.solvent.update(place, tensors, numbers)
            use = find_use(parameter)
            if use is not None:
                self.conditional.add(name)
                new, *after = (
                    torch.where(use, updated, before)
                    for updated, before in zip((new, *after), (parameter, *tensors[2:]), strict=True)
                )
            self.kept |= dict(zip(kept, after, strict=True))
            parameter.copy_(new)
        self.done[optimizer] += 1


@contextmanager
def _giving(optimizers: Sequence[torch.optim.Optimizer], traced: Mapping[int, Tensor]) -> Iterator[None]:
    """Let optimizers hold traced tensors in place of the parameters, as for `zero_grad`."""
    before = [(group, group["params"]) for optimizer in optimizers for group in optimizer.param_groups]
    for group, parameters in before:
        group["params"] = [traced.get(id(parameter), parameter) for parameter in parameters]
    try:
        yield
    finally:
        for group, parameters in before:
            group["params"] = parameters


# -- What the model predicts ------------------------------------------------------------------------------------------


def evaluation_program(loop: Loop, fields: Sequence[Field], batch_size: int) -> Program:
    """Build the evaluation program from the first trained model, if it accepts the data."""
    trained = {
        id(parameter)
        for optimizer in loop.optimizers
        for group in optimizer.param_groups
        for parameter in group["params"]
    }
    if batch_size == NO_EVALUATION or computes_on_switch(loop.model):
        return no_evaluation()
    for model in loop.built.models:
        if any(id(parameter) in trained for parameter in model.parameters()):
            try:
                return _predictions(loop, model, fields, batch_size)
            except (ObjectiveError, UnsupportedOperator):
                break
    return no_evaluation()


def _predictions(loop: Loop, model: nn.Module, fields: Sequence[Field], batch_size: int) -> Program:
    used = [spec.name for spec in fields if spec.name in loop.built.fields]
    objective = find_objective(model, None, used[:1], loop.built.prepare, loop.built.types)
    batch = [batch_input(spec, batch_size) for spec in fields if spec.name in objective.evidence]
    tensors = loop.own_tensors

    def forward(state: dict[str, Tensor], *values: Tensor) -> list[Tensor]:
        named = {source.name: value for source, value in zip(batch, values, strict=True)}
        with torch.no_grad(), substituting_tensors(loop.model, state), TraceableAssignments():
            logits = find_logits(objective.output(model, named))
        if logits is None or logits.shape[-1] == 1:
            raise ObjectiveError("the model does not predict classes")
        return [logits]

    builder = Builder([*state_inputs(tensors, {}), *batch, KEY])
    numbers = {source.name: Ref(value) for value, source in enumerate(builder.inputs) if source != KEY}
    with keeping_modes(loop.model):
        loop.model.eval()
        (logits,) = lower_function(loop.model, builder, forward, tensors, [], batch, numbers)
    return builder.program({}, {"logits": builder.materialise(logits).value})

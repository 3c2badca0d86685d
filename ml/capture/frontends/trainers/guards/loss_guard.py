"""`LossGuard`: establishes that the loss of every batch in a running loop is the computation that is traced."""

from __future__ import annotations

import dis
import linecache
import re
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from typing import Any

from torch import nn

from solvent.ml.capture.frontends.trainers.errors import UnsupportedTrainer
from solvent.ml.capture.frontends.trainers.guards.placeholders import Operation
from solvent.ml.capture.frontends.trainers.guards.step_digest import ComputeLoss, Shapes, StepDigest, StepDigester
from solvent.ml.capture.frontends.trainers.patching import silencing
from solvent.ml.capture.frontends.trainers.variables import Variable, keeping_variables, read_variables
from solvent.ml.capture.host.python_state import PythonState
from solvent.ml.capture.host.user_code import get_module, is_users
from solvent.ml.capture.user_step.devices import computing_on_cpu
from solvent.ml.capture.validate.diagnosis import BY_CHANCE

MAX_NAMED = 3
TRACED_UPDATE = 2
"""The last update whose branches the tracer or the comparison with PyTorch decides about."""
ONE_PROGRAM = (
    "All steps run the same code, so nothing may change what the loss computes: set the value before the "
    "call, or make it a field of the batch, or a buffer that the step updates"
)


class LossGuard:
    """The digest of the loss for each shape of batch. Mutable.

    :param list_roots: returns the objects from which the user's variables can be reached.
    """

    def __init__(self, model: nn.Module, list_roots: Callable[[], list[Any]]) -> None:
        self.digester = StepDigester(model)
        self._model = model
        self._list_roots = list_roots
        self._digests: dict[Shapes, bytes] = {}
        self._signatures: set[tuple[Any, ...]] = set()
        self._branches: set[str] = set()
        self.has_stateful_branch = False
        """Whether a branch of the first updates sets a variable."""
        self._is_traced = False
        """Whether the dry run is over. A branch that is new after it is a callback's, which the tracer never sees."""
        self._variables: dict[Any, Variable] = {}
        """The variables as they were at the first digest."""

    def validate(
        self,
        compute_loss: ComputeLoss,
        shapes: Shapes,
        constants: Mapping[str, Any],
        counters: Mapping[str, Any],
        update: int,
        has_users_loss: bool = True,
    ) -> StepDigest:
        """Return a loss's digest. Raises `UnsupportedTrainer` unless all earlier batches of these shapes had it."""

        def run_step() -> StepDigest:
            with computing_on_cpu(self._model, *self._list_roots()):
                return self.digester.digest(compute_loss, shapes, constants)

        if self._digests:
            digest = run_step()
        else:
            self._variables = read_variables(self._model, self._list_roots(), counters)
            digest = self._run_first_step(run_step, has_users_loss)
        if shapes not in self._digests:
            self._digests[shapes] = digest.value
            self._signatures.update(operation.signature for operation in digest.operations)
        elif digest.value != self._digests[shapes]:
            raise UnsupportedTrainer(self._explain(digest, counters, update, run_step))
        if update <= TRACED_UPDATE and not self._is_traced:
            for line in sorted(digest.branches - digest.hook_branches - self._branches):
                self.has_stateful_branch |= self._sets_variable(line, run_step)
                self._branches.add(line)
        for line in sorted(digest.branches - self._branches):
            may_be_idle = self._is_traced or line in digest.hook_branches
            if not may_be_idle or not self._is_idle_branch(line, run_step):
                raise UnsupportedTrainer(
                    f"in update {update}, {line} branches on a tensor whose value only the task has, and the traced "
                    "steps do not: all steps run the same code, so use torch.where, or remove the condition"
                )
        return digest

    def _run_first_step(self, run_step: Callable[[], StepDigest], has_users_loss: bool) -> StepDigest:
        """The digester may repeat its first step. So that is undone, and a step that may have effects runs again."""
        with keeping_variables(self._list_roots()) as before:
            digest = run_step()
            self.digester.release_tensors()
            may_have_effects = has_users_loss or digest.has_users_code or before.has_changed()
        return run_step() if may_have_effects else digest

    def _is_idle_branch(self, line: str, run_step: Callable[[], StepDigest]) -> bool:
        """Return whether a branch only prints or raises: its sides give the same digest, and the same variables."""
        expected = self._observe(line, run_step)
        try:
            with self.digester.taking_branch(line):
                return self._observe(line, run_step) == expected
        except UnsupportedTrainer as refusal:
            return _is_raised_by_user(refusal.__cause__)

    def _sets_variable(self, line: str, run_step: Callable[[], StepDigest]) -> bool:
        """Return whether the sides of a branch leave different variables."""
        *_, expected = self._observe(line, run_step)
        try:
            with self.digester.taking_branch(line):
                *_, variables = self._observe(line, run_step)
        except UnsupportedTrainer:  # the tracer decides whether that is an assertion
            return False
        return variables != expected

    def _observe(self, line: str, run_step: Callable[[], StepDigest]) -> tuple[bytes, set[str], str]:
        """Return a step's digest, its branches at other lines, and the variables after it, which are then restored."""
        with keeping_variables([self._model, *self._list_roots()]), silencing():
            digest = run_step()
            variables = read_variables(self._model, self._list_roots(), {}).values()
            return digest.value, digest.branches - {line}, repr(list(variables))

    def validate_traced(
        self,
        compute_loss: ComputeLoss,
        all_shapes: Iterable[Shapes],
        constants: Mapping[str, Any],
        counters: Mapping[str, Any],
    ) -> None:
        """Raise `UnsupportedTrainer` unless the loss that is traced, outside of the loop, is that of the dry run."""
        with keeping_variables(self._list_roots()):
            try:
                for shapes in all_shapes:
                    self.validate(compute_loss, shapes, constants, counters, update=0)
            finally:
                self.digester.release()
        self._is_traced = True

    def _explain(
        self, digest: StepDigest, counters: Mapping[str, Any], update: int, run_step: Callable[[], StepDigest]
    ) -> str:
        new_operations = [operation for operation in digest.operations if operation.signature not in self._signatures]
        source = _read_source(new_operations[0]) if new_operations else ""
        location = f" The first difference is at {_locate(new_operations[0])}: `{source}`." if source else ""
        changed, added = self._compare_variables(counters)
        when = f" (seen in update {update})" if update else ""
        words = set(re.findall(r"\b[^\W\d]\w*", source))  # without numbers, which would match a list's indices
        if names := _join_names(variable for variable in (*changed, *added) if variable.key in words):
            return f"the loss depends on {names}, which changes during training{when}.{location} {ONE_PROGRAM}"
        if self._draws_in_python(run_step):
            return f"what the loss computes changes during training{when}, and {BY_CHANCE}.{location}"
        codes = {operation.code for operation in digest.operations if operation.code is not None}
        words = {word for code in codes for word in (*code.co_names, *code.co_freevars, *code.co_varnames)}
        names = _join_names(variable for variable in changed if variable.key in words or variable.is_of_layer)
        suspects = f" Of the variables that it may read, these have changed: {names}." if names else ""
        return f"what the loss computes changes during training{when}.{location}{suspects} {ONE_PROGRAM}"

    def _draws_in_python(self, run_step: Callable[[], StepDigest]) -> bool:
        """Return whether a step draws from a generator of Python or NumPy, as SpecAugment does."""
        roots = [self._model, *self._list_roots()]
        state = PythonState(roots)
        before = state.read_chances()
        with state.restoring(), keeping_variables(roots), silencing():
            with suppress(UnsupportedTrainer):  # the change is what must be reported
                run_step()
            return bool(state.list_drawn(before))

    def _compare_variables(self, counters: Mapping[str, Any]) -> tuple[list[Variable], list[Variable]]:
        """Return the variables that have changed since the first digest, and those that are new."""
        changed = []
        added = []
        for identity, variable in read_variables(self._model, self._list_roots(), counters).items():
            if identity not in self._variables:
                added.append(variable)
            elif repr(variable.value) != repr(self._variables[identity].value):
                changed.append(variable)
        return changed, added


def _is_raised_by_user(error: BaseException | None) -> bool:
    """Return whether an error comes from the user's ``raise`` or ``assert``, and not from a lack of values."""
    entry = error.__traceback__ if error else None
    if entry is None:
        return False
    while entry.tb_next:
        entry = entry.tb_next
    instruction = dis.opname[entry.tb_frame.f_code.co_code[entry.tb_lasti]]
    return instruction == "RAISE_VARARGS" and is_users(get_module(entry.tb_frame))


def _read_source(operation: Operation) -> str:
    return linecache.getline(operation.code.co_filename, operation.line).strip() if operation.code else ""


def _locate(operation: Operation) -> str:
    assert operation.code is not None
    return f"{operation.code.co_filename}:{operation.line}"


def _join_names(variables: Iterable[Variable]) -> str:
    """A counter may also be an attribute, and is named once."""
    names: dict[str, str] = {}
    for variable in variables:
        names.setdefault(variable.key, variable.name)
    return ", ".join(list(names.values())[:MAX_NAMED])

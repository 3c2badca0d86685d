"""A market on which one task has settled, so that others may continue it."""

from __future__ import annotations

from typing import Any

from solvent.runtime.codec import encode, replace
from solvent.runtime.pallets import tasks
from solvent.runtime.trees import hash_tagged
from solvent.runtime.vm.check import check_program
from solvent.runtime.vm.program import Named, Program
from tests.runtime.market.market import Market, checked, training_program, with_salt

FINAL = (hash_tagged(b"test:tensor", b"final"),)
"""The only tensor of the state that the base ends in."""
END = tasks.state_root_of(checked(training_program()), FINAL)


def continued_from(before: bytes, number: int = 1, **changes: Any) -> tasks.TaskSpec:
    """The spec of a task that starts from where the one ``before`` ended."""
    return with_salt(number, **{"init_program": b"", "base": before, "start": END, **changes})


class ContinuedMarket(Market):
    """Mutable, as every market: `continue_` lets it look at the successor of the task that it has driven so far."""

    __test__ = False

    def checkpoints(self, mark: int = 0) -> tuple[bytes, ...]:
        """Made-up states; the last one of the first task is where the second starts."""
        first, *rest = super().checkpoints(mark)
        return (END, *rest) if self.spec.base else (first, *rest[:-1], END)

    def successor(
        self, tensors: tuple[bytes, ...] = FINAL, program: Program | None = None, init: bytes = b"", **changes: Any
    ) -> tasks.Submit:
        """A submission that continues the task at hand."""
        trained = program or training_program()
        named = {"program": check_program(trained).root, **changes}
        return tasks.Submit(encode(continued_from(self.task, **named)), encode(trained), init, tensors)

    def continue_(self, **changes: Any) -> ContinuedMarket:
        """Turn to a task that continues the one at hand, which has settled."""
        self.spec = continued_from(self.task, **changes)
        self.task = tasks.compute_task_id(self.spec)
        return self

    def submission(self) -> tasks.Submit:
        program = encode(training_program())
        return tasks.Submit(encode(self.spec), program, b"", FINAL) if self.spec.base else super().submission()


def identity_init(program: Program) -> Program:
    """An init program that leaves the state that it reads as it is."""
    inputs = tuple(one for one in program.inputs if one.kind == "state")
    return Program(1, inputs, (), tuple(Named(one.name, value) for value, one in enumerate(inputs)), ())


def renamed(program: Program) -> Program:
    """The same program about a tensor of another name."""
    inputs = tuple(replace(one, name="v") if one.kind == "state" else one for one in program.inputs)
    return replace(program, inputs=inputs, state=tuple(replace(one, name="v") for one in program.state))

"""A market whose task has a plan of three real programs, so that disputes about each can be played to the end."""

from __future__ import annotations

from functools import cache
from typing import Any

from solvent.ml.dispute import Challenger, Defender
from solvent.ml.dispute.reference import Fault, Inputs, ReferenceTracer
from solvent.runtime.codec import Record, encode, replace
from solvent.runtime.commitments import tensor_root
from solvent.runtime.pallets import system, tasks, workers
from solvent.runtime.vm.plan import StepPrograms, join_programs
from solvent.runtime.vm.program import Named, Node, Program
from tests.runtime.dispute.dispute_market import REAL, SAMPLES, DisputeMarket
from tests.runtime.dispute.toy import floats
from tests.runtime.market.market import NAMES, SUBMITTER, Market, bits, checked, init_program, training_program


def with_work(size: int) -> Program:
    """The training program, whose result also goes through a product with a matrix of ``size`` columns and back."""
    nodes = (
        Node("fill", (bits(0.25), 4, size), ()),
        Node("reshape", (1, 4), (5,)),
        Node("matmul", (0, 0), (7, 6)),
        Node("matmul", (0, 1), (8, 6)),
        Node("reshape", (4,), (9,)),
    )
    return replace(training_program(), nodes=training_program().nodes + nodes, state=(Named("w", 10),))


CHEAP = training_program()
PROGRAMS = (with_work(3), CHEAP, with_work(120))
"""The first is neither the cheapest nor the most expensive."""
ORDER = bytes([0, 1, 2, 2, 1])
STEPS = join_programs([checked(program) for program in PROGRAMS], ORDER)
SCALARS = floats(*[0.5 / (1 + row) for row in range(8)])
PLANNED = replace(
    REAL,
    program=STEPS.root,
    scalars_root=tensor_root(SCALARS),
    scalars_blob=tensor_root(SCALARS),
    scalar_rows=8,
    steps=8,
    checkpoint_interval=3,
    audits=3,
)
"""Its segments run the programs 0 1 2, 2 1 0 and 1 2."""


def list_stores(steps: StepPrograms = STEPS, recompute: bool = False) -> list[tasks.StoreProgram]:
    return [tasks.StoreProgram(encode(one.program), one.distinct_nodes, recompute) for one in steps.programs[1:]]


def planned(spec: tasks.TaskSpec = PLANNED, steps: StepPrograms = STEPS, **options: Any) -> tasks.SubmitWithPlan:
    assert steps.plan is not None
    submission = tasks.Submit(encode(spec), encode(steps.first.program), encode(init_program()), ())
    counted = tasks.SubmitCounted(submission, steps.first.distinct_nodes + 1)
    return tasks.SubmitWithPlan(counted, tasks.Options(**options), tasks.NO_REQUIREMENTS, steps.plan, False)


class PlanMarket(Market):
    """A market whose submitter stores the programs of ``steps`` before it submits them."""

    __test__ = False
    steps = STEPS

    def declare(self) -> None:
        registered = workers.WORKERS.keys(self.state)
        self.author(*[(NAMES[who], workers.Declare(role, system.RULES_VERSION)) for who, role in registered])

    def send(self, *calls: Record, sender: str = SUBMITTER) -> None:
        receipts = self.author(*[(sender, call) for call in calls])
        assert all(receipt.ok for receipt in receipts), [receipt.error for receipt in receipts]

    def to_pooled(self) -> Market:
        self.declare()
        self.send(*list_stores(self.steps), planned(self.spec, self.steps))
        return self


@cache
def trace(fault: Fault | None, segment: int) -> tuple[tuple[bytes, ...], tuple[ReferenceTracer, ...]]:
    """Checkpoints and tracers of `PLANNED`, with a ``fault`` in one segment."""
    checkpoints: tuple[bytes, ...] = ()
    tracers: list[ReferenceTracer] = []
    state: dict[str, bytes] = {}
    for number in range(tasks.segment_count(PLANNED)):
        job = tasks.segment_job(PLANNED, checkpoints, number)
        program = STEPS if number else checked(init_program())
        tracer = ReferenceTracer(program, job, Inputs(state, SAMPLES, SCALARS), fault if number == segment else None)
        checkpoints = (*checkpoints, tracer.state_roots()[-1])
        state = {"w": bytes(tracer.state_values(job.steps)[0])}
        tracers.append(tracer)
    return checkpoints, tuple(tracers)


class PlanDisputes(PlanMarket, DisputeMarket):
    """A market whose solver has registered a proof of `PLANNED`, honest or not."""

    __test__ = False

    def __init__(self, fault: Fault | None, segment: int = 2, **figures: int) -> None:
        self.fault, self.segment = fault, segment
        self.figures = {"clock_blocks": 60, **figures}
        Market.__init__(self, spec=PLANNED, challenge_blocks=12)
        self.to_window()

    def checkpoints(self, mark: int = 0) -> tuple[bytes, ...]:
        return trace(self.fault, self.segment)[0]

    def defender_of(self, segment: int) -> Defender:
        return Defender(trace(self.fault, self.segment)[1][segment])

    def challenger(self, fault: Any = None) -> Challenger:
        return Challenger(trace(fault, self.segment)[1][self.segment])

"""Real tasks that take milliseconds, and the calls and blobs that put one on the market.

Every amount of the market is gas times a price. So a small program at a high price pays, locks and fines what a large
one does at the default price, and workers really train, replay and dispute it.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache, lru_cache
from typing import NamedTuple

import numpy as np

from solvent.bench.market.harness.accounts import account, secret_key_of
from solvent.bench.market.harness.rules import Rules
from solvent.ml.privacy.encryption import seal
from solvent.ml.privacy.keys import public_keys, seal_keys, tag_key
from solvent.ml.training.datasets.data import data_tree_of
from solvent.ml.training.hashing import compute_state_root, tensor_content
from solvent.ml.training.replay import Inputs
from solvent.ml.training.tensor_files import encode_tensors
from solvent.ml.training.tensors import Tensors
from solvent.runtime.codec import Record, encode, replace
from solvent.runtime.commitments import EMPTY_STATE_ROOT, tensor_root
from solvent.runtime.pallets import blobs, caps, proofs, system, tasks
from solvent.runtime.pallets.proofs import lineage
from solvent.runtime.pallets.tasks import TaskSpec
from solvent.runtime.pallets.tasks.pricing import estimate
from solvent.runtime.parameters import TOKEN
from solvent.runtime.state import State
from solvent.runtime.trees import hash_tagged
from solvent.runtime.vm.check import CheckedProgram, check_program
from solvent.runtime.vm.gas import gas_units
from solvent.runtime.vm.job import DataSource, Field
from solvent.runtime.vm.plan import StepPrograms, join_programs
from solvent.runtime.vm.program import Input, Named, Node, Program

WIDTH, BATCH, SAMPLES, RATE = 32, 4, 256, 0.004
SHAPE, ROWS = (WIDTH, WIDTH), (BATCH, WIDTH)
TRAINING = Program(
    1,
    (Input("state", "w", "f32", SHAPE), Input("batch", "x", "f32", ROWS), Input("scalar", "lr", "f32", ())),
    (Node("matmul", (1, 0), (1, 1)), Node("matmul", (0, 0), (3, 0)), Node("mul", (), (4, 2)), Node("sub", (), (0, 5))),
    (Named("w", 6),),
    (),
)
"""w <- w - lr (x^T x) w. The matmuls give tolerant tasks something to round. It reports no loss, so solvers send no
heartbeats, whose number would depend on the wall clock."""
START = Program(
    1,
    (Input("key", "key", "u32", (2,)),),
    (Node("uniform", (0, 0xBF800000, 0x3F800000, *SHAPE), (0,)),),
    (Named("w", 1),),
    (),
)
"""Uniform weights between -1 and 1."""
RESUME = Program(
    1,
    (Input("state", "w", "f32", SHAPE),),
    (Node("fill", (0x3F800000,), ()), Node("mul", (), (0, 1))),
    (Named("w", 2),),
    (),
)
"""The weights that a task uploads, times 1."""
TOLERANCE = 300_000_000
"""The default tolerance for bf16."""

_checked = lru_cache(maxsize=16)(check_program)


@cache
def _widen(count: int) -> tuple[Program, Program]:
    """Return `TRAINING` and `START` with ``count`` more tensors in the state. Each is one zero that never changes."""
    names = [f"t{number:04}" for number in range(count)]
    inputs = tuple(Input("state", name, "f32", (1,)) for name in names)
    nodes = tuple(Node(node.op, node.attributes, tuple(at + count for at in node.inputs)) for node in TRAINING.nodes)
    kept = tuple(Named(name, index) for index, name in enumerate(names))
    training = Program(1, inputs + TRAINING.inputs, nodes, (*kept, Named("w", TRAINING.state[0].value + count)), ())
    zeros = tuple(Named(name, len(START.inputs) + len(START.nodes)) for name in names)
    return training, replace(START, nodes=(*START.nodes, Node("fill", (0, 1), ())), state=zeros + START.state)


def cut_training(rows: int) -> Program:
    """Return `TRAINING` on the first ``rows`` of each batch. Fewer rows cost less gas."""
    if rows == BATCH:
        return TRAINING
    nodes = (
        Node("strided", (0, rows, WIDTH, WIDTH, 1), (1,)),
        Node("matmul", (1, 0), (3, 3)),
        Node("matmul", (0, 0), (4, 0)),
        Node("mul", (), (5, 2)),
        Node("sub", (), (0, 6)),
    )
    return replace(TRAINING, nodes=nodes, state=(Named("w", 7),))


def _plan_rows(rows: Sequence[int]) -> StepPrograms:
    """Return the plan whose steps train on so many rows, in turn."""
    shapes = list(dict.fromkeys(rows))
    return join_programs([_checked(cut_training(count)) for count in shapes], bytes(map(shapes.index, rows)))


@dataclass(frozen=True)
class TinyTask:
    """A task and everything that its submitter holds."""

    spec: TaskSpec
    program: CheckedProgram
    init_program: CheckedProgram
    inputs: Inputs
    steps: StepPrograms | None = None
    """The programs of its plan, if it has one. ``program`` is then the first of them."""

    @property
    def data_blob(self) -> bytes:
        return encode_tensors(self.inputs.fields)

    @property
    def scalars_blob(self) -> bytes:
        return self.inputs.scalars.tobytes()


def compute_gas(steps: int) -> int:
    """Return the gas of initialising, and of training ``steps`` steps."""
    return gas_units(_checked(START).gas) + gas_units(_checked(TRAINING).gas * steps)


PRICE = 1_000 * TOKEN // compute_gas(40)
"""The ask at which the default `TaskTerms` pays 1,000 tokens."""


class TaskTerms(NamedTuple):
    """What a submitter asks for. A task with a ``base`` starts where that one's proof ends; one with ``readers`` is
    private."""

    mode: str = tasks.EXACT
    segments: int = 10
    interval: int = 4
    audits: int = 3
    verifiers: int = 1
    price_limit: int = PRICE
    fee: int = 0
    """What the solver earns at the limit. Where it is given, it replaces ``price_limit``."""
    salt: int = 0
    base: bytes = b""
    readers: tuple[str, ...] = ()
    training_blocks: int = 60
    program: Program = TRAINING
    value: int = 0
    """What a slashed solver pays the submitter."""
    recompute: bool = False
    full_audit: bool = False
    deterred: int = 0
    """These two are as in `tasks.Options`."""
    challenge_blocks: int = 0
    minimum_speed: int = 0
    tensors: int = 1
    """Tensors in the state. With more than one, the task has the default ``program`` and uploads no weights."""
    dataset: int = 7
    """The seed of the samples."""
    rows: tuple[int, ...] = ()
    """The rows of the steps' batches, in turn, for a task with a plan. It then replaces ``program``."""

    @property
    def options(self) -> tasks.Options:
        return tasks.Options(
            value=self.value,
            full_audit=self.full_audit,
            challenge_blocks=self.challenge_blocks,
            minimum_speed=self.minimum_speed,
            recompute=self.recompute,
            deterred=self.deterred,
        )

    @property
    def limit(self) -> int:
        """The most that a unit of gas may cost."""
        return max(self.fee // compute_gas(self.segments * self.interval), 1) if self.fee else self.price_limit


@cache
def _samples(seed: int) -> tuple[Tensors, DataSource]:
    fields = {"x": np.random.Generator(np.random.PCG64(seed)).uniform(-1, 1, (SAMPLES, WIDTH)).astype("<f4")}
    layout = (Field("x", "f32", (WIDTH,)),)
    return fields, DataSource(data_tree_of(fields, layout).root, SAMPLES, layout, bytes(32), BATCH)


def build_task(terms: TaskTerms, start: Tensors) -> TinyTask:
    """Return the task of these terms. ``start`` is the state in which its base ended, or else the uploaded weights."""
    training, first = _widen(terms.tensors - 1) if terms.tensors > 1 else (terms.program, START)
    init = _checked(RESUME if start else first)
    (fields, data), steps = _samples(terms.dataset), terms.segments * terms.interval
    planned = _plan_rows(terms.rows) if terms.rows else None
    program, scalars = planned.first if planned else _checked(training), np.full((steps, 1), RATE, "<f4")
    is_tolerant, table = terms.mode == tasks.TOLERANT, tensor_root(scalars.tobytes())
    spec = TaskSpec(
        salt=terms.salt.to_bytes(32, "big"),
        program=(planned or program).root,
        init_program=b"" if terms.base else init.root,
        base=terms.base,
        start=compute_state_root(start) if start else EMPTY_STATE_ROOT,
        first_step=0,
        seed=terms.salt,
        data=data,
        data_blob=tensor_root(encode_tensors(fields)),
        scalar_names=tuple(declared.name for declared in terms.program.inputs if declared.kind == "scalar"),
        scalars_root=table,
        scalars_blob=table,
        scalar_rows=steps,
        steps=steps,
        checkpoint_interval=terms.interval,
        mode=terms.mode,
        precision="bf16" if is_tolerant else "",
        tau_max=TOLERANCE if is_tolerant else 0,
        audits=terms.audits,
        verifiers=terms.verifiers,
        price_limit=terms.limit,
        training_blocks=terms.training_blocks,
    )
    return TinyTask(spec, program, init, Inputs(fields, scalars), planned)


class Order(NamedTuple):
    """What a ``submitter`` sends to put a task on the market, and the blobs that it must serve."""

    submitter: str
    spec: TaskSpec
    calls: tuple[Record, ...]
    blobs: tuple[bytes, ...]

    @property
    def task(self) -> bytes:
        return tasks.compute_task_id(self.spec)


def trace_start(task: bytes, base: bytes, start: Tensors) -> proofs.TraceStart:
    """Return the call which shows that a task uploads the weights in which the proof of ``base`` ends."""
    shared = lineage.Shared("w", "f32", SHAPE, tensor_root(tensor_content(start["w"])), 0, (), 0, ())
    return proofs.TraceStart(task, base, "", 1, 1, (shared,))


def key_of(submitter: str) -> bytes:
    """Return the key of an account's private tasks."""
    return tag_key(hash_tagged(b"solvent:bench", secret_key_of(submitter)), account(submitter))


def price_successor(rules: Rules, state: State, terms: TaskTerms) -> int:
    """Return the escrow of an exact task with this plan that uploads its weights, as a later round's shard does."""
    tiny = build_task(terms._replace(mode=tasks.EXACT, base=b""), {"w": np.zeros(SHAPE, "<f4")})
    return estimate(
        tiny.spec,
        tiny.steps or tiny.program,
        tiny.init_program,
        rules.workers.parameters(state),
        options=tasks.Options(full_audit=terms.full_audit),
    ).escrow


def places_data(state: State) -> bool:
    """Return whether a new task waits until its data are placed. Before runtime version 8, only holders keep them."""
    has_keepers = system.RUNTIME_VERSION.get(state) >= tasks.KEEPING_SINCE
    return blobs.places_data(state) if has_keepers else blobs.is_on(state)


def build_order(
    rules: Rules,
    state: State,
    submitter: str,
    tiny: TinyTask,
    start: Tensors,
    readers: Sequence[str] = (),
    options: tasks.Options = tasks.NO_OPTIONS,
) -> Order:
    """Return the order for a task that begins in the state ``start``. ``readers`` and ``options`` are `TaskTerms`'s."""
    if readers and start:
        raise ValueError("the harness submits no private task that starts from a state: leave out one of the two")
    key = key_of(submitter)
    data = b"".join(seal(key, tiny.data_blob)) if readers else tiny.data_blob
    spec = replace(tiny.spec, data_blob=tensor_root(data)) if readers else tiny.spec
    tensors = [tensor_content(start[name]) for name in sorted(start)]
    init = encode(tiny.init_program.program) if spec.init_program else b""
    plain = tasks.Submit(encode(spec), encode(tiny.program.program), init, tuple(map(tensor_root, tensors)))
    calls: list[Record] = [plain]
    has_options = options != tasks.NO_OPTIONS
    if readers or has_options or tiny.steps:
        submit_call: tasks.SubmitCounted | tasks.SubmitFor
        submit_call = counted = tasks.SubmitCounted(plain, tasks.count_distinct(plain, rules.workers.parameters(state)))
        if readers:
            accounts = dict.fromkeys(map(account, (submitter, *readers)))
            proxies = {who: proxy.key for who in accounts if (proxy := caps.find(state, who, caps.WORK))}
            boxes = seal_keys((key,), accounts, proxies)
            submit_call = tasks.SubmitFor(counted, "", boxes, (), public_keys((key,))[0])
        calls = [tasks.SubmitWithOptions(submit_call, options) if has_options else submit_call]
        if tiny.steps:
            calls = _submit_plan(submit_call, tiny.steps, options)
    if places_data(state):
        calls.append(tasks.PlaceData(tasks.compute_task_id(spec), len(data)))
    return Order(submitter, spec, tuple(calls), (data, tiny.scalars_blob, *tensors))


def _submit_plan(
    submission: tasks.SubmitCounted | tasks.SubmitFor, steps: StepPrograms, options: tasks.Options
) -> list[Record]:
    """Return the calls that store a plan's further programs, and then submit its task."""
    assert steps.plan is not None
    stores = [
        tasks.StoreProgram(encode(one.program), one.distinct_nodes, options.recompute) for one in steps.programs[1:]
    ]
    return [*stores, tasks.SubmitWithPlan(submission, options, tasks.NO_REQUIREMENTS, steps.plan, omits_frozen=False)]

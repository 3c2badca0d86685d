"""RPC response types for training tasks, proofs and programs."""

from __future__ import annotations

from typing import Annotated, Literal, NotRequired, TypedDict

from solvent.rpc.answers.basic_types import (
    AccountJson,
    AmountJson,
    HashJson,
    HeightJson,
    LossJson,
    ObjectJson,
    Rendered,
    TimeJson,
    Word,
)
from solvent.rpc.answers.chain import EventJson, MomentJson
from solvent.rpc.answers.disputes import DisputeSummaryJson
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.profiles import ProfileStatus
from solvent.runtime.pallets.proofs import AuditStatus, BoardPhase, Footing, Shortage
from solvent.runtime.pallets.tasks import Mode, Payment, PoolEstimate, Requirements, TaskSpec, TaskStatus
from solvent.runtime.pallets.workers import Role

TaskSpecJson = Annotated[ObjectJson, Rendered(TaskSpec)]


class Assurance(tasks.Assurance):
    __doc__ = tasks.Assurance.__doc__

    text: str
    """The assurance in a few sentences, with what it assumes and, if known, the pool of verifiers."""


AssuranceJson = Annotated[ObjectJson, Rendered(Assurance)]


class Estimate(tasks.Estimate):
    __doc__ = tasks.Estimate.__doc__

    assurance: Assurance
    """What the price buys."""
    audit: PoolEstimate | None
    """Who could be drawn now to audit the task; null once it is submitted, and on a runtime that cannot tell."""


EstimateJson = Annotated[ObjectJson, Rendered(Estimate)]
PaymentJson = Annotated[ObjectJson, Rendered(Payment)]
RequirementsJson = Annotated[ObjectJson, Rendered(Requirements)]
ShortageJson = Annotated[ObjectJson, Rendered(Shortage)]


class LeftOutJson(TypedDict):
    """The number and stake of the verifiers that were excluded from a draw for one ``reason``. Each verifier counts
    under the first reason that applies to it:

    - ``submitter``, ``role``: it submitted the task, or has had another role in it, such as solver.
    - ``replaced``: it was already drawn for this proof, and then declined or was removed from the audit.
    - ``allowlist``: the task is private, and does not list it.
    - ``price``, ``paused``: its ask is above the task's price limit, or is paused.
    - ``version``: it has not declared the runtime version that the task needs.
    - ``footprint``, ``window``, ``speed``: the task needs more memory or disk, a longer challenge window, or a higher
      speed than it offers.
    - ``private``: it takes no private tasks.
    - ``bond``, ``stake_limit``: the job would lock more than its bond, or more than its limit for one job.
    - ``changed``: it changed its offer too late for this draw.
    - ``busy``: it has too many jobs, or too little of its bond is free.
    """

    reason: Annotated[str, Word(tasks.Reason)]
    verifiers: AmountJson
    stake: AmountJson


class VerifierPoolJson(TypedDict):
    """The number and stake of the verifiers that could be drawn. ``all_verifiers`` and ``all_stake`` count every
    verifier that had a bond. Above 256 verifiers, the figures are extrapolated from a sample, and ``sampled`` is
    true."""

    verifiers: AmountJson
    stake: AmountJson
    all_verifiers: AmountJson
    all_stake: AmountJson
    exclusions: list[LeftOutJson]
    sampled: bool


class DrawnPoolJson(TypedDict):
    """The pool from which a proof's verifiers were drawn. If the proof had several draws, the fields describe the draw
    whose pool had the lowest share of all verifiers' stake.

    ``required`` is the stake that the task asked the pool to have. A draw waits a limited time for that much stake.
    If ``waited_out`` is true, a draw went ahead with less, because that time ran out or verifiers were absent.

    Once the task has settled, ``replaced`` is how many drawn verifiers declined, fell silent, missed a deadline or were
    refuted.
    """

    attempt: AmountJson
    pool: VerifierPoolJson
    required: AmountJson
    waited_out: bool
    replaced: AmountJson


class TaskSummaryJson(TypedDict):
    """A task summary.

    - ``step`` and ``loss`` are from the last heartbeat.
    - ``name`` is the submitter's optional label, in printable ASCII.
    - ``kind`` is only the submitter's claim: a task is an ``evaluation`` if its spec's ``scalar_names`` include
      ``eval.keep``.
    - ``cost`` is what has left the escrow, less all refunds, as a decimal string of units. It is negative if a slashed
      solver paid the submitter more than the task cost. It is null if the task was pruned and this node lacks its
      blocks.
    - ``fees`` is what the submitter has paid besides: for its calls about the task, for storage and for demanded
      states. It is null if the node's index lacks these payments.
    - ``indexedFrom`` is 0x0 if the node has all of the task's events. Otherwise, events before that block are missing
      from the timeline and the loss curve. Once the chain has pruned the task, they are also missing from its payments
      and disputes.
    """

    task: HashJson
    name: str | None
    kind: Literal["training", "evaluation"]
    submitter: AccountJson
    status: Annotated[str, Word(TaskStatus)]
    attempt: int
    solver: AccountJson | None
    steps: int
    segments: int
    priceLimit: AmountJson
    escrow: AmountJson
    cost: str | None
    fees: AmountJson | None
    submitted: MomentJson | None
    step: int
    loss: LossJson | None
    finalRoot: HashJson | None
    indexedFrom: HeightJson | None


class TensorJson(TypedDict):
    """A tensor's type."""

    dtype: str
    shape: list[int]


class NamedTensorJson(TensorJson):
    name: str


class PlannedProgramJson(TypedDict):
    """One program of a plan. ``operations`` are the scalar operations of a step, and ``steps`` counts the task's steps
    that run it."""

    program: HashJson
    nodes: int
    operations: AmountJson
    steps: int


class PlanJson(TypedDict):
    """The programs of a task whose batches have several shapes. ``order`` has the index of the program that each of the
    task's first steps runs, for up to 256 steps. The whole order repeats after ``period`` steps."""

    programs: list[PlannedProgramJson]
    order: list[int]
    period: int


class ProgramFiguresJson(TypedDict):
    """A program's size. ``parameters`` counts the elements of the whole state, including the optimizer's. The model's
    own tensors are the entries of ``state`` whose names start with ``model.``."""

    nodes: int
    inputs: int
    values: int
    state: list[NamedTensorJson]
    parameters: AmountJson


class AuditJson(TypedDict):
    """A verifier's audit: the segments that it drew, and those that it found wrong. ``accepted`` is the block in which
    the verifier accepted, and ``deadline`` is a clock height. The ``witness`` is ``proven`` once it can no longer be
    refuted. If the witness is a forced error, finding it pays ``jackpot``. In a full audit, ``share`` has the
    segments that the verifier must replay; otherwise it is empty.

    The ``status`` of an audit that passes goes through these values:

    - ``drawn``, ``accepted``: the verifier is drawn, and then accepts.
    - ``opened``: its segments are fixed, and it replays them.
    - ``sealed``: it has passed them, and has posted the hashes of a true and a false witness.
    - ``called``: a beacon has selected the witness that it must reveal.
    - ``passed``: it has revealed that witness.
    """

    verifier: AccountJson
    status: Annotated[str, Word(AuditStatus)]
    accepted: HeightJson
    deadline: AmountJson
    secretOpened: bool
    share: list[int]
    segments: list[int]
    failed: list[int]
    gas: AmountJson
    witness: HashJson | None
    proven: bool
    jackpot: AmountJson


class SegmentJson(TypedDict):
    """A segment between two checkpoints, and the verifiers that passed or failed it. Segment 0 is the initialisation,
    if the task has one. ``firstStep`` is a position in the task's schedule.

    ``vouchedBy`` has the verifiers that stake on the segment being correct. ``passedBy`` has every verifier whose
    verdict covers the segment and does not fail it. That includes a verifier that was replaced, and one that stopped
    replaying when it failed another segment.

    In a tolerant task, ``magnitude`` is the size of the segment's update, as the solver claims it. If every verifier
    must audit the segment, ``required`` gives the reason:

    - ``largest``: it has one of the largest updates.
    - ``standstill``: it precedes a segment whose update is zero.
    - ``failed``: a verifier called it false, and was replaced.
    - ``refuted``: a verifier reported on it or called it correct, and lost a dispute about that.
    """

    segment: int
    firstStep: int
    steps: int
    start: HashJson | None
    end: HashJson
    magnitude: LossJson | None
    required: str | None
    vouchedBy: list[AccountJson]
    passedBy: list[AccountJson]
    failedBy: list[AccountJson]


class ProofJson(TypedDict):
    """A proof-of-learning with its audits. Challengers reveal their challenges in the phase ``hearing``, and
    whistleblowers reveal their bets in the phase ``revealing``.

    ``windowEnd`` is the clock height at which the phase ``window`` or ``revealing`` ends. During a hearing, it is
    instead the number of the block in which the hearing began.

    ``missingVerifiers`` counts the audits that nobody has passed or is working on. If the proof is ``doomed``, its
    solver has lost, and the proof is voided once its disputes have ended. It is ``unstaked`` if it has waited a week
    for verifiers, so that its solver's stake was unlocked."""

    attempt: int
    solver: AccountJson
    registered: MomentJson
    manifest: HashJson
    finalRoot: HashJson
    phase: Annotated[str, Word(BoardPhase)]
    windowEnd: AmountJson
    missingVerifiers: int
    doomed: bool
    unstaked: bool
    audits: list[AuditJson]
    segments: list[SegmentJson]


class ResultJson(TypedDict):
    """The result of a settled task. The solver's ``manifest`` lists the model's blobs. ``audited`` is whether any
    verifier replayed part of the training."""

    manifest: HashJson
    audited: bool


class ReportJson(TypedDict):
    """A verifier's report on a segment of a tolerant task. ``distance`` is the solver's error and ``threshold`` the
    tolerance, in parts per 10^9 of the segment's update. Both refer to the ``tensor`` that is closest to failing or, if
    that is null, to the whole state. A failed report is an accusation, which stands unless it is disputed before clock
    height ``until``. ``contested`` counts its open disputes."""

    verifier: AccountJson
    segment: int
    passed: bool
    tensor: str | None
    distance: AmountJson
    threshold: AmountJson
    until: AmountJson
    contested: int


class ProfileJson(TypedDict):
    """The latest profile of a tolerant task, by ``verifier``. ``distance`` is the divergence that rounding alone causes
    between replays of the first segment, and ``threshold`` is the tolerance. Both are in parts per 10^9 of the
    segment's update. They refer to the ``tensor`` that is closest to failing or, if that is null, to the whole state.
    ``fit`` is whether the noise is small enough for tolerant mode. All four fields are null until the verifier has
    reported. Its report can be disputed before clock height ``until``."""

    verifier: AccountJson
    status: Annotated[str, Word(ProfileStatus)]
    fit: bool | None
    tensor: str | None
    distance: AmountJson | None
    threshold: AmountJson | None
    until: AmountJson


class AncestorJson(TypedDict):
    """A settled task whose final state another task continues from. ``firstStep`` is the position in the schedule at
    which it began."""

    task: HashJson
    mode: Annotated[str, Word(Mode)]
    firstStep: int
    steps: int
    finalRoot: HashJson


class MadeOfJson(TypedDict):
    """The number of a task's initial tensors that come from the final state of ``task``."""

    task: HashJson
    tensors: int


class OriginJson(TypedDict):
    """A task in a merge graph, ``distance`` merges away from the requested one. ``footing`` is one of:

    - ``proven``: all its source tasks have settled, and their final states are the ones that were merged.
    - ``open``: some source tasks have yet to settle.
    - ``fallen``: a source task will never settle with the merged result, or is itself ``fallen``.
    """

    task: HashJson
    name: str | None
    status: Annotated[str, Word(TaskStatus)]
    solver: AccountJson | None
    steps: int
    distance: int
    footing: Footing
    madeOf: list[MadeOfJson]


class BroughtJson(TypedDict):
    """Weights that the submitter of ``task`` uploaded, such as a pretrained model's, and their state root.
    ``tensors`` and ``bytes`` are null if the program that read the weights was pruned."""

    task: HashJson
    root: HashJson
    tensors: int | None
    bytes: AmountJson | None


class ReadersJson(TypedDict):
    """A private task's allowlist: the accounts that can read it besides its submitter, and their group's name, if
    any."""

    group: str | None
    accounts: list[AccountJson]


class ModelJson(TypedDict):
    """What the network keeps of a task's final state: at most ``size`` bytes, for at most ``fee`` from the escrow.

    ``status`` is ``awaited`` from the proof until others have signed for the model, and then ``kept``. It is
    ``released`` or ``withheld`` only while the proof is at stake, and otherwise ``none``. ``until`` is the clock height
    by which an awaited model is due, or until which a kept one is kept. Settlement sets it to a week later.
    """

    size: AmountJson
    fee: AmountJson
    status: Annotated[str, Word(tasks.ModelStatus, ("none",))]
    placement: HashJson | None
    until: AmountJson | None


class StoredTaskJson(TaskSummaryJson):
    """A task's on-chain record, without its history. `TaskDetailJson` explains the fields, for the RPC reference."""

    lineage: list[AncestorJson]
    brought: BroughtJson | None
    spec: TaskSpecJson
    estimate: EstimateJson
    assurance: AssuranceJson
    requirements: RequirementsJson | None
    pool: DrawnPoolJson | None
    shortage: ShortageJson | None
    model: ModelJson | None
    price: AmountJson
    excluded: list[AccountJson]
    passedOver: list[AccountJson]
    reviewers: list[AccountJson]
    payments: list[PaymentJson]
    slashes: list[PaymentJson]
    deadline: AmountJson
    rules: int
    program: ProgramFiguresJson | None
    plan: PlanJson | None
    profile: ProfileJson | None
    proof: ProofJson | None
    result: ResultJson | None
    readers: ReadersJson | None
    losses: HashJson | None


Outlook = Literal["replacement", "no_other", "deadline"]


class SilenceJson(TypedDict):
    """A worker that should accept or compute a task, but is late in renewing its lease. It was last seen at ``since``.
    ``outlook`` is one of:

    - ``replacement``: the worker loses the job at clock height ``until``. It keeps the job if it returns first, or if
      no other worker qualifies by then.
    - ``no_other``: no other worker qualifies now. ``until`` is the job's deadline.
    - ``deadline``: the worker is not replaced early, and ``until`` is the job's deadline. This holds, for example,
      before it has accepted, in a task's last attempt, and during a demand.

    ``secondsLeft`` estimates the time to ``until`` from the rate of the latest blocks. If the node lacks those blocks,
    it assumes one block a slot. The estimate is 0 once the clock reaches ``until``, though the chain may replace the
    worker a little later.
    """

    account: AccountJson
    role: Annotated[str, Word(Role)]
    since: MomentJson
    outlook: Outlook
    until: AmountJson
    secondsLeft: int


class TaskDetailJson(StoredTaskJson):
    """A task's on-chain record. The first fields are those of `TaskSummary`.

    - ``disputes`` lists its latest disputes, ``continuedBy`` the latest tasks that continue it, and ``evaluatedBy`` the
      latest tasks that evaluate its model. All three need the index.
    - ``lineage`` lists up to 32 tasks that this one continues, nearest first. For earlier tasks, call `tasks_get`
      on the last task in that list.
    - ``brought`` describes the uploaded weights from which the training began, such as a pretrained model's. It is null
      if there are none, or if the first task is too far back to be in ``lineage``.
    - ``assurance`` assumes honest verifiers, and a solver that can be slashed.
    - ``pool`` is who could have been drawn to audit the latest proof. It is null before a draw, or if the runtime did
      not record it.
    - ``shortage`` is set while the proof waits for a pool that meets the ``requirements``.
    - ``model`` is null if the task was submitted before runtime version 8, or is pruned.
    - ``passedOver`` are workers that were absent or lacked the data. They are drawn again if nobody else qualifies.
    - ``reviewers`` are accounts that may not become the task's solver, because they were drawn to check the task, or
      won a dispute about it. An example is the verifier of an earlier solver's proof.
    - ``rules`` is the runtime version that the task's workers must support.
    - ``plan`` is set if the task has several step programs. The spec's ``program`` is then the plan's hash, and
      ``program`` describes the first of them.
    - ``readers`` is set if the task is private. Its workers are drawn from that allowlist.
    - ``losses`` is the blob with the loss of every step, once the solver has attached it. Each loss is a little-endian
      f32, and an unknown one has all bits set.
    - ``silences`` is the result of `tasks_silences`.

    Once the clock has advanced by 300,000 since settlement, the chain prunes the ``program``, ``plan``, ``profile``,
    ``requirements`` and ``proof``, which become null. A node with an index still returns the ``payments``.
    """

    continuedBy: list[HashJson]
    evaluatedBy: list[HashJson]
    disputes: list[DisputeSummaryJson]
    silences: list[SilenceJson]


ScoreStatus = Literal["scored", "computing", "unsettled", "private", "unavailable", "too_large", "invalid"]


class ScoreJson(TypedDict):
    """An evaluation's score. ``status`` is one of:

    - ``scored``: ``metrics`` are those of `solvent.evaluate`, the main one first. A metric that is not finite is null.
    - ``computing``: the node is computing the metrics; ask again.
    - ``unsettled``: the task has not settled.
    - ``private``: the task's results are encrypted.
    - ``unavailable``: the node cannot read or fetch the results, for example because their file was deleted.
    - ``too_large``: the results are in a file above 256 MiB.
    - ``invalid``: the task is not exact, or the solver's file differs from the settled state or lacks a row's result.
    """

    status: ScoreStatus
    scorer: str | None
    metrics: dict[str, float | None] | None


class TimelineEntryJson(EventJson):
    """An event of a task. ``kind`` is one of the timeline kinds. ``attempt`` says to which solver's attempt the event
    belongs. A heartbeat has a step and a loss. ``fellSilent`` is set if a worker lost its job by silence, before its
    deadline."""

    kind: str
    attempt: int
    signer: AccountJson | None
    extrinsicHash: HashJson | None
    step: NotRequired[int]
    loss: NotRequired[LossJson]
    fellSilent: NotRequired[bool]


class TimelineNewsJson(TypedDict):
    """A task's summary, and the entries that are new in its timeline."""

    task: TaskSummaryJson | None
    entries: list[TimelineEntryJson]


class PointJson(TypedDict):
    """A point of the loss curve."""

    attempt: int
    step: int
    loss: LossJson
    block: HeightJson
    time: TimeJson


class ValueJson(TensorJson):
    value: int


class InputJson(ValueJson):
    """A program input. ``kind`` is ``state``, ``batch`` (samples), ``scalar``, ``key`` (the seed of the task's
    random numbers) or ``noise`` (the seed of a perturbed replay's noise)."""

    kind: str
    name: str


class NodeJson(TypedDict):
    """A node of the graph. Despite its name, ``gas`` counts single scalar operations here, not thousands."""

    node: int
    op: str
    attributes: list[str]
    inputs: list[int]
    outputs: list[ValueJson]
    gas: AmountJson


class NamedValueJson(TypedDict):
    name: str
    value: int


class ProgramTotalsJson(TypedDict):
    """The lengths of a program's whole lists, and the scalar operations of one step."""

    inputs: int
    nodes: int
    state: int
    metrics: int
    gas: AmountJson


class ProgramJson(TypedDict):
    """A program's graph, or a page of it. ``state`` and ``metrics`` name its output values."""

    inputs: list[InputJson]
    nodes: list[NodeJson]
    state: list[NamedValueJson]
    metrics: list[NamedValueJson]
    totals: ProgramTotalsJson

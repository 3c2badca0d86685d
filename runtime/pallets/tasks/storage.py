"""Records, storage, events and errors of the tasks pallet."""

from __future__ import annotations

from enum import StrEnum

from solvent.runtime.codec import U32, U63, AccountId, Hash, Record
from solvent.runtime.deadlines import DeadlineQueue
from solvent.runtime.errors import DispatchError
from solvent.runtime.pallet import Pallet
from solvent.runtime.pallets.blobs import Item
from solvent.runtime.pallets.tasks.pricing import Estimate
from solvent.runtime.pallets.tasks.spec import NO_OPTIONS, Options, TaskSpec
from solvent.runtime.state import Map, State

PALLET = Pallet("tasks")


class TaskStatus(StrEnum):
    """The stage of a task between its submission and its end."""

    PROFILING = "profiling"
    POOLED = "pooled"
    ASSIGNED = "assigned"
    TRAINING = "training"
    PROVED = "proved"
    AUDITING = "auditing"
    DISPUTED = "disputed"
    SETTLED = "settled"
    FAILED = "failed"
    CANCELLED = "cancelled"
    EXPIRED = "expired"


PROFILING, POOLED, ASSIGNED, TRAINING, PROVED, AUDITING, DISPUTED, SETTLED, FAILED, CANCELLED, EXPIRED = map(
    str, TaskStatus
)
"""The values as plain strings, as records store them."""

WITH_SOLVER = (ASSIGNED, TRAINING, PROVED, AUDITING, DISPUTED)
"""A solver's bond is locked in these."""
LIVE = (PROFILING, POOLED, *WITH_SOLVER)
"""The escrow is held in these."""
OVER = (SETTLED, FAILED, CANCELLED, EXPIRED)
"""Nothing more happens to a task in these."""


class PaymentRole(StrEnum):
    """The purpose of a `Payment`."""

    SOLVER = "solver"
    VERIFIER = "verifier"
    TREASURY = "treasury"
    JACKPOT = "jackpot"
    LISTING = "listing"
    REFUND = "refund"
    CHALLENGER = "challenger"
    WHISTLEBLOWER = "whistleblower"
    AUDIT_REPAID = "audit_repaid"


class Payment(Record):
    """One sum that a task moved: who received it (or lost it, in the list of slashes), in which role.

    Roles: ``solver``, ``verifier``, ``treasury``, ``jackpot`` (the pot's share), ``listing`` (the treasury's fee for a
    task that came to nothing) and ``refund`` come from the escrow; ``challenger``, ``whistleblower`` and
    ``audit_repaid`` from a slashed worker, and so does a ``refund`` of what the submitter has spent in vain.
    """

    account: AccountId
    role: str
    amount: U63


class Task(Record):
    """One task. ``solver`` and ``final_root`` are empty while there is none; ``price`` is for a unit of gas: that of
    the solver or, before there is one, of the verifier that profiles the task.

    ``attempt`` counts assignments; ``turn`` counts changes, so that a deadline made stale by one is recognised.
    ``since`` is the block whose beacon draws next; ``deadline`` is the clock height at which the status times out
    (0: another pallet keeps the time). ``excluded`` may never work on the task again; ``reviewers`` have verified or
    challenged it and may not solve it. ``escrow`` is what is still held of the submitter.
    """

    submitter: AccountId
    spec: TaskSpec
    estimate: Estimate
    status: str
    attempt: U32
    turn: U32
    solver: bytes
    price: U63
    since: U63
    pooled: U63
    deadline: U63
    excluded: tuple[AccountId, ...]
    reviewers: tuple[AccountId, ...]
    escrow: U63
    final_root: bytes
    payments: tuple[Payment, ...]
    slashes: tuple[Payment, ...]


class Progress(Record):
    """The solver's latest heartbeat: steps done, the loss as f32 bits, the block it came in."""

    step: U63
    loss_bits: U32
    block: U63


class AuditPrograms(Record):
    """The roots of the two programs that are derived for a tolerant task (`tolerance`)."""

    perturbed: Hash
    distance: Hash


class Location(Record):
    """A URL that may serve a task's data outside the nodes' stores. It is a hint: bytes count only if they hash to
    ``root``. That is a blob's root, or a state's, which the URL then serves as one safetensors file."""

    root: Hash
    url: str


class Turn(Record):
    """A deadline: look at the task again if it is still at this turn."""

    task: Hash
    turn: U32


class Look(Record):
    """A scheduled attempt to draw a worker. It has the task's price ``limit``, the ``role`` and the times, so that a
    task which no ask meets can be postponed without reading it."""

    task: Hash
    turn: U32
    role: str
    limit: U63
    pooled: U63
    deadline: U63


class Requirements(Record):
    """What a submitter requires of a task's workers, so that its estimate holds (`tasks.options`).

    ``pool_stake`` is the least stake of the verifiers that could be drawn for an audit. Below it no solver is drawn,
    and a proof waits (`proofs.pools`). With ``slashable``, a solver must have declared a runtime version under which
    it loses its stake for any state that it withholds.
    """

    pool_stake: U63 = 0
    slashable: bool = False


NO_REQUIREMENTS = Requirements()
REQUIREMENTS_SINCE = 5
"""The first runtime version in which a task can have requirements."""

# --- storage

TASKS: Map[bytes, Task] = PALLET.map("tasks", Hash, Task)
PROGRAMS: Map[bytes, bytes] = PALLET.map("programs", Hash, bytes)
"""Program hash -> canonical bytes, of every program that a task has named."""
DISTINCT: Map[bytes, int] = PALLET.map("distinct", Hash, U32)
"""Program hash -> how many distinct nodes it has; none for those that were named under runtime version 1."""
RECOMPUTATION: Map[bytes, int] = PALLET.map("recomputation", Hash, U63)
"""Program hash -> its `recomputation_time`, if a task has named it with `Options.recompute`."""
AUDIT_PROGRAMS: Map[bytes, AuditPrograms] = PALLET.map("audit_programs", Hash, AuditPrograms)
"""What the audits of each tolerant task run besides its training program."""
DERIVED: Map[bytes, bytes] = PALLET.map("derived", Hash, Hash)
"""Task -> what a dispute about its solver's magnitudes runs, if there was one."""
NEEDS: Map[bytes, int] = PALLET.map("needs", Hash, U32)
"""Task -> the runtime version that its workers must know, where that is not the first one."""
OPTIONS: Map[bytes, Options] = PALLET.map("options", Hash, Options)
"""Task -> its options, if it has any (`options_of`)."""
REQUIREMENTS: Map[bytes, Requirements] = PALLET.map("requirements", Hash, Requirements)
"""Task -> its requirements, if it has any (`requirements_of`)."""
PROGRESS: Map[bytes, Progress] = PALLET.map("progress", Hash, Progress)
CURVES: Map[bytes, bytes] = PALLET.map("curves", Hash, Hash)
"""Task -> the blob with the loss of every step, if its solver has attached one (`curves`)."""
LOCATIONS: Map[bytes, tuple[Location, ...]] = PALLET.map("locations", Hash, tuple[Location, ...])
"""Task -> where its data and the state that it starts from may be had by URL, until the task is over."""
STARTS: Map[bytes, tuple[Item, ...]] = PALLET.map("starts", Hash, tuple[Item, ...])
"""Task -> the tensors of the state that it starts from, sorted by name, if it has any, until the task is over."""
DRAWABLE: Map[bytes, tuple[bytes, ...]] = PALLET.map("drawable", Hash, tuple[AccountId, ...])
"""Waiting task whose beacon is fixed -> the verifiers that it cannot do without, which may therefore not solve it. A
waiting task without an entry lacks its data or its verifiers."""
TURNS: DeadlineQueue[Turn] = DeadlineQueue(PALLET, "turns", Turn)
LOOKS: DeadlineQueue[Look] = DeadlineQueue(PALLET, "looks", Look)
RETRIES: DeadlineQueue[Look] = DeadlineQueue(PALLET, "retries", Look)
"""Tasks for which a draw has found nobody: they come after all others."""
USES: Map[bytes, int] = PALLET.map("uses", Hash, U32)
"""Program hash -> tasks that name the program, or for which it was derived."""
ENDED: DeadlineQueue[Turn] = DeadlineQueue(PALLET, "ended", Turn)
"""Tasks that are over, to be pruned (`pruning`)."""
RETENTION = 300_000
"""Blocks of the clock from their end until then: a week on a live network."""
SWEPT = 16
"""Entries of the first runtime version that a block takes over."""


def options_of(state: State, task: bytes) -> Options:
    """Return a task's options."""
    return OPTIONS.get(state, task) or NO_OPTIONS


def requirements_of(state: State, task: bytes) -> Requirements:
    """Return a task's requirements."""
    return REQUIREMENTS.get(state, task) or NO_REQUIREMENTS


def kept_until(ended: int) -> int:
    """Return the clock height at which a task that ``ended`` at that height is pruned."""
    return ended + RETENTION


# --- events


@PALLET.event
class Submitted(Record):
    """A task entered the chain with its price at the limit and its escrow."""

    task: Hash
    submitter: AccountId
    gas: U63
    solver_fee: U63
    verifier_fee: U63
    treasury_fee: U63
    escrow: U63


@PALLET.event
class Continued(Record):
    """Task ``successor`` was submitted, which starts from the final state of this settled ``task``."""

    task: Hash
    successor: Hash
    submitter: AccountId


@PALLET.event
class ProfileSought(Record):
    """The tolerant task waits for a verifier that measures its noise, until ``deadline``; ``reason`` says why."""

    task: Hash
    reason: str
    deadline: U63


@PALLET.event
class Pooled(Record):
    """The task waits for a solver until ``deadline``, after ``attempt`` earlier ones; ``reason`` says why."""

    task: Hash
    attempt: U32
    reason: str
    deadline: U63


@PALLET.event
class Assigned(Record):
    """A solver was drawn of ``candidates``; it is paid ``price`` for a unit of gas, ``lock`` of its bond is locked."""

    task: Hash
    solver: AccountId
    attempt: U32
    candidates: U32
    price: U63
    lock: U63
    deadline: U63


@PALLET.event
class Accepted(Record):
    """The solver trains; its proof is due by ``deadline``."""

    task: Hash
    solver: AccountId
    deadline: U63


@PALLET.event
class Progressed(Record):
    """A heartbeat of the solver: steps done, and the loss as the bits of an f32."""

    task: Hash
    step: U63
    loss_bits: U32


@PALLET.event
class AcceptanceMissed(Record):
    """The solver missed the deadline to accept, and was fined ``penalty``."""

    task: Hash
    solver: AccountId
    penalty: U63


@PALLET.event
class TrainingMissed(Record):
    """The solver delivered no proof in time and lost ``penalty``."""

    task: Hash
    solver: AccountId
    penalty: U63


@PALLET.event
class Located(Record):
    """The URLs of the task's data and start state were replaced by ``urls`` new ones."""

    task: Hash
    urls: U32


@PALLET.event
class StatusChanged(Record):
    """The task moved between proved, auditing and disputed."""

    task: Hash
    before: str
    after: str


@PALLET.event
class Paid(Record):
    """A task moved money: to ``account`` in ``role``, see `Payment`."""

    task: Hash
    account: AccountId
    role: str
    amount: U63


@PALLET.event
class Settled(Record):
    """The task settled: its final state root, and what each party received from the escrow."""

    task: Hash
    solver: AccountId
    final_root: Hash
    solver_paid: U63
    verifiers_paid: U63
    treasury_paid: U63
    jackpot_paid: U63
    refund: U63


@PALLET.event
class Failed(Record):
    """The task ended without a model: ``reason`` says why."""

    task: Hash
    reason: str
    refund: U63


@PALLET.event
class Cancelled(Record):
    """The task was cancelled before training began."""

    task: Hash
    refund: U63


@PALLET.event
class Expired(Record):
    """The task expired: no solver, or too few verifiers, took it at its price limit."""

    task: Hash
    refund: U63


# --- errors


@PALLET.error
class InvalidSpec(DispatchError):
    """The spec is malformed, out of bounds, or does not fit its programs."""


@PALLET.error
class InvalidProgram(DispatchError):
    """A program breaks a rule of the operator table or of its own bounds."""


@PALLET.error
class WrongBase(DispatchError):
    """The task to start from is unknown or not settled, or the first program reads another state than the start."""


@PALLET.error
class DuplicateTask(DispatchError):
    """This spec was submitted before: change its salt."""


@PALLET.error
class MarketFull(DispatchError):
    """The chain has too many waiting tasks. Submit again later."""


@PALLET.error
class UnknownTask(DispatchError):
    """There is no task with this id."""


@PALLET.error
class WrongStatus(DispatchError):
    """The task's status does not allow this call."""


@PALLET.error
class NotTheSolver(DispatchError):
    """Only the assigned solver may do this."""


@PALLET.error
class NotTheSubmitter(DispatchError):
    """Only the submitter may do this."""


@PALLET.error
class BadLocation(DispatchError):
    """A URL is too long or is not for the task's data or start state, or there are too many."""


@PALLET.error
class BadProgress(DispatchError):
    """The step is past the task's end, or before one that was reported already."""

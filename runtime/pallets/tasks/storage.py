"""Records, storage, events and errors of the tasks pallet.

Amounts are in units. A *clock height* is a value of `system.CLOCK`, the block count that deadlines use.
"""

from __future__ import annotations

from enum import StrEnum

from solvent.runtime.codec import U32, U63, AccountId, Hash, Record
from solvent.runtime.deadlines import DeadlineQueue
from solvent.runtime.errors import DispatchError
from solvent.runtime.pallet import Pallet
from solvent.runtime.pallets.blobs import Item
from solvent.runtime.pallets.tasks.outlines import ProgramFacts
from solvent.runtime.pallets.tasks.pricing import Estimate
from solvent.runtime.pallets.tasks.spec import NO_OPTIONS, Options, TaskSpec
from solvent.runtime.state import Map, State
from solvent.runtime.vm.check import Summary
from solvent.runtime.vm.plan import StepPlan

PALLET = Pallet("tasks")


class TaskStatus(StrEnum):
    """The stage of a task between its submission and its end. The package's docstring has the transitions."""

    PROFILING = "profiling"
    """A tolerant task waits for a verifier's measurement of its rounding noise, the *profile*."""
    POOLED = "pooled"
    """It waits for a solver to be drawn."""
    ASSIGNED = "assigned"
    """A solver was drawn, and must accept or decline."""
    TRAINING = "training"
    """The solver has accepted, and must register its proof."""
    PROVED = "proved"
    """The proof is registered, and no verifier has been drawn for it."""
    AUDITING = "auditing"
    """Verifiers were drawn. The task keeps this status during the challenge window."""
    DISPUTED = "disputed"
    """A claim of the solver or of a verifier is contested."""
    SETTLED = "settled"
    """The proof stood, and the workers are paid."""
    FAILED = "failed"
    """Its attempts are used up, or its profile found it unfit for tolerant mode."""
    CANCELLED = "cancelled"
    """The submitter cancelled it, or holders did not sign for its data."""
    EXPIRED = "expired"
    """No worker was drawn in time, or too many of the drawn workers declined the job."""


PROFILING, POOLED, ASSIGNED, TRAINING, PROVED, AUDITING, DISPUTED, SETTLED, FAILED, CANCELLED, EXPIRED = map(
    str, TaskStatus
)
"""The values as plain strings, as records store them."""

WITH_SOLVER = (ASSIGNED, TRAINING, PROVED, AUDITING, DISPUTED)
"""The statuses in which a solver's stake is locked."""
LIVE = (PROFILING, POOLED, *WITH_SOLVER)
"""The statuses in which the escrow is held."""
OVER = (SETTLED, FAILED, CANCELLED, EXPIRED)
"""The final statuses."""


class PaymentRole(StrEnum):
    """The purpose of a `Payment`."""

    SOLVER = "solver"
    """The solver's pay, from the escrow."""
    VERIFIER = "verifier"
    """The pay for an audit or a profile, from the escrow."""
    TREASURY = "treasury"
    """The treasury's share on top of the workers' pay, from the escrow."""
    JACKPOT = "jackpot"
    """A payment into the jackpot pool, from the escrow or from a slash."""
    LISTING = "listing"
    """The treasury's fee for a task that is cancelled, expires, or fails by a solver's missed deadline."""
    REFUND = "refund"
    """The rest of the escrow, or the submitter's compensation from a slash."""
    CHALLENGER = "challenger"
    """A winner's share of a solver's slash."""
    WHISTLEBLOWER = "whistleblower"
    """A winner's share of a verifier's slash."""
    AUDIT_REPAID = "audit_repaid"
    """The pay for the audit of a void proof, from the solver's slash."""
    STORAGE = "storage"
    """The pay of a holder or validator for keeping the model, from the escrow."""


class Payment(Record):
    """One payment, fine or slash of a task.

    The escrow pays the roles ``solver``, ``verifier``, ``storage``, ``treasury`` and ``listing``. A slash pays
    ``challenger``, ``whistleblower`` and ``audit_repaid``. Either can pay ``jackpot`` (into the jackpot pool) and
    ``refund``.

    ``listing`` is the fee that the treasury keeps of a task that ends early (`Estimate.listing_fee`). ``audit_repaid``
    is a verifier's pay for auditing a proof that was voided.
    """

    account: AccountId
    """Who received the amount or, in the list of slashes, lost it."""
    role: str
    """The purpose of the payment or, in the list of slashes, the worker's role."""
    amount: U63
    """The amount, in units."""


class Task(Record):
    """A training task on chain."""

    submitter: AccountId
    """The account that pays for the task."""
    spec: TaskSpec
    """What is to be trained. Its hash is the task's id."""
    estimate: Estimate
    """The fees, stakes and deadlines that were computed at submission."""
    status: str
    """A value of `TaskStatus`."""
    attempt: U32
    """The number of solvers drawn so far, without those that declined or were away (`lifecycle.pass_on`)."""
    turn: U32
    """A counter that `lifecycle.put_task` raises. A queued item with another turn is stale, and is ignored."""
    solver: bytes
    """The solver's account; empty while there is none."""
    price: U63
    """The solver's pay per gas. It is the price limit during profiling, and 0 while the task is pooled."""
    since: U63
    """The block whose stakes, and the beacon after it, decide the draw of the solver or of the profiling verifier."""
    pooled: U63
    """The block in which the task last began to wait for such a draw."""
    deadline: U63
    """The clock height at which the status times out; 0 if another pallet keeps the time, or the task is over."""
    excluded: tuple[AccountId, ...]
    """Earlier solvers, but for those in `PASSED`, and verifiers whose profile was refuted. They are never drawn for the
    task again."""
    reviewers: tuple[AccountId, ...]
    """Verifiers that were drawn for a profile or a void proof, and challengers that refuted either. They may not solve
    the task."""
    escrow: U63
    """What is still held of the submitter's balance."""
    final_root: bytes
    """The root of the trained state; empty until the task settles."""
    payments: tuple[Payment, ...]
    """What was paid for the task, in order. Pruning keeps only the rewards of challengers and whistleblowers."""
    slashes: tuple[Payment, ...]
    """The fines and slashes of its workers, in order. After 128, further fines have only their events."""


class Progress(Record):
    """The solver's latest heartbeat."""

    step: U63
    """The number of steps done."""
    loss_bits: U32
    """The latest loss, as the bits of an f32."""
    block: U63
    """The block that included the heartbeat."""


class AuditPrograms(Record):
    """The roots of the two programs that are derived for a tolerant task (`tolerance`)."""

    perturbed: Hash
    """The training program with added rounding noise."""
    distance: Hash
    """The program that compares the end states of a segment."""


class Location(Record):
    """A URL that may serve a task's data outside the nodes' stores. It is only a hint."""

    root: Hash
    """What the content must hash to: a blob's root, or a state's, which is served as one safetensors file."""
    url: str
    """Where to download it."""


class Turn(Record):
    """A queue item that refers to a task, as long as the task has not moved on."""

    task: Hash
    """The task's id."""
    turn: U32
    """The `Task.turn` for which the item was scheduled."""


class Look(Record):
    """A scheduled attempt to draw a worker.

    It repeats some of the task's fields, so that a task which no ask meets can be postponed without reading it.
    """

    task: Hash
    """The task's id."""
    turn: U32
    """The `Task.turn` for which the item was scheduled."""
    role: str
    """The role of the worker that the task waits for."""
    limit: U63
    """The task's price limit."""
    pooled: U63
    """The block in which the task began to wait."""
    deadline: U63
    """The clock height at which the task expires."""


class Requirements(Record):
    """What a submitter requires of a task's workers (`tasks.options`). The submitter relies on these conditions when it
    estimates how well the task will be checked."""

    pool_stake: U63 = 0
    """The least stake that the task's pool, the verifiers that could be drawn for it, must have. The chain draws no
    solver while the pool has less. Once the solver has posted its proof, the chain checks again, and a shortage then
    delays the draw of verifiers for a limited time (`proofs.pools`). Both checks require less while verifiers are
    absent (`pool.compute_required_stake`)."""
    slashable: bool = False
    """Whether the submitter requires a solver that has declared runtime version 4 or later. Older solvers are not
    slashed for every checkpoint that they withhold."""


NO_REQUIREMENTS = Requirements()
REQUIREMENTS_SINCE = 5
"""The first runtime version in which a task can have requirements."""

# --- storage

TASKS: Map[bytes, Task] = PALLET.map("tasks", Hash, Task)
"""Task id -> the task."""
PROGRAMS: Map[bytes, bytes] = PALLET.map("programs", Hash, bytes)
"""Program hash -> its canonical bytes, while a task that is not pruned uses it."""
SUMMARIES: Map[bytes, Summary] = PALLET.map("summaries", Hash, Summary)
"""Program hash -> its counts and totals. A program from before runtime version 7 gets them when it is first read."""
INDEXES: Map[bytes, bytes] = PALLET.map("indexes", Hash, bytes)
"""Program hash -> its index (`solvent.runtime.vm.index`), if it has a summary."""
DISTINCT: Map[bytes, int] = PALLET.map("distinct", Hash, U32)
"""Program hash -> how many distinct nodes it has; none for those that were named under runtime version 1."""
RECOMPUTATION: Map[bytes, int] = PALLET.map("recomputation", Hash, U63)
"""Program hash -> its `recomputation_time`, a bound if it is deep, if a task has named it with `Options.recompute`."""
FACTS: Map[bytes, ProgramFacts] = PALLET.map("facts", Hash, ProgramFacts)
"""Program hash -> what a submission needs to know of it, if it was stored by its own call (`stored_programs`)."""
PLANS: Map[bytes, StepPlan] = PALLET.map("plans", Hash, StepPlan)
"""Plan hash -> the plan, while a task that is not pruned names it."""
SEGMENT_OPERATIONS: Map[bytes, tuple[int, ...]] = PALLET.map("segment_operations", Hash, tuple[U63, ...])
"""Task with a plan -> the scalar operations of each training segment, from segment 1."""
AUDIT_PROGRAMS: Map[bytes, AuditPrograms] = PALLET.map("audit_programs", Hash, AuditPrograms)
"""Tolerant task -> the programs that its audits run besides the training program."""
DERIVED: Map[bytes, bytes] = PALLET.map("derived", Hash, Hash)
"""Task -> the root of the program that disputes about its solver's magnitudes run, once there is such a dispute."""
NEEDS: Map[bytes, int] = PALLET.map("needs", Hash, U32)
"""Task -> the runtime version that its workers must know, where that is not the first one."""
OPTIONS: Map[bytes, Options] = PALLET.map("options", Hash, Options)
"""Task -> its options, if it has any (`options_of`)."""
REQUIREMENTS: Map[bytes, Requirements] = PALLET.map("requirements", Hash, Requirements)
"""Task -> its requirements, if it has any (`requirements_of`)."""
REQUIRED_AT: Map[bytes, int] = PALLET.map("required_at", Hash, U63)
"""Written only by runtime version 7, and declared so that its entries are pruned."""
PASSED: Map[bytes, tuple[bytes, ...]] = PALLET.map("passed", Hash, tuple[AccountId, ...])
"""Task that is not over -> the latest workers that were away or lacked its data (`lifecycle.pass_over`). They are drawn
for it only if nobody else qualifies."""
PROGRESS: Map[bytes, Progress] = PALLET.map("progress", Hash, Progress)
"""Task -> its solver's latest heartbeat."""
CURVES: Map[bytes, bytes] = PALLET.map("curves", Hash, Hash)
"""Task -> the blob with the loss of every step, if its solver has attached one (`curves`)."""
LOCATIONS: Map[bytes, tuple[Location, ...]] = PALLET.map("locations", Hash, tuple[Location, ...])
"""Task -> where its data and the state that it starts from may be had by URL, until the task is over."""
STARTS: Map[bytes, tuple[Item, ...]] = PALLET.map("starts", Hash, tuple[Item, ...])
"""Task -> the tensors of the state that it starts from, sorted by name, if it has any, until the task is over."""
FROZEN: Map[bytes, tuple[bytes, ...]] = PALLET.map("frozen", Hash, tuple[bytes, ...])
"""Task whose demands leave frozen tensors out (`frozen`) -> for each tensor of its state, sorted by name, its root if
it is frozen, and otherwise empty bytes."""
DRAWABLE: Map[bytes, tuple[bytes, ...]] = PALLET.map("drawable", Hash, tuple[AccountId, ...])
"""Waiting task whose beacon is fixed -> the verifiers that it cannot do without, which may therefore not solve it. A
waiting task without an entry lacks its data or its verifiers."""
TURNS: DeadlineQueue[Turn] = DeadlineQueue(PALLET, "turns", Turn)
"""Draws that are due, and solvers' deadlines (`assignment.process_turns`)."""
LOOKS: DeadlineQueue[Look] = DeadlineQueue(PALLET, "looks", Look)
"""Waiting tasks, which move to `TURNS` once an ask meets their price limit or they expire
(`assignment.process_looks`)."""
RETRIES: DeadlineQueue[Look] = DeadlineQueue(PALLET, "retries", Look)
"""Tasks for which a draw has found nobody: they come after all others."""
USES: Map[bytes, int] = PALLET.map("uses", Hash, U32)
"""Program or plan hash -> its reference count: the tasks that run it, and the accounts that have just stored it."""
ENDED: DeadlineQueue[Turn] = DeadlineQueue(PALLET, "ended", Turn)
"""Tasks that are over, to be pruned (`pruning`)."""
RETENTION = 300_000
"""Clock blocks from a task's end until it is pruned: a week on a live network."""
SWEPT = 16
"""How many entries from runtime version 1 a sweep migrates in one block."""


def options_of(state: State, task: bytes) -> Options:
    """Return a task's options."""
    return OPTIONS.get(state, task) or NO_OPTIONS


def requirements_of(state: State, task_id: bytes) -> Requirements:
    """Return a task's requirements."""
    return REQUIREMENTS.get(state, task_id) or NO_REQUIREMENTS


def kept_until(ended: int) -> int:
    """Return the clock height at which a task that ``ended`` at that height is pruned."""
    return ended + RETENTION


# --- events


@PALLET.event
class Submitted(Record):
    """A task was submitted. Its fees are calculated at its price limit, and held in escrow."""

    task: Hash
    """The task's id."""
    submitter: AccountId
    """The account that pays for the new task."""
    gas: U63
    """The gas of the initialisation and all training steps."""
    solver_fee: U63
    """The solver's fee at the price limit."""
    verifier_fee: U63
    """The largest fee of one verifier."""
    treasury_fee: U63
    """The treasury's largest share."""
    escrow: U63
    """What is held of the submitter's balance."""


@PALLET.event
class Continued(Record):
    """Task ``successor`` was submitted, which starts from the final state of this settled ``task``."""

    task: Hash
    """The id of the settled task."""
    successor: Hash
    """The id of the new task."""
    submitter: AccountId
    """The account that pays for the new task."""


@PALLET.event
class ProfileSought(Record):
    """The tolerant task waits until ``deadline`` for a verifier to measure its noise. ``reason`` says why it waits."""

    task: Hash
    """The task's id."""
    reason: str
    """Why the task waits, such as "submitted"."""
    deadline: U63
    """The clock height at which the task expires."""


@PALLET.event
class Pooled(Record):
    """The task waits for a solver until ``deadline``, for the given ``reason``. ``attempt`` counts the attempts used so
    far."""

    task: Hash
    """The task's id."""
    attempt: U32
    """The number of attempts used so far."""
    reason: str
    """Why the task waits, such as "submitted"."""
    deadline: U63
    """The clock height at which the task expires."""


@PALLET.event
class Assigned(Record):
    """A solver was drawn from among ``candidates`` solvers. It is paid ``price`` per gas, and stakes ``lock``."""

    task: Hash
    """The task's id."""
    solver: AccountId
    """The solver's account."""
    attempt: U32
    """The number of this attempt, from 1."""
    candidates: U32
    """How many unpaused solvers asked at most the price limit, whether they qualified or not."""
    price: U63
    """The solver's pay per gas."""
    lock: U63
    """The solver's stake, without its reserve."""
    deadline: U63
    """The clock height by which the solver must accept."""


@PALLET.event
class Accepted(Record):
    """The solver accepted the task. Its proof is due by ``deadline``."""

    task: Hash
    """The task's id."""
    solver: AccountId
    """The solver's account."""
    deadline: U63
    """The clock height by which the solver must register its proof."""


@PALLET.event
class Progressed(Record):
    """The solver sent a heartbeat: the number of steps done, and the loss as the bits of an f32."""

    task: Hash
    """The task's id."""
    step: U63
    """The number of steps done."""
    loss_bits: U32
    """The latest loss, as the bits of an f32."""


@PALLET.event
class AcceptanceMissed(Record):
    """The solver missed the deadline to accept, and was fined ``penalty``."""

    task: Hash
    """The task's id."""
    solver: AccountId
    """The solver's account."""
    penalty: U63
    """The fine that was taken from its stake."""


@PALLET.event
class TrainingMissed(Record):
    """The solver delivered no proof in time and lost ``penalty``."""

    task: Hash
    """The task's id."""
    solver: AccountId
    """The solver's account."""
    penalty: U63
    """The fine that was taken from its stake."""


@PALLET.event
class Located(Record):
    """The URLs of the task's data and start state were replaced. ``urls`` counts the new ones."""

    task: Hash
    """The task's id."""
    urls: U32
    """The number of URLs that the task has now."""


@PALLET.event
class StatusChanged(Record):
    """The task became proved, auditing or disputed."""

    task: Hash
    """The task's id."""
    before: str
    """The previous `TaskStatus`."""
    after: str
    """The new `TaskStatus`."""


@PALLET.event
class Paid(Record):
    """The task paid ``amount`` to ``account``. ``role`` is the purpose, as in a `Payment`."""

    task: Hash
    """The task's id."""
    account: AccountId
    """The recipient."""
    role: str
    """A value of `PaymentRole`."""
    amount: U63
    """What was paid."""


@PALLET.event
class Settled(Record):
    """The task settled. The fields give its final state root, and what each party received from the escrow."""

    task: Hash
    """The task's id."""
    solver: AccountId
    """The solver's account."""
    final_root: Hash
    """The root of the trained state."""
    solver_paid: U63
    """The solver's pay for its gas, without that for a longer challenge window."""
    verifiers_paid: U63
    """All verifiers' pay for their audits, without that for a longer challenge window."""
    treasury_paid: U63
    """The treasury's share on top of these two."""
    jackpot_paid: U63
    """The share of the jackpot pool."""
    refund: U63
    """The rest of the escrow, which went back to the submitter."""


@PALLET.event
class Failed(Record):
    """The task ended without a model: ``reason`` says why."""

    task: Hash
    """The task's id."""
    reason: str
    """Why the last solver was dropped, or why the task is unfit for tolerant mode."""
    refund: U63
    """The rest of the escrow, which went back to the submitter."""


@PALLET.event
class Cancelled(Record):
    """The task was cancelled before training began."""

    task: Hash
    """The task's id."""
    refund: U63
    """The rest of the escrow, which went back to the submitter."""


@PALLET.event
class Expired(Record):
    """The task expired: no worker was drawn in time, or too many of the drawn workers declined the job.

    No worker is drawn if there is no solver, or there are too few verifiers, at the task's price limit.
    """

    task: Hash
    """The task's id."""
    refund: U63
    """The rest of the escrow, which went back to the submitter."""


# --- errors


@PALLET.error
class InvalidSpec(DispatchError):
    """The spec is malformed, out of bounds, or does not fit its programs."""


@PALLET.error
class InvalidProgram(DispatchError):
    """A program breaks a rule of the operator table or of its own bounds."""


@PALLET.error
class UnknownProgram(DispatchError):
    """A plan names a program that is not stored, or was stored without the schedule that the task needs."""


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

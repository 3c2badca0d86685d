"""Records, storage and errors of the proofs pallet."""

from __future__ import annotations

from enum import StrEnum

from solvent.runtime.codec import U32, U63, AccountId, Hash, Record
from solvent.runtime.deadlines import DeadlineQueue
from solvent.runtime.errors import DispatchError
from solvent.runtime.pallet import Pallet
from solvent.runtime.pallets.workers.presence import SilenceCheck
from solvent.runtime.state import Map

PALLET = Pallet("proofs")


class AuditStatus(StrEnum):
    """The stage of a verifier's audit. The pallet's docstring has the transitions."""

    DRAWN = "drawn"
    """The verifier must accept or decline."""
    ACCEPTED = "accepted"
    """It has committed to its secrets, and waits for the beacon that selects its segments."""
    OPENED = "opened"
    """Its segments are fixed. It must replay them and give a verdict."""
    PASSED = "passed"
    """It has passed its segments and opened a witness."""
    FAILED = "failed"
    """Its verdict calls a segment false, and it must open a dispute about that. The audit itself has not failed."""
    DISPUTING = "disputing"
    """It disputes a segment that it failed."""
    ACCUSING = "accusing"
    """It has reported that a segment of a tolerant task is out of tolerance. The solver may dispute that."""
    SEALED = "sealed"
    """It has passed its segments and committed to two witnesses, and waits for the beacon that selects one."""
    CALLED = "called"
    """That beacon is final. The verifier must open the selected witness."""
    CONFIRMED = "confirmed"
    """The solver has lost to it: in a dispute, by an accusation, or over a demanded state."""
    REPLACED = "replaced"
    """It declined, missed a deadline or was refuted. The audit no longer counts."""
    VOIDED = "voided"
    """It passed a segment over which the proof was voided. That proves nothing against it, so it is not slashed."""


# `AuditStatus` as plain strings, which is what records hold.
DRAWN = str(AuditStatus.DRAWN)
ACCEPTED = str(AuditStatus.ACCEPTED)
OPENED = str(AuditStatus.OPENED)
PASSED = str(AuditStatus.PASSED)
FAILED = str(AuditStatus.FAILED)
DISPUTING = str(AuditStatus.DISPUTING)
ACCUSING = str(AuditStatus.ACCUSING)
SEALED = str(AuditStatus.SEALED)
CALLED = str(AuditStatus.CALLED)
CONFIRMED = str(AuditStatus.CONFIRMED)
REPLACED = str(AuditStatus.REPLACED)
VOIDED = str(AuditStatus.VOIDED)


UNDECIDED = (DRAWN, ACCEPTED, OPENED, SEALED, CALLED, FAILED, DISPUTING, ACCUSING)
"""The statuses in which an audit keeps the challenge window from opening."""
MAY_OBJECT = (OPENED, FAILED, DISPUTING, ACCUSING)
"""The statuses of a verifier that is replaying, or has found an error. A doomed proof waits for these audits."""


class BoardPhase(StrEnum):
    """The stage of a proof. The pallet's docstring has the transitions."""

    SEARCHING = "searching"
    """Verifiers are being drawn. Those drawn so far already work."""
    AUDITS_RUN = "auditing"
    """The audits are still running; only the search for verifiers has ended."""
    WINDOW = "window"
    """The challenge window: third parties may commit to challenges, and bet on witnesses."""
    HEARING = "hearing"
    """Challengers reveal their commitments, and their disputes are played."""
    REVEALING = "revealing"
    """Verifiers show whether their witnesses were forced errors, and whistleblowers reveal their bets."""
    VOID = "void"
    """The solver has lost, and its attempt is over."""
    DONE = "done"
    """The task has settled."""


# `BoardPhase` as plain strings, which is what records hold.
SEARCHING = str(BoardPhase.SEARCHING)
AUDITS_RUN = str(BoardPhase.AUDITS_RUN)
WINDOW = str(BoardPhase.WINDOW)
HEARING = str(BoardPhase.HEARING)
REVEALING = str(BoardPhase.REVEALING)
VOID = str(BoardPhase.VOID)
DONE = str(BoardPhase.DONE)


QUIET = "quiet"
"""An appointment's status: process the board, because every dispute about it has ended."""


class Proof(Record):
    """A proof-of-learning: the solver's claim of the state in which each segment of a task ends."""

    task: Hash
    """The task's id."""
    attempt: U32
    """The task's attempt (`Task.attempt`), which tells its successive proofs apart."""
    solver: AccountId
    """The solver's account."""
    checkpoints: tuple[Hash, ...]
    """The state root at the end of each segment. Segment 0 is the initialisation."""
    magnitudes: tuple[U32, ...]
    """In a tolerant task, how far each training segment moved the whole state, as f32 bits; otherwise empty."""
    manifest: Hash
    """The blob root of the manifest that locates the checkpoints' files."""
    registered: U63
    """The block in which the proof was registered."""


class Audit(Record):
    """One verifier's audit of a proof. A field is empty or 0 until the audit reaches the stage that sets it."""

    verifier: AccountId
    """The verifier's account."""
    status: str
    """An `AuditStatus`."""
    commitment: bytes
    """The `draw_commitment` to ``secret``, posted on acceptance."""
    accepted: U63
    """The block in which the verifier accepted."""
    beacon: bytes
    """The beacon after block ``accepted``. With ``secret``, it selects the segments."""
    secret: bytes
    """The secret behind ``commitment``, stored with the verdict or accusation."""
    segments: tuple[U32, ...]
    """The segments that the verdict or accusation covers, ascending."""
    failed: tuple[U32, ...]
    """Those of ``segments`` that the verifier found wrong."""
    gas: U63
    """The gas that the verifier is paid for."""
    deadline: U63
    """The clock height at which the verifier's time ends, or a beacon is first looked for; 0 for none."""
    forcing: bytes
    """The `forcing_commitment` to the secret that decides whether an error is forced."""
    seals: tuple[Hash, ...]
    """After a passing verdict, the `witness_seal` of the true witness and of a false one, ascending."""
    sealed: U63
    """The block of the verdict."""
    decider: bytes
    """The beacon after block ``sealed``. It selects the seal to open, with the forcing secret, and a full audit's
    sample."""
    witness: bytes
    """The witness that the verifier opened, which may be a forced error."""
    jackpot: U63
    """The reward for finding a forced error in this audit, in units."""
    proven: bool
    """Whether the witness has stood a challenge window, and so takes no more bets."""
    required: tuple[U32, ...]
    """The segments to audit besides the drawn ones; in a full audit, the verifier's share."""
    reported: tuple[U32, ...]
    """In a tolerant task, the segments that the verifier's reports have passed."""

    @classmethod
    def drawn(cls, verifier: bytes, *, required: tuple[int, ...], deadline: int) -> Audit:
        """Return the audit of a newly drawn verifier, which must accept before clock height ``deadline``."""
        return cls(
            verifier=verifier,
            status=DRAWN,
            commitment=b"",
            accepted=0,
            beacon=b"",
            secret=b"",
            segments=(),
            failed=(),
            gas=0,
            deadline=deadline,
            forcing=b"",
            seals=(),
            sealed=0,
            decider=b"",
            witness=b"",
            jackpot=0,
            proven=False,
            required=required,
            reported=(),
        )


class Board(Record):
    """The phase of a task's latest proof, and all its audits."""

    attempt: U32
    """The task's attempt (`Task.attempt`), which tells its successive proofs apart."""
    phase: str
    """A `BoardPhase`."""
    audits: tuple[Audit, ...]
    """The audits in the order of their draws. An index never changes, but a replaced audit can be overwritten."""
    since: U63
    """The block whose beacon draws the next verifiers."""
    begun: U63
    """The clock height from which the latest search, challenge window or phase ``revealing`` counts."""
    window: U63
    """The clock height at which the phase ``window`` or ``revealing`` ends; in a hearing, the block that began it."""
    disputes: U32
    """The number of open disputes with the solver, including demands for states."""
    commitments: U32
    """The number of challenges that are committed to and not yet revealed."""
    contested: U32
    """The number of open disputes about verifiers' reports and passes."""
    required: tuple[U32, ...]
    """The segments that each new verifier must audit (`required_segments`)."""


class Result(Record):
    """What remains of a settled task's proof after pruning."""

    manifest: Hash
    """The blob root of the manifest that locates the model."""
    audited: bool
    """Whether its audit was complete. If it was pruned before runtime version 8: whether any verifier passed it."""


class Appointment(Record):
    """An item of this pallet's deadline queues. It is never cancelled: the hook checks whether it still applies."""

    task: Hash
    """The task's id."""
    attempt: U32
    """The task's attempt (`Task.attempt`), which tells its successive proofs apart."""
    place: U63
    """The audit's index. For a search, the block whose beacon draws; in `REVELATIONS`, the number of audits; else 0."""
    status: str
    """The `AuditStatus` or `BoardPhase` that the deadline was set for, or `QUIET`."""


class DisputeKey(Record):
    """The key of an open dispute with a solver, or of an open demand for a state.

    One account may have both about a segment: a solver that withholds a state from others may give it to the demander.
    """

    task: Hash
    """The task's id."""
    segment: U32
    """The segment that is disputed, or whose start state is demanded."""
    challenger: AccountId
    """The account that disputes or demands."""
    is_demand: bool
    """Whether this is a demand."""


# --- storage

PROOFS: Map[bytes, Proof] = PALLET.map("proofs", Hash, Proof)
"""Task -> its latest proof."""
AUDITS: Map[bytes, Board] = PALLET.map("audits", Hash, Board)
"""Task -> the board of its latest proof."""
RESULTS: Map[bytes, Result] = PALLET.map("results", Hash, Result)
"""Settled task whose proof is pruned -> its result."""
DISPUTES: Map[DisputeKey, int] = PALLET.map("disputes", DisputeKey, U32)
"""Open disputes -> the attempt that they are about."""
CONTESTED: Map[tuple[bytes, bytes, bytes], int] = PALLET.map("contested", tuple[Hash, AccountId, AccountId], U63)
"""(task, verifier, challenger) -> the open dispute about that verifier's pass."""
DELIVERIES: Map[bytes, int] = PALLET.map("deliveries", AccountId, U63)
"""Solver -> the end of its queue of deliveries, up to runtime version 7. Empty in later versions."""
PLACED_STATES: Map[bytes, tuple[bytes, ...]] = PALLET.map("placed_states", Hash, tuple[Hash, ...])
"""Task -> the placements that answered demands, which are released when its proof ends."""
APPOINTMENTS: DeadlineQueue[Appointment] = DeadlineQueue(PALLET, "appointments", Appointment)
"""The deadlines of audits and boards, which `process_appointments` handles."""
SEARCHES: DeadlineQueue[Appointment] = DeadlineQueue(PALLET, "searches", Appointment)
"""Repeated draws of verifiers. They have their own queue, so that proofs which find none delay no others."""
SILENCE_CHECKS: DeadlineQueue[SilenceCheck] = DeadlineQueue(PALLET, "silence_checks", SilenceCheck)
"""The verifiers that `silence` looks at."""
REVELATIONS: DeadlineQueue[Appointment] = DeadlineQueue(PALLET, "revelations", Appointment)
"""Boards that the jackpot pallet must look at: their windows have ended, or they are over."""

# --- errors


@PALLET.error
class WrongCheckpoints(DispatchError):
    """The proof does not list one root for the initial state and for every checkpoint."""


@PALLET.error
class WrongStart(DispatchError):
    """The proof of a task that continues another one starts from another state than that ended in."""


@PALLET.error
class WrongMagnitudes(DispatchError):
    """The proof of a tolerant task lists one magnitude for every training segment, that of an exact task none."""


@PALLET.error
class NoProof(DispatchError):
    """The task has no registered proof, or that was voided, or the task has settled."""


@PALLET.error
class NotTheVerifier(DispatchError):
    """The account was not drawn to audit this proof."""


@PALLET.error
class WrongAuditStatus(DispatchError):
    """The audit's status does not allow this call."""


@PALLET.error
class WrongSecret(DispatchError):
    """The secret is not the one committed to."""


@PALLET.error
class BadVerdict(DispatchError):
    """The failed segments are not among those drawn, or not ascending; or a tolerant verdict lacks reports."""


@PALLET.error
class WrongSeal(DispatchError):
    """Witness and salt do not hash to one of the verdict's two seals, or the seals are not two in ascending order."""


@PALLET.error
class NoOpenShare(DispatchError):
    """The proof has no share that this verifier can take over now."""


@PALLET.error
class UnknownSegment(DispatchError):
    """The task has no such segment."""


@PALLET.error
class NotOwed(DispatchError):
    """Nobody has to deliver this state now."""


@PALLET.error
class WindowClosed(DispatchError):
    """Challenges are committed to while the window is open, and states demanded before it ends."""


@PALLET.error
class NotHeardYet(DispatchError):
    """Challenges are opened when the window has ended and the block that ended it is final."""


@PALLET.error
class RoleConflict(DispatchError):
    """The account has another role on this task, which bars it from challenging this segment."""


@PALLET.error
class CommitFirst(DispatchError):
    """Only a verifier that failed a segment, or the submitter before the window, disputes without a commitment."""


@PALLET.error
class NoExactClaim(DispatchError):
    """The solver of a tolerant task claims no exact end of a training segment: dispute what verifiers report of it."""


@PALLET.error
class AlreadyDisputed(DispatchError):
    """The account disputes this segment already."""

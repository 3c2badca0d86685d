"""Records, storage and errors of the proofs pallet."""

from __future__ import annotations

from enum import StrEnum

from solvent.runtime.codec import U32, U63, AccountId, Hash, Record
from solvent.runtime.deadlines import DeadlineQueue
from solvent.runtime.errors import DispatchError
from solvent.runtime.pallet import Pallet
from solvent.runtime.state import Map

PALLET = Pallet("proofs")


class AuditStatus(StrEnum):
    """The stage of a verifier's audit; `Audit` explains each."""

    DRAWN = "drawn"
    ACCEPTED = "accepted"
    OPENED = "opened"
    PASSED = "passed"
    FAILED = "failed"
    DISPUTING = "disputing"
    ACCUSING = "accusing"
    SEALED = "sealed"
    CALLED = "called"
    CONFIRMED = "confirmed"
    REPLACED = "replaced"
    VOIDED = "voided"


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
"""An audit in one of these keeps the challenge window from starting."""
MAY_OBJECT = (OPENED, FAILED, DISPUTING, ACCUSING)
"""Verifiers with these have begun to replay, or have found something: a proof that is doomed waits for it."""


class BoardPhase(StrEnum):
    """The stage of a proof; `Board` explains each."""

    SEARCHING = "searching"
    AUDITS_RUN = "auditing"
    WINDOW = "window"
    HEARING = "hearing"
    REVEALING = "revealing"
    VOID = "void"
    DONE = "done"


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
    """A proof-of-learning: the state root after the initialisation and at every checkpoint, and where the artifacts
    lie (``manifest`` is a blob root). ``registered`` is the block it came in. Of a tolerant task, ``magnitudes`` say
    how far each training segment moved the whole state, as f32 bits."""

    task: Hash
    attempt: U32
    solver: AccountId
    checkpoints: tuple[Hash, ...]
    magnitudes: tuple[U32, ...]
    manifest: Hash
    registered: U63


class Audit(Record):
    """One verifier's audit of a proof.

    ``drawn``: the verifier must accept; ``accepted``: it committed to a secret in block ``accepted``; ``opened``: the
    ``beacon`` is there, so segments are fixed and a verdict is due; ``sealed`` or ``failed``: ``secret``, ``segments``
    and ``failed`` are known; ``called``: the ``decider``, a beacon after the verdict, is there, and one of the
    ``seals`` must be opened; ``passed``: the ``witness`` is known; a failed one must dispute (``disputing``);
    ``accusing``: its report says that a segment of a tolerant task is too far off, which the solver may dispute now;
    ``confirmed``: the solver lost to it, or withheld what it needed;
    ``replaced``: it counts no more; ``voided``: it passed a segment about which the solver then lost a dispute by
    silence, which says nothing: it is repaid. ``deadline`` is a clock height, 0 for none; ``gas`` is what the
    verdict's replay took. ``forcing`` is the commitment to the secret that decides about a forced error, ``sealed`` the
    block of the verdict, ``jackpot`` what a forced error of this audit pays. The witness of a ``proven`` one has stood
    its window. ``required`` are segments that it must audit besides those that it draws (`draw`), or its share of a
    full audit (`shares`). In a tolerant task, ``reported`` are the segments that a report of it has passed.
    """

    verifier: AccountId
    status: str
    commitment: bytes
    accepted: U63
    beacon: bytes
    secret: bytes
    segments: tuple[U32, ...]
    failed: tuple[U32, ...]
    gas: U63
    deadline: U63
    forcing: bytes
    seals: tuple[Hash, ...]
    sealed: U63
    decider: bytes
    witness: bytes
    jackpot: U63
    proven: bool
    required: tuple[U32, ...]
    reported: tuple[U32, ...]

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
    """All audits of the latest proof of a task, those of replaced verifiers too.

    ``phase``: ``searching`` for verifiers, ``auditing``, the challenge ``window`` until clock height ``window``;
    the ``hearing`` of challenges that were committed to, which began in block ``window``; ``revealing`` whose witness
    was a forced error, then ``done``; ``void`` after disputes that the solver lost. ``since`` is the
    block whose beacon draws the next verifiers. The search, or the window, began at clock height ``begun``.
    ``disputes`` counts the open ones, and ``commitments`` the challenges that somebody has committed to and not
    revealed yet. ``contested`` counts open disputes about verifiers' reports and passes; ``required`` are the segments
    that the next verifiers must audit in any case (`draw.required_segments`); if no verifier is found, those of one
    drawn audit are added for whistleblowers.
    """

    attempt: U32
    phase: str
    audits: tuple[Audit, ...]
    since: U63
    begun: U63
    window: U63
    disputes: U32
    commitments: U32
    contested: U32
    required: tuple[U32, ...]


class Result(Record):
    """What remains of a settled task's proof after pruning: the ``manifest`` that locates the model, and whether any
    verifier ``audited`` it."""

    manifest: Hash
    audited: bool


class Appointment(Record):
    """A deadline. ``status`` of an audit: look at audit ``place`` if it still has it. A phase of the board: look at the
    board if it is still in it; while searching, ``place`` is the block whose beacon draws."""

    task: Hash
    attempt: U32
    place: U63
    status: str


class DisputeKey(Record):
    """Who disputes which segment of which task, or (``is_demand``) demands the state that it starts from. Somebody may
    do both at once: solvers that withhold a state from all others may well give it to those who demand it."""

    task: Hash
    segment: U32
    challenger: AccountId
    is_demand: bool


# --- storage

PROOFS: Map[bytes, Proof] = PALLET.map("proofs", Hash, Proof)
"""The latest proof of each task."""
AUDITS: Map[bytes, Board] = PALLET.map("audits", Hash, Board)
RESULTS: Map[bytes, Result] = PALLET.map("results", Hash, Result)
"""The results of settled tasks whose proofs are pruned."""
DISPUTES: Map[DisputeKey, int] = PALLET.map("disputes", DisputeKey, U32)
"""Open disputes -> the attempt that they are about."""
CONTESTED: Map[tuple[bytes, bytes, bytes], int] = PALLET.map("contested", tuple[Hash, AccountId, AccountId], U63)
"""(task, verifier, challenger) -> the open dispute about that verifier's pass."""
DELIVERIES: Map[bytes, int] = PALLET.map("deliveries", AccountId, U63)
"""Solver -> the clock height until which it takes to deliver the states that were demanded, one after the other."""
PLACED_STATES: Map[bytes, tuple[bytes, ...]] = PALLET.map("placed_states", Hash, tuple[Hash, ...])
"""Placements of states of each task's proof, to be released with it."""
APPOINTMENTS: DeadlineQueue[Appointment] = DeadlineQueue(PALLET, "appointments", Appointment)
SEARCHES: DeadlineQueue[Appointment] = DeadlineQueue(PALLET, "searches", Appointment)
"""Repeated draws of verifiers. They have their own queue, so that proofs which find none delay no others."""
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
    """The task has no registered proof, or it was voided."""


@PALLET.error
class NotTheVerifier(DispatchError):
    """The account was not drawn to audit this proof, or was replaced."""


@PALLET.error
class WrongAuditStatus(DispatchError):
    """The audit's status does not allow this call."""


@PALLET.error
class WrongSecret(DispatchError):
    """The secret is not the one committed to."""


@PALLET.error
class BadVerdict(DispatchError):
    """The failed segments are not among those drawn, or not in ascending order."""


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
    """Only a verifier that failed a segment opens its dispute at once; everybody else commits to a challenge first."""


@PALLET.error
class NoExactClaim(DispatchError):
    """The solver of a tolerant task claims no exact end of a training segment: dispute what verifiers report of it."""


@PALLET.error
class AlreadyDisputed(DispatchError):
    """The account disputes this segment already."""

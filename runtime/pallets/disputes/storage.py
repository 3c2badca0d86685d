"""The records, storage, events and errors of the disputes pallet."""

from __future__ import annotations

from enum import StrEnum

from solvent.runtime.codec import U32, U63, AccountId, Hash, Record
from solvent.runtime.deadlines import DeadlineQueue
from solvent.runtime.dispute.moves import InvalidMove
from solvent.runtime.dispute.parameters import DisputeParameters
from solvent.runtime.dispute.records import Descent, Evidence, Game, Verdict
from solvent.runtime.errors import DispatchError
from solvent.runtime.pallet import Pallet
from solvent.runtime.pallets import system
from solvent.runtime.state import Map, State

PALLET = Pallet("disputes")


class ClaimKind(StrEnum):
    """The kind of claim that a dispute is about. `Dispute` explains each value."""

    PROOF = "proof"
    WITNESS = "witness"
    REPORT = "report"
    MAGNITUDE = "magnitude"
    PROFILE = "profile"


class DisputeStatus(StrEnum):
    """The status of a dispute."""

    OPEN = "open"
    CHALLENGER_WON = "challenger_won"
    DEFENDER_WON = "defender_won"


# `ClaimKind` as plain strings, which is what records hold.
PROOF = str(ClaimKind.PROOF)
WITNESS = str(ClaimKind.WITNESS)
REPORT = str(ClaimKind.REPORT)
MAGNITUDE = str(ClaimKind.MAGNITUDE)
PROFILE = str(ClaimKind.PROFILE)

# `DisputeStatus` as plain strings, which is what records hold.
OPEN = str(DisputeStatus.OPEN)
CHALLENGER_WON = str(DisputeStatus.CHALLENGER_WON)
DEFENDER_WON = str(DisputeStatus.DEFENDER_WON)


BEFORE_ANY = 0
"""The attempt of what is said about a task that no solver has been given yet: about its profile."""


class Dispute(Record):
    """One dispute about the proof of an ``attempt``.

    Its kind is the disputed claim. ``proof``: the solver's checkpoint. ``witness``: a verifier's claim about a state
    inside the segment. ``report``: claim ``part`` of a verifier's report. ``magnitude``: the solver's claim of how far
    the segment moved the state. ``profile``: claim ``part`` of a verifier's noise profile. ``moves`` were played, and
    ``defender_blocks`` and ``challenger_blocks`` are left on the clocks.

    ``waits_for`` is ``defender`` or ``challenger``, or empty at the end. That party's clock has run since clock height
    ``since``, and runs out at ``deadline``. ``ended`` is the block in which it ended, or 0. A winning challenger's
    reward is known once all disputes about the proof have ended (`proofs.LOSSES`).
    """

    task: Hash
    attempt: U32
    kind: str
    segment: U32
    part: U32
    challenger: AccountId
    defender: AccountId
    bond: U63
    status: str
    opened: U63
    moves: U32
    waits_for: str
    defender_blocks: U63
    challenger_blocks: U63
    since: U63
    deadline: U63
    ended: U63


class Commitment(Record):
    """A hidden challenge of the proof of an ``attempt`` (`BEFORE_ANY`: of the task's profile). ``bond`` is held until
    it is revealed."""

    task: Hash
    attempt: U32
    challenger: AccountId
    commitment: Hash
    bond: U63


class NotRevealed(Record):
    """A commitment's deadline. It is forfeited if it ``could_be`` revealed; otherwise that is checked again."""

    number: U63
    could_be: bool


class LoggedMove(Record):
    """One move of a finished or running dispute: who played what, how long it was, and where the game stood then."""

    mover: str
    kind: str
    bytes: U32
    level: str
    width: U63
    height: U63
    index: U63
    block: U63


class Timeout(Record):
    """A dispute's deadline: the mover loses if the number of moves is still the same."""

    dispute: U63
    moves: U32


class Line(Record):
    """The open disputes about a proof: the ``first`` and the ``last`` one's number."""

    first: U63
    last: U63


class Link(Record):
    """A dispute's neighbours in the list of open disputes. `open_disputes.END` stands for none."""

    before: U63
    after: U63


class DemandKey(Record):
    """The state that a segment of a task starts from."""

    task: Hash
    segment: U32


class Demand(Record):
    """The ``number``-th demand for a state from the solver of an attempt.

    ``by_verifier``: the demander drew the segment. ``answered``: the solver has placed the state under the name
    ``placement``, which it must do before clock height ``deadline``; that is extended whenever the placement outlasts
    its time. It is ``open`` until the state is available or the demand has failed.
    """

    attempt: U32
    number: U32
    demander: AccountId
    by_verifier: bool
    placement: Hash
    deadline: U63
    answered: bool
    open: bool


class Sealed(Record):
    """The roots of the ``tensors`` that holders store encrypted, and the ``public`` key of their secret."""

    tensors: tuple[Hash, ...]
    public: Hash


class DemandDue(Record):
    """A demand's deadline, which applies only if it is still about that placement."""

    key: DemandKey
    placement: Hash


# --- storage

NEXT = PALLET.value("next", U63, 0)
"""The number of the next dispute."""
OLDEST = PALLET.value("oldest", U63, 0)
"""The number of the first one that is not forgotten."""
DISPUTES: Map[int, Dispute] = PALLET.map("disputes", U63, Dispute)
GAMES: Map[int, Game] = PALLET.map("games", U63, Game)
"""Only of open disputes."""
VERDICTS: Map[int, Verdict] = PALLET.map("verdicts", U63, Verdict)
MOVES: Map[tuple[int, int], LoggedMove] = PALLET.map("moves", tuple[U63, U32], LoggedMove)
"""(dispute, number from 0) -> the move, for clients that draw the descent."""
NEXT_COMMITMENT = PALLET.value("next_commitment", U63, 0)
"""The number of the next commitment."""
COMMITMENTS: Map[int, Commitment] = PALLET.map("commitments", U63, Commitment)
REVELATIONS: DeadlineQueue[NotRevealed] = DeadlineQueue(PALLET, "revelations", NotRevealed)
LINES: Map[bytes, Line] = PALLET.map("lines", Hash, Line)
"""Task -> the line of open disputes about the proof that stands, in the order of their opening (`open_disputes`)."""
LINKS: Map[int, Link] = PALLET.map("links", U63, Link)
"""Dispute -> its neighbours, while it is open."""
TIMEOUTS: DeadlineQueue[Timeout] = DeadlineQueue(PALLET, "timeouts", Timeout)
FROM_RESERVE: Map[int, bool] = PALLET.map("from_reserve", U63, bool)
"""The open disputes whose bond was taken from the challenger's worker bond, and returns there if it wins."""
TASK_REPLAYS: Map[tuple[bytes, bytes], int] = PALLET.map("task_replays", tuple[Hash, AccountId], U63)
"""(task, party) -> the clock height by which the party can have done the replays that it owes in this task."""
REPLAYS: Map[bytes, int] = PALLET.map("replays", AccountId, U63)
"""Party -> that clock height for all tasks together, up to runtime version 5. Empty in later versions."""
DEMANDS: Map[DemandKey, Demand] = PALLET.map("demands", DemandKey, Demand)
"""The last demand of each segment."""
SEALED: Map[bytes, Sealed] = PALLET.map("sealed", Hash, Sealed)
"""Placement -> what its holders have sealed, as long as the demand for it is known."""
APPEALS: Map[bytes, bool] = PALLET.map("appeals", Hash, bool)
"""Placements of unanswered demands for a state that holders have already signed for: validators will hold these."""
DEMANDS_SINCE = PALLET.value("demands_since", U63, 0)
"""The first block in which states could be demanded without holders; 0 under runtimes that do not allow it."""
DEMAND_DUES: DeadlineQueue[DemandDue] = DeadlineQueue(PALLET, "demand_dues", DemandDue)

# --- events


@PALLET.event
class CommitmentMade(Record):
    """Somebody committed to a challenge with ``bond``, and must reveal it in the hearing."""

    number: U63
    task: Hash
    challenger: AccountId
    bond: U63


@PALLET.event
class CommitmentEnded(Record):
    """A commitment was ``revealed`` (the dispute holds a bond of its own), or ``forfeited`` to the treasury."""

    number: U63
    task: Hash
    challenger: AccountId
    how: str
    bond: U63


@PALLET.event
class StateDemanded(Record):
    """The solver must place the state that a segment starts from by ``deadline``."""

    task: Hash
    segment: U32
    demander: AccountId
    by_verifier: bool
    deadline: U63


@PALLET.event
class StateDelivered(Record):
    """The state is available under the name ``placement``: everybody can replay the segment."""

    task: Hash
    segment: U32
    placement: Hash


@PALLET.event
class StateRejected(Record):
    """A ``reader`` proved that holders were given the wrong start state of a segment. The solver has lost to it."""

    task: Hash
    segment: U32
    solver: AccountId
    reader: AccountId


@PALLET.event
class StateWithheld(Record):
    """The solver did not answer a demand, or did not serve the state: the proof will be void."""

    task: Hash
    segment: U32
    solver: AccountId
    demander: AccountId


@PALLET.event
class DisputeOpened(Record):
    """A challenger disputes a segment; the defender must move before clock height ``deadline``."""

    dispute: U63
    task: Hash
    segment: U32
    challenger: AccountId
    defender: AccountId
    bond: U63
    deadline: U63


@PALLET.event
class MovePlayed(Record):
    """Move ``number`` was legal. ``phase`` is what the game waits for now, ``turn`` from whom, until ``deadline``.

    The move that ends a game has phase ``decided``, and the event of the decision follows.
    """

    dispute: U63
    number: U32
    mover: str
    kind: str
    bytes: U32
    phase: str
    turn: str
    level: str
    width: U63
    height: U63
    index: U63
    deadline: U63


@PALLET.event
class DisputeDecided(Record):
    """A dispute ended. A losing challenger paid its ``bond``: ``to_treasury`` units, and the rest to the defender."""

    dispute: U63
    task: Hash
    segment: U32
    challenger: AccountId
    defender: AccountId
    winner: str
    reason: str
    evidence: Evidence
    trail: tuple[Descent, ...]
    bond: U63
    to_treasury: U63


# --- errors


@PALLET.error
class AlreadyDemanded(DispatchError):
    """This checkpoint has already been demanded. Fetch it from its holders once it is placed."""


@PALLET.error
class NotDemanded(DispatchError):
    """There is no open demand for this checkpoint."""


@PALLET.error
class WrongState(DispatchError):
    """The tensors do not hash to the registered checkpoint."""


@PALLET.error
class WrongPart(DispatchError):
    """The bytes or the key proof do not match that part of the encrypted checkpoint."""


@PALLET.error
class NothingWrong(DispatchError):
    """That part of the encrypted checkpoint is correct, so it cannot be rejected."""


PALLET.error(InvalidMove)


@PALLET.error
class UnknownDispute(DispatchError):
    """There is no dispute with this number."""


@PALLET.error
class DisputeEnded(DispatchError):
    """The dispute is over."""


@PALLET.error
class NotAParty(DispatchError):
    """Only the challenger and the defender can move in a dispute."""


@PALLET.error
class ClockEmpty(DispatchError):
    """The clock ran out before this move: the dispute is lost with the next block."""


@PALLET.error
class UnknownCommitment(DispatchError):
    """The account has no open commitment with this number."""


@PALLET.error
class WrongRevelation(DispatchError):
    """Segment and salt do not hash to the commitment."""


@PALLET.error
class StaleMove(DispatchError):
    """The move is out of date: it was sent twice, or the dispute has moved on."""


# --- what every part of the pallet reads


def parameters(state: State) -> DisputeParameters:
    """Return this network's dispute parameters."""
    return system.parameters(state).disputes


def commitment_reason(number: int) -> bytes:
    """Return the hold reason of a commitment's bond."""
    return b"commit:" + number.to_bytes(8, "big")


def bond_reason(number: int) -> bytes:
    """Return the hold reason of a dispute's bond."""
    return b"dispute:" + number.to_bytes(8, "big")

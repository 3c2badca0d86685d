"""The records, storage, events and errors of the disputes pallet."""

from __future__ import annotations

from enum import StrEnum

from solvent.runtime.codec import U32, U63, AccountId, Hash, Record, encode
from solvent.runtime.deadlines import DeadlineQueue
from solvent.runtime.dispute.moves import InvalidMove
from solvent.runtime.dispute.parameters import DisputeParameters
from solvent.runtime.dispute.records import Descent, Evidence, Game, Verdict
from solvent.runtime.errors import DispatchError
from solvent.runtime.pallet import Pallet
from solvent.runtime.pallets import system
from solvent.runtime.state import Map, State
from solvent.runtime.trees import hash_tagged

PALLET = Pallet("disputes")


class ClaimKind(StrEnum):
    """The kind of claim that a dispute is about."""

    PROOF = "proof"
    """A solver's checkpoint."""
    WITNESS = "witness"
    """A verifier's claim of a state inside a segment, or its pass of the segment's end."""
    REPORT = "report"
    """One claim of a verifier's report on a tolerant task."""
    MAGNITUDE = "magnitude"
    """A solver's claim of how far a segment moved the state."""
    PROFILE = "profile"
    """One claim of a verifier's noise profile."""


class DisputeStatus(StrEnum):
    """The status of a dispute."""

    OPEN = "open"
    """The game is being played."""
    CHALLENGER_WON = "challenger_won"
    """The claim was refuted, or its defender timed out."""
    DEFENDER_WON = "defender_won"
    """The claim was not refuted, or its challenger timed out."""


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
"""An attempt that no proof has. It marks commitments and losses about a profile, and the demands of a pruned task."""


class Dispute(Record):
    """One dispute: its claim, its parties and their clocks.

    A winning challenger's reward is in `proofs.LOSSES`, once the defender has been slashed.
    """

    task: Hash
    """The task's id."""
    attempt: U32
    """The task's attempt (`Task.attempt`), which tells its successive proofs apart."""
    kind: str
    """A `ClaimKind`."""
    segment: U32
    """The segment that the claim is about."""
    part: U32
    """The index of the claim in a report or profile; 1 for a verifier's pass; otherwise 0."""
    challenger: AccountId
    """The challenger's account."""
    defender: AccountId
    """The account whose claim is disputed."""
    bond: U63
    """The bond that was due at the opening, in units. What is held can differ (`fees`, `opening.start`)."""
    status: str
    """A `DisputeStatus`."""
    opened: U63
    """The block in which it opened."""
    moves: U32
    """The number of moves played."""
    waits_for: str
    """The party whose turn it is, ``defender`` or ``challenger``; empty once it has ended."""
    defender_blocks: U63
    """The blocks left on the defender's clock, before the current turn."""
    challenger_blocks: U63
    """The blocks left on the challenger's clock, before the current turn."""
    since: U63
    """The clock height from which the current turn counts. It is in the future while that party owes replays."""
    deadline: U63
    """The clock height at which that party's clock runs out."""
    ended: U63
    """The block in which it ended; 0 while it is open."""


class Commitment(Record):
    """A challenge that is not yet revealed."""

    task: Hash
    """The task's id."""
    attempt: U32
    """The attempt whose proof is challenged, or `BEFORE_ANY` for the task's profile."""
    challenger: AccountId
    """The challenger's account."""
    commitment: Hash
    """The hash that hides what is challenged."""
    bond: U63
    """The units that are held until it is revealed."""


class NotRevealed(Record):
    """A scheduled check of whether a commitment has expired."""

    number: U63
    """The commitment's number."""
    could_be: bool
    """Whether it could already be revealed at the last check. If so, it is now forfeited."""


class LoggedMove(Record):
    """One move of a dispute, and where the game stood after it; for the last move, before it."""

    mover: str
    """``defender`` or ``challenger``."""
    kind: str
    """The class name of the move."""
    bytes: U32
    """The move's encoded size."""
    level: str
    """The kind of tree that the game descends (`Level`)."""
    width: U63
    """The number of leaves of that tree."""
    height: U63
    """The height of the disputed node."""
    index: U63
    """The index of that node, among those of its height."""
    block: U63
    """The block of the move."""


class Timeout(Record):
    """The deadline of one turn of a dispute."""

    dispute: U63
    """The dispute's number."""
    moves: U32
    """The number of moves before that turn. If there are still no more, the party whose turn it is loses."""


class Line(Record):
    """The ends of the linked list of a task's open disputes."""

    first: U63
    """The number of the oldest one."""
    last: U63
    """The number of the newest one."""


class Link(Record):
    """A dispute's neighbours in the list of its task's open disputes."""

    before: U63
    """The number of the previous one, or `open_disputes.END`."""
    after: U63
    """The number of the next one, or `open_disputes.END`."""


class DemandKey(Record):
    """The key of a state that can be demanded."""

    task: Hash
    """The task's id."""
    segment: U32
    """The segment that starts from the state; one past the last for the final state."""


class Demand(Record):
    """A demand that a solver or verifier, the *debtor*, publish one state of a proof."""

    attempt: U32
    """The task's attempt (`Task.attempt`), which tells its successive proofs apart."""
    number: U32
    """The number of earlier demands for this segment, which makes ``placement`` unique."""
    demander: AccountId
    """The account that demanded the state."""
    by_verifier: bool
    """Whether the demander is a verifier whose audit needs the state."""
    placement: Hash
    """The id of the state's placement in the blobs pallet."""
    deadline: U63
    """The clock height before which the debtor must answer and serve the state. It moves on whenever the placement
    outlasts its time."""
    answered: bool
    """Whether the debtor has posted the state's tensor roots. It must do so again if validators found no bytes."""
    open: bool
    """True until the state is delivered, or the demand has failed."""


class Sealed(Record):
    """What a demanded state of a private task must decrypt to."""

    tensors: tuple[Hash, ...]
    """The roots of the plaintext tensors, sorted by name."""
    public: Hash
    """The public key of the secret with which they are encrypted."""


class DemandDue(Record):
    """A scheduled check of a demand: of its answer, of its placement, or of whether it can be pruned."""

    key: DemandKey
    """The demanded state."""
    placement: Hash
    """The demand's placement id. If that has changed, the item is about an earlier demand, and is skipped."""


# --- storage

NEXT = PALLET.value("next", U63, 0)
"""The number of the next dispute."""
OLDEST = PALLET.value("oldest", U63, 0)
"""The number of the oldest dispute that is not pruned."""
DISPUTES: Map[int, Dispute] = PALLET.map("disputes", U63, Dispute)
"""Number -> the dispute, open or ended."""
GAMES: Map[int, Game] = PALLET.map("games", U63, Game)
"""Open dispute -> the state of its game."""
VERDICTS: Map[int, Verdict] = PALLET.map("verdicts", U63, Verdict)
"""Ended dispute -> its verdict."""
MOVES: Map[tuple[int, int], LoggedMove] = PALLET.map("moves", tuple[U63, U32], LoggedMove)
"""(dispute, number from 0) -> the move, for clients that draw the descent."""
NEXT_COMMITMENT = PALLET.value("next_commitment", U63, 0)
"""The number of the next commitment."""
COMMITMENTS: Map[int, Commitment] = PALLET.map("commitments", U63, Commitment)
"""Number -> the commitment, until it is revealed or forfeited."""
REVELATIONS: DeadlineQueue[NotRevealed] = DeadlineQueue(PALLET, "revelations", NotRevealed)
"""The deadlines of commitments, which `process_commitments` handles."""
LINES: Map[bytes, Line] = PALLET.map("lines", Hash, Line)
"""Task -> the ends of its list of open disputes, if it has any (`open_disputes`)."""
LINKS: Map[int, Link] = PALLET.map("links", U63, Link)
"""Dispute -> its neighbours, while it is open."""
TIMEOUTS: DeadlineQueue[Timeout] = DeadlineQueue(PALLET, "timeouts", Timeout)
"""The deadlines of moves, which `process_timeouts` handles."""
FROM_RESERVE: Map[int, bool] = PALLET.map("from_reserve", U63, bool)
"""The open disputes whose bond was taken from the challenger's worker bond, and returns there if it wins."""
TASK_REPLAYS: Map[tuple[bytes, bytes], int] = PALLET.map("task_replays", tuple[Hash, AccountId], U63)
"""(task, party) -> the clock height by which the party can have done the replays that it owes in this task."""
REPLAYS: Map[bytes, int] = PALLET.map("replays", AccountId, U63)
"""Party -> that clock height for all tasks together, up to runtime version 5. Empty in later versions."""
DEMANDS: Map[DemandKey, Demand] = PALLET.map("demands", DemandKey, Demand)
"""State -> the latest demand for it."""
SEALED: Map[bytes, Sealed] = PALLET.map("sealed", Hash, Sealed)
"""Placement of an encrypted state -> what it must decrypt to, as long as its demand is stored."""
DEBTORS: Map[bytes, bytes] = PALLET.map("debtors", Hash, AccountId)
"""Placement of a stored demand -> the verifier that owes its state. Without an entry, the solver does."""
ROUND_ENDS: Map[bytes, int] = PALLET.map("round_ends", Hash, U63)
"""Placement of an answered demand -> the deadline of the validators' round, when it was last checked."""
APPEALS: Map[bytes, bool] = PALLET.map("appeals", Hash, bool)
"""Placements of unanswered demands for a state that holders have already signed for: validators will hold these."""
DEMANDS_SINCE = PALLET.value("demands_since", U63, 0)
"""The first block in which states could be demanded without holders; 0 under runtimes that do not allow it."""
DEMAND_DUES: DeadlineQueue[DemandDue] = DeadlineQueue(PALLET, "demand_dues", DemandDue)
"""The deadlines of demands, which `process_demands` handles."""

# --- events


@PALLET.event
class CommitmentMade(Record):
    """An account committed to a challenge, and must reveal it in the hearing."""

    number: U63
    """The commitment's number."""
    task: Hash
    """The task's id."""
    challenger: AccountId
    """The challenger's account."""
    bond: U63
    """The units that are held until then."""


@PALLET.event
class CommitmentEnded(Record):
    """A commitment was revealed, or has expired."""

    number: U63
    """The commitment's number."""
    task: Hash
    """The task's id."""
    challenger: AccountId
    """The challenger's account."""
    how: str
    """``revealed``: the bond is released, and the dispute holds its own. ``forfeited``: it goes to the treasury."""
    bond: U63
    """The commitment's bond, in units."""


@PALLET.event
class StateDemanded(Record):
    """A checkpoint was demanded of a solver or, in a full audit, of a verifier."""

    task: Hash
    """The task's id."""
    segment: U32
    """The segment that starts from the state; one past the last for the final state."""
    demander: AccountId
    """The account that demanded the state."""
    by_verifier: bool
    """Whether the demander is a verifier whose audit needs the state."""
    deadline: U63
    """The clock height before which it must be delivered."""


@PALLET.event
class StateDelivered(Record):
    """A committee has signed receipts for a demanded checkpoint, which now counts as available."""

    task: Hash
    """The task's id."""
    segment: U32
    """The segment that starts from the state."""
    placement: Hash
    """The id of the state's placement in the blobs pallet."""


@PALLET.event
class StateRejected(Record):
    """A reader of a private task proved that the solver delivered a wrong encrypted checkpoint. The solver has lost to
    that reader."""

    task: Hash
    """The task's id."""
    segment: U32
    """The segment that starts from the state."""
    solver: AccountId
    """The solver's account."""
    reader: AccountId
    """The reader's account."""


@PALLET.event
class StateWithheld(Record):
    """The solver did not answer a demand, or did not serve the checkpoint: the proof will be void."""

    task: Hash
    """The task's id."""
    segment: U32
    """The segment that starts from the state."""
    solver: AccountId
    """The solver's account."""
    demander: AccountId
    """The account that demanded the state."""


@PALLET.event
class VerifierWithheld(Record):
    """The verifier of a full audit did not deliver a demanded checkpoint, or encrypted it wrongly."""

    task: Hash
    """The task's id."""
    segment: U32
    """The segment that starts from the state."""
    verifier: AccountId
    """The verifier's account."""


@PALLET.event
class DisputeOpened(Record):
    """A dispute began. The defender moves first."""

    dispute: U63
    """The dispute's number."""
    task: Hash
    """The task's id."""
    segment: U32
    """The segment that the claim is about."""
    challenger: AccountId
    """The challenger's account."""
    defender: AccountId
    """The account whose claim is disputed."""
    bond: U63
    """The bond that is due from the challenger, in units."""
    deadline: U63
    """The clock height before which the defender must move."""


@PALLET.event
class MovePlayed(Record):
    """A legal move was played. If it ended the game, `DisputeDecided` follows."""

    dispute: U63
    """The dispute's number."""
    number: U32
    """The number of moves before this one."""
    mover: str
    """``defender`` or ``challenger``."""
    kind: str
    """The class name of the move."""
    bytes: U32
    """The move's encoded size."""
    phase: str
    """What the game waits for now (`Phase`), or ``decided``."""
    turn: str
    """The party that moves next; empty once decided."""
    level: str
    """The kind of tree that the game descends (`Level`)."""
    width: U63
    """The number of leaves of that tree."""
    height: U63
    """The height of the disputed node."""
    index: U63
    """The index of that node, among those of its height."""
    deadline: U63
    """The clock height before which the next move is due; 0 once decided."""


@PALLET.event
class DisputeDecided(Record):
    """A dispute ended, by a move or by a timeout."""

    dispute: U63
    """The dispute's number."""
    task: Hash
    """The task's id."""
    segment: U32
    """The segment that the claim is about."""
    challenger: AccountId
    """The challenger's account."""
    defender: AccountId
    """The account whose claim is disputed."""
    winner: str
    """``defender`` or ``challenger``."""
    reason: str
    """Why the game ended (`Reason`); ``silence`` for a timeout."""
    evidence: Evidence
    """The operation at which it ended, as far as that is known."""
    trail: tuple[Descent, ...]
    """The trees that it descended."""
    bond: U63
    """The units that a losing challenger forfeited; 0 if it won."""
    to_treasury: U63
    """The treasury's part of those. The defender received the rest."""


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


def placement_name(key: DemandKey, attempt: int, number: int) -> bytes:
    """Return the id of a state's placement, which differs each time that the state is demanded."""
    return hash_tagged(b"solvent:demanded", encode((key.task, key.segment, attempt, number)))


def bond_reason(number: int) -> bytes:
    """Return the hold reason of a dispute's bond."""
    return b"dispute:" + number.to_bytes(8, "big")

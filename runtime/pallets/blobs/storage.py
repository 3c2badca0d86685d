"""The records, storage, events and errors of the blobs pallet."""

from __future__ import annotations

from enum import StrEnum

from solvent.runtime.blob_parameters import BlobParameters
from solvent.runtime.codec import U32, U63, AccountId, Hash, Record
from solvent.runtime.deadlines import DeadlineQueue
from solvent.runtime.errors import DispatchError
from solvent.runtime.pallet import Pallet
from solvent.runtime.pallets import system
from solvent.runtime.pallets.session.storage import Member
from solvent.runtime.sortition import Sortition
from solvent.runtime.state import Map, State, Value

PALLET = Pallet("blobs")


class PlacementStatus(StrEnum):
    """The status of a placement. The package's docstring has the transitions."""

    DRAWING = "drawing"
    """It waits for the beacon that draws a committee."""
    PLACING = "placing"
    """A committee is fetching the blobs, and too few have signed so far."""
    PLACED = "placed"
    """Enough seats have signed: the blobs are available."""
    FAILED = "failed"
    """Too few signed by the last committee's deadline. Nobody is paid."""
    LOST = "lost"
    """It was placed, but unanswered chunk challenges or changes of the validator set have left too few receipts."""


DRAWING, PLACING, PLACED, FAILED, LOST = map(str, PlacementStatus)
"""The statuses as plain strings, which is what records hold."""
OPEN = (DRAWING, PLACING, PLACED, LOST)
"""Statuses in which the pot is held, and seats are answerable for what they signed."""

COMMITTEES = 2
"""Committees of holders that are asked for a task's data, before the validators are."""


class Holder(Record):
    """A storage provider: a full node that stores blobs for others."""

    account: AccountId
    """The holder's account."""
    bond: U63
    """Its whole bond, in units."""
    locked: U63
    """The part of the bond that backs its seats."""
    seats: U32
    """How many committees it sits on."""
    since: U63
    """The block in which it last registered or added to its bond. Draws that go by an earlier block skip it."""
    leaving: bool
    """Whether it has asked to leave, or was slashed. It is then not drawn, and gets its bond back with its last
    seat."""
    faults: U63
    """How often it was slashed."""
    slashed: U63
    """The sum of those slashes, in units."""


class Item(Record):
    """One blob of a placement."""

    root: Hash
    """The root of the Merkle tree over its 4 KiB chunks."""
    size: U63
    """Its size, in bytes."""


class Seat(Record):
    """A seat in a committee."""

    holder: AccountId
    """The account of the holder or validator."""
    signed: bool
    """Whether it has attested that it stores every blob of the placement."""


class Placement(Record):
    """The committee that keeps some blobs until they are released, and its pay. `ITEMS` lists the blobs."""

    payer: AccountId
    """The account of which the pot is held."""
    status: str
    """A value of `PlacementStatus`."""
    committees: U32
    """How many committees have been asked. A round of validators raises it to at least `COMMITTEES`."""
    since: U63
    """The block whose stakes, and the beacon after it, draw the committee."""
    deadline: U63
    """The clock height by which the committee must sign; 0 while it is being drawn."""
    seats: tuple[Seat, ...]
    """The seats that have signed, and those that still may."""
    pot: U63
    """The units that are held to pay the committee."""
    pay: U63
    """What each seat that signed receives on release, as far as the pot reaches."""
    lock: U63
    """What each seat locks of its holder's bond; 0 for validators."""


class Fallback(Record):
    """The validators' part in a placement."""

    validators: tuple[Member, ...]
    """The validators that were asked in this round; none while it is the holders' turn."""
    reporters: tuple[AccountId, ...]
    """Those that have reported the state as missing in this round."""


class Keeping(Record):
    """The terms of a *lasting* placement: a task's data or its model, which may be needed for weeks."""

    room: U63
    """The bytes that a receipt also promises to keep free, for the task's model."""
    within: bytes
    """For a model, the id of its task, whose placement has reserved the room for it. Empty for a task's data."""


class ChallengeKey(Record):
    """The key of a challenge: a placement, an item, a chunk and a holder."""

    placement: Hash
    """The placement's id."""
    holder: AccountId
    """The account of the holder or validator."""
    item: U32
    """The blob's index in the placement."""
    chunk: U63
    """The chunk's index in the blob."""


class Challenge(Record):
    """A chunk challenge: the challenger, its bond, and the holder's deadline."""

    challenger: AccountId
    """The account that asked for the chunk."""
    bond: U63
    """What the challenger loses if the chunk is posted, in units."""
    deadline: U63
    """The clock height by which the chunk must be posted."""


class Due(Record):
    """A scheduled draw or deadline of a placement. It is stale once another committee has been asked."""

    placement: Hash
    """The placement's id."""
    status: str
    """``drawing`` for a committee's draw, or ``placing`` for the end of its time to sign."""
    committees: U32
    """The `Placement.committees` for which the item was scheduled."""


class Pointless(Record):
    """Placements that are waiting to be released."""

    names: tuple[Hash, ...]
    """The placements' ids."""


# --- storage

HOLDERS: Map[bytes, Holder] = PALLET.map("holders", AccountId, Holder)
"""Account -> the holder."""
ROSTER: Value[tuple[bytes, ...]] = PALLET.value("roster", tuple[AccountId, ...], ())
"""The accounts of all holders."""
POOL = Sortition(PALLET, "stakes")
"""The weights by which holders are drawn."""
PLACEMENTS: Map[bytes, Placement] = PALLET.map("placements", Hash, Placement)
"""Placement id -> the placement."""
ITEMS: Map[bytes, tuple[Item, ...]] = PALLET.map("items", Hash, tuple[Item, ...])
"""The blobs of each placement."""
FALLBACKS: Map[bytes, Fallback] = PALLET.map("fallbacks", Hash, Fallback)
"""Placements that validators hold, or that go to them if their first committee of holders does not sign."""
KEEPING: Map[bytes, Keeping] = PALLET.map("keeping", Hash, Keeping)
"""Placement id -> the terms of a lasting placement."""
DEFAULTERS: Map[bytes, bytes] = PALLET.map("defaulters", Hash, AccountId)
"""Lost placement -> the holder whose slash pays for placing its blobs again."""
CHALLENGES: Map[ChallengeKey, Challenge] = PALLET.map("challenges", ChallengeKey, Challenge)
"""The open chunk challenges."""
CHALLENGED: Map[bytes, int] = PALLET.map("challenged", Hash, U32)
"""Placement id -> the number of its open challenges."""
DUES: DeadlineQueue[Due] = DeadlineQueue(PALLET, "dues", Due)
"""Committees' draws, and their deadlines for receipts (`placements.process_dues`)."""
ANSWERS: DeadlineQueue[ChallengeKey] = DeadlineQueue(PALLET, "answers", ChallengeKey)
"""The deadlines of chunk challenges (`challenges.process_answers`)."""
RELEASES: DeadlineQueue[Pointless] = DeadlineQueue(PALLET, "releases", Pointless)
"""Placements that no block had room to release yet."""

# --- events


@PALLET.event
class HolderRegistered(Record):
    """A node offers to keep blobs; its bond is now ``bond``."""

    account: AccountId
    """The holder's account."""
    bond: U63
    """Its whole bond, in units."""


@PALLET.event
class HolderLeft(Record):
    """A holder left with ``returned`` units of its bond. If that is 0, it gets them when its last seat ends."""

    account: AccountId
    """The holder's account."""
    returned: U63
    """The bond that was released."""


@PALLET.event
class PlacementOpened(Record):
    """Blobs with a total of ``size`` bytes wait for a committee. ``pot`` is held from the payer, to pay the holders."""

    placement: Hash
    """The placement's id."""
    payer: AccountId
    """The account of which the pot is held."""
    items: U32
    """The number of blobs."""
    size: U63
    """Their total size, in bytes."""
    pot: U63
    """The units that are held to pay the committee."""


@PALLET.event
class CommitteeDrawn(Record):
    """These holders are asked to fetch the blobs, and to sign by ``deadline``."""

    placement: Hash
    """The placement's id."""
    committee: tuple[AccountId, ...]
    """The holders or validators that got a seat."""
    deadline: U63
    """The clock height by which they must sign."""


@PALLET.event
class ReceiptSigned(Record):
    """A holder attested that it stores the blobs. The placement now has ``receipts`` receipts."""

    placement: Hash
    """The placement's id."""
    holder: AccountId
    """The account of the holder or validator."""
    receipts: U32
    """The number of seats that have signed and were not dropped."""


@PALLET.event
class Placed(Record):
    """Enough holders have signed receipts, so the blobs count as available."""

    placement: Hash
    """The placement's id."""


@PALLET.event
class PlacementFailed(Record):
    """The validators reported that they could not fetch a checkpoint or model. For data that were placed before runtime
    version 8: too few holders signed, even in a second committee."""

    placement: Hash
    """The placement's id."""
    receipts: U32
    """The number of seats that have signed and were not dropped."""


@PALLET.event
class PlacementLost(Record):
    """Too many signers failed a chunk challenge or left the validator set, so the blobs count as unavailable."""

    placement: Hash
    """The placement's id."""
    receipts: U32
    """The number of seats that have signed and were not dropped."""


@PALLET.event
class PlacementReleased(Record):
    """The blobs need not be kept any longer: ``paid`` units went to the holders, ``returned`` to the payer."""

    placement: Hash
    """The placement's id."""
    paid: U63
    """What the seats that signed received together."""
    returned: U63
    """The rest of the pot."""


@PALLET.event
class ChunkChallenged(Record):
    """A holder must post a chunk by ``deadline``."""

    placement: Hash
    """The placement's id."""
    holder: AccountId
    """The account of the holder or validator."""
    item: U32
    """The blob's index in the placement."""
    chunk: U63
    """The chunk's index in the blob."""
    challenger: AccountId
    """The account that asked for the chunk."""
    deadline: U63
    """The clock height by which the chunk must be posted."""


@PALLET.event
class ChunkPosted(Record):
    """The holder posted the chunk, and received ``bond``, which is half of the challenger's deposit."""

    placement: Hash
    """The placement's id."""
    holder: AccountId
    """The account of the holder or validator."""
    item: U32
    """The blob's index in the placement."""
    chunk: U63
    """The chunk's index in the blob."""
    bond: U63
    """The holder's half of the challenger's bond."""


@PALLET.event
class ChunkRefused(Record):
    """The holder did not answer, and lost ``slashed`` units, of which the challenger received ``reward``."""

    placement: Hash
    """The placement's id."""
    holder: AccountId
    """The account of the holder or validator."""
    item: U32
    """The blob's index in the placement."""
    chunk: U63
    """The chunk's index in the blob."""
    challenger: AccountId
    """The account that asked for the chunk."""
    slashed: U63
    """What the seat locked; 0 for a validator."""
    reward: U63
    """The challenger's half of that."""


# --- errors


@PALLET.error
class HolderBondTooSmall(DispatchError):
    """The bond would be below the minimum."""


@PALLET.error
class HolderRosterFull(DispatchError):
    """All holder slots are taken. A larger bond can displace a holder without a seat."""


@PALLET.error
class NotAHolder(DispatchError):
    """The account is not registered as a holder."""


@PALLET.error
class AvailabilityOff(DispatchError):
    """This network has neither holders nor several validators, so data cannot be placed."""


@PALLET.error
class NotEnoughHolders(DispatchError):
    """Fewer holders could sign than receipts are needed: run more nodes with --holder."""


@PALLET.error
class PlacementTooLarge(DispatchError):
    """The placement is empty, or exceeds the limit on blobs or bytes."""


@PALLET.error
class AlreadyPlaced(DispatchError):
    """The placement is open already."""


@PALLET.error
class UnknownPlacement(DispatchError):
    """There is no such placement."""


@PALLET.error
class NotAsked(DispatchError):
    """No receipt or report is due from this account for the placement."""


@PALLET.error
class NoSuchChunk(DispatchError):
    """The placement has no such blob or chunk."""


@PALLET.error
class NotHeld(DispatchError):
    """That account has signed no receipt for the placement, or is the challenger itself."""


@PALLET.error
class TooManyChallenges(DispatchError):
    """This chunk is already challenged, or the placement has too many open challenges."""


@PALLET.error
class UnknownChallenge(DispatchError):
    """This account has no open challenge for the chunk."""


@PALLET.error
class WrongChunk(DispatchError):
    """The chunk and its Merkle path do not match the blob's root."""


# --- what every part of the pallet reads

HOLDER_REASON = b"bond:holder"
"""The reason under which a holder's bond is held."""


def parameters(state: State) -> BlobParameters:
    """Return this network's data-availability parameters."""
    return system.parameters(state).blobs


def default_reason(placement: bytes) -> bytes:
    """Return the hold reason of the part of a slash that pays for placing lost blobs again."""
    return b"default:" + placement


def pot_reason(placement: bytes) -> bytes:
    """Return the hold reason of a placement's pot."""
    return b"place:" + placement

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
    """The status of a blob placement. `Placement` explains each value."""

    DRAWING = "drawing"
    PLACING = "placing"
    PLACED = "placed"
    FAILED = "failed"
    LOST = "lost"


DRAWING, PLACING, PLACED, FAILED, LOST = map(str, PlacementStatus)
"""The statuses as plain strings, which is what records hold."""
OPEN = (DRAWING, PLACING, PLACED, LOST)
"""Statuses in which the pot is held, and seats are answerable for what they signed."""

COMMITTEES = 2
"""Committees that are asked before a placement fails. An inconclusive round of validators is repeated beyond that."""


class Holder(Record):
    """A holder: a full node that stores blobs for others.

    ``locked`` of its ``bond`` backs its current ``seats``. ``since`` is the block in which its bond last changed. A
    holder that is ``leaving`` is no longer drawn, and gets its bond back when its last seat ends.
    """

    account: AccountId
    bond: U63
    locked: U63
    seats: U32
    since: U63
    leaving: bool
    faults: U63
    slashed: U63


class Item(Record):
    """One blob of a placement: the root of the tree over its 4 KiB chunks, and its bytes."""

    root: Hash
    size: U63


class Seat(Record):
    """A seat in a committee. It is ``signed`` once its holder attests that it stores every blob of the placement."""

    holder: AccountId
    signed: bool


class Placement(Record):
    """Blobs that a committee keeps until the placement is released.

    ``drawing``: the beacon of block ``since`` draws a committee, the one after ``committees`` others; ``placing``: it
    has until clock height ``deadline`` to sign; ``placed``: enough have; ``failed``: no committee did; ``lost``:
    too few are left that had. ``payer`` holds the ``pot``, of which each seat that signed receives ``pay``.
    """

    payer: AccountId
    status: str
    committees: U32
    since: U63
    deadline: U63
    seats: tuple[Seat, ...]
    pot: U63
    pay: U63
    lock: U63


class Fallback(Record):
    """The ``validators`` that hold a demanded state; none while it is the holders' turn. ``reporters`` are the
    validators that report the state as missing."""

    validators: tuple[Member, ...]
    reporters: tuple[AccountId, ...]


class ChallengeKey(Record):
    """The key of a challenge: a placement, an item, a chunk and a holder."""

    placement: Hash
    holder: AccountId
    item: U32
    chunk: U63


class Challenge(Record):
    """A chunk challenge: the challenger, its bond, and the holder's deadline."""

    challenger: AccountId
    bond: U63
    deadline: U63


class Due(Record):
    """A deadline of a placement, which applies only if its status and number of committees are unchanged."""

    placement: Hash
    status: str
    committees: U32


class Pointless(Record):
    """Placements that are waiting to be released."""

    names: tuple[Hash, ...]


# --- storage

HOLDERS: Map[bytes, Holder] = PALLET.map("holders", AccountId, Holder)
ROSTER: Value[tuple[bytes, ...]] = PALLET.value("roster", tuple[AccountId, ...], ())
"""Everybody with a bond."""
POOL = Sortition(PALLET, "stakes")
"""The weights by which holders are drawn."""
PLACEMENTS: Map[bytes, Placement] = PALLET.map("placements", Hash, Placement)
ITEMS: Map[bytes, tuple[Item, ...]] = PALLET.map("items", Hash, tuple[Item, ...])
"""The blobs of each placement."""
FALLBACKS: Map[bytes, Fallback] = PALLET.map("fallbacks", Hash, Fallback)
"""Placements of demanded states, which go to the validators if holders do not take them."""
DEFAULTERS: Map[bytes, bytes] = PALLET.map("defaulters", Hash, AccountId)
"""Lost placement -> the holder whose slash pays for placing its blobs again."""
CHALLENGES: Map[ChallengeKey, Challenge] = PALLET.map("challenges", ChallengeKey, Challenge)
CHALLENGED: Map[bytes, int] = PALLET.map("challenged", Hash, U32)
"""Open challenges of each placement."""
DUES: DeadlineQueue[Due] = DeadlineQueue(PALLET, "dues", Due)
ANSWERS: DeadlineQueue[ChallengeKey] = DeadlineQueue(PALLET, "answers", ChallengeKey)
RELEASES: DeadlineQueue[Pointless] = DeadlineQueue(PALLET, "releases", Pointless)
"""Placements that no block had room to release yet."""

# --- events


@PALLET.event
class HolderRegistered(Record):
    """A node offers to keep blobs; its bond is now ``bond``."""

    account: AccountId
    bond: U63


@PALLET.event
class HolderLeft(Record):
    """A holder left with ``returned`` units of its bond. If that is 0, it gets them when its last seat ends."""

    account: AccountId
    returned: U63


@PALLET.event
class PlacementOpened(Record):
    """Blobs of ``size`` bytes together wait for a committee; ``pot`` units are held of the payer."""

    placement: Hash
    payer: AccountId
    items: U32
    size: U63
    pot: U63


@PALLET.event
class CommitteeDrawn(Record):
    """These holders are asked to fetch the blobs, and to sign by ``deadline``."""

    placement: Hash
    committee: tuple[AccountId, ...]
    deadline: U63


@PALLET.event
class ReceiptSigned(Record):
    """A holder attested that it stores the blobs. The placement now has ``receipts`` receipts."""

    placement: Hash
    holder: AccountId
    receipts: U32


@PALLET.event
class Placed(Record):
    """Enough holders hold the blobs: they are available."""

    placement: Hash


@PALLET.event
class PlacementFailed(Record):
    """The placement failed: too few holders signed in two committees."""

    placement: Hash
    receipts: U32


@PALLET.event
class PlacementLost(Record):
    """Too many holders failed a chunk challenge, so the blobs no longer count as available."""

    placement: Hash
    receipts: U32


@PALLET.event
class PlacementReleased(Record):
    """The blobs need not be kept any longer: ``paid`` units went to the holders, ``returned`` to the payer."""

    placement: Hash
    paid: U63
    returned: U63


@PALLET.event
class ChunkChallenged(Record):
    """A holder must post a chunk by ``deadline``."""

    placement: Hash
    holder: AccountId
    item: U32
    chunk: U63
    challenger: AccountId
    deadline: U63


@PALLET.event
class ChunkPosted(Record):
    """The holder answered, and received so much of the challenger's ``bond``."""

    placement: Hash
    holder: AccountId
    item: U32
    chunk: U63
    bond: U63


@PALLET.event
class ChunkRefused(Record):
    """The holder did not answer: of ``slashed`` units the challenger received ``reward``, the treasury the rest."""

    placement: Hash
    holder: AccountId
    item: U32
    chunk: U63
    challenger: AccountId
    slashed: U63
    reward: U63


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
    """This network does not use holders, so the data or checkpoint cannot be placed."""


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
